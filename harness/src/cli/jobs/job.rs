//! The start and the end that the jobs share.

use std::path::Path;

use anyhow::Result;

use crate::jobs::JobAccount;
use crate::jobs::drive::{JobDriver, JobJournal};
use crate::support::console::formatting::escape_text;
use crate::support::console::stdout;

use crate::support::seed::random_seed;

/// Returns the seed that is `given`, or else that of the unfinished job in `out`, or else a random
/// one.
pub(in crate::cli) fn choose_seed(given: Option<u64>, out: Option<&Path>) -> Result<u64> {
    given.or_else(|| JobJournal::unfinished_seed(out?)).map_or_else(random_seed, Ok)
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
