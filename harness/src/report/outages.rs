//! Measures outages, the periods in which no client got a response, separately for reads and
//! writes.
//!
//! An outage lasts from an attempt that is refused as unavailable or goes unanswered until the next
//! conclusive response to any client. Final reads are not part of the load and are excluded.

mod node_health;

use std::collections::BTreeMap;

use serde::Serialize;
use squall_checker::check::evidence::WorkloadTable;
use squall_checker::check::is_conclusive;
use squall_checker::history::History;
use squall_checker::history::mark::RunPhase;
use squall_checker::history::operation::{KeyId, Operation, Outcome};
use squall_checker::history::time_mapping::TimeMapping;
use squall_checker::history::timeline::Timeline;
use squall_checker::sorting::LightSort as _;

use self::node_health::{NodeHealth, PendingTimes};
use super::refusals::ExpectedRefusals;
use crate::stores::client::EXPECTED_ERRORS;
use crate::support::console::formatting::{format_count, format_ms_as_seconds, percent};

/// How many milliseconds beyond the median latency all clients must go without a response for the
/// gap to count as an outage. It counts even if the responses arrive later.
pub(crate) const SLOW_ANSWER_MS: u64 = 100;

const NS_PER_MS: u64 = 1_000_000;

/// Read and write outages of a history. A field is `None` if no such operation was attempted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Outages {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reads: Option<OutageStats>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) writes: Option<OutageStats>,
}

/// Outage statistics for either reads or writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct OutageStats {
    /// The longest outage, rounded up; 0 if there was none.
    pub(crate) longest_ms: u64,
    /// Start of the longest outage, on the history's time axis; `None` if there was none.
    longest_began_ns: Option<u64>,
    /// Whether the longest outage lasted until the end of the load.
    longest_never_ended: bool,
    /// The part of `observed_ms` that was outside any outage.
    available_ms: u64,
    /// Time from the first invocation to the last completion.
    observed_ms: u64,
}

/// The times and result of one client operation, as needed to detect outages.
#[derive(Debug, Clone, Copy)]
struct OperationTiming<'a> {
    node: Option<&'a str>,
    invoked_ns: u64,
    /// Completion time, or the invocation time if the outcome is unknown.
    ended_ns: u64,
    /// When the client stopped waiting.
    waited_until_ns: u64,
    is_answered: bool,
    /// Whether the node refused the request, or could not be reached.
    is_rejected: bool,
    /// Whether a failure of this attempt shows that the store is unavailable.
    can_begin_outage: bool,
}

/// Decides whether the store answered an operation. A conflict is an answer, but a refusal is not.
pub(crate) struct AnswerRule<'a> {
    history: &'a History,
    locks: HeldLocks,
}

impl AnswerRule<'_> {
    pub(crate) fn new(history: &History) -> AnswerRule<'_> {
        AnswerRule { history, locks: HeldLocks::from_history(history) }
    }

    pub(crate) fn is_answered(&self, operation: &Operation) -> bool {
        let is_expected = |kind| EXPECTED_ERRORS.contains(&kind);
        is_conclusive(operation)
            || operation.outcome == Outcome::Fail
                && (self.history.error_kind(operation).is_some_and(is_expected)
                    || self.locks.is_contended_acquire(self.history, operation))
    }
}

impl Outages {
    pub(crate) fn from_history(history: &History, timeline: &Timeline) -> Outages {
        let final_ns = timeline.phase_began_ns(RunPhase::Final).unwrap_or(u64::MAX);
        let header = history.header.as_ref();
        let n_slots = header.and_then(|it| it.process_stride()).unwrap_or(1);
        // A writer pinned to a follower is always refused, which is not an outage.
        let pinned = header.map_or(&[][..], |it| &it.posted);
        let (workloads, answers) = (WorkloadTable::from_history(history), AnswerRule::new(history));
        let refusals = ExpectedRefusals::new(history, timeline);
        let (mut reads, mut writes) = (Vec::new(), Vec::new());
        for operation in history.operations.iter().filter(|it| it.invoked_ns < final_ns) {
            let is_answered = answers.is_answered(operation);
            let kind = if workloads.object_access(operation).is_write() {
                &mut writes
            } else {
                &mut reads
            };
            kind.push(OperationTiming {
                node: history.node(operation),
                invoked_ns: operation.invoked_ns,
                ended_ns: operation.returned_ns().unwrap_or(operation.invoked_ns),
                waited_until_ns: waited_until_ns(history, operation),
                is_answered,
                is_rejected: !is_answered
                    && operation.outcome == Outcome::Fail
                    && history.error_kind(operation) != Some("timeout"),
                can_begin_outage: !pinned.contains(&(operation.process % n_slots))
                    && !refusals.contains(operation),
            });
        }
        let health = NodeHealth::new(&reads, &writes);
        Outages {
            reads: OutageStats::from_attempts(reads, &health),
            writes: OutageStats::from_attempts(writes, &health),
        }
    }

