//! Tests the episodes that a run has whatever its walk draws.

use super::super::FaultMilestone::{Healed, Injected, Recovered, Settled};
use super::super::StepTarget::SameAs;
use super::{plans, step};
use crate::plan::{FaultInjection, RunPlan};
use crate::support::codec::to_json;

const LEADER: &str = "leader = 'true'\ntakes_over = '1s'";
const DISKS: &str = "survives = ['power', 'torn', 'fsync', 'clock']";

fn episodes(plan: &RunPlan) -> Vec<&[FaultInjection]> {
    let steps = &plan.schedule[..plan.schedule.partition_point(|it| !it.after_final_reads)];
    steps.chunk_by(|one, next| step(one).number == step(next).number).collect()
}

fn kinds(episode: &[FaultInjection]) -> Vec<&str> {
    episode.iter().map(|it| it.fault.kind()).collect()
}

#[test]
fn a_leader_resumes_behind_a_partition_with_old_responses_waiting() {
    for plan in plans(LEADER, "") {
        let [delay, pause, cut] = episodes(&plan)[2] else { panic!("seed {}", plan.seed) };
        assert_eq!(kinds(episodes(&plan)[2]), ["delay", "pause", "partition"]);
        assert!(to_json(&delay.fault).contains(r#""to""#));
        assert_eq!([step(pause).on, step(cut).on], [Some(SameAs(delay.id)); 2]);
        let moments = [step(delay).until, step(cut).after, step(cut).until];
        assert_eq!(
            moments.map(|it| it.map(|it| (it.fault, it.event))),
            [(pause.id, Injected), (delay.id, Healed), (cut.id, Settled)].map(Some)
        );
        assert!(step(pause).until.is_none() && pause.for_ms < 500, "{pause:?}");
    }
}

#[test]
fn every_second_run_pauses_a_node_until_the_store_has_gone_on_without_it() {
    for (fields, index) in [(LEADER, 3), ("", 2)] {
        for plan in plans(fields, "").iter().filter(|it| it.seed % 2 == 1) {
            let [_, pause, cut] = episodes(plan)[index] else { panic!("seed {}", plan.seed) };
            assert_eq!(pause.fault.kind(), "pause");
            assert_eq!(step(cut).until.map(|it| (it.fault, it.event)), Some((pause.id, Healed)));
        }
    }
}

#[test]
fn in_every_second_run_the_first_deposed_leader_falls_far_behind() {
    for plan in [plans(LEADER, ""), plans(LEADER, "--time 2m")].concat() {
        let until = step(&plan.schedule[0]).until.unwrap();
        assert!(until.delay_ms <= 5_000, "{until}");
        assert_eq!((until.event, until.delay_ms > 1_000), (Settled, plan.seed % 2 == 0));
    }
}

#[test]
fn consecutive_runs_damage_all_disks_in_both_ways_and_then_cut_the_power() {
    for plan in plans(DISKS, "") {
        let episode = episodes(&plan).into_iter().find(|it| kinds(it).contains(&"power")).unwrap();
        let expected = [&["torn", "power"][..], &["delay", "fsync", "fsync", "fsync", "power"]];
        assert_eq!(kinds(episode), expected[plan.seed as usize % 2]);
        let power = episode.last().unwrap();
        assert_eq!(step(power).after.map(|it| it.event), Some(Recovered));
        assert!(power.when.is_some() && to_json(&power.fault).contains("all"));
    }
}

#[test]
fn a_store_without_a_leader_serves_undisturbed_under_its_wrong_clock() {
    for plan in plans(DISKS, "").iter().filter(|it| it.seed % 2 == 0) {
        let [_partition, _kill, _pause, clock, next, ..] = &plan.schedule[..] else {
            panic!("too few faults")
        };
        assert!(step(clock).held && clock.fault.kind() == "clock");
        assert!(step(next).after.unwrap().delay_ms >= 1_500, "{next:?}");
    }
}
