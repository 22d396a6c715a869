//! Formats the verdict and its evidence as text: what was run, then one fact per line, with the
//! verdict word at the start of a line.
//!
//! The text is readable without colour. Everything that came from a node, a file or a user is
//! escaped, as by [`escape_text`].

use std::collections::BTreeMap;

use anstyle::{AnsiColor, Style};
use squall_checker::escape::visible;
use squall_checker::history::mark::Header;
use squall_checker::judge::{Class, RuleFinding};
use squall_checker::linearizability::Witness;
use squall_checker::verdict::Verdict;

use super::brief::{Importance, Paragraph};
use super::numbers::{FaultRow, Numbers};
use super::words::{broken, count, of_kind, percent, plural, shortened, shown};
use super::{Limits, Report, WitnessAt, account, known, losses};
use crate::systems::program::Program;

/// Maximum lines of a witness printed inline, when it has no file: six operations with
/// explanations.
const WITNESS_LINES_MAX: usize = 24;

/// Maximum length of the last line of a finding's evidence on a terminal, in characters.
const LAST_LINE_CHARS: usize = 4_000;
/// A finding's message often ends with its conclusion, so it gets more room than other lines.
const MESSAGE_CHARS: usize = 320;

/// Formats the run's description, its outcome counts and the verdict with its evidence.
pub(super) fn verdict(report: &Report, witness_at: &WitnessAt, limits: &Limits) -> String {
    paragraphs(report, witness_at, limits).into_iter().map(|paragraph| paragraph.text).collect()
}

/// Returns the text of [`format_verdict`] as paragraphs from which the brief output can choose.
pub(super) fn paragraphs(
    report: &Report,
    witness_at: &WitnessAt,
    limits: &Limits,
) -> Vec<Paragraph> {
    let mut paragraphs = Vec::new();
    let mut add = |importance: Importance, lines: &[String]| {
        if !lines.is_empty() {
            paragraphs.push(Paragraph { importance, text: lines.iter().map(wrap).collect() });
        }
    };
    let (header, judgement) = (report.header.as_ref(), &report.judgement);
    let is_valid = judgement.verdict == Verdict::Valid;
    add(Importance::Context, &[shortened(&subject(header, &report.numbers), limits.line_chars)]);
    if let Some(program) = header.and_then(Program::in_header) {
        add(Importance::Note, &[format!("  program under test: {}", shown(&program.describe()))]);
    }
    add(Importance::Context, &[format!("  {}", operations(&report.numbers))]);
    if header.is_some_and(names_a_run) || !report.numbers.faults.is_empty() {
        let faults = faults(&report.numbers.faults, &report.objects.evidence.refusals);
        add(Importance::Context, &[format!("  {}", shortened(&faults, limits.line_chars))]);
    }
    add(Importance::Verdict, &[headline(report, limits)]);
    add(Importance::Background, in_plain_words(report).map(str::to_owned).as_slice());
    let decisive = judgement.findings.first().map(|it| evidence(it, limits)).unwrap_or_default();
    for (index, line) in decisive.iter().enumerate() {
        // The first line states the violation. The last line of a node's log has the cause.
        let is_key = index == 0 || index + 1 == decisive.len();
        let importance = if is_key { Importance::KeyEvidence } else { Importance::Evidence };
        add(importance, std::slice::from_ref(line));
    }
    if let Some(witness) = &judgement.witness {
        add(Importance::KeyEvidence, &witness_lines(witness, witness_at, limits));
    }
    if let (Some(_), WitnessAt::Files { spacetime, .. }) = (&report.spacetime, witness_at) {
        let line = format!("  diagram of the messages around the violation: {}", shown(spacetime));
        add(Importance::Note, &[line]);
    }
    add(Importance::LikelyCause, &known::lines(report));
    for line in other_findings(&judgement.findings, limits) {
        add(Importance::OtherFinding, &[line]);
    }
    // With a valid verdict, lost data explains nothing, so it is not mentioned.
    if !is_valid {
        for lost in losses::of_disks(&report.objects.evidence.losses, limits.findings) {
            add(Importance::LikelyCause, &[format!("  {lost}")]);
        }
    }
    if let Some(account) = &report.objects.evidence.account {
        let importance = if is_valid { Importance::KeyEvidence } else { Importance::VerboseOnly };
        add(importance, &[format!("  observed: {}", account::sentence(account))]);
    }
    for note in &judgement.notes {
        add(Importance::Note, &[format!("  note: {}", shown(note))]);
    }
    paragraphs
}

