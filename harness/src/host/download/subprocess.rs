//! Runs a package manager with limits on time and disk usage, and kills it if Squall exits.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::host::image::cache::ImageTooLarge;
use crate::host::runner::{ProcessPolicy, RunningCommand};
use crate::support::exit::usage;
use crate::support::files::disk_usage;

/// Time limit for a package manager; a 500 MB database takes about a minute.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Interval between size checks, each of which walks the whole directory.
const SIZE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The time at which the command's `--budget` ends.
static BUDGET_END: OnceLock<Instant> = OnceLock::new();

/// Makes the downloads of this process fail at `budget_end`.
pub(crate) fn limit_downloads_to(budget_end: Instant) {
    BUDGET_END.get_or_init(|| budget_end);
}

/// Result of running a package manager.
pub(super) enum FetchOutcome {
    Done,
    /// The program failed; holds the tail of its output.
    Failed(String),
}

/// Runs `program` in `work_dir`, and kills it if `size_limited_dir` grows beyond `bytes_max`.
///
/// # Errors
/// If the program cannot be started, or exceeds the time or size limit.
pub(super) fn run_with_time_and_disk_limits(
    program: &str,
    args: &[OsString],
    environment: &[(&str, PathBuf)],
    (work_dir, size_limited_dir): (&Path, &Path),
    bytes_max: u64,
) -> Result<FetchOutcome> {
    let mut command = Command::new(program);
    command.args(args).envs(environment.iter().cloned()).env("LC_ALL", "C.UTF-8");
    let (command, policy) = (command.current_dir(work_dir), ProcessPolicy::KillGroup);
    let mut running = RunningCommand::capture(command, Stdio::null(), policy)
        .with_context(|| format!("cannot start `{program}`"))?;
    let mut last_size_check = Instant::now();
    let ended = running.finish_while(TIMEOUT, || {
        if BUDGET_END.get().is_some_and(|end| Instant::now() >= *end) {
            return Err(usage(
                format!("`{program}` did not finish the download within the budget"),
                "raise `--budget`, or keep Squall's cache (`$SQUALL_CACHE`) between campaigns",
            ));
        }
        if last_size_check.elapsed() > SIZE_CHECK_INTERVAL {
            last_size_check = Instant::now();
            ensure!(disk_usage(size_limited_dir) <= bytes_max, ImageTooLarge);
        }
        Ok(())
    });
    match ended {
        Ok(status) if status.success() => Ok(FetchOutcome::Done),
        Ok(_) => Ok(FetchOutcome::Failed(running.stdout.tail() + &running.stderr.tail())),
        Err(error) if error.is::<std::io::Error>() => {
            Err(usage(format!("`{program}` {error}"), "try again on a faster network connection"))
        }
        Err(error) => Err(error),
    }
}
