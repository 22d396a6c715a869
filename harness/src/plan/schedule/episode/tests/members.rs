//! Tests the order of the first kinds, and the episodes in which the members change.

use super::*;

const MEMBERS: &str = "leader = 'x'\nmembers = 'x'\njoin = 'x'\nleave = 'x'";

#[test]
fn each_basic_kind_occurs_before_any_kind_repeats() {
    for fields in ["", "leader = 'x'", CLAIMS, MEMBERS] {
        for plan in plans(fields, "") {
            let mut seen = BTreeSet::new();
            plan.schedule.iter().all(|it| seen.insert(it.fault.kind()));
            assert!(seen.is_superset(&["partition", "kill", "pause"].into()), "{fields}: {seen:?}");
            assert_eq!(seen.contains("membership"), fields == MEMBERS);
        }
    }
}

#[test]
fn each_outage_hits_the_leader_and_the_changing_node_of_unfinished_changes() {
    let plans = plans(&format!("{MEMBERS}\n{CLAIMS}"), "");
    let faults = || plans.iter().flat_map(|plan| &plan.schedule);
    for kind in ["kill", "pause", "partition"] {
        for event in [FaultMilestone::Requested, FaultMilestone::Joining] {
            let steps = faults().filter(|it| it.fault.kind() == kind).map(step);
            let steps = steps.filter(|it| it.after.is_some_and(|moment| moment.event == event));
            let targets = Vec::from_iter(steps.filter_map(|it| it.on));
            assert!(targets.contains(&StepTarget::Leader), "{kind} {event:?}");
            assert!(
                targets.iter().any(|it| matches!(it, StepTarget::SameAs(_))),
                "{kind} {event:?}"
            );
        }
    }
}

#[test]
fn without_a_claim_a_change_of_three_members_kills_only_the_changing_node() {
    let mut n_kills = 0;
    for plan in plans(MEMBERS, "--overlap kill+membership") {
        let of_kind = |kinds: &'static [&str]| {
            plan.schedule.iter().filter(|it| kinds.contains(&it.fault.kind()))
        };
        for change in of_kind(&["membership", "shrink", "secede"]) {
            for kill in of_kind(&["kill"]).filter(|it| step(it).number == step(change).number) {
                let is_same = step(kill).on == Some(StepTarget::SameAs(change.id))
                    || step(change).on == Some(StepTarget::SameAs(kill.id));
                assert!(is_same && change.fault.kind() == "membership", "{change:?} {kill:?}");
                n_kills += 1;
            }
        }
    }
    assert!(n_kills > 12);
}

#[test]
fn the_runs_of_a_campaign_begin_with_all_kinds_of_change() {
    let first_two = |plan: &RunPlan| {
        let kinds = plan.schedule.iter().map(|it| it.fault.kind());
        let changes = kinds.filter(|it| ["membership", "shrink", "secede"].contains(it));
        Vec::from_iter(changes.take(2)).join(" ")
    };
    let openings =
        BTreeSet::from_iter(plans(MEMBERS, "--overlap kill+pause").iter().map(first_two));
    assert_eq!(Vec::from_iter(openings), ["membership secede", "shrink secede"]);
}

#[test]
fn each_kind_of_change_can_be_disclaimed() {
    let changes = |disclaimed: &str| {
        let plans = plans(&format!("{MEMBERS}\ndisclaims = [{disclaimed}]"), "");
        ["membership", "shrink", "secede"].map(|kind| kinds(&plans).contains(kind))
    };
    assert_eq!(changes(""), [true; 3]);
    assert_eq!(changes("'shrink', 'partition'"), [true, false, false]);
    assert_eq!(changes("'membership'"), [false; 3]);
}

#[test]
fn a_shrink_removes_a_majority() {
    let plans = plans(MEMBERS, "");
    let sizes = plans.iter().flat_map(|plan| &plan.schedule).filter_map(|it| match &it.fault {
        squall_nemeses::Fault::Shrink(shrink) => Some(shrink.to),
        _ => None,
    });
    assert_eq!(BTreeSet::from_iter(sizes), [1].into());
}

#[test]
fn a_secession_lasts_until_the_others_serve_and_then_its_leader_is_favoured() {
    for plan in plans(MEMBERS, "") {
        let first = plan.schedule.iter().position(|it| it.fault.kind() == "secede").unwrap();
        let [secession, lag, cut] = [0, 1, 2].map(|it| step(&plan.schedule[first + it]));
        assert_eq!(secession.until.unwrap().event, FaultMilestone::Served);
        assert_eq!(lag.on, Some(StepTarget::OtherThan(first as u64)));
        assert_eq!(
            (cut.on, lag.until.unwrap().fault),
            (Some(StepTarget::Leader), first as u64 + 2)
        );
    }
}
