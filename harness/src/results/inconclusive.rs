//! Decides why a run was inconclusive, and so whether other runs can make up for it.

use std::fs::File;
use std::io::BufReader;

use serde::{Deserialize, Serialize};
use squall_checker::check::evidence::{OPERATIONS_MIN, RunEvidence};
use squall_checker::check::upgrade::UpgradeRecord;
use squall_checker::check::{Rule, STALL_MS};
use squall_checker::history::History;
use squall_checker::history::driver_events::DriverCommand;
use squall_checker::history::mark::HarnessEvent;
use squall_checker::history::operation::{Operation, Outcome};
use squall_checker::history::parts::skipped_workloads;
use squall_checker::history::timeline::Timeline;
use squall_checker::verdict::Verdict;

use super::RunDirectory;
use super::saved_verdict::{SavedFinding, SavedVerdict};

/// Stalls are long if they take this share of the time after the last heal, and at least a second.
const LONG_STALLS_PERCENT: u64 = 10;
const LONG_STALLS_MIN_NS: u64 = 1_000 * NS_PER_MS;

const NS_PER_MS: u64 = 1_000_000;

/// Why a run is neither valid nor invalid, from the least to the most serious reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum InconclusiveCause {
    /// The store served throughout, but the run tested too little.
    TooLittleTested,
    /// The machine stalled or killed the run, or another run interfered with it.
    Machine,
    /// The store stopped serving, or a violation is suspected. No other run makes up for that.
    Store,
}

impl InconclusiveCause {
    /// Returns the cause for the run in `dir`, or `None` if it was conclusive.
    pub(crate) fn read(dir: &RunDirectory) -> Option<InconclusiveCause> {
        let file = File::open(dir.history()).ok();
        let history = file.and_then(|file| History::read(BufReader::new(file)).ok());
        match (SavedVerdict::from_run_dir(dir), history) {
            (Some(verdict), Some(history)) => InconclusiveCause::from_run(&verdict, &history),
            _ => Some(InconclusiveCause::Machine),
        }
    }

    /// Returns the cause for a run with this verdict and history, or `None` if it was conclusive.
    pub(crate) fn from_run(saved: &SavedVerdict, history: &History) -> Option<InconclusiveCause> {
        if matches!(saved.verdict, Verdict::Valid | Verdict::Invalid) {
            return None;
        }
        if history.has_event(|it| matches!(it, HarnessEvent::Overlap { .. })) {
            return Some(InconclusiveCause::Machine);
        }
        let timeline = history.timeline();
        let has_long_stalls = has_long_stalls(history, timeline);
        let has_served = has_served(history, timeline);
        let cause_of = |finding: &SavedFinding| {
            let rule = &finding.rule;
            // Only long stalls can keep a store from serving or converging.
            let is_about_service = rule.is_about_service() || *rule == Rule::Convergence;
            let has_short_deadline = matches!(rule, Rule::Heal | Rule::Ending | Rule::Feeds);
            if finding.verdict == Verdict::Vacuous && has_served && !is_about_service {
                return InconclusiveCause::TooLittleTested;
            }
            let is_explained = if has_short_deadline || finding.rule.is_about_traces() {
                timeline.worst_stall_ms >= STALL_MS
            } else {
                has_long_stalls && (is_about_service || finding.verdict != Verdict::Unknown)
            };
            if is_explained { InconclusiveCause::Machine } else { InconclusiveCause::Store }
        };
        let open = saved.findings.iter().filter(|finding| finding.verdict != Verdict::Valid);
        Some(open.map(cause_of).max().unwrap_or(InconclusiveCause::Store))
    }
}

/// Returns 0 for a run without faults.
fn last_heal_ns(timeline: &Timeline) -> u64 {
    timeline.injected_under_load().filter_map(|fault| fault.healed_ns).max().unwrap_or(0)
}

fn has_long_stalls(history: &History, timeline: &Timeline) -> bool {
    let healed_ns = last_heal_ns(timeline);
    let mut stalled_ns = 0_u64;
    let mut ended_ns = healed_ns;
    for (time_ns, event) in history.events().filter(|(time_ns, _)| *time_ns >= healed_ns) {
        ended_ns = ended_ns.max(time_ns);
        if let HarnessEvent::Stall { worst_ms } = *event
            && worst_ms >= STALL_MS
        {
            stalled_ns = stalled_ns.saturating_add(worst_ms.saturating_mul(NS_PER_MS));
        }
    }
    stalled_ns >= LONG_STALLS_MIN_NS.max((ended_ns - healed_ns) / 100 * LONG_STALLS_PERCENT)
}

