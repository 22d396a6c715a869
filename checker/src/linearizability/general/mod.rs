//! Checks linearizability against any [`Model`]. The history is split into objects, and each is
//! checked by a specialised algorithm if there is one, or else by the general search.
//!
//! | model | first | then |
//! |---|---|---|
//! | queue | `aspects` (in `fast_queue`): values enqueued once, O(n log n) | `queue_search`; then search |
//! | set | `chain`: grow-only, read in full; linear in the size of the reads | search, per element if nothing reads the full set |
//! | counter | `bounds` (in `fast_counter`): refutes only | `sums`: only added to; then search |
//! | mutex | – | search, which never branches |
//! | kv | `texts`: written, appended to and read; about linear | search |
//! | register, cas-register, any other | – | search |
//!
//! The result names the deciding algorithm. Fast algorithms are not trusted: an order is replayed,
//! and a refutation is confirmed by searching the few operations it cites. If that fails, the
//! general search decides.
//!
//! An indeterminate operation may take effect at any time after its invocation, or never. A
//! definite failure had no effect, and is ignored unless the model interprets it
//! ([`Model::failed`]).

pub mod verify;

mod chain;
mod claim;
mod elements;
mod external;
mod fast;
mod fast_counter;
mod fast_queue;
pub(crate) mod invariant;
mod joint;
mod parts;
mod pending;
mod problem;
mod proof;
mod queue_search;
mod refutation;
mod search;
mod sets;
mod space;
mod store;
mod sums;
#[cfg(test)]
mod tests;
mod texts;

pub use self::claim::ViolationClaim;
pub(crate) use self::external::{
    ALGORITHM as EXTERNAL_ALGORITHM, ExternalCounterexample, check_external,
    search_joint_order_externally,
};
pub(crate) use self::joint::{JointOrder, search_joint_order};
pub(super) use self::problem::to_model_op;
pub use self::proof::ModelProof;
pub(super) use self::proof::extend_counterexample_for_increment_results;
pub(super) use self::proof::verify_violation;
pub use self::refutation::{CounterexampleConfirmation, Refutation};
pub(super) use self::store::check_kv;
pub use super::Options;
use super::scheduler::check_with_growing_budgets;

use rustc_hash::FxHashSet;

use self::fast::{FastAlgorithm, FastResult};
use self::parts::IndependentSubhistory;
use self::problem::SearchProblem;
use self::search::{SearchOutcome, SearchProgress, search};
use crate::escape::printable;
use crate::history::History;
use crate::history::interval::NEVER;
use crate::history::operation::KeyId;
use crate::linearizability::budget::{Budget, BudgetMeter, SearchCutoff};
pub use crate::model::ModelChoice;
use crate::model::{
    CasRegisterModel, CounterModel, Model, ModelValue, MutexModel, QueueModel, RegisterModel,
};
use crate::verdict::Verdict;

/// Result of checking one object against a model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModelResult {
    /// The key of the checked object, or `None` if its operations have no key. If the object spans
    /// several keys, this is the first.
    pub key: Option<KeyId>,
    /// The object's name for reports, not yet escaped. Examples are `a, b` for an object that spans
    /// two keys, and `a/5` for element 5 of set `a`.
    pub name: String,
    /// The operations on this object, including failed ones, as indices into
    /// [`History::operations`].
    pub places: Vec<u32>,
    /// Name of the algorithm that decided the verdict: `aspects` (queues), `chain` (sets), `bounds`
    /// (counters), `texts` (string appends), `search` (any model), or `invariant` (models that need
    /// no order).
    pub algorithm: &'static str,
    /// The verdict, with a linearization or a counterexample as evidence.
    pub answer: ModelVerdict,
}

/// The verdict on one object, with its evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ModelVerdict {
    /// The object is linearizable. Holds a verified linearization, as indices into
    /// [`History::operations`]; empty if the model checks only an invariant.
    Valid(Vec<usize>),
    /// Not linearizable, or an [invariant](crate::invariants) is violated.
    Invalid(Box<Refutation>),
    /// The check reached no verdict.
    Unknown(InconclusiveSearch),
}

impl ModelVerdict {
    /// Returns the verdict without its evidence.
    pub fn verdict(&self) -> Verdict {
        match self {
            ModelVerdict::Valid(_) => Verdict::Valid,
            ModelVerdict::Invalid(_) => Verdict::Invalid,
            ModelVerdict::Unknown(_) => Verdict::Unknown,
        }
    }
}

