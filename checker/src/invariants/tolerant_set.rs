//! Checks Jepsen's `set` workload: `add` (or Maelstrom's `broadcast`) inserts an element, and
//! `read` returns all of them. Only final reads are checked: the last successful one, and those
//! marked `final?`.
//!
//! A final read must contain every element whose `add` completed before the read's invocation, and
//! no element whose `add` was not invoked by the read's completion. Other reads may be arbitrarily
//! stale; the `set` model checks them too. The element of a failed `add` must be absent, although
//! Jepsen's own checker allows it.
//!
//! `set-full` also requires a final read to contain every element that an earlier read returned,
//! and forbids any read to list an element twice or before its `add` was invoked.

use rustc_hash::{FxHashMap, FxHashSet};

use super::breach::{Words, counted, shown};
use super::object::{Act, Object};
use super::{Breach, Exhibit, Rule, Ruling, first_breach};
use crate::history::values::ValueId;
use crate::model::Value;
use crate::sorting::LightSort as _;

pub(super) static RULE: Rule = Rule {
    functions: &["add", "broadcast", "read"],
    judge: |object, _| judge(object),
    observes: |act| act.f == "read" && act.is_ok() && act.seen_id() != ValueId::NULL,
    kept: "contained every acknowledged element at the last read, and no unexpected element",
    unseen: "the set was never read",
    repeated: None,
};

pub(super) static FULL: Rule = Rule {
    judge: |object, _| judge_full(object),
    kept: "contained every acknowledged or previously read element at the last read, and no \
         unexpected element",
    ..RULE
};

const ADDS: [&str; 2] = ["add", "broadcast"];

fn is_add(act: &Act<'_>) -> bool {
    ADDS.contains(&act.f)
}

