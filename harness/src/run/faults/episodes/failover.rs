//! Waits for the failover that a step causes, and learns which kinds of faults cause none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use squall_nemeses::Fault;
use tokio::time::{Instant, sleep, sleep_until};

use super::targets::StepVictim;
use super::{DRIVER_WORK_TIME, EpisodeRunner, RESTART_POLL_INTERVAL, WRITE_POLL_INTERVAL};
use crate::plan::FaultInjection;
use crate::plan::schedule::episode::FaultMilestone::{Elected, Healed, Injected, Served};
use crate::plan::schedule::episode::pace::StorePace;
use crate::run::faults::groups::leaders_by_group;
use crate::support::codec;

/// What the faults on leaders have shown so far in this run.
#[derive(Default)]
pub(super) struct FailoverLessons {
    /// For each kind of fault that was awaited, whether one ever caused a failover.
    has_failed_over: BTreeMap<String, bool>,
    /// The longest failover of each role.
    longest: BTreeMap<Option<String>, Duration>,
    /// For each role without `leader`, the nodes whose outages did not interrupt the writes of the others.
    /// An outage that did empties the set.
    dispensable: BTreeMap<Option<String>, BTreeSet<String>>,
}

/// Tells apart the faults that may differ in whether they cause a failover.
fn fault_variant(step: &FaultInjection) -> String {
    let shape = match &step.fault {
        Fault::Partition(partition) => codec::to_value(&partition.shape),
        _ => serde_json::Value::Null,
    };
    let shape = shape.as_object().and_then(|it| it.iter().next());
    let shape = shape.map(|(name, fields)| (name, fields["muted"].as_array().map(Vec::len)));
    let mut scope = step.scope();
    scope.cut_from.sort();
    format!("{} {shape:?} {scope:?}", step.fault.kind())
}

impl FailoverLessons {
    /// Returns whether `step` may cause a failover, and for how long to wait for the store.
    fn expectation(&self, step: &FaultInjection, pace: StorePace) -> (bool, Duration) {
        let is_expected = self.has_failed_over.get(&fault_variant(step)) != Some(&false);
        let patience = Duration::from_millis(pace.patience_ms);
        let least = Duration::from_millis(pace.failover_ms / 3);
        let limit = match (is_expected, self.longest.get(&step.role)) {
            (true, None) => patience,
            (true, Some(longest)) => *longest * 3 / 2,
            (false, None) => least,
            (false, Some(longest)) => *longest,
        };
        (is_expected, limit.max(least).min(patience))
    }

    fn record_outage(&mut self, step: &FaultInjection, node: &str, has_interrupted: bool) {
        let nodes = self.dispensable.entry(step.role.clone()).or_default();
        nodes.insert(node.to_owned());
        if has_interrupted {
            nodes.clear();
        }
    }

    /// One dispensable node may be a follower that forwards its writes.
    fn seems_leaderless(&self, step: &FaultInjection) -> bool {
        self.dispensable.get(&step.role).is_some_and(|nodes| nodes.len() > 1)
    }

    /// Records how long the failover after `step` took, or that there was none.
    fn record(&mut self, step: &FaultInjection, failover: Option<Duration>) {
        *self.has_failed_over.entry(fault_variant(step)).or_default() |= failover.is_some();
        if let Some(failover) = failover {
            let longest = self.longest.entry(step.role.clone()).or_default();
            *longest = failover.max(*longest);
        }
    }
}

fn lock(lessons: &Mutex<FailoverLessons>) -> MutexGuard<'_, FailoverLessons> {
    lessons.lock().expect("no holder of this lock panics")
}

impl EpisodeRunner {
    /// Returns whether outages have shown that the role of `step` needs no failovers.
    pub(super) fn seems_leaderless(&self, step: &FaultInjection) -> bool {
        lock(&self.lessons).seems_leaderless(step)
    }

    /// Learns whether the other nodes go on at once without `node`, which was acknowledging writes. A
    /// role that declares a failover time may have leaders of shards, which this cannot see.
    async fn observe_outage(&self, step: &FaultInjection, node: &String, injected_at: Instant) {
        let (progress, writes) = (&self.engine.progress, &self.engine.activity.writes);
        let roles = step.roles_in_scope(self.engine.cluster.roles());
        let limit = Duration::from_millis(self.paces[&step.role].failover_ms / 10)
            + 3 * writes.latest_latency();
        if roles.iter().any(|it| it.has_leader || it.times.is_some_and(|it| it.failover_ms > 0))
            || !progress.step(step.id).disabled.contains(node)
            || !writes.nodes_since(injected_at - limit).contains(node)
        {
            return;
        }
        let write = self.wait_for_write(injected_at, |other| other != node);
        let has_interrupted = tokio::time::timeout(limit, write).await.is_err();
        if !has_interrupted || progress.other_outages_since(step.id, injected_at).is_empty() {
            lock(&self.lessons).record_outage(step, node, has_interrupted);
        }
    }

