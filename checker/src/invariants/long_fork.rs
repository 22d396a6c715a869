//! Detects long forks. Each key is written once, in its own transaction, and each read covers a
//! group of keys (a set, in any order).
//!
//! Under snapshot isolation, the reads of a group can be ordered so that each sees all writes that
//! the previous one saw. Two reads that each see a write which the other misses are a long fork.
//! Once sorted by the number of writes seen, every read must include its predecessor, so O(r log r)
//! comparisons find a fork if there is one.
//!
//! A key that may have been written twice, or a value that was never written, reveals nothing about
//! the order and makes the verdict unknown.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use serde_json::value::RawValue;

use super::breach::{Words, shown};
use super::object::{Act, Object};
use super::{Breach, Exhibit, Rule, Ruling};

pub(super) static RULE: Rule = Rule {
    functions: &["txn", "read", "write"],
    judge: |object, _| judge(object),
    observes: |act| act.is_ok() && is_read(act) == Some(true),
    kept: "showed its writes in the same order to all reads",
    unseen: "no group of keys was read",
    repeated: None,
};

/// One read or write within a transaction, such as `["r", key, value]`.
struct Step<'a> {
    reads: bool,
    /// JSON text, as is `value`.
    key: &'a str,
    value: &'a str,
}

/// Parses a transaction, or returns `None` if it is not a list of micro-operations.
fn steps<'a>(json: &'a str) -> Option<Vec<Step<'a>>> {
    let steps: Vec<(&RawValue, &RawValue, &RawValue)> = serde_json::from_str(json).ok()?;
    let step = |(f, key, value): (&RawValue, &'a RawValue, &'a RawValue)| {
        // EDN keywords keep their colon.
        let reads = match f.get() {
            r#""r""# | r#"":r""# | r#""read""# => true,
            r#""w""# | r#"":w""# | r#""write""# => false,
            _ => return None,
        };
        let (key, value) = (key.get(), value.get());
        Some(Step { reads, key, value })
    };
    steps.into_iter().map(step).collect()
}

/// Returns `Some(true)` for a group read, `Some(false)` for a single write, and `None` otherwise.
fn is_read(act: &Act<'_>) -> Option<bool> {
    if act.f == "read" {
        return Some(true);
    }
    let json = act.argument_json();
    let steps = steps(&json)?;
    match &steps[..] {
        [] => None,
        [one] if !one.reads => Some(false),
        steps => steps.iter().all(|step| step.reads).then_some(true),
    }
}

/// The only write to a key.
struct Write {
    place: usize,
    line: u64,
    value: String,
}

/// Maps each distinct view to the earliest-completing read that returned it. A view is the group's
/// sorted keys, the number of writes seen, and the sorted keys of those writes.
type Views<'a> = BTreeMap<(Vec<String>, usize, Vec<String>), Act<'a>>;

fn judge(object: &Object<'_>) -> Ruling {
    let mut writes: FxHashMap<String, Write> = FxHashMap::default();
    let mut reads = Vec::new();
    for act in object.acts() {
        if is_read(&act).ok_or_else(|| act.doubt())? {
            reads.extend(Some(act).filter(Act::is_ok));
            continue;
        }
        let json = act.argument_json();
        for step in steps(&json).into_iter().flatten() {
            let write =
                Write { place: act.place, line: act.invoked_line(), value: step.value.to_owned() };
            if let Some(other) = writes.insert(step.key.to_owned(), write) {
                let key = shown(&step.key);
                return Err(format!(
                    "lines {} and {} both write key {key}, but this model requires that each key \
                     is written only once",
                    other.line,
                    act.invoked_line()
                ));
            }
        }
    }
    let mut views = Views::new();
    for read in reads {
        let view = view(&read, &writes)?;
        let first = views.entry(view).or_insert(read);
        if (read.ended_ns, read.place) < (first.ended_ns, first.place) {
            *first = read;
        }
    }
    Ok(fork(&views).map(|fork| told(object, &writes, fork)))
}

fn view(
    read: &Act<'_>,
    writes: &FxHashMap<String, Write>,
) -> Result<(Vec<String>, usize, Vec<String>), String> {
    let json = read.seen_json();
    let steps = steps(&json).filter(|steps| steps.iter().all(|step| step.reads));
    let steps = steps.ok_or_else(|| read.doubt())?;
    let (mut keys, mut seen) = (Vec::with_capacity(steps.len()), Vec::new());
    for step in steps {
        keys.push(step.key.to_owned());
        if step.value == "null" {
            continue;
        }
        if writes.get(step.key).is_none_or(|write| write.value != step.value) {
            let (key, value) = (shown(&step.key), shown(&step.value));
            return Err(format!(
                "the read on line {} returned {value} for key {key}, but no operation wrote that \
                 value",
                read.seen_line()
            ));
        }
        seen.push(step.key.to_owned());
    }
    keys.sort_unstable();
    seen.sort_unstable();
    if keys.windows(2).any(|two| two[0] == two[1]) {
        return Err(read.doubt());
    }
    Ok((keys, seen.len(), seen))
}

/// Two reads that each saw a write which the other missed.
struct Fork<'a> {
    reads: [Act<'a>; 2],
    /// For each read, a key whose write only that read saw.
    only: [&'a str; 2],
}

/// Returns the long fork that became certain first. The views of a group are adjacent in the map,
/// sorted by the number of writes seen.
fn fork<'a>(views: &'a Views<'a>) -> Option<Fork<'a>> {
    let neighbours = views.iter().zip(views.iter().skip(1));
    let forks = neighbours.filter(|((one, _), (other, _))| one.0 == other.0).filter_map(
        |((one, read), (other, next))| {
            let lacks = |view: &'a [String], other: &[String]| {
                view.iter().find(|key| other.binary_search(key).is_err())
            };
            let only = [lacks(&one.2, &other.2)?, lacks(&other.2, &one.2)?];
            Some(Fork { reads: [*read, *next], only: only.map(String::as_str) })
        },
    );
    forks.min_by_key(|fork| fork.reads.map(|read| read.ended_ns).into_iter().max())
}

fn told(object: &Object<'_>, writes: &FxHashMap<String, Write>, fork: Fork<'_>) -> Breach {
    let [one, other] = fork.reads.map(|read| read.place);
    let [x, y] = fork.only;
    let words = Words::about(object.history, &[one, other]);
    let value = |key: &str| writes.get(key).map_or("null", |write| &write.value);
    let (x_name, y_name) = (shown(&x), shown(&y));
    let of_writes = [x, y]
        .into_iter()
        .filter_map(|key| writes.get(key))
        .map(|write| Exhibit::whole(write.place));
    let of_read = |place, x_seen: &str, y_seen: &str| {
        let steps = [format!(r#"["r",{x},{x_seen}]"#), format!(r#"["r",{y},{y_seen}]"#)];
        Exhibit::with_items(place, &steps)
    };
    let of_reads = [of_read(one, value(x), "null"), of_read(other, "null", value(y))];
    Breach {
        what: "showed two writes in opposite orders to two reads",
        sentence: format!(
            "{} saw the write to key {x_name} but not the write to key {y_name}, while {} saw the \
             write to {y_name} but not the write to {x_name}",
            words.reader(one),
            words.reader(other)
        ),
        because: vec![
            "this is a long fork: each key was written only once, so all reads must agree on \
             which write came first"
                .to_owned(),
        ],
        exhibits: of_writes.chain(of_reads).collect(),
        heart: (other, format!("{x_name} is missing")),
    }
}
