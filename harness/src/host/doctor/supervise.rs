//! Runs the probes as child processes, a few at a time, each with a time limit.
//!
//! One thread polls all children. There is no thread per child, because the caller may enter a user
//! namespace next, which the kernel refuses to a multi-threaded process, and even a joined thread
//! may not have fully exited.

use std::collections::VecDeque;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, kill_process_group};

use super::feature::Feature;
use super::probe::{ProbeFailure, ProbeFailureKind, ProbeOutcome, remove_probe_cgroups};
use crate::support::codec;

/// Options for running the probe processes.
#[derive(Clone, Debug)]
pub struct Options {
    /// Program that, when run with `<args> <probe name>`, prints a [`ProbeOutcome`] as JSON.
    pub exe: PathBuf,
    /// Command-line arguments for `exe`. The name of the probe to run is appended to them.
    pub args: Vec<String>,
    /// Time limit for each probe.
    pub limit: Duration,
    /// Number of probes that run concurrently; 0 is treated as 1.
    pub n_parallel: usize,
}

impl Default for Options {
    /// Runs this executable's hidden `__probe` subcommand, four probes at a time. A probe takes
    /// milliseconds, so 3 s means that it hangs.
    fn default() -> Options {
        Options {
            exe: PathBuf::from("/proc/self/exe"),
            args: vec!["__probe".to_owned()],
            limit: Duration::from_secs(3),
            n_parallel: 4,
        }
    }
}

/// Outcome and duration of one probe process.
pub(super) struct ProbeOutcomeWithDuration {
    pub(super) outcome: ProbeOutcome,
    pub(super) took: Duration,
}

/// Limit on the captured stdout and stderr, each. A normal result has a few hundred bytes.
const CAPTURE_BYTES_MAX: usize = 64 * 1024;

/// Time to wait for a killed child to exit. A child that takes longer is stuck in the kernel, and
/// is abandoned.
const REAP_TIMEOUT: Duration = Duration::from_millis(200);

/// Runs the probe of every feature and returns the results in the order of `Feature::ALL`.
pub(super) fn run_all_probes(options: &Options) -> Vec<ProbeOutcomeWithDuration> {
    let mut waiting: VecDeque<(usize, Feature)> =
        Feature::ALL.iter().copied().enumerate().collect();
    let mut running: Vec<RunningProbe> = Vec::new();
    let mut results: Vec<Option<ProbeOutcomeWithDuration>> =
        Feature::ALL.iter().map(|_| None).collect();
    while !waiting.is_empty() || !running.is_empty() {
        while running.len() < options.n_parallel.max(1) {
            let Some((index, feature)) = waiting.pop_front() else { break };
            match RunningProbe::start(index, feature.name(), options) {
                Ok(child) => running.push(child),
                Err(result) => results[index] = Some(result),
            }
        }
        poll_children(&mut running);
        let now = Instant::now();
        for index in (0..running.len()).rev() {
            if running[index].is_done() || running[index].deadline <= now {
                let child = running.swap_remove(index);
                let feature_index = child.index;
                results[feature_index] = Some(child.finish());
            }
        }
    }
    results
        .into_iter()
        .map(|result| result.expect("every probe was started, and every started one finished"))
        .collect()
}

/// Runs the probe called `name` in a child process.
pub(super) fn run_named_probe(name: &'static str, options: &Options) -> ProbeOutcome {
    let mut child = match RunningProbe::start(0, name, options) {
        Ok(child) => child,
        Err(result) => return result.outcome,
    };
    while !child.is_done() && child.deadline > Instant::now() {
        poll_children(std::slice::from_mut(&mut child));
    }
    child.finish().outcome
}

/// Blocks until a probe process has output, and reads it. Also returns when any probe reaches its
/// time limit.
fn poll_children(running: &mut [RunningProbe]) {
    let Some(nearest) = running.iter().map(|child| child.deadline).min() else {
        return;
    };
    let remaining = nearest.saturating_duration_since(Instant::now());
    let limit = Timespec {
        tv_sec: remaining.as_secs().cast_signed(),
        tv_nsec: remaining.subsec_nanos().into(),
    };
    let mut polled: Vec<PollFd<'_>> = running
        .iter()
        .flat_map(|child| &child.streams)
        .filter_map(|stream| stream.pipe.as_ref())
        .map(|pipe| PollFd::new(pipe, PollFlags::IN))
        .collect();
    // If the poll is interrupted, the caller's loop retries.
    if poll(&mut polled, Some(&limit)).is_err() {
        return;
    }
    let ready: Vec<bool> = polled.iter().map(|entry| !entry.revents().is_empty()).collect();
    drop(polled);
    let open = running
        .iter_mut()
        .flat_map(|child| &mut child.streams)
        .filter(|stream| stream.pipe.is_some());
    for (stream, ready) in open.zip(ready) {
        if ready {
            stream.read_chunk();
        }
    }
}

