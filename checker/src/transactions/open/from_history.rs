//! Parses the micro-operations of a history that has more than reads, writes and appends.

use std::collections::BTreeMap;

use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::value::RawValue;

use super::script::{Act, Addition, Held, Script, Unjudged, of_list};
use crate::history::History;
use crate::history::micro_operations::{Part, is_answered_otherwise, steps};
use crate::history::value_text::{REAL_NULL, name_of};
use crate::sorting::LightSort as _;
use crate::transactions::data::{Builder, Key, Outcome, Refused, Transactions};
use crate::transactions::from_history::ended;

/// Names of unsupported micro-operations that are known to be read-only.
const READS: [&str; 8] =
    ["rp", "scan", "range", "count", "read-all", "read-range", "read-predicate", "predicate-read"];

const UNKNOWN: &str = "is not supported";

/// Parses the transactions of `history`. `registers` names the keys that are written.
pub(in crate::transactions) fn of_history(
    history: &History,
    builder: Builder,
    written: &FxHashSet<String>,
) -> Option<Result<Transactions, Refused>> {
    let zero = history.initial.as_deref().and_then(|text| text.parse().ok()).unwrap_or(0);
    let mut reading = Reading {
        builder,
        written,
        script: Script { zero, ..Script::default() },
        rows: Vec::new(),
        answers: FxHashSet::default(),
        grown: FxHashSet::default(),
    };
    if history.initial.is_some() {
        reading.script.deleted = Held::Value(reading.builder.value(REAL_NULL));
        reading.grown = grown(history);
    }
    let mut operations: Vec<_> = history.operations.iter().collect();
    operations.light_sort_by_key(|operation| operation.invoked_ns);
    for (place, operation) in (0..).zip(operations) {
        let is_ok = operation.outcome == Outcome::Ok;
        let asked = history.value(operation.argument);
        let answered = operation.observed().filter(|_| is_ok).map(|seen| history.value(seen));
        let asked = steps(&asked)?;
        let answered = match &answered {
            Some(answered) => steps(answered)?,
            None => asked.clone(),
        };
        let ended = ended(operation);
        let line = ended.lines[usize::from(is_ok)];
        let mut made: Vec<(Key, Act)> = Vec::new();
        for (number, step) in answered.into_iter().enumerate() {
            let asked = asked.get(number).copied().unwrap_or(step);
            let place = Place { transaction: place, step: made.len(), line, is_ok };
            made.extend(reading.step(place, asked, step)?);
        }
        reading.script.transactions.push(made);
        reading.builder.end(ended);
    }
    reading.finish()
}

#[derive(Clone, Copy)]
struct Place {
    transaction: u32,
    /// Index of the micro-operation within its transaction.
    step: usize,
    line: u32,
    is_ok: bool,
}

/// The result of a predicate read that returned all keys.
struct Rows {
    place: Place,
    held: FxHashMap<Key, Held>,
}

struct Reading<'r> {
    builder: Builder,
    written: &'r FxHashSet<String>,
    script: Script,
    rows: Vec<Rows>,
    /// The responses to increments with an explicit delta, each with whether it differs from that
    /// delta. If they vary and do not just echo the deltas, they are counter values.
    answers: FxHashSet<(i64, bool)>,
    /// The list and counter keys, if registers have an initial value, which makes deleting them
    /// ambiguous.
    grown: FxHashSet<String>,
}

