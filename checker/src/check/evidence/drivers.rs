//! Checks that the drivers were at work, and that something could have failed after the last heal.
//!
//! An SDK reports only the first pass of an assertion in each process. Silence therefore cannot tell
//! a driver that works from one that hangs.

use std::collections::BTreeSet;
use std::ops::Range;

use super::load::verified_last_heal_ns;
use super::{EvidenceCheckInputs, RunEvidence};
use crate::check::{assertions, drivers};
use crate::escape::printable;
use crate::history::History;
use crate::history::driver_events::{AssertionReport, DriverCommand, DriverEnding, DriverExit};
use crate::history::mark::{HarnessEvent, RunPhase};
use crate::history::timeline::Timeline;

/// Maximum length of a list of test commands, in characters.
const LIST_CHARS_MAX: usize = 300;

/// Notes the test commands about which the run says nothing.
fn note_tests_not_run(history: &History, evidence: &mut RunEvidence) {
    let mut explained: BTreeSet<String> =
        drivers::exits(history).filter_map(|it| it.1.test).collect();
    let mut note = |message: String, remedy: &str| {
        evidence.record_missing_minor_evidence(printable(&message, LIST_CHARS_MAX), remedy);
    };
    // The list of commands is the first of these events.
    for (_, event) in history.events().rev() {
        match event {
            HarnessEvent::TestSkipped { test, reason } => {
                let remedy = "if it needs more time, raise `timeout` in `[driver]`; if a fault killed its \
                              node, move it to a service without a role";
                note(format!("`{test}` did not run, because {reason}"), remedy);
                explained.insert(test.clone());
            }
            HarnessEvent::TestCommands { commands, ignored } => {
                let mut commands = commands.clone();
                commands.retain(|test| !explained.contains(test));
                if !commands.is_empty() {
                    let remedy = "use `squall fuzz` or `--runs`, as each seed chooses among those that the \
                                  rules allow";
                    note(
                        format!("test commands that did not run: {}", commands.join(", ")),
                        remedy,
                    );
                }
                if !ignored.is_empty() {
                    let remedy = "rename them, or begin their names with `helper_`";
                    note(format!("files without a test prefix: {}", ignored.join(", ")), remedy);
                }
            }
            _ => {}
        }
    }
}

/// What the history says about the drivers.
struct DriverRecords {
    reports: Vec<(u64, AssertionReport)>,
    exits: Vec<(u64, DriverExit)>,
    began_ns: u64,
    /// 0 in a history without `activity`, which may lack the assertions of restarted nodes.
    ended_ns: u64,
    /// Whether a copy of `run` printed, and whether one heard from a node, if that was recorded.
    activity: Option<(bool, bool)>,
    is_refused: bool,
}

impl DriverRecords {
    fn new(history: &History, timeline: &Timeline) -> DriverRecords {
        let mut records = DriverRecords {
            reports: assertions::reports(history).collect(),
            exits: drivers::exits(history).collect(),
            began_ns: timeline.phase_began_ns(RunPhase::WarmUp).unwrap_or(0),
            ended_ns: 0,
            activity: None,
            is_refused: false,
        };
        for (time_ns, event) in history.events() {
            match *event {
                HarnessEvent::DriversBegin {} => records.began_ns = time_ns,
                HarnessEvent::DriverActivity { has_printed, has_heard, is_refused } => {
                    (records.is_refused, records.ended_ns) = (is_refused, time_ns);
                    records.activity = Some((has_printed, has_heard));
                }
                _ => {}
            }
        }
        records
    }

    fn successes(&self, since_ns: u64) -> impl Iterator<Item = &DriverExit> {
        self.exits.iter().filter(move |it| it.0 >= since_ns && it.1.is_success()).map(|it| &it.1)
    }

    fn has_passed(&self, command: DriverCommand) -> bool {
        self.successes(0).any(|exit| exit.command == command)
    }

    fn has_reported(&self, since_ns: u64, accepts: impl Fn(&AssertionReport) -> bool) -> bool {
        self.reports.iter().any(|(at_ns, report)| *at_ns >= since_ns && accepts(report))
    }

    /// Returns the command that generates the load.
    fn load(&self) -> DriverCommand {
        let has_drivers = self.exits.iter().any(|(_, it)| it.command == DriverCommand::Run);
        if has_drivers { DriverCommand::Run } else { DriverCommand::Anytime }
    }

    /// An `anytime_` command can show that the store has recovered, but not that the drivers work.
    fn has_progress(&self, since_ns: u64) -> bool {
        let is_anytime = |it: &DriverExit| it.command == DriverCommand::Anytime;
        let load = self.load();
        self.has_reported(since_ns, AssertionReport::shows_progress)
            || (self.has_passed(load)
                && self.successes(since_ns).any(|it| it.command == load || is_anytime(it)))
    }

    /// Returns whether a driver or a test command passed a check.
    fn has_checked(&self, since_ns: u64) -> bool {
        // A singleton driver is a whole test, with its own check.
        let is_check = |exit: &DriverExit| {
            matches!(exit.command, DriverCommand::Check | DriverCommand::Anytime)
                || exit.test.iter().any(|test| test.contains("/singleton_driver_"))
        };
        self.has_reported(since_ns, |it| it.is_check() && it.is_from_test())
            || self.successes(since_ns).any(is_check)
    }