fn judge_full(object: &Object<'_>) -> Ruling {
    if let Some(breach) = judge(object)? {
        return Ok(Some(breach));
    }
    let mut reads: Vec<Act<'_>> = object.acts().filter(|act| (RULE.observes)(act)).collect();
    reads.light_sort_by_key(|read| (read.ended_ns, read.seen_line()));
    let Some(last) = reads.last() else { return Ok(None) };
    let members = |read: &Act<'_>| read.seen().members().ok_or_else(|| read.doubt());
    let mut finals = vec![(*last, "which is the last read")];
    let is_other = |(read, _): &(Act<'_>, &str)| read.place != last.place && (RULE.observes)(read);
    finals.extend(object.final_reads().into_iter().filter(is_other));
    let mut kept: Vec<FxHashSet<Value>> = Vec::new();
    for (read, _) in &finals {
        kept.push(members(read)?.into_iter().collect());
    }
    let mut begun: FxHashMap<Value, i64> = FxHashMap::default();
    for add in object.acts().filter(is_add) {
        let began_ns = begun.entry(add.argument()).or_insert(add.began_ns);
        *began_ns = add.began_ns.min(*began_ns);
    }
    for read in &reads {
        let mut known = FxHashSet::default();
        for element in members(read)? {
            if begun.get(&element).is_none_or(|&began_ns| began_ns > read.ended_ns) {
                return Ok(Some(never_added(object, read, "", &element)));
            }
            for (last, kept) in finals.iter().zip(&kept) {
                if read.ended_ns < last.0.began_ns && !kept.contains(&element) {
                    return Ok(Some(forgotten(object, last, read, &element)));
                }
            }
            if let Some(element) = known.replace(element) {
                return Ok(Some(listed_twice(object, read, &element)));
            }
        }
    }
    Ok(None)
}

fn forgotten(
    object: &Object<'_>,
    (last, which): &(Act<'_>, &str),
    read: &Act<'_>,
    element: &Value,
) -> Breach {
    let words = Words::about(object.history, &[read.place, last.place]);
    let name = shown(element);
    let add = object.acts().find(|act| is_add(act) && act.argument() == *element);
    let exhibits = add.into_iter().map(|add| Exhibit::whole(add.place)).chain([
        Exhibit::with_items(read.place, &[element.to_string()]),
        Exhibit::with_items(last.place, &[]),
    ]);
    Breach {
        what: "lost an element",
        sentence: format!(
            "{}, {which}, is missing {name}, although {} had returned that element",
            words.reader(last.place),
            words.reader(read.place)
        ),
        because: Vec::new(),
        exhibits: exhibits.collect(),
        heart: (last.place, format!("{name} was read earlier")),
    }
}

fn listed_twice(object: &Object<'_>, read: &Act<'_>, element: &Value) -> Breach {
    let words = Words::about(object.history, &[read.place]);
    let (name, json) = (shown(element), element.to_string());
    Breach {
        what: "contains the same element twice",
        sentence: format!("{} returned {name} twice", words.reader(read.place)),
        because: Vec::new(),
        exhibits: vec![Exhibit::with_items(read.place, &[json.clone(), json])],
        heart: (read.place, format!("{name} appears twice")),
    }
}

fn judge(object: &Object<'_>) -> Ruling {
    let is_nameless = |act: &Act<'_>| is_add(act) && act.argument() == Value::Null;
    if let Some(add) = object.acts().find(is_nameless) {
        return Err(add.doubt());
    }
    first_breach(object.final_reads().into_iter().map(|read| judge_read(object, read)))
}

fn judge_read(object: &Object<'_>, (read, which): (Act<'_>, &str)) -> Ruling {
    let adds = || object.acts().filter(is_add);
    let is_acknowledged = |add: &Act<'_>| add.ended_ns < read.began_ns;
    let seen = read.seen();
    if seen == Value::Null {
        // Null means either an empty set or a client that does not record its result.
        let is_doubtful = adds().any(|add| is_acknowledged(&add));
        let reason =
            || format!("the read on line {}, {which}, has no recorded result", read.seen_line());
        return if is_doubtful { Err(reason()) } else { Ok(None) };
    }
    let members: FxHashSet<Value> =
        seen.members().ok_or_else(|| read.doubt())?.into_iter().collect();
    let lost: Vec<Act<'_>> =
        adds().filter(|add| is_acknowledged(add) && !members.contains(&add.argument())).collect();
    if let Some(first) = lost.iter().min_by_key(|add| (add.ended_ns, add.place)) {
        return Ok(Some(missing(object, (&read, which), first, lost.len() - 1)));
    }
    let begun: FxHashSet<Value> =
        adds().filter(|add| add.began_ns <= read.ended_ns).map(|add| add.argument()).collect();
    let strange = members.into_iter().filter(|member| !begun.contains(member)).min();
    Ok(strange.map(|element| never_added(object, &read, &format!(", {which},"), &element)))
}

fn missing(
    object: &Object<'_>,
    (read, which): (&Act<'_>, &str),
    add: &Act<'_>,
    others: usize,
) -> Breach {
    let words = Words::about(object.history, &[read.place, add.place]);
    let name = shown(&add.argument());
    let others = (others > 0).then(|| {
        format!("the same read is also missing {}", counted(others, "other acknowledged element"))
    });
    Breach {
        what: "lost an element",
        sentence: format!(
            "{}, {which}, is missing {name}, although {} had finished adding that element at {}",
            words.reader(read.place),
            words.process(add.place),
            words.ended(add.place)
        ),
        because: others.into_iter().collect(),
        exhibits: vec![Exhibit::whole(add.place), Exhibit::with_items(read.place, &[])],
        heart: (read.place, format!("{name} is missing")),
    }
}

/// `description` is a clause that says which read this is, or empty.
fn never_added(object: &Object<'_>, read: &Act<'_>, place: &str, element: &Value) -> Breach {
    let refused = ADDS.iter().find_map(|f| object.refused(f, element));
    let later = object.acts().find(|act| is_add(act) && act.argument() == *element);
    let related = refused.or(later).map(|add| add.place);
    let places: Vec<usize> = related.into_iter().chain([read.place]).collect();
    let words = Words::about(object.history, &places);
    let name = shown(element);
    let why = match (refused, later) {
        (Some(add), _) => {
            format!("although the add of that element by {} had failed", words.process(add.place))
        }
        (None, Some(add)) => format!(
            "before {} began to add it at {}",
            words.process(add.place),
            words.began(add.place)
        ),
        (None, None) => "which no client added".to_owned(),
    };
    let of_read = Exhibit::with_items(read.place, &[element.to_string()]);
    Breach {
        what: "contains an element that was never added",
        sentence: format!("{}{place} returned {name}, {why}", words.reader(read.place)),
        because: Vec::new(),
        exhibits: related.into_iter().map(Exhibit::whole).chain([of_read]).collect(),
        heart: (read.place, format!("{name} was never added")),
    }
}
