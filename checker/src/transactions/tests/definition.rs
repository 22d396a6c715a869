//! Every level by its definition: all subsets of transactions that may have happened, in all orders.
//! That takes for ever with more than eight transactions, but it is short enough to be believed. It
//! is an independent reference for the checker and for the general definition in `open`.

use rustc_hash::FxHashMap;

use crate::transactions::data::{Key, Outcome, Packed, Step, Transactions, Value};
use crate::transactions::level::{Isolation, Level, Order};
use crate::transactions::start::{Start, starts};

/// A transaction whose list reads are expanded to full lists.
struct One {
    place: usize,
    parts: Vec<(Key, Part)>,
}

#[derive(Clone, PartialEq)]
enum Part {
    Append(Value),
    Write(Value),
    List(Vec<Value>),
    Value(Option<Value>),
}

/// The largest number of transactions for which trying all orders is feasible.
pub(super) const MOST: usize = 8;

/// Returns whether some commit order of `history` satisfies `level`.
pub(in crate::transactions) fn holds(all: &Transactions, level: Level) -> bool {
    let is_list = |key: Key| {
        !all.lists[key.0 as usize].is_empty() || {
            all.steps
                .iter()
                .any(|packed| packed.key() == key && matches!(packed.step(), Step::Append(_)))
        }
    };
    let ones: Vec<One> = (0..all.len())
        .map(|place| {
            let part = |packed: &Packed| {
                let (key, step) = (packed.key(), packed.step());
                let part = match step {
                    Step::Append(value) => Part::Append(value),
                    Step::Write(value) => Part::Write(value),
                    Step::ReadValue(value) => Part::Value(Some(value)),
                    Step::ReadNothing if !is_list(key) => Part::Value(None),
                    _ => Part::List(all.list(key, step).expect("a list").to_vec()),
                };
                (key, part)
            };
            One { place, parts: all.steps(place as u32).iter().map(part).collect() }
        })
        .collect();
    let outcome = |one: &&One| all.transactions[one.place].outcome;
    let certain: Vec<&One> = ones.iter().filter(|one| outcome(one) == Outcome::Ok).collect();
    let optional: Vec<&One> = ones.iter().filter(|one| outcome(one) == Outcome::Unknown).collect();
    let failed: Vec<&One> = ones.iter().filter(|one| outcome(one) == Outcome::Fail).collect();
    let starts = starts(all);
    (0..1_u32 << optional.len()).any(|chosen| {
        let mut happened = certain.clone();
        let is_chosen = |place: usize| chosen >> place & 1 == 1;
        happened.extend(
            (0..optional.len()).filter(|&place| is_chosen(place)).map(|place| optional[place]),
        );
        any_order(&mut happened, 0, &mut |order| {
            Trial { all, order, failed: &failed, starts: &starts, level }.keeps()
        })
    })
}

/// Returns whether some permutation of `order[fixed..]` satisfies `passes`.
fn any_order<'o>(
    order: &mut Vec<&'o One>,
    fixed: usize,
    passes: &mut impl FnMut(&[&'o One]) -> bool,
) -> bool {
    if fixed >= order.len() {
        return passes(order);
    }
    (fixed..order.len()).any(|next| {
        order.swap(fixed, next);
        let found = any_order(order, fixed + 1, passes);
        order.swap(fixed, next);
        found
    })
}

/// Returns whether `list` is a prefix of `full_list`, allowing each `aborted` element to be
/// interspersed once.
fn is_begin(list: &[Value], whole: &[Value], undone: &[Value]) -> bool {
    let Some((first, rest)) = list.split_first() else { return true };
    if whole.first() == Some(first) && is_begin(rest, &whole[1..], undone) {
        return true;
    }
    let Some(place) = undone.iter().position(|value| value == first) else { return false };
    is_begin(rest, whole, &[&undone[..place], &undone[place + 1..]].concat())
}

/// A candidate commit order to check against a level.
struct Trial<'t> {
    all: &'t Transactions,
    order: &'t [&'t One],
    failed: &'t [&'t One],
    starts: &'t FxHashMap<Key, Start>,
    level: Level,
}

