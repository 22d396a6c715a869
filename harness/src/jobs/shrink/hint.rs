//! Reads from a failed run when and on which key its violation occurred.

use std::fs;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use squall_checker::check::{NodeTraceAvailability, check_history};
use squall_checker::history::History;
use squall_checker::history::event::{EventProcess, HistoryEvent};

use crate::plan::RunPlan;
use crate::results::RunDirectory;
use crate::results::saved_verdict::SavedVerdict;
use crate::support::codec;

const NS_PER_MS: u64 = 1_000_000;

/// Information from a failing run that suggests which parts of its plan can be removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShrinkHint {
    /// Time of the last operation in the violation's witness, in milliseconds on the clock of the
    /// plan's schedule.
    pub(crate) proved_ms: Option<u64>,
    /// Key on which the violation occurred.
    pub(crate) key: Option<String>,
    /// Whether the violation began before any fault.
    #[serde(skip)]
    pub(crate) is_before_faults: bool,
    /// The fault that the report names as the likely cause.
    #[serde(skip)]
    pub(crate) suspected_fault: Option<u64>,
}

impl ShrinkHint {
    /// Reads the hint from the directory of a failed run of `plan`. It is empty if the run's
    /// witness has no operations.
    pub(crate) fn from_run(dir: &RunDirectory, plan: &RunPlan) -> ShrinkHint {
        let read = |path: PathBuf| fs::read_to_string(path).unwrap_or_default();
        let verdict = SavedVerdict::from_run_dir(dir);
        let verdict = verdict.as_ref();
        let reported_ns =
            verdict.and_then(|it| Some(it.broke_ns?.1)).filter(|_| plan.system.driver().is_some());
        // The proof of a loss ends with a final read, but an earlier one may have revealed it.
        let found_ns = verdict.and_then(SavedVerdict::loss_found_ns);
        let last_ns =
            found_ns.or_else(|| last_operation_ns(&read(dir.witness_history()))).or(reported_ns);
        let proved_ms = last_ns.and_then(|last_ns| {
            let history = History::read(fs::File::open(dir.history()).ok()?).ok()?;
            schedule_time_ms(last_ns, &history, plan)
        });
        ShrinkHint {
            proved_ms,
            key: verdict.and_then(|it| it.witness.as_ref()?.key.clone()),
            is_before_faults: verdict.is_some_and(SavedVerdict::has_begun_before_faults),
            suspected_fault: verdict.and_then(SavedVerdict::likely_fault_id),
        }
    }

    /// Checks a history that has no run directory, to find its witness.
    pub(crate) fn from_history(history: &History, plan: &RunPlan) -> ShrinkHint {
        let result = check_history(history, NodeTraceAvailability::Missing);
        let operations = result.witness.as_ref().map(|witness| witness.history_lines());
        let operations = operations.map(|lines| String::from_utf8_lossy(&lines).into_owned());
        let transactions = || Some(result.levels.as_ref()?.primary_violation()?.history.clone());
        let last_ns = operations.or_else(transactions).and_then(|it| last_operation_ns(&it));
        let proved_ms = last_ns.and_then(|last_ns| schedule_time_ms(last_ns, history, plan));
        let first_fault = history.marks.iter().find(|mark| mark.is_of_nemesis());
        let is_before_faults =
            last_ns.zip(first_fault).is_some_and(|(last_ns, it)| last_ns < it.event.time);
        ShrinkHint { proved_ms, is_before_faults, ..ShrinkHint::default() }
    }
}

/// Returns the latest time of a client's event in the lines of a witness.
fn last_operation_ns(witness: &str) -> Option<u64> {
    let events = witness.lines().filter_map(|line| codec::from_json::<HistoryEvent>(line).ok());
    events.filter(|it| matches!(it.process, EventProcess::Client(_))).map(|it| it.time).max()
}

/// Converts a time in `history` to the schedule's clock, which omits any extension of the warm-up.
fn schedule_time_ms(time_ns: u64, history: &History, plan: &RunPlan) -> Option<u64> {
    let origin_ns = plan.schedule_origin_ns(history, history.timeline())?;
    Some(time_ns.saturating_sub(origin_ns).div_ceil(NS_PER_MS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::options::plan::plan_from_args;

    #[test]
    fn a_run_and_its_history_alone_give_the_time_of_the_witness_on_the_schedule() {
        let mut plan = plan_from_args(&["raft".into(), "--seed=1".into()]).unwrap();
        plan.timing.warm_up_ms = 1_000;
        let event = |ms: u64, rest: &str| format!("{{\"time\":{},{rest}}}\n", ms * NS_PER_MS);
        let phase = |ms, name: &str| {
            let mark = r#""type":"info","process":"harness","f":"phase""#;
            event(ms, &format!(r#"{mark},"value":{{"name":"{name}"}}"#))
        };
        let witness = [
            event(6_100, r#""type":"invoke","process":0,"f":"write","key":"x","value":1"#),
            event(6_200, r#""type":"ok","process":0,"f":"write","key":"x","value":1"#),
            event(6_300, r#""type":"invoke","process":1,"f":"read","key":"x","value":null"#),
            event(6_400, r#""type":"ok","process":1,"f":"read","key":"x","value":null"#),
        ]
        .concat();
        // The warm-up took 3 s longer than planned.
        let history = phase(2_000, "warm-up") + &phase(6_000, "storm") + &witness;
        let dir = tempfile::tempdir().unwrap();
        let run = RunDirectory::from_path(dir.path());
        fs::write(run.history(), &history).unwrap();
        fs::write(run.witness_history(), witness).unwrap();
        assert_eq!(ShrinkHint::from_run(&run, &plan).proved_ms, Some(1_400));
        let history = History::read(history.as_bytes()).unwrap();
        assert_eq!(ShrinkHint::from_history(&history, &plan).proved_ms, Some(1_400));

        // The faults of an upgrade begin within one of its stages.
        let upgrade = |ms, value: &str| {
            event(
                ms,
                &format!(r#""type":"info","process":"harness","f":"upgrade","value":{value}"#),
            )
        };
        let history = phase(1_000, "warm-up")
            + &phase(2_000, "storm")
            + &upgrade(
                2_000,
                r#"{"event":"planned","variant":"mixed","stages":[],"first_fault":9}"#,
            )
            + &upgrade(5_000, r#"{"event":"faults-began"}"#);
        fs::write(run.history(), history).unwrap();
        assert_eq!(ShrinkHint::from_run(&run, &plan).proved_ms, Some(2_400));
    }
}
