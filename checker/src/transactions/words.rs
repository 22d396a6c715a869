//! Turns a witness into a readable violation: its anomaly name, its transactions and the reason for
//! each dependency.

use super::circle::Arrow;
use super::data::{Key, Outcome, Packed, Step, Transaction, Transactions, Value};
use super::facts::{Facts, LOOSE};
use super::fault::Fault;
use super::graph::Why;
use super::level::Level;
use super::lines::lines;
use super::sentences::fault_name;
use super::witness::{Proof, Witness, proof};
use crate::seconds::{digits_of, with_digits};
use crate::sorting::LightSort as _;

/// Maximum number of micro-operations shown per transaction; the rest are only counted.
const PARTS_MAX: usize = 8;

/// Maximum length of a list that is shown in full. A longer list shows only its end.
const ELEMENTS_MAX: usize = 4;

/// A set of transactions that violates an isolation level, with an explanation.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violation {
    /// The weakest level that the transactions violate.
    pub level: Level,
    /// The name of the anomaly, such as `lost update`.
    pub anomaly: &'static str,
    /// The transactions in invocation order. The explanation calls the first one T1.
    pub transactions: Vec<Shown>,
    /// Why no order of the transactions satisfies the level, one sentence per entry.
    pub because: Vec<String>,
    /// The edges of the dependency cycle, as two indexes into `transactions` and an explanation.
    /// Empty if the anomaly is not a cycle.
    pub arrows: Vec<(usize, usize, String)>,
    /// Number of other occurrences of the same anomaly in the history.
    pub others: usize,
    /// The transactions as a standalone history in JSON lines, without the effects of others.
    pub history: String,
}

/// One transaction of a violation, prepared for display.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Shown {
    /// The index of the transaction in the whole history.
    pub place: u32,
    /// A summary of the micro-operations, such as `read x: [1 2], append 3 to y`.
    pub text: String,
    /// The process, times and outcome of the transaction.
    pub transaction: Transaction,
}

impl Violation {
    pub(super) fn of(whole: &Transactions, level: Level, witness: &Witness) -> Option<Violation> {
        let Witness { places, part, others } = witness;
        let facts = Facts::of(part).ok()?;
        let proof = proof(part, level)?;
        // A duplicate element is shown at both of its positions.
        let marked = match &proof {
            Proof::Fault(Fault::Doubled { value, .. }) => Some(value_text(part, *value)),
            _ => None,
        };
        let told = Told { whole, places, facts: &facts, marked };
        let keys = keys_of(&facts, &proof);
        let shown = |(own, &place): (u32, &u32)| Shown {
            place,
            text: told.transaction(place, &keys),
            transaction: part.transactions[own as usize],
        };
        let transactions = (0..).zip(places).map(shown).collect();
        let (anomaly, because, arrows) = match &proof {
            Proof::Fault(fault) => (fault_name(fault), vec![told.fault(fault)], Vec::new()),
            Proof::Circle(circle) => {
                let arrows: Vec<(usize, usize, String)> = circle
                    .iter()
                    .map(|arrow| (arrow.from as usize, arrow.to as usize, told.arrow(*arrow)))
                    .collect();
                let text = |(from, to, why): &(usize, usize, String)| {
                    format!("T{} must precede T{}: {why}", from + 1, to + 1)
                };
                (circle_name(circle), arrows.iter().map(text).collect(), arrows)
            }
            Proof::NoOrder => {
                let many = part.len();
                let text = format!(
                    "every order of these {many} transactions was tried, and in each one some \
                     transaction reads a value that the isolation level does not allow it to see"
                );
                ("no possible order", vec![text], Vec::new())
            }
        };
        let (others, history) = (*others, lines(part));
        Some(Violation { level, anomaly, transactions, because, arrows, others, history })
    }

