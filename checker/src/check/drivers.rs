//! Checks how the commands of a cluster file's `[driver]` table ended, and sums up what they and the
//! assertions showed.

use std::collections::BTreeSet;

use super::assertions::{self, AssertionOutcome, describe_faults_before, quote_message};
use super::ending;
use super::normalized_message::normalize_message;
use crate::escape::printable;
use crate::finding::{Rule, ViolationKind};
use crate::finding::{RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::driver_events::{DriverCommand, DriverEnding, DriverExit, HiddenFailure};
use crate::history::mark::HarnessEvent;
use crate::history::timeline::Timeline;
use crate::seconds::seconds;
use crate::sorting::LightSort as _;
use crate::verdict::Verdict;

/// The verdicts of `check`, each at the index of its exit code.
const VERDICTS_BY_EXIT_CODE: [Verdict; 4] =
    [Verdict::Valid, Verdict::Invalid, Verdict::Unknown, Verdict::Vacuous];

const NAME_CHARS_MAX: usize = 160;

/// Returns the rule that checks the exit of `command`.
fn command_rule(command: DriverCommand) -> Rule {
    match command {
        DriverCommand::Run => Rule::Driver,
        DriverCommand::Finally => Rule::Finally,
        DriverCommand::Check => Rule::Check,
        DriverCommand::First | DriverCommand::Anytime | DriverCommand::Eventually => Rule::Test,
    }
}

/// Returns the rule that checks `exit`. Each test command is a rule of its own, so that
/// campaigns tell their failures apart.
pub fn exit_rule(exit: &DriverExit) -> Rule {
    match &exit.test {
        Some(test) => {
            let name = printable(test, NAME_CHARS_MAX).replace(": ", " ");
            Rule::TestCommand(format!("test \"{name}\"").into())
        }
        None => command_rule(exit.command),
    }
}

/// Returns each exit of a command with its time.
pub(super) fn exits(history: &History) -> impl Iterator<Item = (u64, DriverExit)> {
    history.events().filter_map(|(time_ns, event)| match event {
        HarnessEvent::DriverExit(exit) => Some((time_ns, exit.clone())),
        _ => None,
    })
}

/// Returns the violations of drivers and assertions, each with the time at which it was reported,
/// the earliest first.
pub fn timed_violations(history: &History, timeline: &Timeline) -> Vec<(u64, RuleFinding)> {
    let mut found = timed_findings(history, timeline);
    found.retain(|(_, finding)| finding.verdict == Verdict::Invalid);
    found
}

fn timed_findings(history: &History, timeline: &Timeline) -> Vec<(u64, RuleFinding)> {
    let mut seen = BTreeSet::new();
    let mut found = assertions::check_assertions(history, timeline);
    for (at_ns, exit) in exits(history) {
        let of_exit = check_exit(&exit, at_ns, timeline);
        let of_exit = of_exit.map(|finding| (at_ns, finding.with_kind(kind_of_exit(&exit))));
        let crash = match &exit.hidden_failure {
            Some(HiddenFailure::Assertion { crash, .. }) => Some(crash),
            _ => exit.crash.as_ref(),
        };
        for (at_ns, finding) in check_hidden_failure(&exit, timeline).into_iter().chain(of_exit) {
            if seen.insert((finding.rule.clone(), finding.verdict, crash.map(|it| it.key.clone())))
            {
                found.push((at_ns, finding));
            }
        }
    }
    found.light_sort_by_key(|(at_ns, _)| *at_ns);
    found
}

/// Returns the findings on drivers and assertions, or none if the run had neither.
pub(super) fn check_drivers(history: &History) -> Vec<RuleFinding> {
    let timeline = history.timeline();
    let mut findings: Vec<RuleFinding> =
        timed_findings(history, timeline).into_iter().map(|(_, finding)| finding).collect();
    let exits: Vec<DriverExit> = exits(history).map(|(_, exit)| exit).collect();
    let declared = history.header.as_ref().and_then(|it| it.driver.clone());
    for command in declared.into_iter().flatten().filter(|_| ending::is_complete(timeline)) {
        if exits.iter().all(|exit| exit.command != command || exit.service.is_some()) {
            let message = format!("the history lacks the outcome of the command `{command}`");
            findings.push(RuleFinding::new(command_rule(command), Verdict::Unknown, message));
        }
    }
    if findings.is_empty() {
        findings.extend(summarize(&AssertionOutcome::from_reports(history), &exits, timeline));
    }
    findings
}

fn name_command(exit: &DriverExit) -> String {
    match (&exit.test, &exit.service) {
        (Some(test), _) => format!("the test command {}", quote_message(test)),
        (None, Some(service)) => format!("the workload service {}", quote_message(service)),
        (None, None) => format!("the command `{}` of `[driver]`", exit.command),
    }
}

/// Returns the finding for a failure that the exit code does not show, with its time.
fn check_hidden_failure(exit: &DriverExit, timeline: &Timeline) -> Option<(u64, RuleFinding)> {
    if matches!(exit.ending, DriverEnding::NotStarted | DriverEnding::FailedEarly) {
        return None;
    }
    let rule = exit_rule(exit);
    let subject = name_command(exit);
    let describe_time = |at_ns: u64| {
        let faults = describe_faults_before(timeline, at_ns);
        format!("seen in {} at {}; {faults}", exit.source, seconds(at_ns))
    };
    match exit.hidden_failure.as_ref()? {
        HiddenFailure::Assertion { at_ns, crash } => {
            let message =
                format!("an assertion failed in {subject}: {}", super::describe_identity(crash));
            let finding = RuleFinding::violation(rule, ViolationClass::Safety, message)
                .with_kind(ViolationKind::from_crash(Some(crash), None))
                .with_evidence([describe_time(*at_ns)]);
            Some((*at_ns, finding))
        }
        HiddenFailure::Stage { at_ns, stage, code } => {
            let stage = printable(stage, NAME_CHARS_MAX);
            let message = format!("a pipe in {subject} hides that `{stage}` exited with {code}");
            let remedy = format!(
                "if that is no error, write `{{ {stage} || true; }}`; to make it a \
                 violation, remove the pipe, as Squall keeps the output in `drivers/`"
            );
            let finding = RuleFinding::new(rule, Verdict::Unknown, message)
                .with_evidence([describe_time(*at_ns)])
                .with_evidence(exit.output.iter().cloned())
                .with_advice(remedy);
            Some((*at_ns, RuleFinding { is_suspected: true, ..finding }))
        }
    }
}

fn check_exit(exit: &DriverExit, at_ns: u64, timeline: &Timeline) -> Option<RuleFinding> {
    let DriverExit { command, source, seed, code, .. } = exit;
    let output = exit.output.iter().cloned();
    let subject = name_command(exit);
    let finding = |verdict, what: &str| {
        RuleFinding::new(exit_rule(exit), verdict, format!("{subject} {what}"))
    };
    let found = match exit.ending {
        DriverEnding::Stopped => return None,
        DriverEnding::NotStarted => finding(Verdict::HarnessError, "cannot start"),
        DriverEnding::FailedEarly => {
            let how = if *code == 0 { "failed".to_owned() } else { format!("exited with {code}") };
            let what = format!("{how} before any fault, assertion or response from a node");
            let advice = "its directory is read-only, so keep files in `$SHARED`; its environment \
                          has only `PATH` and Squall's variables, so set others in the command";
            // A brief report keeps the first and the last line.
            let output = std::iter::once(advice.to_owned()).chain(output);
            return Some(finding(Verdict::HarnessError, &what).with_evidence(output));
        }
        DriverEnding::Killed => finding(Verdict::Unknown, "was killed, but not by Squall"),
        DriverEnding::TimedOut => finding(Verdict::Unknown, "did not end within its `timeout`"),
        DriverEnding::Exited if *command == DriverCommand::Check => {
            let by_code = usize::try_from(*code).ok().and_then(|it| VERDICTS_BY_EXIT_CODE.get(it));
            match exit.said {
                Some(said) if by_code == Some(&said) => return relay_verdict(said, &exit.output),
                said => {
                    let word = said.map_or("no verdict".into(), |it| it.label().to_uppercase());
                    finding(
                        Verdict::HarnessError,
                        &format!("printed {word} and exited with {code}"),
                    )
                }
            }
        }
        DriverEnding::Exited if *code == 0 => return None,
        DriverEnding::Exited => {
            let (mut message, who) = match &exit.service {
                Some(service) => {
                    (format!("{subject} exited with {code}"), format!("{source} in {service}"))
                }
                None => (
                    format!("driver failed: its {command} command exited with {code}"),
                    format!("{source} with $SEED {seed}"),
                ),
            };
            if let Some(crash) = exit.crash.as_ref().filter(|it| !it.error.is_empty()) {
                message += &format!(", {}", super::describe_identity(crash));
            }
            RuleFinding::violation(exit_rule(exit), ViolationClass::Safety, message).with_evidence(
                [format!(
                    "{who} exited at {}; {}",
                    seconds(at_ns),
                    describe_faults_before(timeline, at_ns)
                )],
            )
        }
    };
    Some(found.with_evidence(output))
}

/// Returns the reason that `check` gave, or else the crash.
fn kind_of_exit(exit: &DriverExit) -> ViolationKind {
    let reason = exit.said.map(|_| normalize_message(split_verdict(&exit.output).0));
    ViolationKind::from_crash(exit.crash.as_ref(), reason.filter(|it| !it.is_empty()))
}

/// Returns what follows the verdict word in the first line of `output`, and the other lines.
fn split_verdict(output: &[String]) -> (&str, &[String]) {
    let (headline, rest) = output.split_first().map_or(("", output), |(one, rest)| (one, rest));
    (headline.trim_start_matches(char::is_uppercase).trim_start_matches([' ', ':']), rest)
}

/// Converts the verdict of `check` to a finding.
fn relay_verdict(verdict: Verdict, output: &[String]) -> Option<RuleFinding> {
    let (reason, rest) = split_verdict(output);
    let separator = if reason.is_empty() { "" } else { ": " };
    let message = format!("the check command says {verdict}{separator}{reason}");
    let class = (verdict == Verdict::Invalid).then_some(ViolationClass::Safety);
    let finding = RuleFinding::new(Rule::Check, verdict, message);
    let finding = RuleFinding { class, ..finding }.with_evidence(rest.iter().cloned());
    (verdict != Verdict::Valid).then_some(finding)
}

/// Describes the longest time for which a node was down, paused or cut off. A timeout that is longer
/// was not tested.
fn describe_longest_outage(timeline: &Timeline) -> Option<String> {
    let outages = timeline.injected().filter(|it| {
        let isolates = || it.asked.iter().any(|asked| asked.isolates());
        it.bit == Some(true) && (["kill", "pause", "power"].contains(&&*it.kind) || isolates())
    });
    let durations =
        outages.filter_map(|it| Some((it.heal_asked_ns?.saturating_sub(it.applied_ns?), &it.kind)));
    durations.max().map(|(for_ns, kind)| format!("longest outage: {} ({kind})", seconds(for_ns)))
}

/// Returns the `VALID` finding of a run whose drivers and assertions showed something.
fn summarize(
    assertions: &[AssertionOutcome],
    exits: &[DriverExit],
    timeline: &Timeline,
) -> Option<RuleFinding> {
    let (goals, invariants): (Vec<_>, Vec<_>) =
        assertions.iter().partition(|it| it.is_coverage_goal());
    let n_held = invariants.iter().filter(|it| it.hit).count();
    let n_satisfied = goals.iter().filter(|it| it.satisfied).count();
    let count =
        |command| exits.iter().filter(|it| it.command == command && it.is_success()).count();
    let (n_finished, n_anytime) = (count(DriverCommand::Run), count(DriverCommand::Anytime));
    let plural = |count: usize| if count == 1 { "" } else { "s" };
    let facts = [
        (n_held, format!("{n_held} assertion{} held", plural(n_held))),
        (goals.len(), format!("{n_satisfied} of {} coverage assertions satisfied", goals.len())),
        (n_finished, format!("drivers finished {n_finished} time{}", plural(n_finished))),
        (n_anytime, format!("`anytime_` passed {n_anytime} time{}", plural(n_anytime))),
        (count(DriverCommand::Eventually), "`eventually_` passed".into()),
        (count(DriverCommand::Finally), "`finally` passed".into()),
        (count(DriverCommand::Check), "`check` passed".into()),
    ];
    let mut facts: Vec<String> = facts.into_iter().filter(|it| it.0 > 0).map(|it| it.1).collect();
    facts.extend(describe_longest_outage(timeline).filter(|_| !exits.is_empty()));

    (!facts.is_empty()).then(|| RuleFinding::new(Rule::Driver, Verdict::Valid, facts.join("; ")))
}
