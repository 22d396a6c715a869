//! A brute-force oracle for isolation levels that tries every order of the transactions that may
//! have committed.
//!
//! It shares no types or definitions with the checker. Histories may contain anything that a file
//! can: duplicate elements, values that were never written, and repeated values.

/// Maximum number of transactions that the oracle accepts.
pub(super) const TRANSACTIONS_MAX: usize = 7;

/// Numbers of isolation levels (read uncommitted to serializable) and of ordering constraints
/// (none, session order, real time).
pub(super) const ISOLATIONS: usize = 8;
pub(super) const ORDERS: usize = 3;

/// Whether each level holds, indexed by isolation and then by ordering constraint.
pub(super) type LevelMatrix = [[bool; ORDERS]; ISOLATIONS];

#[derive(Debug, Clone, PartialEq)]
pub(super) enum OracleMicroOp {
    Append(usize, u32),
    Write(usize, u32),
    ReadList(usize, Vec<u32>),
    ReadValue(usize, Option<u32>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OracleTxnOutcome {
    Ok,
    Fail,
    Unknown,
}

#[derive(Debug, Clone)]
pub(super) struct OracleTxn {
    pub(super) process: u64,
    pub(super) begin: u64,
    pub(super) end: u64,
    pub(super) outcome: OracleTxnOutcome,
    pub(super) ops: Vec<OracleMicroOp>,
}

impl OracleTxn {
    fn writes(&self, key: usize) -> impl DoubleEndedIterator<Item = u32> {
        self.ops.iter().filter_map(move |op| match op {
            OracleMicroOp::Append(other, value) | OracleMicroOp::Write(other, value)
                if *other == key =>
            {
                Some(*value)
            }
            _ => None,
        })
    }

    fn reads(&self) -> impl Iterator<Item = (usize, &OracleMicroOp)> {
        let ops = self.ops.iter().enumerate().filter(|_| self.outcome == OracleTxnOutcome::Ok);
        ops.filter(|(_, op)| {
            matches!(op, OracleMicroOp::ReadList(..) | OracleMicroOp::ReadValue(..))
        })
    }

    /// Returns whether this transaction must precede `other` under ordering constraint `order` (0:
    /// none, 1: session order, 2: real time).
    fn must_precede(&self, other: &OracleTxn, order: usize) -> bool {
        let has_ended = self.outcome == OracleTxnOutcome::Ok && self.end < other.begin;
        has_ended && (order == 2 || order == 1 && self.process == other.process)
    }
}

/// Contents of a key before the first transaction.
#[derive(Debug, Clone, Default)]
pub(super) struct OracleInitialState {
    pub(super) value: Option<u32>,
    pub(super) list: Vec<u32>,
}

/// Returns the levels that hold if all keys start empty.
pub(super) fn levels_from_empty(txns: &[OracleTxn], n_keys: usize) -> LevelMatrix {
    levels_from_state(txns, &vec![OracleInitialState::default(); n_keys])
}

/// Returns the levels that hold for at least one candidate initial state.
pub(super) fn levels_from_any_state(txns: &[OracleTxn], n_keys: usize) -> LevelMatrix {
    let mut found = LevelMatrix::default();
    let choices: Vec<Vec<OracleInitialState>> =
        (0..n_keys).map(|key| candidate_initial_states(txns, key)).collect();
    let mut chosen = vec![0; n_keys];
    loop {
        let start: Vec<OracleInitialState> =
            (0..n_keys).map(|key| choices[key][chosen[key]].clone()).collect();
        let more = levels_from_state(txns, &start);
        found.iter_mut().flatten().zip(more.iter().flatten()).for_each(|(all, one)| *all |= one);
        let Some(next) = (0..n_keys).find(|&key| chosen[key] + 1 < choices[key].len()) else {
            return found;
        };
        chosen[..next].fill(0);
        chosen[next] += 1;
    }
}

/// Returns the possible initial states of `key`: empty, or values that were read but not written.
fn candidate_initial_states(txns: &[OracleTxn], key: usize) -> Vec<OracleInitialState> {
    let is_written_by = |value: u32, time: u64| {
        let mut begun = txns.iter().filter(|txn| txn.begin < time);
        begun.any(|txn| txn.writes(key).any(|it| it == value))
    };
    let is_written = |value: u32| is_written_by(value, u64::MAX);
    let mut starts = vec![OracleInitialState::default()];
    let reads = txns.iter().flat_map(|txn| txn.reads().map(|(_, op)| (txn.end, op)));
    for (end, op) in reads {
        match op {
            OracleMicroOp::ReadValue(other, Some(value))
                if *other == key && !is_written_by(*value, end) =>
            {
                starts.push(OracleInitialState { value: Some(*value), list: Vec::new() });
            }
            OracleMicroOp::ReadList(other, list) if *other == key => {
                let unwritten = list.iter().take_while(|value| !is_written(**value)).count();
                let list = list[..unwritten].to_vec();
                starts.push(OracleInitialState { value: None, list });
            }
            _ => {}
        }
    }
    starts
}

fn levels_from_state(txns: &[OracleTxn], start: &[OracleInitialState]) -> LevelMatrix {
    assert!(txns.len() <= TRANSACTIONS_MAX, "too many orders");
    let mut found = LevelMatrix::default();
    let optional: Vec<&OracleTxn> =
        txns.iter().filter(|txn| txn.outcome == OracleTxnOutcome::Unknown).collect();
    let failed: Vec<&OracleTxn> =
        txns.iter().filter(|txn| txn.outcome == OracleTxnOutcome::Fail).collect();
    for chosen in 0..1_u32 << optional.len() {
        let mut happened: Vec<&OracleTxn> =
            txns.iter().filter(|txn| txn.outcome == OracleTxnOutcome::Ok).collect();
        let is_chosen = |(index, _): &(usize, &&OracleTxn)| chosen >> index & 1 == 1;
        happened.extend(optional.iter().enumerate().filter(is_chosen).map(|(_, txn)| *txn));
        let mut serial =
            PermutationSearch { order: happened, failed: &failed, start, found: &mut found };
        serial.permute(0);
    }
    found
}

/// Enumerates the orders of a set of committed transactions and records which levels hold.
struct PermutationSearch<'s> {
    order: Vec<&'s OracleTxn>,
    failed: &'s [&'s OracleTxn],
    start: &'s [OracleInitialState],
    found: &'s mut LevelMatrix,
}

