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
mod refusal;
mod search;
mod sets;
mod space;
mod store;
mod sums;
#[cfg(test)]
mod tests;
mod texts;

pub use self::claim::Claim;
pub(crate) use self::external::{ALGORITHM as EXTERNAL_ALGORITHM, Counterexample, check_external};
pub(super) use self::problem::meaning;
pub(super) use self::proof::claims_and_windows;
pub use self::proof::{ModelProof, WindowProof};
pub use self::refusal::{Confirmed, Refusal};
pub(super) use self::store::check_kv;
pub use super::Options;
use super::shared::judged;

use rustc_hash::FxHashSet;

use self::fast::{Algorithm, Fast};
use self::parts::Part;
use self::problem::Problem;
use self::search::{Outcome, Progress, search};
use crate::escape::visible;
use crate::history::History;
use crate::history::interval::NEVER;
use crate::history::operation::KeyId;
use crate::linearizability::budget::{Budget, Ended, Meter};
pub use crate::model::ModelChoice;
use crate::model::{CasRegister, Counter, Model, Mutex, Queue, Register, Value};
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
    pub answer: Answer,
}

/// The verdict on one object, with its evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// Linearizable in this replayed order of indices into [`History::operations`]. Empty if the
    /// model needs no order.
    Valid(Vec<usize>),
    /// Not linearizable, or an [invariant](crate::invariants) is violated.
    Invalid(Box<Refusal>),
    /// The check reached no verdict.
    Unknown(Undecided),
}

impl Answer {
    /// Returns the verdict without its evidence.
    pub fn verdict(&self) -> Verdict {
        match self {
            Answer::Valid(_) => Verdict::Valid,
            Answer::Invalid(_) => Verdict::Invalid,
            Answer::Unknown(_) => Verdict::Unknown,
        }
    }
}

/// The reason why an object is undecided, and how much of its history is proved linearizable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undecided {
    /// Why the search stopped, in lower case, without a full stop.
    pub reason: String,
    /// The limit that stopped the search, if any.
    pub end: Option<Ended>,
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
    let aspects = Algorithm { name: "aspects", decide: |problem, _| fast_queue::decide(problem) };
    let bounds = Algorithm { name: "bounds", decide: |problem, _| fast_counter::decide(problem) };
    let sums = Algorithm { name: "search", decide: sums::decide };
    match choice {
        ModelChoice::Register => check_with(history, &Register, &[], options),
        ModelChoice::CasRegister => check_with(history, &CasRegister, &[], options),
        ModelChoice::Kv => store::check(history, options),
        ModelChoice::Counter => check_with(history, &Counter, &[bounds, sums], options),
        ModelChoice::Set => sets::check(history, options),
        ModelChoice::Queue => check_with(history, &Queue, &[aspects], options),
        ModelChoice::Mutex => check_with(history, &Mutex, &[], options),
        invariant => invariant::check(history, invariant, options),
    }
}

/// Checks every object of a history against a custom model, using the general search.
pub fn check_model_of<M: Model<Op: Send + Sync> + Sync>(
    history: &History,
    model: &M,
    options: &Options<'_>,
) -> Vec<ModelResult> {
    check_with(history, model, &[], options)
}

fn check_with<M: Model<Op: Send + Sync> + Sync>(
    history: &History,
    model: &M,
    fast: &[Algorithm<M::Op>],
    options: &Options<'_>,
) -> Vec<ModelResult> {
    let parts = parts::split(history, model);
    let judge = |part: &Part<M::Op>, options: &Options<'_>| {
        result_of(history, model, part, fast, options, 0)
    };
    judged(&parts, options, weight, judge, ended)
}

fn weight<Op>(part: &Part<Op>) -> u64 {
    part.items.len() as u64
}

/// Returns the limit that left the object undecided, if any.
fn ended(result: &ModelResult, _: &Budget) -> Option<Ended> {
    match &result.answer {
        Answer::Unknown(undecided) => undecided.end,
        _ => None,
    }
}

/// Checks one object, with `reserved_bytes` of its memory budget already in use.
fn result_of<M: Model>(
    history: &History,
    model: &M,
    part: &Part<M::Op>,
    fast: &[Algorithm<M::Op>],
    options: &Options<'_>,
    kept: u64,
) -> ModelResult {
    let (key, name, places) = (part.key, part.name.clone(), part.places.clone());
    let (algorithm, answer) =
        check_part(history, model, part, fast, &Meter::keeping(options.budget, options.stop, kept));
    let result = ModelResult { key, name, places, algorithm, answer };
    #[cfg(test)]
    tests::proved::prove(history, model, &result);
    result
}