/// Wraps a line to the width of the terminal, unless it is a row of a table of operations.
fn wrap(line: impl AsRef<str>) -> String {
    let line = line.as_ref();
    if line.starts_with("    ") { format!("{line}\n") } else { broken(line) }
}

/// Joins `lines`, ending each with a newline.
pub(super) fn block(lines: &[String]) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

/// Joins `lines` after a blank line. Returns an empty string if there are no lines.
pub(super) fn set_off(lines: &[String]) -> String {
    if lines.is_empty() { String::new() } else { format!("\n{}", block(lines)) }
}

/// Returns whether `header` describes a run, rather than only how to parse another tool's history.
fn names_a_run(header: &Header) -> bool {
    header.is_of_run() || header.clients > 0 || !(header.run.is_empty() && header.system.is_empty())
}

/// Describes what was run, such as `quorum N=3 R=1 W=1, 5 nodes, register, 10 clients, seed 7`.
fn subject(header: Option<&Header>, numbers: &Numbers) -> String {
    let Some(header) = header.filter(|header| names_a_run(header)) else {
        let kinds: Vec<String> = numbers.kinds.iter().take(5).map(|kind| shown(kind)).collect();
        return format!(
            "history from another tool; operation types: {}",
            if kinds.is_empty() { "none".into() } else { kinds.join(", ") }
        );
    };
    let named = [&header.system, &header.workload]
        .into_iter()
        .filter(|name| !name.is_empty())
        .map(|name| shown(name));
    let counted = [plural(u64::from(header.clients), "client"), format!("seed {}", header.seed)];
    named.chain(counted).collect::<Vec<_>>().join(", ")
}

pub(super) fn operations(numbers: &Numbers) -> String {
    let outcomes = &numbers.outcomes;
    let all = outcomes.all();
    // Omit the percentage for a count of zero.
    let with_share = |part: u64, word: &str| match part {
        0 => format!("0 {word}"),
        part => format!("{} {word} ({})", count(part), percent(part, all)),
    };
    let (failed, unknown) =
        (with_share(outcomes.failed, "failed"), with_share(outcomes.unknown, "unknown"));
    format!("{}: {} ok, {failed}, {unknown}", plural(all, "operation"), count(outcomes.ok))
}

/// Summarises the faults, such as `14 faults: 9 partitions, 5 kills; all took effect, all healed`.
pub(super) fn faults(rows: &[FaultRow], refusals: &BTreeMap<u64, String>) -> String {
    let is_refused = |row: &FaultRow| refusals.contains_key(&row.id);
    let injected: Vec<&FaultRow> = rows.iter().filter(|row| row.skipped.is_none()).collect();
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
    let kinds: Vec<String> = kinds.iter().map(|kind| of_kind(n_of[kind], &shown(kind))).collect();
    let all = injected.len();
    let share = |part: usize| {
        if part == all { "all".to_owned() } else { format!("{part} of {all}") }
    };
    let bit = share(injected.iter().filter(|row| row.bit && !is_refused(row)).count());
    let healed = share(injected.iter().filter(|row| row.healed).count());
    format!(
        "{}: {}; {bit} took effect, {healed} healed{skipped}",
        plural(all as u64, "fault"),
        kinds.join(", ")
    )
}

fn headline(report: &Report, limits: &Limits) -> String {
    let judgement = &report.judgement;
    let message = judgement
        .decisive()
        .map_or_else(|| "nothing to check".into(), |finding| sentence(finding, limits));
    if judgement.interrupted && judgement.verdict != Verdict::Invalid {
        let style = Style::new().bold();
        return format!("{style}INTERRUPTED{style:#}  {} so far: {message}", judgement.verdict);
    }
    let style = style_of(judgement.verdict);
    let until = if judgement.interrupted { " (the run was interrupted)" } else { "" };
    format!("{style}{}{style:#}  {message}{until}", judgement.verdict.word().to_uppercase())
}

