//! Finds the anomalies that a weak guarantee allows. They do not make a run invalid, but they are
//! the price of a setting.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};
use squall_checker::check::timeline::Timeline;
use squall_checker::check::{NodeTraceAvailability, check_history};
use squall_checker::history::History;
use squall_checker::history::mark::MODEL;
use squall_checker::history::operation::{OpFunction, Operation, Outcome};
use squall_checker::history::parts::PARTS;
use squall_checker::model::ModelChoice;
use squall_checker::verdict::Verdict;
use squall_workloads::TransactionWorkloadKind;

use crate::plan::GUARANTEED_LEVEL_FIELD;
use crate::systems::cluster_file::setting_guarantee::guarantee_implies;

/// Checks `history` as if the store had promised linearizability, serializability and exactly-once
/// delivery, and describes the violation. A history that was already held to these is not checked.
pub(super) fn find_allowed_anomaly(mut history: History) -> Option<String> {
    let header = history.header.as_mut()?;
    let original = header.extra.clone();
    strengthen_guarantee(&header.workload, &mut header.extra);
    let parts = header.extra.get_mut(PARTS).and_then(Value::as_array_mut).into_iter().flatten();
    for part in parts.filter_map(Value::as_object_mut) {
        let workload = part.get("workload")?.as_str()?.to_owned();
        strengthen_guarantee(&workload, part);
    }
    if header.extra == original {
        return None;
    }
    let result = check_history(&history, NodeTraceAvailability::Missing);
    let violation = result.findings.into_iter().find(|it| it.verdict == Verdict::Invalid)?;
    Some(result.witness.map_or(violation.message, |witness| witness.sentence))
}

/// Rewrites the header fields of one workload.
fn strengthen_guarantee(workload: &str, fields: &mut Map<String, Value>) {
    const SERIALIZABLE: &str = "ser";
    fields.remove("unpromised");
    for (weak, strong) in [
        (ModelChoice::TolerantSet, ModelChoice::Set),
        (ModelChoice::TotalQueue, ModelChoice::UnorderedQueue),
    ] {
        if fields.get(MODEL).is_some_and(|model| model == weak.name()) {
            fields.insert(MODEL.into(), strong.name().into());
        }
    }
    let level = fields.get(GUARANTEED_LEVEL_FIELD).and_then(Value::as_str);
    if TransactionWorkloadKind::from_name(workload).is_some_and(|kind| !kind.is_single_op())
        && !level.is_some_and(|level| guarantee_implies(level, SERIALIZABLE))
    {
        fields.insert(GUARANTEED_LEVEL_FIELD.into(), SERIALIZABLE.into());
    }
}

/// The lost elements and the stale reads of a history's sets.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SetAnomalies {
    pub(super) reads: u64,
    /// Reads that missed an element which had been acknowledged and was not lost.
    pub(super) stale_reads: u64,
    /// Acknowledged elements that every final read of their set missed.
    pub(super) lost_elements: u64,
}

impl SetAnomalies {
    pub(super) fn from_history(history: &History, timeline: &Timeline) -> SetAnomalies {
        let final_ns = timeline.phase_began_ns("final").unwrap_or(u64::MAX);
        let mut by_key: HashMap<_, Vec<&Operation>> = HashMap::new();
        for operation in history.operations.iter().filter(|it| it.outcome == Outcome::Ok) {
            by_key.entry(operation.key).or_default().push(operation);
        }
        let mut counts = SetAnomalies::default();
        for of_key in by_key.values().filter_map(|it| count_for_set(history, it, final_ns)) {
            counts.reads += of_key.reads;
            counts.stale_reads += of_key.stale_reads;
            counts.lost_elements += of_key.lost_elements;
        }
        counts
    }
}

/// Returns `None` unless the successful `operations` of a key are those of a set with elements.
fn count_for_set(
    history: &History,
    operations: &[&Operation],
    final_ns: u64,
) -> Option<SetAnomalies> {
    let (mut added, mut reads) = (Vec::new(), Vec::new());
    for operation in operations {
        if operation.f == OpFunction::Read {
            let elements: Option<HashSet<i64>> =
                serde_json::from_str(&history.value(operation.observed()?)).ok()?;
            reads.push((operation.invoked_ns, elements.unwrap_or_default()));
        } else if history.function(operation) == "add" {
            let element: i64 = history.value(operation.argument).parse().ok()?;
            added.push((operation.returned_ns()?, element));
        } else {
            return None;
        }
    }
    let n_added = Some(added.len()).filter(|count| *count > 0)?;
    added.retain(|(added_ns, element)| {
        let mut last = reads.iter().filter(|(at_ns, _)| *at_ns >= final_ns && at_ns > added_ns);
        last.clone().next().is_none() || last.any(|(_, elements)| elements.contains(element))
    });
    let stale = reads.iter().filter(|(at_ns, elements)| {
        added.iter().any(|(added_ns, element)| added_ns < at_ns && !elements.contains(element))
    });
    Some(SetAnomalies {
        reads: reads.len() as u64,
        stale_reads: stale.count() as u64,
        lost_elements: (n_added - added.len()) as u64,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Adds 1 and 2 to a set without a guarantee, reads `early`, and finally reads `last`.
    fn history(early: &[u64], last: &[u64]) -> History {
        let parts = json!([{"workload": "set", "seats": [[0, 1]], "unpromised": true}]);
        let mut text = format!("{}\n", json!({"squall_history": 1, "seats": 1, "parts": parts}));
        let values = [json!(1), json!(2), json!(early), json!({"name": "final"}), json!(last)];
        let steps = ["add", "add", "read", "phase", "read"].into_iter().zip(values);
        for (time, (f, value)) in (10..).step_by(10).zip(steps) {
            let event = |time: u64, kind: &str, process: Value| {
                let value = (f != "read" || kind == "ok").then_some(&value);
                json!({"time": time, "type": kind, "process": process, "f": f, "value": value})
            };
            text += &match f {
                "phase" => format!("{}\n", event(time, "info", json!("harness"))),
                _ => format!(
                    "{}\n{}\n",
                    event(time, "invoke", json!(0)),
                    event(time + 1, "ok", json!(0))
                ),
            };
        }
        History::read(text.as_bytes()).unwrap()
    }

    #[test]
    fn stale_reads_and_lost_elements_are_told_apart() {
        let count = |early: &[u64], last: &[u64]| {
            let history = history(early, last);
            let sets = SetAnomalies::from_history(&history, &Timeline::from_history(&history));
            (sets.stale_reads, sets.lost_elements, find_allowed_anomaly(history).is_some())
        };
        assert_eq!(count(&[1, 2], &[1, 2]), (0, 0, false));
        assert_eq!(count(&[1], &[1, 2]), (1, 0, true));
        assert_eq!(count(&[1], &[1]), (0, 1, true));
    }
}
