//! Builds the long form of a verdict, for `report.txt` and `--verbose`: what was run, the verdict,
//! and then one fact per line.
//!
//! Everything that came from a node, a file or a user is escaped, as by [`escape_text`].

use std::collections::BTreeMap;

use squall_checker::check::{CheckResult, Rule, RuleFinding, ViolationClass};
use squall_checker::escape::printable;
use squall_checker::history::mark::HistoryHeader;
use squall_checker::linearizability::LinearizabilityWitness;
use squall_checker::note::Note;
use squall_checker::verdict::Verdict;

use crate::report::cause::DamageTotal;
use crate::report::result_summary::{ResultSummary, SummaryLine};
use crate::report::stats::{FaultStats, RunStats};
use crate::report::witness::files::decisive_transactions;
use crate::report::{
    Report, TextReportLimits, WitnessLocation, account, known_bugs, losses, roles,
};
use crate::stores::program::TestedProgram;
use crate::support::console::formatting::{
    escape_text, format_count, format_fault_count, percent, plural, truncate_chars,
};

/// Maximum number of lines of a witness to print when it is not minimal, and not saved to a file.
const WITNESS_LINES_MAX: usize = 24;

/// Maximum length of a line of a counterexample, which only a huge value reaches.
const PROOF_LINE_CHARS: usize = 2_000;

/// Maximum length of the last line of a finding's evidence on a terminal, in characters.
const LAST_LINE_CHARS: usize = 4_000;
/// Number of characters allowed for a finding's message. It gets more room than other lines,
/// because it often ends with its conclusion.
const MESSAGE_CHARS: usize = 320;

/// The limits for a message of the harness.
const MESSAGE_LIMITS: TextReportLimits =
    TextReportLimits { evidence: 30, line_chars: LAST_LINE_CHARS, ..TextReportLimits::COMPACT };

/// Describes the run, counts its outcomes, and gives the verdict with its evidence.
pub(in crate::report) fn summarize_at_length(
    report: &Report,
    witness_at: &WitnessLocation,
    limits: &TextReportLimits,
) -> ResultSummary {
    let result = &report.judgement;
    let facts = &report.evidence;
    let finding = result.most_severe_finding().map(|it| format_finding(it, limits));
    let headline = finding.unwrap_or_else(|| "nothing to check".into());
    let mut summary = ResultSummary::new(result.verdict, result.verdict.label(), headline);
    report.mention_interruption(&mut summary);
    summary.context = opening_lines(report, limits);
    let lines = &mut summary.explanation;
    lines.extend(linearizability_explanation(report).map(SummaryLine::new));
    lines.extend(report.describe_invariants().map(SummaryLine::new));
    lines.extend(report.describe_scope().map(|it| SummaryLine::new(escape_text(&it))));
    lines.extend(report.causes_besides_faults().into_iter().map(SummaryLine::cause));
    lines.extend(violation_lines(report, witness_at, limits));
    let is_compact = *limits != TextReportLimits::FULL;
    lines.extend(facts.quotations.iter().flat_map(|it| it.verdict_lines(is_compact)));
    lines.extend(known_bugs::report_lines(report));
    lines.extend(other_finding_lines(&result.findings, limits));
    // With a valid verdict, lost data explains nothing, so it is not mentioned.
    if result.verdict != Verdict::Valid {
        let losses = losses::describe_disk_losses(&facts.losses, limits.findings);
        lines.extend(losses.into_iter().map(SummaryLine::new));
    }
    if let Some(observed) = &facts.run_evidence {
        let observed = account::summarize_run_evidence(observed);
        lines.push(SummaryLine::new(format!("observed: {observed}")));
    }
    for note in report.notes_beyond_scope() {
        lines.push(SummaryLine::new(format!("note: {}", escape_text(&note.to_string()))));
    }
    summary
}

/// Describes what was run, and counts its operations and faults.
fn opening_lines(report: &Report, limits: &TextReportLimits) -> Vec<SummaryLine> {
    let header = report.header.as_ref();
    let mut facts = describe_nodes_and_programs(report);
    if !report.has_only_drivers() {
        facts.push(describe_outcomes(&report.numbers));
    }
    if header.is_some_and(has_run_metadata) || !report.numbers.faults.is_empty() {
        let faults = describe_faults(&report.numbers.faults, &report.evidence.refusals);
        facts.push(truncate_chars(&faults, limits.line_chars));
    }
    let run = truncate_chars(&describe_run(header, &report.numbers), limits.line_chars);
    let mut lines = SummaryLine::new(run).followed_by(facts);
    lines.extend(report.evidence.steps.iter().map(SummaryLine::evidence_row));
    lines
}