/// A running probe process.
struct RunningProbe {
    index: usize,
    name: &'static str,
    child: Child,
    /// Captured stdout and stderr.
    streams: [CapturedPipe; 2],
    started: Instant,
    deadline: Instant,
}

impl RunningProbe {
    fn start(
        index: usize,
        name: &'static str,
        options: &Options,
    ) -> Result<RunningProbe, ProbeOutcomeWithDuration> {
        let started = Instant::now();
        let spawned = Command::new(&options.exe)
            .args(&options.args)
            .arg(name)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // Use a new process group, so that a timeout also kills the probe's descendants.
            .process_group(0)
            .spawn();
        let mut child = spawned.map_err(|error| ProbeOutcomeWithDuration {
            outcome: outcome_for_unresponsive_probe(ProbeFailure::from_io(
                format!("cannot start {}", options.exe.display()),
                &error,
            )),
            took: started.elapsed(),
        })?;
        let stdout = CapturedPipe::new(child.stdout.take().map(OwnedFd::from));
        let stderr = CapturedPipe::new(child.stderr.take().map(OwnedFd::from));
        Ok(RunningProbe {
            index,
            name,
            child,
            streams: [stdout, stderr],
            started,
            deadline: started + options.limit,
        })
    }

    /// Returns true once stdout and stderr are both closed, which means that the child is exiting.
    fn is_done(&self) -> bool {
        self.streams.iter().all(|stream| stream.pipe.is_none())
    }

    fn finish(mut self) -> ProbeOutcomeWithDuration {
        let in_time = self.is_done();
        let took = self.started.elapsed();
        let exit_status = self.kill_and_reap();
        let [stdout, stderr] = &self.streams;
        let reported = in_time.then(|| codec::from_bytes(&stdout.bytes).ok()).flatten();
        if reported.is_none()
            && [Feature::CgroupV1, Feature::CgroupV2]
                .iter()
                .any(|cgroup| cgroup.name() == self.name)
        {
            remove_probe_cgroups(self.child.id());
        }
        let outcome = reported.unwrap_or_else(|| {
            if in_time {
                outcome_for_unresponsive_probe(ProbeFailure::from_message(
                    exit_status,
                    last_line(&stderr.bytes),
                ))
            } else {
                timeout_outcome(self.deadline - self.started)
            }
        });
        ProbeOutcomeWithDuration { outcome, took }
    }

    /// Kills the process group, reaps the child and describes its exit status. A child that is
    /// already exiting keeps its own status.
    fn kill_and_reap(&mut self) -> String {
        if let Some(group) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) {
            // This fails only if the group has no processes left.
            let _ = kill_process_group(group, Signal::KILL);
        }
        let started = Instant::now();
        loop {
            match self.child.try_wait() {
                Ok(Some(status)) => return status.to_string(),
                Ok(None) if started.elapsed() < REAP_TIMEOUT => {
                    std::thread::sleep(Duration::from_millis(1))
                }
                Ok(None) => return "the probe process cannot be killed".to_owned(),
                Err(error) => return error.to_string(),
            }
        }
    }
}

/// A pipe from a child process and the bytes read from it so far.
struct CapturedPipe {
    pipe: Option<std::fs::File>,
    bytes: Vec<u8>,
}

impl CapturedPipe {
    fn new(pipe: Option<OwnedFd>) -> CapturedPipe {
        CapturedPipe { pipe: pipe.map(std::fs::File::from), bytes: Vec::new() }
    }

    /// Reads once from a ready pipe. Output beyond the limit is discarded, so the child never
    /// blocks.
    fn read_chunk(&mut self) {
        let Some(pipe) = &mut self.pipe else { return };
        let mut chunk = [0; 4096];
        match pipe.read(&mut chunk) {
            Ok(0) | Err(_) => self.pipe = None,
            Ok(n) => {
                let kept = n.min(CAPTURE_BYTES_MAX - self.bytes.len());
                self.bytes.extend_from_slice(&chunk[..kept]);
            }
        }
    }
}

