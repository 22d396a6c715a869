//! Which transactions ended before others began, and which came first in one client.
//!
//! A transaction that began after another one ended is later in real time. There are far too many
//! such pairs to name, so a chain of moments stands between them: the end of a transaction leads to
//! the next moment, and each moment leads to the transactions that begin after it.
//!
//! What one client did is a *session*. Nobody knows when a transaction of unknown outcome happens,
//! and the client goes on as another one: its session ends there. What a client does at once has no
//! order.

use rustc_hash::FxHashMap;

use super::data::{Outcome, Transaction, Transactions};

/// For transactions without a neighbour, and for those that never ended.
pub(super) const NONE: u32 = u32::MAX;

/// The session of each transaction, given in the order in which they began. `clients` names
/// the client of each process that is not one of its own.
pub(super) fn sessions(transactions: &[Transaction], clients: &FxHashMap<u64, u64>) -> Vec<u32> {
    let mut open: FxHashMap<u64, u32> = FxHashMap::default();
    let mut n_sessions = 0;
    let mut session = |transaction: &Transaction| {
        let client = *clients.get(&transaction.process).unwrap_or(&transaction.process);
        let session = *open.entry(client).or_insert_with(|| {
            n_sessions += 1;
            n_sessions - 1
        });
        if transaction.returned_ns == u64::MAX {
            open.remove(&client);
        }
        session
    };
    transactions.iter().map(&mut session).collect()
}

/// The transactions of one session that have no later one between them and the next.
#[derive(Debug, Clone, Default)]
pub(super) struct Recent(Vec<u32>);

impl Recent {
    /// Those that ended before this one began, which comes later than all that were asked for.
    pub(super) fn before(&mut self, all: &Transactions, place: u32) -> impl Iterator<Item = u32> {
        let ended = move |first: u32, second: u32| {
            let [one, other] = [first, second].map(|place| &all.transactions[place as usize]);
            // One clock stamps both, and a client asks again after it got its answer. Where the
            // times are equal, the lines of the file tell whether it did.
            let is_touching = one.returned_ns == other.invoked_ns && one.lines[1] <= other.lines[0];
            first < second && (one.returned_ns < other.invoked_ns || is_touching)
        };
        let newest = self.0.iter().rev().copied().find(|&other| ended(other, place));
        if let Some(newest) = newest {
            self.0.retain(|&other| !ended(other, newest));
        }
        self.0.iter().copied().filter(move |&other| ended(other, place))
    }

    pub(super) fn push(&mut self, place: u32) {
        self.0.push(place);
    }
}

#[derive(Debug, Default)]
pub(super) struct Times {
    /// A transaction that the same client had done before; none of the session stands between them.
    pub(super) previous: Vec<u32>,
    /// Further ones, of clients that do several at once: the earlier and the later one.
    pub(super) also_previous: Vec<(u32, u32)>,
    /// The last moment before it began.
    pub(super) after: Vec<u32>,
    /// The first moment after it ended.
    pub(super) before: Vec<u32>,
    pub(super) n_moments: u32,
}

impl Times {
    /// `committed` says who happened at all.
    pub(super) fn of(all: &Transactions, committed: &[bool]) -> Times {
        let n = all.len();
        let mut times = Times { after: vec![NONE; n], before: vec![NONE; n], ..Times::default() };
        times.order_sessions(all, committed);
        let mut ended: Vec<u32> = (0..n as u32)
            .filter(|&place| {
                committed[place as usize] && all.transactions[place as usize].outcome == Outcome::Ok
            })
            .collect();
        ended.sort_by_key(|&place| all.transactions[place as usize].returned_ns);
        let mut ended = ended.into_iter().peekable();
        for (place, transaction) in all.transactions.iter().enumerate() {
            let has_ended = |other: &u32| {
                let returned_ns = all.transactions[*other as usize].returned_ns;
                returned_ns.saturating_add(all.clock_error_ns) < transaction.invoked_ns
            };
            let mut is_new = false;
            while let Some(other) = ended.next_if(has_ended) {
                times.before[other as usize] = times.n_moments;
                is_new = true;
            }
            times.n_moments += u32::from(is_new);
            times.after[place] = times.n_moments.checked_sub(1).unwrap_or(NONE);
        }
        times
    }

    fn order_sessions(&mut self, all: &Transactions, committed: &[bool]) {
        self.previous = vec![NONE; all.len()];
        let n_sessions = all.sessions.iter().max().map_or(0, |last| *last as usize + 1);
        let mut recent = vec![Recent::default(); n_sessions];
        for (place, &session) in (0_u32..).zip(&all.sessions) {
            if !committed[place as usize] {
                continue;
            }
            let recent = &mut recent[session as usize];
            let mut before = recent.before(all, place);
            self.previous[place as usize] = before.next().unwrap_or(NONE);
            self.also_previous.extend(before.map(|other| (other, place)));
            recent.push(place);
        }
    }

    /// Whether the first ended before the second began.
    pub(super) fn is_before(&self, first: u32, second: u32) -> bool {
        let (before, after) = (self.before[first as usize], self.after[second as usize]);
        before != NONE && after != NONE && before <= after
    }
}
