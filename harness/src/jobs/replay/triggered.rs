//! Rewrites a recorded plan so that each fault waits for the event that preceded it in the original
//! run: an election, a log append or a number of completed operations.
//!
//! A timed fault hits the cluster in whatever state it has reached by then. An event-triggered
//! fault hits the same protocol step even in a faster or slower run. It also targets the same role,
//! since the original leader may be a follower in the replay.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use squall_checker::history::History;
use squall_checker::history::mark::RunPhase;
use squall_checker::history::operation::Operation;
use squall_checker::sorting;
use squall_nemeses::FaultMechanism;

use crate::plan::schedule::trigger::{
    EventOccurrence, FaultTrigger, ObservedNodeEvent, TriggerNode,
};
use crate::plan::{FaultInjection, RunPlan};
use crate::run::faults::triggers::recorded::RecordedEvents;
use crate::support::codec;

const NS_PER_MS: u64 = 1_000_000;

/// Which Raft log append a replayed fault waits for before it is injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogAppendTrigger {
    /// An append like the last one before the original fault, on the leader or on a follower.
    AsRecorded,
    /// The fault waits for the leader to append an entry that no other node has yet.
    OnLeader,
    /// Like `OnLeader`, but each leadership transfer or membership change is also replaced by a
    /// pause of the leader. A pause leaves more entries partially replicated.
    StallLeader,
}

/// Minimum duration of the leader pause that replaces a leadership transfer or membership change.
/// It is long enough for two elections.
const LEADER_PAUSE_MS_MIN: u64 = 1_000;

/// Longest gap between an event and a fault for the event to count as the fault's trigger.
const WINDOW_NS: u64 = 100 * NS_PER_MS;

impl RunPlan {
    /// Returns this plan with each fault triggered by the event that preceded it in `history`, or
    /// `None` if that changes nothing.
    pub(crate) fn with_event_triggers(
        &self,
        history: &History,
        recorded_events: &RecordedEvents,
        trigger: LogAppendTrigger,
    ) -> Option<RunPlan> {
        let timeline = history.timeline();
        let began_ns =
            timeline.phase_began_ns(RunPhase::WarmUp).filter(|_| self.upgrade.is_none())?;
        let mut plan = self.clone();
        for index in 0..plan.schedule.len() {
            let planned = plan.schedule[index].clone();
            let injected = timeline.injected().find(|injected| injected.id == planned.id);
            let is_admin_request = planned.fault.mechanism() == FaultMechanism::System;
            // Use the time of the request, since the roles have changed by the time it completes.
            let began = injected.and_then(|injected| {
                if is_admin_request { injected.asked_ns } else { injected.applied_ns }
            });
            let Some(at_ns) = began.filter(|_| planned.when.is_none()) else { continue };
            let moment = OriginalFaultTiming {
                at_ns,
                load_start_ns: began_ns,
                past: recorded_events,
                trigger,
            };
            if is_admin_request && trigger == LogAppendTrigger::StallLeader {
                let end_ms = self.timing.warm_up_ms + self.timing.storm_ms;
                let for_ms = planned.for_ms.max(LEADER_PAUSE_MS_MIN).min(end_ms - planned.at_ms);
                let when =
                    FaultTrigger::Append(EventOccurrence { nth: 1, on: Some(TriggerNode::Leader) });
                let pause = json!({ "pause": { "target": "leader" } });
                let fault = codec::from_value(&pause).expect("the JSON describes a valid fault");
                let stalled =
                    FaultInjection { for_ms, when: Some(when), fault, struck: None, ..planned };
                plan.schedule[index] = stalled;
                continue;
            }
            // The system handles an admin request at its own pace, so it cannot be tied to an
            // event.
            let bound = if is_admin_request {
                planned.clone()
            } else {
                let (when, armed_ns) = moment.trigger_for_preceding_event(&planned, history);
                let armed_ms = armed_ns.saturating_sub(began_ns) / NS_PER_MS;
                let at_ms = armed_ms.clamp(self.timing.warm_up_ms, planned.at_ms);
                FaultInjection { at_ms, when: Some(when), ..planned.clone() }
            };
            let aimed = moment
                .retarget_by_role(&bound, &self.node_names())
                .unwrap_or_else(|| bound.clone());
            // Not every fault supports every target, so use the first variant that is valid.
            for choice in [aimed, bound, planned] {
                plan.schedule[index] = choice;
                if plan.validate().is_ok() {
                    break;
                }
            }
        }
        let kinds = plan.schedule.iter().map(|injection| injection.fault.kind().to_owned());
        let kinds: BTreeSet<String> = sorting::collect_set(kinds);
        plan.requested.retain(|kind| kinds.contains(kind));
        (plan != *self && plan.validate().is_ok()).then_some(plan)
    }
}

