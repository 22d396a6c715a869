//! Runs a package manager with limits on time and disk usage, and kills it if Squall exits.

use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::exit::usage;
use crate::image::cache::ImageTooLarge;

/// Time limit for a package manager; a 500 MB database takes about a minute.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Interval between size checks, each of which walks the whole directory.
const SIZE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum length of the output tail that is kept from a failed package manager.
const OUTPUT_BYTES_MAX: usize = 64 << 10;

/// Hidden subcommand that executes a program so that it dies with its parent.
const EXEC_SUBCOMMAND: &str = "__leashed";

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
    let log = work_dir.join("said");
    let output = File::create(&log).context("cannot create the package manager's log file")?;
    let mut child = Command::new("/proc/self/exe")
        .arg(EXEC_SUBCOMMAND)
        .arg(program)
        .args(args)
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .env("LC_ALL", "C.UTF-8")
        .current_dir(work_dir)
        .stdin(Stdio::null())
        .stdout(output.try_clone().context("cannot reopen the package manager's log file")?)
        .stderr(output)
        .spawn()
        .with_context(|| format!("cannot start `{program}`"))?;
    let (started, mut last_size_check) = (Instant::now(), Instant::now());
    let error = loop {
        if let Some(status) = child.try_wait().context("cannot wait for the package manager")? {
            if status.success() {
                return Ok(FetchOutcome::Done);
            }
            let output = fs::read(&log).unwrap_or_default();
            let end = output.len().saturating_sub(OUTPUT_BYTES_MAX);
            return Ok(FetchOutcome::Failed(String::from_utf8_lossy(&output[end..]).into_owned()));
        }
        if BUDGET_END.get().is_some_and(|end| Instant::now() >= *end) {
            break usage(
                format!("`{program}` did not finish the download within the budget"),
                "raise `--budget`, or keep Squall's cache (`$SQUALL_CACHE`) between campaigns",
            );
        }
        if started.elapsed() > TIMEOUT {
            break usage(
                format!("`{program}` did not finish within {} minutes", TIMEOUT.as_secs() / 60),
                "try again on a faster network connection",
            );
        }
        if last_size_check.elapsed() > SIZE_CHECK_INTERVAL {
            last_size_check = Instant::now();
            if disk_usage(size_limited_dir) > bytes_max {
                break ImageTooLarge.into();
            }
        }
        std::thread::sleep(Duration::from_millis(50));
    };
    // The child may have just exited.
    let _ = child.kill();
    child.wait().context("cannot wait for the package manager")?;
    Err(error)
}

/// Executes `args` in place of this process, to be killed when the parent dies. Returns only on
/// error.
pub(crate) fn exec_with_parent_death_signal(args: &[OsString]) -> anyhow::Error {
    let tied =
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL));
    let Some((program, args)) = args.split_first().filter(|_| tied.is_ok()) else {
        return anyhow::anyhow!("there is no command to start");
    };
    let error = Command::new(program).args(args).exec();
    anyhow::anyhow!("cannot start `{}`: {error}", program.display())
}

/// Returns the disk usage of a directory tree in bytes, counting hard-linked files once.
pub(super) fn disk_usage(dir: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(dir) else { return 0 };
    let sizes = entries.flatten().map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_usage(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512 / metadata.nlink().max(1),
        Err(_) => 0,
    });
    sizes.sum()
}
