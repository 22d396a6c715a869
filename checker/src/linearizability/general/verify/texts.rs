//! Verifies counterexamples for string keys, by scanning all writes from which a read's text could
//! derive.
//!
//! It shares no code with the algorithm, and follows the definition: the last write before a read
//! began before the read returned, wrote a prefix of the read's text, and was not followed by a
//! write that returned before the read began.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::super::claim::model_ops;
use crate::history::History;
use crate::model::{KvModel, ModelValue, RegisterOp};

/// A value that was read or written, with the operation's interval.
#[derive(Debug, Clone)]
struct TimedText {
    value: ModelValue,
    text: Option<String>,
    invoked_ns: i64,
    returned_ns: i64,
}

impl TimedText {
    fn new(value: &ModelValue, invoked_ns: i64, returned_ns: i64) -> TimedText {
        TimedText {
            value: value.clone(),
            // Appending to null is the same as appending to the empty text.
            text: if *value == ModelValue::Null { Some(String::new()) } else { value.text() },
            invoked_ns,
            returned_ns,
        }
    }

    /// Returns the suffix that appends must have added to `from` to give this value, or `None` if
    /// that is impossible.
    fn suffix_after<'a>(&'a self, from: &TimedText) -> Option<&'a str> {
        if from.value == self.value {
            return Some("");
        }
        let text = self.text.as_ref().filter(|_| self.value != ModelValue::Null)?;
        text.strip_prefix(from.text.as_deref()?)
    }
}

struct TimedAppend {
    text: Arc<str>,
    invoked_ns: i64,
    returned_ns: i64,
}

/// The writes and appends of one key, and the reads that the counterexample cites.
struct KeyTexts {
    /// The initial null, and the values of all writes and compare-and-sets.
    writes: Vec<TimedText>,
    appends: Vec<TimedAppend>,
    /// Indices into `appends` of those that the counterexample cites.
    cited_appends: Vec<usize>,
    reads: Vec<TimedText>,
}

impl KeyTexts {
    fn new(history: &History, indices: &[u32], window: &[usize]) -> Option<KeyTexts> {
        let mut key = KeyTexts {
            writes: vec![TimedText::new(&ModelValue::Null, i64::MIN, i64::MIN)],
            appends: Vec::new(),
            cited_appends: Vec::new(),
            reads: Vec::new(),
        };
        let mut name: Option<String> = None;
        for item in model_ops(history, &KvModel, indices.iter().map(|&index| index as usize)) {
            let [micro] = &item.op.0[..] else { return None };
            if *name.get_or_insert_with(|| micro.key.clone()) != micro.key {
                return None;
            }
            let timed =
                |value: &ModelValue| TimedText::new(value, item.invoked_ns, item.returned_ns);
            let is_cited = window.contains(&item.index);
            match &micro.op {
                RegisterOp::Read(value) if is_cited => key.reads.push(timed(value)),
                RegisterOp::Read(_) | RegisterOp::NotRead(_) => {}
                RegisterOp::Write(new) | RegisterOp::Cas(_, new) => key.writes.push(timed(new)),
                RegisterOp::Append(text) => {
                    key.cited_appends.extend(is_cited.then_some(key.appends.len()));
                    key.appends.push(TimedAppend {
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
    fn find_base_write(&self, read: &TimedText) -> Result<Option<usize>, NoBaseWrite> {
        let done = self.writes.iter().filter(|write| write.returned_ns < read.invoked_ns);
        let overwritten_ns = done.map(|write| write.invoked_ns).max().unwrap_or(i64::MIN);
        let is_possible = |write: &TimedText| {
            write.invoked_ns <= read.returned_ns
                && write.returned_ns >= overwritten_ns
                && read.suffix_after(write).is_some()
        };
        let mut possible = (0..self.writes.len()).filter(|&index| is_possible(&self.writes[index]));
        let first = possible.next().ok_or(NoBaseWrite)?;
        Ok(possible.next().is_none().then_some(first))
    }

    /// Returns whether the cited operations rule out `read`.
    fn is_impossible(&self, read: &TimedText) -> bool {
        let base = match self.find_base_write(read) {
            Err(NoBaseWrite) => return true,
            Ok(None) => return false,
            Ok(Some(base)) => base,
        };
        let same = self.reads.iter().filter(|other| self.find_base_write(other) == Ok(Some(base)));
        let mut known = same.chain([&self.writes[base]]);
        self.has_phantom_suffix(read, &self.writes[base])
            || known.any(|known| self.contradicts(known, read))
    }

    /// Returns whether `read` conflicts with `known`, a value that the key held in the same epoch.
    fn contradicts(&self, known: &TimedText, read: &TimedText) -> bool {
        let Some(suffix) = read.suffix_after(known) else {
            return known.returned_ns < read.invoked_ns || known.suffix_after(read).is_none();
        };
        self.cited_appends.iter().map(|&index| &self.appends[index]).any(|append| {
            let between =
                known.returned_ns < append.invoked_ns && append.returned_ns < read.invoked_ns;
            between
                && (read.text.is_none()
                    || read.value == ModelValue::Null
                    || !suffix.contains(&*append.text))
        })
    }

    /// Returns whether the suffix of `read` after `base` cannot be built from the appends invoked
    /// before `read` returned. Returns false if the decomposition is ambiguous.
    fn has_phantom_suffix(&self, read: &TimedText, base: &TimedText) -> bool {
        let Some(mut suffix) = read.suffix_after(base) else { return false };
        let mut available: HashMap<&str, usize> = HashMap::new();
        let begun = self.appends.iter().filter(|append| append.invoked_ns <= read.returned_ns);
        begun.for_each(|append| *available.entry(&append.text).or_default() += 1);
        let lengths: BTreeSet<usize> =
            available.keys().map(|text| text.len()).filter(|&length| length > 0).collect();
        while !suffix.is_empty() {
            let mut fitting = lengths
                .iter()
                .filter_map(|&length| suffix.get(..length))
                .filter(|text| available.contains_key(text));
            let (piece, other) = (fitting.next(), fitting.next());
            if other.is_some() {
                return false;
            }
            match piece.and_then(|piece| Some((piece, available.get_mut(piece)?))) {
                None | Some((_, 0)) => return true,
                Some((piece, count)) => {
                    *count -= 1;
                    suffix = &suffix[piece.len()..];
                }
            }
        }
        false
    }
}

/// Error for a read that cannot derive from any write.
#[derive(Debug, PartialEq, Eq)]
struct NoBaseWrite;

/// Returns whether the operations in `window` prove the key at `indices` not linearizable,
/// regardless of the others.
pub(in super::super) fn window_refutes_key(
    history: &History,
    indices: &[u32],
    window: &[usize],
) -> bool {
    let key = KeyTexts::new(history, indices, window);
    key.is_some_and(|key| key.reads.iter().any(|read| key.is_impossible(read)))
}
