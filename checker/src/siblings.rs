//! Checks multi-value keys (siblings): every later read must contain each acknowledged value, or a
//! value that may have replaced it.
//!
//! A store with version vectors keeps concurrent writes side by side, and a read returns all of
//! them (Dynamo, SOSP 2007, §4.4). Such a key is not a register; it guarantees only that
//! acknowledged writes are not lost. **A write cannot have seen a write that was invoked after it
//! completed.** Only the store knows which other writes it saw, and its own claims are left to the
//! trace rules. So for each read:
//!
//! - every value comes from a write that did not fail and was invoked by the read's completion;
//! - for each write acknowledged before the read's invocation, the read contains its value, or the
//!   value of a write that had not completed before that write was invoked.
//!
//! Some stores also guarantee that a write sees everything acknowledged before its invocation
//! (`writes_replace`). Then no read may contain the values of two sequential writes;
//! `find_stale_sibling` checks this.
//!
//! A delete is a write without a value: it may replace whatever it could have seen. The header says
//! whether reads are sets (`reads`). Intervals are closed. Checking a read takes time logarithmic
//! in the key's writes.

use std::collections::BTreeMap;

use crate::history::History;
use crate::history::mark::{HistoryHeader, ReadResults};
use crate::history::operation::{KeyId, OpFunction, Operation, Outcome};
use crate::model::ModelValue;

/// Returns whether the header declares that reads return sets of siblings.
pub fn has_sibling_reads(header: Option<&HistoryHeader>) -> bool {
    header.is_some_and(|header| header.settings.reads == Some(ReadResults::Sets))
}

/// A violation on one multi-value key, or the reason why the key cannot be checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SiblingAnomaly {
    /// A read returned a value that no write to the key can explain.
    Phantom {
        /// Index of the read in [`History::operations`].
        read: usize,
        /// The value that was read although no write accounts for it, as JSON text.
        value: String,
    },
    /// A read returned neither an acknowledged value nor one that may have replaced it.
    Lost {
        /// Index of the read in [`History::operations`].
        read: usize,
        /// Index of the lost write.
        write: usize,
    },
    /// The key cannot be checked, for this reason.
    Unjudged(String),
}

/// Returns the first anomaly of each key that has one, in order of the keys' first appearance.
pub fn check(history: &History) -> Vec<(Option<KeyId>, SiblingAnomaly)> {
    let keys = indices_by_key(history).into_iter();
    keys.filter_map(|(key, indices)| Some((key, check_key(history, &indices)?))).collect()
}

fn indices_by_key(history: &History) -> BTreeMap<Option<KeyId>, Vec<usize>> {
    let mut by_key: BTreeMap<Option<KeyId>, Vec<usize>> = BTreeMap::new();
    for (index, operation) in history.operations.iter().enumerate() {
        by_key.entry(operation.key).or_default().push(index);
    }
    by_key
}

/// Finds the first read that returns an overwritten value beside the value that should have
/// replaced it. A write should replace every value that was acknowledged before the write began.
/// Returns the operation indices `[older write, newer write, read]`.
///
/// Applies only if the history's header declares that guarantee. Keys with deletes are skipped: a
/// tombstone can make the store forget a value, and a later write then cannot replace it.
pub(crate) fn find_stale_sibling(history: &History) -> Option<[usize; 3]> {
    if !history.header.as_ref()?.settings.writes_replace {
        return None;
    }
    let operations = &history.operations;
    let find_in_key = |indices: &Vec<usize>| {
        let writes = SiblingWriteIndex::from_operations(history, indices)
            .ok()
            .filter(|writes| writes.deletes.is_empty())?;
        let is_read = |index: &&usize| {
            operations[**index].f == OpFunction::Read && operations[**index].outcome == Outcome::Ok
        };
        indices.iter().filter(is_read).find_map(|&read| {
            let seen = sibling_values(history, &operations[read]);
            let read_writes =
                || seen.iter().filter_map(|value| writes.by_value.get(value).copied());
            let acknowledged =
                read_writes().filter(|write| operations[*write].outcome == Outcome::Ok);
            let older = acknowledged.min_by_key(|write| end_ns(&operations[*write]))?;
            let newer = read_writes().max_by_key(|write| operations[*write].invoked_ns)?;
            (end_ns(&operations[older]) < operations[newer].invoked_ns)
                .then_some([older, newer, read])
        })
    };
    indices_by_key(history)
        .values()
        .filter_map(find_in_key)
        .min_by_key(|[.., read]| end_ns(&operations[*read]))
}

