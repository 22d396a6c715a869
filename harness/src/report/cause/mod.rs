//! Explains a violation: how much was lost or stale, what became of the write that the counterexample
//! misses, and which fault is to blame.
//!
//! The counterexample proves the violation; the explanation is read from the whole history. It is
//! kept apart from the findings, because campaigns group failures by the findings' messages.

mod accesses;
mod damage;
mod fate;
mod fault;
pub(crate) mod misses;
mod requests;
mod symptoms;
mod takeovers;
#[cfg(test)]
mod tests;
mod wording;

use std::collections::HashSet;

use serde::Serialize;
use squall_checker::check::timeline::Timeline;
use squall_checker::check::{CheckResult, ViolationClass};
use squall_checker::history::History;
use squall_checker::history::operation::{OpFunction, Operation, Outcome};
use squall_checker::history::parts::PARTS;
use squall_checker::linearizability::{LinearizabilityWitness, ObjectResult};
use squall_checker::model::{ModelChoice, RegisterGuarantees};
use squall_checker::verdict::Verdict;

pub(super) use self::damage::HistoryDamage;
use self::fate::FollowedWrite;
use self::fault::{FaultAttribution, RunFaults, ViolationSite};
use self::misses::{MissOutcome, MissedWrite, MissedWrites};
pub(super) use self::requests::note_on_listings;
pub(crate) use self::requests::{LISTING_EVENT, REDIRECT_EVENT};
use super::violation_time::violation_span_ns;
use super::witness::files::decisive_transactions;
use crate::results::symptom::{RunSymptom, Symptom};

/// A counterexample that is no missed write belongs to a window of wrong results that is this near.
const SAME_WINDOW_NS: u64 = 1_000_000_000;

/// The explanation of the violation that decided the verdict. The sentences are in lower case,
/// without a full stop, and with untrusted text escaped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct ViolationDiagnosis {
    /// Says which nodes were involved, and whether a write is lost or a value was stale.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) nodes: Option<String>,
    /// Says which operations of the counterexample were listings, or were redirected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) requests: Option<String>,
    /// Puts `attribution` into words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) fault: Option<String>,
    #[serde(flatten)]
    pub(super) attribution: FaultAttribution,
    #[serde(skip)]
    pub(super) damage: HistoryDamage,
    /// Whether the history shows that the write of the counterexample was not lost.
    #[serde(skip)]
    pub(super) is_stale_read: bool,
    /// The symptoms by which campaigns tell failures apart.
    #[serde(skip)]
    pub(super) symptoms: Vec<RunSymptom>,
}

