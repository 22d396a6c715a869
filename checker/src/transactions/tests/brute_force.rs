//! A brute-force oracle for isolation levels that tries every order of the transactions that may
//! have committed.
//!
//! It shares no types or definitions with the checker. Histories may contain anything that a file
//! can: duplicate elements, values that were never written, and repeated values.

/// Maximum number of transactions that the oracle accepts.
pub(super) const MOST: usize = 7;

/// Numbers of isolation levels (read uncommitted to serializable) and of ordering constraints
/// (none, session order, real time).
pub(super) const ISOLATIONS: usize = 8;
pub(super) const ORDERS: usize = 3;

/// Whether each level holds, indexed by isolation and then by ordering constraint.
pub(super) type Holds = [[bool; ORDERS]; ISOLATIONS];

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Act {
    Append(usize, u32),
    Write(usize, u32),
    List(usize, Vec<u32>),
    Value(usize, Option<u32>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Ok,
    Fail,
    Unknown,
}

#[derive(Debug, Clone)]
pub(super) struct Txn {
    pub(super) process: u64,
    /// Session id. A client starts a new session after an indeterminate transaction.
    pub(super) session: u64,
    pub(super) begin: u64,
    pub(super) end: u64,
    pub(super) how: End,
    pub(super) acts: Vec<Act>,
}

impl Txn {
    fn writes(&self, key: usize) -> impl DoubleEndedIterator<Item = u32> {
        self.acts.iter().filter_map(move |act| match act {
            Act::Append(other, value) | Act::Write(other, value) if *other == key => Some(*value),
            _ => None,
        })
    }

    fn reads(&self) -> impl Iterator<Item = (usize, &Act)> {
        let acts = self.acts.iter().enumerate().filter(|_| self.how == End::Ok);
        acts.filter(|(_, act)| matches!(act, Act::List(..) | Act::Value(..)))
    }

    /// Returns whether this transaction must precede `other` under ordering constraint `order` (0:
    /// none, 1: session order, 2: real time).
    fn is_before(&self, other: &Txn, order: usize) -> bool {
        let has_ended = self.how == End::Ok && self.end < other.begin;
        has_ended && (order == 2 || order == 1 && self.session == other.session)
    }
}

/// Contents of a key before the first transaction.
#[derive(Debug, Clone, Default)]
pub(super) struct Start {
    pub(super) value: Option<u32>,
    pub(super) list: Vec<u32>,
}

/// Returns the levels that hold if all keys start empty.
pub(super) fn holds(txns: &[Txn], n_keys: usize) -> Holds {
    holds_from(txns, &vec![Start::default(); n_keys])
}

/// Returns the levels that hold for at least one candidate initial state.
pub(super) fn holds_from_any(txns: &[Txn], n_keys: usize) -> Holds {
    let mut found = Holds::default();
    let choices: Vec<Vec<Start>> = (0..n_keys).map(|key| starts(txns, key)).collect();
    let mut chosen = vec![0; n_keys];
    loop {
        let start: Vec<Start> = (0..n_keys).map(|key| choices[key][chosen[key]].clone()).collect();
        let more = holds_from(txns, &start);
        found.iter_mut().flatten().zip(more.iter().flatten()).for_each(|(all, one)| *all |= one);
        let Some(next) = (0..n_keys).find(|&key| chosen[key] + 1 < choices[key].len()) else {
            return found;
        };
        chosen[..next].fill(0);
        chosen[next] += 1;
    }
}

/// Returns the possible initial states of `key`: empty, or values that were read but not written.
fn starts(txns: &[Txn], key: usize) -> Vec<Start> {
    let is_written_by = |value: u32, time: u64| {
        let mut begun = txns.iter().filter(|txn| txn.begin < time);
        begun.any(|txn| txn.writes(key).any(|it| it == value))
    };
    let is_written = |value: u32| is_written_by(value, u64::MAX);
    let mut starts = vec![Start::default()];
    let reads = txns.iter().flat_map(|txn| txn.reads().map(|(_, act)| (txn.end, act)));
    for (end, act) in reads {
        match act {
            Act::Value(other, Some(value)) if *other == key && !is_written_by(*value, end) => {
                starts.push(Start { value: Some(*value), list: Vec::new() });
            }
            Act::List(other, list) if *other == key => {
                let unwritten = list.iter().take_while(|value| !is_written(**value)).count();
                let list = list[..unwritten].to_vec();
                starts.push(Start { value: None, list });
            }
            _ => {}
        }
    }
    starts
}

fn holds_from(txns: &[Txn], start: &[Start]) -> Holds {
    assert!(txns.len() <= MOST, "too many orders");
    let mut found = Holds::default();
    let optional: Vec<&Txn> = txns.iter().filter(|txn| txn.how == End::Unknown).collect();
    let failed: Vec<&Txn> = txns.iter().filter(|txn| txn.how == End::Fail).collect();
    for chosen in 0..1_u32 << optional.len() {
        let mut happened: Vec<&Txn> = txns.iter().filter(|txn| txn.how == End::Ok).collect();
        let is_chosen = |(place, _): &(usize, &&Txn)| chosen >> place & 1 == 1;
        happened.extend(optional.iter().enumerate().filter(is_chosen).map(|(_, txn)| *txn));
        let mut serial = Serial { order: happened, failed: &failed, start, found: &mut found };
        serial.permute(0);
    }
    found
}

/// Enumerates the orders of a set of committed transactions and records which levels hold.
struct Serial<'s> {
    order: Vec<&'s Txn>,
    failed: &'s [&'s Txn],
    start: &'s [Start],
    found: &'s mut Holds,
}

