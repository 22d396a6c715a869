//! Audits the state that a run's store ends in.
//!
//! An isolation level allows old snapshots, and a replica may lag. A run therefore repeats the final
//! reads of [`unsettled_keys`] until the recovery bound. What is still wrong by then is a violation:
//! a commit that every node lacks, or replicas that disagree although they promise to converge.

mod balances;
mod checkpoint;
mod commits;
mod convergence;
mod readings;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeSet;

use self::balances::TransferLedger;
pub(super) use self::balances::check_final_balances;
pub use self::checkpoint::{end_at_checkpoint, lost_keys};
use self::commits::{CommittedWrites, LostUpdates};
use self::readings::{KeyReadings, Reading};
use super::dropped_keys::DroppedKeys;
use super::recovery::recovery_bound_ns;
use super::{CheckAssumptions, CheckResult, isolation};
use crate::finding::{Rule, RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::final_reads::{FINAL_FIELD, RunExtent};
use crate::history::mark::HistoryHeader;
use crate::history::timeline::Timeline;
use crate::invariants;
use crate::model::ModelChoice;
use crate::note::{Excuse, Note};
use crate::seconds::seconds;
use crate::transactions::{
    Isolation, IsolationLevel, IsolationReport, Options, OrderConstraint, parse_transactions,
};
use crate::verdict::Verdict;

/// What the final reads of a workload must show, beyond what its model checks at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FinalStateDuty {
    /// The commits, at a level that allows old snapshots.
    Commits(IsolationLevel),
    /// The last writes to registers, or all elements of sets. Their models report what is missing.
    RegisterWrites,
    SetElements,
    /// Only the agreement of the replicas.
    Agreement,
    /// Nothing, because every read must be up to date. A few more reads tell whether a write that one
    /// misses was lost.
    Current {
        is_set: bool,
    },
}

impl FinalStateDuty {
    /// Returns the duty of the single workload of `history`.
    fn from_history(history: &History, level: Option<IsolationLevel>) -> Option<FinalStateDuty> {
        let model = ModelChoice::from_header(history);
        if history.has_sql_transactions()
            || crate::siblings::has_sibling_reads(history.header.as_ref())
        {
            return None;
        }
        match (model.and_then(ModelChoice::register_guarantees), model) {
            (Some(it), _) if it.relies_on_final_reads() => Some(FinalStateDuty::RegisterWrites),
            (Some(_), _) => Some(FinalStateDuty::Agreement),
            (_, Some(ModelChoice::TolerantSet)) => Some(FinalStateDuty::SetElements),
            (_, Some(ModelChoice::Set)) => Some(FinalStateDuty::Current { is_set: true }),
            (_, Some(model)) if model.is_register() => {
                Some(FinalStateDuty::Current { is_set: false })
            }
            _ => (level.or_else(|| isolation::declared_level(history)))
                .filter(|it| it.order != OrderConstraint::RealTime)
                .map(FinalStateDuty::Commits),
        }
    }
}

/// The final reads of one workload, with the writes that they should show.
struct WorkloadAudit<'a> {
    history: &'a History,
    keys: Vec<KeyReadings<'a>>,
    writes: CommittedWrites<'a>,
    ledger: Option<TransferLedger>,
}

/// Returns the workloads that have a duty, each with its name if several ran. Those whose reads
/// must be up to date are left out unless `with_current`.
fn audited_workloads(
    history: &History,
    level: Option<IsolationLevel>,
    with_current: bool,
) -> Vec<(Option<String>, Cow<'_, History>, FinalStateDuty)> {
    let duty_of = |it: &History| {
        FinalStateDuty::from_history(it, level)
            .filter(|it| with_current || !matches!(it, FinalStateDuty::Current { .. }))
    };
    let Some(parts) = history.header.as_ref().and_then(|it| it.workload_parts()) else {
        let duty = duty_of(history);
        return Vec::from_iter(duty.map(|duty| (None, Cow::Borrowed(history), duty)));
    };
    let bare = History { header: history.header.clone(), ..History::default() };
    let audited = parts.iter().filter(|it| !it.unpromised).filter_map(|part| {
        let duty = duty_of(&bare.extract_workload(part))?;
        Some((Some(part.workload.clone()), Cow::Owned(history.extract_workload(part)), duty))
    });
    audited.collect()
}

/// Returns whether a run with this header may have [`unsettled_keys`].
pub fn may_have_unsettled_keys(header: &HistoryHeader, with_current: bool) -> bool {
    let bare = History { header: Some(header.clone()), ..History::default() };
    !audited_workloads(&bare, None, with_current).is_empty()
}

