//! Explains a violation: it puts the checker's account of the damage into words, and finds the
//! fault that is to blame.

mod damage;
mod fault;
mod keys;
mod onset;
mod requests;
mod rounds;
mod sightings;
mod symptoms;
mod takeovers;
#[cfg(test)]
mod tests;
mod upgrade;
mod weaker;
mod windows;
mod wording;

use std::collections::BTreeMap;

use serde::Serialize;
use squall_checker::check::damage::{FollowedWrite, MissOutcome, ViolationAccount, WriteFate};
use squall_checker::check::drivers::timed_violations;
use squall_checker::check::{CheckResult, ViolationClass, crash_times};
use squall_checker::history::History;
use squall_checker::history::operation::{OpFunction, Operation, Outcome};
use squall_checker::history::register_effect::attempted_value;
use squall_checker::history::timeline::Timeline;
use squall_checker::linearizability::LinearizabilityWitness;
use squall_checker::model::{ModelChoice, RegisterGuarantees};
use squall_checker::verdict::Verdict;

pub(super) use self::damage::{DamageTotal, HistoryDamage};
use self::fault::{FaultAttribution, RunFaults, ViolationSite};
pub(crate) use self::keys::name_violations;
pub(super) use self::requests::note_on_listings;
use self::rounds::SuspectRounds;
pub(super) use self::rounds::recorded_rounds;
use super::violation_time::violation_span_ns;
use super::witness::files::decisive_transactions;
use crate::results::DiagramFiles;
use crate::results::run_outcome::RunViolation;
use crate::results::symptom::{RunSymptom, Symptom};

/// A counterexample that is no missed write belongs to a window of wrong results that is this near.
const SAME_WINDOW_NS: u64 = 1_000_000_000;

/// The explanation of the violation that decided the verdict. The sentences are in lower case,
/// without a full stop, and with untrusted text escaped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct ViolationDiagnosis {
    /// Says which nodes were involved, and whether a write is lost or a value was stale.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) nodes: Option<String>,
    /// Says which operations of the counterexample were listings, or were redirected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) requests: Option<String>,
    /// Puts `attribution` into words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) fault: Option<String>,
    /// In an upgrade: names the stage, and any limit that the store may need to declare.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) stage: Vec<String>,
    #[serde(skip_serializing_if = "SuspectRounds::is_empty")]
    pub(super) rounds: SuspectRounds,
    #[serde(flatten)]
    pub(super) attribution: FaultAttribution,
    /// If registers are not linearizable, the weaker guarantees that they kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) weaker_guarantees: Option<Vec<&'static str>>,
    /// Whether a check of the whole history with weaker guarantees does what its hint says.
    #[serde(skip)]
    pub(super) is_weaker_check_useful: bool,
    /// The initial value with which they were checked, as JSON text.
    #[serde(skip)]
    pub(super) initial: Option<String>,
    #[serde(skip)]
    pub(super) damage: HistoryDamage,
    /// Whether the history shows that the write of the counterexample was not lost.
    #[serde(skip)]
    pub(super) is_stale_read: bool,
    /// The symptoms by which campaigns tell failures apart.
    #[serde(skip)]
    pub(super) symptoms: Vec<RunSymptom>,
    /// The distinct violations of a run.
    #[serde(skip)]
    pub(crate) violations: Vec<RunViolation>,
}

