//! Interprets files that record only completion times, or only invocation times.
//!
//! A completion alone does not bound the invocation, so the operation is first read as possibly
//! taking effect at any earlier time. If clients are sequential and the time is that of the
//! completion, it was invoked after the same client's previous operation. Likewise, an operation
//! without a completion time ended before its client's next invocation. Only the user knows whether
//! clients are sequential, so both interpretations are offered.

use rustc_hash::FxHashMap;
use squall_history::History;
use squall_history::operation::NEVER_NS;
use squall_history::sorting::LightSort as _;
use squall_history::time_mapping::{TimeMapping, UNRECORDED_NS};

use super::{HistoryInterpretations, leak_option_string};
use crate::FieldMapping;
use crate::text::ImportAmbiguities;

/// How messages name the interpretation in which operations are unordered. It has no command-line
/// option that could serve as its name.
const ANY_ORDER: &str = "operations allowed to take effect in any order";
const LINE_ORDER: &str = "operations required to take effect in line order";
const OVERLAPPING: &str = "each client's operations allowed to overlap";

/// Adds the interpretation that each client runs one operation at a time. A file that lacks
/// invocation or completion times does not show whether this is so. If the user's options already
/// say so, the existing interpretations are changed instead.
pub(crate) fn add_sequential_interpretations(
    set: &mut HistoryInterpretations,
    fields: &FieldMapping,
    ambiguities: &ImportAmbiguities,
) {
    let option = |role: &str| {
        let roles = ["time", "end", "begin"].into_iter();
        let name = roles.flat_map(|role| ambiguities.fields_with_role(role)).next()?;
        Some(leak_option_string(fields.to_fields_option([format!("{role}={name}")])))
    };
    let is_timed = set.main.history.moments != TimeMapping::Counted;
    let recorded = recorded_times(&set.main.history, ambiguities);
    if ambiguities.lacks_completions && is_timed {
        let sequential = option("begin").unwrap_or(LINE_ORDER);
        add_sequential_client_copies(
            set,
            fields.has_invocation_time_field(),
            [OVERLAPPING, sequential],
            infer_completion_times,
        );
    } else if ambiguities.lacks_invocations && !fields.has_time_field() {
        let flags = option("time").zip(option("end")).filter(|_| is_timed);
        let (loose, sequential) = flags.unwrap_or((ANY_ORDER, LINE_ORDER));
        add_sequential_client_copies(
            set,
            fields.has_completion_time_field() || ambiguities.has_sequential_clients,
            [loose, sequential],
            infer_invocation_times,
        );
    }
    for it in std::iter::once(&mut set.main).chain(&mut set.others).filter(|_| !recorded.is_empty())
    {
        let times = it.history.operations.iter().flat_map(|it| [it.invoked_ns, it.returned_ns]);
        let file_ns = |time_ns| recorded.get(&time_ns).copied().unwrap_or(UNRECORDED_NS);
        let mut moved: Vec<(u64, u64)> = times.map(|time_ns| (time_ns, file_ns(time_ns))).collect();
        moved.light_sort_by_key(|(time_ns, _)| *time_ns);
        if it.history.moments == TimeMapping::Recorded {
            it.history.moments = TimeMapping::Moved(moved);
        }
    }
}

/// Maps each time of an operation that is in the file to its value there. The map is empty unless
/// the file lacks some times.
fn recorded_times(history: &History, ambiguities: &ImportAmbiguities) -> FxHashMap<u64, u64> {
    let ImportAmbiguities { lacks_invocations, lacks_completions, time_offset_ns, .. } =
        *ambiguities;
    let operations = history.operations.iter().filter(|_| lacks_invocations || lacks_completions);
    let times = operations
        .flat_map(|it| [Some(it.invoked_ns), it.returned_ns().filter(|_| !lacks_completions)]);
    times.flatten().filter_map(|ns| Some((ns, ns.checked_sub(time_offset_ns)?))).collect()
}

/// Copies each interpretation in `set`, and applies `make_sequential` so that the copy's clients
/// run one operation at a time. If `is_chosen_by_user`, changes the originals instead of copying
/// them.
fn add_sequential_client_copies(
    set: &mut HistoryInterpretations,
    is_chosen_by_user: bool,
    [overlapping_flag, sequential_flag]: [&'static str; 2],
    make_sequential: fn(&mut History),
) {
    let mut strict = Vec::new();
    for interpretation in std::iter::once(&mut set.main).chain(&mut set.others) {
        if is_chosen_by_user {
            make_sequential(&mut interpretation.history);
            continue;
        }
        let mut other = interpretation.clone();
        make_sequential(&mut other.history);
        other.flags.push(sequential_flag);
        interpretation.flags.push(overlapping_flag);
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