/// Details of a linearizability check that reached no verdict: why it stopped, and how far it got.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InconclusiveSearch {
    /// Why the search stopped, in lower case, without a full stop.
    pub reason: String,
    /// The resource limit at which the search gave up, if that is why the object is undecided.
    pub end: Option<SearchCutoff>,
    /// A valid order for the part of the history before `proved_ns`, as operation indices.
    pub prefix: Vec<usize>,
    /// The time up to which the search proved the history linearizable before it gave up.
    pub proved_ns: u64,
    /// Where the search got stuck, as an operation index and a time. The operation is the first
    /// that could not be linearized; it returned at `proved_ns`. The time is when the oldest
    /// operation still pending then was invoked.
    pub window: Option<(usize, u64)>,
    /// Maximum number of concurrent operations, not counting indeterminate ones.
    pub concurrency: usize,
    /// Number of operations with an unknown outcome, not counting those that the model ignores.
    pub unknown: usize,
}

/// Checks every object of a history, in the order of their first operations.
pub fn check_model(
    history: &History,
    choice: ModelChoice,
    options: &Options<'_>,
) -> Vec<ModelResult> {
    let aspects =
        FastAlgorithm { name: "aspects", decide: |problem, _| fast_queue::check_queue(problem) };
    let bounds = FastAlgorithm {
        name: "bounds",
        decide: |problem, _| fast_counter::check_counter_read_bounds(problem),
    };
    let departures = FastAlgorithm { name: "search", decide: queue_search::search_queue };
    let sums = FastAlgorithm { name: "search", decide: sums::check_counter_by_beam_search };
    match choice {
        ModelChoice::Register => split_and_check(history, &RegisterModel, &[], options),
        ModelChoice::CasRegister => split_and_check(history, &CasRegisterModel, &[], options),
        ModelChoice::Kv => store::check_with_kv_model(history, options),
        ModelChoice::Counter => split_and_check(history, &CounterModel, &[bounds, sums], options),
        ModelChoice::Set => sets::check_sets(history, options),
        ModelChoice::Queue => {
            split_and_check(history, &QueueModel, &[aspects, departures], options)
        }
        ModelChoice::Mutex => split_and_check(history, &MutexModel, &[], options),
        invariant => invariant::check(history, invariant, options),
    }
}

/// Checks every object of a history against a custom model, using the general search.
pub fn check_custom_model<M: Model<Op: Send + Sync> + Sync>(
    history: &History,
    model: &M,
    options: &Options<'_>,
) -> Vec<ModelResult> {
    split_and_check(history, model, &[], options)
}

fn split_and_check<M: Model<Op: Send + Sync> + Sync>(
    history: &History,
    model: &M,
    fast_algorithms: &[FastAlgorithm<M::Op>],
    options: &Options<'_>,
) -> Vec<ModelResult> {
    let parts = parts::split(history, model);
    let check_one = |part: &IndependentSubhistory<M::Op>, options: &Options<'_>| {
        check_object(history, model, part, fast_algorithms, options, 0)
    };
    check_with_growing_budgets(&parts, options, estimate_check_cost, check_one, search_cutoff)
}

fn estimate_check_cost<Op>(object: &IndependentSubhistory<Op>) -> u64 {
    object.items.len() as u64
}

/// Returns the limit that left the object undecided, if any.
fn search_cutoff(result: &ModelResult, _: &Budget) -> Option<SearchCutoff> {
    match &result.answer {
        ModelVerdict::Unknown(undecided) => undecided.end,
        _ => None,
    }
}

/// Checks the linearizability of one object, such as one queue. `reserved_bytes` of the memory
/// budget count as already used.
fn check_object<M: Model>(
    history: &History,
    model: &M,
    object: &IndependentSubhistory<M::Op>,
    fast_algorithms: &[FastAlgorithm<M::Op>],
    options: &Options<'_>,
    reserved_bytes: u64,
) -> ModelResult {
    let (key, name, indices) = (object.key, object.name.clone(), object.indices.clone());
    let (algorithm, answer) = decide_object(
        history,
        model,
        object,
        fast_algorithms,
        &BudgetMeter::with_reserved_bytes(options.budget, options.stop, reserved_bytes),
    );
    let result = ModelResult { key, name, places: indices, algorithm, answer };
    #[cfg(test)]
    tests::verification::assert_proof_holds(history, model, &result);
    result
}

/// Maximum characters of a function name quoted in an unknown verdict's reason.
const FUNCTION_CHARS_MAX: usize = 40;

