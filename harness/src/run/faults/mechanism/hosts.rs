//! Partitions, kills and pauses the nodes of a running cluster, with the `hold` commands of its cluster
//! file. Their `check` commands are the probes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use squall_nemeses::{DesiredState, FaultMechanism, ProbeEvidence, ResolvedFault};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::host_inspection::{find_addresses, select_other_addresses};
use super::{FaultStateUpdate, FaultToVerify, Injector, InjectorFuture};
use crate::run::cluster::NodeCluster;
use crate::run::faults::probe::FaultVerification;
use crate::run::serving::NodeReplyLog;
use crate::stores::cluster_file::CheckExpectation::{self, Healed, Intact, Lasts, TakesEffect};
use crate::stores::cluster_file::{
    CustomFaultRunner, FaultCheck, HOST_FAULTS, HeldCommand, command_evidence,
};
use crate::support::console::stdout::print_note;

pub(super) const PARTITION: &str = HOST_FAULTS[0];
pub(super) const KILL: &str = HOST_FAULTS[1];
const PAUSE: &str = HOST_FAULTS[2];

/// A node that does not pass `ready` within this time has stopped responding.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// One `hold` command that a desired state needs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct HostHold {
    kind: &'static str,
    node: String,
    /// The addresses whose packets the node drops, separated by commas.
    block: String,
}

/// Injects built-in faults on hosts that Squall does not own.
pub(super) struct HostInjector {
    cluster: Arc<NodeCluster>,
    runner: Arc<CustomFaultRunner>,
    holds: Mutex<BTreeMap<HostHold, HeldCommand>>,
    /// The latest kill or pause of each node. A restarted node may fail again.
    latest_hits: Mutex<BTreeMap<String, &'static str>>,
    /// The addresses of each node that partitions block besides its `$IP`.
    other_addresses: std::sync::Mutex<BTreeMap<String, BTreeSet<IpAddr>>>,
    replies: Arc<NodeReplyLog>,
    /// When each killed or paused node was seen to be out.
    out_since: Mutex<BTreeMap<String, Instant>>,
    /// The first heal that failed. No host is harmed after it.
    failed_heal: std::sync::OnceLock<String>,
}

fn failure(node: &str, why: String) -> ProbeEvidence {
    command_evidence(node, Instant::now(), Err(why))
}

/// Runs all `checks` at once, and returns their evidence in the same order.
pub(super) async fn run_checks(
    runner: &Arc<CustomFaultRunner>,
    checks: Vec<FaultCheck>,
) -> Vec<ProbeEvidence> {
    let (began, mut tasks) = (Instant::now(), JoinSet::new());
    for (index, check) in checks.into_iter().enumerate() {
        let runner = Arc::clone(runner);
        tasks.spawn(async move {
            (index, command_evidence(&check.node, began, runner.check(&check).await))
        });
    }
    BTreeMap::from_iter(tasks.join_all().await).into_values().collect()
}

pub(super) fn first_failure(evidence: Vec<ProbeEvidence>) -> Result<(), String> {
    let failed = evidence.into_iter().find_map(|it| it.answered.filter(|_| !it.ok));
    failed.map_or(Ok(()), |it| Err(it.said))
}

pub(super) fn link_check(
    (node, other): (&String, &String),
    expected: CheckExpectation,
) -> FaultCheck {
    FaultCheck { other: Some(other.clone()), ..FaultCheck::new((PARTITION, node), expected) }
}

impl HostInjector {
    pub(super) fn new(
        cluster: &Arc<NodeCluster>,
        runner: &Arc<CustomFaultRunner>,
        replies: &Arc<NodeReplyLog>,
    ) -> HostInjector {
        let (cluster, runner, replies) =
            (Arc::clone(cluster), Arc::clone(runner), Arc::clone(replies));
        let (holds, latest_hits, other_addresses, out_since, failed_heal) = Default::default();
        HostInjector {
            cluster,
            runner,
            holds,
            latest_hits,
            other_addresses,
            replies,
            out_since,
            failed_heal,
        }
    }

