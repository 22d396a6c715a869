//! Change feed consumers that run alongside the workload. They are deliberately disconnected,
//! resumed on other nodes and slowed down.
//!
//! Each feed is a separate client program whose output is recorded in the history for the checker.
//! After the workload ends, every feed stays open until it has been silent for [`FINAL_SILENCE`];
//! all acknowledged writes must have been delivered by then.

mod subscription;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::subscription::{FeedConsumer, run_feed};
use super::read_tested_program_info;
use crate::plan::RunPlan;
use crate::results::RunDirectory;
use crate::run::record::RecorderHandle;
use crate::stores::Member;

/// How long a feed must be silent before it is closed. The checker requires the same duration.
const FINAL_SILENCE: Duration = Duration::from_secs(5);

/// How long the workload waits for feeds to open; interpreters start slowly on a busy machine.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);

/// The change feed tasks of a run. Dropping this value aborts them.
pub(super) struct FeedTasks {
    /// A channel that carries no messages, but closes once every feed has opened its first
    /// subscription.
    all_opened: mpsc::Receiver<()>,
    draining: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl FeedTasks {
    /// Starts the number of feeds that the plan specifies.
    ///
    /// # Errors
    /// If the client program cannot be found.
    pub(super) fn start(
        plan: &RunPlan,
        run_dir: &RunDirectory,
        members: &[Member],
        history: &RecorderHandle,
    ) -> Result<FeedTasks> {
        let (draining, is_draining) = watch::channel(false);
        let (is_opening, opening) = mpsc::channel(1);
        let mut tasks = JoinSet::new();
        if plan.feeds > 0 {
            let program = read_tested_program_info(run_dir)?;
            let log = run_dir.client_log();
            let programs =
                Arc::new(plan.system.own_commands().change_feed(members, program.as_ref(), log)?);
            let nodes: Arc<[String]> = members.iter().map(|member| member.id.clone()).collect();
            for number in 0..plan.feeds {
                // Each feed has its own RNG stream, which nothing else uses.
                let mut rng = ChaCha8Rng::seed_from_u64(plan.seed);
                rng.set_stream(FEEDS_STREAM + u64::from(number));
                tasks.spawn(run_feed(FeedConsumer {
                    number,
                    programs: Arc::clone(&programs),
                    nodes: Arc::clone(&nodes),
                    history: history.clone(),
                    is_draining: is_draining.clone(),
                    opened_signal: Some(is_opening.clone()),
                    rng,
                }));
            }
        }
        Ok(FeedTasks { all_opened: opening, draining, tasks })
    }

    /// Waits until all feeds are open, so that they see the workload from its start.
    pub(super) async fn wait_until_open(&mut self) {
        // A timeout is not an error: the history records why a feed did not open.
        let _ = timeout(OPEN_TIMEOUT, self.all_opened.recv()).await;
    }

    /// Signals that writes have stopped and that feeds must stay open from here on.
    pub(super) fn start_draining(&self) {
        self.draining.send_replace(true);
    }

    /// Waits until every feed has been silent for [`FINAL_SILENCE`].
    pub(super) async fn wait_until_drained(&mut self) {
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Feed number `n` uses ChaCha stream `FEEDS_STREAM + n`. The value is high so that no other user
/// of the plan's seed has the same stream.
const FEEDS_STREAM: u64 = 0xfeed_0000;
