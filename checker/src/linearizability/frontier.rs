//! Checks any register, even with repeated values, in one sweep through time that tracks all
//! possible states.
//!
//! This is just-in-time linearization (Lowe, "Testing for Linearizability", CCPE 2017). Write
//! absorption, described below, is Squall's own addition.
//!
//! **The sweep.** Events are processed in time order, invocations first. A *configuration* is one
//! possible state: the register's value, which pending operations have taken effect, and which
//! pending reads have observed their value. An invocation only marks a read as satisfied if the
//! register holds its value. When x returns, every configuration in which x has not taken effect is
//! extended by all sequences of pending operations that end with x. If no configuration remains,
//! the history is not linearizable. Branching only at returns suffices: an operation delayed to the
//! next return that needs it stays within its interval and after all its predecessors.
//!
//! **Needed changes.** A sequence is tried only if each change in it is needed: it is x, or writes
//! a value that a pending read or compare-and-set still needs, or is a compare-and-set that
//! returns. Any other change can wait. The last change of one sequence can equally be the first of
//! a later one, and a write that precedes another write can go unobserved.
//!
//! **Absorption.** A write may take effect unobserved, directly before another write. A write that
//! returns has therefore taken effect either visibly, or hidden behind any visible write since its
//! invocation. `written_at` suffices to decide this, so configurations need not record hidden
//! writes. Both branches are kept while some operation still needs the value. A compare-and-set
//! absorbs nothing: only a write of the expected value fits directly before it.
//!
//! **Unneeded values.** Values that no pending or future operation reads or expects are
//! indistinguishable, and count as one value.
//!
//! **Dominance.** Take two configurations with the same value and the same compare-and-sets
//! applied. One dominates if it used no more writes, satisfied no fewer reads and was written no
//! earlier. The dominated configuration is dropped.
//!
//! **Indeterminate operations** never return, so they are never forced, and two with the same
//! effect differ only in their invocation. They are counted per class (write v; replace a by b) and
//! used earliest first, and never once their value is no longer needed. Pending writes of the same
//! value are used before them, earliest return first, which is no worse by an exchange argument.
//! Usage counts are compared only where a class ran out ([`search`]).
//!
//! Memory holds the current configurations and one step per operation. The problem is NP-complete
//! (Gibbons and Korach 1997), so a [`BudgetMeter`] bounds the work.

mod antichain;
mod comparison;
mod configuration;
mod counts;
mod register;
mod step;
mod sweep;
mod trail;
mod useful;

use self::comparison::DominanceStrictness;
use self::register::CompactRegisterEffect;
pub(super) use self::register::RegisterProblem;
pub(super) use self::register::SweepOperation;
use self::sweep::FrontierSweep;
use super::budget::{BudgetMeter, SearchCutoff};

/// Result of a frontier search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FrontierResult {
    /// Linearizable in this order of operation indices.
    Valid(Vec<u32>),
    /// Not linearizable. Holds the index in `RegisterProblem::items` of the first operation that
    /// could not be linearized.
    Invalid(usize),
    /// The search stopped before reaching a verdict.
    Unknown(FrontierProgress),
}

/// How far a linearizability search got before it ran out of budget or was cancelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FrontierProgress {
    pub(super) cutoff: SearchCutoff,
    /// Index of the operation whose return the search was processing. All operations that returned
    /// earlier are linearizable.
    pub(super) stopped_at: usize,
    /// The last point at which the search had narrowed down to a single possible state, as the
    /// index of the operation that had just returned. `None` if that never happened.
    pub(super) last_converged: Option<usize>,
    /// Number of pending operations, not counting indeterminate ones.
    pub(super) n_pending: usize,
    /// Number of indeterminate operations invoked so far.
    pub(super) n_indeterminate: usize,
}

/// Searches for a linearization of the register's operations, in one or more sweeps through time.
///
/// The first sweep takes a shortcut. If two search states differ only in how many indeterminate
/// operations they have used, it drops one of them. Any linearization that it finds is still valid.
///
/// A failure may be spurious, however. The state that was kept may have used up every indeterminate
/// "write 3", say, while the dropped state had one left. If a sweep ran out of operations in this
/// way, the search restarts and keeps more states ([`DominanceStrictness::tighten_after_failure`]).
/// A failure is final only if the shortcut cannot have caused it, or if a sweep fails too in which
/// indeterminate operations never run out ([`refute_by_relaxing`]).
pub(super) fn search(register: &RegisterProblem, meter: &BudgetMeter<'_>) -> FrontierResult {
    let mut comparison = DominanceStrictness::new(register.classes.len());
    let (mut last_failure, mut n_repeats) = (None, 0);
    loop {
        let (result, event, blocked) = run_sweep(register, meter, &comparison);
        let FrontierResult::Invalid(item) = result else { return result };
        if blocked.iter().all(|event| *event == 0) {
            return result;
        }
        n_repeats = if last_failure.replace(item) == Some(item) { n_repeats + 1 } else { 0 };
        if n_repeats == 1
            && let Some(refuted) = refute_by_relaxing(register, item, meter)
        {
            return refuted;
        }
        comparison.tighten_after_failure(event, &blocked);
    }
}

/// The work of one relaxed sweep is limited to this much for each event, plus [`RELAXED_WORK_MIN`].
const RELAXED_WORK_PER_EVENT: u64 = 200;
const RELAXED_WORK_MIN: u64 = 10_000;

/// Tries to refute the register with sweeps that allow more than the model does. In the first, each
/// indeterminate operation may take effect any number of times. The second counts only those that
/// write the value which `stuck_item` needs. Neither has to compare all the ways to use the others.
fn refute_by_relaxing(
    register: &RegisterProblem,
    stuck_item: usize,
    meter: &BudgetMeter<'_>,
) -> Option<FrontierResult> {
    let needed = match register.effects[stuck_item] {
        CompactRegisterEffect::Observed(value) | CompactRegisterEffect::Replaced(value, _) => {
            Some(value)
        }
        CompactRegisterEffect::ObservedOther(_) | CompactRegisterEffect::Wrote(_) => None,
    };
    let work = RELAXED_WORK_MIN + RELAXED_WORK_PER_EVENT * register.events.len() as u64;
    std::iter::once(None).chain(needed.map(Some)).find_map(|counted| {
        let classes = register.classes.iter().map(|it| it.effect.written_value() == counted);
        let relaxed = DominanceStrictness::from_counted_classes(classes.collect());
        let (result, ..) = meter.run_with_sub_budget(work, |it| run_sweep(register, it, &relaxed));
        matches!(result, FrontierResult::Invalid(_)).then_some(result)
    })
}

/// Runs one sweep through the history, with the smallest bitset type that fits all concurrent
/// operations.
///
/// Returns the result, the number of the last event processed, and for each class of indeterminate
/// operations the event at which it last ran out (0 if it never did).
fn run_sweep(
    register: &RegisterProblem,
    meter: &BudgetMeter<'_>,
    strictness: &DominanceStrictness,
) -> (FrontierResult, u32, Vec<u32>) {
    let strictness = strictness.clone();
    match register.max_concurrency {
        0..=64 => FrontierSweep::<[u64; 1]>::new(register, meter, strictness).run(),
        65..=128 => FrontierSweep::<[u64; 2]>::new(register, meter, strictness).run(),
        129..=512 => FrontierSweep::<[u64; 8]>::new(register, meter, strictness).run(),
        _ => FrontierSweep::<Box<[u64]>>::new(register, meter, strictness).run(),
    }
}
