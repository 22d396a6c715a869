//! Derives a replay plan from a run, which records the targets and times that were chosen at run
//! time.
//!
//! It is an ordinary plan that can be edited and run with `--plan`. The targets are stored next to
//! each fault, because rewriting the fault to name nodes would lose the role that it aimed at.
//! Triggers are kept, so triggered faults still wait for their events.

use std::collections::{BTreeMap, BTreeSet};

use squall_checker::check::upgrade::UpgradeRecord;
use squall_checker::history::History;
use squall_checker::history::mark::{HarnessEvent, RunPhase};
use squall_checker::history::timeline::{self, Timeline};
use squall_checker::sorting::{self, LightSort as _};
use squall_nemeses::{FaultReceipt, RecordedTargets};

use super::{FaultInjection, RunPlan};
use crate::support::codec;

pub(crate) const NS_PER_MS: u64 = 1_000_000;

/// Time that is added to the fault phase when episodes are replayed, as their failovers may take
/// longer than before.
const EPISODE_REPLAY_SLACK_MS: u64 = 2_000;

/// Returns the fault that was asked for, if this release can read its record.
pub(crate) fn recorded_fault(
    injected: &timeline::InjectionRecord,
) -> Option<squall_nemeses::Fault> {
    codec::from_value(injected.asked.as_ref()?.as_json()).ok()
}

/// Returns what the fault hit, if this release can read its record.
pub(crate) fn recorded_receipt(injected: &timeline::InjectionRecord) -> Option<FaultReceipt> {
    codec::from_value(injected.resolved.as_ref()?.as_json()).ok()
}

impl RunPlan {
    /// Returns a plan that repeats the faults recorded in `history`: on the same nodes, at the same
    /// times or triggers, and in the same order. Faults that were never injected are omitted.
    pub fn replay(&self, history: &History) -> RunPlan {
        if self.scenario.is_some() {
            return self.clone();
        }
        let timeline = history.timeline();
        let first_request_ns = || history.operations.iter().map(|it| it.invoked_ns).min();
        let began_ns =
            self.schedule_origin_ns(history, timeline).or_else(first_request_ns).unwrap_or(0);
        let by_id: BTreeMap<u64, &FaultInjection> =
            sorting::collect_map(self.schedule.iter().map(|planned| (planned.id, planned)));
        let to_replayed = |injected: &timeline::InjectionRecord| {
            let planned = by_id.get(&injected.id)?;
            let receipt = recorded_receipt(injected)?;
            let requested_ms = injected.asked_ns?.saturating_sub(began_ns) / NS_PER_MS;
            let planned = match planned.episode {
                Some(_) => &as_timed_fault(planned, injected, &receipt, requested_ms)?,
                None => *planned,
            };
            Some(self.injection_for_replay(planned, receipt, requested_ms))
        };
        let mut schedule: Vec<FaultInjection> =
            timeline.injected().filter_map(to_replayed).collect();
        schedule.light_sort_by_key(|it| (it.after_final_reads, it.at_ms));
        self.make_start_times_distinct(&mut schedule);
        let mut plan = RunPlan { schedule, ..self.clone() };
        let is_scheduled =
            |kind: &String| plan.schedule.iter().any(|injection| injection.fault.kind() == kind);
        plan.requested = self.requested.iter().filter(|kind| is_scheduled(kind)).cloned().collect();
        plan
    }

    pub(crate) fn request_scheduled_kinds(&mut self) {
        let kinds: BTreeSet<&str> =
            sorting::collect_set(self.schedule.iter().map(|it| it.fault.kind()));
        self.requested = kinds.into_iter().map(str::to_owned).collect();
    }

