//! Works out for how long each node was down after its process exited.

use std::collections::BTreeMap;

use squall_checker::history::History;
use squall_checker::history::operation::Outcome;
use squall_checker::history::timeline::{InjectionRecord, NodeExit, Timeline};

/// Returns each exit with the time at which the node was back, or `None` if it never was.
///
/// A node is back at the first sign of life, whichever fault stopped it: it became ready, it served
/// an operation, the faults that held it down were healed, or it exited again.
pub(super) fn node_downtimes<'a>(
    history: &History,
    timeline: &'a Timeline,
) -> Vec<(&'a NodeExit, Option<u64>)> {
    let mut served: BTreeMap<&str, Vec<(u64, u64)>> = BTreeMap::new();
    let downtime = |exit: &'a NodeExit| {
        let is_later = |node: &str, time_ns: u64| node == exit.node && time_ns > exit.time_ns;
        let ready = timeline.readiness.iter().filter(|it| it.ok && is_later(&it.node, it.time_ns));
        let exits = timeline.exits.iter().filter(|it| is_later(&it.node, it.time_ns));
        let responses =
            served.entry(&exit.node).or_insert_with(|| earliest_responses(history, &exit.node));
        let next = responses.partition_point(|(invoked_ns, _)| *invoked_ns <= exit.time_ns);
        let signs_of_life = ready
            .map(|ready| ready.time_ns)
            .chain(exits.map(|exit| exit.time_ns))
            .chain(responses.get(next).map(|(_, returned_ns)| *returned_ns))
            .chain(restart_by_heal_ns(timeline, exit));
        (exit, signs_of_life.min())
    };
    timeline.exits.iter().map(downtime).collect()
}

/// Returns the invocation times of the successful operations at `node`, in order. Each comes with
/// the earliest response to that operation or a later one.
fn earliest_responses(history: &History, node: &str) -> Vec<(u64, u64)> {
    let served = history.operations.iter().filter(|operation| {
        operation.outcome == Outcome::Ok && history.node(operation) == Some(node)
    });
    let mut times: Vec<(u64, u64)> =
        served.filter_map(|it| Some((it.invoked_ns, it.returned_ns()?))).collect();
    times.sort_unstable();
    let mut earliest_ns = u64::MAX;
    for (_, returned_ns) in times.iter_mut().rev() {
        earliest_ns = earliest_ns.min(*returned_ns);
        *returned_ns = earliest_ns;
    }
    times
}

/// Returns when the last of the overlapping faults that held the node down was healed. Returns
/// `None` if no fault explains the exit, or if one of them was not healed.
fn restart_by_heal_ns(timeline: &Timeline, exit: &NodeExit) -> Option<u64> {
    let faults = timeline.injected().filter(|fault| holds_down(fault, &exit.node));
    let mut spans: Vec<(u64, u64)> = faults
        .filter_map(|fault| {
            let healed_ns = fault.healed_ns.filter(|_| fault.healed != Some(false));
            Some((fault.began_ns()?, healed_ns.unwrap_or(u64::MAX)))
        })
        .collect();
    spans.sort_unstable();
    let back_ns = spans.into_iter().fold(exit.time_ns, |back_ns, (began_ns, healed_ns)| {
        if began_ns <= back_ns { back_ns.max(healed_ns) } else { back_ns }
    });
    (exit.expected && back_ns > exit.time_ns && back_ns < u64::MAX).then_some(back_ns)
}

fn holds_down(fault: &InjectionRecord, node: &str) -> bool {
    fault.effect().down.contains(&node)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn fault(time: u64, kind: &str, id: u64, stage: &str, node: &str) -> Value {
        let resolved = json!({"resolved": {"state": {"down": [node]}}});
        let value = json!({"id": id, "stage": stage, "resolved": resolved});
        json!({"time": time, "type": "info", "process": "nemesis", "f": kind, "value": value})
    }

    fn exit(time: u64) -> Value {
        let value = json!({"node": "n1", "expected": true, "status": "signal 9"});
        json!({"time": time, "type": "info", "process": "harness", "f": "exit", "value": value})
    }

    fn read(time: u64, kind: &str, node: &str) -> Value {
        json!({"time": time, "type": kind, "process": 0, "f": "read", "value": null, "node": node})
    }

    fn back_ns(events: &[Value]) -> Vec<Option<u64>> {
        let text: String = events.iter().map(|event| format!("{event}\n")).collect();
        let history = History::read(text.as_bytes()).unwrap();
        let timeline = history.timeline();
        node_downtimes(&history, timeline).into_iter().map(|(_, back_ns)| back_ns).collect()
    }

    #[test]
    fn a_node_is_back_when_every_fault_that_stopped_it_is_healed() {
        for kind in ["kill", "power", "torn", "rack-down"] {
            let (start, heal) =
                (fault(10, kind, 0, "applied", "n1"), fault(50, kind, 0, "healed", "n1"));
            assert_eq!(back_ns(&[start.clone(), exit(11), heal.clone()]), [Some(50)], "{kind}");
            let overlap = |stage, time| fault(time, "kill", 1, stage, "n1");
            let both = [start, exit(11), overlap("applied", 30), heal, overlap("healed", 70)];
            assert_eq!(back_ns(&both), [Some(70)], "{kind}");
        }
        let other = |stage, time| fault(time, "kill", 0, stage, "n10");
        assert_eq!(back_ns(&[other("applied", 10), exit(11), other("healed", 50)]), [None]);
    }

    #[test]
    fn a_node_that_serves_is_not_down() {
        let served_by = |node| back_ns(&[exit(11), read(20, "invoke", node), read(22, "ok", node)]);
        assert_eq!((served_by("n1"), served_by("n2")), (vec![Some(22)], vec![None]));
        let in_flight = [read(9, "invoke", "n1"), exit(11), read(12, "ok", "n1")];
        assert_eq!(back_ns(&in_flight), [None]);
    }
}
