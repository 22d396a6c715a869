//! Builds the witness of an invariant violation from the operations that prove it by themselves.

use super::model::{number_processes, numbered, of_general, subject, sum_of};
use super::{Heart, Witness, WitnessOperation, show};
use crate::history::History;
use crate::history::operation::Operation;
use crate::invariants::{Breach, Exhibit, SEEK_TO_BEGINNING, has_flag};
use crate::linearizability::general::{ModelResult, invariant};
use crate::model::ModelChoice;
use crate::seconds::digits_of;
use crate::sorting::LightSort as _;

impl Witness {
    /// Builds the witness of an object that violates its invariant, or returns `None` if it does
    /// not.
    pub(super) fn of_invariant(
        history: &History,
        choice: ModelChoice,
        result: &ModelResult,
    ) -> Option<Witness> {
        let breach = invariant::breach(history, choice, result)?;
        Some(Witness::of_breach(history, choice, result, breach))
    }

    /// Builds the witness for an invariant `violation` of the object in `result`.
    pub(super) fn of_breach(
        history: &History,
        choice: ModelChoice,
        result: &ModelResult,
        breach: Breach,
    ) -> Witness {
        let operation = |exhibit: &Exhibit| {
            let whole = match exhibit.more[..] {
                [] => of_general(history, exhibit.place, None),
                _ => sum_of(history, exhibit.place, &exhibit.more),
            };
            WitnessOperation { value: exhibit.seen.clone().unwrap_or(whole.value), ..whole }
        };
        let mut operations: Vec<WitnessOperation> = breach.exhibits.iter().map(operation).collect();
        number_processes(&mut operations);
        operations.light_sort_by_key(|operation| (operation.invoked_ns, operation.invoke_line));
        let times_ns = operations
            .iter()
            .flat_map(|operation| [Some(operation.invoked_ns), operation.returned_ns]);
        let times_ns: Vec<u64> = times_ns.flatten().collect();
        let digits = digits_of(&times_ns);
        show(history, &mut operations, digits);
        let key = result.key.and_then(|key| history.keys.get(key.index()));
        let exhibits = breach.exhibits.iter().map(|exhibit| &history.operations[exhibit.place]);
        let seeks = exhibits.filter(|it| has_flag(history, it, SEEK_TO_BEGINNING));
        let (place, words) = breach.heart;
        Witness {
            key: key.map(str::to_owned),
            subject: Some(subject(choice, key, &result.name)),
            breach: Some(breach.what),
            heart: Some(Heart { line: history.operations[place].invoke_line(), words, gap: None }),
            sentence: breach.sentence,
            because: breach.because,
            digits,
            clock_error_ns: history.clock_error_ns(),
            spellings: Vec::new(),
            numbered: numbered(history, choice),
            seeks: seeks.map(Operation::invoke_line).collect(),
            descriptions: Default::default(),
            operations,
        }
    }
}