/// A read and the transaction that it read from. `source` is `None` for the initial state.
#[derive(Debug, Clone, Copy)]
struct Sight {
    reader: usize,
    act: usize,
    key: usize,
    source: Option<usize>,
}

impl Serial<'_> {
    fn permute(&mut self, fixed: usize) {
        if fixed >= self.order.len() {
            return self.judge();
        }
        for next in fixed..self.order.len() {
            self.order.swap(fixed, next);
            self.permute(fixed + 1);
            self.order.swap(fixed, next);
        }
    }

    fn judge(&mut self) {
        if self.found.iter().flatten().all(|holds| *holds) {
            return;
        }
        let fits = |order: usize| {
            let pairs = (0..self.order.len()).flat_map(|one| (0..one).map(move |two| (two, one)));
            !pairs.into_iter().any(|(one, two)| self.order[two].is_before(self.order[one], order))
        };
        let fits = [true, fits(1), fits(2)];
        if !self.is_uncommitted() {
            return;
        }
        for (order, _) in fits.iter().enumerate().filter(|(_, fits)| **fits) {
            self.found[0][order] = true;
        }
        let Some(choices) = self.sights() else { return };
        self.choose(&choices, &mut Vec::new(), fits);
    }

    /// Tries every assignment of sources to reads. A read has several if values repeat.
    fn choose(&mut self, choices: &[Vec<Sight>], chosen: &mut Vec<Sight>, fits: [bool; ORDERS]) {
        if let Some(next) = choices.get(chosen.len()) {
            for &sight in next {
                chosen.push(sight);
                self.choose(choices, chosen, fits);
                chosen.pop();
            }
            return;
        }
        for (order, _) in fits.iter().enumerate().filter(|(_, fits)| **fits) {
            for isolation in 1..ISOLATIONS {
                if !self.found[isolation][order] {
                    self.found[isolation][order] = self.is_isolated(chosen, isolation, order);
                }
            }
        }
    }

    /// Returns the final list at `key`, with the writer of each element (`None` for initial ones).
    fn whole(&self, key: usize) -> Vec<(u32, Option<usize>)> {
        let start = self.start[key].list.iter().map(|value| (*value, None));
        let appended = self.order.iter().enumerate().flat_map(|(place, txn)| {
            txn.acts.iter().filter_map(move |act| match act {
                Act::Append(other, value) if *other == key => Some((*value, Some(place))),
                _ => None,
            })
        });
        start.chain(appended).collect()
    }

    /// Checks that every value read was written, and that every list read is a prefix of the final
    /// list. Elements of failed transactions may be interleaved, each at most once.
    fn is_uncommitted(&self) -> bool {
        self.order.iter().flat_map(|txn| txn.reads()).all(|(_, act)| match act {
            Act::Value(key, value) => {
                let mut writes =
                    self.order.iter().chain(self.failed).flat_map(|txn| txn.writes(*key));
                self.start[*key].value == *value || writes.any(|it| Some(it) == *value)
            }
            Act::List(key, list) => {
                let whole: Vec<u32> = self.whole(*key).iter().map(|(value, _)| *value).collect();
                let undone = self.failed.iter().flat_map(|txn| txn.writes(*key)).collect();
                merges(list, &whole, undone, self.start[*key].list.len())
            }
            _ => true,
        })
    }

    /// Returns the candidate sources of each read, or `None` if a read has no legal source.
    fn sights(&self) -> Option<Vec<Vec<Sight>>> {
        let mut all = Vec::new();
        for (reader, txn) in self.order.iter().enumerate() {
            for (act, what) in txn.reads() {
                let (Act::List(key, _) | Act::Value(key, _)) = what else { continue };
                let before = Txn { acts: txn.acts[..act].to_vec(), ..(*txn).clone() };
                let own: Vec<u32> = before.writes(*key).collect();
                let sources = match what {
                    Act::List(_, list) => vec![self.source_of_list(reader, *key, list, &own)?],
                    Act::Value(_, value) if own.is_empty() => self.sources(reader, *key, *value),
                    Act::Value(_, value) if *value == own.last().copied() => continue,
                    _ => return None,
                };
                let sight = |source| Sight { reader, act, key: *key, source };
                let is_earlier = |source: &Option<usize>| source.is_none_or(|it| it < reader);
                let sights: Vec<Sight> =
                    sources.into_iter().filter(is_earlier).map(sight).collect();
                if sights.is_empty() {
                    return None;
                }
                all.push(sights);
            }
        }
        Some(all)
    }

    /// Returns the other transactions whose last write of `key` is `value`, and the initial state
    /// if it matches.
    fn sources(&self, reader: usize, key: usize, value: Option<u32>) -> Vec<Option<usize>> {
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
        let whole = self.whole(key);
        if others.len() > whole.len() || others.len() < self.start[key].list.len() {
            return None;
        }
        let (seen, rest) = whole.split_at(others.len());
        let is_same = seen.iter().map(|(value, _)| value).eq(others);
        let source = seen.last().and_then(|(_, writer)| *writer);
        // A read must see all of a transaction's appends or none.
        let is_whole = source.is_none() || rest.first().is_none_or(|(_, next)| *next != source);
        (is_same && is_whole && source != Some(reader)).then_some(source)
    }

    /// Returns whether every read sees all the writes that `isolation` requires it to see.
    fn is_isolated(&self, sights: &[Sight], isolation: usize, order: usize) -> bool {
        let n = self.order.len();
        // `direct[a][b]`: `a` reads from `b` or follows it under the ordering constraint.
        let mut direct = vec![vec![false; n]; n];
        for sight in sights {
            if let Some(source) = sight.source {
                direct[sight.reader][source] = true;
            }
        }
        for (later, row) in direct.iter_mut().enumerate() {
            for (earlier, seen) in row.iter_mut().enumerate().take(later) {
                *seen |= self.order[earlier].is_before(self.order[later], order);
            }
        }
        let shares_key = |one: usize, other: usize| {
            (0..self.start.len()).any(|key| {
                self.order[one].writes(key).count() > 0 && self.order[other].writes(key).count() > 0
            })
        };
        let must_see = |sight: &Sight, other: usize| match isolation {
            1 => false,
            2 => sights.iter().any(|earlier| {
                earlier.reader == sight.reader
                    && earlier.act < sight.act
                    && earlier.source == Some(other)
            }),
            3 => direct[sight.reader][other],
            4 => leads_to(&direct, other, sight.reader),
            5 => (other..sight.reader).any(|middle| direct[sight.reader][middle]),
            6 => (other..sight.reader)
                .any(|middle| direct[sight.reader][middle] || shares_key(middle, sight.reader)),
            _ => true,
        };
        sights.iter().all(|sight| {
            let newer = sight.source.map_or(0, |source| source + 1)..sight.reader;
            let mut newer = newer.filter(|&other| self.order[other].writes(sight.key).count() > 0);
            !newer.any(|other| must_see(sight, other))
        })
    }
}

/// Returns whether `from` is transitively visible to `to`.
fn leads_to(direct: &[Vec<bool>], from: usize, to: usize) -> bool {
    direct[to][from]
        || (from + 1..to).any(|middle| direct[to][middle] && leads_to(direct, from, middle))
}

/// Returns whether `list` is a prefix of `final_list` with at least `n_start` elements, apart from
/// interleaved `aborted` elements.
fn merges(list: &[u32], whole: &[u32], undone: Vec<u32>, n_start: usize) -> bool {
    let Some((first, rest)) = list.split_first() else { return n_start == 0 };
    if whole.first() == Some(first)
        && merges(rest, &whole[1..], undone.clone(), n_start.saturating_sub(1))
    {
        return true;
    }
    let Some(place) = undone.iter().position(|value| value == first) else { return false };
    let mut undone = undone;
    undone.swap_remove(place);
    merges(rest, whole, undone, n_start)
}
