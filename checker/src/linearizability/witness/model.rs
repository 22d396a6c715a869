//! Builds the witness for any model from the operations of its claim or, if no claim applies, of
//! its window.

use std::collections::BTreeSet;

use super::{Witness, WitnessOperation, claims, show};
use crate::history::History;
use crate::history::operation::{Operation, Outcome};
use crate::invariants;
use crate::linearizability::Options;
use crate::linearizability::general::{
    Answer, Claim, EXTERNAL_ALGORITHM, ModelResult, Refusal, check_model_of,
};
use crate::model::{Call, Counter, CounterOp, Echoes, Model, ModelChoice, ReturningCounter, Value};
use crate::sorting::LightSort as _;

impl Witness {
    /// Builds the witness of an object checked against `choice`, or returns `None` unless it is
    /// invalid.
    pub fn of_model(
        history: &History,
        choice: ModelChoice,
        result: &ModelResult,
    ) -> Option<Witness> {
        let Answer::Invalid(refusal) = &result.answer else { return None };
        // An external model's witness can be built only during the check.
        if result.algorithm == EXTERNAL_ALGORITHM {
            return None;
        }
        if choice.is_invariant() {
            return Witness::of_invariant(history, choice, result);
        }
        if choice == ModelChoice::Counter
            && let Some(breach) = invariants::contradiction(history, &result.places)
        {
            return Some(Witness::of_breach(history, choice, result, breach));
        }
        let is_plain = choice == ModelChoice::PlainCounter;
        let choice = if is_plain { ModelChoice::Counter } else { choice };
        let claim = Claim::of(history, choice, &result.places, refusal);
        let words = claims::Words::of(history, &result.places, refusal, claim.as_ref());
        let mut operations = match &claim {
            Some(Claim::OutOfBounds { read }) => additions(history, &result.places, *read),
            Some(claim) => {
                let kept = kept_values(claim);
                let places = words.operations(claim).into_iter();
                places.map(|place| of_general(history, place, kept.as_deref())).collect()
            }
            None if choice == ModelChoice::Counter && !is_plain => {
                let places = returning_windows(history, result, refusal).into_iter();
                places.map(|place| of_general(history, place, None)).collect()
            }
            None => of_window(history, choice, refusal),
        };
        number_processes(&mut operations);
        operations.light_sort_by_key(|operation: &WitnessOperation| {
            (operation.invoked_ns, operation.invoke_line)
        });
        show(history, &mut operations, words.digits);
        let key = result.key.and_then(|key| history.keys.get(key.index()));
        Some(Witness {
            key: key.map(str::to_owned),
            subject: Some(subject(choice, key, &result.name)),
            breach: is_of_transactions(history, choice).then_some("is not strictly serializable"),
            heart: Some(words.heart()),
            operations,
            sentence: words.sentence(),
            because: words.because(),
            digits: words.digits,
            clock_error_ns: history.clock_error_ns(),
            spellings: Vec::new(),
            seeks: Vec::new(),
            numbered: if is_plain { Vec::new() } else { numbered(history, choice) },
            descriptions: Default::default(),
        })
    }
}

/// Returns the functions whose results the model treated as counter values.
pub(super) fn numbered(history: &History, choice: ModelChoice) -> Vec<&'static str> {
    match choice {
        ModelChoice::Counter | ModelChoice::TolerantCounter => {
            Echoes::among(history, history.operations.iter()).numbered()
        }
        _ => Vec::new(),
    }
}

/// Returns the operations that refute a counter whose adds return numbers, under both conventions:
/// returning the new value and returning the old one.
fn returning_windows(
    history: &History,
    result: &ModelResult,
    refusal: &Refusal,
) -> BTreeSet<usize> {
    let mut places: BTreeSet<usize> = refusal.window.iter().copied().collect();
    if Echoes::has_number(history, &result.places) {
        for after in [true, false] {
            let all =
                check_model_of(history, &ReturningCounter::of(history, after), &Options::default());
            let own = all.into_iter().find(|other| other.key == result.key);
            if let Some(ModelResult { answer: Answer::Invalid(refusal), .. }) = own {
                places.extend(refusal.window);
            }
        }
    }
    places
}

/// Gives each merged operation an unused process number, since it belongs to no single process.
pub(super) fn number_processes(operations: &mut [WitnessOperation]) {
    let free = operations.iter().map(|operation| operation.process).max().unwrap_or_default();
    let folded = operations.iter_mut().filter(|operation| operation.folded > 0);
    for (process, folded) in (free.saturating_add(1)..).zip(folded) {
        folded.process = process;
    }
}

/// Returns whether the history has multi-key transactions, for which the property checked is strict
/// serializability.
pub(crate) fn is_of_transactions(history: &History, choice: ModelChoice) -> bool {
    choice == ModelChoice::Kv && history.functions.find("txn").is_some()
}

/// Returns the noun and name for an object, as in "queue `q`" or "group of keys `a, b`". The caller
/// must escape the name.
pub(super) fn subject(
    choice: ModelChoice,
    key: Option<&str>,
    names: &str,
) -> (&'static str, Option<String>) {
    match choice {
        ModelChoice::Kv if names.contains(", ") => ("group of keys", Some(names.to_owned())),
        ModelChoice::Kv if !names.is_empty() => ("key", Some(names.to_owned())),
        _ => (choice.noun(), key.map(str::to_owned)),
    }
}

/// Returns the values that a set claim is about. The witness shows only these in each read.
fn kept_values(claim: &Claim) -> Option<Vec<Value>> {
    let values: Vec<&String> = match claim {
        Claim::NeverAdded { value, .. }
        | Claim::Missing { value, .. }
        | Claim::ListedTwice { value, .. } => vec![value],
        Claim::Overtaken { lacks, saw, .. } => vec![lacks, saw],
        Claim::Forked { only_one, only_other, .. } => vec![only_one, only_other],
        _ => return None,
    };
    Some(values.into_iter().map(|value| Value::of_json(value)).collect())
}

