//! Plays a bout of the fault `rounds` (harness/docs/schedules.md).
//!
//! A quorum protocol is safe because of what the node in the overlap of two majorities remembers. A
//! round makes that node, the *pivot*, the only channel between two rivals, and switches it before
//! either can finish.
//!
//! - [`choices`]: what is random; [`openings`]: what is not
//! - [`round`]: one round; [`election`]: who leads in it
//! - [`audit`]: the reads after the bout

mod audit;
mod choices;
mod election;
mod openings;
mod round;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use squall_checker::history::mark::HarnessEvent;
use squall_nemeses::fault::process::KillFault;
use squall_nemeses::fault::rounds::RoundsFault;
use squall_nemeses::gates::{HeldDataOdds, LinkGates};
use squall_nemeses::{Fault, TargetChoice};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout_at};

use self::choices::{Aftermath, BoutStyle, RoundChoices};
use super::engine::FaultEngine;
use super::heal::FaultObservations;
use super::inject::InjectionOutcome;
use super::mechanism::gates::GateInjector;
use crate::plan::schedule::episode::pace::StorePace;
use crate::plan::{FaultInjection, RunPlan};
use crate::run::aimed::{BranchCounts, RoundClients};
use crate::stores::Member;

/// How often a wait looks at what no packet announces, such as an acknowledgement.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// What the plan and the store's fault model allow the bouts of a run.
pub(super) struct RoundRules {
    failover: Duration,
    patience: Duration,
    restart: Duration,
    /// Without the claim `concurrent-kills`, a node must have recovered before the next one is killed.
    restarts_per_bout: usize,
    may_reset: bool,
    may_delay: bool,
    /// Whether the store claims to serve again after it has lost its majority.
    recovers_alone: bool,
}

impl RoundRules {
    pub(super) fn from_plan(plan: &RunPlan) -> RoundRules {
        let pace = StorePace::from_plan(plan);
        let restart_ms = plan.system.spec().recovery_times.map_or(0, |it| it.restart_ms);
        RoundRules {
            failover: Duration::from_millis(pace.failover_ms),
            patience: Duration::from_millis(pace.patience_ms),
            restart: Duration::from_millis(restart_ms),
            restarts_per_bout: plan.restarts_per_bout(),
            may_reset: plan.tolerates("reset"),
            may_delay: plan.tolerates("delay"),
            recovers_alone: plan.system.survives_loss_of_majority(),
        }
    }
}

/// A bout in progress. Nodes are indices into `nodes`.
struct Bout<'a> {
    engine: &'a Arc<FaultEngine>,
    rules: &'a RoundRules,
    injector: &'a GateInjector,
    id: u64,
    nodes: &'a [Member],
    /// `None` if rounds cannot write the plan's kinds of objects, so that the ordinary load goes on.
    clients: Option<Arc<RoundClients>>,
    style: BoutStyle,
    sees_leaders: bool,
    /// The latest rounds in a row that waited for a leader in vain.
    n_failed_elections: u32,
    end: Instant,
    /// How long the recent elections took.
    election: Duration,
    last: Aftermath,
    /// The majority of the first round, once that has been played.
    first_majority: Option<Vec<usize>>,
    /// The large branches that no commit has erased.
    large_branches: BTreeMap<usize, Arc<BranchCounts>>,
    /// The latest branch, whose writes may still be under way.
    branch: Option<(usize, JoinHandle<()>)>,
    n_restarts: usize,
    /// The nodes whose restart is not yet verified, and the tasks that do that.
    restarting: BTreeSet<usize>,
    restarts: JoinSet<Result<usize>>,
}

impl FaultEngine {
    /// Plays the rounds of `injection` while no other fault is active, and then reads what they wrote.
    /// `end` is the end of the fault phase.
    pub(super) async fn play_bout(
        self: &Arc<Self>,
        injection: &FaultInjection,
        rounds: &RoundsFault,
        end: Instant,
    ) -> Result<()> {
        let injector = self.gates.as_ref().context("rounds need the network back end `switch`")?;
        let clients = self.activity.round_clients.get().cloned();
        let calm = async {
            let alone = self.exclusive.write().await;
            // The ordinary load would fill the empty terms, and overwrite what they lose.
            let pause = match clients {
                Some(_) => Some(self.activity.load_pause.hold().await),
                None => None,
            };
            (alone, pause)
        };
        let Ok((_alone, pause)) = timeout_at(end, calm).await else {
            let why = "the fault phase ended before the other faults were healed";
            self.record_skipped_fault(injection, why.into(), InjectionOutcome::Skipped);
            return Ok(());
        };
        let mut bout = Bout {
            engine: self,
            rules: &self.round_rules,
            injector,
            id: injection.id,
            nodes: self.cluster.members(),
            clients,
            style: BoutStyle::draw(rounds.seed),
            sees_leaders: false,
            n_failed_elections: 0,
            end: end.min(Instant::now() + Duration::from_millis(injection.for_ms)),
            election: self.round_rules.failover / 2,
            last: Aftermath::default(),
            first_majority: None,
            large_branches: BTreeMap::new(),
            branch: None,
            n_restarts: 0,
            restarting: BTreeSet::new(),
            restarts: JoinSet::new(),
        };
        bout.start_from_current_leader().await;
        let resolved = match self.inject(injection, None, (None, end)).await? {
            InjectionOutcome::Active(resolved, ..) => resolved,
            InjectionOutcome::Defeated(resolved, why) => {
                return self.withdraw(injection, &resolved, why).await;
            }
            InjectionOutcome::Skipped | InjectionOutcome::Unconfirmed => return Ok(()),
        };
        if !self.round_rules.recovers_alone {
            self.history.record(HarnessEvent::MayNeedOperator { fault: injection.id });
        }
        bout.play(rounds).await?;
        self.heal(injection, &resolved, FaultObservations::default()).await?;
        while let Some(restart) = bout.restarts.join_next().await {
            restart.context("the task that restarts a node panicked")??;
        }
        let _ = timeout_at(end, bout.audit(pause, end)).await;
        Ok(())
    }
}

