//! Tests that faults raise the coverage of simulated runs, and that in-memory and serialised traces
//! yield the same coverage events.

use super::*;
use crate::plan::options::plan::plan_from_args;
use crate::run::sim::{Options, SimReport, simulate_plan};

fn run_simulation(args: &str) -> SimReport {
    let args: Vec<String> = args.split(' ').map(str::to_owned).collect();
    simulate_plan(&plan_from_args(&args).unwrap(), &Options::default()).unwrap()
}

fn simulate_coverage(args: &str) -> RunCoverage {
    let report = run_simulation(args);
    RunCoverage::from_simulation(&report.history, &report.logs, None)
}

#[test]
#[ignore = "a long sweep"]
fn faults_lead_to_states_that_fault_free_runs_do_not_reach() {
    let fault_free = simulate_coverage("raft --seed 7 --time 6s --faults none");
    let faulty = simulate_coverage("raft --seed 7 --time 6s --faults partition,kill");
    assert!(fault_free.faults.is_empty() && fault_free.rare.is_empty(), "{fault_free:?}");
    assert!(faulty.faults.contains_key("kill") && faulty.faults.contains_key("partition"));
    assert!(faulty.sights.len() > 2 * fault_free.sights.len(), "{fault_free:?} {faulty:?}");
    assert!(faulty.sights.iter().any(|state| state.starts_with("kill of ")), "{faulty:?}");
    let quorum = simulate_coverage("quorum --seed 7 --time 6s --faults partition,kill");
    assert!(!quorum.rare.is_empty(), "{quorum:?}");
}

#[test]
fn a_violations_context_has_the_active_faults_or_the_most_recent_one() {
    let report =
        run_simulation("raft --seed 7 --time 9s --faults pause --fault-every 3s --fault-for 1s");
    let timeline = report.history.timeline();
    let pauses: Vec<_> = timeline.injected().filter(|fault| fault.bit == Some(true)).collect();
    let (first, second) = (pauses[0], pauses[1]);
    let context_at = |at_ns| {
        let coverage =
            RunCoverage::from_simulation(&report.history, &report.logs, Some((at_ns, at_ns + 1)));
        coverage.scene.into_iter().collect::<Vec<_>>()
    };
    let during = context_at(first.applied_ns.unwrap() + 1);
    assert!(during.len() == 1 && during[0].starts_with("pause of "), "{during:?}");
    assert_eq!(context_at(second.applied_ns.unwrap() - 2), during, "it was healed before");
    assert!(context_at(first.applied_ns.unwrap() - 2).is_empty());
    assert!(RunCoverage::from_simulation(&report.history, &report.logs, None).scene.is_empty());
}

#[test]
fn serialised_and_in_memory_traces_yield_the_same_events() {
    for args in ["raft --seed 3 --time 6s", "quorum --seed 3 --time 6s --deletes 20"] {
        let report = run_simulation(args);
        for (node, log) in report.logs.iter().enumerate() {
            let mut lines = Vec::new();
            log.write_lines(&mut lines).unwrap();
            let values: Vec<TimedCoverageEvent> = log
                .entries()
                .iter()
                .filter_map(|entry| events::from_trace_entry(node, entry))
                .collect();
            assert!(!values.is_empty());
            assert_eq!(events::parse_trace(node, &lines[..], 0), values);
        }
    }
}

#[test]
#[ignore = "a long sweep"]
fn every_reported_rare_state_is_listed() {
    for system in ["raft", "quorum"] {
        let listed = rare_state_names(system);
        for seed in 0..4 {
            let coverage = simulate_coverage(&format!("{system} --seed {seed} --time 6s"));
            assert!(coverage.rare.iter().all(|rare| listed.contains(&rare.as_str())));
        }
    }
}