    /// Waits until the store serves after the failover that `step` causes, or none is to be expected.
    pub(super) async fn wait_until_settled(
        &self,
        step: &FaultInjection,
        victim: Option<&StepVictim>,
    ) {
        let (progress, pace) = (&self.engine.progress, self.paces[&step.role]);
        let injected_at = progress.wait_for(step.id, Injected).await;
        let (is_expected, limit) = lock(&self.lessons).expectation(step, pace);
        let leads = victim.and_then(|victim| Some(!victim.led.as_ref()?.is_empty()));
        let Some(victim) = victim.filter(|_| leads == Some(true)) else {
            if let Some(victim) = victim {
                self.observe_outage(step, &victim.node, injected_at).await;
            }
            let is_follower = leads == Some(false);
            return tokio::select! {
                _ = progress.wait_for(step.id, Served) => {}
                () = self.wait_for_write(injected_at, |_| true), if is_follower => {}
                () = self.wait_for_calm(injected_at, limit) => {}
            };
        };
        let is_disabled = progress.step(step.id).disabled.contains(&victim.node);
        let grace = Duration::from_millis(if is_expected { pace.failover_ms } else { 0 });
        let has_failed_over = tokio::select! {
            _ = progress.wait_for(step.id, Served), if is_disabled => true,
            () = self.wait_for_takeover(step, victim) => true,
            // A leader may go on for a while before it notices that it is cut off.
            () = self.wait_for_write(injected_at + grace, |node| node == victim.node) => false,
            () = self.wait_for_calm(injected_at, limit) => false,
        };
        // Another outage may have delayed or prevented the failover, or caused it in place of a
        // partial cut.
        let others = progress.other_outages_since(step.id, injected_at);
        let is_alone = others.iter().all(|node| *node == victim.node && is_disabled);
        if is_alone && progress.step(step.id).reached_at(Healed).is_none() {
            lock(&self.lessons).record(step, has_failed_over.then(|| injected_at.elapsed()));
        }
    }

    /// Waits until other nodes lead all that `victim` led, and one has acknowledged a write.
    async fn wait_for_takeover(&self, step: &FaultInjection, victim: &StepVictim) {
        self.wait_for_election(step, victim).await;
        match self.sees_writes {
            true => self.wait_for_write(Instant::now(), |node| node != victim.node).await,
            false => sleep(DRIVER_WORK_TIME).await,
        }
    }

    /// Waits until other nodes lead all that `victim` led.
    pub(super) async fn wait_for_election(&self, step: &FaultInjection, victim: &StepVictim) {
        // The regular polls notice an election late. With one leader, a write shows it for free.
        let is_urgent = self.awaited_elections.contains(&step.id) || !victim.groups.is_empty();
        loop {
            let began = Instant::now();
            let mut others = self.unaffected_nodes(step);
            others.retain(|node| *node != victim.node);
            if is_urgent {
                self.probe_leaders(others.clone(), began + self.patience(step)).await;
            }
            let leaders = leaders_by_group(&self.engine.cluster, &others).await;
            if victim.led.iter().flatten().all(|group| leaders.contains_key(group)) {
                break;
            }
            sleep((began.elapsed() * 3).max(RESTART_POLL_INTERVAL)).await;
        }
        self.engine.progress.reach(step.id, Elected);
    }

    /// Waits until a node that `accepts` accepts has acknowledged a write that began after `since`.
    async fn wait_for_write(&self, since: Instant, accepts: impl Fn(&str) -> bool) {
        while !self.engine.activity.writes.nodes_since(since).iter().any(|node| accepts(node)) {
            sleep(WRITE_POLL_INTERVAL).await;
        }
    }

    /// Waits until `limit` has passed since `since`, and since an outage last began or ended.
    async fn wait_for_calm(&self, mut since: Instant, limit: Duration) {
        loop {
            sleep_until(since + limit).await;
            match self.engine.progress.latest_outage_change().filter(|at| *at > since) {
                Some(change) => since = change,
                None => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const PACE: StorePace = StorePace { failover_ms: 1_500, patience_ms: 3_000 };

    fn isolation(cut_from: &[&str]) -> FaultInjection {
        let fault = json!({"partition": {"shape": {"isolate-one": {"target": "leader"}}}});
        let step = json!({"id": 0, "at_ms": 0, "for_ms": 1, "fault": fault, "cut_from": cut_from});
        serde_json::from_value(step).unwrap()
    }

    #[test]
    fn a_role_seems_leaderless_until_an_outage_interrupts_its_writes() {
        let (step, mut lessons) = (isolation(&[]), FailoverLessons::default());
        for (node, has_interrupted, expected) in
            [("n1", false, false), ("n1", false, false), ("n2", false, true), ("n3", true, false)]
        {
            lessons.record_outage(&step, node, has_interrupted);
            assert_eq!(lessons.seems_leaderless(&step), expected, "{node}");
        }
    }

    #[test]
    fn a_kind_of_cut_that_caused_no_failover_is_not_awaited_again() {
        let (partial, full) = (isolation(&["data"]), isolation(&["data", "coordinator"]));
        let (mut lessons, ms) = (FailoverLessons::default(), Duration::from_millis);
        assert_eq!(lessons.expectation(&partial, PACE), (true, ms(3_000)));
        lessons.record(&partial, None);
        assert_eq!(lessons.expectation(&partial, PACE), (false, ms(500)));
        assert_eq!(lessons.expectation(&full, PACE), (true, ms(3_000)));
        lessons.record(&full, Some(ms(900)));
        lessons.record(&full, None);
        let reordered = isolation(&["coordinator", "data"]);
        assert_eq!(lessons.expectation(&reordered, PACE), (true, ms(1_350)));
    }
}