/// Returns whether the records show that the store served every workload while it had no fault.
fn has_served(history: &History, timeline: &Timeline) -> bool {
    let Some(evidence) = RunEvidence::from_history(history, timeline) else { return false };
    let first_fault_ns = timeline.injected_under_load().filter_map(|fault| fault.began_ns()).min();
    let healed_ns = last_heal_ns(timeline);
    let all = || history.operations.iter();
    let is_upgrade_stuck = UpgradeRecord::from_history(history)
        .is_some_and(|upgrade| upgrade.stages.iter().any(|stage| stage.failure.is_some()));
    let has_served_each = evidence
        .workloads
        .iter()
        .all(|workload| workload.unread_objects == 0 && workload.acknowledged_writes > 0);
    let has_served_drivers = history.operations.is_empty() && has_driver_passed(history, healed_ns);
    let has_served_clients = !history.operations.is_empty()
        && has_served_each
        && evidence.writes_after_last_heal != Some(0)
        && !mostly_failed(all().filter(|it| Some(it.invoked_ns) < first_fault_ns))
        && !mostly_failed(all().filter(|it| it.invoked_ns >= healed_ns));
    (has_served_clients || has_served_drivers)
        && !evidence.has_missed_failover
        && !is_upgrade_stuck
        && skipped_workloads(history).iter().all(|skipped| !skipped.is_named)
}

fn has_driver_passed(history: &History, since_ns: u64) -> bool {
    history.events().filter(|(time_ns, _)| *time_ns >= since_ns).any(|(_, event)| match event {
        HarnessEvent::Assertion(report) => report.is_evaluation_by_driver() && report.is_check(),
        HarnessEvent::DriverExit(exit) => exit.command != DriverCommand::Run && exit.is_success(),
        _ => false,
    })
}

fn mostly_failed<'a>(operations: impl Iterator<Item = &'a Operation> + Clone) -> bool {
    let n_served = operations.clone().filter(|it| it.outcome == Outcome::Ok).count();
    n_served < OPERATIONS_MIN && n_served * 2 < operations.count()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::InconclusiveCause::{Machine, Store, TooLittleTested};
    use super::*;
    use crate::plan::options::plan::plan_from_args;
    use crate::run::sim::export::write_run;
    use crate::support::codec;

    /// Returns the history of a correct store, with a stall of `stall_ms` at its end.
    fn history_with_stall(stall_ms: u64) -> anyhow::Result<History> {
        let args = ["raft", "--seed=1", "--faults=kill", "--time=10s", "--workload=register"];
        let out = tempfile::tempdir()?;
        let dir = RunDirectory::create(out.path(), "raft", 1)?;
        write_run(&dir, &plan_from_args(&args.map(String::from))?)?;
        let mut text = std::fs::read_to_string(dir.history())?;
        let mut stall: serde_json::Value = codec::from_json(text.lines().last().unwrap_or(""))?;
        stall["f"] = json!("stall");
        stall["value"] = json!({ "worst_ms": stall_ms });
        stall["index"] = json!(stall["index"].as_u64().map(|index| index + 1));
        text += &format!("{stall}\n");
        Ok(History::read(text.as_bytes())?)
    }

    fn cause(history: &History, verdict: &str, rule: &str) -> Option<InconclusiveCause> {
        let saved =
            json!({ "verdict": verdict, "findings": [{ "rule": rule, "verdict": verdict }] });
        InconclusiveCause::from_run(&codec::from_value(&saved).expect("a verdict"), history)
    }

    #[test]
    fn only_long_stalls_explain_a_store_that_never_recovered() {
        let [calm, brief, long] = [0, 210, 4_000].map(|ms| history_with_stall(ms).unwrap());
        for (verdict, rule, expected) in [
            ("vacuous", "recovery", [Store, Store, Machine]),
            ("unknown", "serving", [Store, Store, Machine]),
            ("unknown", "trace T14", [Store, Machine, Machine]),
            ("unknown", "finally", [Store; 3]),
            ("vacuous", "vacuity", [TooLittleTested; 3]),
        ] {
            let causes = [&calm, &brief, &long].map(|history| cause(history, verdict, rule));
            assert_eq!(causes, expected.map(Some), "{rule}");
        }
        assert_eq!(cause(&long, "valid", "linearizability"), None);
    }

    #[test]
    fn a_run_that_is_vacuous_because_its_last_requests_fail_is_due_to_the_store() {
        let mut history = history_with_stall(0).unwrap();
        let healed_ns = last_heal_ns(history.timeline());
        for operation in history.operations.iter_mut().filter(|it| it.invoked_ns >= healed_ns) {
            operation.outcome = Outcome::Fail;
        }
        assert_eq!(cause(&history, "vacuous", "vacuity"), Some(Store));
    }
}