/// Returns the keys whose final reads should be repeated, because some node's last one misses a write
/// or breaks the promise to converge. `with_current` adds those whose reads must be up to date, and
/// which are invalid already, and those that must converge but were not read on every node.
pub fn unsettled_keys(history: &History, with_current: bool) -> BTreeSet<String> {
    let mut unsettled = BTreeSet::new();
    for (_, own, duty) in audited_workloads(history, None, with_current) {
        if matches!(
            duty,
            FinalStateDuty::RegisterWrites | FinalStateDuty::Current { is_set: false }
        ) {
            unsettled.extend(invariants::unsettled_keys(&own).into_iter().map(Into::into));
        }
        let must_show_writes = match duty {
            FinalStateDuty::Commits(_) => !disclaims_durability(history),
            _ => matches!(
                duty,
                FinalStateDuty::SetElements | FinalStateDuty::Current { is_set: true }
            ),
        };
        let audit = WorkloadAudit::new(&own);
        let must_converge = convergence::PROMISE.is_made(history);
        let n_nodes = BTreeSet::from_iter(audit.keys.iter().flat_map(|it| it.by_node.keys())).len();
        for key in &audit.keys {
            let may_differ = key.is_disputed() || with_current && key.by_node.len() < n_nodes;
            let misses = |last: &Reading<'_>| audit.misses_something(&key.name, last);
            if must_show_writes && key.last().any(misses) || must_converge && may_differ {
                // A read of a bank has no key.
                let accounts = audit.ledger.iter().flat_map(TransferLedger::accounts);
                unsettled.extend(accounts.map(str::to_owned).chain([key.name.clone()]));
            }
        }
    }
    unsettled.remove("");
    unsettled
}

pub(super) fn forbids_lost_updates(level: IsolationLevel) -> bool {
    level.implies(IsolationLevel {
        isolation: Isolation::SnapshotIsolation,
        order: OrderConstraint::Free,
    })
}

/// Returns whether the cluster file says that the store may lose what it committed.
fn disclaims_durability(history: &History) -> bool {
    history.header.as_ref().is_some_and(|header| header.durable == Some(false))
}

/// Adds the findings and notes on the final state to `checked`.
pub(super) fn audit_final_state(
    history: &History,
    timeline: &Timeline,
    assumptions: CheckAssumptions,
    mut checked: CheckResult,
) -> CheckResult {
    let has_marks = history.extra_field_names().any(|name| name.starts_with(FINAL_FIELD));
    if !RunExtent::from_history(history).map_or(has_marks, |run| run.is_complete) {
        return checked;
    }
    for (workload, own, duty) in audited_workloads(history, assumptions.level, false) {
        let audit = WorkloadAudit::new(&own);
        let mut found = AuditOutcome::default();
        if let FinalStateDuty::Commits(level) = duty {
            found = audit.check_commits(level, assumptions.dropped_keys);
        }
        let is_undecided = checked.verdict == Verdict::Unknown;
        let has_loss =
            found.findings.iter().any(|it| it.verdict == Verdict::Invalid || it.is_suspected);
        match convergence::find_divergence(audit.history, &audit.keys) {
            Some(diverged) if convergence::PROMISE.is_made(history) || is_undecided => {
                found.findings.push(diverged.into_finding(history, timeline));
            }
            Some(diverged) => {
                found.excused.push((diverged.describe(timeline), Excuse::StaleReplicasAllowed));
            }
            None => {}
        }
        let prefix = workload.as_ref().map(|name| format!("{name}: ")).unwrap_or_default();
        for (observation, excuse) in found.excused {
            checked.notes.push(Note::excused(format!("{prefix}{observation}"), excuse));
        }
        checked = checked.revised(|findings| {
            if has_loss {
                // The levels hold only because they let a read miss a commit for any time.
                findings.retain(|it| {
                    it.rule != Rule::Isolation
                        || it.verdict != Verdict::Valid
                        || it.workload != workload
                });
            }
            let named = found.findings.into_iter().map(|it| match &workload {
                Some(name) => it.in_workload(name),
                None => it,
            });
            // A replica that is stuck explains why the reads decide nothing.
            let at = if is_undecided { 0 } else { findings.len() };
            findings.splice(at..at, named);
        });
    }
    checked
}

/// The results of auditing one workload.
#[derive(Default)]
struct AuditOutcome {
    findings: Vec<RuleFinding>,
    /// The bad observations that are no violation.
    excused: Vec<(String, Excuse)>,
}

