//! The result of a check. Its verdict is set here and nowhere else.

use std::cmp::Reverse;

use super::linearizable::ModelCheckReport;
use crate::finding::RuleFinding;
use crate::linearizability::LinearizabilityWitness;
use crate::note::Note;
use crate::sorting::LightSort as _;
use crate::transactions::IsolationReport;
use crate::verdict::Verdict;

/// The verdict on a history, with the findings that support it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct CheckResult {
    /// The merged verdict of all rules. For an interrupted run it covers the recorded prefix.
    pub verdict: Verdict,
    /// Whether the user interrupted the run.
    pub interrupted: bool,
    /// The findings, most severe first. Rules with nothing to report are absent.
    pub findings: Vec<RuleFinding>,
    /// Details of the per-object check: the consistency model used, and the result for each object
    /// (such as a key).
    pub examination: ModelCheckReport,
    /// The proof of a violation that clients observed. A violation seen only in traces has its
    /// proof in the finding's evidence instead.
    pub witness: Option<LinearizabilityWitness>,
    /// The isolation levels, if the history consists of transactions.
    pub levels: Option<IsolationReport>,
    /// Remarks that do not change the verdict.
    pub notes: Vec<Note>,
}

impl CheckResult {
    /// Returns the result that `findings` imply, without a proof or notes.
    pub(crate) fn new(examination: ModelCheckReport, findings: Vec<RuleFinding>) -> CheckResult {
        let empty = CheckResult {
            verdict: Verdict::Valid,
            interrupted: false,
            findings: Vec::new(),
            examination,
            witness: None,
            levels: None,
            notes: Vec::new(),
        };
        empty.with_findings(findings)
    }

    /// Replaces the findings, and derives the verdict from them. Those of equal severity keep their
    /// order.
    pub(crate) fn with_findings(mut self, mut findings: Vec<RuleFinding>) -> CheckResult {
        findings.light_sort_by_key(|finding| Reverse(finding.verdict));
        self.verdict = Verdict::merge(findings.iter().map(|finding| finding.verdict));
        self.findings = findings;
        self
    }

    /// Changes the findings with `revise`, and derives the verdict anew.
    pub(crate) fn revised(mut self, revise: impl FnOnce(&mut Vec<RuleFinding>)) -> CheckResult {
        let mut findings = std::mem::take(&mut self.findings);
        revise(&mut findings);
        self.with_findings(findings)
    }

    pub(crate) fn with_witness(self, witness: Option<LinearizabilityWitness>) -> CheckResult {
        CheckResult { witness, ..self }
    }

    /// Withdraws the verdict, with everything that supports it, for the unknown finding `doubt`. An
    /// error of the harness stays.
    pub(crate) fn withdrawn(mut self, doubt: RuleFinding) -> CheckResult {
        self.witness = None;
        self.levels = None;
        self.examination.objects.clear();
        self.revised(|findings| {
            findings.retain(|it| it.verdict == Verdict::HarnessError);
            findings.push(doubt);
        })
    }

    /// Returns the most severe finding, which decides the verdict, or `None` if there are no
    /// findings.
    pub fn most_severe_finding(&self) -> Option<&RuleFinding> {
        self.findings.first()
    }

    /// Returns the findings whose verdict is [`Verdict::Invalid`].
    pub fn violations(&self) -> impl Iterator<Item = &RuleFinding> {
        self.findings.iter().filter(|it| it.verdict == Verdict::Invalid)
    }

    /// Returns whether the keys were checked against different models. The details are then about
    /// those of one model.
    pub fn has_several_models(&self) -> bool {
        self.notes.iter().any(|it| matches!(it, Note::ModelForEachKey(_)))
    }

    /// Returns each note as a sentence.
    pub fn note_texts(&self) -> Vec<String> {
        self.notes.iter().map(Note::to_string).collect()
    }
}