    fn blocked_addresses(&self, node: &str) -> Vec<String> {
        let others = self.other_addresses.lock().expect("no holder of this lock panics");
        let others = others.get(node).into_iter().flatten().map(IpAddr::to_string);
        self.runner.variable(node, "IP").map(str::to_owned).into_iter().chain(others).collect()
    }

    /// Looks for further addresses that the store uses.
    async fn learn_addresses(&self) -> Result<(), String> {
        let nodes = self.cluster.member_names();
        let found = find_addresses(&self.runner, &nodes).await?;
        let mut all = self.other_addresses.lock().expect("no holder of this lock panics");
        for node in &nodes {
            let known = all.entry(node.clone()).or_default();
            *known = select_other_addresses(&self.runner, (&found, node), known);
        }
        Ok(())
    }

    /// Fails if the store has a connection that one of the `cuts` does not block.
    async fn confirm_cuts(&self, cuts: Vec<&(String, String)>) -> Result<(), String> {
        if cuts.is_empty() {
            return Ok(());
        }
        let found = find_addresses(&self.runner, &self.cluster.member_names()).await?;
        for (from, to) in cuts {
            let (blocked, used) = (self.blocked_addresses(from), found.used_between(from, to));
            if let Some(open) = used.iter().find(|it| !blocked.contains(&it.to_string())) {
                let [from, to] = [from, to].map(|it| self.runner.host(it).unwrap_or(it));
                return Err(format!(
                    "`hold` of `fault.partition` on {to} did not block {open}, by which the store \
                     reaches {from}"
                ));
            }
        }
        Ok(())
    }

    /// Fails if the node of a kill or pause responds. Its command may have hit another process.
    async fn confirm_out(&self, check: &FaultCheck) -> Result<(), String> {
        let FaultCheck { fault: kind, node, expected, .. } = check;
        let responds = if *expected == Lasts {
            let since = self.out_since.lock().await.get(node).copied();
            since.is_some_and(|since| self.replies.served_at(node) > Some(since.into()))
        } else {
            self.out_since.lock().await.insert(node.clone(), Instant::now());
            let status = self.cluster.system().status(self.cluster.member(node));
            (kind == KILL || self.runner.has_ready_check)
                && matches!(tokio::time::timeout(RESPONSE_TIMEOUT, status).await, Ok(Ok(it)) if it.ready)
        };
        let (host, what) = (
            self.runner.host(node).unwrap_or(node),
            ["passed its readiness check", "served clients"],
        );
        match responds {
            true => Err(format!(
                "`hold` of `fault.{kind}` did not stop the store on {host}, which {}",
                what[usize::from(*expected == Lasts)]
            )),
            false => Ok(()),
        }
    }

    /// Tells the user at once about a failed heal in `evidence`.
    fn report_failed_heal(&self, evidence: &[ProbeEvidence]) {
        if let Err(why) = first_failure(evidence.to_vec()) {
            print_note(&format!("warning: a heal failed: {why}"));
            self.failed_heal.get_or_init(|| why);
        }
    }

    fn holds_for(&self, state: &DesiredState) -> BTreeSet<HostHold> {
        let hold = |kind, node: &String, block| HostHold { kind, node: node.clone(), block };
        let cuts = state.cuts.iter().map(|(_, node)| {
            let blocked = state.cuts.iter().filter(|(_, to)| to == node);
            let addresses = blocked.flat_map(|(from, _)| self.blocked_addresses(from));
            hold(PARTITION, node, Vec::from_iter(addresses).join(","))
        });
        let kills = state.down.iter().map(|node| hold(KILL, node, String::new()));
        let pauses = state.paused.difference(&state.down).map(|it| hold(PAUSE, it, String::new()));
        cuts.chain(kills).chain(pauses).collect()
    }

