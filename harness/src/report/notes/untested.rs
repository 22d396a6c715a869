//! Finds the workloads, operations and faults that a valid run of a cluster file did not test,
//! although the store may support them. A verdict covers only what was tested.

use serde_json::Value;
use squall_checker::verdict::Verdict;
use squall_workloads::TransactionWorkloadKind;

use crate::command_line::{SquallCommand, TypedArguments};
use crate::parse::duration::{format_time_ms, parse_time_ms};
use crate::plan::schedule::episode::EPISODES;
use crate::plan::schedule::{self, ScheduleRecipe};
use crate::plan::{RunTiming, RunWorkload};
use crate::report::Report;
use crate::report::rerun::ClusterFileRun;
use crate::report::stats::FaultStats;
use crate::results::RunDirectory;
use crate::results::fault_family::{
    CLOCK_FAULTS, NODE_CRASHES, PARTITIONS, POWER_FAILURES, families_of,
};
use crate::systems::cluster_file::{
    CONCURRENT_KILLS, ClusterFile, ClusterFileDuration, ClusterFileSettings, OptionalOperation,
};
use crate::systems::{SystemPlan, SystemSettings};

/// The options that choose a run's faults.
const FAULT_OPTIONS: [&str; 5] =
    ["--faults", "--overlap", "--fault-every", "--fault-for", "--fault-intensity"];

/// The options that do not apply to a transactional workload.
const REGISTER_OPTIONS: [&str; 4] = ["--cas", "--deletes", "--retry", "--feeds"];

/// The fault kinds that a store must survive unless its file disclaims them.
const DEFAULT_CLAIMS: [&str; 2] = ["partition", "kill"];

/// The features that a run did not test, and how to test them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::report) struct UntestedFeatures {
    /// Comma-separated names, such as `power failures, transactions`.
    pub(in crate::report) names: String,
    /// A command that tests some of the features. It tests only what the cluster file declares.
    pub(in crate::report) command: SquallCommand,
    /// What to add to the cluster file or the command line to test the others, as a clause.
    pub(in crate::report) advice: Option<String>,
    /// Whether the command tests nothing new until the advice is followed.
    needs_advice: bool,
}

impl UntestedFeatures {
    /// Returns the names, the command and the advice, in the order in which the user acts on them.
    pub(in crate::report) fn to_sentence(&self) -> String {
        let UntestedFeatures { names, command, .. } = self;
        match &self.advice {
            Some(advice) if self.needs_advice => format!("{names}; {advice}, and run `{command}`"),
            Some(advice) => format!("{names}; try `{command}`; {advice}"),
            None => format!("{names}; try `{command}`"),
        }
    }
}

/// Returns what a run did not test, or `None` if there is nothing. This applies only to runs with a
/// valid verdict, of a cluster file that still exists; any other run gives `None`.
pub(in crate::report) fn find_untested(
    report: &Report,
    run_dir: Option<&RunDirectory>,
) -> Option<UntestedFeatures> {
    let header = report.header.as_ref().filter(|_| report.judgement.verdict == Verdict::Valid)?;
    let run = ClusterFileRun::from_header(header, run_dir)?;
    let file = &run.settings.cluster;
    let faults = untested_faults(&run.settings, &report.numbers.faults);
    let operations = untested_operations(&run.settings, &run.workload);
    let transactions = untested_transactions(&run.settings, &run.workload);

    let mut names: Vec<&str> = faults.iter().map(|(name, _)| *name).collect();
    names.extend(operations.iter().map(|operation| match operation {
        OptionalOperation::Cas => "compare-and-set",
        OptionalOperation::Delete => "deletes",
    }));
    names.extend(transactions.map(|_| "transactions"));
    if names.is_empty() {
        return None;
    }

    let mut additions = proposed_fields(&run.settings, &faults, &operations);
    let is_claimed = |kind: &&str| DEFAULT_CLAIMS.contains(kind) || file.claims_to_survive(kind);
    let kinds: Vec<&str> = faults.iter().map(|(_, kind)| *kind).filter(is_claimed).collect();
    let self_test = run.self_test_command().filter(|_| file.client.is_some());
    let (command, needs_advice) = if !kinds.is_empty() {
        additions.extend(transactions.map(|name| format!("the option `--workload {name}`")));
        (run.run_command(&options_for_faults(&run, &kinds)), false)
    } else if let Some(name) = transactions {
        let options = run.options.clone().without(&REGISTER_OPTIONS).with("--workload", name);
        (run.run_command(&options), false)
    } else if let Some(self_test) = self_test.filter(|_| !operations.is_empty()) {
        // The self-test finds out which operations the client implements.
        (self_test, false)
    } else {
        (run.run_command(&options_for_new_claims(&run, !faults.is_empty())), true)
    };
    let advice = (!additions.is_empty())
        .then(|| format!("as far as the store supports them, add {}", additions.join(", ")));
    Some(UntestedFeatures { names: names.join(", "), command, advice, needs_advice })
}