/// Names the roles, the upgrade and the program that the user chose, as far as the run has them.
pub(in crate::report) fn describe_nodes_and_programs(report: &Report) -> Vec<String> {
    let header = report.header.as_ref();
    let program = header.and_then(TestedProgram::from_header);
    let lines = [
        roles::describe_roles(header).map(|it| format!("roles: {it}")),
        report.evidence.upgrade.clone(),
        program.map(|it| format!("program under test: {}", it.describe())),
    ];
    lines.iter().flatten().map(|it| escape_text(it)).collect()
}

/// Splits the evidence of the decisive finding into its proof, which is never cut, and the rest.
pub(in crate::report) fn proof_and_other_evidence(
    result: &CheckResult,
    limits: &TextReportLimits,
) -> (Vec<SummaryLine>, Vec<SummaryLine>) {
    let n_proof = match (&result.witness, decisive_transactions(result)) {
        (Some(witness), _) => 1 + witness.because.len(),
        (None, violation) => violation.map_or(0, |it| it.lines().len() + it.because.len()),
    };
    let evidence = result.findings.first().map_or(&[][..], |it| &it.evidence);
    let (proof, rest) = evidence.split_at(n_proof.min(evidence.len()));
    let proof = proof.iter().map(|line| evidence_line(printable(line, PROOF_LINE_CHARS)));
    // The message of a harness error ends with its remedy, so it is never cut.
    let is_message = result.findings.first().is_some_and(|it| it.rule == Rule::Ending);
    (proof.collect(), evidence_lines(rest, if is_message { &MESSAGE_LIMITS } else { limits }))
}

/// Types a line of a finding's evidence, in which rules and logs indent what is preformatted.
fn evidence_line(text: String) -> SummaryLine {
    if text.starts_with("  ") {
        SummaryLine::evidence_row(text)
    } else {
        SummaryLine::evidence(text)
    }
}

/// Gives the damage with its windows, the counterexample and the faults that may be behind it.
fn violation_lines(
    report: &Report,
    witness_at: &WitnessLocation,
    limits: &TextReportLimits,
) -> Vec<SummaryLine> {
    let result = &report.judgement;
    let cause = &report.evidence.cause;
    let describe_damage = |total: &DamageTotal, prefix: &str| {
        let details = cause.damage.details(total, limits.findings.saturating_sub(1));
        let colon = if details.is_empty() { "" } else { ":" };
        SummaryLine::new(format!("{prefix}{}{colon}", total.describe())).followed_by(details)
    };
    let mut lines = cause.damage.lead().map(|it| describe_damage(it, "")).unwrap_or_default();
    let (proof, rest) = proof_and_other_evidence(result, limits);
    lines.extend(proof.into_iter().chain(rest));
    lines.extend(cause.lines_beyond_damage().map(SummaryLine::cause));
    lines.extend(cause.stage.iter().map(SummaryLine::cause));
    lines.extend(cause.rounds.summary_lines());
    if let Some(witness) = &result.witness {
        lines.extend(witness_lines(witness, witness_at, limits));
    } else if let (Verdict::Invalid, WitnessLocation::Files { witness, .. }) =
        (result.verdict, witness_at)
    {
        let is_sql = decisive_transactions(result).is_some_and(|it| it.is_sql());
        let script = if is_sql { " and .sql" } else { "" };
        lines.push(SummaryLine::new(format!("evidence: {}{script}", escape_text(witness))));
    }
    lines.extend(cause.damage.others().flat_map(|total| describe_damage(total, "also, ")));
    lines.extend(cause.describe_weaker_guarantees().map(SummaryLine::new));
    if let (Some(_), WitnessLocation::Files { spacetime, .. }) = (&report.spacetime, witness_at) {
        lines.push(SummaryLine::new(format!(
            "diagram of the messages around the violation: {}",
            escape_text(spacetime)
        )));
    }
    lines
}

