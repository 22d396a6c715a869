//! Tells the reader that a violation was found under stricter disk rules than the store declares,
//! and may not occur on a journalling file system.

use squall_checker::history::mark::HistoryHeader;
use squall_checker::note::Note;
use squall_checker::verdict::Verdict;
use squall_nemeses::disk::DurabilityRules;

use crate::plan::recorded::RecordedPlan;
use crate::report::stats::FaultStats;

/// The fault kinds that cut the power.
const POWER_FAILURES: [&str; 3] = ["power", "torn", "lying-fsync"];

/// Returns the note if a run with power failures found a violation under `posix-strict`, and the
/// store does not declare those rules.
pub(in crate::report) fn note_for_verdict(
    header: Option<&HistoryHeader>,
    faults: &[FaultStats],
    verdict: Verdict,
) -> Option<Note> {
    if verdict != Verdict::Invalid {
        return None;
    }
    let plan = RecordedPlan::from_header(header?)?;
    let is_strict = |rules| rules == Some(DurabilityRules::PosixStrict);
    let expects_ext4 = !is_strict(Some(plan.system.as_ref()?.spec().disk_rules));
    let cuts_power = |it: &FaultStats| it.skipped.is_none() && POWER_FAILURES.contains(&&*it.kind);
    (is_strict(plan.disk_rules) && expects_ext4 && faults.iter().any(cuts_power))
        .then_some(Note::StrictDiskRules)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use squall_checker::check::NodeTraceAvailability;
    use squall_checker::history::History;
    use squall_checker::trace::NodeTraces;

    use crate::report::tests::fixture::RunFixture;
    use crate::report::{Report, WitnessLocation};

    #[test]
    fn a_violation_says_that_it_may_need_rules_that_the_store_does_not_declare() {
        let (strict, ext4) = (Some("posix-strict"), Some("ext4-ordered"));
        for (rules, declared, fault, is_invalid, expected) in [
            (strict, None, "power", true, true),
            (strict, ext4, "torn", true, true),
            (strict, strict, "power", true, false),
            (ext4, None, "power", true, false),
            (strict, None, "kill", true, false),
            (strict, None, "power", false, false),
        ] {
            let mut run = RunFixture::valid();
            run.add_fault(9, fault, 2_100, 2_200, &json!({}), &json!({}));
            if is_invalid {
                run.add_stale_read("k3");
            }
            let cluster = json!({ "run": "store", "disk_rules": declared });
            let file = json!({ "name": "store", "nodes": 3, "files": "/", "cluster": cluster });
            let system = json!({ "cluster-file": file });
            run.header["plan"] = json!({ "system": system, "disk_rules": rules });
            let history = History::read(run.to_jsonl().as_bytes()).unwrap();
            let traces = NodeTraces::default();
            let report = Report::from_history(&history, NodeTraceAvailability::AtHand(&traces));
            let text = report.verdict_text(&WitnessLocation::Inline);
            assert_eq!(text.contains("posix-strict"), expected, "{rules:?} {declared:?}: {text}");
        }
    }
}