/// A wr dependency: one read and the transaction that it read from (`None` for the initial value).
struct Source {
    reader: usize,
    part: usize,
    key: Key,
    writer: Option<usize>,
}

impl Trial<'_> {
    fn keeps(&self) -> bool {
        if !self.lists_fit() || !self.values_exist() || !self.outer_order_fits() {
            return false;
        }
        if self.level.isolation == Isolation::ReadUncommitted {
            return true;
        }
        let Some(sources) = self.sources() else { return false };
        let fits = |source: &Source| source.writer.is_none_or(|writer| writer < source.reader);
        sources.iter().all(fits) && self.isolated(&sources)
    }

    fn writes(&self, place: usize, key: Key) -> bool {
        let is_write = |(other, part): &(Key, Part)| {
            *other == key && matches!(part, Part::Append(_) | Part::Write(_))
        };
        self.order[place].parts.iter().any(is_write)
    }

    /// Returns the values that aborted transactions wrote to `key`.
    fn undone(&self, key: Key) -> Vec<Value> {
        let parts = self.failed.iter().flat_map(|one| &one.parts);
        let undone = parts.filter_map(|(other, part)| match part {
            Part::Append(value) | Part::Write(value) if *other == key => Some(*value),
            _ => None,
        });
        undone.collect()
    }

    /// Returns the value of a register before the first transaction.
    fn first_value(&self, key: Key) -> Option<Value> {
        self.starts.get(&key).and_then(|start| start.value)
    }

    /// Returns the length of a list before the first transaction.
    fn n_first(&self, key: Key) -> usize {
        self.starts.get(&key).map_or(0, |start| start.list.len())
    }

    /// Returns the list that `key` holds after all transactions in this commit order.
    fn whole(&self, key: Key) -> Vec<Value> {
        let start = self.starts.get(&key).into_iter().flat_map(|start| &start.list).copied();
        let parts = self.order.iter().flat_map(|one| &one.parts);
        let appended = parts.filter_map(|(other, part)| match part {
            Part::Append(value) if *other == key => Some(*value),
            _ => None,
        });
        start.chain(appended).collect()
    }

    /// Checks that every observed list includes the initial elements and, ignoring aborted
    /// elements, is a prefix of the final list.
    fn lists_fit(&self) -> bool {
        self.order.iter().filter(|one| self.all.transactions[one.place].outcome == Outcome::Ok).all(
            |one| {
                one.parts.iter().all(|(key, part)| match part {
                    Part::List(list) => {
                        list.len() >= self.n_first(*key)
                            && is_begin(list, &self.whole(*key), &self.undone(*key))
                    }
                    _ => true,
                })
            },
        )
    }

    /// Checks that every value read from a register is its initial value or was written.
    fn values_exist(&self) -> bool {
        self.order.iter().all(|one| {
            one.parts.iter().all(|(key, part)| match part {
                Part::Value(value) if *value == self.first_value(*key) => true,
                Part::Value(None) => false,
                Part::Value(Some(value)) => {
                    let mut parts = self.order.iter().flat_map(|one| &one.parts);
                    parts.any(|written| *written == (*key, Part::Write(*value)))
                        || self.undone(*key).contains(value)
                }
                _ => true,
            })
        })
    }

    /// Returns whether session or real-time order puts position `first` before position `second`.
    fn is_before(&self, first: usize, second: usize) -> bool {
        let [first, second] = [first, second].map(|place| self.order[place].place);
        let [one, other] = [first, second].map(|place| &self.all.transactions[place]);
        // A client may invoke again at the instant of its last completion; line order breaks the
        // tie.
        let same_client = self.all.sessions[first] == self.all.sessions[second]
            && first < second
            && (one.returned_ns < other.invoked_ns
                || one.returned_ns == other.invoked_ns && one.lines[1] <= other.lines[0]);
        match self.level.order {
            Order::Free => false,
            Order::Session => same_client,
            Order::RealTime => same_client || one.returned_ns < other.invoked_ns,
        }
    }

    fn outer_order_fits(&self) -> bool {
        (0..self.order.len())
            .all(|second| (second..self.order.len()).all(|first| !self.is_before(first, second)))
    }

    /// Returns the writer of each read, or `None` if a read observed a state that it must not see.
    fn sources(&self) -> Option<Vec<Source>> {
        let mut sources = Vec::new();
        for (reader, one) in self.order.iter().enumerate() {
            if self.all.transactions[one.place].outcome != Outcome::Ok {
                continue;
            }
            for (place, (key, part)) in one.parts.iter().enumerate() {
                let own = one.parts[..place].iter().filter_map(|(other, part)| match part {
                    Part::Append(value) | Part::Write(value) if other == key => Some(*value),
                    _ => None,
                });
                let own: Vec<Value> = own.collect();
                let last = match part {
                    Part::List(list) => {
                        let others = list.strip_suffix(&own[..])?;
                        if !self.whole(*key).starts_with(others)
                            || others.len() < self.n_first(*key)
                        {
                            return None;
                        }
                        others[self.n_first(*key)..].last().copied()
                    }
                    Part::Value(value) if own.is_empty() && *value == self.first_value(*key) => {
                        None
                    }
                    Part::Value(value) if own.is_empty() => *value,
                    Part::Value(value) if *value == own.last().copied() => continue,
                    Part::Value(_) => return None,
                    _ => continue,
                };
                let writer = match last {
                    None => None,
                    Some(value) => {
                        // Only the final write of another transaction may be observed.
                        let writer = (0..self.order.len()).find(|&writer| {
                            let mut writes =
                                self.order[writer].parts.iter().filter_map(|(other, part)| {
                                    match part {
                                        Part::Append(value) | Part::Write(value)
                                            if other == key =>
                                        {
                                            Some(*value)
                                        }
                                        _ => None,
                                    }
                                });
                            writes.next_back() == Some(value)
                        });
                        Some(writer.filter(|&writer| writer != reader)?)
                    }
                };
                sources.push(Source { reader, part: place, key: *key, writer });
            }
        }
        Some(sources)
    }

    /// Checks that no read misses a version that the level makes visible to it.
    fn isolated(&self, sources: &[Source]) -> bool {
        let n = self.order.len();
        let reads_from = |reader: usize, writer: usize| {
            sources.iter().any(|source| source.reader == reader && source.writer == Some(writer))
        };
        // Compute direct visibility, then its transitive closure.
        let mut sees = vec![vec![false; n]; n];
        for (reader, row) in sees.iter_mut().enumerate() {
            for (writer, seen) in row.iter_mut().enumerate() {
                *seen = reads_from(reader, writer) || self.is_before(writer, reader);
            }
        }
        let direct = sees.clone();
        for reader in 0..n {
            for middle in (0..reader).rev() {
                if sees[reader][middle] {
                    let through = sees[middle].clone();
                    sees[reader].iter_mut().zip(through).for_each(|(seen, more)| *seen |= more);
                }
            }
        }
        let prefix =
            |reader: usize, writer: usize| (writer..reader).any(|middle| direct[reader][middle]);
        let conflict = |reader: usize, writer: usize| {
            (writer..reader).any(|middle| {
                self.order[middle]
                    .parts
                    .iter()
                    .any(|&(key, _)| self.writes(middle, key) && self.writes(reader, key))
            })
        };
        sources.iter().all(|source| {
            let reader = source.reader;
            let newer = source.writer.map_or(0, |writer| writer + 1);
            (newer..n).filter(|&other| other != reader && self.writes(other, source.key)).all(
                |other| {
                    let is_seen = match self.level.isolation {
                        Isolation::ReadUncommitted | Isolation::ReadCommitted => false,
                        Isolation::MonotonicReadCommitted => sources.iter().any(|earlier| {
                            earlier.reader == reader
                                && earlier.part < source.part
                                && earlier.writer == Some(other)
                        }),
                        Isolation::ReadAtomic => direct[reader][other],
                        Isolation::Causal => sees[reader][other],
                        Isolation::Prefix => other < reader && prefix(reader, other),
                        Isolation::SnapshotIsolation => {
                            other < reader && (prefix(reader, other) || conflict(reader, other))
                        }
                        Isolation::RepeatableRead | Isolation::Serializable => other < reader,
                    };
                    !is_seen
                },
            )
        })
    }
}