/// Returns whether `header` has details of a test run, such as the system or the number of clients.
/// The header of another tool's history may have only parsing settings.
pub(in crate::report) fn has_run_metadata(header: &HistoryHeader) -> bool {
    header.has_nodes_or_faults()
        || header.clients > 0
        || !(header.run.is_empty() && header.system.is_empty())
}

/// Describes what was run, such as `quorum N=3 R=1 W=1, 5 nodes, register, 10 clients, seed 7`.
pub(in crate::report) fn describe_run(header: Option<&HistoryHeader>, stats: &RunStats) -> String {
    let Some(header) = header.filter(|header| has_run_metadata(header)) else {
        let kinds: Vec<String> = stats.kinds.iter().take(5).map(|kind| escape_text(kind)).collect();
        return format!(
            "history from another tool; operation types: {}",
            if kinds.is_empty() { "none".into() } else { kinds.join(", ") }
        );
    };
    let named = [&header.system, &header.workload]
        .into_iter()
        .filter(|name| !name.is_empty())
        .map(|name| escape_text(name));
    let clients = (!header.has_only_drivers()).then(|| plural(header.clients.into(), "client"));
    let counted = clients.into_iter().chain([format!("seed {}", header.seed)]);
    named.chain(counted).collect::<Vec<_>>().join(", ")
}

pub(in crate::report) fn describe_outcomes(stats: &RunStats) -> String {
    let outcomes = &stats.outcomes;
    let total = outcomes.total();
    // Omit the percentage for a count of zero.
    let with_share = |part: u64, word: &str| match part {
        0 => format!("0 {word}"),
        part => format!("{} {word} ({})", format_count(part), percent(part, total)),
    };
    let (failed, unknown) =
        (with_share(outcomes.failed, "failed"), with_share(outcomes.unknown, "unknown"));
    format!("{}: {} ok, {failed}, {unknown}", plural(total, "operation"), format_count(outcomes.ok))
}

/// Summarises the faults, such as `14 faults: 9 partitions, 5 kills; all took effect, all healed`.
pub(in crate::report) fn describe_faults(
    rows: &[FaultStats],
    refusals: &BTreeMap<u64, String>,
) -> String {
    let is_refused = |row: &FaultStats| refusals.contains_key(&row.id);
    let injected: Vec<&FaultStats> = rows.iter().filter(|row| row.skipped.is_none()).collect();
    let n_skipped = rows.iter().filter(|row| row.skipped.is_some() && !is_refused(row)).count();
    let others = [(refusals.len(), "rejected by the store"), (n_skipped, "skipped")];
    let others = others.iter().filter(|(count, _)| *count > 0);
    let skipped: String =
        others.flat_map(|(count, what)| ["; ".into(), format!("{count} {what}")]).collect();
    if injected.is_empty() {
        return format!("no faults{skipped}");
    }
    // List the kinds in order of first appearance in the schedule.
    let mut kinds: Vec<&str> = Vec::new();
    let mut n_of: BTreeMap<&str, u64> = BTreeMap::new();
    for row in &injected {
        if !n_of.contains_key(row.kind.as_str()) {
            kinds.push(&row.kind);
        }
        *n_of.entry(&row.kind).or_default() += 1;
    }
    let kinds: Vec<String> =
        kinds.iter().map(|kind| format_fault_count(n_of[kind], &escape_text(kind))).collect();
    let all = injected.len();
    let (unverified, probed): (Vec<&FaultStats>, Vec<_>) =
        injected.iter().partition(|row| row.is_unverified());
    let share = |part: usize| {
        if part == all { "all".to_owned() } else { format!("{part} of {}", all - unverified.len()) }
    };
    let effective = share(probed.iter().filter(|row| row.bit && !is_refused(row)).count());
    let healed = share(probed.iter().filter(|row| row.healed).count());
    let outcome = match (unverified.len(), probed.len()) {
        (0, _) => format!("{effective} took effect, {healed} healed"),
        (_, 0) => "not verified (no `check`)".to_owned(),
        (n, _) => {
            format!("{effective} took effect, {healed} healed; {n} not verified (no `check`)")
        }
    };
    format!("{}: {}; {outcome}{skipped}", plural(all as u64, "fault"), kinds.join(", "))
}