    /// Starts the commands of `wanted` at once, and returns evidence of those that fail.
    async fn begin(&self, wanted: &[&HostHold]) -> Vec<ProbeEvidence> {
        let (mut holds, mut failures) = (self.holds.lock().await, Vec::new());
        for hold in wanted {
            if hold.kind != PARTITION {
                self.latest_hits.lock().await.insert(hold.node.clone(), hold.kind);
                self.out_since.lock().await.remove(&hold.node);
            }
            match self.runner.hold((hold.kind, &hold.node), &hold.block) {
                Ok(command) => drop(holds.insert((*hold).clone(), command)),
                Err(why) => failures.push(failure(&hold.node, why)),
            }
        }
        for (hold, command) in holds.iter_mut().filter(|(hold, _)| wanted.contains(hold)) {
            failures
                .extend(command.wait_until_begun().await.err().map(|it| failure(&hold.node, it)));
        }
        failures
    }

    /// Ends all commands but `kept` at once, and returns evidence of those that fail.
    async fn release_all_but(&self, kept: &BTreeSet<HostHold>) -> Vec<ProbeEvidence> {
        let (mut holds, mut failures) = (self.holds.lock().await, Vec::new());
        holds.retain(|hold, command| kept.contains(hold) || command.release());
        for (hold, command) in holds.iter_mut().filter(|(hold, _)| !kept.contains(hold)) {
            failures
                .extend(command.wait_until_healed().await.err().map(|it| failure(&hold.node, it)));
        }
        holds.retain(|hold, _| kept.contains(hold));
        self.report_failed_heal(&failures);
        failures
    }

    /// Returns the checks which show that the part of `state` that `fault` concerns is as it should
    /// be. What is broken must be `broken`, and what only `fault` had broken must be healed.
    fn checks(
        &self,
        fault: &DesiredState,
        state: &DesiredState,
        broken: CheckExpectation,
    ) -> Vec<FaultCheck> {
        let is_out = |node: &String| state.down.contains(node) || state.paused.contains(node);
        let mut checks = Vec::new();
        for (kind, targets, all) in
            [(KILL, &fault.down, &state.down), (PAUSE, &fault.paused, &state.paused)]
        {
            for node in targets.iter().filter(|node| all.contains(*node) || !is_out(node)) {
                let expected = if all.contains(node) { broken } else { Healed };
                checks.push(FaultCheck::new((kind, node), expected));
            }
        }
        let nodes = if fault.cuts.is_empty() { Vec::new() } else { self.cluster.member_names() };
        for (index, one) in nodes.iter().enumerate() {
            for other in &nodes[..index] {
                // A connection needs both directions, and its target may have to be running.
                let ends = [(one, other), (other, one)];
                let is_in = |it: &DesiredState| {
                    ends.iter().any(|(a, b)| it.cuts.contains(&((*a).clone(), (*b).clone())))
                };
                let running = ends.into_iter().find(|(target, _)| !is_out(target));
                checks.extend(match (is_in(state), is_in(fault)) {
                    (true, true) => Some(link_check(running.unwrap_or(ends[0]), broken)),
                    (false, true) => running.map(|link| link_check(link, Healed)),
                    (false, false) if broken == TakesEffect => {
                        running.map(|it| link_check(it, Intact))
                    }
                    _ => None,
                });
            }
        }
        // The last evidence stands for all, so it should be that of a broken link.
        checks.sort_by_key(|check| check.expected == broken);
        checks
    }

    /// Runs the checks of [`HostInjector::checks`], and confirms what the broken parts must show.
    async fn probe(
        &self,
        fault: &DesiredState,
        state: &DesiredState,
        broken: CheckExpectation,
    ) -> Vec<ProbeEvidence> {
        let checks = self.checks(fault, state, broken);
        let cuts = self.confirm_cuts(fault.cuts.intersection(&state.cuts).collect());
        let (mut evidence, cuts) = tokio::join!(run_checks(&self.runner, checks.clone()), cuts);
        for (check, proof) in checks.iter().zip(&mut evidence) {
            let is_process = check.fault != PARTITION && proof.ok;
            if check.expected == Healed && !proof.ok {
                self.report_failed_heal(std::slice::from_ref(proof));
            } else if is_process
                && check.expected != Healed
                && self.runner.inspect_command(&check.fault).is_some()
                && let Err(why) = self.confirm_out(check).await
            {
                *proof = failure(&check.node, why);
            }
        }
        evidence.extend(cuts.err().map(|why| failure("", why)));
        evidence
    }

