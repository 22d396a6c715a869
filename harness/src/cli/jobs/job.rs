//! The start and the end that the jobs share.

use std::path::Path;

use anyhow::Result;

use crate::campaign::JobAccount;
use crate::campaign::compare::{JobJournal, MeasuringRunner};
use crate::report::formatting::escape_text;
use crate::report::stdout;
use crate::results::{ResultsError, results_error_to_anyhow};
use crate::seed::random_seed;

/// Returns the seed that is `given`, or else that of the unfinished job in `out`, or else a random
/// one.
pub(in crate::cli) fn choose_seed(given: Option<u64>, out: Option<&Path>) -> Result<u64> {
    given.or_else(|| JobJournal::unfinished_seed(out?)).map_or_else(random_seed, Ok)
}

/// Checks that the job can create its files in `out`, without creating anything.
///
/// # Errors
/// The usage error of `squall run` for such a directory.
pub(in crate::cli) fn ensure_writable(out: &Path) -> Result<()> {
    let existing = out.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."));
    match tempfile::tempfile_in(existing) {
        Err(cause) if cause.kind() != std::io::ErrorKind::StorageFull => {
            Err(results_error_to_anyhow(ResultsError::NotWritable { path: out.to_owned(), cause }))
        }
        _ => Ok(()),
    }
}

/// Ends a job whose reports have been `written`, among them `page`. A job that can resume has a
/// `resume_seed`, and keeps its journal unless both its runs and its reports are complete.
pub(in crate::cli) fn finish(
    runner: MeasuringRunner,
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
    if account.interrupted { Ok(()) } else { runner.finish() }
}
