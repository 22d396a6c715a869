//! Points to the cause of a violation: what became of the write that a client missed, which nodes
//! were involved, and which fault came before.
//!
//! The counterexample proves the violation; the cause is read from the whole history. It is kept
//! apart from the findings, because campaigns group failures by the findings' messages.

mod accesses;
mod fate;
mod fault;
mod symptoms;
#[cfg(test)]
mod tests;
mod wording;

use serde::Serialize;
use squall_checker::check::timeline::Timeline;
use squall_checker::check::{CheckResult, ViolationClass};
use squall_checker::history::History;
use squall_checker::history::operation::{OpFunction, Operation, Outcome};
use squall_checker::linearizability::LinearizabilityWitness;
use squall_checker::verdict::Verdict;

use self::fault::ViolationSite;
use super::violation_time::violation_span_ns;
use super::witness::files::decisive_transactions;
use crate::results::symptom::RunSymptom;

/// The likely cause of the violation that decided the verdict. Both sentences are in lower case,
/// without a full stop, and with untrusted text escaped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct ViolationDiagnosis {
    /// Says which nodes were involved, and whether a write is lost or a value was stale.
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<String>,
    /// Names the fault before the violation.
    #[serde(skip_serializing_if = "Option::is_none")]
    fault: Option<String>,
    /// Whether the history shows that a write is lost.
    #[serde(skip)]
    pub(super) is_lost_write: bool,
    /// The symptoms by which campaigns tell failures apart.
    #[serde(skip)]
    pub(super) symptoms: Vec<RunSymptom>,
}

impl ViolationDiagnosis {
    /// Finds the cause of the violation in `result`. The cause is empty if there is no violation,
    /// or if the history says nothing about it.
    pub(super) fn find(history: &History, result: &CheckResult) -> ViolationDiagnosis {
        let Some(finding) =
            result.most_severe_finding().filter(|it| it.verdict == Verdict::Invalid)
        else {
            return ViolationDiagnosis::default();
        };
        let timeline = super::roles::report_timeline(history);
        let symptoms = symptoms::find_symptoms(history, &timeline, result);
        if let Some(witness) = &result.witness {
            let cause = ViolationDiagnosis::from_witness(history, &timeline, result, witness);
            return ViolationDiagnosis { symptoms, ..cause };
        }
        let site = if finding.class == Some(ViolationClass::Crash) {
            let exit = timeline.exits.iter().find(|exit| !exit.expected);
            exit.map(|exit| ViolationSite {
                nodes: vec![&exit.node],
                span_ns: (exit.time_ns, exit.time_ns),
                line: None,
            })
        } else {
            let has_span =
                finding.neighbourhood.is_some() || decisive_transactions(result).is_some();
            let span_ns = violation_span_ns(result).filter(|_| has_span);
            span_ns.map(|span_ns| ViolationSite { nodes: Vec::new(), span_ns, line: None })
        };
        let fault = site.and_then(|site| site.describe_preceding_fault(history, &timeline));
        ViolationDiagnosis { fault, symptoms, ..ViolationDiagnosis::default() }
    }

    fn from_witness(
        history: &History,
        timeline: &Timeline,
        result: &CheckResult,
        witness: &LinearizabilityWitness,
    ) -> ViolationDiagnosis {
        let cited = cited_operations(history, witness);
        let objects = accesses::accesses_of_witness(history, &result.examination, witness, &cited);
        let missed = objects.iter().find_map(|it| fate::find_missed_write(it, timeline, &cited));
        let (nodes, involved) = match &missed {
            Some(missed) => {
                let (read, write) = (missed.read.operation, missed.write.operation);
                let involved = if missed.fate.is_lost() { [write, read] } else { [read, write] };
                (wording::describe_missed_write(missed), involved.to_vec())
            }
            None => {
                let revealing = revealing_operation(witness, &cited);
                let nodes = revealing.and_then(|it| wording::describe_nodes(history, it, &cited));
                (nodes, revealing.into_iter().chain(cited.iter().copied()).collect())
            }
        };
        let revealing = missed.as_ref().map(|it| it.read.operation).or(involved.first().copied());
        let site = revealing.map(|revealing| {
            let from_ns = involved.iter().map(|it| it.invoked_ns).min().unwrap_or_default();
            ViolationSite {
                nodes: involved.iter().filter_map(|it| history.node(it)).collect(),
                span_ns: (from_ns, revealing.returned_ns().unwrap_or(revealing.invoked_ns)),
                line: revealing.complete_line(),
            }
        });
        ViolationDiagnosis {
            nodes,
            fault: site.and_then(|site| site.describe_preceding_fault(history, timeline)),
            is_lost_write: missed.is_some_and(|missed| missed.fate.is_lost()),
            symptoms: Vec::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.nodes.is_none() && self.fault.is_none()
    }

    /// Returns the sentences that reports print, one per line.
    pub(super) fn lines(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().chain(&self.fault).map(String::as_str)
    }
}

/// Looks up the operations of `witness`.
fn cited_operations<'a>(
    history: &'a History,
    witness: &LinearizabilityWitness,
) -> Vec<&'a Operation> {
    let rows = witness.operations.iter().filter(|row| row.folded == 0);
    let operations = rows.filter_map(|row| {
        let from = history.operations.partition_point(|it| it.invoke_line() < row.invoke_line);
        let on_line = history.operations[from..].iter();
        on_line
            .take_while(|it| it.invoke_line() == row.invoke_line)
            .find(|it| it.process == row.process)
    });
    operations.collect()
}

/// Returns the operation of a witness whose result revealed the violation.
fn revealing_operation<'a>(
    witness: &LinearizabilityWitness,
    cited: &[&'a Operation],
) -> Option<&'a Operation> {
    let cited = cited.iter().copied();
    if let Some(failing) = &witness.heart {
        return cited.clone().find(|it| it.invoke_line() == failing.line);
    }
    let with_result = cited.filter(|it| it.f != OpFunction::Write && it.returned_ns().is_some());
    with_result.max_by_key(|it| (it.outcome == Outcome::Fail, it.returned_ns()))
}
