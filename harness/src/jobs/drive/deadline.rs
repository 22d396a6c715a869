//! Decides when a child run has hung, and salvages a violation from its partial history.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::fs::{MemfdFlags, memfd_create};

use crate::jobs::checking;
use crate::plan::RunPlan;
use crate::results::{LATEST, RunDirectory};
use crate::support::codec;

/// Time allowed beyond the plan's bounds, for slow heals and for the checker on a loaded machine.
const SLACK: Duration = Duration::from_secs(90);

/// Time limit of a run until it has written its plan.
pub(super) const PLANNING_TIMEOUT: Duration = Duration::from_secs(120);

/// The time limit of a child run, derived from the plan that the run writes.
pub(super) struct ChildRunDeadline {
    /// The directory in which the run creates its run directory.
    out: PathBuf,
    /// Directory of the newest earlier run, so that it is not mistaken for this run's directory.
    previous_run: Option<PathBuf>,
    /// If other commands may change `latest` in `out`, the file in which the run names its directory.
    name_file: Option<File>,
    began: Instant,
    /// Time limit to use until the run has written its plan, from which the real limit is computed.
    initial_limit: Duration,
    /// The limit derived from the plan, once it is known.
    planned: Option<Duration>,
    /// Extra time for a run that keeps its nodes frozen after a violation, so that the user can
    /// inspect them.
    freeze_time: Duration,
}

impl ChildRunDeadline {
    /// Starts the deadline. Call it just before spawning the run.
    pub(super) fn start(
        out_dir: &Path,
        initial_limit: Duration,
        freeze_time: Duration,
    ) -> ChildRunDeadline {
        let before = fs::read_link(out_dir.join(LATEST)).ok();
        ChildRunDeadline {
            out: out_dir.to_owned(),
            previous_run: before,
            name_file: None,
            began: Instant::now(),
            initial_limit,
            planned: None,
            freeze_time,
        }
    }

    /// Returns the path of a file in which the run must name its directory.
    pub(super) fn ask_for_name(&mut self) -> Result<PathBuf> {
        let file =
            memfd_create("name", MemfdFlags::CLOEXEC).context("cannot create a file in memory")?;
        Ok(path_of(self.name_file.insert(file.into())))
    }

    /// Returns the current time limit, reading the run's plan once it exists.
    pub(super) fn current_time_limit(&mut self) -> Duration {
        self.planned = self.planned.or_else(|| {
            let plan = RunPlan::from_json(&codec::read_file(self.run_dir()?.plan()).ok()?).ok()?;
            Some(Duration::from_millis(plan.worst_case_ms()).saturating_add(SLACK))
        });
        self.planned.map_or(self.initial_limit, |planned| planned.saturating_add(self.freeze_time))
    }

    /// Returns whether the run has exceeded its time limit.
    pub(super) fn has_passed(&mut self) -> bool {
        self.began.elapsed() > self.current_time_limit()
    }

    /// Checks the incomplete history of a run that was killed. A verdict and reports are written only
    /// for a violation, because an incomplete history cannot prove a run valid. The check gives up
    /// at `until`.
    pub(super) fn save_verdict_if_invalid(&self, until: Option<Instant>) {
        let has_time = until.is_none_or(|until| Instant::now() < until);
        if has_time && let Some(dir) = self.run_dir() {
            let _ = checking::check_and_save_if_invalid(&dir, until);
        }
    }

    /// Returns the run's directory, or `None` if it does not exist yet.
    pub(super) fn run_dir(&self) -> Option<RunDirectory> {
        if let Some(file) = &self.name_file {
            let name = fs::read_to_string(path_of(file)).ok().filter(|it| !it.is_empty())?;
            return Some(RunDirectory::from_path(self.out.join(name)));
        }
        let newest = fs::read_link(self.out.join(LATEST)).ok();
        let own = newest.filter(|newest| Some(newest) != self.previous_run.as_ref())?;
        Some(RunDirectory::from_path(self.out.join(own)))
    }
}

fn path_of(file: &File) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::*;
    use crate::plan::options::plan::plan_from_args;
    use crate::results::saved_verdict::SavedVerdict;

    fn test_plan(args: &str) -> RunPlan {
        plan_from_args(&args.split(' ').map(String::from).collect::<Vec<_>>()).expect("a plan")
    }

    #[test]
    fn the_limit_follows_the_plan_of_the_run_and_not_that_of_an_earlier_one() {
        let out = tempfile::tempdir().expect("a folder");
        let write_plan = |seed: u64, plan: &RunPlan| {
            let dir = RunDirectory::create(out.path(), "raft", seed).expect("a run folder");
            fs::write(dir.plan(), plan.to_json()).expect("a plan file");
        };
        write_plan(1, &test_plan("raft --seed=1 --time=5s"));
        let mut deadline = ChildRunDeadline::start(out.path(), PLANNING_TIMEOUT, Duration::ZERO);
        assert_eq!(deadline.current_time_limit(), PLANNING_TIMEOUT);
        let mut slow = test_plan("raft --seed=2 --time=100s");
        slow.timing.recovery_bound_ms = 312_000;
        write_plan(2, &slow);
        assert!(deadline.current_time_limit() > Duration::from_secs(100 + 2 * 312));
    }

    #[test]
    fn the_run_of_another_command_is_not_taken_for_the_childs() {
        let out = tempfile::tempdir().expect("a folder");
        let mut deadline = ChildRunDeadline::start(out.path(), PLANNING_TIMEOUT, Duration::ZERO);
        let name_file = deadline.ask_for_name().expect("a file");
        let [own, _other] =
            [1, 2].map(|seed| RunDirectory::create(out.path(), "raft", seed).unwrap());
        assert_eq!(deadline.run_dir(), None);
        fs::write(name_file, own.root().file_name().unwrap().as_encoded_bytes()).unwrap();
        assert_eq!(deadline.run_dir(), Some(own));
    }

    #[test]
    fn a_run_that_was_cut_off_gets_a_verdict_only_for_a_violation() {
        for (seen, expected) in [(1, None), (2, Some(Verdict::Invalid))] {
            let out = tempfile::tempdir().expect("a folder");
            let deadline = ChildRunDeadline::start(out.path(), PLANNING_TIMEOUT, Duration::ZERO);
            let dir = RunDirectory::create(out.path(), "raft", 1).expect("a run folder");
            let line = |time: u32, kind: &str, f: &str, value: u32| {
                format!(
                    r#"{{"time":{time},"type":"{kind}","process":0,"f":"{f}","key":"k","value":{value}}}"#
                )
            };
            let lines = [
                r#"{"squall_history":1,"nodes":["n1"],"workload":"register"}"#.to_owned(),
                line(1, "invoke", "write", 1),
                line(2, "ok", "write", 1),
                line(3, "invoke", "read", 0),
                line(4, "ok", "read", seen),
            ];
            fs::write(dir.history(), lines.join("\n") + "\n").expect("a history");
            deadline.save_verdict_if_invalid(None);
            assert_eq!(SavedVerdict::from_run_dir(&dir).map(|left| left.verdict), expected);
        }
    }
}