/// The moment at which a fault took effect in the original run.
struct OriginalFaultTiming<'a> {
    at_ns: u64,
    /// Start time of the workload.
    load_start_ns: u64,
    past: &'a RecordedEvents,
    trigger: LogAppendTrigger,
}

impl OriginalFaultTiming<'_> {
    /// Returns a trigger that fires on the kind of event that preceded the fault in the original
    /// run, such as an election. Also returns the time at which to arm the trigger, in ns.
    fn trigger_for_preceding_event(
        &self,
        injection: &FaultInjection,
        history: &History,
    ) -> (FaultTrigger, u64) {
        let OriginalFaultTiming { at_ns, .. } = *self;
        let any = |on| EventOccurrence { nth: 1, on };
        let from_ns = at_ns.saturating_sub(WINDOW_NS);
        if let Some((leader, elected_ns)) = self.latest_leader() {
            if at_ns - elected_ns < WINDOW_NS {
                let armed_ns = elected_ns.saturating_sub(WINDOW_NS);
                return (FaultTrigger::LeaderElected(any(None)), armed_ns);
            }
            // Whether followers had the last entry determines whether a new leader knows it.
            let of_all = self.trigger == LogAppendTrigger::AsRecorded;
            let nodes = self.past.keys().filter(|node| of_all || *node == leader);
            let appends = nodes.filter_map(|node| {
                Some((
                    self.last_event_before_fault_ns(node, ObservedNodeEvent::Appends)?,
                    node.as_str(),
                ))
            });
            if let Some((append_ns, node)) = appends.max() {
                let on = if node == leader { TriggerNode::Leader } else { TriggerNode::Follower };
                return (FaultTrigger::Append(any(Some(on))), append_ns.max(from_ns));
            }
        }
        let target = injection.struck.as_ref().and_then(|targets| targets.nodes.first());
        let append = target.and_then(|target| {
            Some((target, self.last_event_before_fault_ns(target, ObservedNodeEvent::Appends)?))
        });
        if let Some((target, append_ns)) = append {
            let on = TriggerNode::Node(target.clone());
            return (FaultTrigger::Append(any(Some(on))), append_ns.max(from_ns));
        }
        let ended = history.operations.iter().filter_map(Operation::returned_ns);
        let completed =
            ended.filter(|ended_ns| (self.load_start_ns..=at_ns).contains(ended_ns)).count();
        (FaultTrigger::Operations { completed: completed as u64 }, self.load_start_ns)
    }

    /// Returns the time at which `node` last reported an event of this kind before the fault.
    fn last_event_before_fault_ns(&self, node: &str, kind: ObservedNodeEvent) -> Option<u64> {
        let events = self.past.get(node)?.iter().filter(|(time_ns, _)| *time_ns <= self.at_ns);
        events.rev().find(|(_, seen)| *seen == kind).map(|(time_ns, _)| *time_ns)
    }

    /// Returns the most recently elected leader and the time of its election.
    fn latest_leader(&self) -> Option<(&str, u64)> {
        let elected = self.past.keys().filter_map(|node| {
            let elected_ns = self.last_event_before_fault_ns(node, ObservedNodeEvent::Leads)?;
            Some((node.as_str(), elected_ns))
        });
        elected.max_by_key(|(_, elected_ns)| *elected_ns)
    }

    /// Returns a copy of `injection` that targets a role (leader or follower) instead of a node.
    /// The role is the one that the target node had in the original run. Returns `None` if there
    /// was no leader, or not exactly one target.
    fn retarget_by_role(
        &self,
        injection: &FaultInjection,
        nodes: &[String],
    ) -> Option<FaultInjection> {
        let (leader, _) = self.latest_leader()?;
        let [target] = &injection.struck.as_ref()?.nodes[..] else { return None };
        let role = if target == leader {
            json!("leader")
        } else {
            // Prefer the same node, unless it is the leader in the replay.
            let others = nodes.iter().filter(|node| *node != target);
            json!({
                "follower": { "order": std::iter::once(target).chain(others).collect::<Vec<_>>() }
            })
        };
        let mut fault = codec::to_value(&injection.fault);
        replace_target_field(&mut fault, &role).then_some(())?;
        let fault = codec::from_value(&fault).ok()?;
        Some(FaultInjection { fault, struck: None, ..injection.clone() })
    }
}

/// Replaces the `target` field in the JSON of any kind of fault. Returns whether there was one.
fn replace_target_field(fault_json: &mut Value, new_target: &Value) -> bool {
    let Some(fields) = fault_json.as_object_mut() else { return false };
    match fields.get_mut("target") {
        Some(target) => {
            *target = new_target.clone();
            true
        }
        None => fields.values_mut().any(|field| replace_target_field(field, new_target)),
    }
}

#[cfg(test)]
mod tests {
    use litemap::LiteMap;

    use super::*;
    use crate::plan::tests::plan_with_faults;

