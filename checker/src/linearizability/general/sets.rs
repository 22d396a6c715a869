//! Checks sets. A grow-only set that is read in full is checked by its [chain](super::chain) of
//! read results, directly on the history, because converting it to model operations would take many
//! times the file's size in memory.

use super::chain::Chain;
use super::parts::{self, Part};
use super::problem::Problem;
use super::{Answer, ModelResult, Refusal, ended, refusal, result_of, verify, weight};
use crate::history::History;
use crate::history::by_key::ByKey;
use crate::history::operation::{Function, KeyId, Outcome};
use crate::linearizability::Options;
use crate::linearizability::budget::Meter;
use crate::linearizability::shared::judged;
use crate::model::{Set, SetOp};

/// Checks every set object, in the order of their first operations.
pub(super) fn check(history: &History, options: &Options<'_>) -> Vec<ModelResult> {
    let by_key = ByKey::of(history);
    if !has_only_whole_sets(history, &by_key) {
        let judge = |part: &Part<SetOp>, options: &Options<'_>| {
            let answer = by_chain(history, part.key, &part.places, options)
                .filter(|_| part.foreign.is_none());
            match answer {
                Some(answer) => result(history, part.key, &part.name, &part.places, answer),
                None => result_of(history, &Set, part, &[], options, 0),
            }
        };
        return judged(&parts::split(history, &Set), options, weight, judge, ended);
    }
    let keys: Vec<Option<KeyId>> = by_key.keys().collect();
    let judge = |key: &Option<KeyId>, options: &Options<'_>| {
        let places = by_key.places(*key);
        match by_chain(history, *key, places, options) {
            Some(answer) => {
                let name = key.and_then(|key| history.keys.get(key.index())).unwrap_or_default();
                result(history, *key, name, places, answer)
            }
            None => result_of(
                history,
                &Set,
                &parts::of_key(history, &Set, *key, places),
                &[],
                options,
                0,
            ),
        }
    };
    judged(&keys, options, |key| by_key.places(*key).len() as u64, judge, ended)
}

/// Returns whether every key is a grow-only set with at least one full read. Otherwise its elements
/// may be separate objects.
fn has_only_whole_sets(history: &History, by_key: &ByKey) -> bool {
    let is_read = |place: &u32| {
        let operation = &history.operations[*place as usize];
        operation.f == Function::Read && operation.outcome == Outcome::Ok
    };
    let knows = |f: &str| f == "add";
    let has_others = history
        .operations
        .iter()
        .any(|operation| matches!(operation.f, Function::Write | Function::Cas));
    history.functions.iter().all(knows)
        && !has_others
        && by_key.keys().all(|key| by_key.places(key).iter().any(is_read))
}

fn result(
    history: &History,
    key: Option<KeyId>,
    name: &str,
    places: &[u32],
    answer: Answer,
) -> ModelResult {
    let result = ModelResult {
        key,
        name: name.to_owned(),
        places: places.to_vec(),
        algorithm: "chain",
        answer,
    };
    #[cfg(test)]
    super::tests::proved::prove(history, &Set, &result);
    #[cfg(not(test))]
    let _ = history;
    result
}

/// Returns the chain algorithm's verdict, if the algorithm applies and its result is verified.
fn by_chain(
    history: &History,
    key: Option<KeyId>,
    places: &[u32],
    options: &Options<'_>,
) -> Option<Answer> {
    let chain = Chain::of(history, places)?;
    let cut = match chain.first_refuted() {
        Ok(order) => {
            verify::valid(history, &Set, places, &order).ok()?;
            return Some(Answer::Valid(order));
        }
        Err(cut) => cut,
    };
    // Shrink using only the cited operations and elements.
    let part = parts::of_key(history, &Set, key, &cut.places);
    let problem = Problem::of(&part.items);
    let stuck = problem.items.iter().position(|item| item.place == cut.stuck)? as u32;
    let all: Vec<u32> = (0..problem.items.len() as u32).collect();
    let meter = Meter::of(options.budget, options.stop);
    let refusal =
        refusal::explain(&Set, &problem, Vec::new(), stuck, Some((&all, &cut.values)), &meter)?;
    let refusal = Refusal { prefix: cut.prefix, ..refusal };
    Some(Answer::Invalid(Box::new(refusal)))
}
