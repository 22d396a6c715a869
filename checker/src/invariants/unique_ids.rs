//! Checks that `generate` never returns the same id twice.
//!
//! Ids are compared as JSON values, so `1` and `"1"` differ. Only successful operations count: an
//! id that no client received was not issued.

use rustc_hash::FxHashMap;

use super::breach::{Words, shown};
use super::object::{Act, Object};
use super::{Breach, Exhibit, Rule, Ruling};
use crate::history::values::ValueId;
use crate::sorting::LightSort as _;

pub(super) static RULE: Rule = Rule {
    functions: &["generate"],
    judge: |object, _| judge(object),
    observes: |act| act.is_ok(),
    kept: "returned no duplicate id",
    unseen: "no id was generated",
    repeated: None,
};

fn judge(object: &Object<'_>) -> Ruling {
    let mut given: Vec<Act<'_>> = object.acts().filter(Act::is_ok).collect();
    if let Some(silent) = given.iter().find(|act| act.seen_id() == ValueId::NULL) {
        return Err(format!("`generate` on line {} has no recorded id", silent.seen_line()));
    }
    // Sort by completion, so that the earliest duplicate is reported.
    given.light_sort_by_key(|act| (act.ended_ns, act.place));
    let mut owners: FxHashMap<ValueId, usize> = FxHashMap::default();
    let twice = given.iter().find_map(|act| Some((owners.insert(act.seen_id(), act.place)?, act)));
    Ok(twice.map(|(first, second)| {
        let words = Words::about(object.history, &[first, second.place]);
        let id = shown(&second.seen());
        Breach {
            what: "returned the same id twice",
            sentence: format!(
                "{} received the id {id} at {}, and {} received the same id at {}",
                words.process(first),
                words.ended(first),
                words.process(second.place),
                words.ended(second.place)
            ),
            because: Vec::new(),
            exhibits: vec![Exhibit::whole(first), Exhibit::whole(second.place)],
            heart: (second.place, format!("{id} already issued")),
        }
    }))
}
