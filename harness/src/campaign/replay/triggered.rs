//! Rewrites a recorded plan so that each fault waits for the event that preceded it in the original
//! run: an election, a log append or a number of completed operations.
//!
//! A timed fault hits the cluster in whatever state it has reached by then. An event-triggered
//! fault hits the same protocol step even in a faster or slower run. It also targets the same role,
//! since the original leader may be a follower in the replay.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use squall_checker::history::History;
use squall_checker::history::operation::Operation;
use squall_checker::judge::timeline::Timeline;
use squall_checker::sorting;
use squall_nemeses::Mechanism;

use crate::codec;
use crate::plan::schedule::when::{Nth, On, Seen, When};
use crate::plan::{Injection, Plan};
use crate::run::faults::triggers::past::Past;

const NS_PER_MS: u64 = 1_000_000;

/// Selects the log append that triggers a replayed fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tail {
    /// An append like the last one before the original fault, on the leader or on a follower.
    AsBefore,
    /// An append on the leader, before any other node has the entry.
    OfLeader,
    /// Like `OnLeader`, but leadership transfers and membership changes become pauses of the
    /// leader, which leave more entries partially replicated.
    Stalled,
}

/// Minimum pause of a stalled leader, long enough for two elections.
const STALL_MS: u64 = 1_000;

/// Longest gap between an event and a fault for the event to count as the fault's trigger.
const WINDOW_NS: u64 = 100 * NS_PER_MS;

impl Plan {
    /// Returns this plan with each fault triggered by the event that preceded it in `history`, or
    /// `None` if that changes nothing.
    pub(crate) fn triggered(&self, history: &History, past: &Past, tail: Tail) -> Option<Plan> {
        let timeline = Timeline::of(history);
        let began_ns = timeline.phase_began_ns("warm-up")?;
        let mut plan = self.clone();
        for place in 0..plan.schedule.len() {
            let planned = plan.schedule[place].clone();
            let injected = timeline.injected().find(|injected| injected.id == planned.id);
            let is_of_system = planned.fault.mechanism() == Mechanism::System;
            // Use the time of the request, since the roles have changed by the time it completes.
            let began = injected.and_then(|injected| {
                if is_of_system { injected.asked_ns } else { injected.applied_ns }
            });
            let Some(at_ns) = began.filter(|_| planned.when.is_none()) else { continue };
            let moment = Moment { at_ns, began_ns, past, tail };
            if is_of_system && tail == Tail::Stalled {
                let end_ms = self.timing.warm_up_ms + self.timing.storm_ms;
                let for_ms = planned.for_ms.max(STALL_MS).min(end_ms - planned.at_ms);
                let when = When::Append(Nth { nth: 1, on: Some(On::Leader) });
                let pause = json!({ "pause": { "target": "leader" } });
                let fault = codec::from_value(&pause).expect("it is a fault");
                let stalled =
                    Injection { for_ms, when: Some(when), fault, struck: None, ..planned };
                plan.schedule[place] = stalled;
                continue;
            }
            // The system handles an admin request at its own pace, so it cannot be tied to an
            // event.
            let bound = if is_of_system {
                planned.clone()
            } else {
                let (when, armed_ns) = moment.event(&planned, history);
                let armed_ms = armed_ns.saturating_sub(began_ns) / NS_PER_MS;
                let at_ms = armed_ms.clamp(self.timing.warm_up_ms, planned.at_ms);
                Injection { at_ms, when: Some(when), ..planned.clone() }
            };
            let aimed = moment.aim(&bound, &self.node_names()).unwrap_or_else(|| bound.clone());
            // Not every fault supports every target, so use the first variant that is valid.
            for choice in [aimed, bound, planned] {
                plan.schedule[place] = choice;
                if plan.validate().is_ok() {
                    break;
                }
            }
        }
        let kinds = plan.schedule.iter().map(|injection| injection.fault.kind().to_owned());
        let kinds: BTreeSet<String> = sorting::set(kinds);
        plan.requested.retain(|kind| kinds.contains(kind));
        (plan != *self && plan.validate().is_ok()).then_some(plan)
    }
}