    /// Returns the statistics for `reads` and `writes` by name, omitting a kind with no attempts.
    pub(super) fn by_kind(self) -> impl Iterator<Item = (&'static str, OutageStats)> {
        let all = [("reads", self.reads), ("writes", self.writes)];
        // A history without real timestamps has no duration to measure.
        all.into_iter()
            .filter_map(|(name, kind)| Some((name, kind.filter(|it| it.observed_ms > 0)?)))
    }

    /// Returns report lines such as `longest outage: reads 30 ms from 5.1 s, writes none`, or no
    /// lines if there were no attempts.
    pub(super) fn report_lines(self) -> Vec<String> {
        let list = |describe: fn(OutageStats) -> String| {
            let kinds = self.by_kind().map(|(name, kind)| format!("{name} {}", describe(kind)));
            kinds.collect::<Vec<_>>().join(", ")
        };
        if self.by_kind().next().is_none() {
            return Vec::new();
        }
        vec![
            format!("longest outage: {}", list(OutageStats::describe_longest)),
            format!("time available: {}", list(OutageStats::available_percent)),
        ]
    }
}

impl OutageStats {
    fn from_attempts<'a>(
        mut attempts: Vec<OperationTiming<'a>>,
        health: &NodeHealth<'a>,
    ) -> Option<OutageStats> {
        attempts.light_sort_by_key(|attempt| attempt.invoked_ns);
        let first_ns = attempts.first()?.invoked_ns;
        let end_ns = attempts.iter().map(|attempt| attempt.waited_until_ns).max()?;
        let answered = || attempts.iter().filter(|attempt| attempt.is_answered);
        let mut answers: Vec<&OperationTiming<'_>> = answered().collect();
        answers.light_sort_by_key(|answer| answer.ended_ns);
        let mut latencies_ns: Vec<u64> =
            answered().map(|attempt| attempt.ended_ns.saturating_sub(attempt.invoked_ns)).collect();
        latencies_ns.light_sort();
        let median_ns = latencies_ns.get(latencies_ns.len().saturating_sub(1) / 2).copied();
        let slow_ns = median_ns.unwrap_or(0).saturating_add(SLOW_ANSWER_MS * NS_PER_MS);
        let mut beginnings = Vec::from_iter(attempts.iter().filter(|it| it.can_begin_outage));
        let hanging = requests_hanging_after_answers(&beginnings, &answers, slow_ns, health);
        beginnings.extend(&hanging);
        beginnings.light_sort_by_key(|attempt| attempt.invoked_ns);
        let mut result = OutageStats::default();
        let (mut longest_ns, mut total_ns, mut counted_until_ns) = (0, 0, 0);
        for attempt in beginnings {
            let OperationTiming { invoked_ns, ended_ns, is_rejected, .. } = *attempt;
            if invoked_ns < counted_until_ns {
                continue;
            }
            let n_earlier = answers.partition_point(|it| it.ended_ns < invoked_ns);
            let previous_answer = answers[..n_earlier].last().copied();
            let next_answer = answers.get(n_earlier).copied();
            // A follower has refused, and it took a while until a client asked the leader again.
            if is_rejected && health.has_node_kept_serving(previous_answer, next_answer) {
                continue;
            }
            let until_ns = next_answer.map_or(end_ns, |answer| answer.ended_ns).max(invoked_ns);
            if is_rejected && health.is_lone_refusal(attempt, until_ns) {
                continue;
            }
            let length_ns = until_ns - invoked_ns;
            // The store was serving the next answered operation while this attempt was pending, as
            // when only a follower refuses. This always holds for an attempt that is itself
            // answered.
            let was_serving = next_answer.is_some_and(|answer| answer.invoked_ns <= ended_ns);
            if was_serving && length_ns <= slow_ns {
                continue;
            }
            (total_ns, counted_until_ns) = (total_ns + length_ns, until_ns);
            if length_ns > longest_ns {
                longest_ns = length_ns;
                result.longest_began_ns = Some(invoked_ns);
                result.longest_never_ended = next_answer.is_none();
            }
        }
        let observed_ns = end_ns.saturating_sub(first_ns);
        result.longest_ms = longest_ns.div_ceil(NS_PER_MS);
        result.observed_ms = observed_ns / NS_PER_MS;
        result.available_ms = observed_ns.saturating_sub(total_ns) / NS_PER_MS;
        Some(result)
    }

    /// Returns the fraction of time without an outage, or `None` if no time was observed.
    pub(crate) fn available_fraction(self) -> Option<f64> {
        (self.observed_ms > 0).then(|| self.available_ms as f64 / self.observed_ms as f64)
    }

    /// Describes the longest outage, such as `16 200 ms from 5.1 s`.
    pub(super) fn describe_longest(self) -> String {
        let Some(began_ns) = self.longest_began_ns else { return "none".into() };
        let end = if self.longest_never_ended { " to the end" } else { "" };
        format!(
            "{} ms from {} s{end}",
            format_count(self.longest_ms),
            format_ms_as_seconds(began_ns / NS_PER_MS)
        )
    }

    /// Formats the time without an outage as a percentage, such as `41.0 %`.
    pub(super) fn available_percent(self) -> String {
        percent(self.available_ms, self.observed_ms)
    }
}