    /// Returns the time span from the first invocation to the last known completion.
    pub fn span_ns(&self) -> (u64, u64) {
        let begins = self.transactions.iter().map(|shown| shown.transaction.invoked_ns);
        let ends = self.transactions.iter().map(|shown| shown.transaction.returned_ns);
        let from_ns = begins.clone().min().unwrap_or(0);
        (from_ns, ends.filter(|&end| end != u64::MAX).chain(begins).max().unwrap_or(from_ns))
    }

    /// Formats the transactions as table rows, with their processes and times.
    pub fn lines(&self) -> Vec<String> {
        let times: Vec<u64> = self
            .transactions
            .iter()
            .flat_map(|shown| [shown.transaction.invoked_ns, shown.transaction.returned_ns])
            .filter(|&time| time != u64::MAX)
            .collect();
        let digits = digits_of(&times);
        let line = |(number, shown): (usize, &Shown)| {
            let Transaction { process, invoked_ns, returned_ns, outcome, .. } = shown.transaction;
            let end = match (outcome, returned_ns) {
                (Outcome::Fail, _) => "failed".to_owned(),
                (_, u64::MAX) => "to an unknown time".to_owned(),
                (_, time) => format!("to {}", with_digits(time, digits)),
            };
            format!(
                "T{number}  {}  (process {process}, {} {end})",
                shown.text,
                with_digits(invoked_ns, digits)
            )
        };
        (1..).zip(&self.transactions).map(line).collect()
    }
}

/// Strips the quotes from a JSON string.
fn plain(text: &str) -> &str {
    text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text)
}

pub(super) fn key_text(all: &Transactions, key: Key) -> String {
    plain(all.key_name(key)).to_owned()
}

pub(super) fn value_text(all: &Transactions, value: Value) -> String {
    plain(&all.value_text(value)).to_owned()
}

/// Formats a list, eliding all but its last elements and the `highlighted` one.
fn list_text(all: &Transactions, list: &[Value], marked: Option<&str>) -> String {
    let n_last = if list.len() > ELEMENTS_MAX { ELEMENTS_MAX - 1 } else { list.len() };
    let first = list.len() - n_last;
    let is_marked = |value: Value| marked.is_some_and(|marked| value_text(all, value) == marked);
    let mut words: Vec<String> = Vec::new();
    let mut is_gap = false;
    for (place, &value) in list.iter().enumerate() {
        if place < first && !is_marked(value) {
            is_gap = true;
            continue;
        }
        words.extend(std::mem::take(&mut is_gap).then(|| "…".to_owned()));
        words.push(value_text(all, value));
    }
    format!("[{}]", words.join(" "))
}

fn seen_text(all: &Transactions, key: Key, step: Step, marked: Option<&str>) -> String {
    match step {
        Step::ReadValue(value) => value_text(all, value),
        Step::ReadNothing if all.lists[key.0 as usize].is_empty() => all.nothing_text().to_owned(),
        _ => list_text(all, all.list(key, step).unwrap_or_default(), marked),
    }
}

fn step_text(all: &Transactions, packed: &Packed, marked: Option<&str>) -> String {
    let key = key_text(all, packed.key());
    match packed.step() {
        Step::Append(value) => format!("append {} to {key}", value_text(all, value)),
        Step::Write(value) => format!("write {key} = {}", value_text(all, value)),
        step => format!("read {key}: {}", seen_text(all, packed.key(), step, marked)),
    }
}

/// Formats the explanation of a witness. Dependencies come from the sub-history, but values are
/// quoted from the full history, so that the user can find them in the file.
pub(super) struct Told<'t> {
    whole: &'t Transactions,
    places: &'t [u32],
    pub(super) facts: &'t Facts<'t>,
    /// A duplicate element that must not be elided from lists.
    marked: Option<String>,
}

