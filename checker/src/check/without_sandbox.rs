//! Keeps the differences of a run without the sandbox from deciding its verdict.

use super::distortion::RunDistortion;
use crate::escape::printable;
use crate::finding::{FindingDetail, Remedy, Rule, RuleFinding};
use crate::history::History;
use crate::history::mark::HarnessEvent;
use crate::verdict::Verdict;

const REASON_CHARS_MAX: usize = 500;

/// How programs and their runtimes name `EINTR`, in lower case.
const EINTR_NAMES: [&str; 5] =
    ["eintr", "interrupted system call", "interruptederror", "errno 4]", "errno=4)"];

fn is_without_sandbox(history: &History) -> bool {
    history.has_event(|it| *it == HarnessEvent::WithoutSandbox)
}

/// Returns the differences that the records show to have mattered.
pub(super) fn distortions(history: &History) -> Vec<RunDistortion> {
    if !is_without_sandbox(history) {
        return Vec::new();
    }
    let has_begun = !history.timeline().phases.is_empty();
    let mut found = Vec::new();
    for (time_ns, event) in history.events() {
        if *event == (HarnessEvent::NoPeerTraffic { may_have_contact: false }) && has_begun {
            let reason = "no node ever contacted another; without the sandbox, all have loopback \
                          addresses, which a store may take for its own";
            found.push(RunDistortion { since_ns: 0, reason: reason.to_owned() });
        } else if let Some(who) = failed_with_eintr(event) {
            let since_ns = match event {
                HarnessEvent::CrashReport(report) => report.began_ns.min(time_ns),
                _ => time_ns,
            };
            let reason = format!(
                "{who} failed with EINTR; without the sandbox, a signal whose handler lacks \
                 SA_RESTART can interrupt calls such as `open`"
            );
            found.push(RunDistortion { since_ns, reason });
        }
    }
    found
}

/// Returns the program whose failure `event` records, if its output names `EINTR`.
fn failed_with_eintr(event: &HarnessEvent) -> Option<&str> {
    let (who, output) = match event {
        HarnessEvent::Exit { node, expected: false, log_tail, .. }
        | HarnessEvent::Ready { node, ok: false, log_tail, .. } => (node, log_tail.join("\n")),
        HarnessEvent::CrashReport(report) if !report.status.is_empty() || report.is_of_exit() => {
            (&report.node, format!("{}\n{}", report.crash.error, report.log_tail.join("\n")))
        }
        HarnessEvent::LoggedNever { node, line, .. } => (node, line.clone()),
        HarnessEvent::DriverExit(exit) if !exit.is_success() => {
            (&exit.source, exit.output.join("\n"))
        }
        _ => return None,
    };
    let output = output.to_lowercase();
    // `eintr` also occurs in words such as `reintroduce`.
    let is_word = |(at, _): (usize, &str)| !output[..at].ends_with(char::is_alphabetic);
    let has_name = EINTR_NAMES.iter().any(|name| output.match_indices(name).any(is_word));
    has_name.then_some(who)
}

/// Returns the finding that replaces all others if the run overlapped with another.
pub(super) fn check_overlap(history: &History) -> Option<RuleFinding> {
    let resource = history.events().find_map(|(_, event)| match event {
        HarnessEvent::Overlap { resource } => Some(printable(resource, REASON_CHARS_MAX)),
        _ => None,
    })?;
    let message =
        format!("without the sandbox, this run and another used {resource} at the same time");
    let advice = "start one run at a time, or keep each node's files in its working directory";
    let finding = RuleFinding::unknown(Rule::Distortion, message).with_advice(advice);
    Some(finding.with_detail(FindingDetail::Overlap))
}

/// Names the mode as a possible cause in the finding about a failed start.
pub(super) fn explain_failed_start(history: &History, findings: &mut [RuleFinding]) {
    let timeline = history.timeline();
    if !is_without_sandbox(history) || !timeline.phases.is_empty() {
        return;
    }
    let cause = match RunDistortion::earliest_in(history) {
        Some(distortion) => {
            format!("possible cause: {}", printable(&distortion.reason, REASON_CHARS_MAX))
        }
        None => "possible cause: without the sandbox, nodes share `/tmp`, and have loopback \
                 addresses that no interface lists"
            .to_owned(),
    };
    let has_started_node = timeline.readiness.iter().any(|it| it.ok);
    let is_about_start = |finding: &&mut RuleFinding| match finding.rule {
        Rule::Readiness => true,
        Rule::Ending => !has_started_node,
        _ => false,
    };
    let mut errors = findings.iter_mut().filter(|it| it.verdict == Verdict::HarnessError);
    if let Some(finding) = errors.find(is_about_start) {
        finding.message = format!("{}; {cause}", finding.message);
        finding.remedy = Some(Remedy::Advice(cause));
    }
}
