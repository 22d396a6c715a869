//! Explains an invalid run: the damage, the counterexample, the other violations and the cause.

use squall_checker::check::{CheckResult, RuleFinding};
use squall_checker::check::{FindingDetail, Rule};
use squall_checker::escape::printable;
use squall_checker::linearizability::LinearizabilityWitness;
use squall_checker::verdict::Verdict;

use super::LIMITS;
use crate::report::result_summary::{ResultSummary, SummaryLine};
use crate::report::table::ReportTable;
use crate::report::text::{format_finding, proof_and_other_evidence};
use crate::report::{Report, TextReportLimits, known_bugs, losses};
use crate::support::console::formatting::{escape_text, plural};

/// A counterexample with more operations is easier to read as sentences.
const OPERATIONS_MAX: usize = 6;

/// The most violations that the line about the others names.
const OTHERS_MAX: usize = 8;

/// Beside a stack trace, a log needs only its first and last lines.
const QUOTED_LIMITS: TextReportLimits = TextReportLimits { evidence: 2, ..LIMITS };

/// For a history file, the counterexample `has_line_numbers`.
pub(super) fn explain(report: &Report, has_line_numbers: bool, summary: &mut ResultSummary) {
    let facts = &report.evidence;
    let cause = &facts.cause;
    let lines = &mut summary.explanation;
    if let Some(total) = cause.damage.lead() {
        // The finding now introduces its counterexample.
        let finding = std::mem::replace(&mut summary.headline, total.describe_extent());
        if !cause.damage.has_lost_writes() && report.numbers.kinds.iter().any(|it| it == "cas") {
            summary.headline += " (a cas counts as a read)";
        }
        lines.push(SummaryLine::evidence(finding + ":"));
    }
    lines.extend(counterexample_lines(report, has_line_numbers));
    lines.extend(cause.requests.iter().map(SummaryLine::new));
    lines.extend(describe_other_violations(report).map(SummaryLine::new));
    lines.extend(report.describe_causes().into_iter().map(SummaryLine::cause));
    lines.extend(cause.stage.iter().map(SummaryLine::cause));
    lines.extend(cause.rounds.summary_lines());
    lines.extend(report.describe_decisive_loss().map(SummaryLine::new));
    lines.extend(report.quotations_beyond(lines));
    lines.extend(known_bugs::report_lines(report));
}

fn counterexample_lines(report: &Report, has_line_numbers: bool) -> Vec<SummaryLine> {
    let result = &report.judgement;
    let is_crash = result.most_severe_finding().is_some_and(|it| it.rule == Rule::Crash);
    let quoted = report.quotations_beyond(&[]);
    let is_quoted = is_crash && !quoted.is_empty();
    let (proof, rest) =
        proof_and_other_evidence(result, if is_quoted { &QUOTED_LIMITS } else { &LIMITS });
    let ends_with_quotation =
        rest.last().is_some_and(|last| quoted.iter().any(|it| last.text.ends_with(it.text.trim())));
    let violations = &report.evidence.cause.violations;
    let has_place =
        violations.iter().filter_map(|it| it.key.crash.0.as_ref()).any(|it| it.has_place);
    if is_quoted && (ends_with_quotation || has_place) {
        return Vec::new();
    }
    let Some(witness) = result.witness.as_ref().filter(|it| it.operations.len() <= OPERATIONS_MAX)
    else {
        return [proof, rest].concat();
    };
    let mut lines = timed_lines(witness, has_line_numbers);
    let damage = report.evidence.cause.damage.lead();
    if !damage.is_some_and(|it| it.is_decisive()) || !is_plain_missed_write(result, witness) {
        lines.extend(proof);
    }
    if damage.is_none() {
        lines.extend(rest);
    }
    lines
}

/// Returns whether the operations speak for themselves: writes to a register, and a read after them.
fn is_plain_missed_write(result: &CheckResult, witness: &LinearizabilityWitness) -> bool {
    let functions: Vec<&str> = witness.operations.iter().map(|it| it.f.as_str()).collect();
    result.most_severe_finding().is_some_and(|it| it.rule == Rule::Linearizability)
        && witness.operations.iter().all(|it| it.error_kind.is_none())
        && matches!(functions[..], ["write", "read"] | ["write", "write", "read"])
}

fn timed_lines(witness: &LinearizabilityWitness, has_line_numbers: bool) -> Vec<SummaryLine> {
    let mut table = ReportTable::default();
    for operation in &witness.operations {
        let [invoked, returned, process, node, description, _] = witness.table_row(operation);
        let place = if operation.node.is_some() { format!(" on {node}") } else { String::new() };
        let period = match invoked.as_str() {
            "an unrecorded time" => format!("until {returned}"),
            _ => format!("{invoked} to {returned}"),
        };
        let mut row = vec![period, format!("process {process}{place}"), description];
        if has_line_numbers && !invoked.starts_with("line") {
            let first = operation.invoke_line;
            row.push(match operation.complete_line {
                Some(last) if operation.folded > 0 => format!("lines {first} to {last}"),
                _ => format!("line {first}"),
            });
        }
        table.add_row(row.iter().map(|it| printable(it, LIMITS.line_chars)));
    }
    table.to_lines().into_iter().map(|it| SummaryLine::evidence_row(it).nested()).collect()
}

