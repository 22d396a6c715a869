//! Quotes what the nodes said in a run that is not valid: a stack trace, the line and the error
//! that they repeated during a lasting outage, and their lines and responses about a counterexample.
//!
//! A quotation says who said it and when, and never that it is the cause.

mod common_errors;
mod counterexample;
mod last_error;
mod stack_trace;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use maud::{Html, html};
use squall_checker::check::Rule;
use squall_checker::check::evidence::WorkloadTable;
use squall_checker::escape::printable;
use squall_checker::history::History;
use squall_checker::history::mark::RunPhase;
use squall_checker::seconds::seconds;
use squall_checker::verdict::Verdict;

use super::Report;
use super::axis::logs::read_stamped_lines;
use super::links::program_logs;
use super::outages::AnswerRule;
use super::page::to_sentence;
use super::result_summary::SummaryLine;
use super::shown_plan::page_mask;
use super::violation_time::violation_span_ns;
use crate::host::sandbox::programs::ProgramFiles;
use crate::results::RunDirectory;
use crate::support::console::formatting::{escape_text, format_count};
use crate::support::secrets::SecretMask;
use crate::support::text_form::form_of;

const LINE_CHARS_MAX: usize = 300;

/// Limit on the different lines that are counted, which bounds the memory.
const FORMS_MAX: usize = 10_000;

/// Lines from the nodes, which are safe to print.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeQuotation {
    title: String,
    lines: Vec<String>,
    /// The lines for a terminal. A quotation without any is only in `witness.txt` and on the page.
    excerpt: Vec<String>,
}

impl NodeQuotation {
    /// Returns the lines for the verdict.
    pub(super) fn verdict_lines(&self, is_brief: bool) -> Vec<SummaryLine> {
        if self.excerpt.is_empty() {
            return Vec::new();
        }
        let quoted = if is_brief { &self.excerpt } else { &self.lines };
        let mut lines = vec![SummaryLine::evidence(format!("{}:", self.title))];
        lines.extend(quoted.iter().map(|it| SummaryLine::evidence_row(it).nested()));
        lines
    }

    /// Returns whether this has the output that a finding's `evidence` cites, as in `n1: text`.
    pub(super) fn contains(&self, evidence: &str) -> bool {
        let Some((_, text)) = evidence.split_once(": ") else { return false };
        self.lines.iter().any(|line| line.trim() == text.trim())
    }

    /// Returns a paragraph of `witness.txt`.
    pub(super) fn to_paragraph(&self) -> String {
        format!("\n{}:\n  {}\n", self.title, self.lines.join("\n  "))
    }

    pub(super) fn to_markup(&self) -> Html {
        let title = to_sentence(&self.title);
        html! { p { (title.trim_end_matches('.')) ":" } pre { (self.lines.join("\n")) } }
    }
}

/// The log files of a run.
struct RunLogs {
    /// By the name of the node, or of the node and its program.
    files: BTreeMap<String, PathBuf>,
    mask: SecretMask,
}

impl RunLogs {
    fn new(run_dir: &RunDirectory) -> RunLogs {
        let mut files = BTreeMap::new();
        for entry in fs::read_dir(run_dir.nodes()).into_iter().flatten().flatten() {
            let node = entry.file_name().to_string_lossy().into_owned();
            let (programs, own) =
                (program_logs(run_dir, &node), ProgramFiles::in_node_dir(&entry.path()));
            files.extend(
                programs.keys().map(|it| (escape_text(&format!("{node}/{it}")), own.log(it))),
            );
            files.extend(
                programs.is_empty().then(|| (escape_text(&node), run_dir.node(&node).log())),
            );
        }
        RunLogs { files, mask: page_mask(run_dir) }
    }

    /// Returns the name of each log, with its lines and their times.
    fn read(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = (u64, String)>)> {
        let plain = |(time_ns, text): (u64, String)| match text.contains('\x1b') {
            true => (time_ns, anstream::adapter::strip_str(&text).to_string()),
            false => (time_ns, text),
        };
        self.files.iter().map(move |(name, path)| (&**name, read_stamped_lines(path).map(plain)))
    }

    /// Returns `line` without credentials and control characters.
    fn quote(&self, line: &str) -> String {
        printable(&self.mask.apply(line).replace('\t', "    "), LINE_CHARS_MAX)
    }

