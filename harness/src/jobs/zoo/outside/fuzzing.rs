//! Starts `squall fuzz` on one cluster file, and reads what it has found.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use squall_checker::verdict::Verdict;

use super::measurement::ZooMeasurement;
use crate::jobs::drive::helper_command;
use crate::results::saved_verdict::{OUTPUT_FILE, read_last_error_line};
use crate::support::codec;

/// The fields of a line in a campaign's `runs.jsonl` that the zoo needs.
#[derive(Deserialize)]
struct ZooCampaignRun {
    why: String,
    verdict: Option<Verdict>,
    #[serde(default)]
    message: String,
}

/// Returns the command of a campaign with the results in `out`.
pub(super) fn fuzz_command(
    cluster_file: &Path,
    out: &Path,
    seed: u64,
    budget: Duration,
    jobs: usize,
) -> Result<Command> {
    fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    let log = File::create(out.join(OUTPUT_FILE)).context("cannot create a campaign's log")?;
    let mut command = helper_command();
    command
        .arg("fuzz")
        .arg(cluster_file)
        .args([format!("--seed={seed}"), format!("--jobs={jobs}")])
        .arg(format!("--budget={}ms", budget.as_millis()))
        .arg("--out")
        .arg(out)
        .env_remove("GITHUB_STEP_SUMMARY")
        .stderr(log);
    Ok(command)
}

/// Summarises the runs that the campaign in `out` has recorded so far.
pub(super) fn read_campaign(out: &Path, seed: u64, elapsed: Duration) -> ZooMeasurement {
    let text = fs::read_to_string(out.join("runs.jsonl")).unwrap_or_default();
    let runs = text.lines().filter_map(|line| codec::from_json::<ZooCampaignRun>(line).ok());
    // The campaign's self-test, the canary, is invalid by design.
    let runs: Vec<ZooCampaignRun> = runs.filter(|run| run.why == "search").collect();
    let violation = runs.iter().find(|run| run.verdict == Some(Verdict::Invalid));
    let has_tested = runs.iter().any(|run| run.verdict == Some(Verdict::Valid));
    ZooMeasurement {
        seed,
        verdict: violation.map(|_| Verdict::Invalid).or(has_tested.then_some(Verdict::Valid)),
        reason: match violation {
            None if has_tested => None,
            _ => Some(
                violation
                    .or(runs.last())
                    .map_or_else(|| read_last_error_line(out), |run| run.message.clone()),
            ),
        },
        seconds: elapsed.as_secs_f64(),
        campaign_runs: Some(runs.len()),
        directory: Some(out.to_owned()),
        ..ZooMeasurement::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_canary_is_not_a_violation_of_the_store() {
        let out = tempfile::tempdir().unwrap();
        let read = |text: &str| {
            fs::write(out.path().join("runs.jsonl"), text).unwrap();
            let campaign = read_campaign(out.path(), 1, Duration::ZERO);
            (campaign.verdict, campaign.campaign_runs)
        };
        let canary = r#"{"why":"canary","verdict":"invalid"}"#;
        assert_eq!(read(&format!("{canary}\n{{\"why\":\"sea")), (None, Some(0)));
        let violation = r#"{"why":"search","verdict":"invalid"}"#;
        assert_eq!(read(&format!("{canary}\n{violation}\n")), (Some(Verdict::Invalid), Some(1)));
    }
}
