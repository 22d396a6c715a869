//! Limits the work spent on a key. Work is counted, never timed, so a history gets the same verdict
//! on every machine.

use std::cell::Cell;

/// Resource limits of the search of one key or object, for any model. The search counts both
/// itself, so it stops at the same point on every run.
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
pub enum Ended {
    /// The search reached this value of [`Budget::configurations`].
    Configurations(u64),
    /// The search reached this value of [`Budget::bytes`].
    Bytes(u64),
    /// The caller's [`SearchStopCallback`] cancelled the search, so the result depends on the
    /// machine.
    Stopped,
}

impl std::fmt::Display for Ended {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Ended::Configurations(count) => {
                write!(f, "the search reached its limit of {count} configurations (search states)")
            }
            Ended::Bytes(bytes) => {
                write!(f, "the search reached its memory limit of {bytes} bytes")
            }
            Ended::Stopped => f.write_str("the check was stopped"),
        }
    }
}

/// Callback that a search polls; returning true cancels the search.
pub type Stop<'a> = &'a (dyn Fn() -> bool + Sync);

/// Tracks how much of a budget a search has used.
#[derive(Clone)]
pub(super) struct Meter<'a> {
    budget: Budget,
    spent: Cell<u64>,
    /// Bytes already in use for the whole duration of the search.
    kept: u64,
    stop: Option<Stop<'a>>,
}

/// Units of work between two polls of the stop callback: about a millisecond.
const UNITS_PER_STOP: u64 = 1_024;

/// Number of configurations that a search visits in about half a second.
const HALF_A_SECOND: u64 = 1_000_000;

/// Number of comparisons that cost as much as visiting one configuration.
const COMPARISONS_PER_UNIT: u64 = 64;

impl<'a> Meter<'a> {
    pub(super) fn of(budget: Budget, stop: Option<Stop<'a>>) -> Meter<'a> {
        Meter::keeping(budget, stop, 0)
    }

    /// Creates a meter for a caller that already holds `reserved_bytes` of the memory budget.
    pub(super) fn keeping(budget: Budget, stop: Option<Stop<'a>>, kept: u64) -> Meter<'a> {
        Meter { budget, spent: Cell::new(0), kept, stop }
    }

    /// Returns a fresh meter whose limit is capped at `configurations`.
    pub(super) fn at_most(&self, configurations: u64) -> Meter<'a> {
        let budget = Budget {
            configurations: self.budget.configurations.min(configurations),
            ..self.budget
        };
        Meter::keeping(budget, self.stop, self.kept)
    }

    /// Returns a fresh meter for at most `configurations` of this meter's remaining budget.
    pub(super) fn part(&self, configurations: u64) -> Meter<'a> {
        self.at_most(self.left().min(configurations))
    }

    /// Returns a meter for shrinking a counterexample: a tenth of the work spent so far, plus half
    /// a second.
    pub(super) fn for_shrinking(&self) -> Meter<'a> {
        let budget =
            Budget { configurations: self.spent.get() / 10 + HALF_A_SECOND, ..self.budget };
        Meter::keeping(budget, self.stop, self.kept)
    }

    /// Returns the number of configurations that may still be visited.
    pub(super) fn left(&self) -> u64 {
        self.budget.configurations.saturating_sub(self.spent.get())
    }

    /// Runs `work` with at most `configurations` of the remaining budget, and charges its usage to
    /// this meter.
    pub(super) fn lend<R>(&self, configurations: u64, work: impl FnOnce(&Meter<'a>) -> R) -> R {
        let lent = self.part(configurations);
        let done = work(&lent);
        self.take(lent.spent.get());
        done
    }

    /// Adds work done under another meter, without checking the limit.
    pub(super) fn take(&self, configurations: u64) {
        self.spent.set(self.spent.get().saturating_add(configurations));
    }

    /// Counts one visited configuration and its `comparisons`. Fails if the budget is exhausted or
    /// the search is cancelled.
    pub(super) fn spend(&self, comparisons: u64) -> Result<(), Ended> {
        let before = self.spent.get();
        let spent = before.saturating_add(1 + comparisons / COMPARISONS_PER_UNIT);
        self.spent.set(spent);
        if spent > self.budget.configurations {
            return Err(Ended::Configurations(self.budget.configurations));
        }
        if before / UNITS_PER_STOP != spent / UNITS_PER_STOP && self.stop.is_some_and(|stop| stop())
        {
            return Err(Ended::Stopped);
        }
        Ok(())
    }

    /// Fails if `bytes` plus the reserved bytes exceed the memory budget.
    pub(super) fn hold(&self, bytes: usize) -> Result<(), Ended> {
        if (bytes as u64).saturating_add(self.kept) > self.budget.bytes {
            return Err(Ended::Bytes(self.budget.bytes));
        }
        Ok(())
    }
}
