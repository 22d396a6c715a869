//! Checks an isolation level directly from its definition, by trying every commit order of every
//! subset of transactions that may have committed. This is infeasible beyond eight transactions,
//! but short enough to trust. The tests use it as an independent oracle for the checker and for
//! `ambiguous::brute_force`.

use rustc_hash::FxHashMap;

use crate::transactions::data::{MicroOp, Outcome, PackedMicroOp, TxnHistory, TxnKey, TxnValue};
use crate::transactions::initial::{InitialKeyState, infer_initial_states};
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};

/// A transaction whose list reads are expanded to full lists.
struct ExpandedTxn {
    index: usize,
    ops: Vec<(TxnKey, ExpandedOp)>,
}

#[derive(Clone, PartialEq)]
enum ExpandedOp {
    Append(TxnValue),
    Write(TxnValue),
    ReadList(Vec<TxnValue>),
    ReadValue(Option<TxnValue>),
}

/// The largest number of transactions for which trying all orders is feasible.
pub(super) const TRANSACTIONS_MAX: usize = 8;

/// Returns whether some commit order of `history` satisfies `level`.
pub(in crate::transactions) fn level_holds(history: &TxnHistory, level: IsolationLevel) -> bool {
    let is_list = |key: TxnKey| {
        !history.longest_lists[key.0 as usize].is_empty() || {
            history
                .micro_ops
                .iter()
                .any(|packed| packed.key() == key && matches!(packed.op(), MicroOp::Append(_)))
        }
    };
    let txns: Vec<ExpandedTxn> = (0..history.len())
        .map(|index| {
            let op = |packed: &PackedMicroOp| {
                let (key, step) = (packed.key(), packed.op());
                let op = match step {
                    MicroOp::Append(value) => ExpandedOp::Append(value),
                    MicroOp::Write(value) => ExpandedOp::Write(value),
                    MicroOp::ReadValue(value) => ExpandedOp::ReadValue(Some(value)),
                    MicroOp::ReadNull if !is_list(key) => ExpandedOp::ReadValue(None),
                    _ => ExpandedOp::ReadList(
                        history.observed_list(key, step).expect("a list").to_vec(),
                    ),
                };
                (key, op)
            };
            ExpandedTxn { index, ops: history.ops_of(index as u32).iter().map(op).collect() }
        })
        .collect();
    let outcome = |txn: &&ExpandedTxn| history.transactions[txn.index].outcome;
    let certain: Vec<&ExpandedTxn> =
        txns.iter().filter(|txn| outcome(txn) == Outcome::Ok).collect();
    let optional: Vec<&ExpandedTxn> =
        txns.iter().filter(|txn| outcome(txn) == Outcome::Unknown).collect();
    let failed: Vec<&ExpandedTxn> =
        txns.iter().filter(|txn| outcome(txn) == Outcome::Fail).collect();
    let starts = infer_initial_states(history);
    (0..1_u32 << optional.len()).any(|chosen| {
        let mut committed = certain.clone();
        let is_chosen = |index: usize| chosen >> index & 1 == 1;
        committed.extend(
            (0..optional.len()).filter(|&index| is_chosen(index)).map(|index| optional[index]),
        );
        any_permutation(&mut committed, 0, &mut |order| {
            CandidateOrder { history, order, failed: &failed, initial_states: &starts, level }
                .satisfies_level()
        })
    })
}

/// Returns whether some permutation of `order[fixed..]` satisfies `passes`.
fn any_permutation<'o>(
    order: &mut Vec<&'o ExpandedTxn>,
    fixed: usize,
    passes: &mut impl FnMut(&[&'o ExpandedTxn]) -> bool,
) -> bool {
    if fixed >= order.len() {
        return passes(order);
    }
    (fixed..order.len()).any(|next| {
        order.swap(fixed, next);
        let found = any_permutation(order, fixed + 1, passes);
        order.swap(fixed, next);
        found
    })
}

/// Returns whether `list` is a prefix of `full_list`, allowing each `aborted` element to be
/// interspersed once.
fn is_prefix_with_aborted(list: &[TxnValue], full_list: &[TxnValue], aborted: &[TxnValue]) -> bool {
    let Some((first, rest)) = list.split_first() else { return true };
    if full_list.first() == Some(first) && is_prefix_with_aborted(rest, &full_list[1..], aborted) {
        return true;
    }
    let Some(index) = aborted.iter().position(|value| value == first) else { return false };
    is_prefix_with_aborted(rest, full_list, &[&aborted[..index], &aborted[index + 1..]].concat())
}

/// A candidate commit order to check against a level.
struct CandidateOrder<'t> {
    history: &'t TxnHistory,
    order: &'t [&'t ExpandedTxn],
    failed: &'t [&'t ExpandedTxn],
    initial_states: &'t FxHashMap<TxnKey, InitialKeyState>,
    level: IsolationLevel,
}