impl Told<'_> {
    /// Formats the operations of `txn`, an index into the full history, on `keys`. A short
    /// transaction is shown completely.
    fn transaction(&self, place: u32, keys: &[Key]) -> String {
        let steps = self.whole.steps(place);
        let is_short = steps.len() <= PARTS_MAX / 2;
        let names: Vec<&str> = keys.iter().map(|&key| self.facts.all.key_name(key)).collect();
        let matters = |packed: &&Packed| {
            is_short || names.is_empty() || names.contains(&self.whole.key_name(packed.key()))
        };
        let mut parts: Vec<String> = steps
            .iter()
            .filter(matters)
            .take(PARTS_MAX)
            .map(|packed| step_text(self.whole, packed, self.marked.as_deref()))
            .collect();
        let others = steps.len() - parts.len();
        if others > 0 {
            parts.push(format!("{others} more"));
        }
        if parts.is_empty() { "nothing".to_owned() } else { parts.join(", ") }
    }

    /// Formats the value that `reader` got when it read `version` of `key`.
    pub(super) fn seen(&self, reader: u32, Common { key, version }: Common) -> String {
        let part = self.facts.all;
        let wrote = |transaction: u32, value: Value| {
            part.steps(transaction).iter().any(|packed| {
                packed.key() == key
                    && matches!(packed.step(), Step::Write(it) | Step::Append(it) if it == value)
            })
        };
        // The last element that the reader did not append itself identifies the version.
        let is_it = |step: Step| {
            let value = match step {
                Step::ReadValue(value) => Some(value),
                step => {
                    let mut list = part.list(key, step).unwrap_or_default().iter().rev();
                    list.find(|value| !wrote(reader, **value)).copied()
                }
            };
            match (self.facts.writer(version), value) {
                (Some(writer), Some(value)) => wrote(writer, value),
                // No transaction wrote the initial value.
                (None, Some(value)) => (0..part.len() as u32).all(|other| !wrote(other, value)),
                (writer, None) => writer.is_none(),
            }
        };
        let name = part.key_name(key);
        let found = reads(part, reader, name).into_iter().position(|(_, step)| is_it(step));
        self.read_texts(reader, key).into_iter().nth(found.unwrap_or(0)).unwrap_or_default()
    }

    /// Formats the result of each read of `key` by `reader`.
    pub(super) fn read_texts(&self, reader: u32, key: Key) -> Vec<String> {
        let part = self.facts.all;
        let name = part.key_name(key);
        // Lists in the sub-history lack other transactions' elements, so prefer the full history. A
        // register read is absent from the sub-history if its writer is.
        let in_part = reads(part, reader, name);
        let in_whole = reads(self.whole, self.places[reader as usize], name);
        let is_list = |(key, _): &(Key, Step)| !self.whole.lists[key.0 as usize].is_empty();
        let (all, reads) = if in_part.len() == in_whole.len() && in_whole.iter().any(is_list) {
            (self.whole, in_whole)
        } else {
            (part, in_part)
        };
        let text = |(key, step)| seen_text(all, key, step, self.marked.as_deref());
        reads.into_iter().map(text).collect()
    }

    /// Describes the first read of `key` that contains `value`, or else the first read, as in
    /// `T2 read x = [1 3]`.
    pub(super) fn read(&self, reader: u32, key: Key, value: Option<Value>) -> String {
        let part = self.facts.all;
        let has = |(key, step): &(Key, Step)| match (step, value) {
            (Step::ReadValue(seen), Some(value)) => *seen == value,
            (step, Some(value)) => part.list(*key, *step).is_some_and(|list| list.contains(&value)),
            (_, None) => true,
        };
        let found = reads(part, reader, part.key_name(key)).iter().position(has);
        let texts = self.read_texts(reader, key);
        let seen = texts.into_iter().nth(found.unwrap_or(0)).unwrap_or_default();
        format!("T{} read {} = {seen}", reader + 1, key_text(part, key))
    }
}

/// Returns the reads that transaction `txn` made of the key called `name`.
pub(super) fn reads(all: &Transactions, place: u32, name: &str) -> Vec<(Key, Step)> {
    let steps = all.steps(place).iter().filter(|packed| all.key_name(packed.key()) == name);
    let steps = steps.map(|packed| (packed.key(), packed.step()));
    steps.filter(|(_, step)| !matches!(step, Step::Append(_) | Step::Write(_))).collect()
}

