//! Counts the acknowledged writes that are still missing at the end of a run. A stale read alone
//! loses nothing: the replica may catch up later.

use std::collections::HashMap;

use squall_checker::check::timeline::Timeline;
use squall_checker::history::History;
use squall_checker::history::operation::{OpFunction, Operation, Outcome};

/// Returns the number of acknowledged writes for which every final read of their key returned an
/// older value. Keys that are not registers with unique values count for nothing.
pub(super) fn count_lost_writes(history: &History, timeline: &Timeline) -> u64 {
    let Some(final_ns) = timeline.phase_began_ns("final") else { return 0 };
    let mut by_key: HashMap<_, Vec<&Operation>> = HashMap::new();
    for operation in history.operations.iter().filter(|it| it.outcome != Outcome::Fail) {
        by_key.entry(operation.key).or_default().push(operation);
    }
    by_key.values().filter_map(|operations| count_for_key(history, operations, final_ns)).sum()
}

fn count_for_key(history: &History, operations: &[&Operation], final_ns: u64) -> Option<u64> {
    let mut writes = HashMap::new();
    for operation in operations {
        let value = match operation.f {
            OpFunction::Read => continue,
            OpFunction::Write => operation.argument,
            OpFunction::Cas => history.values.pair(operation.argument)?.1,
            OpFunction::Other(_) => return None,
        };
        if writes.insert(history.value(value), *operation).is_some() {
            return None;
        }
    }
    // When the write of the newest value that a final read returned was acknowledged.
    let mut newest_ns = None;
    for read in operations.iter().filter(|it| it.f == OpFunction::Read && it.invoked_ns >= final_ns)
    {
        let Some(value) = read.observed().map(|value| history.value(value)) else { continue };
        let acknowledged_ns = match writes.get(&value) {
            Some(write) => write.returned_ns()?,
            None if value == "null" => 0,
            None => return None,
        };
        newest_ns = newest_ns.max(Some(acknowledged_ns));
    }
    let newest_ns = newest_ns?;
    let is_lost = |write: &&&Operation| {
        write.outcome == Outcome::Ok
            && write.invoked_ns > newest_ns
            && write.returned_ns().is_some_and(|returned_ns| returned_ns < final_ns)
    };
    Some(writes.values().filter(is_lost).count() as u64)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Writes 1, 2 and 3, reads the stale 1, and then makes final reads with these results.
    fn lost_with_final_reads(results: &[u64]) -> u64 {
        let mut steps = vec![("write", 1), ("write", 2), ("write", 3), ("read", 1), ("phase", 0)];
        steps.extend(results.iter().map(|result| ("read", *result)));
        let mut text = String::new();
        for (time, (f, value)) in (10..).step_by(10).zip(steps) {
            let event = |time: u64, kind: &str| {
                let value = (f == "write" || kind == "ok").then_some(value);
                json!({"time": time, "type": kind, "process": 0, "f": f, "key": "x", "value": value})
            };
            let phase = json!({"time": time, "type": "info", "process": "harness", "f": f, "value": {"name": "final"}});
            text += &match f {
                "phase" => format!("{phase}\n"),
                _ => format!("{}\n{}\n", event(time, "invoke"), event(time + 1, "ok")),
            };
        }
        let history = History::read(text.as_bytes()).unwrap();
        count_lost_writes(&history, &Timeline::from_history(&history))
    }

    #[test]
    fn a_write_is_lost_only_if_every_final_read_misses_it() {
        assert_eq!(lost_with_final_reads(&[3]), 0, "the earlier read was only stale");
        assert_eq!(lost_with_final_reads(&[1, 3]), 0, "one replica has it");
        assert_eq!(lost_with_final_reads(&[1, 1]), 2);
        assert_eq!(lost_with_final_reads(&[]), 0, "nothing is known");
    }
}
