//! Checks linearizability against any [`Model`]. The history is split into objects, and each is
//! checked by a specialised algorithm if there is one, or else by the general search.
//!
//! | model | first | then |
//! |---|---|---|
//! | queue | [`aspects`](fast_queue): values enqueued once, O(n log n) | search |
//! | set | [`chain`]: grow-only, read in full; linear in the size of the reads | search, per element if nothing reads the full set |
//! | counter | [`bounds`](fast_counter): refutes only | [`sums`]: only added to; then search |
//! | mutex | – | search, which never branches |
//! | kv | [`texts`]: written, appended to and read; about linear | search |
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
mod parts;
mod pending;
mod problem;
mod proof;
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
};
pub(super) use self::problem::model_op;
pub(super) use self::proof::verify_violation;
pub use self::proof::{ModelProof, WindowProof};
pub use self::refutation::{Refutation, WindowConfirmation};
pub(super) use self::store::check_kv;
pub use super::Options;
use super::scheduler::check_in_rounds;

use rustc_hash::FxHashSet;

use self::fast::{FastAlgorithm, FastResult};
use self::parts::HistoryPart;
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
    /// The object's key (the first, if operations join several), or `None` for keyless operations.
    pub key: Option<KeyId>,
    /// Unescaped display name: the keys, as in `a, b`, or a set element, as in `a/5`.
    pub name: String,
    /// Indices of the object's operations, whatever their outcome.
    pub places: Vec<u32>,
    /// The deciding algorithm: `aspects`, `chain`, `bounds`, `texts`, `search`, or `invariant` for
    /// a model that needs no order.
    pub algorithm: &'static str,
    /// The verdict and its proof.
    pub answer: ModelVerdict,
}

/// The verdict on one object, with its evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ModelVerdict {
    /// Linearizable in this replayed order of indices into [`History::operations`]. Empty if the
    /// model needs no order.
    Valid(Vec<usize>),
    /// Not linearizable, or an [invariant](crate::invariants) is violated.
    Invalid(Box<Refutation>),
    /// The check reached no verdict.
    Unknown(UndecidedObject),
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

/// The reason why an object is undecided, and how much of its history is proved linearizable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UndecidedObject {
    /// Why the search stopped, in lower case, without a full stop.
    pub reason: String,
    /// The limit that stopped the search, if any.
    pub end: Option<SearchCutoff>,
    /// A linearization of every operation that returned before `proved_ns`.
    pub prefix: Vec<usize>,
    /// Time up to which the object is proved linearizable.
    pub proved_ns: u64,
    /// The operation that returned at `proved_ns` and was not yet linearized, and the earliest
    /// invocation time among the operations pending with it.
    pub window: Option<(usize, u64)>,
    /// Maximum number of concurrent operations, not counting indeterminate ones.
    pub concurrency: usize,
    /// Number of indeterminate operations that are relevant to the model.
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
    let bounds =
        FastAlgorithm { name: "bounds", decide: |problem, _| fast_counter::check_bounds(problem) };
    let sums = FastAlgorithm { name: "search", decide: sums::check_sums };
    match choice {
        ModelChoice::Register => check_objects_with(history, &RegisterModel, &[], options),
        ModelChoice::CasRegister => check_objects_with(history, &CasRegisterModel, &[], options),
        ModelChoice::Kv => store::check_with_kv_model(history, options),
        ModelChoice::Counter => {
            check_objects_with(history, &CounterModel, &[bounds, sums], options)
        }
        ModelChoice::Set => sets::check_sets(history, options),
        ModelChoice::Queue => check_objects_with(history, &QueueModel, &[aspects], options),
        ModelChoice::Mutex => check_objects_with(history, &MutexModel, &[], options),
        invariant => invariant::check(history, invariant, options),
    }
}

/// Checks every object of a history against a custom model, using the general search.
pub fn check_custom_model<M: Model<Op: Send + Sync> + Sync>(
    history: &History,
    model: &M,
    options: &Options<'_>,
) -> Vec<ModelResult> {
    check_objects_with(history, model, &[], options)
}

