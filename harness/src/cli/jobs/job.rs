//! The start and the end that the jobs share.

use std::path::Path;

use anyhow::Result;

use crate::jobs::drive::{JobDriver, JobJournal};
use crate::jobs::fuzz::failure_in_campaign;
use crate::jobs::{JobAccount, TargetFailure};
use crate::results::CheckInput;
use crate::support::console::formatting::escape_text;
use crate::support::console::stdout;

use crate::support::seed::random_seed;

/// Returns the seed that is `given`, or else that of the unfinished job in `out`, or else a random
/// one.
pub(in crate::cli) fn choose_seed(given: Option<u64>, out: Option<&Path>) -> Result<u64> {
    given.or_else(|| JobJournal::unfinished_seed(out?)).map_or_else(random_seed, Ok)
}

/// Tells the user which failure of `input` the job aims at. A campaign may have settled more of it
/// than one run can, and its id is the one that the user knows.
pub(in crate::cli) fn announce_target(target: &TargetFailure, input: &CheckInput) {
    let key = if target.is_named {
        target.key.clone()
    } else {
        let counted = input.run_dir().and_then(|run| failure_in_campaign(run, &target.key));
        counted.unwrap_or_else(|| target.key.without_needs())
    };
    let name = escape_text(&key.without_settings().to_string());
    stdout::print_note(&format!("the failure to reproduce: {name} (id {})", key.id()));
}

/// Ends a job whose reports have been `written`, among them `page`. A job that can resume has a
/// `resume_seed`, and keeps its journal unless both its runs and its reports are complete.
pub(in crate::cli) fn finish(
    driver: &JobDriver,
    account: &JobAccount,
    written: Result<()>,
    resume_seed: Option<u64>,
    page: &Path,
) -> Result<()> {
    if let Some(seed) = resume_seed.filter(|_| account.interrupted || written.is_err()) {
        stdout::print_note(&format!("to resume, repeat the command with `--seed {seed}`"));
    }
    written?;
    stdout::print(&format!("report: {}\n", escape_text(&page.to_string_lossy())));
    if !account.interrupted
        && let Some(journal) = driver.journal()
    {
        journal.finish();
    }
    Ok(())
}
