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
struct TimedStringValue {
    value: ModelValue,
    text: Option<String>,
    invoked_ns: i64,
    returned_ns: i64,
}

impl TimedStringValue {
    fn new(value: &ModelValue, invoked_ns: i64, returned_ns: i64) -> TimedStringValue {
        TimedStringValue {
            value: value.clone(),
            // Appending to null is the same as appending to the empty text.
            text: if *value == ModelValue::Null { Some(String::new()) } else { value.text() },
            invoked_ns,
            returned_ns,
        }
    }

    /// Returns the string that must have been appended to `earlier` to produce this value; `None`
    /// if `earlier` is not a prefix of it.
    fn suffix_appended_since<'a>(&'a self, earlier: &TimedStringValue) -> Option<&'a str> {
        if earlier.value == self.value {
            return Some("");
        }
        let text = self.text.as_ref().filter(|_| self.value != ModelValue::Null)?;
        text.strip_prefix(earlier.text.as_deref()?)
    }
}

struct TimedAppend {
    text: Arc<str>,
    invoked_ns: i64,
    returned_ns: i64,
}

/// The operations on one string key that are needed to verify a counterexample. These are all of
/// the key's writes and appends, but only the reads in the counterexample.
struct StringKeyOperations {
    /// The key's initial null, followed by each value that a write or compare-and-set stored.
    writes: Vec<TimedStringValue>,
    appends: Vec<TimedAppend>,
    /// Indices into `appends` of those that the counterexample cites.
    cited_appends: Vec<usize>,
    reads: Vec<TimedStringValue>,
}

impl StringKeyOperations {
    fn new(
        history: &History,
        key_indices: &[u32],
        counterexample: &[usize],
    ) -> Option<StringKeyOperations> {
        let mut key = StringKeyOperations {
            writes: vec![TimedStringValue::new(&ModelValue::Null, i64::MIN, i64::MIN)],
            appends: Vec::new(),
            cited_appends: Vec::new(),
            reads: Vec::new(),
        };
        let mut name: Option<String> = None;
        for item in model_ops(history, &KvModel, key_indices.iter().map(|&index| index as usize)) {
            let [micro] = &item.op.0[..] else { return None };
            if *name.get_or_insert_with(|| micro.key.clone()) != micro.key {
                return None;
            }
            let timed = |value: &ModelValue| {
                TimedStringValue::new(value, item.invoked_ns, item.returned_ns)
            };
            let is_cited = counterexample.contains(&item.index);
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

    /// Returns the index of the write that `read` observed, possibly with appends after it. Returns
    /// `Ok(None)` if there are several candidates, and an error if there is none.
    fn find_write_observed_by(
        &self,
        read: &TimedStringValue,
    ) -> Result<Option<usize>, NoObservableWrite> {
        let done = self.writes.iter().filter(|write| write.returned_ns < read.invoked_ns);
        let overwritten_ns = done.map(|write| write.invoked_ns).max().unwrap_or(i64::MIN);
        let is_possible = |write: &TimedStringValue| {
            write.invoked_ns <= read.returned_ns
                && write.returned_ns >= overwritten_ns
                && read.suffix_appended_since(write).is_some()
        };
        let mut possible = (0..self.writes.len()).filter(|&index| is_possible(&self.writes[index]));
        let first = possible.next().ok_or(NoObservableWrite)?;
        Ok(possible.next().is_none().then_some(first))
    }

    /// Returns whether `read` returned a value that it cannot have observed. The evidence is the
    /// key's writes and appends, and the other reads in the counterexample.
    fn is_read_impossible(&self, read: &TimedStringValue) -> bool {
        let base = match self.find_write_observed_by(read) {
            Err(NoObservableWrite) => return true,
            Ok(None) => return false,
            Ok(Some(base)) => base,
        };
        let same =
            self.reads.iter().filter(|other| self.find_write_observed_by(other) == Ok(Some(base)));
        let mut known = same.chain([&self.writes[base]]);
        self.has_suffix_no_appends_explain(read, &self.writes[base])
            || known.any(|known| self.contradicts_known_value(known, read))
    }

    /// Returns whether `read` contradicts `known`, another value that the key held after the same
    /// write. For example, appends cannot produce both `"ab"` and `"ac"`.
    fn contradicts_known_value(&self, known: &TimedStringValue, read: &TimedStringValue) -> bool {
        let Some(suffix) = read.suffix_appended_since(known) else {
            return known.returned_ns < read.invoked_ns
                || known.suffix_appended_since(read).is_none();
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

    /// Returns whether the text that `read` has after `base` cannot have been appended. Only
    /// appends invoked before `read` returned count. If the text splits into appends in several
    /// ways, gives up and returns `false`.
    fn has_suffix_no_appends_explain(
        &self,
        read: &TimedStringValue,
        base: &TimedStringValue,
    ) -> bool {
        let Some(mut suffix) = read.suffix_appended_since(base) else { return false };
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

/// Error: a read's value does not start with the value of any write that it could have observed.
#[derive(Debug, PartialEq, Eq)]
struct NoObservableWrite;

/// Returns whether `counterexample` proves that a key is not linearizable. Both it and
/// `key_indices`, which lists all operations on the key, hold indices into `history`.
pub(in super::super) fn proves_not_linearizable(
    history: &History,
    key_indices: &[u32],
    counterexample: &[usize],
) -> bool {
    let key = StringKeyOperations::new(history, key_indices, counterexample);
    key.is_some_and(|key| key.reads.iter().any(|read| key.is_read_impossible(read)))
}