/// Explains linearizability in plain language if the verdict is valid and the objects are
/// registers.
fn linearizability_explanation(report: &Report) -> Option<&'static str> {
    let result = &report.judgement;
    let is_linearizable = result.verdict == Verdict::Valid
        && !result.interrupted
        && !result.notes.contains(&Note::NoRealTime)
        && result
            .most_severe_finding()
            .is_some_and(|finding| finding.rule == Rule::Linearizability);
    (is_linearizable && result.examination.model.is_register())
        .then_some("every operation appears to take effect atomically, in real-time order")
}

/// Formats a finding on one line. A violation of liveness or a crash begins with its rule, which also
/// names the failure in a campaign.
pub(in crate::report) fn format_finding(
    finding: &RuleFinding,
    limits: &TextReportLimits,
) -> String {
    let message = printable(&finding.message, limits.line_chars.max(MESSAGE_CHARS));
    match finding.class {
        None | Some(ViolationClass::Safety) => message,
        Some(_) => format!("{}: {message}", finding.rule),
    }
}

/// Formats a finding's evidence, such as an excerpt from a node's log, truncated to `limits`. The
/// last line usually states the cause, so it is always included and may be much longer than the
/// others.
fn evidence_lines(evidence: &[String], limits: &TextReportLimits) -> Vec<SummaryLine> {
    let Some((last, others)) = evidence.split_last() else { return Vec::new() };
    // Never replace just one line with the "more lines" marker.
    let n_shown = if others.len() <= limits.evidence { others.len() } else { limits.evidence - 1 };
    let shown = others[..n_shown].iter().map(|line| printable(line, limits.line_chars));
    let omitted =
        (n_shown < others.len()).then(|| format!("… {} more lines", others.len() - n_shown));
    let last = printable(last, limits.line_chars.max(LAST_LINE_CHARS));
    shown.chain(omitted).chain([last]).map(evidence_line).collect()
}

fn witness_lines(
    witness: &LinearizabilityWitness,
    at: &WitnessLocation,
    limits: &TextReportLimits,
) -> Vec<SummaryLine> {
    let size = plural(witness.operations.len() as u64, "operation");
    let head = if witness.is_smallest() { "minimal counterexample" } else { "counterexample" };
    match at {
        WitnessLocation::Files { witness, .. } => {
            vec![SummaryLine::new(format!("{head}: {size}, in {}", escape_text(witness)))]
        }
        WitnessLocation::Inline => {
            let text = witness.text();
            // The last paragraph of the witness text is its table; the explanation was printed
            // above.
            let table = text.trim_end().rsplit("\n\n").next().unwrap_or_default();
            let n_lines = if witness.is_smallest() { usize::MAX } else { WITNESS_LINES_MAX };
            let mut lines = vec![SummaryLine::new(format!("{head}: {size}"))];
            for row in table.lines().take(n_lines) {
                lines.push(SummaryLine::evidence_row(printable(row, limits.line_chars)));
            }
            let n_cut = table.lines().count().saturating_sub(n_lines);
            if n_cut > 0 {
                lines.push(SummaryLine::evidence_row(format!("… {n_cut} more")).nested());
            }
            lines
        }
    }
}

/// Formats all findings except the first, which decided the verdict, most severe first. Their
/// evidence is included only in the full report.
fn other_finding_lines(findings: &[RuleFinding], limits: &TextReportLimits) -> Vec<SummaryLine> {
    // A violation is a proof by itself, so what a valid verdict would have needed is beside the
    // point. Only the full report lists it.
    let is_proved = findings.first().is_some_and(|first| first.verdict == Verdict::Invalid);
    let hides_vacuous = is_proved && *limits != TextReportLimits::FULL;
    let others =
        findings.iter().skip(1).filter(|it| !(hides_vacuous && it.verdict == Verdict::Vacuous));
    let n_others = others.clone().count();
    let mut lines = Vec::new();
    for finding in others.take(limits.findings) {
        let message = format_finding(finding, limits);
        lines.push(SummaryLine::new(format!("{}: {message}", finding.verdict)));
        if *limits == TextReportLimits::FULL {
            for line in evidence_lines(&finding.evidence, limits) {
                lines.push(SummaryLine::evidence_row(line.text).nested());
            }
        }
    }
    if n_others > limits.findings {
        let more = plural((n_others - limits.findings) as u64, "more finding");
        lines.push(SummaryLine::new(format!("… and {more}")));
    }
    lines
}