impl Reading<'_> {
    /// Parses a micro-operation. Returns `Some(None)` if it adds no operation and `None` if it is
    /// malformed.
    fn step(
        &mut self,
        place: Place,
        request @ [_, _, asked]: [&str; 3],
        answer @ [what, name, text]: [&str; 3],
    ) -> Option<Option<(Key, Act)>> {
        if let Some(why) = self.doubt(request, answer) {
            return self.unjudged(place, answer, why);
        }
        let act = match Part::of(what) {
            Some(Part::Read) if !place.is_ok => return Some(None),
            Some(Part::Read) => Act::Read(self.held(name, text)?),
            Some(Part::Write) => Act::Write(self.held(name, text)?),
            Some(Part::Append) => Act::Append(self.builder.value(text)),
            Some(Part::Delete) => Act::Delete,
            Some(Part::Add) => match addition(asked, text, place.is_ok) {
                Some(addition) => {
                    let result = addition.result.filter(|_| addition.may_be_step);
                    self.answers.extend(result.map(|result| (result, result != addition.step)));
                    Act::Add(addition)
                }
                None => return self.unjudged(place, answer, UNKNOWN),
            },
            None => return self.unjudged(place, answer, UNKNOWN),
        };
        Some(Some((self.builder.key(name), act)))
    }

    /// Returns why a micro-operation with a known name cannot be interpreted safely, if so.
    fn doubt(&self, asked: [&str; 3], answered: [&str; 3]) -> Option<&'static str> {
        match Part::of(answered[0])? {
            Part::Delete if asked[2] != "null" => Some(
                "is a delete that specifies a value; Squall cannot tell whether it deletes \
                     the key or only that value",
            ),
            Part::Delete if matches!(answered[2], "false" | "0") => {
                Some("returned `false` or 0, which could mean that the store rejected it")
            }
            Part::Delete if self.grown.contains(answered[1]) => Some(
                "deletes a list or a counter; Squall cannot tell whether the key is then \
                     empty or back at its `--init` value",
            ),
            _ if asked[2] != REAL_NULL && is_answered_otherwise(asked, answered) => {
                Some("returned a different value from the one it was asked to write")
            }
            _ => None,
        }
    }

    fn held(&mut self, name: &str, text: &str) -> Option<Held> {
        if text == "null" {
            return Some(Held::Nothing);
        }
        if text.starts_with('[') && !self.written.contains(name) {
            let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            let items: Vec<_> = items.iter().map(|item| self.builder.value(item.get())).collect();
            return Some(of_list(&items));
        }
        Some(Held::Value(self.builder.value(text)))
    }

    fn unjudged(
        &mut self,
        place: Place,
        [what, name, text]: [&str; 3],
        why: &'static str,
    ) -> Option<Option<(Key, Act)>> {
        let called = name_of(what)?;
        let only_reads = READS.contains(&called);
        // The predicate "true" matches all rows.
        if called == "rp" && (name == "true" || name_of(name) == Some("true")) {
            let rows = if place.is_ok { self.rows(text) } else { Some(FxHashMap::default()) };
            if let Some(held) = rows {
                self.rows.extend(place.is_ok.then_some(Rows { place, held }));
                return Some(None);
            }
        }
        let is_key =
            !only_reads && !matches!(name.as_bytes().first(), Some(b'{' | b'[')) && name != "null";
        self.script.unjudged.push(Unjudged {
            transaction: place.transaction,
            line: place.line,
            name: called.to_owned(),
            why,
            key: is_key.then(|| self.builder.key(name)),
            only_reads,
        });
        Some(None)
    }

    /// Parses the result of a full scan into the state of each key.
    fn rows(&mut self, text: &str) -> Option<FxHashMap<Key, Held>> {
        let rows: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
        // A map with non-string keys is encoded as a list of pairs.
        let pairs: Vec<[&RawValue; 2]> = match rows.get("map") {
            Some(pairs) if rows.len() == 1 => serde_json::from_str(pairs.get()).ok()?,
            _ => Vec::new(),
        };
        let texts = rows.iter().filter(|_| pairs.is_empty());
        let texts =
            texts.map(|(name, value)| (serde_json::Value::from(&**name).to_string(), *value));
        let pairs = pairs.iter().map(|[name, value]| (name.get().to_owned(), *value));
        let rows: Vec<(String, &RawValue)> = texts.chain(pairs).collect();
        let row = |(name, value): (String, &RawValue)| {
            Some((self.builder.key(&name), self.held(&name, value.get())?))
        };
        rows.into_iter().map(row).collect()
    }

    fn finish(mut self) -> Option<Result<Transactions, Refused>> {
        let n_keys = self.builder.n_keys();
        self.script.reads_all_keys = !self.rows.is_empty();
        for Rows { place, held } in self.rows.into_iter().rev() {
            let seen = |key: u32| {
                let held = held.get(&Key(key)).cloned().unwrap_or_default();
                (Key(key), Act::Read(held))
            };
            let steps = &mut self.script.transactions[place.transaction as usize];
            steps.splice(place.step..place.step, (0..n_keys as u32).map(seen));
        }
        count(&mut self.script, &self.builder);
        let first = self.answers.iter().next().map(|(number, _)| *number);
        let has_results = self.answers.iter().any(|(_, is_other)| *is_other)
            && self.answers.iter().any(|(number, _)| Some(*number) != first);
        for (_, act) in self.script.transactions.iter_mut().flatten() {
            if let Act::Add(addition) = act {
                addition.may_be_step &= !has_results;
            }
        }
        self.builder.script(self.script);
        Some(self.builder.finish())
    }
}

/// Returns the keys that are appended to or incremented, as JSON text.
fn grown(history: &History) -> FxHashSet<String> {
    let mut grown = FxHashSet::default();
    for operation in &history.operations {
        for [what, key, _] in steps(&history.value(operation.argument)).unwrap_or_default() {
            if matches!(Part::of(what), Some(Part::Append | Part::Add)) {
                grown.insert(key.to_owned());
            }
        }
    }
    grown
}

/// Converts the values of incremented keys to numbers. The initial number is equivalent to null.
fn count(script: &mut Script, builder: &Builder) {
    let zero = script.zero;
    let steps = script.transactions.iter().flatten();
    let counted: FxHashSet<Key> =
        steps.filter(|(_, act)| matches!(act, Act::Add(_))).map(|(key, _)| *key).collect();
    for (key, act) in script.transactions.iter_mut().flatten() {
        if let Act::Read(held) | Act::Write(held) = act
            && let Held::Value(value) = held
            && counted.contains(key)
            && let Ok(number) = builder.value_text(*value).parse()
        {
            *held = Held::of_number(number, zero);
        }
    }
}

/// Parses an increment from its request and response. Returns `None` if either is neither a number
/// nor null.
fn addition(asked: &str, answered: &str, is_ok: bool) -> Option<Addition> {
    let number = |text: &str| text.parse::<i64>().ok();
    let step = if asked == "null" { 1 } else { number(asked)? };
    if !is_ok || answered == "null" {
        return Some(Addition { step, result: None, may_be_step: false });
    }
    let result = Some(number(answered)?);
    Some(Addition { step, result, may_be_step: asked != "null" })
}