    /// Returns this plan with the episodes that `history` records, or `None` if it has none.
    ///
    /// Each episode starts no earlier than it did, but its faults wait for their events and choose
    /// their targets again. After a few elections, a replay has different leaders than the original
    /// run, so the recorded nodes and times would miss them.
    pub(crate) fn with_recorded_episodes(&self, history: &History) -> Option<RunPlan> {
        let timeline = history.timeline();
        let began_ns = faults_began_ns(history, timeline)?;
        let mut plan = self.clone();
        plan.timing.storm_ms += EPISODE_REPLAY_SLACK_MS;
        let (mut start_times_ms, mut steps) = (BTreeMap::new(), Vec::new());
        for (time_ns, mut injection) in recorded_episode_steps(history)? {
            let at_ms = self.timing.warm_up_ms + time_ns.saturating_sub(began_ns) / NS_PER_MS;
            let at_ms = *start_times_ms.entry(injection.episode.as_ref()?.number).or_insert(at_ms);
            let end_ms = plan.timing.warm_up_ms + plan.timing.storm_ms;
            (injection.at_ms, injection.for_ms) =
                (at_ms, injection.for_ms.min(end_ms.checked_sub(at_ms)?));
            injection.quiet &= plan.aimed_clients;
            steps.push(injection);
        }
        let ids: BTreeSet<u64> = sorting::collect_set(steps.iter().map(|step| step.id));
        for step in steps.iter_mut().filter_map(|injection| injection.episode.as_mut()) {
            // The run ended before these faults could start.
            step.until.take_if(|moment| !ids.contains(&moment.fault));
            step.after.take_if(|moment| !ids.contains(&moment.fault));
        }
        plan.schedule.retain(|injection| !ids.contains(&injection.id));
        plan.schedule.extend(steps);
        plan.schedule.light_sort_by_key(|it| (it.after_final_reads, it.at_ms, it.id));
        // A later episode may not be reached again.
        plan.requested = plan.schedule.iter().take(1).map(|it| it.fault.kind().into()).collect();
        (!ids.is_empty() && plan.validate().is_ok()).then_some(plan)
    }

    /// Returns the time in `timeline` from which the schedule's times count. That is the start of
    /// the load, moved by an extension of the warm-up and by the earlier steps of an upgrade.
    pub(crate) fn schedule_origin_ns(&self, history: &History, timeline: &Timeline) -> Option<u64> {
        let shifted = |ns: u64| ns.saturating_sub(self.timing.warm_up_ms * NS_PER_MS);
        faults_began_ns(history, timeline)
            .map(shifted)
            .max(timeline.phase_began_ns(RunPhase::WarmUp))
    }

    /// Returns a copy of `planned` with the start time and targets that it had in the recorded run.
    fn injection_for_replay(
        &self,
        planned: &FaultInjection,
        receipt: FaultReceipt,
        requested_at_ms: u64,
    ) -> FaultInjection {
        let end_ms = self.timing.warm_up_ms + self.timing.storm_ms;
        let at_ms = match planned.when {
            _ if planned.after_final_reads => planned.at_ms,
            Some(_) => planned.at_ms.min(end_ms - planned.for_ms.min(1)),
            None => (requested_at_ms + receipt.waited_ms)
                .clamp(self.timing.warm_up_ms, end_ms.saturating_sub(1)),
        };
        let resolved = receipt.resolved;
        FaultInjection {
            at_ms,
            for_ms: planned.for_ms.min(end_ms - at_ms),
            struck: Some(RecordedTargets {
                nodes: resolved.nodes,
                spares: resolved.state.joined.into_iter().collect(),
                key: resolved.key,
            }),
            ..planned.clone()
        }
    }

    /// Moves apart injections that start in the same millisecond, so that a replay keeps their
    /// order.
    fn make_start_times_distinct(&self, schedule: &mut [FaultInjection]) {
        let end_ms = self.timing.warm_up_ms + self.timing.storm_ms;
        let mut next_ms = 0;
        for injection in schedule.iter_mut().filter(|it| it.when.is_none() && !it.after_final_reads)
        {
            injection.at_ms =
                injection.at_ms.max(next_ms).min(end_ms - injection.for_ms.min(end_ms));
            next_ms = injection.at_ms + 1;
        }
    }
}