    /// Returns whether a node evaluated an `always` that its start does not explain, and whether
    /// some node has evaluated such an assertion since its last restart.
    fn node_checks(&self, nodes: &[String], timeline: &Timeline) -> (bool, bool) {
        let checks = self.reports.iter().filter(|(at_ns, it)| {
            it.is_check() && nodes.contains(&it.source) && *at_ns >= self.began_ns
        });
        let exits_in = |report: &AssertionReport, period: Range<u64>| {
            let mut exits = timeline.exits.iter();
            exits.any(|exit| exit.node == report.source && period.contains(&exit.time_ns))
        };
        let reached = checks.clone().filter(|(at_ns, it)| !exits_in(it, 0..*at_ns));
        let reached = BTreeSet::from_iter(reached.map(|it| &it.1.message));
        let mut current = checks.filter(|(at_ns, it)| !exits_in(it, *at_ns..self.ended_ns));
        let has_heard = self.activity.is_none_or(|(_, has_heard)| has_heard);
        (
            has_heard && !reached.is_empty(),
            has_heard && current.any(|it| reached.contains(&it.1.message)),
        )
    }

    /// Returns whether no copy of `run` showed any sign of life.
    fn is_silent(&self) -> bool {
        self.activity == Some((false, false))
            && !self.has_passed(DriverCommand::Run)
            && !self.has_reported(0, AssertionReport::is_evaluation_by_driver)
    }
}

/// Without a client, missing evidence makes the run `VACUOUS`. With one, it is only noted, because
/// the client has its own requirements.
pub(super) fn check_driver_activity(context: &EvidenceCheckInputs<'_>, evidence: &mut RunEvidence) {
    let EvidenceCheckInputs { header, history, timeline, .. } = *context;
    if !header.has_only_drivers() && header.driver.is_none() {
        return;
    }
    note_tests_not_run(history, evidence);
    let records = DriverRecords::new(history, timeline);
    let has_final_check =
        records.has_passed(DriverCommand::Finally) || records.has_passed(DriverCommand::Eventually);
    let (has_node_check, has_current_node_check) = records.node_checks(&header.nodes, timeline);
    let has_any_check = has_final_check || has_node_check || records.has_checked(records.began_ns);
    let was_stopped = (records.exits.iter())
        .any(|(_, it)| it.command == DriverCommand::Run && it.ending == DriverEnding::Stopped);
    if was_stopped && !records.has_progress(0) && (has_final_check || !header.has_only_drivers()) {
        evidence.record_missing_minor_evidence(
            "Squall stopped the drivers before any had finished or satisfied an assertion",
            "if they check something at their end, use a longer `--time`",
        );
    }
    let is_unheard = records.activity.is_some_and(|(_, has_heard)| !has_heard);
    let address = "check the address and the port in the driver, and its log in `drivers/`";
    if records.is_refused {
        let message = "no node responded to the drivers: their connections were refused or their \
                       host names unknown, at the start and after the recovery";
        return evidence.record_missing_essential_evidence(message, address);
    }
    if is_unheard
        && header.has_only_drivers()
        && !records.has_reported(0, AssertionReport::is_check)
    {
        let untested = "the drivers' requests (no node was seen to respond)".into();
        evidence.record_untested(untested, "no node was seen to respond to the drivers", address);
    }
    if !has_any_check {
        let message = "nothing was checked: the workload reached no `always` assertion, and neither \
                       `finally` nor `check` passed";
        let remedy = "add one of them, as in docs/drivers.md; if the driver has an `always`, see \
                      its log in `drivers/` for why it did not get there";
        return match header.has_only_drivers() {
            true => evidence.record_missing_essential_evidence(message, remedy),
            false => evidence.record_missing_minor_evidence(message, remedy),
        };
    }
    if !header.has_only_drivers() {
        return;
    }
    let applied = timeline.injected_under_load().filter(|fault| fault.was_applied());
    let first_fault_ns = applied.filter_map(|fault| fault.began_ns()).min().unwrap_or(0);
    let load_ends = records.exits.iter().filter(|(_, it)| it.command == records.load());
    let Some(healed_ns) = verified_last_heal_ns(timeline, evidence) else { return };
    let when = if healed_ns > 0 { " after the last heal" } else { "" };
    let logs = "if the store does not recover, see the logs in `drivers/` and `nodes/`";
    let (message, remedy) = if load_ends.map(|it| it.0).max().is_some_and(|it| it < first_fault_ns)
    {
        (
            "the workload had ended before the first fault began".into(),
            "make it run for longer".into(),
        )
    } else if records.is_silent() {
        (
            "no copy of `run` printed, asserted, exited or heard from a node".into(),
            "check that it sends requests, and give each one a timeout".into(),
        )
    } else if has_final_check {
        return;
    } else if !has_current_node_check && !records.has_checked(healed_ns.max(records.began_ns)) {
        let nodes = if has_node_check { ", and no node since its last restart" } else { "" };
        (
            format!("no driver evaluated an `always` assertion{when}{nodes}"),
            format!("add `finally`, or let the driver check as it goes; {logs}"),
        )
    } else if !records.has_progress(healed_ns) {
        (
            format!("no driver satisfied an assertion or finished{when}"),
            format!("add `finally`, or let the driver exit with 0 after some operations; {logs}"),
        )
    } else {
        return;
    };
    evidence.record_missing_essential_evidence(message, remedy);
}