/// Maximum characters of a function name quoted in an unknown verdict's reason.
const FUNCTION_CHARS_MAX: usize = 40;

fn check_part<M: Model>(
    history: &History,
    model: &M,
    part: &Part<M::Op>,
    fast: &[Algorithm<M::Op>],
    meter: &Meter<'_>,
) -> (&'static str, Answer) {
    let problem = Problem::of(&part.items);
    let check = Check { history, model, places: &part.places, problem: &problem };
    if let Some(foreign) = part.foreign {
        let line = history.operations[foreign as usize].invoke_line();
        let f =
            visible(history.function(&history.operations[foreign as usize]), FUNCTION_CHARS_MAX);
        let reason = format!(
            "`{f}` on line {line} is not an operation of a {}: the model does not support its \
             name or its value",
            model.name()
        );
        return ("search", check.undecided(reason, None, Progress::default()));
    }
    if let Err(end) = meter.hold(0) {
        return ("search", check.undecided(end.to_string(), Some(end), Progress::default()));
    }
    for algorithm in fast {
        if let Some(answer) = check.fast(algorithm, meter) {
            return (algorithm.name, answer);
        }
    }
    ("search", check.search(meter))
}

struct Check<'a, M: Model> {
    history: &'a History,
    model: &'a M,
    places: &'a [u32],
    problem: &'a Problem<M::Op>,
}

/// The shortest prefix of a history that a fast algorithm refutes.
struct RefutedCut {
    /// A linearization of the operations that returned before `stuck`.
    prefix: Vec<u32>,
    /// The item whose return ends the refuted prefix.
    stuck: u32,
    /// The counterexample's items, numbered as in the whole problem. `values` holds its values.
    items: Vec<u32>,
    values: Vec<Value>,
}

/// Largest object, in operations, for which a fast algorithm also finds the shortest refuted
/// prefix. That takes about twenty passes.
const CUT_OPERATIONS_MAX: usize = 1 << 18;