    /// Quotes the line that the nodes repeated most from `since_ns` on. Lines that differ only in
    /// their numbers count as one.
    fn most_repeated_line(&self, since_ns: u64, since: &str) -> Option<NodeQuotation> {
        let mut forms: BTreeMap<String, (u64, Vec<&str>, String)> = BTreeMap::new();
        for (node, lines) in self.read() {
            for (_, mut line) in lines.filter(|(time_ns, _)| *time_ns >= since_ns) {
                let form: String = form_of(&line).chars().take(LINE_CHARS_MAX).collect();
                // Indented lines continue others, as the frames of a stack trace do.
                if form.contains(char::is_alphabetic)
                    && !line.starts_with('\t')
                    && !line.starts_with("  ")
                    && (forms.len() < FORMS_MAX || forms.contains_key(&form))
                {
                    let (count, nodes, latest) = forms.entry(form).or_default();
                    if nodes.last() != Some(&node) {
                        nodes.push(node);
                    }
                    line = if line.len() > LINE_CHARS_MAX { self.quote(&line) } else { line };
                    (*count, *latest) = (*count + 1, line);
                }
            }
        }
        let (count, nodes, line) =
            forms.into_values().max_by_key(|it| it.0).filter(|it| it.0 > 1)?;
        let (nodes, count, lines) =
            (nodes.join(", "), format_count(count), vec![self.quote(line.trim())]);
        let title = format!(
            "since {since} at {}, {nodes} logged {count} lines like this",
            seconds(since_ns)
        );
        Some(NodeQuotation { title, excerpt: lines.clone(), lines })
    }
}

/// Returns since when the store has not recovered, and what happened then.
fn find_lasting_outage(history: &History, report: &Report) -> Option<(u64, &'static str)> {
    let healed_ns = history.timeline().phase_began_ns(RunPhase::Recovery)?;
    let (workloads, answers) = (WorkloadTable::from_history(history), AnswerRule::new(history));
    let kinds = [(true, "the last successful write"), (false, "the last successful read")];
    let outage = kinds.into_iter().find_map(|(is_write, last)| {
        let own = history
            .operations
            .iter()
            .filter(|it| workloads.object_access(it).is_write() == is_write);
        own.clone().find(|it| it.invoked_ns >= healed_ns)?;
        let last_ns =
            own.filter(|it| answers.is_answered(it)).filter_map(|it| it.returned_ns()).max()?;
        (last_ns < healed_ns).then_some((last_ns, last))
    });
    let mut findings = report.judgement.findings.iter().filter(|it| it.verdict != Verdict::Valid);
    let has_stuck_node = findings.any(|it| matches!(it.rule, Rule::Serving | Rule::Readiness));
    outage
        .filter(|_| !report.judgement.interrupted)
        .or(has_stuck_node.then_some((healed_ns, "the end of the faults")))
}

impl Report {
    /// Adds the quotations from the files of the run, unless the verdict is valid.
    pub(crate) fn quote_nodes(&mut self, history: &History, run_dir: &RunDirectory) {
        if self.judgement.verdict == Verdict::Valid {
            return;
        }
        let logs = RunLogs::new(run_dir);
        let outage = find_lasting_outage(history, self);
        let evidence = &self.evidence;
        let crash = evidence.cause.violations.iter().find(|it| it.key.rule == Rule::Crash);
        let instant_ns =
            evidence.reported_violations.first().map(|it| it.1).or(outage.map(|it| it.0));
        let criteria = stack_trace::TraceCriteria {
            events: history.crash_reports(),
            crash_key: crash.and_then(|it| it.key.kind.clone()),
            span_ns: violation_span_ns(&self.judgement)
                .or(instant_ns.zip(instant_ns))
                .unwrap_or_default(),
        };
        let responses = counterexample::quote_responses(self, run_dir, &logs);
        let n_brief_errors = match self.judgement.verdict {
            _ if responses.is_some() || outage.is_some() || crash.is_some() => 0,
            Verdict::Invalid => 1,
            _ => 2,
        };
        let all = [
            responses,
            counterexample::quote_lines_with_values(self, &logs),
            stack_trace::quote(&logs, &criteria),
            outage.and_then(|it| logs.most_repeated_line(it.0, it.1)),
            outage.and_then(|(since_ns, _)| last_error::quote(history, since_ns, run_dir, &logs)),
            common_errors::quote(history, &logs, n_brief_errors),
        ];
        self.evidence.quotations = all.into_iter().flatten().collect();
    }
}