fn timeout_outcome(limit: Duration) -> ProbeOutcome {
    let step = format!("no result within {} ms", limit.as_millis());
    ProbeOutcome::Fails(ProbeFailure {
        stage: ProbeFailureKind::TimedOut,
        step,
        errno: None,
        said: String::new(),
    })
}

fn outcome_for_unresponsive_probe(mut failure: ProbeFailure) -> ProbeOutcome {
    failure.stage = ProbeFailureKind::NoAnswer;
    ProbeOutcome::Fails(failure)
}

/// Returns the last non-empty line of a child's output, without control characters.
fn last_line(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let line = text.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no output");
    line.chars().filter(|c| !c.is_control()).take(200).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `script` in place of every probe, all concurrently.
    fn run_script(script: &str, limit_ms: u64) -> Vec<ProbeOutcomeWithDuration> {
        run_all_probes(&Options {
            exe: PathBuf::from("/bin/sh"),
            args: vec!["-c".to_owned(), script.to_owned()],
            limit: Duration::from_millis(limit_ms),
            n_parallel: Feature::ALL.len(),
        })
    }

    fn unwrap_failures(results: Vec<ProbeOutcomeWithDuration>) -> Vec<ProbeFailure> {
        let outcomes = results.into_iter().map(|result| result.outcome);
        outcomes
            .map(|outcome| {
                if let ProbeOutcome::Fails(failure) = outcome {
                    failure
                } else {
                    panic!("{outcome:?}")
                }
            })
            .collect()
    }

    #[test]
    fn results_are_in_feature_order() {
        // $0 is the first argument after the script: the probe's name.
        let results = run_script(r#"echo "{\"works\":{\"detail\":\"$0\"}}""#, 10_000);
        let details = results.into_iter().map(|result| {
            if let ProbeOutcome::Works { detail } = result.outcome { detail } else { String::new() }
        });
        assert!(details.eq(Feature::ALL.iter().map(|feature| feature.name())));
    }

    #[test]
    fn a_hanging_probe_ends_at_its_limit_with_everything_that_it_started() {
        let dir = tempfile::tempdir().unwrap();
        let pids = dir.path().join("pids");
        let started = Instant::now();
        let results =
            run_script(&format!("sleep 1000 & echo $! >> '{}'; wait", pids.display()), 500);
        assert!(started.elapsed() < Duration::from_secs(60), "{:?}", started.elapsed());
        for failure in unwrap_failures(results) {
            assert_eq!(
                (failure.stage, failure.step.as_str()),
                (ProbeFailureKind::TimedOut, "no result within 500 ms")
            );
        }
        for pid in std::fs::read_to_string(pids).unwrap().lines() {
            wait_until_dead(pid);
        }
    }

    /// Waits until process `pid` is gone or is an unreaped zombie.
    fn wait_until_dead(pid: &str) {
        let deadline = Instant::now() + Duration::from_secs(10);
        while std::fs::read_to_string(format!("/proc/{pid}/stat"))
            .is_ok_and(|stat| !stat.contains(") Z "))
        {
            assert!(Instant::now() < deadline, "process {pid} still lives");
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_probe_without_valid_output_fails_with_its_last_stderr_line() {
        for failure in unwrap_failures(run_script(
            "echo nonsense; echo first >&2; echo last >&2; exit 3",
            10_000,
        )) {
            assert_eq!(
                (failure.stage, failure.step.as_str(), failure.said.as_str()),
                (ProbeFailureKind::NoAnswer, "exit status: 3", "last")
            );
        }
    }

    #[test]
    fn endless_output_is_neither_kept_nor_waited_for() {
        for failure in unwrap_failures(run_script(
            "while :; do echo yyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyy; done",
            300,
        )) {
            assert_eq!(failure.stage, ProbeFailureKind::TimedOut);
        }
    }

    #[test]
    fn a_missing_executable_yields_no_result() {
        let options = Options { exe: PathBuf::from("/nonexistent/squall"), ..Options::default() };
        for failure in unwrap_failures(run_all_probes(&options)) {
            assert_eq!(
                (failure.stage, failure.step.as_str()),
                (ProbeFailureKind::NoAnswer, "cannot start /nonexistent/squall")
            );
        }
    }
}
