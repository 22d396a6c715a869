//! Tests of simulated runs: sound settings are valid, every unsound setting is detected, and runs
//! are deterministic for a seed.

mod mixed;
mod quorum;
mod raft;
mod transactions;

use std::collections::BTreeMap;

use squall_checker::history::operation::Outcome;
use squall_checker::verdict::Verdict;
use squall_workloads::{Options as WorkloadOptions, RetryPolicy, WorkloadKind};

use squall_node::sim::DelayDistribution;

use super::{Options, SimCheckMode, SimEnvironment, SimReport, simulate_plan};
use crate::plan::{self, NodeBinding, RunPlan, RunTiming, RunWorkload};
use crate::stores::SystemPlan;

/// The default fault kinds.
const FAULT_KINDS: [&str; 3] = ["partition", "kill", "pause"];

/// Returns the number of seeds to test: `all` if `SQUALL_LONG` is set, otherwise a fifth of it.
fn seed_count(all: u64) -> u64 {
    if std::env::var_os("SQUALL_LONG").is_some() { all } else { all.div_ceil(5) }
}

/// Asserts that `is_found` holds for at least `min_found` of the seeds in `0..n_seeds`.
#[track_caller]
fn assert_found(min_found: usize, n_seeds: u64, is_found: impl Fn(u64) -> bool) {
    let found = (0..n_seeds).filter(|seed| is_found(*seed)).take(min_found).count();
    assert!(found >= min_found, "{found} of {n_seeds}");
}

/// Generates a 10-second plan with 130 operations per second.
fn generate_plan(
    system: SystemPlan,
    bind: NodeBinding,
    kind: WorkloadKind,
    retry: RetryPolicy,
    faults: &[&str],
    seed: u64,
) -> RunPlan {
    let options = WorkloadOptions { rate: 130, retry, seed, ..WorkloadOptions::default() };
    RunPlan::generate(plan::PlanOptions {
        seed,
        system,
        workload: RunWorkload::from_kind(kind, options),
        bind,
        timing: RunTiming::from_total(10_000, 1_000),
        faults: faults.iter().map(ToString::to_string).collect::<Vec<_>>().into(),
        network: None,
        pcap: false,
        topology: None,
        spares: None,
    })
    .expect("every kind finds a place")
}

/// Returns a network so slow that many operations overlap each other and the start of a fault.
fn slow_network() -> SimEnvironment {
    SimEnvironment {
        peers: DelayDistribution { least_ns: 100_000, spread_ns: 10_000_000 },
        lost_per_mille: 20,
        ..SimEnvironment::default()
    }
}

fn run_plan(plan: &RunPlan) -> SimReport {
    simulate_plan(plan, &Options::default()).unwrap()
}

fn run_plan_in(plan: &RunPlan, world: SimEnvironment) -> SimReport {
    let options = Options { world, ..Options::default() };
    simulate_plan(plan, &options).unwrap()
}

fn verdict(report: &SimReport) -> Verdict {
    report.judgement.as_ref().unwrap().verdict
}

/// Formats all findings for an assertion message.
fn findings_text(report: &SimReport) -> String {
    let findings = report.judgement.iter().flat_map(|result| &result.findings);
    let lines = findings.map(|finding| {
        format!(
            "{:?} {}: {} {:?}",
            finding.verdict, finding.rule, finding.message, finding.evidence
        )
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn count_completed(report: &SimReport) -> usize {
    let operations = report.history.operations.iter();
    operations.filter(|operation| operation.outcome == Outcome::Ok).count()
}

/// Counts the operations by outcome and error kind.
fn count_outcomes(report: &SimReport) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for operation in &report.history.operations {
        let error_kind = report.history.error_kind(operation).unwrap_or("");
        *counts.entry(format!("{:?} {error_kind}", operation.outcome)).or_insert(0) += 1;
    }
    counts
}
