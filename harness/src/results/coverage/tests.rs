//! Tests that faults raise the coverage of simulated runs, and that in-memory and serialised traces
//! yield the same coverage events.

use super::*;
use crate::options::plan::of_words;
use crate::sim::{Options, SimReport, simulate};

fn run(words: &str) -> SimReport {
    let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
    simulate(&of_words(&words).unwrap(), &Options::default()).unwrap()
}

fn reached(words: &str) -> Coverage {
    let report = run(words);
    Coverage::of_simulated(&report.history, &report.logs, None)
}

#[test]
#[ignore = "a long sweep"]
fn faults_lead_to_states_that_calm_runs_do_not_reach() {
    let calm = reached("raft --seed 7 --time 6s --faults none");
    let storm = reached("raft --seed 7 --time 6s --faults partition,kill");
    assert!(calm.faults.is_empty() && calm.rare.is_empty(), "{calm:?}");
    assert!(storm.faults.contains_key("kill") && storm.faults.contains_key("partition"));
    assert!(storm.sights.len() > 2 * calm.sights.len(), "{calm:?} {storm:?}");
    assert!(storm.sights.iter().any(|sight| sight.starts_with("kill of ")), "{storm:?}");
    let quorum = reached("quorum --seed 7 --time 6s --faults partition,kill");
    assert!(!quorum.rare.is_empty(), "{quorum:?}");
}

#[test]
fn the_scene_of_a_violation_has_the_faults_in_force_then_or_the_last_one_before() {
    let report = run("raft --seed 7 --time 9s --faults pause --fault-every 3s --fault-for 1s");
    let timeline = Timeline::of(&report.history);
    let pauses: Vec<_> = timeline.injected().filter(|fault| fault.bit == Some(true)).collect();
    let (first, second) = (pauses[0], pauses[1]);
    let scene = |at_ns| {
        let reached =
            Coverage::of_simulated(&report.history, &report.logs, Some((at_ns, at_ns + 1)));
        reached.scene.into_iter().collect::<Vec<_>>()
    };
    let during = scene(first.applied_ns.unwrap() + 1);
    assert!(during.len() == 1 && during[0].starts_with("pause of "), "{during:?}");
    assert_eq!(scene(second.applied_ns.unwrap() - 2), during, "it was healed before");
    assert!(scene(first.applied_ns.unwrap() - 2).is_empty());
    assert!(Coverage::of_simulated(&report.history, &report.logs, None).scene.is_empty());
}

#[test]
fn a_printed_trace_says_what_the_values_say() {
    for words in ["raft --seed 3 --time 6s", "quorum --seed 3 --time 6s --deletes 20"] {
        let report = run(words);
        for (node, log) in report.logs.iter().enumerate() {
            let mut lines = Vec::new();
            log.write_lines(&mut lines).unwrap();
            let values: Vec<Told> =
                log.entries().iter().filter_map(|entry| told::of_entry(node, entry)).collect();
            assert!(!values.is_empty());
            assert_eq!(told::of_lines(node, &lines[..], 0), values);
        }
    }
}

#[test]
#[ignore = "a long sweep"]
fn what_is_called_rare_is_on_the_list() {
    for system in ["raft", "quorum"] {
        let listed = rare_states(system);
        for seed in 0..4 {
            let reached = reached(&format!("{system} --seed {seed} --time 6s"));
            assert!(reached.rare.iter().all(|rare| listed.contains(&rare.as_str())));
        }
    }
}
