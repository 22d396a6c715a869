//! Builds the summary of a run or a history: what was tested, the verdict, the counterexample, the
//! cause, the caveats and the next command. `terminal/text.rs` has the long form.

mod guarantees;
mod tested;
mod violation;

use std::path::Path;

use squall_checker::check::{FindingDetail, Remedy, Rule};
use squall_checker::note::Note;
use squall_checker::verdict::Verdict;

use super::follow_up::FollowUpCommands;
use super::result_summary::{ResultSummary, SummaryLine};
use super::text::{format_finding, proof_and_other_evidence};
use super::{Report, TextReportLimits};
use crate::results::RunDirectory;
use crate::support::console::formatting::escape_text;

/// A line of evidence often ends with the cause, so it gets more room than in a table.
const LIMITS: TextReportLimits =
    TextReportLimits { line_chars: 1_000, ..TextReportLimits::COMPACT };

impl Report {
    /// `input` is the path by which commands name the history, unless it has a `run_dir`.
    pub(crate) fn summary(&self, input: &Path, run_dir: Option<&RunDirectory>) -> ResultSummary {
        let result = &self.judgement;
        let finding = result.most_severe_finding().map(|it| format_finding(it, &LIMITS));
        let headline = finding.unwrap_or_else(|| "nothing was checked".into());
        let mut summary = ResultSummary::new(result.verdict, result.verdict.label(), headline);
        summary.context = tested::describe_test(self);
        match result.verdict {
            Verdict::Valid => guarantees::explain(self, &mut summary),
            Verdict::Invalid => violation::explain(self, run_dir.is_none(), &mut summary),
            _ => summary.explanation = self.explain_inconclusive_verdict(),
        }
        self.mention_interruption(&mut summary);
        let notes =
            self.notes_for_summary().map(|it| format!("note: {}", escape_text(&it.to_string())));
        summary.explanation.extend(notes.map(SummaryLine::new));
        let input = run_dir.map_or_else(|| input.to_owned(), RunDirectory::display_path);
        summary.next = self.next_steps(&FollowUpCommands::new(self, &input, run_dir));
        summary
    }

    /// Says in the headline that the run was interrupted, if it was.
    pub(super) fn mention_interruption(&self, summary: &mut ResultSummary) {
        let result = &self.judgement;
        if result.interrupted && result.verdict == Verdict::Invalid {
            summary.headline += " (the run was interrupted)";
        } else if result.interrupted {
            summary.word = "INTERRUPTED".into();
            summary.headline = format!("{} so far: {}", result.verdict, summary.headline);
        }
    }

    /// Returns the command that draws a violation, for a check that has written no page.
    pub(crate) fn offer_page(
        &self,
        input: &Path,
        run_dir: Option<&RunDirectory>,
    ) -> Option<SummaryLine> {
        if self.judgement.verdict != Verdict::Invalid {
            return None;
        }
        let input = run_dir.map_or_else(|| input.to_owned(), RunDirectory::display_path);
        let check = FollowUpCommands::new(self, &input, run_dir).check()?;
        let line = format!("diagram: `{}`", check.option("--report", "report.html"));
        Some(SummaryLine::verbatim(escape_text(&line)))
    }

    /// A violation is a proof by itself, so what the run failed to test is beside the point.
    fn notes_for_summary(&self) -> impl Iterator<Item = &Note> {
        let is_invalid = self.judgement.verdict == Verdict::Invalid;
        self.notes_beyond_scope().filter(move |note| match note {
            Note::FaultsNotTested { .. } => !is_invalid && self.untested().is_none(),
            // One note names all such workloads.
            Note::SkippedWorkload { .. } => false,
            Note::Gap(_) => !is_invalid,
            _ => true,
        })
    }