    /// Returns evidence of each command of `fault` that has exited too early.
    async fn ended_holds(&self, fault: &DesiredState) -> Vec<ProbeEvidence> {
        let (own, mut holds) = (self.holds_for(fault), self.holds.lock().await);
        let is_own =
            |hold: &HostHold| own.iter().any(|it| it.kind == hold.kind && it.node == hold.node);
        let own = holds.iter_mut().filter(|(hold, _)| is_own(hold));
        own.filter_map(|(hold, it)| Some(failure(&hold.node, it.confirm_running().err()?)))
            .collect()
    }
}

impl Injector for HostInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::Cuts, FaultMechanism::Life, FaultMechanism::Motion]
    }

    fn back_end_name(&self, _fault: &FaultToVerify<'_>) -> String {
        "command".to_owned()
    }

    fn apply<'a>(&'a self, update: &'a mut FaultStateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async {
            let before = self.holds_for(&update.before);
            if !update.after.cuts.is_subset(&update.before.cuts) {
                update
                    .evidence
                    .extend(self.learn_addresses().await.err().map(|it| failure("", it)));
            }
            let after = self.holds_for(&update.after);
            let adds_fault = !(update.after.cuts.is_subset(&update.before.cuts)
                && update.after.down.is_subset(&update.before.down)
                && update.after.paused.is_subset(&update.before.paused));
            if let Some(why) = self.failed_heal.get().filter(|_| adds_fault) {
                anyhow::bail!("no further fault was injected, because a heal failed: {why}");
            }
            let (pauses, others): (Vec<_>, Vec<_>) =
                after.difference(&before).partition(|hold| hold.kind == PAUSE);
            self.cluster.set_stopped_hosts(&update.before.down | &update.after.down);
            // A link that stays cut has no gap, and a node that stays paused has been started.
            update.evidence.extend(self.begin(&others).await);
            update.evidence.extend(self.release_all_but(&after).await);
            update.evidence.extend(self.begin(&pauses).await);
            self.cluster.set_stopped_hosts(update.after.down.clone());
            Ok(())
        })
    }

    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, FaultVerification> {
        Box::pin(async {
            let (own, update) = (&fault.resolved.state, &mut fault.update);
            if update.evidence.is_empty() {
                let checked = self.probe(own, &update.after, TakesEffect).await;
                // A lost connection explains a failed check, so it comes first.
                update.evidence = self.ended_holds(own).await;
                update.evidence.extend(checked);
            }
            Ok(fault.conclude_injection())
        })
    }

    fn verify_stayed_active<'a>(
        &'a self,
        resolved: &'a ResolvedFault,
        state: &'a DesiredState,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async {
            let mut evidence = self.ended_holds(&resolved.state).await;
            if evidence.is_empty() {
                // A service manager may have started the node, although the command still runs.
                evidence = self.probe(&resolved.state, state, Lasts).await;
                evidence.retain(|it| !it.ok);
            }
            Ok(evidence)
        })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, Option<FaultVerification>> {
        Box::pin(async {
            if fault.update.evidence.is_empty() {
                fault.update.evidence =
                    self.probe(&fault.resolved.state, &fault.update.after, Lasts).await;
            }
            Ok(Some(fault.conclude_heal("another fault keeps the node out")))
        })
    }

    fn verify_all_healed<'a>(
        &'a self,
        update: &'a mut FaultStateUpdate,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async { Ok(self.probe(&update.before, &update.after, Lasts).await) })
    }

    fn describe_unhealed_fault(&self) -> InjectorFuture<'_, Option<String>> {
        // An interrupted heal may have left commands behind.
        Box::pin(async {
            let mut evidence = self.release_all_but(&BTreeSet::new()).await;
            let hits = self.latest_hits.lock().await.clone();
            let checks = hits.iter().map(|(node, kind)| FaultCheck::new((kind, node), Intact));
            evidence.extend(run_checks(&self.runner, checks.collect()).await);
            Ok(first_failure(evidence).err())
        })
    }
}
