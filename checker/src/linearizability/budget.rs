//! Limits the work spent on a key. Work is counted, never timed, so a history gets the same verdict
//! on every machine.

use std::cell::Cell;

/// Limits on the work and memory of one linearizability search. The search counts its own steps and
/// bytes instead of measuring time, so it stops at the same point on every run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Maximum number of configurations to visit. About two million per second is typical.
    pub configurations: u64,
    /// Maximum bytes held for configurations, states and the paths that led to them.
    pub bytes: u64,
}

impl Default for Budget {
    /// Allows about a minute of work and 1 GiB of memory.
    fn default() -> Budget {
        Budget { configurations: 100_000_000, bytes: 1 << 30 }
    }
}

/// Reason why a search stopped without a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchCutoff {
    /// The search visited the maximum number of configurations. Holds that limit,
    /// [`Budget::configurations`].
    Configurations(u64),
    /// The search reached this value of [`Budget::bytes`].
    Bytes(u64),
    /// The caller cancelled the search through its [`SearchStopCallback`]. Unlike the other
    /// reasons, this one depends on timing.
    Stopped,
}

impl std::fmt::Display for SearchCutoff {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            SearchCutoff::Configurations(count) => {
                write!(f, "the search reached its limit of {count} configurations (search states)")
            }
            SearchCutoff::Bytes(bytes) => {
                write!(f, "the search reached its memory limit of {bytes} bytes")
            }
            SearchCutoff::Stopped => f.write_str("the check was stopped"),
        }
    }
}

/// Callback that a search polls; returning true cancels the search.
pub type SearchStopCallback<'a> = &'a (dyn Fn() -> bool + Sync);

/// Tracks how much of a budget a search has used.
#[derive(Clone)]
pub(super) struct BudgetMeter<'a> {
    budget: Budget,
    spent: Cell<u64>,
    /// Bytes already in use for the whole duration of the search.
    reserved_bytes: u64,
    stop: Option<SearchStopCallback<'a>>,
}

/// Units of work between two polls of the stop callback: about a millisecond.
const UNITS_PER_POLL: u64 = 1_024;

/// Minimum search budget for shrinking a counterexample, in configurations: about half a second.
const SHRINK_CONFIGURATIONS_MIN: u64 = 1_000_000;

/// Number of comparisons that cost as much as visiting one configuration.
const COMPARISONS_PER_UNIT: u64 = 64;

impl<'a> BudgetMeter<'a> {
    pub(super) fn new(budget: Budget, stop: Option<SearchStopCallback<'a>>) -> BudgetMeter<'a> {
        BudgetMeter::with_reserved_bytes(budget, stop, 0)
    }

    /// Creates a meter with `reserved_bytes` of the memory budget already used up.
    pub(super) fn with_reserved_bytes(
        budget: Budget,
        stop: Option<SearchStopCallback<'a>>,
        reserved_bytes: u64,
    ) -> BudgetMeter<'a> {
        BudgetMeter { budget, spent: Cell::new(0), reserved_bytes, stop }
    }

    /// Returns a new meter with nothing spent. It has the same budget as this one, but allows no
    /// more than `max_configurations` search configurations.
    pub(super) fn new_capped_meter(&self, max_configurations: u64) -> BudgetMeter<'a> {
        let budget = Budget {
            configurations: self.budget.configurations.min(max_configurations),
            ..self.budget
        };
        BudgetMeter::with_reserved_bytes(budget, self.stop, self.reserved_bytes)
    }

    /// Returns a new meter whose budget is what this meter has left, but no more than
    /// `max_configurations` search configurations.
    pub(super) fn new_sub_meter(&self, max_configurations: u64) -> BudgetMeter<'a> {
        self.new_capped_meter(self.remaining().min(max_configurations))
    }

    /// Returns a new meter for shrinking a counterexample. Its budget is a tenth of the work spent
    /// so far, plus about half a second's worth.
    pub(super) fn new_meter_for_shrinking(&self) -> BudgetMeter<'a> {
        let budget = Budget {
            configurations: self.spent.get() / 10 + SHRINK_CONFIGURATIONS_MIN,
            ..self.budget
        };
        BudgetMeter::with_reserved_bytes(budget, self.stop, self.reserved_bytes)
    }

    /// Returns the number of configurations that may still be visited.
    pub(super) fn remaining(&self) -> u64 {
        self.budget.configurations.saturating_sub(self.spent.get())
    }

    /// Runs `work` with at most `max_configurations` of the remaining budget, and charges its usage
    /// to this meter.
    pub(super) fn run_with_sub_budget<R>(
        &self,
        max_configurations: u64,
        work: impl FnOnce(&BudgetMeter<'a>) -> R,
    ) -> R {
        let sub_meter = self.new_sub_meter(max_configurations);
        let result = work(&sub_meter);
        self.charge_without_limit_check(sub_meter.spent.get());
        result
    }

    /// Adds work done under another meter, without checking the limit.
    pub(super) fn charge_without_limit_check(&self, configurations: u64) {
        self.spent.set(self.spent.get().saturating_add(configurations));
    }

    /// Charges the budget for one step of the search, in which it visited a configuration and made
    /// `n_comparisons` comparisons. Fails if the budget is exhausted or the search is cancelled.
    pub(super) fn charge_search_step(&self, n_comparisons: u64) -> Result<(), SearchCutoff> {
        let before = self.spent.get();
        let spent = before.saturating_add(1 + n_comparisons / COMPARISONS_PER_UNIT);
        self.spent.set(spent);
        if spent > self.budget.configurations {
            return Err(SearchCutoff::Configurations(self.budget.configurations));
        }
        if before / UNITS_PER_POLL != spent / UNITS_PER_POLL && self.stop.is_some_and(|stop| stop())
        {
            return Err(SearchCutoff::Stopped);
        }
        Ok(())
    }

    /// Fails if `bytes` plus the reserved bytes exceed the memory budget.
    pub(super) fn check_memory(&self, bytes: usize) -> Result<(), SearchCutoff> {
        if (bytes as u64).saturating_add(self.reserved_bytes) > self.budget.bytes {
            return Err(SearchCutoff::Bytes(self.budget.bytes));
        }
        Ok(())
    }
}