/// Returns the run's options with the faults `kinds`, and with enough time for all of them.
fn options_for_faults(run: &ClusterFileRun, kinds: &[&str]) -> TypedArguments {
    /// Whether the faults fit can depend on the seed.
    const SEEDS: u64 = 20;
    const DOUBLINGS_MAX: u32 = 8;
    let options = run.options.clone().without(&FAULT_OPTIONS).with("--faults", kinds.join(","));
    let time_ms = |name| options.value(name).and_then(|time| parse_time_ms(time).ok());
    let usual_ms = run.settings.cluster.usual.time.map(ClusterFileDuration::as_ms);
    let chosen_ms = time_ms("--time").or(usual_ms);
    if chosen_ms.is_none() && run.settings.recovery_times().is_some() {
        return options; // The default length grows with the faults.
    }
    let chosen_ms = chosen_ms.unwrap_or_else(|| RunTiming::default().total_ms());
    let system = SystemPlan::ClusterFile(Box::new(run.settings.clone()));
    let recipe = ScheduleRecipe::from(kinds.iter().map(ToString::to_string).collect::<Vec<_>>());
    let fits = |total_ms: &u64| {
        let timing = RunTiming::from_total(*total_ms, RunTiming::default().operation_timeout_ms);
        (0..SEEDS).all(|seed| schedule::generate(seed, (&system, None), &timing, &recipe).is_ok())
    };
    match (0..DOUBLINGS_MAX).map(|times| chosen_ms.saturating_mul(1 << times)).find(fits) {
        Some(total_ms) if total_ms == chosen_ms => options,
        Some(total_ms) => options.with("--time", format_time_ms(total_ms)),
        None => options.without(&["--time"]),
    }
}

/// Returns the run's options without those that would keep a run from using new entries of
/// `operations` and, if `adds_faults`, of `survives`.
fn options_for_new_claims(run: &ClusterFileRun, adds_faults: bool) -> TypedArguments {
    let mut options = run.options.clone().without(&["--cas", "--deletes"]);
    let ClusterFile { usual, promises, .. } = &run.settings.cluster;
    let is_default = usual.workload.is_none() && *promises == Default::default();
    if is_default && options.value("--workload") == Some("register") {
        options = options.without(&["--workload"]);
    }
    match (adds_faults, &usual.faults) {
        (false, _) => options,
        (true, None) => options.without(&FAULT_OPTIONS),
        (true, Some(_)) => options.without(&FAULT_OPTIONS).with("--faults", EPISODES),
    }
}

/// Returns a transactional workload for which the cluster file promises an isolation level, unless
/// the run had transactions.
fn untested_transactions(
    settings: &ClusterFileSettings,
    workload: &RunWorkload,
) -> Option<&'static str> {
    let parts = workload.component_workloads();
    let mut kinds = parts.iter().filter_map(|part| part.transaction_workload_kind());
    if kinds.any(|kind| !kind.is_single_op()) || settings.check_transaction_support().is_err() {
        return None;
    }
    let kinds = squall_workloads::TRANSACTION_WORKLOADS.iter().map(|info| info.name);
    kinds
        .filter(|name| {
            TransactionWorkloadKind::from_name(name)
                .is_some_and(|it| !it.is_single_op() && it != TransactionWorkloadKind::Sql)
        })
        .find(|name| settings.isolation_level_for(name).is_some())
}

