//! Checks that clients ran enough operations before and after the faults, and ran them
//! concurrently.

use super::EvidenceGap;
use super::{EvidenceCheckInputs, RunEvidence, final_reads_start_ns};
use crate::check::vacuity::is_conclusive;
use crate::escape::printable;
use crate::finding::FindingDetail;
use crate::history::mark::{HarnessEvent, HistoryHeader, RunPhase};
use crate::history::operation::{Operation, Outcome};
use crate::history::parts::skipped_workloads;
use crate::history::timeline::{InjectionRecord, Timeline};
use crate::sorting::LightSort as _;

/// Minimum number of conclusive operations before the first fault, and again after the last heal
/// (documented in docs/verdicts.md).
pub const OPERATIONS_MIN: usize = 100;

/// Number of one-way network delays in a typical operation. The four are client to leader, leader
/// to followers, followers to leader, and leader to client.
const TRIPS_PER_OPERATION: u64 = 4;

/// Maximum length of the reason why a workload was skipped, in characters.
const REASON_CHARS_MAX: usize = 300;

/// Checks that no workload was skipped that the user had named.
pub(super) fn check_named_workloads_ran(
    context: &EvidenceCheckInputs<'_>,
    evidence: &mut RunEvidence,
) {
    for skipped in skipped_workloads(context.history).iter().filter(|skipped| skipped.is_named) {
        let name = printable(&skipped.workload, super::NAME_CHARS_MAX);
        let reason = printable(&skipped.reason, REASON_CHARS_MAX);
        evidence.record_missing_essential_evidence(
            format!("the workload {name} was not tested, as the store did not serve it: {reason}"),
            format!(
                "see exchange.txt; if the store has no such workload, remove `promises.{name}`"
            ),
        );
    }
}

/// Checks that the store acknowledged at least one write. If the run had faults, that write must
/// come after the last heal. Workloads that never write are exempt.
pub(super) fn check_writes_acknowledged(
    context: &EvidenceCheckInputs<'_>,
    evidence: &mut RunEvidence,
) {
    let operations = context.history.operations.iter().zip(&context.accesses);
    let writes = operations.filter(|(_, access)| access.is_write()).map(|(write, _)| write);
    let acknowledged = writes.clone().filter(|write| write.outcome == Outcome::Ok);
    // A fault that was never healed is reported as a separate gap.
    let healed_ns =
        first_fault_ns(context.timeline).and_then(|_| last_heal_ns(context.timeline).ok());
    evidence.writes_after_last_heal = healed_ns.map(|healed_ns| {
        acknowledged.clone().filter(|it| it.invoked_ns >= healed_ns).count() as u64
    });
    evidence.writes_during_faults = first_fault_ns(context.timeline).map(|began_ns| {
        let heals =
            context.timeline.injected_under_load().map(|it| it.heal_asked_ns.unwrap_or(u64::MAX));
        let ended_ns = heals.max();
        let is_during = |it: &&Operation| it.invoked_ns >= began_ns && it.returned_ns() <= ended_ns;
        acknowledged.clone().filter(is_during).count() as u64
    });
    let n_attempts = writes.clone().count();
    if n_attempts == 0 {
        return;
    }
    if acknowledged.count() == 0 {
        evidence.needs_self_test = true;
        evidence.record_missing_essential_evidence(
            format!("no write succeeded: {}", unacknowledged(n_attempts, "")),
            "see the clients' errors in the report, and run the client self-test",
        );
    } else if let (Some(healed_ns), Some(0)) = (healed_ns, evidence.writes_after_last_heal) {
        match writes.filter(|write| write.invoked_ns >= healed_ns).count() {
            _ if has_script_ended_soon_after(context, healed_ns) => evidence.record_untested(
                "writes after the last heal".into(),
                "the scripted operations ended before a write followed the last heal",
                "use `squall run` to test recovery",
            ),
            0 => evidence.record_missing_essential_evidence(
                "no write was attempted after the last heal, so it is unknown whether the store \
                 still accepts writes",
                "use a higher `--rate` or a lower `--reads`",
            ),
            n_late => {
                let unacknowledged = unacknowledged(n_late, " after the last heal");
                let message = format!("the store no longer accepts writes: {unacknowledged}");
                let gap = EvidenceGap::essential(message, context.slow_recovery_remedy());
                evidence
                    .gaps
                    .push(EvidenceGap { detail: Some(FindingDetail::NoLateWrites), ..gap });
            }
        }
    }
}