fn check_objects_with<M: Model<Op: Send + Sync> + Sync>(
    history: &History,
    model: &M,
    fast: &[FastAlgorithm<M::Op>],
    options: &Options<'_>,
) -> Vec<ModelResult> {
    let parts = parts::split(history, model);
    let check_one = |part: &HistoryPart<M::Op>, options: &Options<'_>| {
        check_object(history, model, part, fast, options, 0)
    };
    check_in_rounds(&parts, options, estimated_cost, check_one, search_cutoff)
}

fn estimated_cost<Op>(part: &HistoryPart<Op>) -> u64 {
    part.items.len() as u64
}

/// Returns the limit that left the object undecided, if any.
fn search_cutoff(result: &ModelResult, _: &Budget) -> Option<SearchCutoff> {
    match &result.answer {
        ModelVerdict::Unknown(undecided) => undecided.end,
        _ => None,
    }
}

/// Checks one object, with `reserved_bytes` of its memory budget already in use.
fn check_object<M: Model>(
    history: &History,
    model: &M,
    part: &HistoryPart<M::Op>,
    fast: &[FastAlgorithm<M::Op>],
    options: &Options<'_>,
    reserved_bytes: u64,
) -> ModelResult {
    let (key, name, indices) = (part.key, part.name.clone(), part.indices.clone());
    let (algorithm, answer) = decide_object(
        history,
        model,
        part,
        fast,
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
    part: &HistoryPart<M::Op>,
    fast: &[FastAlgorithm<M::Op>],
    meter: &BudgetMeter<'_>,
) -> (&'static str, ModelVerdict) {
    let problem = SearchProblem::new(&part.items);
    let check = ObjectCheck { history, model, indices: &part.indices, problem: &problem };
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
        return ("search", check.undecided(reason, None, SearchProgress::default()));
    }
    if let Err(cutoff) = meter.check_memory(0) {
        return (
            "search",
            check.undecided(cutoff.to_string(), Some(cutoff), SearchProgress::default()),
        );
    }
    for algorithm in fast {
        if let Some(answer) = check.try_fast_algorithm(algorithm, meter) {
            return (algorithm.name, answer);
        }
    }
    ("search", check.run_search(meter))
}

struct ObjectCheck<'a, M: Model> {
    history: &'a History,
    model: &'a M,
    indices: &'a [u32],
    problem: &'a SearchProblem<M::Op>,
}

/// The shortest prefix of a history that a fast algorithm refutes.
struct RefutedPrefix {
    /// A linearization of the operations that returned before `stuck`.
    prefix: Vec<u32>,
    /// The item whose return ends the refuted prefix.
    stuck: u32,
    /// The counterexample's items, numbered as in the whole problem. `values` holds its values.
    items: Vec<u32>,
    values: Vec<ModelValue>,
}

/// Largest object, in operations, for which a fast algorithm also finds the shortest refuted
/// prefix. That takes about twenty passes.
const BISECT_OPERATIONS_MAX: usize = 1 << 18;