/// Returns the keys that `evidence` refers to.
fn keys_of(facts: &Facts<'_>, proof: &Proof) -> Vec<Key> {
    match proof {
        Proof::Fault(fault) => vec![fault.key()],
        Proof::Circle(arrows) => {
            arrows.iter().filter_map(|arrow| Some(common(facts, *arrow)?.key)).collect()
        }
        Proof::NoOrder => Vec::new(),
    }
}

/// Returns the anomaly name of a cycle. Adya's names cover only data dependencies, so a cycle that
/// needs session or real-time order gets Elle's suffix. Histories have no predicate reads, so every
/// G2 is a G2-item.
fn circle_name(circle: &[Arrow]) -> &'static str {
    let whys: Vec<Why> = circle.iter().map(|arrow| arrow.why).collect();
    let n_missed = whys.iter().filter(|why| **why == Why::Missed).count();
    let has = |why: Why| whys.contains(&why);
    let next_to_each_other = whys
        .iter()
        .zip(whys.iter().cycle().skip(1))
        .any(|pair| pair == (&Why::Missed, &Why::Missed));
    let by_order = |[plain, session, real_time]: [&'static str; 3]| match (
        has(Why::Time),
        has(Why::Session),
    ) {
        (true, _) => real_time,
        (false, true) => session,
        (false, false) => plain,
    };
    macro_rules! named {
        ($words:literal, $name:literal) => {
            by_order([
                concat!($words, " (", $name, ")"),
                concat!($words, " (", $name, "-process)"),
                concat!($words, " (", $name, "-realtime)"),
            ])
        };
    }
    match n_missed {
        0 if has(Why::Seen) && (has(Why::Session) || has(Why::Time)) => "stale read",
        0 if has(Why::Seen) => "reads in two orders",
        0 if has(Why::Read) => named!("circular reads", "G1c"),
        0 => named!("writes in two orders", "G0"),
        1 if whys.len() == 2 && has(Why::Session) => {
            "a client misses its own past write (G-single-process)"
        }
        1 if whys.len() == 2 && has(Why::Time) => "stale read (G-single-realtime)",
        1 => named!("read skew", "G-single"),
        _ if next_to_each_other => named!("write skew", "G2-item"),
        _ => named!("long fork", "G-nonadjacent"),
    }
}

/// The key and version through which one transaction depends on another.
#[derive(Clone, Copy)]
pub(super) struct Common {
    pub(super) key: Key,
    /// The version that was read or, for a ww edge, overwritten.
    pub(super) version: u32,
}

/// Returns the key and version behind a data dependency; `None` for session and real-time edges.
fn common(facts: &Facts<'_>, Arrow { from, to, why }: Arrow) -> Option<Common> {
    match why {
        Why::Read => {
            let is_it = |version: u32| facts.writer(version) == Some(from);
            let read = facts.reads_of(to).iter().find(|read| is_it(read.version))?;
            Some(Common { key: read.key, version: read.version })
        }
        Why::Missed => {
            let is_missed = |key: Key, version: u32| {
                let Some(newer) = facts.version_of(to, key).filter(|newer| *newer != version)
                else {
                    return false;
                };
                let place = |version: u32| facts.versions[version as usize].place;
                facts.writer(version).is_none()
                    || place(newer) == LOOSE
                    || (place(version) != LOOSE && place(newer) > place(version))
            };
            let read =
                facts.reads_of(from).iter().find(|read| is_missed(read.key, read.version))?;
            Some(Common { key: read.key, version: read.version })
        }
        Why::Overwrite | Why::Seen => {
            let versions = facts.versions_of(from);
            let key = versions
                .map(|version| facts.versions[version as usize].key)
                .find(|&key| facts.version_of(to, key).is_some())?;
            Some(Common { key, version: facts.version_of(from, key)? })
        }
        Why::Own | Why::Session | Why::Time => None,
    }
}

