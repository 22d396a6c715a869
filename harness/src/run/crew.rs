//! Runs the clients of a run: workload setup, the load and the final reads. It works the same
//! whether or not Squall started the cluster.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use squall_checker::history::mark::Finding;
use squall_checker::history::parts::{LEFT_OUT_WORKLOAD, LeftOut};
use squall_nemeses::Capability;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::info;

use super::binding::BoundClient;
use super::client_thread::ClientThread;
use super::clients::{ClientReport, Driver, Seat, Settings, drive};
use super::figures;
use super::final_reads::{self, ReadCount};
use super::header::{final_readers, seats};
use super::lifeline::{Stop, StopSwitch};
use super::stall::StallMeter;
use crate::client::NodeChoice;
use crate::codec;
use crate::plan::{FINAL, LastPart, OpenWorkload, Plan, WorkloadPlan};
use crate::report::progress::{Progress, Tick};
use crate::report::stdout;
use crate::results::RunFolder;
use crate::run::faults::activity::Activity;
use crate::run::record::{RecorderHandle, RunClock};
use crate::systems::{ClientWork, Member, System};
use crate::tasks;

/// The clients of a run, with the plan, workload and recorder that they share.
pub(super) struct Crew {
    pub(super) plan: Plan,
    pub(super) workload: OpenWorkload,
    pub(super) clients: ClientThread,
    pub(super) history: RecorderHandle,
    pub(super) clock: RunClock,
    pub(super) switch: StopSwitch,
    pub(super) stall: StallMeter,
    /// Progress of the final reads.
    pub(super) read_count: Arc<ReadCount>,
    /// Indices of the parts of a mixed workload that were skipped because their setup failed.
    pub(super) left_out: OnceLock<BTreeSet<u32>>,
}

/// Handle to the client tasks while they generate load.
pub(super) struct Load {
    pub(super) began: Instant,
    stop: watch::Sender<bool>,
    clients: Vec<JoinHandle<ClientReport>>,
}

impl Load {
    /// Tells each client to stop after its current operation.
    pub(super) fn stop(&self) {
        let _ = self.stop.send(true);
    }
}

impl Crew {
    /// Awaits `work`, or returns the reason for stopping if the run is stopped first.
    pub(super) async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Result<T, Stop> {
        tokio::select! {
            biased;
            stop = self.switch.thrown() => Err(stop),
            done = work => Ok(done),
        }
    }

    pub(super) fn enter_phase(&self, name: &str) {
        info!(phase = name, "phase");
        self.stall.phase_ends();
        self.history.finding(Finding::Phase { name: name.into() });
    }

    /// Prepares the system for the workload and the given number of clients.
    pub(super) async fn begin(
        &self,
        (system, members): (&Arc<dyn System>, &[Member]),
        clients: u32,
        folder: &RunFolder,
    ) -> anyhow::Result<()> {
        let work = |part: &WorkloadPlan, clients| ClientWork {
            functions: part.functions(),
            transactions: part.transactions(),
            clients,
            log: folder.client_log(),
        };
        let parts = self.plan.workload.parts();
        let (own, all, first) =
            (Arc::clone(system), members.to_vec(), work(parts[0], clients.min(parts[0].clients())));
        let begun = self.clients.spawn(async move { own.begin(&all, &first).await });
        begun.await.unwrap_or_else(|panic| Err(panic.into()))?;
        // The client self-test runs without load and does not need the other workloads.
        if clients > 0 {
            let others = parts[1..].iter().map(|part| (part.name(), work(part, part.clients())));
            let left_out = self.try_others((system, members), others.collect()).await;
            let _ = self.left_out.set(left_out); // Setup happens only once per run.
        }
        Ok(())
    }

    /// Sets up the further parts of a mixed workload concurrently. Returns the indices of those
    /// that fail.
    async fn try_others(
        &self,
        (system, members): (&Arc<dyn System>, &[Member]),
        works: Vec<(&str, ClientWork)>,
    ) -> BTreeSet<u32> {
        let trials = works.into_iter().map(|(name, work)| {
            let (system, members) = (Arc::clone(system), members.to_vec());
            let trial = async move { system.try_more(&members, &work).await };
            (name, self.clients.spawn(trial))
        });
        let mut left_out = BTreeSet::new();
        for (place, (name, trial)) in (1..).zip(trials.collect::<Vec<_>>()) {
            if let Err(why) = trial.await.unwrap_or_else(|panic| Err(panic.into())) {
                let left = LeftOut { workload: name.into(), reason: format!("{why:#}") };
                stdout::note(&format!("skipped the workload {name}: {}", left.reason));
                self.history.tell(LEFT_OUT_WORKLOAD.into(), codec::value(&left));
                left_out.insert(place);
            }
        }
        left_out
    }

    /// Returns whether the workload of `client` was skipped.
    fn is_left_out(&self, client: u32) -> bool {
        let part = self.workload.part_of(client);
        self.left_out.get().is_some_and(|left_out| left_out.contains(&part))
    }