impl<M: Model> ObjectCheck<'_, M> {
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
            items.iter().filter(|&&item| self.problem.items[item as usize].is_required());
        let stuck =
            *required.max_by_key(|&&item| (self.problem.items[item as usize].returned_ns, item))?;
        if self.problem.items.len() <= BISECT_OPERATIONS_MAX
            && let Some(cut) = self.shortest_refuted_prefix(algorithm, stuck, meter)
        {
            let witness = Some((&cut.items[..], &cut.values[..]));
            let refutation = refutation::build_refutation(
                self.model,
                self.problem,
                cut.prefix,
                cut.stuck,
                witness,
                meter,
            )?;
            return Some(ModelVerdict::Invalid(Box::new(refutation)));
        }
        let refutation = refutation::build_refutation(
            self.model,
            self.problem,
            Vec::new(),
            stuck,
            Some((&items, &values)),
            meter,
        )?;
        Some(ModelVerdict::Invalid(Box::new(refutation)))
    }

    /// Bisects for the earliest return, no later than that of `stuck`, at which the history is
    /// refuted. Every extension of a refuted prefix is also refuted.
    fn shortest_refuted_prefix(
        &self,
        algorithm: &FastAlgorithm<M::Op>,
        stuck: u32,
        meter: &BudgetMeter<'_>,
    ) -> Option<RefutedPrefix> {
        let returns = refutation::required_by_return(self.problem);
        let cut = |count: usize| self.problem.prefix_through(returns[count]);
        let mut refuted = returns.iter().position(|&item| item == stuck)?;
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
        let stuck = *returns.get(refuted)?;
        let cut = cut(refuted);
        let FastResult::Refuted { items, values } = (algorithm.decide)(&cut, meter) else {
            return None;
        };
        // A prefix numbers its items separately, so map them back.
        let number_of = |cut: &SearchProblem<M::Op>, item: u32| {
            let of = cut.items[item as usize];
            let key = |item: &problem::ProblemItem| (item.invoked_ns, item.index);
            self.problem.items.binary_search_by_key(&key(&of), key).ok().map(|number| number as u32)
        };
        let prefix = allowed.into_iter().flat_map(|(cut, order)| {
            let numbers: Vec<u32> =
                order.into_iter().filter_map(|item| number_of(&cut, item)).collect();
            numbers
        });
        let items = items.into_iter().filter_map(|item| number_of(&cut, item)).collect();
        Some(RefutedPrefix { prefix: prefix.collect(), stuck, items, values })
    }

    fn run_search(&self, meter: &BudgetMeter<'_>) -> ModelVerdict {
        match search(self.model, self.problem, 1, meter) {
            SearchOutcome::Linearizable(order) => self.verify_order(&order).unwrap_or_else(|| {
                let reason = "the order that the search found cannot be replayed: the model is not deterministic";
                self.undecided(reason.into(), None, SearchProgress::default())
            }),
            SearchOutcome::NotLinearizable(progress) => {
                let first = progress
                    .next_due
                    .expect("a search that is stuck has an operation left that must happen");
                match refutation::build_refutation(self.model, self.problem, progress.order, first, None, meter) {
                    Some(refutation) => ModelVerdict::Invalid(Box::new(refutation)),
                    None => self.undecided("two searches gave different results because of a hash collision".into(), None, SearchProgress::default()),
                }
            }
            SearchOutcome::Unknown(cutoff, progress) => self.undecided(cutoff.to_string(), Some(cutoff), progress),
        }
    }

    fn verify_order(&self, order: &[u32]) -> Option<ModelVerdict> {
        let order: Vec<usize> = order.iter().map(|&item| self.operation_index(item)).collect();
        verify::verify_order(self.history, self.model, self.indices, &order).ok()?;
        Some(ModelVerdict::Valid(order))
    }

    fn undecided(
        &self,
        reason: String,
        cutoff: Option<SearchCutoff>,
        progress: SearchProgress,
    ) -> ModelVerdict {
        let items = &self.problem.items;
        let first = progress.next_due.map(|first| items[first as usize].returned_ns);
        ModelVerdict::Unknown(UndecidedObject {
            reason,
            end: cutoff,
            prefix: progress.order.iter().map(|&item| self.operation_index(item)).collect(),
            proved_ns: first.and_then(|first| u64::try_from(first).ok()).unwrap_or_default(),
            window: progress.next_due.map(|first| {
                (
                    self.operation_index(first),
                    self.earliest_pending_invocation_ns(&progress.order, first),
                )
            }),
            concurrency: max_concurrency(self.problem),
            unknown: items.iter().filter(|item| !item.is_required()).count(),
        })
    }

    /// Returns the earliest invocation among the required operations still unlinearized when
    /// `first` returned.
    fn earliest_pending_invocation_ns(&self, placed: &[u32], first: u32) -> u64 {
        let placed: FxHashSet<u32> = placed.iter().copied().collect();
        let until_ns = self.problem.items[first as usize].returned_ns;
        let open = (0..).zip(&self.problem.items).filter(|(number, item)| {
            item.is_required() && item.invoked_ns <= until_ns && !placed.contains(number)
        });
        let since = open.map(|(_, item)| item.invoked_ns).min();
        since.and_then(|since_ns| u64::try_from(since_ns).ok()).unwrap_or_default()
    }

    fn operation_index(&self, item: u32) -> usize {
        self.problem.items[item as usize].index as usize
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

// Names from earlier releases.
#[doc(hidden)]
pub use self::{
    ModelVerdict as Answer, Refutation as Refusal, UndecidedObject as Undecided,
    ViolationClaim as Claim, WindowConfirmation as Confirmed, check_custom_model as check_model_of,
};