fn faults_began_ns(history: &History, timeline: &Timeline) -> Option<u64> {
    let in_upgrade = UpgradeRecord::from_history(history).and_then(|it| it.faults_began_ns);
    in_upgrade.or_else(|| timeline.phase_began_ns(RunPhase::Storm))
}

/// Returns the steps of episodes that became due, as they were planned, each with that time in ns.
/// Returns `None` if one of them cannot be read, as the others would be a different episode.
pub(crate) fn recorded_episode_steps(history: &History) -> Option<Vec<(u64, FaultInjection)>> {
    let mut steps = Vec::new();
    for (time_ns, event) in history.events() {
        if let HarnessEvent::EpisodeStep(step) = event {
            steps.push((time_ns, codec::from_value(step).ok()?));
        }
    }
    Some(steps)
}

/// Converts a step of an episode into an ordinary fault, with the links that it cut and the duration
/// that it had.
fn as_timed_fault(
    step: &FaultInjection,
    injected: &timeline::InjectionRecord,
    receipt: &FaultReceipt,
    requested_at_ms: u64,
) -> Option<FaultInjection> {
    let lasted_ns =
        injected.heal_asked_ns.zip(injected.applied_ns).map(|(to, from)| to.saturating_sub(from));
    // A bout ends by itself after its last round.
    let lasted_ns = lasted_ns.filter(|_| !super::is_rounds(step.fault.info()));
    let for_ms = lasted_ns.map_or(step.for_ms, |ns| (ns / NS_PER_MS).max(1));
    Some(FaultInjection {
        at_ms: requested_at_ms,
        for_ms,
        when: step.when.clone().filter(|_| receipt.trigger.is_some()),
        fault: recorded_fault(injected)?,
        episode: None,
        ..step.clone()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::tests::plan_with_faults;
    use super::*;

    /// Builds the history of a run whose load began at 4 s, with nemesis events at the given
    /// offsets in ms.
    fn history(stages: &[(u64, Value)]) -> History {
        let mark = |ms: u64, process: &str, f: &str, value: &Value| json!({"time": (4_000 + ms) * NS_PER_MS, "type": "info", "process": process, "f": f, "value": value});
        let mut lines = vec![mark(0, "harness", "phase", &json!({"name": "warm-up"}))];
        lines.extend(stages.iter().map(|(ms, value)| mark(*ms, "nemesis", "kill", value)));
        let text: Vec<String> = lines.iter().map(ToString::to_string).collect();
        History::read(text.join("\n").as_bytes()).expect("a history")
    }

    fn plan(schedule: Value) -> RunPlan {
        let mut plan = serde_json::to_value(plan_with_faults(&["kill"])).expect("JSON");
        plan["schedule"] = schedule;
        RunPlan::from_json(&plan.to_string()).expect("a plan")
    }

    #[test]
    fn a_replay_plan_records_the_targets_and_times() {
        let coordinator = json!({"kill": {"target": "coordinator"}});
        let plan = plan(json!([
            {"id": 0, "at_ms": 2_500, "for_ms": 900, "fault": coordinator},
            {"id": 1, "at_ms": 2_600, "for_ms": 900, "fault": {"pause": {"target": "majority"}}},
            {"id": 2, "at_ms": 2_700, "for_ms": 900, "fault": {"kill": {"target": {"node": "n1"}}}},
            {"id": 3, "at_ms": 2_800, "for_ms": 900, "when": {"operations": {"completed": 9}}, "fault": {"kill": {"target": "any"}}},
        ]));
        let key = json!({"key": "k3", "replicas": ["n2", "n3", "n4"]});
        let receipt =
            |resolved: Value, waited_ms: u64| json!({"resolved": resolved, "waited_ms": waited_ms});
        let replay = plan.replay(&history(&[
            (2_501, json!({"id": 0, "stage": "asked"})),
            (2_600, json!({"id": 1, "stage": "asked"})),
            (
                2_605,
                json!({"id": 1, "stage": "applied", "resolved": receipt(json!({"nodes": ["n5", "n1", "n2"], "state": {}}), 0)}),
            ),
            (2_700, json!({"id": 2, "stage": "asked"})),
            (2_701, json!({"id": 2, "stage": "skipped", "reason": "node n1 is already down"})),
            (
                2_911,
                json!({"id": 0, "stage": "applied", "resolved": receipt(json!({"nodes": ["n4"], "key": key, "state": {}}), 400)}),
            ),
            (3_100, json!({"id": 3, "stage": "asked"})),
            (
                3_110,
                json!({"id": 3, "stage": "applied", "resolved": receipt(json!({"nodes": ["n2"], "state": {}}), 1)}),
            ),
        ]));
        let actual: Vec<(u64, u64, Value)> = (replay.schedule.iter())
            .map(|injection| {
                (
                    injection.id,
                    injection.at_ms,
                    serde_json::to_value(&injection.struck).expect("JSON"),
                )
            })
            .collect();
        let expected = [
            (1, 2_600, json!({"nodes": ["n5", "n1", "n2"]})),
            (3, 2_800, json!({"nodes": ["n2"]})),
            (0, 2_901, json!({"nodes": ["n4"], "key": key})),
        ];
        assert_eq!(
            actual, expected,
            "in the order in which they struck, without the one that struck nobody"
        );
        assert_eq!((&replay.requested[..], replay.validate()), (&["kill".to_owned()][..], Ok(())));
        assert_eq!(RunPlan::from_json(&replay.to_json()).as_ref(), Ok(&replay));
        assert_eq!(RunPlan::from_toml(&replay.to_toml()), Ok(replay));
    }

    #[test]
    fn late_faults_end_with_the_fault_phase_and_simultaneous_ones_keep_their_order() {
        let plan = plan(json!([
            {"id": 0, "at_ms": 3_000, "for_ms": 900, "fault": {"kill": {"target": "any"}}},
            {"id": 1, "at_ms": 3_000, "for_ms": 900, "fault": {"kill": {"target": "any"}}},
            {"id": 2, "at_ms": 9_000, "for_ms": 900, "fault": {"kill": {"target": "any"}}},
        ]));
        let end_ms = plan.timing.warm_up_ms + plan.timing.storm_ms;
        let applied = |id: u64| json!({"id": id, "stage": "applied", "resolved": {"resolved": {"nodes": ["n2"], "state": {}}}});
        let requested = |id: u64| json!({"id": id, "stage": "asked"});
        let replay = plan.replay(&history(&[
            (3_000, requested(1)),
            (3_000, applied(1)),
            (3_000, requested(0)),
            (3_000, applied(0)),
            (end_ms + 700, requested(2)),
            (end_ms + 701, applied(2)),
        ]));
        let times: Vec<(u64, u64, u64)> = replay
            .schedule
            .iter()
            .map(|injection| (injection.id, injection.at_ms, injection.for_ms))
            .collect();
        assert_eq!(times, [(1, 3_000, 900), (0, 3_001, 900), (2, end_ms - 1, 1)]);
        assert_eq!(replay.validate(), Ok(()));
    }

    #[test]
    fn a_recorded_target_needs_no_role_but_must_be_a_known_node() {
        let mut plan = plan(
            json!([{"id": 0, "at_ms": 3_000, "for_ms": 900, "fault": {"kill": {"target": "any"}}}]),
        );
        let leader = json!({"at_ms": 3_000, "id": 0, "for_ms": 900, "fault": {"kill": {"target": "leader"}}, "struck": {"nodes": ["n2"]}});
        plan.schedule = vec![serde_json::from_value(leader).expect("an injection")];
        assert_eq!(plan.validate(), Ok(()), "who leads is not asked");
        plan.schedule[0].struck.as_mut().expect("it is").nodes = vec!["n9".into()];
        assert!(
            plan.validate()
                .expect_err("a stranger")
                .starts_with("injection 0: `struck`: unknown node `n9`")
        );
        plan.schedule[0].struck.as_mut().expect("it is").nodes = vec!["n2".into(), "n2".into()];
        assert_eq!(plan.validate(), Err("injection 0: `struck`: `n2` is listed twice".into()));
    }
}
