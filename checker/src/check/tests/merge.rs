//! Tests every combination of verdicts, for complete and for interrupted runs.

use serde_json::json;

use super::{RunHistoryFixture, check_run, valid_run_with};
use crate::verdict::Verdict;

/// A change to a valid run that alters its verdict.
type VerdictCause = fn(&mut RunHistoryFixture);

/// An independent cause for each verdict, from the weakest verdict to the strongest.
const CAUSES: [(Verdict, VerdictCause); 4] = [
    (Verdict::Vacuous, |story| {
        story.header.as_mut().unwrap()["requested"] = json!(["partition", "kill"])
    }),
    (Verdict::Unknown, RunHistoryFixture::add_unsupported_operation),
    (Verdict::HarnessError, |story| story.fail_readiness("n1", "start")),
    (Verdict::Invalid, RunHistoryFixture::add_stale_read),
];

#[test]
fn the_strongest_verdict_wins_and_every_finding_is_still_reported() {
    for subset in 0u32..16 {
        for end in ["complete", "interrupted"] {
            let causes: Vec<_> = (0..4)
                .filter(|bit| subset >> bit & 1 == 1)
                .map(|bit| CAUSES[bit as usize])
                .collect();
            let run = valid_run_with(|run| {
                run.end = Some(end);
                causes.iter().for_each(|(_, cause)| cause(run));
            });
            // An interrupted run is not vacuous, as the missing evidence might have come later.
            let counts = |verdict: &Verdict| *verdict != Verdict::Vacuous || end == "complete";
            let mut expected: Vec<Verdict> =
                causes.iter().map(|(verdict, _)| *verdict).filter(counts).collect();
            expected.reverse();
            let result = check_run(&run);
            let reported: Vec<Verdict> = result
                .findings
                .iter()
                .map(|finding| finding.verdict)
                .filter(|verdict| *verdict != Verdict::Valid)
                .collect();
            assert_eq!(reported, expected, "{subset:04b} {end}: {:#?}", result.findings);
            assert_eq!(
                result.verdict,
                expected.first().copied().unwrap_or(Verdict::Valid),
                "{subset:04b} {end}"
            );
            assert_eq!(result.interrupted, end == "interrupted");
            assert_eq!(result.witness.is_some(), result.verdict == Verdict::Invalid);
        }
    }
}