impl<'a> WorkloadAudit<'a> {
    fn new(history: &'a History) -> WorkloadAudit<'a> {
        let keys = readings::final_readings(history);
        let (writes, ledger) =
            (CommittedWrites::new(history, &keys), TransferLedger::from_history(history));
        WorkloadAudit { history, keys, writes, ledger }
    }

    fn misses_something(&self, key: &str, reading: &Reading<'_>) -> bool {
        match &self.ledger {
            Some(ledger) => ledger.contradiction(&reading.value).is_some(),
            None => !self.writes.missing_from(key, &reading.value).is_empty(),
        }
    }

    /// Checks that the commits show in the end, at a `level` that allows old snapshots.
    fn check_commits(&self, level: IsolationLevel, dropped: Option<DroppedKeys>) -> AuditOutcome {
        let mut outcome = AuditOutcome::default();
        let lost_updates = LostUpdates::at_level(level);
        let mut excuse = dropped.map(|it| Excuse::KeysDropped(it.describe()));
        if disclaims_durability(self.history) {
            excuse = Some(Excuse::DurabilityDisclaimed);
        }
        if excuse.is_none()
            && let Some(bound_ns) = recovery_bound_ns(self.history)
        {
            outcome.findings = self.find_losses(bound_ns, lost_updates);
            for finding in &mut outcome.findings {
                finding.message += &format!(", even after {} of retries", seconds(bound_ns));
            }
            if outcome.findings.is_empty() && lost_updates == LostUpdates::Allow {
                outcome.findings.extend(self.suspect_dropped_commits(bound_ns, level));
            }
        }
        if outcome.findings.is_empty() {
            let excuse = excuse.unwrap_or_else(|| {
                if self.find_losses(0, lost_updates).is_empty() {
                    Excuse::LostUpdatesAllowed(level)
                } else {
                    Excuse::ReadsNotRepeated
                }
            });
            let seen = self.find_losses(0, LostUpdates::Count).into_iter();
            outcome.excused.extend(seen.map(|it| (it.message, excuse.clone())));
        }
        if let Some(ledger) = &self.ledger {
            outcome.findings.extend(ledger.doubt(self.history));
        }
        outcome
    }

    /// Returns a finding if a commit is missing that had no concurrent rival, and the history shows
    /// no lost update. Only a write from an old snapshot could then have replaced it.
    fn suspect_dropped_commits(&self, bound_ns: u64, level: IsolationLevel) -> Option<RuleFinding> {
        let loss = self.find_losses(bound_ns, LostUpdates::AllowConcurrent).into_iter().next()?;
        let transactions = parse_transactions(self.history, true)?.ok()?;
        let levels = IsolationReport::check(&transactions, &Options::default()).ok()?;
        let snapshots = IsolationLevel {
            isolation: Isolation::SnapshotIsolation,
            order: OrderConstraint::Free,
        };
        if levels.holds(snapshots) != Some(true) {
            return None;
        }
        let obstacle =
            format!("`{level}` allows a later write from an old snapshot to replace them");
        let advice = "promise `si` to make this a violation, or set `durable = false` to allow it";
        Some(loss.unproved(obstacle).with_advice(advice))
    }

    /// Reports what the last reads of all nodes lack, in keys that were read for `bound_ns`.
    fn find_losses(&self, bound_ns: u64, lost_updates: LostUpdates) -> Vec<RuleFinding> {
        let mut keys = self.keys.iter().filter(|it| it.was_read_for(bound_ns));
        let Some(ledger) = &self.ledger else { return self.writes.find_losses(keys, lost_updates) };
        // Balances do not show which transfer replaced another.
        if lost_updates != LostUpdates::Count {
            return Vec::new();
        }
        let found = keys.find_map(|key| {
            let each = key.last().map(|it| Some((it, ledger.contradiction(&it.value)?)));
            each.collect::<Option<Vec<_>>>()?.pop()
        });
        let finding = found.map(|(reading, (_, evidence))| {
            let message = "the last balances of every node contradict the acknowledged transfers";
            let read = [reading.describe(self.history)];
            RuleFinding::violation(Rule::Durability, ViolationClass::Safety, message)
                .with_evidence(evidence)
                .with_evidence(read)
        });
        Vec::from_iter(finding)
    }
}

/// Returns whether a run that violates `rule` first repeats its final reads for the recovery bound.
pub fn is_proved_by_waiting(rule: &Rule) -> bool {
    let model = ModelChoice::from_name(rule.as_str());
    matches!(rule, Rule::Durability | Rule::Atomicity | Rule::Convergence)
        || model == Some(ModelChoice::TolerantSet)
        || model
            .and_then(ModelChoice::register_guarantees)
            .is_some_and(|it| it.relies_on_final_reads())
}
