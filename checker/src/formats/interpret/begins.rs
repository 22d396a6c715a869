//! Interprets files that record only completion times, or only invocation times.
//!
//! A completion alone does not bound the invocation, so the operation is first read as possibly
//! taking effect at any earlier time. If clients are sequential and the time is that of the
//! completion, it was invoked after the same client's previous operation. Likewise, an operation
//! without a completion time ended before its client's next invocation. Only the user knows whether
//! clients are sequential, so both interpretations are offered.

use rustc_hash::FxHashMap;

use super::{Interpretations, lasting};
use crate::formats::FieldNames;
use crate::formats::text::Open;
use crate::history::History;
use crate::history::moments::Moments;
use crate::history::operation::NEVER_NS;
use crate::sorting::LightSort as _;

/// Descriptions of the interpretations, for when no option can select between them.
const ANY_ORDER: &str = "operations allowed to take effect in any order";
const LINES: &str = "operations required to take effect in line order";
const AT_ONCE: &str = "each client's operations allowed to overlap";

/// Adds the interpretations with sequential clients, or applies the one that the user selected.
pub(in crate::formats) fn add_turns(all: &mut Interpretations, given: &FieldNames, open: &Open) {
    let option = |role: &str| {
        let name = open.time_field.as_ref()?;
        Some(lasting(given.option_with([format!("{role}={name}")])))
    };
    let is_timed = all.main.history.moments != Moments::Counted;
    if open.lacks_ends && is_timed {
        let in_turn = option("begin").unwrap_or(LINES);
        add(all, given.says_begin(), [AT_ONCE, in_turn], end_in_turn);
    } else if open.lacks_begins && !given.says_moment() {
        let flags = option("time").zip(option("end")).filter(|_| is_timed);
        let (loose, in_turn) = flags.unwrap_or((ANY_ORDER, LINES));
        add(all, given.says_end(), [loose, in_turn], begin_in_turn);
    }
}

/// Adds a sequential variant of each interpretation, or makes each sequential if `is_known`.
fn add(
    all: &mut Interpretations,
    is_known: bool,
    [loose, in_turn]: [&'static str; 2],
    take_turns: fn(&mut History),
) {
    let mut strict = Vec::new();
    for reading in std::iter::once(&mut all.main).chain(&mut all.others) {
        if is_known {
            take_turns(&mut reading.history);
            continue;
        }
        let mut other = reading.clone();
        take_turns(&mut other.history);
        other.flags.push(in_turn);
        reading.flags.push(loose);
        strict.push(other);
    }
    all.others.extend(strict);
}

/// Moves each completion to before the next invocation of the same process.
fn end_in_turn(history: &mut History) {
    let mut places: Vec<usize> = (0..history.operations.len()).collect();
    places.light_sort_by_key(|&place| {
        let operation = &history.operations[place];
        std::cmp::Reverse((operation.invoked_ns, operation.invoke_line))
    });
    let mut began: FxHashMap<u64, u64> = FxHashMap::default();
    for place in places {
        let operation = &mut history.operations[place];
        let next_ns = began.insert(operation.process, operation.invoked_ns);
        if let Some(next_ns) = next_ns.filter(|_| operation.returned_ns != NEVER_NS) {
            // Subtract 1 ns, because equal times count as concurrent.
            let before_ns = next_ns.saturating_sub(1).max(operation.invoked_ns);
            operation.returned_ns = operation.returned_ns.min(before_ns);
        }
    }
}

/// Moves each invocation to after the previous completion of the same process.
fn begin_in_turn(history: &mut History) {
    let mut places: Vec<usize> = (0..history.operations.len()).collect();
    places.light_sort_by_key(|&place| {
        let operation = &history.operations[place];
        (operation.returned_ns, operation.invoke_line)
    });
    let mut ended: FxHashMap<u64, u64> = FxHashMap::default();
    for place in places {
        let operation = &mut history.operations[place];
        // Add 1 ns, because equal times count as concurrent.
        let after_ns = ended.get(&operation.process).map_or(0, |ended_ns| ended_ns + 1);
        if operation.complete_line == operation.invoke_line && operation.returned_ns != NEVER_NS {
            operation.invoked_ns = operation.invoked_ns.max(after_ns).min(operation.returned_ns);
        }
        if operation.returned_ns != NEVER_NS {
            ended.insert(operation.process, operation.returned_ns);
        }
    }
}
