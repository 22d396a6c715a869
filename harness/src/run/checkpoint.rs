//! Reads all that the workloads hold, and records that as a checkpoint.
//!
//! A store may serve old data for a while, so reads that miss something are repeated, and a write
//! counts as missing only if it still is at the recovery bound.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use squall_checker::check::final_state::{
    end_at_checkpoint, lost_keys, may_have_unsettled_keys, unsettled_keys,
};
use squall_checker::history::History;
use squall_checker::history::checkpoints::CheckpointRecord;
use squall_checker::history::mark::HarnessEvent;
use squall_workloads::{StoreRequest, TransactionWorkloadKind};
use tokio::time::{Instant, sleep, sleep_until};

use super::final_reads::ReadRound;
use super::phases::ClusterRun;
use crate::plan::FinalReadGenerator;
use crate::stores::client::final_reads::NodeFinalReads;
use crate::support::tasks;

/// The pause between two rounds of reads doubles from the first of these to the second.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The first rounds also repeat reads that cannot change the verdict. If a key's reads must be up to
/// date, for example, they only tell a lost write from a stale read.
const THOROUGH_ROUNDS: u32 = 4;

/// Final SQL reads must see all acknowledged commits. Several primaries get this long to exchange
/// the last ones.
const PRIMARIES_CATCH_UP: Duration = Duration::from_secs(1);

/// Why a run reads everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "kebab-case")]
pub(super) enum CheckpointPurpose {
    /// Before the load. Only banks hold anything, and later reads are compared with their totals.
    Opening,
    /// In an upgrade, with the load paused since that time.
    Stage { paused_ns: u64 },
    /// After the load.
    Final,
    /// After the final reads, when another node has become the leader.
    Failover,
    /// After the last restart, or after a last fault that has not deposed the leader.
    Restart,
}

/// How long a checkpoint waits for the store.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadLimits {
    /// How long failed reads are retried. Those that miss something are repeated as long again.
    pub(super) timeout: Duration,
    /// False if an earlier wait for the store has used up its time.
    pub(super) is_in_time: bool,
}

impl ReadLimits {
    /// The limits for a cluster that has no ready node.
    pub(super) const UNREADY: ReadLimits =
        ReadLimits { timeout: Duration::from_secs(2), is_in_time: false };

    pub(super) fn new(timeout: Duration) -> ReadLimits {
        ReadLimits { timeout, is_in_time: true }
    }
}

pub(super) struct CheckpointOutcome {
    pub(super) record: CheckpointRecord,
    /// Whether the store has kept to all its time limits so far.
    pub(super) is_in_time: bool,
}

impl ClusterRun {
    /// Reads `keys` and all other data of the workloads, and lets the store settle.
    pub(super) async fn read_everything(
        &self,
        purpose: CheckpointPurpose,
        keys: &BTreeSet<Arc<str>>,
        limits: ReadLimits,
    ) -> Result<CheckpointOutcome> {
        let pool = &self.pool;
        let is_after_load = matches!(
            purpose,
            CheckpointPurpose::Final | CheckpointPurpose::Failover | CheckpointPurpose::Restart
        );
        if is_after_load && pool.plan.workload.sql_shape().is_some() && pool.plan.system.nodes() > 1
        {
            sleep(PRIMARIES_CATCH_UP).await;
        }
        let began = Instant::now();
        let mut checkpoint =
            CheckpointReader { run: self, purpose, limits, began_ns: pool.clock.now_ns() };
        let unread = checkpoint.read_all(keys).await;
        let mut record = CheckpointRecord { unread, ..CheckpointRecord::default() };
        checkpoint.limits.is_in_time &= began.elapsed() < limits.timeout;
        // After a checkpoint with losses, the store has had its time already.
        let has_waited = pool.lossy_checkpoint_ns.get().is_some();
        if purpose != CheckpointPurpose::Opening && !has_waited {
            record.lost = checkpoint.settle().await?;
        }
        record.purpose = purpose.to_string();
        record.began_ns = checkpoint.began_ns;
        record.ended_ns = pool.clock.now_ns();
        if let CheckpointPurpose::Stage { paused_ns } = purpose {
            record.paused_ns = Some(paused_ns);
        }
        pool.history.record(HarnessEvent::Checkpoint(record.clone()));
        let is_in_time = limits.is_in_time && !has_waited && began.elapsed() < limits.timeout;
        Ok(CheckpointOutcome { record, is_in_time })
    }
}

struct CheckpointReader<'a> {
    run: &'a ClusterRun,
    purpose: CheckpointPurpose,
    limits: ReadLimits,
    began_ns: u64,
}