/// A read and the transaction that it read from. `source` is `None` for the initial state.
#[derive(Debug, Clone, Copy)]
struct OracleReadFrom {
    reader: usize,
    op: usize,
    key: usize,
    source: Option<usize>,
}

impl PermutationSearch<'_> {
    fn permute(&mut self, fixed: usize) {
        if fixed >= self.order.len() {
            return self.check_order();
        }
        for next in fixed..self.order.len() {
            self.order.swap(fixed, next);
            self.permute(fixed + 1);
            self.order.swap(fixed, next);
        }
    }

    fn check_order(&mut self) {
        if self.found.iter().flatten().all(|holds| *holds) {
            return;
        }
        let fits = |order: usize| {
            let pairs = (0..self.order.len()).flat_map(|one| (0..one).map(move |two| (two, one)));
            !pairs
                .into_iter()
                .any(|(one, two)| self.order[two].must_precede(self.order[one], order))
        };
        let fits = [true, fits(1), fits(2)];
        if !self.satisfies_read_uncommitted() {
            return;
        }
        for (order, _) in fits.iter().enumerate().filter(|(_, fits)| **fits) {
            self.found[0][order] = true;
        }
        let Some(choices) = self.candidate_sources() else { return };
        self.try_sources(&choices, &mut Vec::new(), fits);
    }

    /// Tries every assignment of sources to reads. A read has several if values repeat.
    fn try_sources(
        &mut self,
        choices: &[Vec<OracleReadFrom>],
        chosen: &mut Vec<OracleReadFrom>,
        fits: [bool; ORDERS],
    ) {
        if let Some(next) = choices.get(chosen.len()) {
            for &read in next {
                chosen.push(read);
                self.try_sources(choices, chosen, fits);
                chosen.pop();
            }
            return;
        }
        for (order, _) in fits.iter().enumerate().filter(|(_, fits)| **fits) {
            for isolation in 1..ISOLATIONS {
                if !self.found[isolation][order] {
                    self.found[isolation][order] =
                        self.satisfies_isolation(chosen, isolation, order);
                }
            }
        }
    }

    /// Returns the final list at `key`, with the writer of each element (`None` for initial ones).
    fn final_list(&self, key: usize) -> Vec<(u32, Option<usize>)> {
        let start = self.start[key].list.iter().map(|value| (*value, None));
        let appended = self.order.iter().enumerate().flat_map(|(index, txn)| {
            txn.ops.iter().filter_map(move |op| match op {
                OracleMicroOp::Append(other, value) if *other == key => Some((*value, Some(index))),
                _ => None,
            })
        });
        start.chain(appended).collect()
    }

    /// Checks that every value read was written, and that every list read is a prefix of the final
    /// list. Elements of failed transactions may be interleaved, each at most once.
    fn satisfies_read_uncommitted(&self) -> bool {
        self.order.iter().flat_map(|txn| txn.reads()).all(|(_, op)| match op {
            OracleMicroOp::ReadValue(key, value) => {
                let mut writes =
                    self.order.iter().chain(self.failed).flat_map(|txn| txn.writes(*key));
                self.start[*key].value == *value || writes.any(|it| Some(it) == *value)
            }
            OracleMicroOp::ReadList(key, list) => {
                let final_list: Vec<u32> =
                    self.final_list(*key).iter().map(|(value, _)| *value).collect();
                let aborted = self.failed.iter().flat_map(|txn| txn.writes(*key)).collect();
                is_prefix_with_aborted(list, &final_list, aborted, self.start[*key].list.len())
            }
            _ => true,
        })
    }

    /// Returns the candidate sources of each read, or `None` if a read has no legal source.
    fn candidate_sources(&self) -> Option<Vec<Vec<OracleReadFrom>>> {
        let mut all = Vec::new();
        for (reader, txn) in self.order.iter().enumerate() {
            for (op, micro_op) in txn.reads() {
                let (OracleMicroOp::ReadList(key, _) | OracleMicroOp::ReadValue(key, _)) = micro_op
                else {
                    continue;
                };
                let before = OracleTxn { ops: txn.ops[..op].to_vec(), ..(*txn).clone() };
                let own: Vec<u32> = before.writes(*key).collect();
                let sources = match micro_op {
                    OracleMicroOp::ReadList(_, list) => {
                        vec![self.source_of_list(reader, *key, list, &own)?]
                    }
                    OracleMicroOp::ReadValue(_, value) if own.is_empty() => {
                        self.register_sources(reader, *key, *value)
                    }
                    OracleMicroOp::ReadValue(_, value) if *value == own.last().copied() => continue,
                    _ => return None,
                };
                let read = |source| OracleReadFrom { reader, op, key: *key, source };
                let is_earlier = |source: &Option<usize>| source.is_none_or(|it| it < reader);
                let reads: Vec<OracleReadFrom> =
                    sources.into_iter().filter(is_earlier).map(read).collect();
                if reads.is_empty() {
                    return None;
                }
                all.push(reads);
            }
        }
        Some(all)
    }

    /// Returns the other transactions whose last write of `key` is `value`, and the initial state
    /// if it matches.
    fn register_sources(
        &self,
        reader: usize,
        key: usize,
        value: Option<u32>,
    ) -> Vec<Option<usize>> {
        let is_source = |writer: &usize| {
            *writer != reader && value.is_some() && self.order[*writer].writes(key).last() == value
        };
        let start = (self.start[key].value == value).then_some(None);
        start.into_iter().chain((0..self.order.len()).filter(is_source).map(Some)).collect()
    }

    fn source_of_list(
        &self,
        reader: usize,
        key: usize,
        list: &[u32],
        own: &[u32],
    ) -> Option<Option<usize>> {
        let others = list.strip_suffix(own)?;
        let final_list = self.final_list(key);
        if others.len() > final_list.len() || others.len() < self.start[key].list.len() {
            return None;
        }
        let (seen, rest) = final_list.split_at(others.len());
        let is_same = seen.iter().map(|(value, _)| value).eq(others);
        let source = seen.last().and_then(|(_, writer)| *writer);
        // A read must see all of a transaction's appends or none.
        let is_whole = source.is_none() || rest.first().is_none_or(|(_, next)| *next != source);
        (is_same && is_whole && source != Some(reader)).then_some(source)
    }

    /// Returns whether every read sees all the writes that `isolation` requires it to see.
    fn satisfies_isolation(
        &self,
        reads: &[OracleReadFrom],
        isolation: usize,
        order: usize,
    ) -> bool {
        let n = self.order.len();
        // `direct[a][b]`: `a` reads from `b` or follows it under the ordering constraint.
        let mut direct = vec![vec![false; n]; n];
        for read in reads {
            if let Some(source) = read.source {
                direct[read.reader][source] = true;
            }
        }
        for (later, row) in direct.iter_mut().enumerate() {
            for (earlier, seen) in row.iter_mut().enumerate().take(later) {
                *seen |= self.order[earlier].must_precede(self.order[later], order);
            }
        }
        let shares_key = |one: usize, other: usize| {
            (0..self.start.len()).any(|key| {
                self.order[one].writes(key).count() > 0 && self.order[other].writes(key).count() > 0
            })
        };
        let must_see = |read: &OracleReadFrom, other: usize| match isolation {
            1 => false,
            2 => reads.iter().any(|earlier| {
                earlier.reader == read.reader
                    && earlier.op < read.op
                    && earlier.source == Some(other)
            }),
            3 => direct[read.reader][other],
            4 => is_transitively_visible(&direct, other, read.reader),
            5 => (other..read.reader).any(|middle| direct[read.reader][middle]),
            6 => (other..read.reader)
                .any(|middle| direct[read.reader][middle] || shares_key(middle, read.reader)),
            _ => true,
        };
        reads.iter().all(|read| {
            let newer = read.source.map_or(0, |source| source + 1)..read.reader;
            let mut newer = newer.filter(|&other| self.order[other].writes(read.key).count() > 0);
            !newer.any(|other| must_see(read, other))
        })
    }
}

/// Returns whether `from` is transitively visible to `to`.
fn is_transitively_visible(direct: &[Vec<bool>], from: usize, to: usize) -> bool {
    direct[to][from]
        || (from + 1..to)
            .any(|middle| direct[to][middle] && is_transitively_visible(direct, from, middle))
}

/// Returns whether `list` is a prefix of `final_list` with at least `n_start` elements, apart from
/// interleaved `aborted` elements.
fn is_prefix_with_aborted(
    list: &[u32],
    final_list: &[u32],
    aborted: Vec<u32>,
    n_start: usize,
) -> bool {
    let Some((first, rest)) = list.split_first() else { return n_start == 0 };
    if final_list.first() == Some(first)
        && is_prefix_with_aborted(
            rest,
            &final_list[1..],
            aborted.clone(),
            n_start.saturating_sub(1),
        )
    {
        return true;
    }
    let Some(index) = aborted.iter().position(|value| value == first) else { return false };
    let mut aborted = aborted;
    aborted.swap_remove(index);
    is_prefix_with_aborted(rest, final_list, aborted, n_start)
}
