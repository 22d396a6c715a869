//! Sends transactions that write two keys each. The clients share a few keys, so that one meets the
//! locks that another has left, and they do not pause while a fault is about to start.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use rand::RngExt;
use squall_workloads::{ClientMicroOp, ClientTransaction};

use super::FIRST_VALUE;
use super::groups::GroupClient;
use crate::support::seed::shuffle;

/// With fewer keys, most transactions of an optimistic store would conflict.
const KEYS_AT_ONCE: i64 = 8;

/// Number of transactions after which a new key replaces the oldest.
const TRANSACTIONS_PER_KEY: i64 = 12;

impl GroupClient {
    pub(super) async fn send_transactions(
        &mut self,
        has_lists: bool,
        n_sent: Arc<AtomicI64>,
    ) -> Option<()> {
        let activity = Arc::clone(&self.activity);
        loop {
            let transaction =
                self.draw_transaction(has_lists, n_sent.fetch_add(1, Ordering::Relaxed));
            let is_at_risk =
                activity.cues.is_fault_near(&self.node) || activity.cues.is_stranded(&self.node);
            self.driver.set_timeout(if is_at_risk { self.timeouts.1 } else { self.timeouts.0 });
            let is_ok = self.send(transaction).await?;
            match (is_ok, activity.cues.is_fault_near(&self.node)) {
                (true, true) => {}
                (false, true) | (true, false) => self.rest(self.pause / 4).await,
                (false, false) => self.rest(self.pause).await,
            }
        }
    }

    fn draw_transaction(&mut self, has_lists: bool, serial: i64) -> ClientTransaction {
        let oldest = serial / TRANSACTIONS_PER_KEY;
        let mut keys: Vec<Arc<str>> =
            (oldest..oldest + KEYS_AT_ONCE).map(|it| format!("t{it}").into()).collect();
        shuffle(&mut keys, &mut self.rng);
        let mut steps = Vec::new();
        // Half of the transactions also depend on a key that they do not write.
        for (index, key) in (0..self.rng.random_range(2..=3)).zip(keys) {
            let value = FIRST_VALUE + 2 * serial + index;
            steps.extend(match (has_lists, index) {
                (true, 2) => vec![ClientMicroOp::ReadList { key }],
                (true, _) => vec![ClientMicroOp::Append { key, value }],
                (false, 2) => vec![ClientMicroOp::Read { key }],
                (false, _) => vec![
                    ClientMicroOp::Read { key: Arc::clone(&key) },
                    ClientMicroOp::Write { key, value },
                ],
            });
        }
        ClientTransaction::new(steps)
    }
}
