//! Interprets files that record only completion times, or only invocation times.
//!
//! A completion alone does not bound the invocation, so the operation is first read as possibly
//! taking effect at any earlier time. If clients are sequential and the time is that of the
//! completion, it was invoked after the same client's previous operation. Likewise, an operation
//! without a completion time ended before its client's next invocation. Only the user knows whether
//! clients are sequential, so both interpretations are offered.

use rustc_hash::FxHashMap;

use super::{InterpretationSet, leak_flag};
use crate::formats::FieldMapping;
use crate::formats::text::FileAmbiguities;
use crate::history::History;
use crate::history::operation::NEVER_NS;
use crate::history::time_mapping::TimeMapping;
use crate::sorting::LightSort as _;

/// Descriptions of the interpretations, for when no option can select between them.
const ANY_ORDER: &str = "operations allowed to take effect in any order";
const LINE_ORDER: &str = "operations required to take effect in line order";
const OVERLAPPING: &str = "each client's operations allowed to overlap";

/// Adds the interpretations with sequential clients, or applies the one that the user selected.
pub(in crate::formats) fn add_sequential_interpretations(
    set: &mut InterpretationSet,
    fields: &FieldMapping,
    ambiguities: &FileAmbiguities,
) {
    let option = |role: &str| {
        let name = ambiguities.time_field.as_ref()?;
        Some(leak_flag(fields.format_option_with([format!("{role}={name}")])))
    };
    let is_timed = set.main.history.moments != TimeMapping::Counted;
    if ambiguities.lacks_completions && is_timed {
        let sequential = option("begin").unwrap_or(LINE_ORDER);
        add_variants(set, fields.maps_begin(), [OVERLAPPING, sequential], infer_completion_times);
    } else if ambiguities.lacks_invocations && !fields.maps_time() {
        let flags = option("time").zip(option("end")).filter(|_| is_timed);
        let (loose, sequential) = flags.unwrap_or((ANY_ORDER, LINE_ORDER));
        add_variants(set, fields.maps_end(), [loose, sequential], infer_invocation_times);
    }
}

/// Adds a sequential variant of each interpretation, or makes each sequential if `is_known`.
fn add_variants(
    set: &mut InterpretationSet,
    is_known: bool,
    [loose, sequential]: [&'static str; 2],
    make_sequential: fn(&mut History),
) {
    let mut strict = Vec::new();
    for interpretation in std::iter::once(&mut set.main).chain(&mut set.others) {
        if is_known {
            make_sequential(&mut interpretation.history);
            continue;
        }
        let mut other = interpretation.clone();
        make_sequential(&mut other.history);
        other.flags.push(sequential);
        interpretation.flags.push(loose);
        strict.push(other);
    }
    set.others.extend(strict);
}

/// Moves each completion to before the next invocation of the same process.
fn infer_completion_times(history: &mut History) {
    let mut indices: Vec<usize> = (0..history.operations.len()).collect();
    indices.light_sort_by_key(|&index| {
        let operation = &history.operations[index];
        std::cmp::Reverse((operation.invoked_ns, operation.invoke_line))
    });
    let mut next_invocations: FxHashMap<u64, u64> = FxHashMap::default();
    for index in indices {
        let operation = &mut history.operations[index];
        let next_ns = next_invocations.insert(operation.process, operation.invoked_ns);
        if let Some(next_ns) = next_ns.filter(|_| operation.returned_ns != NEVER_NS) {
            // Subtract 1 ns, because equal times count as concurrent.
            let before_ns = next_ns.saturating_sub(1).max(operation.invoked_ns);
            operation.returned_ns = operation.returned_ns.min(before_ns);
        }
    }
}

/// Moves each invocation to after the previous completion of the same process.
fn infer_invocation_times(history: &mut History) {
    let mut indices: Vec<usize> = (0..history.operations.len()).collect();
    indices.light_sort_by_key(|&index| {
        let operation = &history.operations[index];
        (operation.returned_ns, operation.invoke_line)
    });
    let mut last_completions: FxHashMap<u64, u64> = FxHashMap::default();
    for index in indices {
        let operation = &mut history.operations[index];
        // Add 1 ns, because equal times count as concurrent.
        let after_ns = last_completions.get(&operation.process).map_or(0, |ended_ns| ended_ns + 1);
        if operation.complete_line == operation.invoke_line && operation.returned_ns != NEVER_NS {
            operation.invoked_ns = operation.invoked_ns.max(after_ns).min(operation.returned_ns);
        }
        if operation.returned_ns != NEVER_NS {
            last_completions.insert(operation.process, operation.returned_ns);
        }
    }
}