/// Returns the sibling values that a read returned.
fn sibling_values(history: &History, read: &Operation) -> Vec<ModelValue> {
    let seen = read.observed().map_or(ModelValue::Null, |seen| ModelValue::from_id(history, seen));
    match &seen {
        ModelValue::Null => Vec::new(),
        ModelValue::Integer(_) => vec![seen],
        ModelValue::Json(_) => seen.items().unwrap_or_else(|| vec![seen]),
    }
}

/// The writes and deletes of one key, indexed for binary search.
#[derive(Default)]
struct SiblingWriteIndex {
    /// Index of the write of each value.
    by_value: BTreeMap<ModelValue, usize>,
    /// Answers "which write invoked after time t was acknowledged first?" by binary search. Each
    /// acknowledged write has one entry, sorted by invocation time. An entry is (its invocation
    /// time, completion time of the answer, operation index of the answer). The answer is chosen
    /// from this write and all later ones.
    acknowledged: Vec<(u64, u64, usize)>,
    /// Answers "when had all deletes invoked by time t completed?" by binary search. Each delete
    /// has one entry, sorted by invocation time. An entry is (its invocation time, latest
    /// completion time of this and all earlier deletes).
    deletes: Vec<(u64, u64)>,
}

impl SiblingWriteIndex {
    fn from_operations(
        history: &History,
        operation_indices: &[usize],
    ) -> Result<SiblingWriteIndex, String> {
        let mut writes = SiblingWriteIndex::default();
        for index in operation_indices {
            let operation = &history.operations[*index];
            match operation.f {
                OpFunction::Read => continue,
                OpFunction::Write => {}
                OpFunction::Cas | OpFunction::Other(_) => {
                    return Err("the key has operations other than reads and writes".into());
                }
            }
            if operation.outcome == Outcome::Fail {
                continue;
            }
            let value = ModelValue::from_id(history, operation.argument);
            if value == ModelValue::Null {
                writes.deletes.push((operation.invoked_ns, end_ns(operation)));
            } else if writes.by_value.insert(value.clone(), *index).is_some() {
                return Err(format!("{value} is written more than once"));
            } else if let (Outcome::Ok, Some(returned_ns)) =
                (operation.outcome, operation.returned_ns())
            {
                writes.acknowledged.push((operation.invoked_ns, returned_ns, *index));
            }
        }
        writes.acknowledged.sort_unstable();
        let mut first = (u64::MAX, 0);
        for (_, returned_ns, index) in writes.acknowledged.iter_mut().rev() {
            first = first.min((*returned_ns, *index));
            (*returned_ns, *index) = first;
        }
        writes.deletes.sort_unstable();
        let mut last_ns = 0;
        for (_, returned_ns) in &mut writes.deletes {
            last_ns = last_ns.max(*returned_ns);
            *returned_ns = last_ns;
        }
        Ok(writes)
    }

    /// Considers the deletes invoked at or before `invoked_by_ns`, and returns when the last of
    /// them completed. Returns `None` if there are none.
    fn deletes_completed_by_ns(&self, invoked_by_ns: u64) -> Option<u64> {
        let index = self.deletes.partition_point(|(invoked_ns, _)| *invoked_ns <= invoked_by_ns);
        self.deletes[..index].last().map(|(_, returned_ns)| *returned_ns)
    }

    /// Finds the write that was acknowledged first, and returns its completion time and operation
    /// index. If `invoked_after_ns` is given, only writes invoked after that time count.
    fn first_acknowledged_write(&self, invoked_after_ns: Option<u64>) -> Option<(u64, usize)> {
        let index = invoked_after_ns.map_or(0, |invoked_after_ns| {
            self.acknowledged.partition_point(|(invoked_ns, ..)| *invoked_ns <= invoked_after_ns)
        });
        self.acknowledged.get(index).map(|(_, returned_ns, index)| (*returned_ns, *index))
    }
}

/// Returns the completion time, or `u64::MAX` if it is unknown.
fn end_ns(operation: &Operation) -> u64 {
    operation.returned_ns().unwrap_or(u64::MAX)
}

fn check_key(history: &History, indices: &[usize]) -> Option<SiblingAnomaly> {
    let writes = match SiblingWriteIndex::from_operations(history, indices) {
        Ok(writes) => writes,
        Err(reason) => return Some(SiblingAnomaly::Unjudged(reason)),
    };
    let is_read = |index: &&usize| {
        let operation = &history.operations[**index];
        operation.f == OpFunction::Read && operation.outcome == Outcome::Ok
    };
    let anomalies = indices.iter().filter(is_read).filter_map(|index| {
        let anomaly = check_read(history, &writes, *index)?;
        Some((end_ns(&history.operations[*index]), *index, anomaly))
    });
    anomalies
        .min_by_key(|(certain_ns, index, _)| (*certain_ns, *index))
        .map(|(.., anomaly)| anomaly)
}

