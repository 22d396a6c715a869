//! Runs a package manager with limits on time and disk usage, and kills it if Squall exits.

use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::exit::usage;
use crate::image::cache::TooLarge;

/// Time limit for a package manager; a 500 MB database takes about a minute.
const BOUND: Duration = Duration::from_secs(900);

/// Interval between size checks, each of which walks the whole directory.
const LOOKS_EACH: Duration = Duration::from_secs(2);

/// Maximum length of the output tail that is kept from a failed package manager.
const SAID_BYTES_MAX: usize = 64 << 10;

/// Hidden subcommand that executes a program so that it dies with its parent.
const VERB: &str = "__leashed";

/// Result of running a package manager.
pub(super) enum Said {
    Done,
    /// The program failed; holds the tail of its output.
    Failed(String),
}

/// Runs `program` in `work_dir`, and kills it if `watched_dir` grows beyond `bytes_max`.
///
/// # Errors
/// If the program cannot be started, or exceeds the time or size limit.
pub(super) fn run(
    program: &str,
    words: &[OsString],
    environment: &[(&str, PathBuf)],
    (here, watched): (&Path, &Path),
    bytes_max: u64,
) -> Result<Said> {
    let log = here.join("said");
    let said = File::create(&log).context("cannot create the package manager's log file")?;
    let mut child = Command::new("/proc/self/exe")
        .arg(VERB)
        .arg(program)
        .args(words)
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .env("LC_ALL", "C.UTF-8")
        .current_dir(here)
        .stdin(Stdio::null())
        .stdout(said.try_clone().context("cannot reopen the package manager's log file")?)
        .stderr(said)
        .spawn()
        .with_context(|| format!("cannot start `{program}`"))?;
    let (started, mut looked) = (Instant::now(), Instant::now());
    let stop = loop {
        if let Some(status) = child.try_wait().context("cannot wait for the package manager")? {
            if status.success() {
                return Ok(Said::Done);
            }
            let said = fs::read(&log).unwrap_or_default();
            let end = said.len().saturating_sub(SAID_BYTES_MAX);
            return Ok(Said::Failed(String::from_utf8_lossy(&said[end..]).into_owned()));
        }
        if started.elapsed() > BOUND {
            break usage(
                format!("`{program}` did not finish within {} minutes", BOUND.as_secs() / 60),
                "try again on a faster network connection",
            );
        }
        if looked.elapsed() > LOOKS_EACH {
            looked = Instant::now();
            if size_of(watched) > bytes_max {
                break TooLarge.into();
            }
        }
        std::thread::sleep(Duration::from_millis(50));
    };
    // The child may have just exited.
    let _ = child.kill();
    child.wait().context("cannot wait for the package manager")?;
    Err(stop)
}

/// Executes `args` in place of this process, to be killed when the parent dies. Returns only on
/// error.
pub(crate) fn leashed(words: &[OsString]) -> anyhow::Error {
    let tied =
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL));
    let Some((program, words)) = words.split_first().filter(|_| tied.is_ok()) else {
        return anyhow::anyhow!("there is no command to start");
    };
    let error = Command::new(program).args(words).exec();
    anyhow::anyhow!("cannot start `{}`: {error}", program.display())
}

/// Returns the disk usage of a directory tree in bytes, counting hard-linked files once.
pub(super) fn size_of(folder: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let sizes = entries.flatten().map(|entry| match entry.metadata() {
        Ok(data) if data.is_dir() => size_of(&entry.path()),
        Ok(data) => data.blocks() * 512 / data.nlink().max(1),
        Err(_) => 0,
    });
    sizes.sum()
}
