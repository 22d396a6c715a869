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
//! ([`WRITES_REPLACE`]). Then no read may contain the values of two sequential writes;
//! [`find_stale_sibling`] checks this.
//!
//! A delete is a write without a value: it may replace whatever it could have seen. The header says
//! whether reads are sets ([`READS`]). Intervals are closed. Checking a read takes time logarithmic
//! in the key's writes.

use std::collections::BTreeMap;

use crate::history::History;
use crate::history::mark::Header;
use crate::history::operation::{Function, KeyId, Operation, Outcome};
use crate::model::Value;

/// Name of the header field that says what a read returns.
pub const READS: &str = "reads";

/// Value of the [`READS`] field if a read returns all sibling values of its key.
pub const READS_ARE_SETS: &str = "sets";

/// Name of the header field that is true if a write replaces everything acknowledged before it.
pub const WRITES_REPLACE: &str = "writes_replace";

/// Returns whether the header declares that reads return sets of siblings.
pub fn applies(header: Option<&Header>) -> bool {
    let reads = header.and_then(|header| header.extra.get(READS));
    reads.and_then(serde_json::Value::as_str) == Some(READS_ARE_SETS)
}

/// A violation on one multi-value key, or the reason why the key cannot be checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Flaw {
    /// A read returned a value that no write to the key can explain.
    Phantom {
        /// Index of the read in [`History::operations`].
        read: usize,
        /// The unexplained value, as JSON text.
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
pub fn check(history: &History) -> Vec<(Option<KeyId>, Flaw)> {
    let keys = by_key(history).into_iter();
    keys.filter_map(|(key, places)| Some((key, check_key(history, &places)?))).collect()
}

fn by_key(history: &History) -> BTreeMap<Option<KeyId>, Vec<usize>> {
    let mut by_key: BTreeMap<Option<KeyId>, Vec<usize>> = BTreeMap::new();
    for (place, operation) in history.operations.iter().enumerate() {
        by_key.entry(operation.key).or_default().push(place);
    }
    by_key
}

/// Finds the first read that returns a value together with one written after its acknowledgement.
/// Returns the indices of the older write, the newer write and the read, or `None` if the header
/// allows this.
///
/// Keys with deletes are skipped, because a later write cannot see what a tombstone made the store
/// forget.
pub(crate) fn outlived(history: &History) -> Option<[usize; 3]> {
    let header = history.header.as_ref()?;
    header.extra.get(WRITES_REPLACE)?.as_bool().filter(|is_promised| *is_promised)?;
    let all = &history.operations;
    let of_key = |places: &Vec<usize>| {
        let writes = Writes::of(history, places).ok().filter(|writes| writes.deletes.is_empty())?;
        let is_read = |place: &&usize| {
            all[**place].f == Function::Read && all[**place].outcome == Outcome::Ok
        };
        places.iter().filter(is_read).find_map(|&read| {
            let seen = values_in(history, &all[read]);
            let shown = || seen.iter().filter_map(|value| writes.by_value.get(value).copied());
            let acknowledged = shown().filter(|write| all[*write].outcome == Outcome::Ok);
            let older = acknowledged.min_by_key(|write| end_ns(&all[*write]))?;
            let newer = shown().max_by_key(|write| all[*write].invoked_ns)?;
            (end_ns(&all[older]) < all[newer].invoked_ns).then_some([older, newer, read])
        })
    };
    by_key(history).values().filter_map(of_key).min_by_key(|[.., read]| end_ns(&all[*read]))
}

/// Returns the sibling values that a read returned.
fn values_in(history: &History, read: &Operation) -> Vec<Value> {
    let seen = read.observed().map_or(Value::Null, |seen| Value::of(history, seen));
    match &seen {
        Value::Null => Vec::new(),
        Value::Integer(_) => vec![seen],
        Value::Json(_) => seen.items().unwrap_or_else(|| vec![seen]),
    }
}

/// The writes and deletes of one key, indexed for binary search.
#[derive(Default)]
struct Writes {
    /// Index of the write of each value.
    by_value: BTreeMap<Value, usize>,
    /// Acknowledged writes sorted by invocation time, each with the earliest completion from there
    /// on and the index of that write.
    acknowledged: Vec<(u64, u64, usize)>,
    /// Deletes sorted by invocation time, each with the latest completion so far.
    deletes: Vec<(u64, u64)>,
}

impl Writes {
    fn of(history: &History, places: &[usize]) -> Result<Writes, String> {
        let mut writes = Writes::default();
        for place in places {
            let operation = &history.operations[*place];
            match operation.f {
                Function::Read => continue,
                Function::Write => {}
                Function::Cas | Function::Other(_) => {
                    return Err("the key has operations other than reads and writes".into());
                }
            }
            if operation.outcome == Outcome::Fail {
                continue;
            }
            let value = Value::of(history, operation.argument);
            if value == Value::Null {
                writes.deletes.push((operation.invoked_ns, end_ns(operation)));
            } else if writes.by_value.insert(value.clone(), *place).is_some() {
                return Err(format!("{value} is written more than once"));
            } else if let (Outcome::Ok, Some(returned_ns)) =
                (operation.outcome, operation.returned_ns())
            {
                writes.acknowledged.push((operation.invoked_ns, returned_ns, *place));
            }
        }
        writes.acknowledged.sort_unstable();
        let mut first = (u64::MAX, 0);
        for (_, returned_ns, place) in writes.acknowledged.iter_mut().rev() {
            first = first.min((*returned_ns, *place));
            (*returned_ns, *place) = first;
        }
        writes.deletes.sort_unstable();
        let mut last_ns = 0;
        for (_, returned_ns) in &mut writes.deletes {
            last_ns = last_ns.max(*returned_ns);
            *returned_ns = last_ns;
        }
        Ok(writes)
    }

    /// Returns the latest completion among the deletes invoked by `time_ns`.
    fn deleted_until(&self, time_ns: u64) -> Option<u64> {
        let place = self.deletes.partition_point(|(invoked_ns, _)| *invoked_ns <= time_ns);
        self.deletes[..place].last().map(|(_, returned_ns)| *returned_ns)
    }

    /// Returns the completion time and index of the first write to be acknowledged among those
    /// invoked after `after_ns`, or among all writes if it is `None`.
    fn first_ended(&self, after_ns: Option<u64>) -> Option<(u64, usize)> {
        let place = after_ns.map_or(0, |after_ns| {
            self.acknowledged.partition_point(|(invoked_ns, ..)| *invoked_ns <= after_ns)
        });
        self.acknowledged.get(place).map(|(_, returned_ns, place)| (*returned_ns, *place))
    }
}

/// Returns the completion time, or `u64::MAX` if it is unknown.
fn end_ns(operation: &Operation) -> u64 {
    operation.returned_ns().unwrap_or(u64::MAX)
}

fn check_key(history: &History, places: &[usize]) -> Option<Flaw> {
    let writes = match Writes::of(history, places) {
        Ok(writes) => writes,
        Err(reason) => return Some(Flaw::Unjudged(reason)),
    };
    let is_read = |place: &&usize| {
        let operation = &history.operations[**place];
        operation.f == Function::Read && operation.outcome == Outcome::Ok
    };
    let flaws = places.iter().filter(is_read).filter_map(|place| {
        let flaw = check_read(history, &writes, *place)?;
        Some((end_ns(&history.operations[*place]), *place, flaw))
    });
    flaws.min_by_key(|(certain_ns, place, _)| (*certain_ns, *place)).map(|(.., flaw)| flaw)
}

fn check_read(history: &History, writes: &Writes, read: usize) -> Option<Flaw> {
    let operation = &history.operations[read];
    let read_end_ns = end_ns(operation);
    let values = values_in(history, operation);
    // No value in the read can have seen a write invoked after this time.
    let mut seen_until_ns = writes.deleted_until(read_end_ns);
    for value in values.into_iter().filter(|value| *value != Value::Null) {
        let write = writes.by_value.get(&value).map(|place| &history.operations[*place]);
        let Some(write) = write.filter(|write| write.invoked_ns <= read_end_ns) else {
            return Some(Flaw::Phantom { read, value: value.to_string() });
        };
        seen_until_ns = seen_until_ns.max(Some(end_ns(write)));
    }
    let (ended_ns, write) = writes.first_ended(seen_until_ns)?;
    (ended_ns < operation.invoked_ns).then_some(Flaw::Lost { read, write })
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;
    use serde_json::json;

    use super::*;

    /// A test operation: invocation time, completion time (`None` if indeterminate) and action.
    #[derive(Debug, Clone)]
    struct Step(u64, Option<u64>, Does);

    #[derive(Debug, Clone)]
    enum Does {
        Write(i64),
        Fail(i64),
        Delete,
        Read(Vec<i64>),
    }
    use Does::{Delete, Fail, Read, Write};

    fn history(steps: &[Step]) -> History {
        let mut lines: Vec<(u64, bool, String)> = Vec::new();
        for (process, Step(start, end, does)) in steps.iter().enumerate() {
            let (f, asked, ended, saw) = match does {
                Write(value) => ("write", json!(value), "ok", json!(value)),
                Fail(value) => ("write", json!(value), "fail", json!(value)),
                Delete => ("write", json!(null), "ok", json!(null)),
                Read(values) => ("read", json!(null), "ok", json!(values)),
            };
            let line = |time: u64, kind: &str, value| json!({"time": time, "type": kind, "process": process, "f": f, "key": "k", "value": value});
            lines.push((*start, false, line(*start, "invoke", asked).to_string()));
            if let Some(end) = end {
                lines.push((*end, true, line(*end, ended, saw).to_string()));
            }
        }
        lines.sort();
        let text: Vec<String> = lines.into_iter().map(|(.., line)| line).collect();
        History::read(text.join("\n").as_bytes()).unwrap()
    }

    fn is_broken(steps: &[Step]) -> bool {
        !check(&history(steps)).is_empty()
    }

    fn done(start: u64, end: u64, does: Does) -> Step {
        Step(start, Some(end), does)
    }

    #[test]
    fn an_acknowledged_value_is_there_or_was_replaced() {
        let both = [done(1, 4, Write(1)), done(2, 5, Write(2))];
        let with = |read: Step| is_broken(&[&both[..], &[read]].concat());
        assert!(!with(done(6, 7, Read(vec![1, 2]))));
        assert!(!with(done(6, 7, Read(vec![2]))), "2 may have seen 1");
        assert!(with(done(6, 7, Read(vec![]))));
        assert!(!with(done(5, 7, Read(vec![1]))), "2 had only just ended");
        let after = [done(1, 2, Write(1)), done(3, 4, Write(2))];
        assert!(!is_broken(&[&after[..], &[done(5, 6, Read(vec![2]))]].concat()));
        assert!(
            is_broken(&[&after[..], &[done(5, 6, Read(vec![1]))]].concat()),
            "1 cannot have seen 2"
        );
        assert!(
            !is_broken(&[&after[..], &[done(4, 6, Read(vec![1]))]].concat()),
            "2 had not ended before"
        );
    }

    #[test]
    fn a_value_of_unknown_outcome_may_come_and_may_replace() {
        let unknown = [Step(1, None, Write(1)), done(2, 3, Write(2))];
        for seen in [vec![1], vec![2], vec![1, 2]] {
            assert!(!is_broken(&[&unknown[..], &[done(4, 5, Read(seen))]].concat()));
        }
        assert!(is_broken(&[&unknown[..], &[done(4, 5, Read(vec![]))]].concat()));
    }

    #[test]
    fn what_nobody_can_have_written_is_a_phantom() {
        assert!(is_broken(&[done(1, 2, Read(vec![7]))]));
        assert!(is_broken(&[done(1, 2, Fail(7)), done(3, 4, Read(vec![7]))]));
        assert!(is_broken(&[done(1, 2, Read(vec![7])), done(3, 4, Write(7))]));
        assert!(!is_broken(&[done(1, 3, Read(vec![7])), done(3, 4, Write(7))]), "at the same time");
    }

    #[test]
    fn a_delete_may_have_replaced_what_it_could_have_seen() {
        let deleted = [done(1, 2, Write(1)), done(3, 4, Delete)];
        assert!(!is_broken(&[&deleted[..], &[done(5, 6, Read(vec![]))]].concat()));
        assert!(
            !is_broken(&[&deleted[..], &[done(5, 6, Read(vec![1]))]].concat()),
            "the rule is about values, not about absence"
        );
        let before = [done(1, 2, Delete), done(3, 4, Write(1))];
        assert!(is_broken(&[&before[..], &[done(5, 6, Read(vec![]))]].concat()));
        let later = [done(1, 2, Write(1)), done(5, 6, Read(vec![])), done(7, 8, Delete)];
        assert!(is_broken(&later), "that delete had not begun");
    }

    #[test]
    fn values_that_are_not_unique_are_not_judged() {
        let flaws = check(&history(&[done(1, 2, Write(1)), done(3, 4, Write(1))]));
        assert!(
            matches!(&flaws[..], [(Some(_), Flaw::Unjudged(reason))] if reason.contains("more than once"))
        );
    }

    /// Checks the definition directly, comparing every pair of operations.
    fn by_definition(steps: &[Step]) -> bool {
        let ends = |step: &Step| step.1.unwrap_or(u64::MAX);
        let reads = steps.iter().filter(|step| matches!(step.2, Read(_)) && step.1.is_some());
        reads.into_iter().any(|read| {
            let Read(seen) = &read.2 else { return false };
            let shown: Vec<Option<&Step>> = seen
                .iter()
                .map(|value| {
                    steps
                        .iter()
                        .find(|step| matches!(step.2, Write(written) if written == *value && step.0 <= ends(read)))
                })
                .collect();
            let deletes = steps.iter().filter(|step| matches!(step.2, Delete) && step.0 <= ends(read));
            let may_replace: Vec<&Step> = shown.iter().flatten().copied().chain(deletes).collect();
            let is_lost = |write: &&Step| {
                let Write(value) = write.2 else { return false };
                let is_before = write.1.is_some_and(|end| end < read.0);
                is_before && !seen.contains(&value) && may_replace.iter().all(|other| ends(other) < write.0)
            };
            shown.contains(&None) || steps.iter().any(|step| is_lost(&step))
        })
    }
    impl PartialEq for Step {
        fn eq(&self, other: &Step) -> bool {
            std::ptr::eq(self, other)
        }
    }

    #[test]
    fn says_what_the_definition_says_on_random_histories() {
        let mut chance = ChaCha8Rng::seed_from_u64(11);
        let mut broken = 0;
        for _ in 0..4000 {
            let n_writes = chance.random_range(1..5);
            let steps: Vec<Step> = (0..chance.random_range(2..9))
                .map(|number| {
                    let start = chance.random_range(1..16);
                    let does = match chance.random_range(0..12) {
                        _ if number < n_writes => Write(number),
                        0 => Delete,
                        1 => Fail(100 + number),
                        _ => Read((0..n_writes).filter(|_| chance.random_bool(0.5)).collect()),
                    };
                    let is_unknown = !matches!(does, Fail(_)) && chance.random_bool(0.1);
                    Step(start, (!is_unknown).then(|| start + chance.random_range(0..7)), does)
                })
                .collect();
            let expected = by_definition(&steps);
            assert_eq!(is_broken(&steps), expected, "{steps:?}");
            broken += u32::from(expected);
        }
        assert!((400..3600).contains(&broken), "{broken} of 4000 are broken");
    }

    #[test]
    fn applies_only_where_the_header_says_so() {
        let mut header = Header {
            squall_history: 1,
            run: String::new(),
            seed: 0,
            clock: Default::default(),
            requested: Vec::new(),
            system: String::new(),
            nodes: Vec::new(),
            spares: Vec::new(),
            workload: String::new(),
            clients: 0,
            traces: false,
            extra: Default::default(),
        };
        assert!(!applies(None) && !applies(Some(&header)));
        header.extra.insert(READS.into(), READS_ARE_SETS.into());
        assert!(applies(Some(&header)));
    }
}