/// Returns the common faults that never took effect and are not disclaimed, as `(display name,
/// fault kind or entry of survives)`.
fn untested_faults(
    settings: &ClusterFileSettings,
    faults: &[FaultStats],
) -> Vec<(&'static str, &'static str)> {
    let file = &settings.cluster;
    let effective = || faults.iter().filter(|fault| fault.bit);
    let is_untested = |family: &str, kind: &str| {
        !effective().any(|fault| families_of(&fault.kind).contains(&family))
            && !file.is_disclaimed(kind)
    };
    let stops_majority = |fault: &FaultStats| {
        let down = fault.resolved.as_ref().and_then(|it| it.pointer("/resolved/state/down"));
        down.and_then(Value::as_array).is_some_and(|down| down.len() * 2 > settings.nodes as usize)
    };
    let lacks_concurrent_kills = settings.nodes > 1
        && !effective().any(stops_majority)
        && !file.claims_to_survive(CONCURRENT_KILLS)
        && !file.is_disclaimed("kill");
    // Clock faults are implemented for x86-64 only.
    let lacks_clock_faults = cfg!(target_arch = "x86_64")
        && is_untested(CLOCK_FAULTS, "clock")
        && !file.claims_to_survive("clock");
    let all = [
        (PARTITIONS, "partition", settings.nodes > 1 && is_untested(PARTITIONS, "partition")),
        (NODE_CRASHES, "kill", is_untested(NODE_CRASHES, "kill")),
        (POWER_FAILURES, "power", is_untested(POWER_FAILURES, "power")),
        (CLOCK_FAULTS, "clock", lacks_clock_faults),
        ("concurrent kills", CONCURRENT_KILLS, lacks_concurrent_kills),
    ];
    let is_possible = |kind| !file.describes_existing_cluster() || file.has_host_fault(kind);
    all.into_iter()
        .filter(|(_, kind, is_missing)| *is_missing && is_possible(kind))
        .map(|it| (it.0, it.1))
        .collect()
}

/// Returns the operations that the cluster file does not declare and the run did not send. There
/// are none if the run had no registers, which the client may not implement at all.
fn untested_operations(
    settings: &ClusterFileSettings,
    workload: &RunWorkload,
) -> Vec<OptionalOperation> {
    let mut registers = workload.component_workloads();
    registers.retain(|part| matches!(part, RunWorkload::Register(_)));
    let declared = settings.cluster.declared_operations();
    let is_untested = |operation: &OptionalOperation| {
        !registers.is_empty()
            && !declared.contains(operation)
            && !registers.iter().any(|part| operation.is_used_by(part.options()))
    };
    OptionalOperation::ALL.into_iter().filter(is_untested).collect()
}

/// Returns the cluster file fields with which default runs test `faults` and `operations`.
fn proposed_fields(
    settings: &ClusterFileSettings,
    faults: &[(&str, &str)],
    operations: &[OptionalOperation],
) -> Vec<String> {
    let (file, mut fields) = (&settings.cluster, Vec::new());
    let mut claims: Vec<&str> = faults.iter().map(|(_, kind)| *kind).collect();
    // A power failure implies concurrent kills.
    let kills = if claims.contains(&"power") { "power" } else { CONCURRENT_KILLS };
    claims.retain(|kind| [kills, "clock"].contains(kind) && !file.claims_to_survive(kind));
    if !claims.is_empty() {
        fields.push(extend_list("survives", !file.extensions().survives.is_empty(), &claims));
    }
    if let Some(table) = file.request_transport().map(|it| it.name()) {
        fields.extend(operations.iter().map(|operation| format!("`{table}.{}`", operation.name())));
    } else if !operations.is_empty() {
        let names = Vec::from_iter(operations.iter().map(|it| it.name()));
        fields.push(extend_list("operations", !file.extensions().operations.is_empty(), &names));
    }
    fields
}

/// Says what to add to a file so that its list `field` has `entries`.
fn extend_list(field: &str, exists: bool, entries: &[&str]) -> String {
    match exists {
        true => format!("`{}` to `{field}`", format!("{entries:?}").trim_matches(['[', ']'])),
        false => format!("`{field} = {entries:?}`"),
    }
}

#[cfg(test)]
mod tests;