    fn explain_inconclusive_verdict(&self) -> Vec<SummaryLine> {
        let result = &self.judgement;
        let (proof, rest) = proof_and_other_evidence(result, &LIMITS);
        let mut lines = [proof, rest].concat();
        // The next step shows this remedy as a whole command.
        if let Some(remedy @ Remedy::MapFields(..)) =
            result.findings.first().and_then(|it| it.remedy.as_ref())
        {
            lines.retain(|line| !remedy.lines().contains(&line.text));
        }
        lines.extend(self.quotations_beyond(&lines));
        let first_rule = result.findings.first().map(|it| &it.rule);
        let others = result.findings.iter().skip(1).filter(|it| it.verdict != Verdict::Valid);
        for finding in others {
            let is_implied = match first_rule {
                Some(Rule::Readiness) => finding.rule == Rule::Ending,
                Some(Rule::Recovery) => finding.detail == Some(FindingDetail::NoLateWrites),
                _ => false,
            };
            if !is_implied {
                lines.push(SummaryLine::new(format!("also: {}", format_finding(finding, &LIMITS))));
            }
        }
        lines
    }

    /// Returns the decisive response, stack trace and log line, unless they are already `shown`.
    fn quotations_beyond(&self, shown: &[SummaryLine]) -> Vec<SummaryLine> {
        let is_shown =
            |line: &SummaryLine| shown.iter().any(|it| it.text.contains(line.text.trim()));
        let quotations = self.evidence.quotations.iter().map(|it| it.verdict_lines(true));
        let new = quotations.filter(|lines| !lines.iter().skip(1).all(is_shown));
        new.flatten().collect()
    }

    /// Returns whether there is no verdict until the user chooses a model.
    pub(crate) fn asks_for_model(&self) -> bool {
        match self.remedy() {
            Some(Remedy::Assume(assumption)) => assumption.option == "--model",
            remedy => remedy == Some(&Remedy::ChooseModel),
        }
    }

    /// Returns the step with which the user can get a verdict, if there is none yet.
    pub(in crate::report) fn remedy(&self) -> Option<&Remedy> {
        if self.judgement.verdict != Verdict::Unknown {
            return None;
        }
        self.judgement.most_severe_finding()?.remedy.as_ref()
    }

    fn next_steps(&self, commands: &FollowUpCommands<'_>) -> Vec<SummaryLine> {
        let facts = &self.evidence;
        let mut steps = Vec::new();
        steps.extend(facts.client_hints.iter().map(|it| format!("hint: {it}")));
        steps.extend(commands.self_test().map(|(why, doctor)| format!("hint: {why}: `{doctor}`")));
        // A setting that explains the violation is the better advice, and few stores mean to lose writes.
        if facts.setting.is_none()
            && !facts.cause.damage.has_lost_writes()
            && let Some((why, check)) = commands.weaker_check()
        {
            steps.push(format!("hint: {why}: `{check}`"));
        }
        steps.extend(
            commands.diagnosis().map(|(what, command)| format!("next: {what}: `{command}`")),
        );
        if self.remedy() == Some(&Remedy::ChooseModel) {
            steps.push("next: add `--model` with the model that the store promises; `squall check --help` lists them".into());
        }
        let is_unready = self.judgement.verdict == Verdict::HarnessError
            && self.judgement.most_severe_finding().is_some_and(|it| it.rule == Rule::Readiness);
        if is_unready && steps.is_empty() {
            steps.push("next: check `run`, `port` and `ready` in the cluster file; a slow store needs a longer `returns`".into());
        }
        if self.causes_besides_faults().is_empty()
            && let Some(shrink) = commands.shrink()
        {
            steps.push(format!("hint: find the faults that the violation needs: `{shrink}`"));
        }
        let mut lines = Vec::from_iter(steps.iter().map(|it| SummaryLine::new(escape_text(it))));
        let next = commands
            .check_with_remedy()
            .or_else(|| commands.exact_replay())
            .or_else(|| commands.replay());
        if let Some(next) = next {
            let line = match self.remedy().and_then(Remedy::assumption) {
                Some(assumption) => format!("next: if {}: `{next}`", assumption.condition),
                None => format!("next: `{next}`"),
            };
            lines.push(SummaryLine::verbatim(escape_text(&line)));
        }
        lines
    }
}
