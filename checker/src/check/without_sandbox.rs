//! Keeps the differences of a run without the sandbox from deciding its verdict.

use rustc_hash::FxHashMap;

use super::CheckResult;
use super::distortion::RunDistortion;
use crate::escape::printable;
use crate::finding::{FindingDetail, Remedy, Rule, RuleFinding};
use crate::history::History;
use crate::history::mark::HarnessEvent;
use crate::history::operation::{OpFunction, Outcome};
use crate::history::values::ValueId;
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
    let mut found = Vec::new();
    if let Some(sign) = describe_isolation(history) {
        let reason = format!(
            "{sign}; without the sandbox, all have loopback addresses, which a store may take for \
             its own"
        );
        found.push(RunDistortion { since_ns: 0, reason });
    }
    for (time_ns, event) in history.events() {
        if let Some(who) = failed_with_eintr(event) {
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

/// Says what shows that each node acted on its own, if anything does.
fn describe_isolation(history: &History) -> Option<&'static str> {
    if history.timeline().phases.is_empty() {
        None
    } else if history.has_event(|it| *it == HarnessEvent::NoPeerTraffic { may_have_contact: false })
    {
        Some("no node ever contacted another")
    } else if are_writes_private(history) {
        Some("no node ever returned a value that was written through another")
    } else {
        None
    }
}

/// Returns whether several nodes took writes to one register, and each returned only its own.
fn are_writes_private(history: &History) -> bool {
    let mut writer_by_value = FxHashMap::default();
    let mut first_writer_by_key = FxHashMap::default();
    let mut has_two_writers = false;
    for write in history.operations.iter().filter(|it| it.f == OpFunction::Write) {
        let Some(node) = history.node(write) else { return false };
        if write.argument != ValueId::NULL {
            writer_by_value.insert((write.key, write.argument), node);
        }
        if write.outcome == Outcome::Ok {
            has_two_writers |= *first_writer_by_key.entry(write.key).or_insert(node) != node;
        }
    }
    let mut has_own_read = false;
    for read in history.operations.iter().filter(|it| it.f == OpFunction::Read) {
        match writer_by_value.get(&(read.key, read.observed)) {
            Some(writer) if history.node(read) == Some(*writer) => has_own_read = true,
            Some(_) => return false,
            None => {}
        }
    }
    has_two_writers && has_own_read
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

/// Withdraws the `result` of a run that has `overlap`. The other run may also have kept it from
/// starting.
pub(super) fn withdraw_for_overlap(
    history: &History,
    result: CheckResult,
    overlap: RuleFinding,
) -> CheckResult {
    let has_begun = !history.timeline().phases.is_empty();
    let is_disk_full = history.has_event(|it| *it == HarnessEvent::ResultsDiskFull);
    result.withdrawn(overlap).revised(|findings| {
        if !has_begun && !is_disk_full {
            findings.retain(|it| it.verdict != Verdict::HarnessError);
        }
    })
}

/// Returns a finding if the run overlapped with another.
pub(super) fn check_overlap(history: &History) -> Option<RuleFinding> {
    let resource = history.events().find_map(|(_, event)| match event {
        HarnessEvent::Overlap { resource } => Some(printable(resource, REASON_CHARS_MAX)),
        _ => None,
    })?;
    let message =
        format!("without the sandbox, this run and another used {resource} at the same time");
    let advice = "start one run at a time, or enable the sandbox (see `squall doctor`)";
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
        None => "possible cause: without the sandbox, nodes share `/tmp` and `/run`, have \
                 loopback addresses that no interface lists, and `localhost` is not `::1`"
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
    } else if let Some(finding) = findings.iter_mut().find(|it| it.verdict == Verdict::HarnessError)
    {
        // The opening exchange has advice of its own.
        finding.message = format!("{}; {cause}", finding.message);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::check::{NodeTraceAvailability, check_history};
    use crate::history::History;
    use crate::verdict::Verdict;

    /// Checks a history in which n1 returns its own old write, and n2 returns `read_at_n2`.
    fn verdict(read_at_n2: u64, events: &[(&str, Value)]) -> Verdict {
        let mut lines = vec![
            json!({"type": "info", "process": "harness", "f": "phase", "value": {"name": "storm"}}),
        ];
        for (node, f, value) in
            [("n1", "write", 1), ("n2", "write", 2), ("n1", "read", 1), ("n2", "read", read_at_n2)]
        {
            for kind in ["invoke", "ok"] {
                lines.push(
                    json!({"type": kind, "process": 0, "f": f, "value": value, "node": node}),
                );
            }
        }
        for (f, value) in events {
            lines.push(json!({"type": "info", "process": "harness", "f": f, "value": value}));
        }
        let mut text = String::new();
        for (time, mut line) in lines.into_iter().enumerate() {
            line["time"] = json!(time);
            text += &format!("{line}\n");
        }
        check_history(&History::read(text.as_bytes()).unwrap(), NodeTraceAvailability::Missing)
            .verdict
    }

    #[test]
    fn a_violation_stands_unless_the_records_show_that_a_difference_mattered() {
        let mode = ("without-sandbox", json!(true));
        let silence =
            |may_have_contact| ("no-peer-traffic", json!({"may_have_contact": may_have_contact}));
        let overlap = ("overlap", json!({"resource": "the file /tmp/a"}));
        assert_eq!(verdict(2, &[]), Verdict::Invalid);
        assert_eq!(verdict(2, std::slice::from_ref(&mode)), Verdict::Unknown);
        assert_eq!(verdict(1, std::slice::from_ref(&mode)), Verdict::Invalid);
        assert_eq!(verdict(1, &[mode.clone(), silence(true)]), Verdict::Invalid);
        assert_eq!(verdict(1, &[mode.clone(), silence(false)]), Verdict::Unknown);
        assert_eq!(verdict(1, &[mode, overlap]), Verdict::Unknown);
    }
}