/// A wr dependency: one read and the transaction that it read from (`None` for the initial value).
struct ReadsFrom {
    reader: usize,
    op_index: usize,
    key: TxnKey,
    writer: Option<usize>,
}

impl CandidateOrder<'_> {
    fn satisfies_level(&self) -> bool {
        if !self.are_list_reads_valid()
            || !self.are_read_values_written()
            || !self.respects_order_constraint()
        {
            return false;
        }
        if self.level.isolation == Isolation::ReadUncommitted {
            return true;
        }
        let Some(sources) = self.resolve_reads() else { return false };
        let fits = |source: &ReadsFrom| source.writer.is_none_or(|writer| writer < source.reader);
        sources.iter().all(fits) && self.satisfies_visibility(&sources)
    }

    fn writes_key(&self, index: usize, key: TxnKey) -> bool {
        let is_write = |(other, op): &(TxnKey, ExpandedOp)| {
            *other == key && matches!(op, ExpandedOp::Append(_) | ExpandedOp::Write(_))
        };
        self.order[index].ops.iter().any(is_write)
    }

    /// Returns the values that aborted transactions wrote to `key`, if the level lets reads see them.
    fn aborted_values(&self, key: TxnKey) -> Vec<TxnValue> {
        if self.level.isolation != Isolation::ReadUncommitted {
            return Vec::new();
        }
        let ops = self.failed.iter().flat_map(|txn| &txn.ops);
        let aborted = ops.filter_map(|(other, op)| match op {
            ExpandedOp::Append(value) | ExpandedOp::Write(value) if *other == key => Some(*value),
            _ => None,
        });
        aborted.collect()
    }

    /// Returns the value of a register before the first transaction.
    fn initial_value(&self, key: TxnKey) -> Option<TxnValue> {
        self.initial_states.get(&key).and_then(|start| start.value)
    }

    /// Returns the length of a list before the first transaction.
    fn initial_len(&self, key: TxnKey) -> usize {
        self.initial_states.get(&key).map_or(0, |start| start.list.len())
    }

    /// Returns the list that `key` holds after all transactions in this commit order.
    fn final_list(&self, key: TxnKey) -> Vec<TxnValue> {
        let start =
            self.initial_states.get(&key).into_iter().flat_map(|start| &start.list).copied();
        let ops = self.order.iter().flat_map(|txn| &txn.ops);
        let appended = ops.filter_map(|(other, op)| match op {
            ExpandedOp::Append(value) if *other == key => Some(*value),
            _ => None,
        });
        start.chain(appended).collect()
    }

    /// Checks that every observed list includes the initial elements and, ignoring aborted
    /// elements, is a prefix of the final list.
    fn are_list_reads_valid(&self) -> bool {
        self.order
            .iter()
            .filter(|txn| self.history.transactions[txn.index].outcome == Outcome::Ok)
            .all(|txn| {
                txn.ops.iter().all(|(key, op)| match op {
                    ExpandedOp::ReadList(list) => {
                        list.len() >= self.initial_len(*key)
                            && is_prefix_with_aborted(
                                list,
                                &self.final_list(*key),
                                &self.aborted_values(*key),
                            )
                    }
                    _ => true,
                })
            })
    }

    /// Checks that every value read from a register is its initial value or was written.
    fn are_read_values_written(&self) -> bool {
        self.order.iter().all(|txn| {
            txn.ops.iter().all(|(key, op)| match op {
                ExpandedOp::ReadValue(value) if *value == self.initial_value(*key) => true,
                ExpandedOp::ReadValue(None) => false,
                ExpandedOp::ReadValue(Some(value)) => {
                    let mut ops = self.order.iter().flat_map(|txn| &txn.ops);
                    ops.any(|written| *written == (*key, ExpandedOp::Write(*value)))
                        || self.aborted_values(*key).contains(value)
                }
                _ => true,
            })
        })
    }

    /// Returns whether session or real-time order puts position `first` before position `second`.
    fn must_precede(&self, first: usize, second: usize) -> bool {
        let [first, second] = [first, second].map(|index| self.order[index].index);
        let [earlier, later] = [first, second].map(|index| &self.history.transactions[index]);
        // A client may invoke again at the instant of its last completion; line order breaks the
        // tie.
        let same_client = self.history.sessions[first] == self.history.sessions[second]
            && first < second
            && (earlier.returned_ns < later.invoked_ns
                || earlier.returned_ns == later.invoked_ns && earlier.lines[1] <= later.lines[0]);
        match self.level.order {
            OrderConstraint::Free => false,
            OrderConstraint::Session => same_client,
            OrderConstraint::RealTime => same_client || earlier.returned_ns < later.invoked_ns,
        }
    }

    fn respects_order_constraint(&self) -> bool {
        (0..self.order.len())
            .all(|second| (second..self.order.len()).all(|first| !self.must_precede(first, second)))
    }

    /// Returns the writer of each read, or `None` if a read observed a state that it must not see.
    fn resolve_reads(&self) -> Option<Vec<ReadsFrom>> {
        let mut sources = Vec::new();
        for (reader, txn) in self.order.iter().enumerate() {
            if self.history.transactions[txn.index].outcome != Outcome::Ok {
                continue;
            }
            for (index, (key, op)) in txn.ops.iter().enumerate() {
                let own = txn.ops[..index].iter().filter_map(|(other, op)| match op {
                    ExpandedOp::Append(value) | ExpandedOp::Write(value) if other == key => {
                        Some(*value)
                    }
                    _ => None,
                });
                let own: Vec<TxnValue> = own.collect();
                let last = match op {
                    ExpandedOp::ReadList(list) => {
                        let others = list.strip_suffix(&own[..])?;
                        if !self.final_list(*key).starts_with(others)
                            || others.len() < self.initial_len(*key)
                        {
                            return None;
                        }
                        others[self.initial_len(*key)..].last().copied()
                    }
                    ExpandedOp::ReadValue(value)
                        if own.is_empty() && *value == self.initial_value(*key) =>
                    {
                        None
                    }
                    ExpandedOp::ReadValue(value) if own.is_empty() => *value,
                    ExpandedOp::ReadValue(value) if *value == own.last().copied() => continue,
                    ExpandedOp::ReadValue(_) => return None,
                    _ => continue,
                };
                let writer = match last {
                    None => None,
                    Some(value) => {
                        // Only the final write of another transaction may be observed.
                        let writer = (0..self.order.len()).find(|&writer| {
                            let mut writes =
                                self.order[writer].ops.iter().filter_map(|(other, op)| match op {
                                    ExpandedOp::Append(value) | ExpandedOp::Write(value)
                                        if other == key =>
                                    {
                                        Some(*value)
                                    }
                                    _ => None,
                                });
                            writes.next_back() == Some(value)
                        });
                        Some(writer.filter(|&writer| writer != reader)?)
                    }
                };
                sources.push(ReadsFrom { reader, op_index: index, key: *key, writer });
            }
        }
        Some(sources)
    }

    /// Checks that no read misses a version that the level makes visible to it.
    fn satisfies_visibility(&self, sources: &[ReadsFrom]) -> bool {
        let n = self.order.len();
        let reads_from = |reader: usize, writer: usize| {
            sources.iter().any(|source| source.reader == reader && source.writer == Some(writer))
        };
        // Compute direct visibility, then its transitive closure.
        let mut sees = vec![vec![false; n]; n];
        for (reader, row) in sees.iter_mut().enumerate() {
            for (writer, seen) in row.iter_mut().enumerate() {
                *seen = reads_from(reader, writer) || self.must_precede(writer, reader);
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
                    .ops
                    .iter()
                    .any(|&(key, _)| self.writes_key(middle, key) && self.writes_key(reader, key))
            })
        };
        sources.iter().all(|source| {
            let reader = source.reader;
            let newer = source.writer.map_or(0, |writer| writer + 1);
            (newer..n).filter(|&other| other != reader && self.writes_key(other, source.key)).all(
                |other| {
                    let is_seen = match self.level.isolation {
                        Isolation::ReadUncommitted | Isolation::ReadCommitted => false,
                        Isolation::MonotonicReadCommitted => sources.iter().any(|earlier| {
                            earlier.reader == reader
                                && earlier.op_index < source.op_index
                                && earlier.writer == Some(other)
                        }),
                        Isolation::ReadAtomic => direct[reader][other],
                        Isolation::Causal => sees[reader][other],
                        Isolation::Prefix => other < reader && prefix(reader, other),
                        Isolation::SnapshotIsolation => {
                            other < reader && (prefix(reader, other) || conflict(reader, other))
                        }
                        Isolation::RepeatableRead | Isolation::Serializable => other < reader,
                        Isolation::StatementSnapshot => unreachable!("only SQL has this level"),
                    };
                    !is_seen
                },
            )
        })
    }
}
