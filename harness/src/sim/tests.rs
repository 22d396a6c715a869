//! Tests of simulated runs: sound settings are valid, every unsound setting is detected, and runs
//! are deterministic for a seed.

mod mixed;
mod quorum;
mod raft;
mod transactions;

use std::collections::BTreeMap;

use squall_checker::history::operation::Outcome;
use squall_checker::verdict::Verdict;
use squall_workloads::{Kind, Options as Load, Retry};

use super::{Delay, Judging, Options, SimReport, World, simulate};
use crate::plan::{self, Bind, Plan, Timing, WorkloadPlan};
use crate::systems::SystemPlan;

/// The default fault kinds.
const STORM: [&str; 3] = ["partition", "kill", "pause"];

/// Returns the number of seeds to test: `all` if `SQUALL_LONG` is set, otherwise a fifth of it.
fn seeds(all: u64) -> u64 {
    if std::env::var_os("SQUALL_LONG").is_some() { all } else { all.div_ceil(5) }
}

/// Asserts that `is_found` holds for at least `min_found` of the seeds in `0..n_seeds`.
#[track_caller]
fn assert_found(least: usize, seeds: u64, is_found: impl Fn(u64) -> bool) {
    let found = (0..seeds).filter(|seed| is_found(*seed)).take(least).count();
    assert!(found >= least, "{found} of {seeds}");
}

/// Generates a 10-second plan with 130 operations per second.
fn plan(
    system: SystemPlan,
    bind: Bind,
    kind: Kind,
    retry: Retry,
    faults: &[&str],
    seed: u64,
) -> Plan {
    let options = Load { rate: 130, retry, seed, ..Load::default() };
    Plan::draw(plan::Options {
        seed,
        system,
        workload: WorkloadPlan::of(kind, options),
        bind,
        timing: Timing::of(10_000, 1_000),
        faults: faults.iter().map(ToString::to_string).collect::<Vec<_>>().into(),
        network: None,
        pcap: false,
        topology: None,
        spares: None,
    })
    .expect("every kind finds a place")
}

/// Returns a network so slow that many operations overlap each other and the start of a fault.
fn slow() -> World {
    World {
        peers: Delay { least_ns: 100_000, spread_ns: 10_000_000 },
        lost_per_mille: 20,
        ..World::default()
    }
}

fn run(plan: &Plan) -> SimReport {
    simulate(plan, &Options::default()).unwrap()
}

fn run_in(plan: &Plan, world: World) -> SimReport {
    let options = Options { world, ..Options::default() };
    simulate(plan, &options).unwrap()
}

fn verdict(report: &SimReport) -> Verdict {
    report.judgement.as_ref().unwrap().verdict
}

/// Formats all findings for an assertion message.
fn said(report: &SimReport) -> String {
    let findings = report.judgement.iter().flat_map(|judgement| &judgement.findings);
    let lines = findings.map(|finding| {
        format!(
            "{:?} {}: {} {:?}",
            finding.verdict, finding.rule, finding.message, finding.evidence
        )
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn completed(report: &SimReport) -> usize {
    let operations = report.history.operations.iter();
    operations.filter(|operation| operation.outcome == Outcome::Ok).count()
}

/// Counts the operations by outcome and error kind.
fn outcomes(report: &SimReport) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for operation in &report.history.operations {
        let why = report.history.error_kind(operation).unwrap_or("");
        *counts.entry(format!("{:?} {why}", operation.outcome)).or_insert(0) += 1;
    }
    counts
}
