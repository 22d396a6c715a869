//! How much work a key may cost: counted, never timed, so that the same history ends in the same
//! verdict on every machine.

use std::cell::Cell;

/// The most that a search may cost for one key or object, whatever its model. Both are counted
/// inside the search, so the same history always ends at the same place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Configurations looked at; two million a second is usual.
    pub configurations: u64,
    /// Bytes of configurations, of states and of the way that led to them.
    pub bytes: u64,
}

impl Default for Budget {
    /// About a minute, and 1 GiB.
    fn default() -> Budget {
        Budget { configurations: 100_000_000, bytes: 1 << 30 }
    }
}

/// Why a search ended without an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// [`Budget::configurations`].
    Configurations(u64),
    /// [`Budget::bytes`].
    Bytes(u64),
    /// The caller's [`Stop`]: what is said then depends on the machine.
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

/// Asks the caller whether to stop: true means yes.
pub type Stop<'a> = &'a (dyn Fn() -> bool + Sync);

/// What is left of a budget.
#[derive(Clone)]
pub(super) struct Meter<'a> {
    budget: Budget,
    spent: Cell<u64>,
    /// Bytes that are taken as long as the search runs.
    kept: u64,
    stop: Option<Stop<'a>>,
}

/// Units of work between two questions to the caller: about a millisecond.
const UNITS_PER_STOP: u64 = 1_024;

/// Configurations that take about half a second.
const HALF_A_SECOND: u64 = 1_000_000;

/// Comparisons that cost as much as looking at one configuration.
const COMPARISONS_PER_UNIT: u64 = 64;

impl<'a> Meter<'a> {
    pub(super) fn of(budget: Budget, stop: Option<Stop<'a>>) -> Meter<'a> {
        Meter::keeping(budget, stop, 0)
    }

    /// A meter of somebody who holds so many bytes already.
    pub(super) fn keeping(budget: Budget, stop: Option<Stop<'a>>, kept: u64) -> Meter<'a> {
        Meter { budget, spent: Cell::new(0), kept, stop }
    }

    /// Another meter of the same caller with at most this many configurations.
    pub(super) fn at_most(&self, configurations: u64) -> Meter<'a> {
        let budget = Budget {
            configurations: self.budget.configurations.min(configurations),
            ..self.budget
        };
        Meter::keeping(budget, self.stop, self.kept)
    }

    /// Another meter of the same caller with at most this many of the configurations that are left
    /// here.
    pub(super) fn part(&self, configurations: u64) -> Meter<'a> {
        self.at_most(self.left().min(configurations))
    }

    /// A meter for making small what this one's work has found: a tenth of that work, and half a
    /// second.
    pub(super) fn for_shrinking(&self) -> Meter<'a> {
        let budget =
            Budget { configurations: self.spent.get() / 10 + HALF_A_SECOND, ..self.budget };
        Meter::keeping(budget, self.stop, self.kept)
    }

    /// Configurations that may still be looked at.
    pub(super) fn left(&self) -> u64 {
        self.budget.configurations.saturating_sub(self.spent.get())
    }

    /// Lets `work` have at most so many of the configurations that are left, and takes what it
    /// spends.
    pub(super) fn lend<R>(&self, configurations: u64, work: impl FnOnce(&Meter<'a>) -> R) -> R {
        let lent = self.part(configurations);
        let done = work(&lent);
        self.take(lent.spent.get());
        done
    }

    /// Takes work done elsewhere into account.
    pub(super) fn take(&self, configurations: u64) {
        self.spent.set(self.spent.get().saturating_add(configurations));
    }

    /// One configuration was looked at, and compared with others.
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

    /// So many bytes are in use now.
    pub(super) fn hold(&self, bytes: usize) -> Result<(), Ended> {
        if (bytes as u64).saturating_add(self.kept) > self.budget.bytes {
            return Err(Ended::Bytes(self.budget.bytes));
        }
        Ok(())
    }
}