fn describe_other_violations(report: &Report) -> Option<String> {
    let cause = &report.evidence.cause;
    let mut others: Vec<String> = cause.damage.others().map(|it| it.headline()).collect();
    let findings = &report.judgement.findings;
    let violations = Vec::from_iter(findings.iter().filter(|it| it.verdict == Verdict::Invalid));
    for (index, finding) in violations.iter().enumerate() {
        let key = crash_key(finding);
        let is_same = |other: &&&RuleFinding| key.is_some() && crash_key(other) == key;
        if violations[..index].iter().any(|it| is_same(&it)) {
            continue;
        }
        if index > 0 {
            others.push(name_finding(finding));
        }
        let n_repeats = violations[index + 1..].iter().filter(is_same).count();
        if n_repeats > 0 {
            others.push(format!("the same crash {}", plural(n_repeats as u64, "more time")));
        }
    }
    // One finding can stand for several crashes or anomalies.
    for kind in
        cause.violations.iter().filter(|it| !it.is_reported).filter_map(|it| it.key.kind.as_ref())
    {
        let is_named = violations.iter().any(|it| crash_key(it) == Some(kind));
        let kind = escape_text(kind);
        if !is_named
            && !findings.iter().map(|it| &it.message).chain(&others).any(|it| it.contains(&kind))
        {
            others.push(kind);
        }
    }
    if others.len() > OTHERS_MAX {
        let n_more = others.split_off(OTHERS_MAX).len();
        others.push(format!("{n_more} more"));
    }
    (!others.is_empty()).then(|| format!("also: {}", others.join("; ")))
}

/// Returns what tells the crash of `finding` from others, on whichever node.
fn crash_key(finding: &RuleFinding) -> Option<&str> {
    match &finding.kinds[..] {
        [kind] if finding.rule == Rule::Crash => kind.name.as_deref(),
        _ => None,
    }
}

/// Returns the message of `finding`. Of an isolation anomaly, it keeps the workload and the name.
fn name_finding(finding: &RuleFinding) -> String {
    match (&finding.workload, &finding.detail) {
        (Some(workload), Some(FindingDetail::Anomaly(anomaly))) => {
            escape_text(&format!("{workload}: {anomaly}"))
        }
        _ => format_finding(finding, &TextReportLimits::COMPACT),
    }
}

impl Report {
    /// Returns the damage, or else `sentence`, and then the other violations and the cause.
    pub(in crate::report) fn summarize_violation(&self, sentence: &str) -> Vec<String> {
        if self.judgement.verdict != Verdict::Invalid {
            return Vec::new();
        }
        let cause = &self.evidence.cause;
        let damage = cause.damage.lead();
        let mut lines = Vec::from_iter(damage.map(|it| it.describe_extent()));
        if !damage.is_some_and(|it| it.is_decisive()) {
            lines.push(sentence.to_owned());
        }
        let assertion =
            self.judgement.most_severe_finding().filter(|it| matches!(it.rule, Rule::Assertion(_)));
        let evidence = assertion.into_iter().flat_map(|it| &it.evidence).take(LIMITS.evidence);
        lines.extend(evidence.map(|it| printable(it, LIMITS.line_chars)));
        lines.extend(describe_other_violations(self));
        lines.extend(self.describe_causes());
        lines.extend(self.describe_decisive_loss());
        lines
    }

    /// Names the most suspicious data that a power failure destroyed, if that may be the cause.
    pub(in crate::report) fn describe_decisive_loss(&self) -> Option<String> {
        if self.judgement.verdict != Verdict::Invalid {
            return None;
        }
        let mut suspected = self.evidence.losses.clone();
        suspected.retain(|loss| self.evidence.cause.suspects_power_failure_at(loss.time_ns));
        losses::describe_disk_losses(&suspected, 1).into_iter().next()
    }

    /// Says why the reported violation happened, as far as the records show.
    pub(in crate::report) fn describe_causes(&self) -> Vec<String> {
        if self.judgement.verdict != Verdict::Invalid {
            return Vec::new();
        }
        let facts = &self.evidence;
        let mut causes = self.causes_besides_faults();
        causes.extend(facts.cause.describe_fault_briefly(facts.setting.is_some()));
        if let Some(line) =
            facts.power_disclaimer.as_ref().filter(|_| facts.cause.may_stem_from_disks())
        {
            let line = escape_text(line);
            causes.push(format!(
                "if the store need not survive power failures, set `{line}` in its cluster file"
            ));
        }
        causes
    }

    /// Names the setting that allows the violation, and says if the damage preceded the faults.
    pub(in crate::report) fn causes_besides_faults(&self) -> Vec<String> {
        let facts = &self.evidence;
        let setting = facts.setting.iter().map(|it| escape_text(&it.describe()));
        let mut onset = facts.cause.describe_onset_before_faults();
        if onset.is_some() && self.numbers.faults.is_empty() {
            onset = Some("the violation needs no fault".to_owned());
        }
        setting.chain(onset).collect()
    }
}
