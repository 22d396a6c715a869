//! Computes the real-time order and the session order of transactions.
//!
//! A transaction follows another in real time if it was invoked after the other completed. There
//! are quadratically many such pairs, so a chain of *barrier* vertices represents them: each
//! completion leads to the next barrier, and each barrier leads to the transactions invoked after
//! it.
//!
//! A *session* consists of one client's transactions. Concurrent ones are unordered, and an
//! indeterminate one precedes nothing, because it may take effect at any time.

use rustc_hash::FxHashMap;

use super::data::{Outcome, Transaction, TxnHistory};
use crate::history::tie_order::{ClientPosition, TwinOrder};

/// Sentinel index for "none", such as the session predecessor of a client's first transaction.
pub(super) const NONE: u32 = u32::MAX;

/// Returns a session id for each of `transactions`. `clients` maps process ids to client ids; an
/// unlisted process is its own client.
pub(super) fn assign_sessions(
    transactions: &[Transaction],
    clients: &FxHashMap<u64, u64>,
) -> Vec<u32> {
    let mut sessions: FxHashMap<u64, u32> = FxHashMap::default();
    let session = |transaction: &Transaction| {
        let client = *clients.get(&transaction.process).unwrap_or(&transaction.process);
        let next = sessions.len() as u32;
        *sessions.entry(client).or_insert(next)
    };
    transactions.iter().map(session).collect()
}

impl Transaction {
    pub(super) fn client_position(&self, twins: &TwinOrder) -> ClientPosition {
        ClientPosition::new(
            Some(twins),
            self.process,
            [self.invoked_ns, self.returned_ns],
            self.lines[0],
        )
    }
}

/// Returns whether a client ended `first` before it began `second`. One clock stamps both, so there is
/// no clock error.
pub(super) fn ends_before(history: &TxnHistory, first: u32, second: u32) -> bool {
    let [one, other] = [first, second].map(|txn| &history.transactions[txn as usize]);
    let wins_tie = || match history.twin_order.as_deref() {
        Some(twins) => one.client_position(twins) < other.client_position(twins),
        None => one.lines[1] <= other.lines[0],
    };
    first < second
        && (one.returned_ns < other.invoked_ns || one.returned_ns == other.invoked_ns && wins_tie())
}

/// The latest transactions of a session, which are the candidates to directly precede its next one.
/// Usually there is one, but a client may run several transactions concurrently.
#[derive(Debug, Clone, Default)]
pub(super) struct SessionFrontier {
    latest: Vec<u32>,
    /// When the first transaction of the session returned. Nothing precedes an earlier invocation.
    first_return_ns: Option<u64>,
}

impl SessionFrontier {
    /// Returns the direct session predecessors of `txn`. Calls must come in invocation order.
    pub(super) fn predecessors(
        &mut self,
        history: &TxnHistory,
        txn: u32,
    ) -> impl Iterator<Item = u32> {
        let precedes = move |first: u32, second: u32| ends_before(history, first, second);
        let invoked_ns = history.transactions[txn as usize].invoked_ns;
        let has_earlier = self.first_return_ns.is_some_and(|it| it <= invoked_ns);
        let earlier = if has_earlier { &self.latest[..] } else { &[] };
        // Skips the twins of `txn`, of which there may be very many.
        let n_candidates = history.twin_order.as_deref().map_or(earlier.len(), |twins| {
            let position = |txn: u32| history.transactions[txn as usize].client_position(twins);
            earlier.partition_point(|other| position(*other) < position(txn))
        });
        let newest =
            earlier[..n_candidates].iter().rev().copied().find(|&other| precedes(other, txn));
        if let Some(newest) = newest {
            self.latest.retain(|&other| !precedes(other, newest));
        }
        let candidates = if newest.is_some() { &self.latest[..] } else { &[] };
        candidates.iter().copied().filter(move |&other| precedes(other, txn))
    }

    pub(super) fn add_transaction(&mut self, history: &TxnHistory, txn: u32) {
        let returned_ns = history.transactions[txn as usize].returned_ns;
        self.first_return_ns = Some(self.first_return_ns.unwrap_or(u64::MAX).min(returned_ns));
        // A transaction that never returned precedes nothing, and would stay here forever.
        self.latest.extend((returned_ns != u64::MAX).then_some(txn));
    }
}

#[derive(Debug, Default)]
pub(super) struct TxnPrecedence {
    /// For each transaction, the one just before it in the same session, or [`NONE`].
    pub(super) session_predecessor: Vec<u32>,
    /// Further `(predecessor, successor)` pairs of the session order. A transaction has more than
    /// one direct predecessor only if its client runs transactions concurrently.
    pub(super) extra_session_edges: Vec<(u32, u32)>,
    /// For each transaction, the number of the last barrier before its invocation.
    ///
    /// Barriers are numbered points in time. One transaction precedes another in real time if a
    /// barrier lies between them, which avoids storing an edge for every pair.
    pub(super) invocation_barrier: Vec<u32>,
    /// For each transaction, the number of the first barrier after its completion. Barriers are
    /// points in time: a transaction that completes before one precedes all that are invoked after
    /// it.
    pub(super) completion_barrier: Vec<u32>,
    pub(super) n_barriers: u32,
}

impl TxnPrecedence {
    /// Computes the session and real-time order among the `committed` transactions.
    pub(super) fn new(history: &TxnHistory, committed: &[bool]) -> TxnPrecedence {
        let n = history.len();
        let mut times = TxnPrecedence {
            invocation_barrier: vec![NONE; n],
            completion_barrier: vec![NONE; n],
            ..TxnPrecedence::default()
        };
        times.compute_session_order(history, committed);
        let mut ended: Vec<u32> = (0..n as u32)
            .filter(|&txn| {
                committed[txn as usize] && history.transactions[txn as usize].outcome == Outcome::Ok
            })
            .collect();
        ended.sort_by_key(|&txn| history.transactions[txn as usize].returned_ns);
        let mut ended = ended.into_iter().peekable();
        for (txn, transaction) in history.transactions.iter().enumerate() {
            let has_ended = |other: &u32| {
                let returned_ns = history.transactions[*other as usize].returned_ns;
                returned_ns.saturating_add(history.clock_error_ns) < transaction.invoked_ns
            };
            let mut is_new = false;
            while let Some(other) = ended.next_if(has_ended) {
                times.completion_barrier[other as usize] = times.n_barriers;
                is_new = true;
            }
            times.n_barriers += u32::from(is_new);
            times.invocation_barrier[txn] = times.n_barriers.checked_sub(1).unwrap_or(NONE);
        }
        times
    }

    fn compute_session_order(&mut self, history: &TxnHistory, committed: &[bool]) {
        self.session_predecessor = vec![NONE; history.len()];
        let n_sessions = history.sessions.iter().max().map_or(0, |last| *last as usize + 1);
        let mut recent = vec![SessionFrontier::default(); n_sessions];
        for (txn, &session) in (0_u32..).zip(&history.sessions) {
            if !committed[txn as usize] {
                continue;
            }
            let recent = &mut recent[session as usize];
            let mut before = recent.predecessors(history, txn);
            self.session_predecessor[txn as usize] = before.next().unwrap_or(NONE);
            self.extra_session_edges.extend(before.map(|other| (other, txn)));
            recent.add_transaction(history, txn);
        }
    }

    /// Returns whether `first` completed before `second` was invoked.
    pub(super) fn precedes_in_real_time(&self, first: u32, second: u32) -> bool {
        let (before, after) =
            (self.completion_barrier[first as usize], self.invocation_barrier[second as usize]);
        before != NONE && after != NONE && before <= after
    }
}