    const MS: u64 = NS_PER_MS;

    /// Builds a run that kills n2 at `kill_ms`. The workload starts at 1 s, and n2 is elected at 2
    /// s.
    fn sample_run(kill_ms: u64) -> (RunPlan, History, RecordedEvents) {
        let mut plan = serde_json::to_value(plan_with_faults(&["kill"])).expect("JSON");
        plan["system"] = json!({"raft": {}});
        plan["schedule"] = json!([{
            "id": 0, "at_ms": kill_ms - 1_000, "for_ms": 500, "struck": {"nodes": ["n2"]},
            "fault": {"kill": {"target": {"any": {"order": ["n1", "n2", "n3"]}}}},
        }]);
        let plan = RunPlan::from_json(&plan.to_string()).expect("a plan");
        let lines = [
            json!({"time": 1_000 * MS, "type": "info", "process": "harness", "f": "phase", "value": {"name": "warm-up"}}),
            json!({"time": kill_ms * MS, "type": "info", "process": "nemesis", "f": "kill", "value": {"id": 0, "stage": "asked"}}),
            json!({"time": (kill_ms + 1) * MS, "type": "info", "process": "nemesis", "f": "kill", "value": {"id": 0, "stage": "applied", "resolved": {}}}),
        ];
        let text: Vec<String> = lines.iter().map(ToString::to_string).collect();
        let history = History::read(text.join("\n").as_bytes()).expect("a history");
        let n2 = [
            (2_000, ObservedNodeEvent::Leads),
            (3_900, ObservedNodeEvent::Appends),
            (4_900, ObservedNodeEvent::Appends),
        ];
        let n2 = n2.map(|(ms, seen)| (ms * MS, seen)).to_vec();
        let n1 =
            vec![(1_500 * MS, ObservedNodeEvent::Leads), (4_500 * MS, ObservedNodeEvent::Appends)];
        let past = LiteMap::from_iter([("n1".to_owned(), n1), ("n2".to_owned(), n2)]);
        (plan, history, past)
    }

    fn triggered_kill(kill_ms: u64, trigger: LogAppendTrigger) -> Value {
        let (plan, history, past) = sample_run(kill_ms);
        let plan = plan.with_event_triggers(&history, &past, trigger).expect("it can wait");
        serde_json::to_value(&plan.schedule[0]).expect("JSON")
    }

    #[test]
    fn a_fault_waits_for_the_last_event_and_hits_the_same_role() {
        let kill = triggered_kill(4_000, LogAppendTrigger::AsRecorded);
        assert_eq!(kill["fault"], json!({"kill": {"target": "leader"}}), "{kill}");
        assert_eq!(kill["when"], json!({"append": {"nth": 1, "on": "leader"}}));
        assert_eq!((&kill["at_ms"], &kill["struck"]), (&json!(2_901), &Value::Null));
    }

    #[test]
    fn the_replay_preserves_whether_a_follower_had_the_last_entry() {
        let kill = triggered_kill(4_600, LogAppendTrigger::AsRecorded);
        assert_eq!(kill["fault"], json!({"kill": {"target": "leader"}}), "{kill}");
        assert_eq!(kill["when"], json!({"append": {"nth": 1, "on": "follower"}}));
        let kill = triggered_kill(4_600, LogAppendTrigger::OnLeader);
        assert_eq!(kill["when"], json!({"append": {"nth": 1, "on": "leader"}}));
    }

    #[test]
    fn a_leader_that_was_moved_stalls_instead() {
        let (mut plan, history, past) = sample_run(4_600);
        let transfer = json!({"transfer": {"target": "any"}});
        plan.schedule[0].fault = serde_json::from_value(transfer).expect("a fault");
        plan.requested = vec!["transfer".into()];
        let moved = plan
            .with_event_triggers(&history, &past, LogAppendTrigger::OnLeader)
            .expect("it has a role");
        assert_eq!(moved.schedule[0].fault.kind(), "transfer");
        let stalled = plan
            .with_event_triggers(&history, &past, LogAppendTrigger::StallLeader)
            .expect("it can wait");
        let fault = &stalled.schedule[0];
        assert_eq!((fault.fault.kind(), fault.for_ms), ("pause", LEADER_PAUSE_MS_MIN));
        assert!(stalled.requested.is_empty(), "nobody asked for a pause");
    }

    #[test]
    fn without_node_events_a_fault_waits_for_completed_operations() {
        let (plan, history, _) = sample_run(4_000);
        let plan = plan
            .with_event_triggers(&history, &RecordedEvents::new(), LogAppendTrigger::AsRecorded)
            .expect("it can wait");
        assert_eq!(plan.schedule[0].when, Some(FaultTrigger::Operations { completed: 0 }));
        assert!(plan.schedule[0].struck.is_some(), "nobody knows who led");
    }
}
