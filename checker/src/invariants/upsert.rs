//! Checks that upserts create no duplicates. `upsert` creates a record if it is missing and returns
//! its id; `read` returns the ids of all records.
//!
//! Upserts with the same argument must refer to the same record, so a read that contains two of
//! their ids proves a duplicate. An id that no upsert returned is ignored: its record may come from
//! an indeterminate upsert, or may have existed before.

use rustc_hash::FxHashMap;

use super::breach::{Words, shown};
use super::object::{Act, Object};
use super::{Breach, Exhibit, Rule, Ruling};
use crate::history::values::ValueId;
use crate::model::Value;
use crate::sorting::LightSort as _;

pub(super) static RULE: Rule = Rule {
    functions: &["upsert", "read"],
    judge: |object, _| judge(object),
    observes: |act| act.f == "read" && act.is_ok() && act.seen_id() != ValueId::NULL,
    kept: "created no duplicate record",
    unseen: "the records were never read",
    repeated: None,
};

fn judge(object: &Object<'_>) -> Ruling {
    // Several upserts may return the same id. Keep the first one for each distinct argument.
    let mut makers: FxHashMap<Value, Vec<Act<'_>>> = FxHashMap::default();
    for upsert in object.acts().filter(|act| act.f == "upsert" && act.is_ok()) {
        // A result that only echoes the argument is not an id.
        if upsert.seen_id() != ValueId::NULL && upsert.seen() != upsert.argument() {
            let makers = makers.entry(upsert.seen()).or_default();
            if makers.iter().all(|other| other.argument() != upsert.argument()) {
                makers.push(upsert);
            }
        }
    }
    let mut reads: Vec<Act<'_>> = object.acts().filter(|act| (RULE.observes)(act)).collect();
    reads.light_sort_by_key(|read| (read.ended_ns, read.place));
    for read in reads {
        let ids = read.seen().members().ok_or_else(|| read.doubt())?;
        let mut made: FxHashMap<Value, (&Value, &Act<'_>)> = FxHashMap::default();
        for id in &ids {
            for upsert in makers.get(id).into_iter().flatten() {
                if let Some((first, by)) = made.insert(upsert.argument(), (id, upsert))
                    && first != id
                {
                    return Ok(Some(made_twice(object, &read, (first, by), (id, upsert))));
                }
            }
        }
    }
    Ok(None)
}

fn made_twice(
    object: &Object<'_>,
    read: &Act<'_>,
    first: (&Value, &Act<'_>),
    second: (&Value, &Act<'_>),
) -> Breach {
    let places = [first.1.place, second.1.place, read.place];
    let words = Words::about(object.history, &places);
    let (one, other) = (shown(first.0), shown(second.0));
    let exhibits = vec![
        Exhibit::whole(places[0]),
        Exhibit::whole(places[1]),
        Exhibit::with_items(read.place, &[first.0.to_string(), second.0.to_string()]),
    ];
    Breach {
        what: "contains a duplicate record",
        sentence: format!(
            "{} returned two records for the same upsert: {} had received the id {one}, and {} \
             the id {other}",
            words.reader(read.place),
            words.process(places[0]),
            words.process(places[1])
        ),
        because: Vec::new(),
        exhibits,
        heart: (read.place, "expected one record".to_owned()),
    }
}
