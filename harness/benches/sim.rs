//! Measures how many 10-second runs the simulator executes per second and core, with three nodes,
//! the default faults and ten clients.
//!
//! A pure optimisation must not change the printed `digest`. The argument `quorum` or `raft`
//! selects one store.
//!
//! The targets are 100 runs per second without checking and 40 with every rule, with at least 500
//! completed operations per run (issue 4). Time is this thread's CPU time, so that other load on
//! the machine does not affect the result.
#![allow(clippy::print_stdout)]

use std::collections::BTreeMap;

use rustix::time::{ClockId, clock_gettime};
use squall::testing::{
    RunPlan, SimCheckMode, SimOptions, SimReport, plan_from_args, simulate_plan,
};
use squall_checker::history::operation::Outcome;

const UNCHECKED_TARGET_PER_S: f64 = 100.0;
const CHECKED_TARGET_PER_S: f64 = 40.0;
const OPERATIONS_MIN: usize = 500;
/// Request rate, high enough for even the worst run to complete `OPERATIONS_MIN` operations.
const OPERATIONS_PER_S: u32 = 130;

/// Default number of seeds per measurement. Override it with `cargo bench --bench sim -- 10000`.
const SEEDS: u32 = 200;

fn main() {
    let number = std::env::args().find_map(|arg| arg.parse().ok());
    let seeds = number.unwrap_or(SEEDS).into();
    let stores = [
        ("quorum", "--n 3 --r 2 --w 2 --write-back --bind node --faults partition,kill,pause"),
        (
            "raft",
            "--snapshot-every 200 --bind follow --faults partition,kill,pause,transfer,membership",
        ),
    ];
    let is_selected = |name: &str| std::env::args().any(|arg| arg == name);
    let has_selection = stores.iter().any(|(system, _)| is_selected(system));
    for (system, options) in stores {
        if has_selection && !is_selected(system) {
            continue;
        }
        let plans: Vec<RunPlan> =
            (0..seeds).map(|seed| generate_plan(system, options, seed)).collect();
        let unchecked = measure_throughput(
            &format!("{system}, bare"),
            UNCHECKED_TARGET_PER_S,
            SimCheckMode::Nothing,
            &plans,
        );
        let checked = measure_throughput(
            &format!("{system}, every rule"),
            CHECKED_TARGET_PER_S,
            SimCheckMode::Full,
            &plans,
        );
        assert_eq!(unchecked, checked, "judging changed what happened");
        let digest = unchecked.iter().fold(0, |sum: u64, hash| sum.rotate_left(1) ^ hash);
        println!("  digest {digest:016x}");
    }
}

fn generate_plan(system: &str, options: &str, seed: u64) -> RunPlan {
    let line = format!(
        "--system {system} --nodes 3 --time 10s --rate {OPERATIONS_PER_S} --seed {seed} {options}"
    );
    let args: Vec<String> = line.split(' ').map(String::from).collect();
    plan_from_args(&args).expect("the options are valid")
}

/// Simulates all plans, prints the throughput and returns the trace hashes.
fn measure_throughput(
    label: &str,
    target_per_s: f64,
    checking: SimCheckMode,
    plans: &[RunPlan],
) -> Vec<u64> {
    let options = SimOptions { judging: checking, ..SimOptions::default() };
    let mut hashes = Vec::with_capacity(plans.len());
    let (mut fewest, mut n_events, mut verdicts) = (usize::MAX, 0, BTreeMap::new());
    let start_ns = thread_cpu_time_ns();
    for plan in plans {
        let report = simulate_plan(plan, &options).expect("the plan is valid");
        hashes.push(report.trace_hash);
        fewest = fewest.min(count_completed(&report));
        n_events += report.counts.happenings;
        if let Some(result) = report.judgement {
            let (count, first) =
                verdicts.entry(result.verdict.label()).or_insert((0, String::new()));
            *count += 1;
            if *count == 1 {
                *first = format!(
                    "seed {}: {}",
                    plan.seed,
                    result.most_severe_finding().map_or("", |finding| &finding.message)
                );
            }
        }
    }
    let per_s = plans.len() as f64 / ((thread_cpu_time_ns() - start_ns) as f64 / 1e9);
    println!("{label}: {per_s:.0} runs per second and core, wanted {target_per_s:.0}");
    println!(
        "  {} happenings a run, at least {fewest} completed operations",
        n_events / plans.len() as u64
    );
    for (verdict, (count, first)) in verdicts {
        println!("  {verdict}: {count} of {}, {first}", plans.len());
    }
    assert!(fewest >= OPERATIONS_MIN, "a run of {fewest} operations proves too little");
    hashes
}

fn count_completed(report: &SimReport) -> usize {
    let operations = report.history.operations.iter();
    operations.filter(|operation| operation.outcome == Outcome::Ok).count()
}

fn thread_cpu_time_ns() -> i64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}