    /// Starts the clients. Each selects its own node, initially among the first `n_members`.
    pub(super) fn start_load(
        &self,
        (system, nodes): (&Arc<dyn System>, &Arc<[Member]>),
        n_members: usize,
        activity: &Arc<Activity>,
    ) -> Load {
        self.enter_phase("warm-up");
        let (stop, began_ns) = (watch::Sender::new(false), self.clock.now_ns());
        let tells_who_leads = self.plan.system.capabilities().contains(&Capability::Leader);
        let client = |number: u32| {
            let (bind, place) = self.plan.bind_of(number);
            let choice = NodeChoice::new(bind, place, n_members);
            let choice = if tells_who_leads { choice } else { choice.heeding_redirects() };
            let (system, nodes) = (Arc::clone(system), Arc::clone(nodes));
            let client = BoundClient::new(system, nodes, (number, choice), Arc::clone(activity));
            let settings = Settings {
                operation_timeout: self.operation_timeout(),
                seed: self.plan.seed,
                retry: self.plan.retry_of(number),
            };
            let (history, seat) = (self.history.clone(), self.seat(number));
            let driver = Driver::new(Box::new(client), history, seat, settings);
            let requests = self.plan.requests(&self.workload, number);
            self.clients.spawn(drive(driver, requests, began_ns, stop.subscribe()))
        };
        let working = (0..self.plan.workload.clients()).filter(|it| !self.is_left_out(*it));
        let clients = working.map(client).collect();
        Load { began: Instant::now(), stop, clients }
    }

    /// Waits for the clients to finish their last operations, and returns the keys that they wrote.
    pub(super) async fn end_load(&self, load: Load) -> BTreeSet<Arc<str>> {
        let mut all = ClientReport::default();
        for client in load.clients {
            match client.await {
                Ok(report) => all.add(report),
                Err(panic) => {
                    self.switch.stop(Stop::HarnessError(format!("a client task panicked: {panic}")))
                }
            }
        }
        figures::record_clients(&self.history, all.reconnects, all.succeeded_after_retry);
        all.written
    }

    /// Performs the final reads of every workload on the `live` nodes, within about `timeout`.
    pub(super) async fn final_reads(
        &self,
        (system, live): (&Arc<dyn System>, Vec<Member>),
        keys: &BTreeSet<Arc<str>>,
        bound: Duration,
    ) -> Result<(), Stop> {
        self.enter_phase(FINAL);
        let (none, began) = (BTreeSet::new(), Instant::now());
        for part in self.workload.last_parts(keys, self.left_out.get().unwrap_or(&none)) {
            // The workloads share the timeout, so that an unresponsive cluster is not waited for
            // repeatedly.
            let left = bound.saturating_sub(began.elapsed()).max(bound / 10);
            self.final_reads_of(&part, (system, live.clone()), left).await?;
        }
        Ok(())
    }

    /// Performs the final reads of one workload.
    async fn final_reads_of(
        &self,
        part: &LastPart<'_>,
        nodes: (&Arc<dyn System>, Vec<Member>),
        bound: Duration,
    ) -> Result<(), Stop> {
        let readers = final_readers(&self.plan);
        let before = part.place * readers * self.plan.system.nodes();
        let settings = final_reads::Settings {
            first: self.seat(self.plan.workload.clients() + before),
            readers,
            // A drain needs more time: it dequeues everything, and cutting it short would hide lost
            // elements.
            operation_timeout: if part.drains() { bound / 2 } else { self.operation_timeout() },
            bound,
        };
        let may_refuse = self.plan.system.settings().replicas_may_refuse();
        let probes = if may_refuse { part.probes() } else { Vec::new() };
        let reads = (|live: &[String]| part.final_reads(live), probes);
        let (history, count) = (&self.history, &self.read_count);
        let reads = final_reads::read_everything(nodes, history, reads, settings, count);
        self.unless_stopped(reads).await
    }

    /// Spawns a task that shows progress until it is aborted. `n_faults` counts the active faults.
    pub(super) fn show_progress(
        &self,
        began: Instant,
        activity: &Arc<Activity>,
        faults: impl Fn() -> u64 + Send + 'static,
    ) -> JoinHandle<()> {
        let (timing, activity) = (self.plan.timing, Arc::clone(activity));
        let read_count = Arc::clone(&self.read_count);
        tasks::spawn(async move {
            let mut progress = Progress::start(Duration::from_millis(timing.total_ms()));
            let mut beat = tokio::time::interval(Duration::from_millis(100));
            loop {
                beat.tick().await;
                let elapsed = began.elapsed();
                let phase = timing.phase_at(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX));
                let phase = if phase == FINAL { read_count.describe() } else { phase.to_owned() };
                let (operations, faults) = (activity.completed(), faults());
                progress.tick(Tick { elapsed, operations, faults, phase: &phase });
            }
        })
    }

    fn seat(&self, number: u32) -> Seat {
        Seat { number, of: seats(&self.plan) }
    }

    fn operation_timeout(&self) -> Duration {
        Duration::from_millis(self.plan.timing.operation_timeout_ms)
    }
}