impl ViolationDiagnosis {
    /// Explains the violation in `result`. The explanation is empty if there is no violation, or if
    /// the history says nothing about it.
    pub(super) fn find(history: &History, result: &CheckResult) -> ViolationDiagnosis {
        if result.verdict != Verdict::Invalid {
            return ViolationDiagnosis::default();
        }
        let timeline = super::roles::report_timeline(history);
        let (faults, mut misses) =
            (RunFaults::new(history, &timeline), find_misses(history, &timeline, result));
        let transactions = decisive_transactions(result);
        let cited = match (&result.witness, transactions) {
            (Some(witness), _) => cited_operations(history, witness),
            (None, violation) => (violation.iter().flat_map(|it| &it.transactions))
                .filter_map(|it| {
                    operation_on_line(
                        history,
                        it.transaction.lines[0].into(),
                        it.transaction.process,
                    )
                })
                .collect(),
        };
        let objects = result.witness.iter().flat_map(|witness| {
            accesses::accesses_of_witness(history, &result.examination, witness, &cited)
        });
        let objects: Vec<_> = objects.collect();
        let missed = objects.iter().find_map(|it| fate::find_missed_write(it, &misses, &cited));
        if let Some(miss) = missed.as_ref().and_then(FollowedWrite::as_stale_read) {
            misses.include_stale(miss);
        }
        let mut damage = HistoryDamage::new(history, &faults, &misses);
        let is_lost_write = missed.as_ref().is_some_and(|missed| missed.fate.is_lost());
        // Weaker guarantees allow stale reads.
        if missed.is_none() && transactions.is_some_and(|it| it.anomaly != "stale read")
            || !promises_fresh_reads(result)
                && (is_lost_write || result.examination.model.register_guarantees().is_some())
        {
            damage.stale_reads = None;
        }
        let revealing = missed.as_ref().map(|it| it.read.operation);
        let revealing = revealing.or_else(|| revealing_operation(result.witness.as_ref()?, &cited));
        let sites = match &missed {
            Some(missed) => sites_of_missed_write(history, missed),
            None => {
                Vec::from_iter(site_of_finding((history, &timeline), result, &cited, revealing))
            }
        };
        let site = sites.first();
        // The window of the counterexample has more evidence than the counterexample alone.
        let window = match &missed {
            Some(it) if is_lost_write => {
                damage.lost_windows().find(|window| window.is_near(it.write.operation, 0))
            }
            Some(it) => damage.stale_windows().find(|window| window.is_near(it.read.operation, 0)),
            None => (damage.lost_updates.iter().chain(damage.stale_windows()))
                .find(|window| revealing.is_some_and(|it| window.is_near(it, SAME_WINDOW_NS))),
        };
        let attribution = window.map(|window| window.cause.clone());
        let attribution = attribution
            .or_else(|| Some(faults.attribute(Some(&sites).filter(|it| !it.is_empty())?)));
        let is_in_history = result.witness.is_some() || transactions.is_some();
        let symptoms = site
            .as_ref()
            .zip(attribution.as_ref())
            .filter(|_| faults.are_recorded && is_in_history);
        let symptoms = symptoms.map(|(site, cause)| {
            let needs = symptoms::possible_needs(&faults, cause, site.found_ns);
            let Some(_) = &result.witness else {
                return vec![RunSymptom {
                    symptom: Symptom { shapes: Vec::new(), needs },
                    sentence: None,
                }];
            };
            let shapes = symptoms::shapes_of_witness(result, missed.as_ref(), &cited);
            symptoms::find_symptoms((&faults, &damage), result, Symptom { shapes, needs })
        });
        ViolationDiagnosis {
            nodes: match &missed {
                Some(missed) => wording::describe_missed_write(missed),
                None => revealing.and_then(|it| wording::describe_nodes(history, it, &cited)),
            },
            requests: requests::describe_requests(history, &cited),
            fault: match faults.are_recorded {
                true => attribution.as_ref().map(FaultAttribution::describe),
                false => revealing.and_then(|it| {
                    fault::describe_foreign_nemesis_event(history, it.complete_line()?)
                }),
            },
            attribution: attribution.unwrap_or_default(),
            symptoms: symptoms.unwrap_or_default(),
            damage,
            is_stale_read: missed.is_some_and(|missed| missed.fate == fate::WriteFate::Kept),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines().next().is_none()
    }

    /// Returns the sentences about the counterexample, one per line.
    pub(super) fn lines(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().chain(&self.requests).chain(&self.fault).map(String::as_str)
    }

    /// Returns those of the [`ViolationDiagnosis::lines`] that `shown` does not already end with.
    pub(super) fn lines_beyond<'a>(
        &'a self,
        shown: &'a [(String, Vec<String>)],
    ) -> impl Iterator<Item = &'a str> {
        self.lines().filter(|line| !shown.iter().flat_map(|it| &it.1).any(|it| it.ends_with(line)))
    }
}

/// Returns false for the models that allow stale reads.
fn promises_fresh_reads(result: &CheckResult) -> bool {
    match result.examination.model {
        ModelChoice::SetFull | ModelChoice::TolerantSet => false,
        ModelChoice::WeakRegister(it) => it.implies(RegisterGuarantees::REGULAR),
        _ => true,
    }
}