impl Bout<'_> {
    fn gates(&self) -> &LinkGates {
        &self.injector.gates
    }

    /// A bout ends early if a node has exited by itself.
    fn is_over(&self) -> bool {
        let is_down = |node: usize| {
            !self.engine.cluster.is_running(&self.nodes[node].id)
                && !self.restarting.contains(&node)
        };
        Instant::now() >= self.end || (0..self.nodes.len()).any(is_down)
    }

    async fn start_from_current_leader(&mut self) {
        let role = &self.engine.cluster.roles()[0];
        if !role.has_leader || role.has_groups {
            return;
        }
        let deadline = self.end.min(Instant::now() + self.rules.failover);
        while !self.sees_leaders && Instant::now() < deadline {
            let next = Instant::now() + self.rules.failover / 10;
            match self.find_leader().await {
                Some(leader) => {
                    self.sees_leaders = true;
                    self.last.cut_off = vec![leader];
                }
                None => sleep_until(next).await,
            }
        }
    }

    async fn play(&mut self, rounds: &RoundsFault) -> Result<()> {
        for &number in &rounds.play {
            while let Some(restart) = self.restarts.try_join_next() {
                self.restarting
                    .remove(&restart.context("the task that restarts a node panicked")??);
            }
            let script = if self.sees_leaders { self.style.script(number) } else { None };
            let choices = RoundChoices { bout_seed: rounds.seed, number, script };
            let round = self.play_round(&choices).await?;
            let is_verified = round.ok;
            self.engine.history.record(HarnessEvent::Round(round));
            ensure!(is_verified, "a packet has passed a closed gate in round {number}");
            if self.is_over() {
                break;
            }
        }
        if let Some((_, writes)) = self.branch.take() {
            let _ = writes.await;
        }
        let lost = if self.rules.may_reset { 50 } else { 0 };
        self.gates().update(|table| table.open_all(HeldDataOdds { lost, late: 0 }));
        Ok(())
    }

    /// Kills and starts `node`, if the store's fault model allows that now. Returns its name then.
    /// The node may not be ready before it has a quorum, so the round does not wait for that.
    async fn restart(&mut self, node: usize) -> Result<Option<String>> {
        if self.n_restarts >= self.rules.restarts_per_bout || self.restarting.contains(&node) {
            return Ok(None);
        }
        let name = self.nodes[node].id.clone();
        let id = self.engine.take_unused_id();
        let target = TargetChoice::Node(name.clone());
        let kill = FaultInjection::new(id, 0, 1, Fault::Kill(KillFault { target }));
        let far = Instant::now() + self.rules.patience;
        let resolved = match self.engine.inject(&kill, None, (None, far)).await? {
            InjectionOutcome::Active(resolved, ..) => resolved,
            InjectionOutcome::Defeated(resolved, why) => {
                return self.engine.withdraw(&kill, &resolved, why).await.map(|()| None);
            }
            InjectionOutcome::Skipped | InjectionOutcome::Unconfirmed => return Ok(None),
        };
        let engine = Arc::clone(self.engine);
        self.restarts.spawn(async move {
            engine.heal(&kill, &resolved, FaultObservations::default()).await.map(|_| node)
        });
        self.restarting.insert(node);
        self.n_restarts += 1;
        self.wait_until(self.rules.patience, || self.engine.cluster.is_running(&name)).await;
        Ok(Some(name))
    }

    /// Returns how many packets have reached `node` during the bout.
    fn n_received(&self, node: usize) -> u64 {
        let senders = 0..self.nodes.len();
        self.gates().inspect(|table| senders.map(|from| table.counts(from, node).passed).sum())
    }

    /// Waits until `condition` holds, but at most for `limit`, and not beyond the end of the bout.
    async fn wait_until(&self, limit: Duration, condition: impl Fn() -> bool) {
        let deadline = self.end.min(Instant::now() + limit);
        while !condition() && Instant::now() < deadline {
            let next = deadline.min(Instant::now() + POLL_INTERVAL);
            let _ = timeout_at(next, self.injector.packets.notified()).await;
        }
    }
}
