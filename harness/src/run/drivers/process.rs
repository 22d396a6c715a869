//! Executes one command of `[driver]`, and finds out how it ended.

use std::io;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use squall_checker::history::driver_events::DriverEnding;
use tokio::time::timeout;

use super::output::DriverOutput;
use crate::host::runner::{ProcessPolicy, RunningCommand};
use crate::host::sandbox::launch::shell_exit_code;

/// Time between SIGTERM and SIGKILL.
pub(super) const STOP_GRACE: Duration = Duration::from_secs(3);

/// Time allowed for reading the last output. A process that left the group may keep the pipes open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs `command` until it exits, or stops it when `stop` yields a reason. Returns why it ended and
/// its exit code.
pub(super) async fn execute_driver(
    (mut command, policy): (Command, ProcessPolicy),
    output: &DriverOutput,
    stop: impl Future<Output = DriverEnding>,
) -> io::Result<(DriverEnding, i32)> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = RunningCommand::spawn(&mut command, policy)?;
    let (stdout, stderr) = child.take_output()?;
    let copying = async { _ = tokio::join!(output.copy(stdout, true), output.copy(stderr, false)) };
    let (mut copying, mut stop) = (std::pin::pin!(copying), std::pin::pin!(stop));
    let mut is_drained = false;
    let ending = loop {
        tokio::select! {
            biased;
            _ = child.wait() => break DriverEnding::Exited,
            ending = &mut stop => break ending,
            () = &mut copying, if !is_drained => is_drained = true,
        }
    };
    // A driver that has just failed was not stopped.
    let ending = if child.poll()?.is_some() { DriverEnding::Exited } else { ending };
    if ending != DriverEnding::Exited {
        output.record_stop();
        child.signal_group(Signal::TERM);
        // The shell ends at once. The pipes stay open while its children clean up.
        let ended = async {
            if !is_drained {
                copying.as_mut().await;
                is_drained = true;
            }
            child.wait().await
        };
        let _ = timeout(STOP_GRACE, ended).await;
    }
    child.kill();
    let status = child.wait().await?;
    if !is_drained {
        let _ = timeout(DRAIN_TIMEOUT, copying).await;
    }
    let code = shell_exit_code(status);
    let is_killed = ending == DriverEnding::Exited && code == 128 + Signal::KILL.as_raw();
    Ok((if is_killed { DriverEnding::Killed } else { ending }, code))
}
