//! Helpers to find external programs and run them with a timeout.

use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

/// Timeout that is generous enough for a loaded host.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the path of the program `name`, or an error that names the Debian `package` to install.
pub(crate) fn find_program(name: &str, package: &str) -> Result<PathBuf, String> {
    let dirs = squall_nemeses::program_directories();
    let found = dirs.iter().map(|dir| dir.join(name)).find(|path| path.is_file());
    found.ok_or_else(|| format!("there is no `{name}`; install the package `{package}`"))
}

/// A child process that is killed and reaped on drop.
pub(crate) struct ChildGuard(pub(crate) Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // The child may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs `command` to completion and returns its output. Kills it and panics on timeout.
pub(crate) fn run_with_timeout(command: &mut Command) -> Output {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).env("LC_ALL", "C");
    let child = command.spawn().unwrap_or_else(|error| panic!("start {command:?}: {error}"));
    let pid = nix::unistd::Pid::from_raw(child.id().cast_signed());
    let (done, wait) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(|| done.send(child.wait_with_output()).unwrap());
        if let Ok(output) = wait.recv_timeout(TIMEOUT) {
            return output.unwrap();
        }
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL).unwrap();
        let output = wait.recv().unwrap().unwrap();
        panic!("{command:?} did not end within {TIMEOUT:?}: {output:?}");
    })
}

/// Polls `condition` until it holds. Panics on timeout, with `description` in the message.
pub(crate) fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "waited {TIMEOUT:?} for {description}");
        std::thread::yield_now();
    }
}