fn decide_object<M: Model>(
    history: &History,
    model: &M,
    part: &IndependentSubhistory<M::Op>,
    fast_algorithms: &[FastAlgorithm<M::Op>],
    meter: &BudgetMeter<'_>,
) -> (&'static str, ModelVerdict) {
    let problem = SearchProblem::new(&part.items);
    let check = SingleObjectChecker { history, model, indices: &part.indices, problem: &problem };
    if let Some(unsupported) = part.unsupported {
        let line = history.operations[unsupported as usize].invoke_line();
        let f = printable(
            history.function(&history.operations[unsupported as usize]),
            FUNCTION_CHARS_MAX,
        );
        let reason = format!(
            "`{f}` on line {line} is not an operation of a {}: the model does not support its \
             name or its value",
            model.name()
        );
        return ("search", check.unknown_verdict(reason, None, SearchProgress::default()));
    }
    if let Err(cutoff) = meter.check_memory(0) {
        return (
            "search",
            check.unknown_verdict(cutoff.to_string(), Some(cutoff), SearchProgress::default()),
        );
    }
    for algorithm in fast_algorithms {
        if let Some(answer) = check.try_fast_algorithm(algorithm, meter) {
            return (algorithm.name, answer);
        }
    }
    ("search", check.run_search(meter))
}

struct SingleObjectChecker<'a, M: Model> {
    history: &'a History,
    model: &'a M,
    indices: &'a [u32],
    problem: &'a SearchProblem<M::Op>,
}

/// The shortest prefix of a history that is not linearizable, as found by a model-specific
/// algorithm.
struct RefutedPrefix {
    /// A linearization of the operations that returned before the failing operation.
    linearized: Vec<u32>,
    /// Index of the first operation at whose return the history is no longer linearizable.
    failing_op: u32,
    /// The operations of the counterexample, as indices into the complete `SearchProblem`.
    items: Vec<u32>,
    values: Vec<ModelValue>,
}

/// Maximum number of operations for which a non-linearizable history is bisected to find its
/// shortest non-linearizable prefix. Bisection checks the history about twenty times.
const BISECT_OPERATIONS_MAX: usize = 1 << 18;