/// Finds the missed writes, unless the history may not show every change of its objects.
fn find_misses<'a>(
    history: &'a History,
    timeline: &Timeline,
    result: &CheckResult,
) -> MissedWrites<'a> {
    let examination = &result.examination;
    if examination.uses_external_model() || history.unexportable_field().is_some() {
        return MissedWrites::default();
    }
    // The objects of a mixed workload refer to a part of the history.
    let is_mixed = history.header.as_ref().is_some_and(|it| it.extra.contains_key(PARTS));
    let valid = examination.objects.iter().filter_map(|object| match object {
        ObjectResult::Register(key) if !is_mixed && object.verdict() == Verdict::Valid => {
            Some(key.key)
        }
        _ => None,
    });
    let valid: HashSet<_> = valid.collect();
    // Small histories are examined whole, because the writes that survived delimit the windows.
    let is_large = history.operations.len() > 200_000;
    let mut misses =
        MissedWrites::find(history, timeline, |it| is_large && valid.contains(&it.key));
    misses.may_hide_losses |= is_large && !valid.is_empty();
    misses
}

fn sites_of_missed_write<'a>(
    history: &'a History,
    missed: &FollowedWrite<'_>,
) -> Vec<ViolationSite<'a>> {
    let (write, read) = (missed.write.operation, missed.read.operation);
    let miss =
        [MissedWrite { write, intact_ns: write.invoked_ns, read, outcome: MissOutcome::Undecided }];
    let readings = [(false, !missed.fate.is_lost()), (true, missed.fate != fate::WriteFate::Kept)];
    readings
        .iter()
        .filter(|it| it.1)
        .map(|it| damage::site_of_misses(history, &miss, it.0))
        .collect()
}

/// Locates a violation that is no missed write. `revealing` is the operation with the wrong result.
fn site_of_finding<'a>(
    (history, timeline): (&'a History, &'a Timeline),
    result: &CheckResult,
    cited: &[&Operation],
    revealing: Option<&Operation>,
) -> Option<ViolationSite<'a>> {
    let finding = result.most_severe_finding()?;
    let exit = timeline.exits.iter().find(|exit| !exit.expected);
    let exit =
        exit.filter(|_| finding.class == Some(ViolationClass::Crash) && result.witness.is_none());
    let has_span = finding.neighbourhood.is_some() || !cited.is_empty();
    let span_ns = violation_span_ns(result).filter(|_| has_span);
    let (written_ns, found_ns) = exit.map(|exit| (exit.time_ns, exit.time_ns)).or(span_ns)?;
    let last_ns = revealing.and_then(Operation::returned_ns).unwrap_or(found_ns);
    // Either of the last two operations may have been handled wrongly.
    let mut latest = cited.to_vec();
    latest.sort_by_key(|it| std::cmp::Reverse(it.invoked_ns));
    let nodes =
        latest.iter().take(2).filter_map(|it| history.node(it)).chain(exit.map(|exit| &*exit.node));
    Some(ViolationSite {
        nodes: nodes.collect(),
        other_nodes: cited.iter().filter_map(|it| history.node(it)).collect(),
        written_ns,
        affected_ns: (last_ns, last_ns),
        n_affected: 1,
        intact_ns: last_ns,
        found_ns,
        is_loss: false,
        is_sudden: false,
        is_spread: exit.is_none() && cited.is_empty(),
    })
}

fn operation_on_line(history: &History, line: u64, process: u64) -> Option<&Operation> {
    let from = history.operations.partition_point(|it| it.invoke_line() < line);
    let on_line = history.operations[from..].iter().take_while(|it| it.invoke_line() == line);
    on_line.into_iter().find(|it| it.process == process)
}

/// Looks up the operations of `witness`.
fn cited_operations<'a>(
    history: &'a History,
    witness: &LinearizabilityWitness,
) -> Vec<&'a Operation> {
    let rows = witness.operations.iter().filter(|row| row.folded == 0);
    rows.filter_map(|row| operation_on_line(history, row.invoke_line, row.process)).collect()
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