impl CheckpointReader<'_> {
    fn is_stage(&self) -> bool {
        matches!(self.purpose, CheckpointPurpose::Stage { .. })
    }

    /// Returns the number of reads that got no result.
    async fn read_all(&self, keys: &BTreeSet<Arc<str>>) -> u64 {
        self.run.pool.final_read_progress.start_round();
        let mut workloads = self.run.pool.final_read_generators(keys);
        workloads.retain(|it| match self.purpose {
            CheckpointPurpose::Opening => {
                it.transaction_kind() == Some(TransactionWorkloadKind::Bank)
            }
            CheckpointPurpose::Final => true,
            // The reads of queues and locks change them.
            _ => !it.transaction_kind().is_some_and(TransactionWorkloadKind::is_single_op),
        });
        self.read_side_by_side(&workloads).await
    }

    /// Reads the other workloads while the first one is read, as it has most of the keys. So it goes
    /// on while they have keys, or their times for optional reads would add up.
    async fn read_side_by_side(&self, workloads: &[FinalReadGenerator<'_>]) -> u64 {
        let (first, others) = workloads.split_at(workloads.len().min(1));
        let read_others = async {
            // Others depend on a running cluster, so it gets few connections.
            if others.first().is_some_and(|it| it.has_keys()) && !self.run.cluster.is_existing() {
                Box::pin(self.read_side_by_side(others)).await
            } else {
                self.read_in_turn(others).await
            }
        };
        let (of_first, of_others) = tokio::join!(self.read_in_turn(first), read_others);
        of_first + of_others
    }

    async fn read_in_turn(&self, workloads: &[FinalReadGenerator<'_>]) -> u64 {
        let began = Instant::now();
        let mut n_unread = 0;
        for workload in workloads {
            // The workloads share the timeout, so that an unresponsive cluster is waited for only once.
            let left = self.limits.timeout.saturating_sub(began.elapsed());
            let round = self.round(workload, left.max(self.limits.timeout / 10));
            n_unread += round.send(|nodes| self.assign_reads(workload, nodes)).await;
        }
        n_unread
    }

    fn round<'a>(
        &'a self,
        workload: &'a FinalReadGenerator<'a>,
        timeout: Duration,
    ) -> ReadRound<'a> {
        // A drain dequeues everything, and cutting it short would hide lost elements.
        let drains = workload.transaction_kind() == Some(TransactionWorkloadKind::Queue);
        let operation_timeout =
            if drains { timeout / 2 } else { self.run.pool.operation_timeout() };
        ReadRound { run: self.run, workload, timeout, operation_timeout }
    }

    fn assign_reads(
        &self,
        workload: &FinalReadGenerator<'_>,
        nodes: &[String],
    ) -> Vec<NodeFinalReads> {
        if self.purpose == CheckpointPurpose::Opening {
            return workload.final_reads(&nodes[..nodes.len().min(1)]);
        }
        let mut shares = workload.final_reads(nodes);
        if self.is_stage() {
            for read in
                shares.iter_mut().flat_map(|it| it.required.iter_mut().chain(&mut it.optional))
            {
                if let StoreRequest::Transaction(transaction) = read {
                    transaction.clear_final_marks();
                }
            }
        }
        shares
    }

    /// Reads the keys that have not settled at every node, until all have. The last round begins a
    /// timeout after the thorough ones, which is the checker's proof that waiting does not help.
    /// Returns the number of keys that a stage has lost.
    async fn settle(&self) -> Result<u64> {
        // Keys that nobody serves would use up their time again in every round.
        let n_thorough = if self.limits.is_in_time { THOROUGH_ROUNDS } else { 1 };
        let may_hide_losses = self.run.pool.plan.system.spec().may_hide_lost_writes;
        let mut deadline: Option<Instant> = None;
        let mut pause = PAUSE_MIN;
        for round in 0.. {
            let is_thorough = may_hide_losses && round < n_thorough;
            // Replicas need not agree in the middle of a run, so a stage waits long only for lost keys.
            let select = if self.is_stage() && !is_thorough { lost_keys } else { unsettled_keys };
            let keys = self.audit(select, is_thorough).await?;
            if keys.is_empty() {
                if is_thorough {
                    return Ok(0);
                }
                break;
            }
            let next_round = Instant::now() + pause;
            sleep_until(deadline.map_or(next_round, |it| next_round.min(it))).await;
            pause = PAUSE_MAX.min(2 * pause);
            let is_last = deadline.is_some_and(|it| Instant::now() >= it);
            self.read_at_every_node(&keys).await;
            if is_last {
                break;
            }
            // A thorough round may read a key on a node for the first time.
            if is_thorough || deadline.is_none() {
                deadline = Some(Instant::now() + self.limits.timeout);
            }
        }
        if !self.is_stage() {
            return Ok(0);
        }
        Ok(self.audit(lost_keys, may_hide_losses).await?.len() as u64)
    }

    async fn read_at_every_node(&self, keys: &BTreeSet<Arc<str>>) {
        for workload in self.run.pool.final_read_generators(keys).iter().filter(|it| it.has_keys())
        {
            let assign = |nodes: &[String]| {
                nodes.chunks(1).flat_map(|it| self.assign_reads(workload, it)).collect()
            };
            self.round(workload, self.limits.timeout / 4).send(assign).await;
        }
    }

    /// Returns the keys that the checker's `select` finds in the history so far.
    async fn audit(
        &self,
        select: fn(&History, bool) -> BTreeSet<String>,
        with_current: bool,
    ) -> Result<BTreeSet<Arc<str>>> {
        self.run.pool.history.flush().await;
        let path = self.run.dir.history();
        let stage_began_ns = self.is_stage().then_some(self.began_ns);
        let audit = move || {
            let history = read_if_audited(&path, with_current)
                .context("cannot read the history to repeat final reads")?;
            let Some(mut history) = history else { return Ok(BTreeSet::new()) };
            if let Some(began_ns) = stage_began_ns {
                end_at_checkpoint(&mut history, began_ns);
            }
            Ok(select(&history, with_current).into_iter().map(Arc::from).collect())
        };
        tasks::run_blocking(audit).await?
    }
}

/// Reads the history at `path`, unless its header shows that no key can be unsettled.
fn read_if_audited(path: &Path, with_current: bool) -> Result<Option<History>> {
    let mut first_line = Vec::new();
    BufReader::new(File::open(path)?).read_until(b'\n', &mut first_line)?;
    let header = History::read(&first_line[..])?.header;
    if !header.is_some_and(|it| may_have_unsettled_keys(&it, with_current)) {
        return Ok(None);
    }
    Ok(Some(History::read(File::open(path)?)?))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_history_that_cannot_be_read_does_not_count_as_settled() {
        let dir = tempfile::tempdir().unwrap();
        assert!(super::read_if_audited(&dir.path().join("history.jsonl"), true).is_err());
    }
}
