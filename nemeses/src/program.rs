//! Finds and runs external programs with a timeout.

use std::fs::File;
use std::fs::Metadata;
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};

use crate::pidfd::Pidfd;
use crate::{Error, Result};

/// Maximum output read; more than the rule listing of any cluster that fits on one machine.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;
const ERROR_TEXT_BYTES_MAX: u64 = 4 << 10;

/// Returns the directories to search for programs: those in `PATH`, then the three `sbin`
/// directories that an ordinary user's `PATH` omits.
#[must_use]
pub fn program_directories() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut dirs: Vec<PathBuf> =
        std::env::split_paths(&path).filter(|dir| dir.is_absolute()).collect();
    for dir in ["/usr/local/bin", "/usr/bin", "/bin", "/usr/local/sbin", "/usr/sbin", "/sbin"]
        .map(PathBuf::from)
    {
        if !dirs.contains(&dir) {
            dirs.push(dir);
        }
    }
    dirs
}

/// Searches [`program_directories`] for the program `name`.
#[must_use]
pub fn find_program(name: &str) -> Option<PathBuf> {
    find_program_in(name, &program_directories())
}

/// Returns the path of the first executable called `name` in `dirs`.
pub(crate) fn find_program_in(name: &str, dirs: &[PathBuf]) -> Option<PathBuf> {
    let is_executable = |file: Metadata| file.is_file() && file.mode() & 0o111 != 0;
    dirs.iter().map(|dir| dir.join(name)).find(|path| path.metadata().is_ok_and(is_executable))
}

/// Runs a program in the calling thread's network namespace and returns its standard output. Input
/// and output use in-memory files, so that no pipe can fill up and block.
pub(crate) fn run_program(
    program: &Path,
    arguments: &[&str],
    input: &str,
    timeout: Duration,
) -> Result<String> {
    let name = || program.display().to_string();
    let prepare = || -> std::io::Result<(File, File, File)> {
        let [mut stdin, stdout, stderr] = ["stdin", "stdout", "stderr"]
            .map(|name| memfd_create(name, MemfdFlags::CLOEXEC).map(File::from))
            .into_iter()
            .collect::<Result<Vec<_>, _>>()?
            .try_into()
            .expect("three inputs yield three files");
        stdin.write_all(input.as_bytes())?;
        stdin.seek(SeekFrom::Start(0))?;
        Ok((stdin, stdout, stderr))
    };
    let (stdin, mut stdout, mut stderr) =
        prepare().map_err(Error::wrap_os_error(format!("prepare input for `{}`", name())))?;
    let start = || -> std::io::Result<Child> {
        Command::new(program)
            .args(arguments)
            .stdin(Stdio::from(stdin))
            .stdout(Stdio::from(stdout.try_clone()?))
            .stderr(Stdio::from(stderr.try_clone()?))
            .spawn()
    };
    let mut child = start().map_err(Error::wrap_os_error(format!("start `{}`", name())))?;
    let in_time = match Pidfd::open(child.id())? {
        Some(pidfd) => pidfd.wait_until_dead(timeout)?,
        None => true,
    };
    if !in_time {
        child.kill().map_err(Error::wrap_os_error(format!("kill `{}`", name())))?;
    }
    let status = child.wait().map_err(Error::wrap_os_error(format!("wait for `{}`", name())))?;
    if !in_time {
        return Err(Error::Late {
            what: format!("`{}`", name()),
            limit_ms: timeout.as_millis() as u64,
        });
    }
    if !status.success() {
        let stderr = read_from_start(&mut stderr, ERROR_TEXT_BYTES_MAX)
            .unwrap_or_default()
            .trim()
            .replace('\n', "; ");
        return Err(Error::Program { program: name(), status: status.to_string(), stderr });
    }
    read_from_start(&mut stdout, OUTPUT_BYTES_MAX)
        .map_err(Error::wrap_os_error(format!("read the output of `{}`", name())))
}

fn read_from_start(file: &mut File, bytes_max: u64) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(0))?;
    file.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str, input: &str, limit_ms: u64) -> Result<String> {
        run_program(Path::new("/bin/sh"), &["-c", script], input, Duration::from_millis(limit_ms))
    }

    #[test]
    fn hands_input_in_and_output_back() {
        assert_eq!(shell("cat; echo more", "given\n", 10_000).unwrap(), "given\nmore\n");
    }

    #[test]
    fn says_how_a_program_failed() {
        let error = shell("echo first >&2; echo second >&2; exit 3", "", 10_000).unwrap_err();
        assert_eq!(error.to_string(), "`/bin/sh` failed with exit status: 3: first; second");
    }

    #[test]
    fn ends_a_program_that_hangs() {
        let error = shell("exec sleep 1000", "", 50).unwrap_err();
        assert_eq!(error.to_string(), "`/bin/sh` took longer than 50 ms");
    }

    #[test]
    fn says_that_a_program_is_missing() {
        assert_eq!(find_program_in("no-such-program", &program_directories()), None);
        assert!(run_program(Path::new("/no/such"), &[], "", Duration::from_secs(1)).is_err());
    }
}