impl ViolationDiagnosis {
    /// Explains the violation in `result`, of which the checker gave `account`. The explanation is
    /// empty if there is no violation, or if the history says nothing about it.
    pub(crate) fn find(
        history: &History,
        result: &CheckResult,
        account: &ViolationAccount<'_>,
    ) -> ViolationDiagnosis {
        if result.verdict != Verdict::Invalid {
            return ViolationDiagnosis::default();
        }
        let timeline = super::roles::report_timeline(history);
        let faults = RunFaults::new(history, &timeline);
        let transactions = decisive_transactions(result);
        let cited = match (&result.witness, transactions) {
            (Some(witness), _) => witness.cited(history),
            (None, violation) => (violation.iter().flat_map(|it| &it.transactions))
                .filter_map(|it| {
                    history
                        .operation_on_line(it.transaction.lines[0].into(), it.transaction.process)
                })
                .collect(),
        };
        let (missed, mut damage) =
            (&account.followed, HistoryDamage::new(history, &faults, account));
        let is_lost_write = missed.as_ref().is_some_and(|missed| missed.fate.is_lost());
        // Weaker guarantees allow stale reads.
        if missed.is_none() && transactions.is_some_and(|it| !it.anomaly.starts_with("stale read"))
            || !promises_fresh_reads(result)
                && (is_lost_write || result.examination.model.register_guarantees().is_some())
        {
            damage.stale_reads = None;
        }
        let revealing = missed.as_ref().map(|it| it.miss.read);
        let revealing =
            revealing.or_else(|| revealing_operation(history, result.witness.as_ref()?, &cited));
        let sites = match &missed {
            Some(missed) => sites_of_missed_write(history, missed),
            None => {
                Vec::from_iter(site_of_finding((history, &timeline), result, &cited, revealing))
            }
        };
        let site = sites.first();
        let lost =
            transactions.and_then(|_| account.damage.lost().find(|it| cited.contains(&it.write)));
        // The window of the counterexample has more evidence than the counterexample alone.
        let window = match &missed {
            Some(it) if is_lost_write => damage.window_of_lost(it.miss.write),
            Some(it) => damage.stale_windows().find(|window| window.is_near(it.miss.read, 0)),
            None if lost.is_some() => lost.and_then(|it| damage.window_of_lost(it.write)),
            None => (damage.lost_updates.iter().chain(damage.stale_windows()))
                .find(|window| revealing.is_some_and(|it| window.is_near(it, SAME_WINDOW_NS))),
        };
        let found_ns = revealing.map(returned_ns).or(site.map(|it| it.found_ns));
        let is_in_time = |it: &FaultAttribution| found_ns.is_none_or(|ns| it.began_by(ns));
        let attribution = window.map(|window| window.cause.clone()).filter(is_in_time);
        let is_dated = missed.is_some() || attribution.is_some();
        let mut attribution = attribution
            .or_else(|| Some(faults.attribute(Some(&sites).filter(|it| !it.is_empty())?)));
        let reported_ns = timed_violations(history, &timeline).into_iter().map(|it| it.0);
        let shown_ns = damage.windows().map(|it| it.found_ns).chain(found_ns).chain(reported_ns);
        let stage = faults.describe_stage(shown_ns.min().unwrap_or(u64::MAX), result);
        let is_in_history = result.witness.is_some() || transactions.is_some();
        let symptoms = site
            .as_ref()
            .zip(attribution.as_ref())
            .filter(|_| faults.are_recorded && is_in_history);
        let symptoms = symptoms.map(|(site, cause)| {
            let needs = symptoms::possible_needs(&faults, cause, site.found_ns);
            let is_unwritten =
                damage.unwritten_values.as_ref().is_some_and(DamageTotal::is_decisive);
            let shapes = result.witness.as_ref().map_or_else(Vec::new, |_| {
                symptoms::shapes_of_witness(result, missed.as_ref(), (&cited, is_unwritten))
            });
            symptoms::find_symptoms((&faults, &damage), result, Symptom { shapes, needs })
        });
        // This follows the symptoms, because stored failures keep their keys.
        if !is_dated
            && let Some(attribution) = &mut attribution
            && let Some(onset_ns) = onset::earliest_onset_ns(history, &cited, revealing)
        {
            attribution.doubt_fault_after(onset_ns);
        }
        let describe_fault =
            |attribution: &FaultAttribution| match attribution.describe_as(onset::POSSIBLE_CAUSE) {
                Some(possible) if attribution.rests_on_timing(&damage) => possible,
                _ => attribution.describe(),
            };
        ViolationDiagnosis {
            nodes: match missed.as_ref().filter(|it| !it.is_ambiguous) {
                Some(missed) => wording::describe_missed_write(history, missed),
                None => revealing.and_then(|it| wording::describe_nodes(history, it, &cited)),
            },
            requests: requests::describe_requests(history, &cited),
            fault: match faults.are_recorded {
                true => attribution.as_ref().map(describe_fault),
                false => revealing.and_then(|it| {
                    fault::describe_foreign_nemesis_event(history, it.complete_line()?)
                }),
            },
            stage,
            rounds: attribution
                .as_ref()
                .map(|it| SuspectRounds::find(history, it, site))
                .unwrap_or_default(),
            attribution: attribution.unwrap_or_default(),
            symptoms: symptoms.unwrap_or_default(),
            violations: Vec::new(),
            weaker_guarantees: account
                .weaker_guarantees
                .map(|kept| kept.iter().flat_map(|it| it.name().split(' ')).collect()),
            is_weaker_check_useful: false,
            initial: history.initial.as_deref().map(str::to_owned),
            damage,
            is_stale_read: missed.as_ref().is_some_and(|missed| {
                missed.miss.outcome == MissOutcome::Kept && !missed.is_ambiguous
            }),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines().next().is_none() && self.weaker_guarantees.is_none()
    }

    /// Returns the sentences about the counterexample, one per line.
    pub(super) fn lines(&self) -> impl Iterator<Item = &str> {
        self.nodes
            .iter()
            .chain(&self.requests)
            .chain(&self.fault)
            .chain(&self.stage)
            .map(String::as_str)
    }

    /// Returns those of the [`ViolationDiagnosis::lines`] that the windows of the damage do not
    /// already have.
    pub(super) fn lines_beyond_damage(&self) -> impl Iterator<Item = &str> {
        let mut windows = self.damage.lead().into_iter().flat_map(|it| &it.windows);
        let is_in_window = windows.any(|it| it.cause == self.attribution) && self.damage.has_faults;
        let fault =
            if is_in_window || self.is_before_faults() { None } else { self.fault.as_ref() };
        self.nodes.iter().chain(&self.requests).chain(fault).map(String::as_str)
    }

    /// Returns whether some of the damage has several candidates for its cause.
    pub(super) fn has_open_cause(&self) -> bool {
        let windows = self.damage.lead().into_iter().flat_map(|it| &it.windows);
        windows.map(|it| &it.cause).chain([&self.attribution]).any(FaultAttribution::is_open)
    }

    /// Draws the violations that have another counterexample than the verdict. Each comes with its
    /// index.
    pub(super) fn draw_further_violations(&self, history: &History) -> Vec<(usize, String)> {
        let draw = |(index, violation): (usize, &RunViolation)| {
            let witness =
                self.damage.total_for(&violation.key.symptom.shapes)?.further_witness()?;
            Some((index, DiagramFiles::from_witness(history, witness)?.svg))
        };
        self.violations
            .iter()
            .enumerate()
            .filter(|(_, it)| !it.is_reported)
            .filter_map(draw)
            .collect()
    }
}

fn returned_ns(operation: &Operation) -> u64 {
    operation.returned_ns().unwrap_or(operation.invoked_ns)
}

/// Returns false for the models that allow stale reads.
fn promises_fresh_reads(result: &CheckResult) -> bool {
    match result.examination.model {
        ModelChoice::SetFull | ModelChoice::TolerantSet => false,
        ModelChoice::WeakRegister(it) => it.implies(RegisterGuarantees::REGULAR),
        _ => true,
    }
}

fn sites_of_missed_write<'a>(
    history: &'a History,
    missed: &FollowedWrite<'_>,
) -> Vec<ViolationSite<'a>> {
    let miss = [missed.miss];
    let readings = [(false, !missed.fate.is_lost()), (true, missed.fate != WriteFate::Kept)];
    readings
        .iter()
        .filter(|it| it.1)
        .map(|it| windows::site_of_misses(history, &miss, it.0))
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
    let is_crash = finding.class == Some(ViolationClass::Crash) && result.witness.is_none();
    let exit = if is_crash { crash_times(history, timeline).first().copied() } else { None };
    let has_span = finding.neighbourhood.is_some() || !cited.is_empty();
    let span_ns = violation_span_ns(result).filter(|_| has_span);
    let (written_ns, found_ns) = exit.map(|(_, time_ns)| (time_ns, time_ns)).or(span_ns)?;
    let last_ns = revealing.and_then(Operation::returned_ns).unwrap_or(found_ns);
    // Either of the last two operations may have been handled wrongly.
    let mut latest = cited.to_vec();
    latest.sort_by_key(|it| std::cmp::Reverse(it.invoked_ns));
    let nodes =
        latest.iter().take(2).filter_map(|it| history.node(it)).chain(exit.map(|(node, _)| node));
    Some(ViolationSite {
        nodes: nodes.collect(),
        other_nodes: cited.iter().filter_map(|it| history.node(it)).collect(),
        sent_ns: written_ns,
        written_ns,
        shown_ns: BTreeMap::new(),
        crashed_node: exit.map(|(node, _)| node),
        affected_ns: (last_ns, last_ns),
        n_affected: 1,
        intact_ns: last_ns,
        first_intact_ns: last_ns,
        found_ns,
        next_survivor_ns: None,
        is_loss: false,
        is_sudden: false,
        is_spread: exit.is_none() && cited.is_empty(),
    })
}

/// Returns the operation of a witness whose result revealed the violation.
fn revealing_operation<'a>(
    history: &History,
    witness: &LinearizabilityWitness,
    cited: &[&'a Operation],
) -> Option<&'a Operation> {
    let cited = cited.iter().copied();
    if let Some(failing) = &witness.heart {
        return cited.clone().find(|it| it.invoke_line() == failing.line);
    }
    // A failed compare-and-set whose value another operation found is cited as a write.
    let is_read = |value| {
        cited.clone().any(|it| {
            let expected = history
                .values
                .pair(it.argument)
                .filter(|_| it.f == OpFunction::Cas && it.outcome != Outcome::Fail);
            expected.map(|it| it.0).or(it.observed()) == Some(value) && it.f != OpFunction::Write
        })
    };
    let is_write = |it: &Operation| {
        it.f == OpFunction::Write
            || it.outcome == Outcome::Fail && attempted_value(history, it).is_some_and(is_read)
    };
    let with_result = cited.clone().filter(|it| !is_write(it) && it.returned_ns().is_some());
    with_result.max_by_key(|it| (it.outcome == Outcome::Fail, it.returned_ns()))
}