/// The moment at which a fault took effect in the original run.
struct Moment<'a> {
    at_ns: u64,
    /// Start time of the workload.
    began_ns: u64,
    past: &'a Past,
    tail: Tail,
}

impl Moment<'_> {
    /// Returns the trigger for the last event before the fault, and the time at which to arm it.
    fn event(&self, injection: &Injection, history: &History) -> (When, u64) {
        let Moment { at_ns, .. } = *self;
        let any = |on| Nth { nth: 1, on };
        let from_ns = at_ns.saturating_sub(WINDOW_NS);
        if let Some((leader, elected_ns)) = self.leader() {
            if at_ns - elected_ns < WINDOW_NS {
                let armed_ns = elected_ns.saturating_sub(WINDOW_NS);
                return (When::LeaderElected(any(None)), armed_ns);
            }
            // Whether followers had the last entry determines whether a new leader knows it.
            let of_all = self.tail == Tail::AsBefore;
            let nodes = self.past.keys().filter(|node| of_all || *node == leader);
            let appends =
                nodes.filter_map(|node| Some((self.last(node, Seen::Appends)?, node.as_str())));
            if let Some((append_ns, node)) = appends.max() {
                let on = if node == leader { On::Leader } else { On::Follower };
                return (When::Append(any(Some(on))), append_ns.max(from_ns));
            }
        }
        let target = injection.struck.as_ref().and_then(|struck| struck.nodes.first());
        let append = target.and_then(|target| Some((target, self.last(target, Seen::Appends)?)));
        if let Some((target, append_ns)) = append {
            let on = On::Node(target.clone());
            return (When::Append(any(Some(on))), append_ns.max(from_ns));
        }
        let ended = history.operations.iter().filter_map(Operation::returned_ns);
        let completed = ended.filter(|ended_ns| (self.began_ns..=at_ns).contains(ended_ns)).count();
        (When::Operations { completed: completed as u64 }, self.began_ns)
    }

    /// Returns the time at which `node` last reported an event of this kind before the fault.
    fn last(&self, node: &str, wanted: Seen) -> Option<u64> {
        let told = self.past.get(node)?.iter().filter(|(time_ns, _)| *time_ns <= self.at_ns);
        told.rev().find(|(_, seen)| *seen == wanted).map(|(time_ns, _)| *time_ns)
    }

    /// Returns the most recently elected leader and the time of its election.
    fn leader(&self) -> Option<(&str, u64)> {
        let elected = self.past.keys().filter_map(|node| {
            let elected_ns = self.last(node, Seen::Leads)?;
            Some((node.as_str(), elected_ns))
        });
        elected.max_by_key(|(_, elected_ns)| *elected_ns)
    }

    /// Retargets the fault at the role that its original target had. Returns `None` if the fault
    /// has no single target or the system has no leader.
    fn aim(&self, injection: &Injection, nodes: &[String]) -> Option<Injection> {
        let (leader, _) = self.leader()?;
        let [target] = &injection.struck.as_ref()?.nodes[..] else { return None };
        let role = if target == leader {
            json!("leader")
        } else {
            // Prefer the same node, unless it is the leader in the replay.
            let others = nodes.iter().filter(|node| *node != target);
            json!({ "follower": { "order": std::iter::once(target).chain(others).collect::<Vec<_>>() } })
        };
        let mut fault = codec::value(&injection.fault);
        aim_at(&mut fault, &role).then_some(())?;
        let fault = codec::from_value(&fault).ok()?;
        Some(Injection { fault, struck: None, ..injection.clone() })
    }
}

/// Replaces the `target` field in the JSON of any kind of fault. Returns whether there was one.
fn aim_at(fault: &mut Value, role: &Value) -> bool {
    let Some(fields) = fault.as_object_mut() else { return false };
    match fields.get_mut("target") {
        Some(target) => {
            *target = role.clone();
            true
        }
        None => fields.values_mut().any(|field| aim_at(field, role)),
    }
}

#[cfg(test)]
mod tests {
    use litemap::LiteMap;

    use super::*;
    use crate::plan::tests::plan_of;

    const MS: u64 = NS_PER_MS;

