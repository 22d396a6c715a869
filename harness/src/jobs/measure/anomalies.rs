//! Finds the anomalies that a weak guarantee allows. They do not make a run invalid, but they are
//! the price of a setting.

use squall_checker::check::{NodeTraceAvailability, check_history};
use squall_checker::history::History;
use squall_checker::history::mark::{WorkloadParts, WorkloadSettings};
use squall_checker::model::ModelChoice;
use squall_checker::verdict::Verdict;
use squall_workloads::TransactionWorkloadKind;

use crate::stores::cluster_file::setting_guarantee::guarantee_implies;

/// Checks `history` as if the store had promised linearizability, serializability and exactly-once
/// delivery, and describes the violation. A history that was already held to these is not checked.
pub(crate) fn find_allowed_anomaly(mut history: History) -> Option<String> {
    let header = history.header.as_mut()?;
    let original = header.clone();
    strengthen_guarantee(&header.workload, &mut header.settings);
    if let Some(WorkloadParts::Listed(parts)) = &mut header.parts {
        for part in parts {
            part.unpromised = false;
            part.unlisted = false;
            strengthen_guarantee(&part.workload, &mut part.settings);
        }
    }
    if *header == original {
        return None;
    }
    let result = check_history(&history, NodeTraceAvailability::Missing);
    let violation = result.findings.into_iter().find(|it| it.verdict == Verdict::Invalid)?;
    Some(result.witness.map_or(violation.message, |witness| witness.sentence))
}

/// Rewrites the settings of one workload.
fn strengthen_guarantee(workload: &str, settings: &mut WorkloadSettings) {
    const SERIALIZABLE: &str = "ser";

    for (weak, strong) in [
        (ModelChoice::TolerantSet, ModelChoice::Set),
        (ModelChoice::TotalQueue, ModelChoice::UnorderedQueue),
    ] {
        if settings.model.as_deref() == Some(weak.name()) {
            settings.model = Some(strong.name().into());
        }
    }
    let model = settings.model.as_deref().and_then(ModelChoice::from_name);
    if model.is_some_and(|model| model.register_guarantees().is_some()) {
        settings.model = Some(ModelChoice::Register.name().into());
    }
    let level = settings.promises.as_deref();
    if TransactionWorkloadKind::from_name(workload).is_some_and(|kind| !kind.is_single_op())
        && !level.is_some_and(|level| guarantee_implies(level, SERIALIZABLE))
    {
        settings.promises = Some(SERIALIZABLE.into());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use squall_checker::check::damage::Damage;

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
            let sets = Damage::count(&history);
            (
                sets.collection_reads.1,
                sets.lost().count(),
                find_allowed_anomaly(history.clone()).is_some(),
            )
        };
        assert_eq!(count(&[1, 2], &[1, 2]), (0, 0, false));
        assert_eq!(count(&[1], &[1, 2]), (1, 0, true));
        assert_eq!(count(&[1], &[1]), (0, 1, true));
    }
}
