//! Indexes operations to answer two availability queries: the time to the first success after a
//! given time, and the success ratio within an interval.

use std::collections::BTreeMap;

use serde::Serialize;
use squall_checker::history::operation::{Operation, Outcome};
use squall_checker::sorting::LightSort as _;

/// Operations sorted by invocation time, with precomputed totals. A binary search then gives the
/// success ratio of any interval, or the first success after any time.
#[derive(Debug, Default)]
struct SuccessSeries {
    /// Invocation times, in ascending order.
    invoked_ns: Vec<u64>,
    /// Number of successes before each index; has one more entry than `invoked_ns`.
    ok_before: Vec<u64>,
    /// Element `i` is the earliest completion time among the successful operations with index `i`
    /// or higher.
    earliest_success_ns: Vec<u64>,
}

impl SuccessSeries {
    /// Builds the series from `operations`, which must be sorted by invocation time.
    fn from_operations<'a>(operations: impl IntoIterator<Item = &'a Operation>) -> SuccessSeries {
        let mut series = SuccessSeries { ok_before: vec![0], ..SuccessSeries::default() };
        let mut ok = 0;
        for operation in operations {
            let returned_ns = operation.returned_ns().filter(|_| operation.outcome == Outcome::Ok);
            ok += u64::from(returned_ns.is_some());
            series.invoked_ns.push(operation.invoked_ns);
            series.ok_before.push(ok);
            series.earliest_success_ns.push(returned_ns.unwrap_or(u64::MAX));
        }
        let mut earliest = u64::MAX;
        for returned_ns in series.earliest_success_ns.iter_mut().rev() {
            earliest = earliest.min(*returned_ns);
            *returned_ns = earliest;
        }
        series
    }

    fn first_index_at_or_after(&self, time_ns: u64) -> usize {
        self.invoked_ns.partition_point(|invoked_ns| *invoked_ns < time_ns)
    }

    fn success_ratio_between(&self, from_ns: u64, to_ns: u64) -> SuccessRatio {
        let from = self.first_index_at_or_after(from_ns);
        let to = self.first_index_at_or_after(to_ns).max(from);
        SuccessRatio {
            ok: self.ok_before[to] - self.ok_before[from],
            attempted: (to - from) as u64,
        }
    }

    fn time_to_first_success(&self, from_ns: u64) -> TimeToFirstSuccess {
        match self.earliest_success_ns.get(self.first_index_at_or_after(from_ns)) {
            None => TimeToFirstSuccess::NothingTried,
            Some(&u64::MAX) => TimeToFirstSuccess::Never,
            Some(returned_ns) => {
                TimeToFirstSuccess::AfterMs(returned_ns.saturating_sub(from_ns).div_ceil(1_000_000))
            }
        }
    }
}

/// The number of successful operations out of those attempted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub(crate) struct SuccessRatio {
    /// Number of successful operations.
    pub ok: u64,
    /// Number of operations invoked.
    pub attempted: u64,
}

/// Delay from a given time until an operation invoked after that time first succeeds. Variants are
/// ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum TimeToFirstSuccess {
    /// No operation was invoked.
    NothingTried,
    /// The delay in milliseconds, rounded up.
    AfterMs(u64),
    /// Operations were invoked, but none succeeded before the end of the history.
    Never,
}

/// Index of a history's successful operations, both overall and per client.
#[derive(Debug)]
pub(super) struct SuccessIndex {
    all: SuccessSeries,
    by_client: BTreeMap<u64, SuccessSeries>,
}

impl SuccessIndex {
    /// Indexes `operations`, both overall and per client. `client_of` maps a process to its client;
    /// a process without one counts only in the overall figures.
    pub(super) fn new(
        operations: &[Operation],
        client_of: impl Fn(u64) -> Option<u64>,
    ) -> SuccessIndex {
        let mut by_invocation: Vec<&Operation> = operations.iter().collect();
        by_invocation.light_sort_by_key(|operation| operation.invoked_ns);
        let mut grouped: BTreeMap<u64, Vec<&Operation>> = BTreeMap::new();
        for operation in &by_invocation {
            if let Some(client) = client_of(operation.process) {
                grouped.entry(client).or_default().push(operation);
            }
        }
        let by_client = grouped
            .into_iter()
            .map(|(client, operations)| (client, SuccessSeries::from_operations(operations)))
            .collect();
        SuccessIndex { all: SuccessSeries::from_operations(by_invocation), by_client }
    }

    /// Returns the success ratio of the operations invoked in `from_ns..to_ns`.
    pub(super) fn success_ratio(&self, from_ns: u64, to_ns: u64) -> SuccessRatio {
        self.all.success_ratio_between(from_ns, to_ns)
    }

    /// Returns the time from `from_ns` until the first successful operation of any client.
    pub(super) fn time_to_first_success(&self, from_ns: u64) -> TimeToFirstSuccess {
        self.all.time_to_first_success(from_ns)
    }

    /// Returns the time from `from_ns` until every client has had a successful operation. Returns
    /// [`TimeToFirstSuccess::NothingTried`] if the history does not identify clients.
    pub(super) fn time_until_all_clients_succeed(&self, from_ns: u64) -> TimeToFirstSuccess {
        self.by_client
            .values()
            .map(|series| series.time_to_first_success(from_ns))
            .max()
            .unwrap_or(TimeToFirstSuccess::NothingTried)
    }
}