fn check_read(
    history: &History,
    writes: &SiblingWriteIndex,
    read: usize,
) -> Option<SiblingAnomaly> {
    let operation = &history.operations[read];
    let read_end_ns = end_ns(operation);
    let values = sibling_values(history, operation);
    // No value in the read can have seen a write invoked after this time.
    let mut seen_until_ns = writes.deletes_completed_by_ns(read_end_ns);
    for value in values.into_iter().filter(|value| *value != ModelValue::Null) {
        let write = writes.by_value.get(&value).map(|index| &history.operations[*index]);
        let Some(write) = write.filter(|write| write.invoked_ns <= read_end_ns) else {
            return Some(SiblingAnomaly::Phantom { read, value: value.to_string() });
        };
        seen_until_ns = seen_until_ns.max(Some(end_ns(write)));
    }
    let (ended_ns, write) = writes.first_acknowledged_write(seen_until_ns)?;
    (ended_ns < operation.invoked_ns).then_some(SiblingAnomaly::Lost { read, write })
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;
    use serde_json::json;

    use super::*;

    /// A test operation: invocation time, completion time (`None` if indeterminate) and action.
    #[derive(Debug, Clone)]
    struct SiblingTestOp(u64, Option<u64>, SiblingTestAction);

    #[derive(Debug, Clone)]
    enum SiblingTestAction {
        Write(i64),
        Fail(i64),
        Delete,
        Read(Vec<i64>),
    }
    use SiblingTestAction::{Delete, Fail, Read, Write};

    fn build_history(steps: &[SiblingTestOp]) -> History {
        let mut lines: Vec<(u64, bool, String)> = Vec::new();
        for (process, SiblingTestOp(start, end, action)) in steps.iter().enumerate() {
            let (f, argument, outcome, result) = match action {
                Write(value) => ("write", json!(value), "ok", json!(value)),
                Fail(value) => ("write", json!(value), "fail", json!(value)),
                Delete => ("write", json!(null), "ok", json!(null)),
                Read(values) => ("read", json!(null), "ok", json!(values)),
            };
            let line = |time: u64, kind: &str, value| json!({"time": time, "type": kind, "process": process, "f": f, "key": "k", "value": value});
            lines.push((*start, false, line(*start, "invoke", argument).to_string()));
            if let Some(end) = end {
                lines.push((*end, true, line(*end, outcome, result).to_string()));
            }
        }
        lines.sort();
        let text: Vec<String> = lines.into_iter().map(|(.., line)| line).collect();
        History::read(text.join("\n").as_bytes()).unwrap()
    }

    fn has_anomaly(steps: &[SiblingTestOp]) -> bool {
        !check(&build_history(steps)).is_empty()
    }

    fn completed_op(start: u64, end: u64, action: SiblingTestAction) -> SiblingTestOp {
        SiblingTestOp(start, Some(end), action)
    }

    #[test]
    fn an_acknowledged_value_is_there_or_was_replaced() {
        let both = [completed_op(1, 4, Write(1)), completed_op(2, 5, Write(2))];
        let with = |read: SiblingTestOp| has_anomaly(&[&both[..], &[read]].concat());
        assert!(!with(completed_op(6, 7, Read(vec![1, 2]))));
        assert!(!with(completed_op(6, 7, Read(vec![2]))), "2 may have seen 1");
        assert!(with(completed_op(6, 7, Read(vec![]))));
        assert!(!with(completed_op(5, 7, Read(vec![1]))), "2 had only just ended");
        let after = [completed_op(1, 2, Write(1)), completed_op(3, 4, Write(2))];
        assert!(!has_anomaly(&[&after[..], &[completed_op(5, 6, Read(vec![2]))]].concat()));
        assert!(
            has_anomaly(&[&after[..], &[completed_op(5, 6, Read(vec![1]))]].concat()),
            "1 cannot have seen 2"
        );
        assert!(
            !has_anomaly(&[&after[..], &[completed_op(4, 6, Read(vec![1]))]].concat()),
            "2 had not ended before"
        );
    }

    #[test]
    fn indeterminate_write_may_appear_and_may_replace() {
        let unknown = [SiblingTestOp(1, None, Write(1)), completed_op(2, 3, Write(2))];
        for seen in [vec![1], vec![2], vec![1, 2]] {
            assert!(!has_anomaly(&[&unknown[..], &[completed_op(4, 5, Read(seen))]].concat()));
        }
        assert!(has_anomaly(&[&unknown[..], &[completed_op(4, 5, Read(vec![]))]].concat()));
    }

    #[test]
    fn unwritten_value_is_a_phantom() {
        assert!(has_anomaly(&[completed_op(1, 2, Read(vec![7]))]));
        assert!(has_anomaly(&[completed_op(1, 2, Fail(7)), completed_op(3, 4, Read(vec![7]))]));
        assert!(has_anomaly(&[completed_op(1, 2, Read(vec![7])), completed_op(3, 4, Write(7))]));
        assert!(
            !has_anomaly(&[completed_op(1, 3, Read(vec![7])), completed_op(3, 4, Write(7))]),
            "at the same time"
        );
    }

    #[test]
    fn a_delete_may_have_replaced_what_it_could_have_seen() {
        let deleted = [completed_op(1, 2, Write(1)), completed_op(3, 4, Delete)];
        assert!(!has_anomaly(&[&deleted[..], &[completed_op(5, 6, Read(vec![]))]].concat()));
        assert!(
            !has_anomaly(&[&deleted[..], &[completed_op(5, 6, Read(vec![1]))]].concat()),
            "the rule is about values, not about absence"
        );
        let before = [completed_op(1, 2, Delete), completed_op(3, 4, Write(1))];
        assert!(has_anomaly(&[&before[..], &[completed_op(5, 6, Read(vec![]))]].concat()));
        let later = [
            completed_op(1, 2, Write(1)),
            completed_op(5, 6, Read(vec![])),
            completed_op(7, 8, Delete),
        ];
        assert!(has_anomaly(&later), "that delete had not begun");
    }

    #[test]
    fn duplicate_values_are_not_checked() {
        let anomalies =
            check(&build_history(&[completed_op(1, 2, Write(1)), completed_op(3, 4, Write(1))]));
        assert!(
            matches!(&anomalies[..], [(Some(_), SiblingAnomaly::Unjudged(reason))] if reason.contains("more than once"))
        );
    }

    /// Checks the definition directly, comparing every pair of operations.
    fn has_anomaly_brute_force(steps: &[SiblingTestOp]) -> bool {
        let ends = |step: &SiblingTestOp| step.1.unwrap_or(u64::MAX);
        let reads = steps.iter().filter(|step| matches!(step.2, Read(_)) && step.1.is_some());
        reads.into_iter().any(|read| {
            let Read(seen) = &read.2 else { return false };
            let shown: Vec<Option<&SiblingTestOp>> = seen
                .iter()
                .map(|value| {
                    steps
                        .iter()
                        .find(|step| matches!(step.2, Write(written) if written == *value && step.0 <= ends(read)))
                })
                .collect();
            let deletes = steps.iter().filter(|step| matches!(step.2, Delete) && step.0 <= ends(read));
            let may_replace: Vec<&SiblingTestOp> = shown.iter().flatten().copied().chain(deletes).collect();
            let is_lost = |write: &&SiblingTestOp| {
                let Write(value) = write.2 else { return false };
                let is_before = write.1.is_some_and(|end| end < read.0);
                is_before && !seen.contains(&value) && may_replace.iter().all(|other| ends(other) < write.0)
            };
            shown.contains(&None) || steps.iter().any(|step| is_lost(&step))
        })
    }
    impl PartialEq for SiblingTestOp {
        fn eq(&self, other: &SiblingTestOp) -> bool {
            std::ptr::eq(self, other)
        }
    }

    #[test]
    fn agrees_with_brute_force_on_random_histories() {
        let mut rng = ChaCha8Rng::seed_from_u64(11);
        let mut broken = 0;
        for _ in 0..4000 {
            let n_writes = rng.random_range(1..5);
            let steps: Vec<SiblingTestOp> = (0..rng.random_range(2..9))
                .map(|number| {
                    let start = rng.random_range(1..16);
                    let action = match rng.random_range(0..12) {
                        _ if number < n_writes => Write(number),
                        0 => Delete,
                        1 => Fail(100 + number),
                        _ => Read((0..n_writes).filter(|_| rng.random_bool(0.5)).collect()),
                    };
                    let is_unknown = !matches!(action, Fail(_)) && rng.random_bool(0.1);
                    SiblingTestOp(
                        start,
                        (!is_unknown).then(|| start + rng.random_range(0..7)),
                        action,
                    )
                })
                .collect();
            let expected = has_anomaly_brute_force(&steps);
            assert_eq!(has_anomaly(&steps), expected, "{steps:?}");
            broken += u32::from(expected);
        }
        assert!((400..3600).contains(&broken), "{broken} of 4000 are broken");
    }

    #[test]
    fn applies_only_if_header_declares_set_reads() {
        let mut header = HistoryHeader::default();
        assert!(!has_sibling_reads(None) && !has_sibling_reads(Some(&header)));
        header.settings.reads = Some(ReadResults::Sets);
        assert!(has_sibling_reads(Some(&header)));
    }
}
