//! Change feed consumers that run alongside the workload. They are deliberately disconnected,
//! resumed on other nodes and slowed down.
//!
//! Each feed is a separate client program whose output is recorded in the history for the checker.
//! After the workload ends, every feed stays open until it has been silent for [`FINAL_SILENCE`];
//! all acknowledged writes must have been delivered by then.

mod opening;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::opening::{Course, drive};
use super::named_program;
use crate::plan::Plan;
use crate::results::RunFolder;
use crate::run::record::RecorderHandle;
use crate::systems::{Member, SystemPlan};

/// How long a feed must be silent before it is closed. The checker requires the same duration.
const SILENCE: Duration = Duration::from_secs(5);

/// How long the workload waits for feeds to open; interpreters start slowly on a busy machine.
const OPEN_WITHIN: Duration = Duration::from_secs(20);

/// The change feed tasks of a run. Dropping this value aborts them.
pub(super) struct Feeds {
    /// Closes once every feed has been opened at least once.
    opening: mpsc::Receiver<()>,
    calm: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Feeds {
    /// Starts the number of feeds that the plan specifies.
    ///
    /// # Errors
    /// If the client program cannot be found.
    pub(super) fn start(
        plan: &Plan,
        folder: &RunFolder,
        members: &[Member],
        history: &RecorderHandle,
    ) -> Result<Feeds> {
        let (calm, is_calm) = watch::channel(false);
        let (is_opening, opening) = mpsc::channel(1);
        let mut tasks = JoinSet::new();
        let SystemPlan::ClusterFile(settings) = &plan.system else {
            return Ok(Feeds { opening, calm, tasks });
        };
        if plan.feeds > 0 {
            let program = named_program(folder)?;
            let log = folder.client_log();
            let programs = Arc::new(settings.feeds(members, (program.as_ref(), log))?);
            let nodes: Arc<[String]> = members.iter().map(|member| member.id.clone()).collect();
            for number in 0..plan.feeds {
                // Each feed has its own RNG stream, which nothing else uses.
                let mut chance = ChaCha8Rng::seed_from_u64(plan.seed);
                chance.set_stream(FEEDS_STREAM + u64::from(number));
                tasks.spawn(drive(Course {
                    number,
                    programs: Arc::clone(&programs),
                    nodes: Arc::clone(&nodes),
                    history: history.clone(),
                    is_calm: is_calm.clone(),
                    is_opening: Some(is_opening.clone()),
                    chance,
                }));
            }
        }
        Ok(Feeds { opening, calm, tasks })
    }

    /// Waits until all feeds are open, so that they see the workload from its start.
    pub(super) async fn open(&mut self) {
        // A timeout is no error: the history records why a feed did not open.
        let _ = timeout(OPEN_WITHIN, self.opening.recv()).await;
    }

    /// Signals that writes have stopped and that feeds must stay open from here on.
    pub(super) fn calm_down(&self) {
        self.calm.send_replace(true);
    }

    /// Waits until every feed has been silent for [`FINAL_SILENCE`].
    pub(super) async fn end(mut self) {
        while self.tasks.join_next().await.is_some() {}
    }
}

/// First RNG stream number for feeds, well clear of the streams used elsewhere.
const FEEDS_STREAM: u64 = 0xfeed_0000;