impl<M: Model> SingleObjectChecker<'_, M> {
    fn try_fast_algorithm(
        &self,
        algorithm: &FastAlgorithm<M::Op>,
        meter: &BudgetMeter<'_>,
    ) -> Option<ModelVerdict> {
        let (items, values) = match (algorithm.decide)(self.problem, meter) {
            FastResult::Unknown => return None,
            FastResult::Order(order) => return self.verify_order(&order),
            FastResult::Refuted { items, values } => (items, values),
        };
        let required =
            items.iter().filter(|&&item| self.problem.items[item as usize].must_take_effect());
        let stuck =
            *required.max_by_key(|&&item| (self.problem.items[item as usize].returned_ns, item))?;
        if self.problem.items.len() <= BISECT_OPERATIONS_MAX
            && let Some(cut) = self.shortest_nonlinearizable_prefix(algorithm, stuck, meter)
        {
            let witness = Some((&cut.items[..], &cut.values[..]));
            let refutation = refutation::build_minimal_counterexample(
                self.model,
                self.problem,
                cut.linearized,
                cut.failing_op,
                witness,
                meter,
            )?;
            return Some(ModelVerdict::Invalid(Box::new(refutation)));
        }
        let refutation = refutation::build_minimal_counterexample(
            self.model,
            self.problem,
            Vec::new(),
            stuck,
            Some((&items, &values)),
            meter,
        )?;
        Some(ModelVerdict::Invalid(Box::new(refutation)))
    }

    /// Finds the shortest prefix of the history that `algorithm` rejects. The history must be known
    /// to be non-linearizable by the time `known_failing_op` returns.
    ///
    /// Binary search works because a non-linearizable history stays so when it is extended.
    fn shortest_nonlinearizable_prefix(
        &self,
        algorithm: &FastAlgorithm<M::Op>,
        known_failing_op: u32,
        meter: &BudgetMeter<'_>,
    ) -> Option<RefutedPrefix> {
        let returns = refutation::completed_operations_by_return_time(self.problem);
        let cut = |count: usize| self.problem.prefix_until_return_of(returns[count]);
        let mut refuted = returns.iter().position(|&item| item == known_failing_op)?;
        let (mut low, mut allowed) = (0, None);
        let mut is_first = true;
        while low < refuted {
            // There is usually a single violation, so first try the prefix just before it.
            let half = low + (refuted - low) / 2;
            let middle = if std::mem::take(&mut is_first) { refuted - 1 } else { half };
            let cut = cut(middle);
            match (algorithm.decide)(&cut, meter) {
                FastResult::Refuted { .. } => refuted = middle,
                FastResult::Order(order) => {
                    low = middle + 1;
                    allowed = Some((cut, order));
                }
                // Treat an undecided prefix as valid, so that the result is a prefix that this
                // algorithm refutes.
                FastResult::Unknown => low = middle + 1,
            }
        }
        let known_failing_op = *returns.get(refuted)?;
        let cut = cut(refuted);
        let FastResult::Refuted { items, values } = (algorithm.decide)(&cut, meter) else {
            return None;
        };
        // A prefix numbers its items separately, so map them back.
        let number_of = |cut: &SearchProblem<M::Op>, item: u32| {
            let of = cut.items[item as usize];
            let key = |item: &problem::SearchOperation| (item.invoked_ns, item.index);
            self.problem.items.binary_search_by_key(&key(&of), key).ok().map(|number| number as u32)
        };
        let prefix = allowed.into_iter().flat_map(|(cut, order)| {
            let numbers: Vec<u32> =
                order.into_iter().filter_map(|item| number_of(&cut, item)).collect();
            numbers
        });
        let items = items.into_iter().filter_map(|item| number_of(&cut, item)).collect();
        Some(RefutedPrefix {
            linearized: prefix.collect(),
            failing_op: known_failing_op,
            items,
            values,
        })
    }

    fn run_search(&self, meter: &BudgetMeter<'_>) -> ModelVerdict {
        match search(self.model, self.problem, 1, meter) {
            SearchOutcome::Linearizable(order) => self.verify_order(&order).unwrap_or_else(|| {
                let reason = "the order that the search found cannot be replayed: the model is not deterministic";
                self.unknown_verdict(reason.into(), None, SearchProgress::default())
            }),
            SearchOutcome::NotLinearizable(progress) => {
                let first = progress
                    .next_due
                    .expect("a failed search has a required operation left");
                match refutation::build_minimal_counterexample(
                    self.model, self.problem, progress.order, first, None, meter
                ) {
                    Some(refutation) => ModelVerdict::Invalid(Box::new(refutation)),
                    None => self.unknown_verdict(
                        "two searches gave different results because of a hash collision".into(),
                        None, SearchProgress::default()
                    ),
                }
            }
            SearchOutcome::Unknown(cutoff, progress) =>
                self.unknown_verdict(cutoff.to_string(), Some(cutoff), progress),
        }
    }

    fn verify_order(&self, order: &[u32]) -> Option<ModelVerdict> {
        let order: Vec<usize> = order.iter().map(|&item| self.history_index_of(item)).collect();
        verify::verify_order(self.history, self.model, self.indices, &order).ok()?;
        Some(ModelVerdict::Valid(order))
    }

    fn unknown_verdict(
        &self,
        reason: String,
        cutoff: Option<SearchCutoff>,
        progress: SearchProgress,
    ) -> ModelVerdict {
        let items = &self.problem.items;
        let first = progress.next_due.map(|first| items[first as usize].returned_ns);
        ModelVerdict::Unknown(InconclusiveSearch {
            reason,
            end: cutoff,
            prefix: progress.order.iter().map(|&item| self.history_index_of(item)).collect(),
            proved_ns: first.and_then(|first| u64::try_from(first).ok()).unwrap_or_default(),
            window: progress.next_due.map(|first| {
                (
                    self.history_index_of(first),
                    self.earliest_pending_invocation_ns(&progress.order, first),
                )
            }),
            concurrency: max_concurrency(self.problem),
            unknown: items.iter().filter(|item| !item.must_take_effect()).count(),
        })
    }

    /// Returns the invocation time of the oldest operation that was still waiting to be linearized
    /// when `failing_op` returned. Indeterminate operations are ignored, as they need not take
    /// effect.
    fn earliest_pending_invocation_ns(&self, linearized: &[u32], failing_op: u32) -> u64 {
        let linearized: FxHashSet<u32> = linearized.iter().copied().collect();
        let until_ns = self.problem.items[failing_op as usize].returned_ns;
        let open = (0..).zip(&self.problem.items).filter(|(number, item)| {
            item.must_take_effect() && item.invoked_ns <= until_ns && !linearized.contains(number)
        });
        let since = open.map(|(_, item)| item.invoked_ns).min();
        since.and_then(|since_ns| u64::try_from(since_ns).ok()).unwrap_or_default()
    }

    fn history_index_of(&self, search_index: u32) -> usize {
        self.problem.items[search_index as usize].index as usize
    }
}

fn max_concurrency<Op>(problem: &SearchProblem<Op>) -> usize {
    let required = problem.items.iter().filter(|item| item.returned_ns != NEVER);
    let mut events: Vec<(i64, bool)> =
        required.flat_map(|item| [(item.invoked_ns, false), (item.returned_ns, true)]).collect();
    events.sort_unstable();
    let (mut n_pending, mut max_pending) = (0_usize, 0);
    for (_, is_return) in events {
        n_pending = if is_return { n_pending - 1 } else { n_pending + 1 };
        max_pending = max_pending.max(n_pending);
    }
    max_pending
}