/// Checks that enough operations returned a conclusive result for the run to count as a test. It
/// takes 100 before the first fault and 100 after the last heal, or 100 in total if there were no
/// faults. High latency lowers the threshold ([`min_conclusive_operations`]).
pub(super) fn check_operation_counts(
    context: &EvidenceCheckInputs<'_>,
    evidence: &mut RunEvidence,
) {
    if let Some(n_scripted) = n_scripted_requests(context.header) {
        return check_script(context, n_scripted, evidence);
    }
    if context.has_scenario {
        verified_last_heal_ns(context.timeline, evidence);
        return;
    }
    let required = min_conclusive_operations(context.header);
    let mut require =
        |when: &str, if_unanswered: Option<&str>, is_in_time: &dyn Fn(&Operation) -> bool| {
            let attempts = context.history.operations.iter().filter(|it| is_in_time(it));
            let count = attempts.clone().filter(|it| is_conclusive(it)).count();
            if count < required {
                // More load does not help if most operations fail.
                let is_unanswered = count * 2 < attempts.count();
                evidence.needs_self_test |= is_unanswered && if_unanswered.is_none();
                let if_unanswered = if_unanswered.unwrap_or(FAILING_STORE_REMEDY);
                evidence.record_missing_essential_evidence(
                    format!(
                        "too few operations returned a conclusive result {when}: {count}, but at \
                     least {required} are needed"
                    ),
                    if is_unanswered { if_unanswered } else { MORE_LOAD_REMEDY },
                );
            }
        };
    let Some(first_fault_ns) = first_fault_ns(context.timeline) else {
        return require("in the whole run", None, &|_| true);
    };
    let is_before = |it: &Operation| it.returned_ns().unwrap_or(it.invoked_ns) <= first_fault_ns;
    require("before the first fault", None, &is_before);
    if let Ok(healed_ns) = last_heal_ns(context.timeline) {
        require("after the last heal", Some(context.slow_recovery_remedy()), &|it| {
            it.invoked_ns >= healed_ns
        });
    }
    verified_last_heal_ns(context.timeline, evidence);
}

/// Returns the time of the last heal, which is 0 without faults. Records a gap instead if a heal was
/// never verified.
pub(super) fn verified_last_heal_ns(
    timeline: &Timeline,
    evidence: &mut RunEvidence,
) -> Option<u64> {
    let record_gap = |unhealed: &InjectionRecord| {
        evidence.record_missing_essential_evidence(
            format!(
                "the heal of {} was never verified, so the run does not show that the store \
                 recovers",
                unhealed.name()
            ),
            format!(
                "look for the cause in the run's `squall.log`, or remove {} from `--faults`",
                unhealed.kind
            ),
        );
    };
    last_heal_ns(timeline).map_err(record_gap).ok()
}

/// Says that none of `count` attempts to write, made at the time `when`, was acknowledged.
fn unacknowledged(count: usize, when: &str) -> String {
    match count {
        1 => format!("the only attempt{when} was not acknowledged"),
        _ => format!("none of {count} attempts{when} was acknowledged"),
    }
}

pub(super) fn n_scripted_requests(header: &HistoryHeader) -> Option<usize> {
    usize::try_from(header.scripted_requests?).ok()
}

fn has_script_ended_soon_after(context: &EvidenceCheckInputs<'_>, healed_ns: u64) -> bool {
    /// Most stores have recovered after this time.
    const RECOVERY_NS: u64 = 10_000_000_000;
    let mut operations = context.history.operations.iter().zip(&context.accesses);
    n_scripted_requests(context.header).is_some()
        && !operations.any(|(it, access)| {
            access.is_write() && it.invoked_ns > healed_ns.saturating_add(RECOVERY_NS)
        })
}

/// A script is as long as the history that it repeats. All of it must be sent, and a good part answered.
fn check_script(context: &EvidenceCheckInputs<'_>, n_scripted: usize, evidence: &mut RunEvidence) {
    let began_ns = context.timeline.phase_began_ns(RunPhase::WarmUp).unwrap_or(0);
    let load_ns = began_ns..final_reads_start_ns(context.timeline);
    let sent = context.history.operations.iter().filter(|it| load_ns.contains(&it.invoked_ns));
    let n_sent = sent.clone().count();
    let n_conclusive = sent.filter(|it| is_conclusive(it)).count();
    // Repeated requests can make up for missing ones in the count.
    if n_sent < n_scripted || context.history.has_event(|it| *it == HarnessEvent::UnfinishedScript)
    {
        evidence.record_missing_essential_evidence(
            format!("the run ended before the last of its {n_scripted} scripted requests"),
            "the store is slower than the recorded one; replay with a longer `--time` after `--`",
        );
    } else if n_conclusive < n_scripted.div_ceil(4).clamp(1, OPERATIONS_MIN) {
        evidence.record_missing_essential_evidence(
            format!("only {n_conclusive} of {n_scripted} scripted requests returned a conclusive result"),
            "see the clients' errors in the report; if the store recovers slowly, replay with a longer `--time` after `--`",
        );
    }
    verified_last_heal_ns(context.timeline, evidence);
}