fn of_window(history: &History, choice: ModelChoice, refusal: &Refusal) -> Vec<WitnessOperation> {
    let kept = refusal.values.as_deref().filter(|_| choice == ModelChoice::Set);
    refusal.window.iter().map(|&place| of_general(history, place, kept)).collect()
}

/// Builds the witness operation at `index` with its argument and result. A set read shows only the
/// `kept` elements.
pub(super) fn of_general(
    history: &History,
    place: usize,
    kept: Option<&[Value]>,
) -> WitnessOperation {
    let operation = &history.operations[place];
    let observed = operation.observed().map(|seen| Value::of(history, seen));
    let seen = observed
        .map_or_else(|| "null".to_owned(), |seen| projected(operation, history, seen, kept));
    let seen = history.shown_text(&seen).into_owned();
    let failed = operation.outcome == Outcome::Fail;
    WitnessOperation {
        key: history.key(operation).map(str::to_owned),
        f: history.function(operation).to_owned(),
        asked: Some(history.value(operation.argument).into_owned()),
        seen: (failed && operation.observed().is_some()).then(|| seen.clone()),
        value: seen,
        ..WitnessOperation::of(history, operation)
    }
}

fn projected(
    operation: &Operation,
    history: &History,
    seen: Value,
    kept: Option<&[Value]>,
) -> String {
    match (kept, seen.members()) {
        (Some(kept), Some(items)) if history.function(operation) == "read" => {
            let items: Vec<String> =
                items.iter().filter(|item| kept.contains(item)).map(Value::to_string).collect();
            format!("[{}]", items.join(","))
        }
        _ => seen.to_string(),
    }
}

/// Returns a counter read and up to two merged adds that a person can sum: those that certainly
/// preceded the read, and the uncertain ones in the direction of its error.
fn additions(history: &History, places: &[u32], read: usize) -> Vec<WitnessOperation> {
    let finite = |operation: &Operation| {
        operation.returned_ns().map(|ns| ns.saturating_add(history.clock_error_ns()))
    };
    let of_read = &history.operations[read];
    let (mut certain, mut possible) = (Folded::default(), [Folded::default(), Folded::default()]);
    for &place in places {
        let operation = &history.operations[place as usize];
        let op = Counter.read(&Call::of(history, operation)).ok().flatten();
        let begun =
            operation.outcome != Outcome::Fail && Some(operation.invoked_ns) <= finite(of_read);
        let Some(CounterOp::Add(amount)) = op.filter(|_| begun) else {
            continue;
        };
        let before =
            operation.outcome == Outcome::Ok && finite(operation) < Some(of_read.invoked_ns);
        let folded = if before { &mut certain } else { &mut possible[usize::from(amount > 0)] };
        folded.take(place as usize, operation, amount);
    }
    let seen =
        of_read.observed().and_then(|seen| Value::of(history, seen).integer()).unwrap_or_default();
    let [fewer, more] = possible;
    // For a read that is too low only negative uncertain adds matter; for one too high, only
    // positive ones.
    let possible = if i128::from(seen) < certain.sum + fewer.sum { fewer } else { more };
    let mut operations = vec![of_general(history, read, None)];
    operations.extend(certain.operation(history, true));
    operations.extend(possible.operation(history, false));
    operations
}

/// Merges the counter adds at `index` and `more` into one witness operation.
pub(super) fn sum_of(history: &History, place: usize, more: &[usize]) -> WitnessOperation {
    let (mut sum, mut certain) = (Folded::default(), true);
    for &place in more.iter().chain([&place]) {
        let operation = &history.operations[place];
        let op = Counter.read(&Call::of(history, operation)).ok().flatten();
        if let Some(CounterOp::Add(amount)) = op {
            sum.take(place, operation, amount);
            certain &= operation.outcome == Outcome::Ok;
        }
    }
    sum.operation(history, certain).unwrap_or_else(|| of_general(history, place, None))
}

/// Accumulates counter adds that the witness shows as one operation.
#[derive(Default)]
struct Folded {
    places: Vec<usize>,
    sum: i128,
    invoked_ns: Option<u64>,
    returned_ns: Option<u64>,
}

impl Folded {
    fn take(&mut self, place: usize, operation: &Operation, amount: i64) {
        self.places.push(place);
        self.sum += i128::from(amount);
        self.invoked_ns =
            Some(self.invoked_ns.map_or(operation.invoked_ns, |ns| ns.min(operation.invoked_ns)));
        self.returned_ns = self.returned_ns.max(operation.returned_ns());
    }

    /// Returns the sum as one operation. A single add is returned unchanged, and no add gives
    /// `None`.
    fn operation(&self, history: &History, certain: bool) -> Option<WitnessOperation> {
        let first = of_general(history, *self.places.first()?, None);
        if self.places.len() == 1 {
            return Some(first);
        }
        let lines = self.places.iter().map(|&place| &history.operations[place]);
        let complete_line = lines.filter_map(Operation::complete_line).max();
        Some(WitnessOperation {
            f: "add".to_owned(),
            asked: Some(self.sum.to_string()),
            value: self.sum.to_string(),
            folded: self.places.len(),
            node: None,
            invoked_ns: self.invoked_ns.unwrap_or_default(),
            returned_ns: self.returned_ns.filter(|_| certain),
            outcome: if certain { Outcome::Ok } else { Outcome::Unknown },
            complete_line: complete_line.filter(|_| certain),
            ..first
        })
    }
}