impl Told<'_> {
    fn arrow(&self, arrow: Arrow) -> String {
        let facts = self.facts;
        let all = facts.all;
        let (from, to) = (format!("T{}", arrow.from + 1), format!("T{}", arrow.to + 1));
        let found = common(facts, arrow);
        match (arrow.why, found) {
            (Why::Session, _) => format!("the same client ran {from} before {to} (session order)"),
            (Why::Time, _) => format!("{from} finished before {to} began (real-time order)"),
            (Why::Read, Some(found)) => {
                let key = key_text(all, found.key);
                format!(
                    "{to} read {key} = {}, so it saw {from}'s write (wr dependency)",
                    self.seen(arrow.to, found)
                )
            }
            (Why::Missed, Some(found)) => {
                let key = key_text(all, found.key);
                format!(
                    "{from} read {key} = {}, so it did not see {to}'s write to {key} (rw \
                     anti-dependency)",
                    self.seen(arrow.from, found)
                )
            }
            (Why::Overwrite, Some(Common { key, .. })) => {
                let key = key_text(all, key);
                format!(
                    "both wrote {key}, and reads show that {from}'s write came first (ww \
                     dependency)"
                )
            }
            (Why::Seen, Some(Common { key, .. })) => {
                let key = key_text(all, key);
                format!(
                    "both wrote {key}, and a transaction that had already observed {from} read \
                     {to}'s value of {key} (inferred ww dependency)"
                )
            }
            _ => format!("{to} depends on {from}"),
        }
    }
}

/// Returns a violation of each of `levels` that holds for every candidate initial state.
/// `per_initial_state` has each candidate's violations, of the same or weaker levels.
pub(super) fn of_levels(starts: &[Vec<Violation>], levels: &[Level]) -> Vec<Violation> {
    let of_level = |&level: &Level| {
        let of_start = |violations: &Vec<Violation>| {
            violations.iter().find(|violation| level.implies(violation.level)).cloned()
        };
        let mut found = starts.iter().filter_map(of_start);
        let first = Violation { level, ..found.next()? };
        let mut transactions = first.transactions.clone();
        transactions.extend(found.flat_map(|violation| violation.transactions));
        transactions.light_sort_by_key(|shown| shown.place);
        transactions.dedup_by_key(|shown| shown.place);
        if transactions.len() == first.transactions.len() {
            return Some(first);
        }
        let text = format!(
            "no order of these {} transactions satisfies the isolation level, regardless of the \
             registers' initial values",
            transactions.len()
        );
        Some(Violation {
            anomaly: "no possible order",
            transactions,
            because: vec![text],
            arrows: Vec::new(),
            others: 0,
            history: String::new(),
            level,
        })
    };
    levels.iter().filter_map(of_level).collect()
}

#[cfg(test)]
mod tests {
    use super::Why::{Missed, Overwrite, Read, Session, Time};
    use super::*;

    #[test]
    fn a_cycle_has_the_standard_name_for_its_edges() {
        let cases: [(&[Why], &str); 11] = [
            (&[Overwrite, Overwrite], "writes in two orders (G0)"),
            (&[Overwrite, Time], "writes in two orders (G0-realtime)"),
            (&[Read, Overwrite], "circular reads (G1c)"),
            (&[Read, Session], "circular reads (G1c-process)"),
            (&[Read, Missed], "read skew (G-single)"),
            (&[Session, Time, Missed], "read skew (G-single-realtime)"),
            (&[Session, Missed], "a client misses its own past write (G-single-process)"),
            (&[Time, Missed], "stale read (G-single-realtime)"),
            (&[Missed, Missed], "write skew (G2-item)"),
            (&[Missed, Read, Missed], "write skew (G2-item)"),
            (&[Read, Missed, Read, Missed], "long fork (G-nonadjacent)"),
        ];
        for (whys, name) in cases {
            let arrow = |(from, &why)| Arrow { from, to: (from + 1) % whys.len() as u32, why };
            let cycle: Vec<Arrow> = (0..).zip(whys).map(arrow).collect();
            assert_eq!(circle_name(&cycle), name);
        }
    }
}