    /// Builds a run that kills n2 at `kill_ms`. The workload starts at 1 s, and n2 is elected at 2
    /// s.
    fn run(kill_ms: u64) -> (Plan, History, Past) {
        let mut plan = serde_json::to_value(plan_of(&["kill"])).expect("JSON");
        plan["system"] = json!({"raft": {}});
        plan["schedule"] = json!([{
            "id": 0, "at_ms": kill_ms - 1_000, "for_ms": 500, "struck": {"nodes": ["n2"]},
            "fault": {"kill": {"target": {"any": {"order": ["n1", "n2", "n3"]}}}},
        }]);
        let plan = Plan::from_json(&plan.to_string()).expect("a plan");
        let lines = [
            json!({"time": 1_000 * MS, "type": "info", "process": "harness", "f": "phase", "value": {"name": "warm-up"}}),
            json!({"time": kill_ms * MS, "type": "info", "process": "nemesis", "f": "kill", "value": {"id": 0, "stage": "asked"}}),
            json!({"time": (kill_ms + 1) * MS, "type": "info", "process": "nemesis", "f": "kill", "value": {"id": 0, "stage": "applied", "resolved": {}}}),
        ];
        let text: Vec<String> = lines.iter().map(ToString::to_string).collect();
        let history = History::read(text.join("\n").as_bytes()).expect("a history");
        let n2 = [(2_000, Seen::Leads), (3_900, Seen::Appends), (4_900, Seen::Appends)];
        let n2 = n2.map(|(ms, seen)| (ms * MS, seen)).to_vec();
        let n1 = vec![(1_500 * MS, Seen::Leads), (4_500 * MS, Seen::Appends)];
        let past = LiteMap::from_iter([("n1".to_owned(), n1), ("n2".to_owned(), n2)]);
        (plan, history, past)
    }

    fn bound(kill_ms: u64, tail: Tail) -> Value {
        let (plan, history, past) = run(kill_ms);
        let plan = plan.triggered(&history, &past, tail).expect("it can wait");
        serde_json::to_value(&plan.schedule[0]).expect("JSON")
    }

    #[test]
    fn a_fault_waits_for_the_last_event_and_hits_the_same_role() {
        let kill = bound(4_000, Tail::AsBefore);
        assert_eq!(kill["fault"], json!({"kill": {"target": "leader"}}), "{kill}");
        assert_eq!(kill["when"], json!({"append": {"nth": 1, "on": "leader"}}));
        assert_eq!((&kill["at_ms"], &kill["struck"]), (&json!(2_901), &Value::Null));
    }

    #[test]
    fn whether_a_follower_had_the_last_entry_is_made_again() {
        let kill = bound(4_600, Tail::AsBefore);
        assert_eq!(kill["fault"], json!({"kill": {"target": "leader"}}), "{kill}");
        assert_eq!(kill["when"], json!({"append": {"nth": 1, "on": "follower"}}));
        let kill = bound(4_600, Tail::OfLeader);
        assert_eq!(kill["when"], json!({"append": {"nth": 1, "on": "leader"}}));
    }

    #[test]
    fn a_leader_that_was_moved_stalls_instead() {
        let (mut plan, history, past) = run(4_600);
        let transfer = json!({"transfer": {"target": "any"}});
        plan.schedule[0].fault = serde_json::from_value(transfer).expect("a fault");
        plan.requested = vec!["transfer".into()];
        let moved = plan.triggered(&history, &past, Tail::OfLeader).expect("it has a role");
        assert_eq!(moved.schedule[0].fault.kind(), "transfer");
        let stalled = plan.triggered(&history, &past, Tail::Stalled).expect("it can wait");
        let fault = &stalled.schedule[0];
        assert_eq!((fault.fault.kind(), fault.for_ms), ("pause", STALL_MS));
        assert!(stalled.requested.is_empty(), "nobody asked for a pause");
    }

    #[test]
    fn nodes_that_tell_nothing_are_hit_when_clients_are_as_far() {
        let (plan, history, _) = run(4_000);
        let plan = plan.triggered(&history, &Past::new(), Tail::AsBefore).expect("it can wait");
        assert_eq!(plan.schedule[0].when, Some(When::Operations { completed: 0 }));
        assert!(plan.schedule[0].struck.is_some(), "nobody knows who led");
    }
}