impl<M: Model> Check<'_, M> {
    fn fast(&self, algorithm: &Algorithm<M::Op>, meter: &Meter<'_>) -> Option<Answer> {
        let (items, values) = match (algorithm.decide)(self.problem, meter) {
            Fast::Open => return None,
            Fast::Order(order) => return self.valid(&order),
            Fast::Refuted { items, values } => (items, values),
        };
        let required =
            items.iter().filter(|&&item| self.problem.items[item as usize].is_required());
        let stuck =
            *required.max_by_key(|&&item| (self.problem.items[item as usize].returned_ns, item))?;
        if self.problem.items.len() <= CUT_OPERATIONS_MAX
            && let Some(cut) = self.first_refuted_cut(algorithm, stuck, meter)
        {
            let witness = Some((&cut.items[..], &cut.values[..]));
            let refusal =
                refusal::explain(self.model, self.problem, cut.prefix, cut.stuck, witness, meter)?;
            return Some(Answer::Invalid(Box::new(refusal)));
        }
        let refusal = refusal::explain(
            self.model,
            self.problem,
            Vec::new(),
            stuck,
            Some((&items, &values)),
            meter,
        )?;
        Some(Answer::Invalid(Box::new(refusal)))
    }

    /// Bisects for the earliest return, no later than that of `stuck`, at which the history is
    /// refuted. Every extension of a refuted prefix is also refuted.
    fn first_refuted_cut(
        &self,
        algorithm: &Algorithm<M::Op>,
        stuck: u32,
        meter: &Meter<'_>,
    ) -> Option<RefutedCut> {
        let returns = refusal::by_return(self.problem);
        let cut = |count: usize| self.problem.until(returns[count]);
        let mut refuted = returns.iter().position(|&item| item == stuck)?;
        let (mut low, mut allowed) = (0, None);
        let mut is_first = true;
        while low < refuted {
            // There is usually a single violation, so first try the prefix just before it.
            let half = low + (refuted - low) / 2;
            let middle = if std::mem::take(&mut is_first) { refuted - 1 } else { half };
            let cut = cut(middle);
            match (algorithm.decide)(&cut, meter) {
                Fast::Refuted { .. } => refuted = middle,
                Fast::Order(order) => {
                    low = middle + 1;
                    allowed = Some((cut, order));
                }
                // Treat an undecided prefix as valid, so that the result is a prefix that this
                // algorithm refutes.
                Fast::Open => low = middle + 1,
            }
        }
        let stuck = *returns.get(refuted)?;
        let cut = cut(refuted);
        let Fast::Refuted { items, values } = (algorithm.decide)(&cut, meter) else {
            return None;
        };
        // A prefix numbers its items separately, so map them back.
        let number_of = |cut: &Problem<M::Op>, item: u32| {
            let of = cut.items[item as usize];
            let key = |item: &problem::Item| (item.invoked_ns, item.place);
            self.problem.items.binary_search_by_key(&key(&of), key).ok().map(|number| number as u32)
        };
        let prefix = allowed.into_iter().flat_map(|(cut, order)| {
            let numbers: Vec<u32> =
                order.into_iter().filter_map(|item| number_of(&cut, item)).collect();
            numbers
        });
        let items = items.into_iter().filter_map(|item| number_of(&cut, item)).collect();
        Some(RefutedCut { prefix: prefix.collect(), stuck, items, values })
    }

    fn search(&self, meter: &Meter<'_>) -> Answer {
        match search(self.model, self.problem, 1, meter) {
            Outcome::Order(order) => self.valid(&order).unwrap_or_else(|| {
                let reason = "the order that the search found cannot be replayed: the model is not deterministic";
                self.undecided(reason.into(), None, Progress::default())
            }),
            Outcome::Stuck(progress) => {
                let first = progress
                    .first
                    .expect("a search that is stuck has an operation left that must happen");
                match refusal::explain(self.model, self.problem, progress.order, first, None, meter) {
                    Some(refusal) => Answer::Invalid(Box::new(refusal)),
                    None => self.undecided("two searches gave different results because of a hash collision".into(), None, Progress::default()),
                }
            }
            Outcome::Ended(end, progress) => self.undecided(end.to_string(), Some(end), progress),
        }
    }

    fn valid(&self, order: &[u32]) -> Option<Answer> {
        let order: Vec<usize> = order.iter().map(|&item| self.place(item)).collect();
        verify::valid(self.history, self.model, self.places, &order).ok()?;
        Some(Answer::Valid(order))
    }

    fn undecided(&self, reason: String, end: Option<Ended>, progress: Progress) -> Answer {
        let items = &self.problem.items;
        let first = progress.first.map(|first| items[first as usize].returned_ns);
        Answer::Unknown(Undecided {
            reason,
            end,
            prefix: progress.order.iter().map(|&item| self.place(item)).collect(),
            proved_ns: first.and_then(|first| u64::try_from(first).ok()).unwrap_or_default(),
            window: progress
                .first
                .map(|first| (self.place(first), self.open_since(&progress.order, first))),
            concurrency: concurrency(self.problem),
            unknown: items.iter().filter(|item| !item.is_required()).count(),
        })
    }

    /// Returns the earliest invocation among the required operations still unlinearized when
    /// `first` returned.
    fn open_since(&self, placed: &[u32], first: u32) -> u64 {
        let placed: FxHashSet<u32> = placed.iter().copied().collect();
        let until_ns = self.problem.items[first as usize].returned_ns;
        let open = (0..).zip(&self.problem.items).filter(|(number, item)| {
            item.is_required() && item.invoked_ns <= until_ns && !placed.contains(number)
        });
        let since = open.map(|(_, item)| item.invoked_ns).min();
        since.and_then(|since_ns| u64::try_from(since_ns).ok()).unwrap_or_default()
    }

    fn place(&self, item: u32) -> usize {
        self.problem.items[item as usize].place as usize
    }
}

fn concurrency<Op>(problem: &Problem<Op>) -> usize {
    let required = problem.items.iter().filter(|item| item.returned_ns != NEVER);
    let mut events: Vec<(i64, bool)> =
        required.flat_map(|item| [(item.invoked_ns, false), (item.returned_ns, true)]).collect();
    events.sort_unstable();
    let (mut open, mut most) = (0_usize, 0);
    for (_, is_return) in events {
        open = if is_return { open - 1 } else { open + 1 };
        most = most.max(open);
    }
    most
}