/// Returns when the client stopped waiting. If the file has only the line of an unknown outcome, the
/// next invocation after that line stands for its time.
fn waited_until_ns(history: &History, operation: &Operation) -> u64 {
    let estimate_ns = || {
        let line = operation.complete_line().filter(|line| *line > operation.invoke_line())?;
        let recorded = &history.unknown_completions;
        if matches!(history.moments, TimeMapping::Recorded)
            && let Ok(index) = recorded.binary_search_by_key(&line, |(line, _)| *line)
        {
            return Some(recorded[index].1);
        }
        let n_earlier = history.operations.partition_point(|it| it.invoke_line() < line);
        history.operations.get(n_earlier).map(|next| next.invoked_ns)
    };
    operation.returned_ns().or_else(estimate_ns).unwrap_or(0).max(operation.invoked_ns)
}

/// Returns a stand-in attempt just after each of the `answers` that is followed by a long gap, if an
/// earlier one of the `requests` hangs in that gap.
fn requests_hanging_after_answers<'a>(
    requests: &[&OperationTiming<'a>],
    answers: &[&OperationTiming<'a>],
    slow_ns: u64,
    health: &NodeHealth<'a>,
) -> Vec<OperationTiming<'a>> {
    let pending = PendingTimes::new(requests);
    let mut hanging = Vec::new();
    for (index, answer) in answers.iter().enumerate() {
        let next = answers.get(index + 1).copied();
        let overdue_ns = answer.ended_ns.saturating_add(slow_ns);
        if next.is_some_and(|next| next.ended_ns <= overdue_ns) {
            continue;
        }
        let hangs = pending.latest_end_ns(answer.ended_ns).is_some_and(|end| end > overdue_ns);
        if hangs && !health.has_node_kept_serving(Some(answer), next) {
            let time_ns = answer.ended_ns + 1;
            hanging.push(OperationTiming { invoked_ns: time_ns, ended_ns: time_ns, ..**answer });
        }
    }
    hanging
}

/// The time intervals during which each lock was held.
///
/// An acquire that fails in such an interval is contention, not an outage. Clients report both in
/// the same way, so only the history can tell them apart.
struct HeldLocks(BTreeMap<Option<KeyId>, Vec<(u64, u64)>>);

impl HeldLocks {
    /// Finds the intervals during which each lock was held, from the invocation of a successful
    /// acquire to the completion of that client's release, or else to the end of its lease.
    fn from_history(history: &History) -> HeldLocks {
        let mut held: BTreeMap<Option<KeyId>, Vec<(u64, u64)>> = BTreeMap::new();
        let settings = history.header.iter().flat_map(|it| {
            let parts = it.workload_parts().unwrap_or_default().iter().map(|part| &part.settings);
            parts.chain([&it.settings])
        });
        let lease_ms = settings.filter_map(|it| u64::try_from(it.lease_ms?).ok()).next();
        let lease_ns = lease_ms.unwrap_or(u64::MAX).saturating_mul(1_000_000);
        let mut holders: BTreeMap<(Option<KeyId>, u64), usize> = BTreeMap::new();
        for operation in &history.operations {
            let holder = (operation.key, operation.process);
            match (history.function(operation), operation.outcome) {
                ("acquire", Outcome::Ok) => {
                    let intervals = held.entry(operation.key).or_default();
                    holders.insert(holder, intervals.len());
                    intervals.push((
                        operation.invoked_ns,
                        operation.returned_ns().unwrap_or(u64::MAX).saturating_add(lease_ns),
                    ));
                }
                ("release", _) => {
                    if let Some((index, all)) = holders.remove(&holder).zip(held.get_mut(&holder.0))
                    {
                        all[index].1 = operation.returned_ns().unwrap_or(operation.invoked_ns);
                    }
                }
                _ => {}
            }
        }
        HeldLocks(held)
    }

    /// Returns whether `operation` tried to acquire a lock that was already held. An attempt that
    /// never reached the store does not count.
    fn is_contended_acquire(&self, history: &History, operation: &Operation) -> bool {
        if history.function(operation) != "acquire"
            || history.error_kind(operation) == Some("unreachable")
        {
            return false;
        }
        let intervals = self.0.get(&operation.key).map_or(&[][..], Vec::as_slice);
        let returned_ns = operation.returned_ns().unwrap_or(operation.invoked_ns);
        let n_begun = intervals.partition_point(|(began_ns, _)| *began_ns <= returned_ns);
        intervals[..n_begun].last().is_some_and(|(_, ended_ns)| *ended_ns >= operation.invoked_ns)
    }
}

#[cfg(test)]
mod tests;
