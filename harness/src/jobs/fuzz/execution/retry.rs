//! Chooses the options for the second attempt of an inconclusive run.

use anyhow::Result;
use squall_checker::verdict::Verdict;

use crate::jobs::fuzz::RunRecord;
use crate::plan::options::run_options::RunOptions;
use crate::plan::schedule::episode::EPISODES;

/// Returns the arguments that repeat `first` for twice as long, as a busy machine may have left the
/// clients too little time. `user_args` are those that the user gave for every run.
pub(super) fn retry_args(first: &RunRecord, user_args: &[String]) -> Result<Vec<String>> {
    let mut run = RunOptions::parse(&first.words)?;
    run.test.time = Some(2 * run.to_plan()?.timing.total_ms());
    // A node that has stopped serving must get the chance to do so again.
    if first.verdict == Some(Verdict::Vacuous) && !first.stopped_serving {
        let paced = at_pace_of_store(&run, &RunOptions::parse(user_args)?);
        if paced.to_plan().is_ok() {
            run = paced;
        }
    }
    Ok(run.to_args())
}

/// Takes back the campaign's choices for which a correct store can be too slow, however long the run
/// lasts. Episodes wait for a leader, whereas the faults of other profiles come at fixed times.
fn at_pace_of_store(run: &RunOptions, given: &RunOptions) -> RunOptions {
    let mut paced = run.clone();
    paced.test.operation_timeout = given.test.operation_timeout;
    paced.test.rate = given.test.rate;
    if run.test.faults != given.test.faults {
        paced.test.faults = Some(EPISODES.into());
    }
    paced
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::fuzz::store::tests::sample_record;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(String::from).collect()
    }

    fn vacuous(line: &str) -> RunRecord {
        RunRecord { words: words(line), ..sample_record(0, Verdict::Vacuous) }
    }

    fn retry(first: &RunRecord, user_line: &str) -> RunOptions {
        RunOptions::parse(&retry_args(first, &words(user_line)).unwrap()).unwrap()
    }

    #[test]
    fn a_retry_lasts_twice_as_long_however_the_duration_was_given() {
        for (line, total_ms) in
            [("raft --time 8s", 16_000), ("raft --time=5500ms", 11_000), ("raft", 30_000)]
        {
            assert_eq!(retry(&vacuous(line), "").test.time, Some(total_ms));
        }
    }

    #[test]
    fn only_a_vacuous_run_loses_the_pace_that_the_campaign_drew() {
        let pace = "--faults combos --operation-timeout 300ms --rate 2000";
        let first = vacuous(&format!("raft --nodes 5 --time 8s {pace}"));
        let longer = |rest| RunOptions::from_line(&format!("raft --nodes 5 --time 16s {rest}"));
        assert_eq!(retry(&first, ""), longer("--faults episodes").unwrap());
        let unchanged = longer(pace).unwrap();
        assert_eq!(retry(&first, pace), unchanged);
        assert_eq!(retry(&RunRecord { stopped_serving: true, ..first.clone() }, ""), unchanged);
        assert_eq!(retry(&RunRecord { verdict: Some(Verdict::Unknown), ..first }, ""), unchanged);
    }
}
