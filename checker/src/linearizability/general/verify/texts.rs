//! Verifies counterexamples for string keys, by scanning all writes from which a read's text could
//! derive.
//!
//! It shares no code with the algorithm, and follows the definition: the last write before a read
//! began before the read returned, wrote a prefix of the read's text, and was not followed by a
//! write that returned before the read began.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::super::claim::seen;
use crate::history::History;
use crate::model::{Kv, RegisterOp, Value};

/// A value that was read or written, with the operation's interval.
#[derive(Debug, Clone)]
struct Shown {
    value: Value,
    text: Option<String>,
    invoked_ns: i64,
    returned_ns: i64,
}

impl Shown {
    fn of(value: &Value, invoked_ns: i64, returned_ns: i64) -> Shown {
        Shown {
            value: value.clone(),
            // Appending to null is the same as appending to the empty text.
            text: if *value == Value::Null { Some(String::new()) } else { value.text() },
            invoked_ns,
            returned_ns,
        }
    }

    /// Returns the suffix that appends must have added to `from` to give this value, or `None` if
    /// that is impossible.
    fn behind<'a>(&'a self, from: &Shown) -> Option<&'a str> {
        if from.value == self.value {
            return Some("");
        }
        let text = self.text.as_ref().filter(|_| self.value != Value::Null)?;
        text.strip_prefix(from.text.as_deref()?)
    }
}

struct Append {
    text: Arc<str>,
    invoked_ns: i64,
    returned_ns: i64,
}

/// The writes and appends of one key, and the reads that the counterexample cites.
struct Key {
    /// The initial null, and the values of all writes and compare-and-sets.
    left: Vec<Shown>,
    appends: Vec<Append>,
    /// Indices into `appends` of those that the counterexample cites.
    named: Vec<usize>,
    reads: Vec<Shown>,
}

impl Key {
    fn of(history: &History, places: &[u32], window: &[usize]) -> Option<Key> {
        let mut key = Key {
            left: vec![Shown::of(&Value::Null, i64::MIN, i64::MIN)],
            appends: Vec::new(),
            named: Vec::new(),
            reads: Vec::new(),
        };
        let mut name: Option<String> = None;
        for item in seen(history, &Kv, places.iter().map(|&place| place as usize)) {
            let [micro] = &item.op.0[..] else { return None };
            if *name.get_or_insert_with(|| micro.key.clone()) != micro.key {
                return None;
            }
            let shown = |value: &Value| Shown::of(value, item.invoked_ns, item.returned_ns);
            let is_named = window.contains(&item.place);
            match &micro.op {
                RegisterOp::Read(value) if is_named => key.reads.push(shown(value)),
                RegisterOp::Read(_) | RegisterOp::NotRead(_) => {}
                RegisterOp::Write(new) | RegisterOp::Cas(_, new) => key.left.push(shown(new)),
                RegisterOp::Append(text) => {
                    key.named.extend(is_named.then_some(key.appends.len()));
                    key.appends.push(Append {
                        text: text.clone(),
                        invoked_ns: item.invoked_ns,
                        returned_ns: item.returned_ns,
                    });
                }
            }
        }
        Some(key)
    }

    /// Returns the only write that can be the last before `read`, `Ok(None)` if several can, or an
    /// error if none can.
    fn base(&self, read: &Shown) -> Result<Option<usize>, NoBase> {
        let done = self.left.iter().filter(|left| left.returned_ns < read.invoked_ns);
        let overwritten_ns = done.map(|left| left.invoked_ns).max().unwrap_or(i64::MIN);
        let is_possible = |left: &Shown| {
            left.invoked_ns <= read.returned_ns
                && left.returned_ns >= overwritten_ns
                && read.behind(left).is_some()
        };
        let mut possible = (0..self.left.len()).filter(|&place| is_possible(&self.left[place]));
        let first = possible.next().ok_or(NoBase)?;
        Ok(possible.next().is_none().then_some(first))
    }

    /// Returns whether the cited operations rule out `read`.
    fn is_impossible(&self, read: &Shown) -> bool {
        let base = match self.base(read) {
            Err(NoBase) => return true,
            Ok(None) => return false,
            Ok(Some(base)) => base,
        };
        let same = self.reads.iter().filter(|other| self.base(other) == Ok(Some(base)));
        let mut known = same.chain([&self.left[base]]);
        self.is_made_up(read, &self.left[base]) || known.any(|known| self.contradicts(known, read))
    }

    /// Returns whether `read` conflicts with `known`, a value that the key held in the same epoch.
    fn contradicts(&self, known: &Shown, read: &Shown) -> bool {
        let Some(behind) = read.behind(known) else {
            return known.returned_ns < read.invoked_ns || known.behind(read).is_none();
        };
        self.named.iter().map(|&place| &self.appends[place]).any(|append| {
            let between =
                known.returned_ns < append.invoked_ns && append.returned_ns < read.invoked_ns;
            between
                && (read.text.is_none()
                    || read.value == Value::Null
                    || !behind.contains(&*append.text))
        })
    }

    /// Returns whether the suffix of `read` after `base` cannot be built from the appends invoked
    /// before `read` returned. Returns false if the decomposition is ambiguous.
    fn is_made_up(&self, read: &Shown, base: &Shown) -> bool {
        let Some(mut behind) = read.behind(base) else { return false };
        let mut left: HashMap<&str, usize> = HashMap::new();
        let begun = self.appends.iter().filter(|append| append.invoked_ns <= read.returned_ns);
        begun.for_each(|append| *left.entry(&append.text).or_default() += 1);
        let lengths: BTreeSet<usize> =
            left.keys().map(|text| text.len()).filter(|&length| length > 0).collect();
        while !behind.is_empty() {
            let mut fitting = lengths
                .iter()
                .filter_map(|&length| behind.get(..length))
                .filter(|text| left.contains_key(text));
            let (piece, other) = (fitting.next(), fitting.next());
            if other.is_some() {
                return false;
            }
            match piece.and_then(|piece| Some((piece, left.get_mut(piece)?))) {
                None | Some((_, 0)) => return true,
                Some((piece, count)) => {
                    *count -= 1;
                    behind = &behind[piece.len()..];
                }
            }
        }
        false
    }
}

/// Error for a read that cannot derive from any write.
#[derive(Debug, PartialEq, Eq)]
struct NoBase;

/// Returns whether the operations in `window` prove the key at `indices` not linearizable,
/// regardless of the others.
pub(in super::super) fn refutes(history: &History, places: &[u32], window: &[usize]) -> bool {
    let key = Key::of(history, places, window);
    key.is_some_and(|key| key.reads.iter().any(|read| key.is_impossible(read)))
}