/// Explains linearizability in plain language if the verdict is valid and the objects are
/// registers.
fn in_plain_words(report: &Report) -> Option<&'static str> {
    let judgement = &report.judgement;
    let is_linearizable = judgement.verdict == Verdict::Valid
        && !judgement.interrupted
        && judgement.decisive().is_some_and(|finding| finding.rule == "linearizability");
    (is_linearizable && judgement.examination.model.is_register())
        .then_some("  every operation appears to take effect atomically, in real-time order")
}

fn style_of(verdict: Verdict) -> Style {
    let color = match verdict {
        Verdict::Valid => AnsiColor::Green,
        Verdict::Invalid => AnsiColor::Red,
        Verdict::Unknown | Verdict::Vacuous => AnsiColor::Yellow,
        Verdict::HarnessError => AnsiColor::Magenta,
    };
    color.on_default().bold()
}

/// Formats a finding on one line. The class is named unless it is safety, which readers assume.
fn sentence(finding: &RuleFinding, limits: &Limits) -> String {
    let message = visible(&finding.message, limits.line_chars.max(MESSAGE_CHARS));
    match finding.class {
        None | Some(Class::Safety) => message,
        Some(class) => format!("{}: {message}", class.word()),
    }
}

/// Formats a finding's evidence within `limits`. The last line is always kept and rarely shortened,
/// because in a node's log it usually states the cause.
fn evidence(finding: &RuleFinding, limits: &Limits) -> Vec<String> {
    let Some((last, others)) = finding.evidence.split_last() else { return Vec::new() };
    // Never replace just one line with the "more lines" marker.
    let n_shown = if others.len() <= limits.evidence { others.len() } else { limits.evidence - 1 };
    let shown = others[..n_shown].iter().map(|line| visible(line, limits.line_chars));
    let left_out =
        (n_shown < others.len()).then(|| format!("… {} more lines", others.len() - n_shown));
    let last = visible(last, limits.line_chars.max(LAST_LINE_CHARS));
    shown.chain(left_out).chain([last]).map(|line| format!("  {line}")).collect()
}

fn witness_lines(witness: &Witness, at: &WitnessAt, limits: &Limits) -> Vec<String> {
    let size = plural(witness.operations.len() as u64, "operation");
    let head = if witness.is_smallest() { "minimal counterexample" } else { "counterexample" };
    match at {
        WitnessAt::Files { witness, .. } => {
            vec![format!("  {head}: {size}, in {}", shown(witness))]
        }
        WitnessAt::Inline => {
            let text = witness.text();
            // The last paragraph of the witness text is its table; the explanation was printed
            // above.
            let table = text.trim_end().rsplit("\n\n").next().unwrap_or_default();
            let lines = table
                .lines()
                .take(WITNESS_LINES_MAX)
                .map(|line| format!("  {}", visible(line, limits.line_chars)));
            let cut = table.lines().count().saturating_sub(WITNESS_LINES_MAX);
            let cut = (cut > 0).then(|| format!("    … {cut} more"));
            [format!("  {head}: {size}")].into_iter().chain(lines).chain(cut).collect()
        }
    }
}

/// Formats the findings after the decisive one, most severe first. The full report adds their
/// evidence.
fn other_findings(findings: &[RuleFinding], limits: &Limits) -> Vec<String> {
    let others = findings.iter().skip(1);
    let n_others = others.len();
    let mut lines = Vec::new();
    for finding in others.take(limits.findings) {
        lines.push(format!("  {}: {}", finding.verdict, sentence(finding, limits)));
        if *limits == Limits::FULL {
            lines.extend(evidence(finding, limits).into_iter().map(|line| format!("  {line}")));
        }
    }
    if n_others > limits.findings {
        lines.push(format!(
            "  … and {}",
            plural((n_others - limits.findings) as u64, "more finding")
        ));
    }
    lines
}