const MORE_LOAD_REMEDY: &str = "use a longer `--time` or a higher `--rate`";

const FAILING_STORE_REMEDY: &str = "most operations fail even without a fault; run the client \
    self-test, or give a slow store a longer `--operation-timeout`";

/// Warns if no two operations overlapped in time, although there were several clients.
///
/// Only operations with a conclusive result count, because a rejected one races with nothing. The
/// reads at the end of the run are ignored too, because they overlap only each other.
pub(super) fn check_concurrency(context: &EvidenceCheckInputs<'_>, evidence: &mut RunEvidence) {
    let final_ns = final_reads_start_ns(context.timeline);
    let answered = context.history.operations.iter().filter(|it| is_conclusive(it));
    let before_final = answered.filter(|operation| operation.invoked_ns < final_ns);
    let mut intervals: Vec<(u64, u64)> =
        before_final.filter_map(|it| Some((it.invoked_ns, it.returned_ns()?))).collect();
    intervals.light_sort();
    evidence.answered_operations = intervals.len() as u64;
    evidence.overlapping_operations = count_overlapping(&intervals);
    let clients = context.header.clients;
    if clients > 1 && intervals.len() > 1 && evidence.overlapping_operations == 0 {
        evidence.record_untested(
            "concurrent operations".into(),
            format!("no two operations overlapped, although there were {clients} clients"),
            "to test concurrency, use a higher `--rate`",
        );
    }
}

/// Counts the sorted intervals that overlap another. Intervals that only touch do not overlap.
fn count_overlapping(intervals: &[(u64, u64)]) -> u64 {
    let (mut count, mut latest_end) = (0, 0);
    for (index, &(start, end)) in intervals.iter().enumerate() {
        let overlaps_next = intervals.get(index + 1).is_some_and(|next| next.0 < end);
        count += u64::from(start < latest_end || overlaps_next);
        latest_end = latest_end.max(end);
    }
    count
}

fn first_fault_ns(timeline: &Timeline) -> Option<u64> {
    timeline.injected_under_load().filter_map(InjectionRecord::began_ns).min()
}

/// Returns how many operations must return a conclusive result for the run to count as a test. This
/// is normally 100. On a slow network, it drops to the number that the clients can complete in one
/// second, but not below one per client.
fn min_conclusive_operations(header: &HistoryHeader) -> usize {
    let clients = u64::from(header.clients.max(1));

    let in_a_second = (clients * 1_000_000)
        .checked_div(header.latency_us.saturating_mul(TRIPS_PER_OPERATION))
        .map_or(usize::MAX, |count| usize::try_from(count.max(clients)).unwrap_or(usize::MAX));
    OPERATIONS_MIN.min(in_a_second)
}

/// Returns the time at which the last fault was healed. Fails with the first fault for which the
/// history has no verified heal.
fn last_heal_ns(timeline: &Timeline) -> Result<u64, &InjectionRecord> {
    let mut last_ns = 0;
    // A fault that was requested but never applied is reported as a separate gap.
    for injection in timeline.injected_under_load().filter(|injection| injection.was_applied()) {
        match injection.healed_ns {
            Some(healed_ns) if injection.healed.is_some() => last_ns = last_ns.max(healed_ns),
            _ => return Err(injection),
        }
    }
    Ok(last_ns)
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn overlap_agrees_with_comparing_all_pairs() {
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(48);
        for _ in 0..500 {
            let interval = |_| {
                let start = rng.random_range(0..30);
                (start, start + rng.random_range(1..6))
            };
            let mut all: Vec<(u64, u64)> = (0..7).map(interval).collect();
            all.sort_unstable();
            let meets = |a: usize, b: usize| a != b && all[a].0 < all[b].1 && all[b].0 < all[a].1;
            let expected = (0..7).filter(|a| (0..7).any(|b| meets(*a, b))).count();
            assert_eq!(count_overlapping(&all), expected as u64, "{all:?}");
        }
    }
}
