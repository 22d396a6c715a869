//! Generates the `squall run` arguments for run k of a seed: a random setting, workload, size,
//! fault profile and timing. Only settings under which the system should be correct are generated.

use std::sync::LazyLock;

use anyhow::Result;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use squall_nemeses::FaultMechanism;

use super::pairs::{kinds_to_pair, pairs_for_turn};
use super::settings::draw_settings;
use crate::exit::usage;
use crate::options::plan::{is_cluster_file, plan_from_args};
use crate::plan::schedule::episode::EPISODES;
use crate::plan::{RunPlan, fault_info};
use crate::sandbox::disks;
use crate::seed::generator;
use crate::systems::SystemPlan;

/// Maximum number of attempts at drawing random options that work together. A draw is rejected if,
/// for example, it asks for deletes without a register workload.
const TRIES_MAX: u64 = 100;

/// Number of attempts for which a run keeps the system and the fault pairs of its turn. After that,
/// they are taken to conflict with the user's arguments.
const TRIES_IN_TURN: u64 = 20;

/// Length of the cycle of runs with and without fault pairs. It is a prime, so that every shard gets
/// runs of both kinds.
const ROUNDS_PER_CYCLE: u64 = 7;

/// The flag that gives a run its pairs of fault kinds.
pub(super) const OVERLAP_FLAG: &str = "--overlap=";

/// Percentage of runs under strict disk rules, if a cluster file allows them.
const STRICT_DISK_RULES_PERCENT: u32 = 35;

/// A relative weight and the arguments or fault profile that it selects.
pub(crate) type WeightedChoice = (u32, &'static str);

/// Fault profiles and their relative weights. `skew` and `blackout` are weighted so that clock and
/// power faults occur as often as each fault kind of `storm`, a short run of which has two or three
/// of its five kinds.
const FAULTS: &[WeightedChoice] = &[
    (30, "storm"),
    (15, "swarm"),
    (10, "leader-hunt"),
    (10, "short-terms"),
    (5, "members"),
    (5, "partitions"),
    (5, "minority"),
    (5, "majority"),
    (15, "skew"),
    (15, "blackout"),
    (5, "disk"),
    (5, "links"),
    (10, "crash-points"),
    (20, "combos"),
];

const CLIENTS: &[WeightedChoice] = &[
    (40, ""),
    (20, "--clients 20 --rate 2000"),
    (15, "--clients 5 --rate 500"),
    (15, "--ops-per-key 50"),
    (10, "--operation-timeout 300ms"),
];

/// Choices of client options for simulated runs. Their request rate is low, so that several times
/// as many runs fit in the same time. At a still lower rate, too few operations would precede the
/// first fault for a verdict.
const SIMULATED_CLIENTS: &[WeightedChoice] = &[
    (40, "--rate 200"),
    (20, "--rate 200 --clients 20"),
    (15, "--rate 200 --clients 5"),
    (15, "--rate 200 --ops-per-key 50"),
    (10, "--rate 200 --operation-timeout 300ms"),
];

/// Fault profiles that the simulator supports only partly or not at all.
const UNSIMULATED_PROFILES: &[&str] =
    &["swarm", "blackout", "disk", "links", "crash-points", "combos"];

const QUORUM: &[WeightedChoice] = &[
    (40, ""),
    (10, "--nodes 3"),
    (10, "--n 5"),
    (10, "--versions hlc --version-read"),
    (10, "--versions vector"),
    (10, "--digest-reads --deletes 20"),
    (10, "--anti-entropy-ms 0 --no-hints"),
    (10, "--workload mixed"),
];

const RAFT: &[WeightedChoice] = &[
    (30, ""),
    (15, "--nodes 5"),
    (15, "--snapshot-every 20"),
    (15, "--cas 50"),
    (10, "--read-mode lease"),
    (10, "--workload counter --retry idempotent"),
    (5, "--workload set"),
    (20, "--workload mixed"),
];

const ETCD: &[WeightedChoice] = &[(50, ""), (30, "--cas 50"), (20, "--workload mixed")];

/// Options for a store described by a cluster file, where only the node count can be varied.
const CLUSTER_FILE: &[WeightedChoice] = &[(80, ""), (20, "--nodes 5")];

/// Transactional workloads, for the systems that support them.
const TRANSACTIONS: &[WeightedChoice] = &[
    (35, "--workload list-append"),
    (20, "--workload rw-register"),
    (15, "--workload bank"),
    (15, "--workload long-fork"),
    (15, "--workload write-skew"),
];

/// The transactional workloads that can be checked at any isolation level. Those that need snapshot
/// isolation are left out.
const TRANSACTIONS_OF_ANY_LEVEL: &[WeightedChoice] = &[
    (50, "--workload list-append"),
    (30, "--workload rw-register"),
    (20, "--workload write-skew"),
];

/// Percentage of runs that use a transactional workload, if the system supports one.
const TRANSACTIONS_PERCENT: u32 = 20;

/// Generates the arguments of a campaign's runs from its seed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunGenerator<'a> {
    /// The campaign's seed, which determines every run.
    pub(crate) seed: u64,
    /// The systems to test, by name.
    pub(crate) systems: &'a [String],
    /// User-supplied arguments that are added to every run.
    pub(crate) extra_args: &'a [String],
    /// Whether the runs are for the simulator.
    pub(crate) simulated: bool,
}

/// The choices that follow from a run's number, so that a campaign covers them evenly.
struct RunTurn<'a> {
    system: &'a String,
    /// The pairs of fault kinds that overlap in the run. Without any, a profile is drawn.
    pairs: Vec<String>,
}

impl RunGenerator<'_> {
    /// Returns the `squall run` arguments of run `number`, including its seed.
    ///
    /// # Errors
    /// If no generated run is compatible with the user's arguments.
    pub(crate) fn run_args(&self, number: u64) -> Result<Vec<String>> {
        // Derive the run's seed in the same way as `--runs`.
        let seed = crate::seed::seed_for_run(self.base_seed(), number);
        let extra_args = &draw_settings(self.extra_args, seed);
        RunGenerator { extra_args, ..*self }.args_for_fixed_settings(number, seed)
    }

    fn args_for_fixed_settings(&self, number: u64, seed: u64) -> Result<Vec<String>> {
        let turn = (!self.simulated).then(|| self.turn(number));
        let fitting = (0..TRIES_MAX).find_map(|attempt| {
            let mut rng = generator(seed ^ attempt.rotate_right(8), "fuzz.run");
            let turn = turn.as_ref().filter(|_| attempt < TRIES_IN_TURN);
            let mut args = self.sample_args(&mut rng, seed, turn);
            args.retain(|arg| !is_overridden(arg, self.extra_args));
            args.extend(self.extra_args.iter().cloned());
            let plan = plan_from_args(&args).ok()?;
            if !self.supports_workload(&plan) || !self.has_supported_node_count(&plan) {
                return None;
            }
            if replaces_usual_option(&args[..args.len() - self.extra_args.len()], &plan) {
                return None;
            }
            let is_possible = match self.simulated {
                true => {
                    crate::sim::ensure_plan_can_be_simulated(&plan).is_ok()
                        && has_simulatable_faults(&plan)
                }
                false => is_supported_on_host(&plan),
            };
            is_possible.then_some(args)
        });
        fitting.ok_or_else(|| self.incompatible_args_error(seed))
    }

    /// Returns the system and the fault pairs of real run `number`.
    fn turn(&self, number: u64) -> RunTurn<'_> {
        let n_systems = self.systems.len() as u64;
        let round = number / n_systems;
        // Each round starts with a random system, so that every shard gets all systems.
        let first = generator(self.seed ^ round, "fuzz.round").random_range(0..n_systems);
        let system = &self.systems[((first + number) % n_systems) as usize];
        // The other profiles are tuned to the built-in systems, which therefore get more of them.
        let n_with_pairs = if is_cluster_file(system) { 5 } else { 2 };
        let sets_faults =
            |arg: &String| matches!(arg.split('=').next(), Some("--faults" | "--overlap"));
        if round % ROUNDS_PER_CYCLE >= n_with_pairs || self.extra_args.iter().any(sets_faults) {
            return RunTurn { system, pairs: Vec::new() };
        }
        let args = [&[system.clone(), format!("--faults={EPISODES}")], self.extra_args].concat();
        let turn = round / ROUNDS_PER_CYCLE * n_with_pairs + round % ROUNDS_PER_CYCLE;
        RunTurn { system, pairs: pairs_for_turn(&kinds_to_pair(&args), self.seed, turn) }
    }

    /// Returns whether this generator may use the plan's workload. A transactional workload is
    /// allowed only if the store declares an isolation level or the user passed `--workload`.
    fn supports_workload(&self, plan: &RunPlan) -> bool {
        let is_explicit = || self.extra_args.iter().any(|arg| arg.starts_with("--workload"));
        plan.workload.transaction_workload_kind().is_none()
            || plan.system.isolation_level().is_some()
            || is_explicit()
    }

    /// Returns whether this generator may use the plan's number of nodes. A number that is set in a
    /// cluster file must be kept, unless the user passed `--nodes`.
    fn has_supported_node_count(&self, plan: &RunPlan) -> bool {
        let SystemPlan::ClusterFile(settings) = &plan.system else { return true };
        settings.cluster.usual.nodes.is_none_or(|nodes| nodes == settings.nodes)
            || self.extra_args.iter().any(|arg| arg.starts_with("--nodes"))
    }

    /// Returns the seed from which each run's seed is derived. It differs for simulated and real
    /// runs.
    fn base_seed(&self) -> u64 {
        match self.simulated {
            true => generator(self.seed, "fuzz.simulated").random_range(0..1 << 53),
            false => self.seed,
        }
    }

    fn incompatible_args_error(&self, seed: u64) -> anyhow::Error {
        let generated = self.sample_args(&mut generator(seed, "fuzz.run"), seed, None);
        let args: Vec<String> =
            generated.into_iter().take(2).chain(self.extra_args.iter().cloned()).collect();
        let reason = plan_from_args(&args).err().map_or_else(
            || match self.simulated {
                true => "the options that you specified are not supported by the simulator, or \
                     conflict with the options that the fuzzer generates for each run"
                    .to_owned(),
                false => {
                    "the options that you specified conflict with the options that the fuzzer \
                     generates for each run"
                        .to_owned()
                }
            },
            |error| format!("{error:#}"),
        );
        let message = match self.extra_args.join(" ") {
            extra_args if extra_args.is_empty() => reason,
            extra_args => format!("cannot fuzz with `{extra_args}`: {reason}"),
        };
        usage(message, "see `squall run --help`")
    }

    fn sample_args(
        &self,
        rng: &mut ChaCha8Rng,
        seed: u64,
        turn: Option<&RunTurn<'_>>,
    ) -> Vec<String> {
        let drawn = &self.systems[rng.random_range(0..self.systems.len())];
        let system = turn.map_or(drawn, |turn| turn.system);
        let settings = match system.as_str() {
            "quorum" => QUORUM,
            "raft" => RAFT,
            "etcd" => ETCD,
            _ => CLUSTER_FILE,
        };
        let time_s = if self.simulated { 9..=12 } else { 6..=10 };
        let time_s = rng.random_range(time_s);
        let clients = if self.simulated { SIMULATED_CLIENTS } else { CLIENTS };
        // If the system has no transactions, the plan is rejected and another one is generated.
        let transactions = match system.as_str() {
            "quorum" => None,
            "raft" | "etcd" => Some(TRANSACTIONS),
            _ => Some(TRANSACTIONS_OF_ANY_LEVEL),
        };
        let transactions = transactions.filter(|_| rng.random_range(0..100) < TRANSACTIONS_PERCENT);
        let settings = transactions.unwrap_or(settings);
        let sampled = [pick_weighted(rng, settings), pick_weighted(rng, clients)];
        let profiles = fault_profiles(self.simulated);
        let faults = pick_weighted(rng, &profiles);
        let mut args = vec![system.clone(), format!("--seed={seed}")];
        // A store that declares its recovery time keeps the default duration, which fits its
        // faults.
        let file_plan = is_cluster_file(system).then(|| plan_from_args(&args).ok()).flatten();
        if file_plan.as_ref().is_none_or(|plan| plan.system.settings().recovery_times().is_none()) {
            args.push(format!("--time={time_s}s"));
        }
        match turn.map(|turn| turn.pairs.join(",")).filter(|pairs| !pairs.is_empty()) {
            Some(pairs) => {
                args.extend([format!("--faults={EPISODES}"), format!("{OVERLAP_FLAG}{pairs}")]);
            }
            None => args.push(format!("--faults={faults}")),
        }
        if file_plan.as_ref().is_some_and(allows_strict_disk_rules)
            && rng.random_range(0..100) < STRICT_DISK_RULES_PERCENT
        {
            args.push("--disk-rules=posix-strict".into());
        }
        args.extend(sampled.iter().flat_map(|args| args.split_whitespace()).map(str::to_owned));
        args
    }
}

/// Returns whether a `drawn` argument overrides what the plan's cluster file fixes: the sizes of its
/// roles or its topology, or an option in `[usual]` other than the faults, length, rate and seed.
fn replaces_usual_option(drawn: &[String], plan: &RunPlan) -> bool {
    let SystemPlan::ClusterFile(file) = &plan.system else { return false };
    let is_usual = |field: &str| file.cluster.usual.options.contains_key(field);
    let mut options = drawn.iter().filter_map(|arg| arg.strip_prefix("--")?.split('=').next());
    options.any(|option| match option {
        "seed" | "overlap" => false,
        "nodes" => !file.role_sizes().is_empty() || is_usual("topology") || is_usual(option),
        _ => is_usual(&option.replace('-', "_")),
    })
}

/// Returns whether the plan's cluster file claims to survive power failures, and leaves the disk
/// rules open.
fn allows_strict_disk_rules(plan: &RunPlan) -> bool {
    let SystemPlan::ClusterFile(settings) = &plan.system else { return false };
    settings.cluster.claims_to_survive("power")
        && settings.cluster.extensions().disk_rules.is_none()
}

/// Returns whether this machine can inject disk faults.
pub(super) fn has_simulated_disks() -> bool {
    static HAS_DISKS: LazyLock<bool> = LazyLock::new(|| disks::unavailable_reason().is_none());
    *HAS_DISKS
}

/// Returns whether this machine can inject any of the plan's faults; true if the plan has none.
/// Only disk faults need checking, because unsupported clock faults are never put into a plan.
fn is_supported_on_host(plan: &RunPlan) -> bool {
    let is_disk_fault =
        |kind: &&str| fault_info(kind).is_ok_and(|info| info.mechanism == FaultMechanism::Disks);
    let kinds = plan.fault_kinds();
    kinds.is_empty() || has_simulated_disks() || !kinds.iter().all(is_disk_fault)
}

/// Returns whether the plan is worth simulating: either it has no faults, or the simulator supports
/// at least one of them.
///
/// A plan that crashes nodes at chosen disk operations is never worth it. The simulator would skip
/// the crashes and perform only the plan's membership changes.
fn has_simulatable_faults(plan: &RunPlan) -> bool {
    let (kinds, refused) = (plan.fault_kinds(), crate::sim::unsupported_faults(plan));
    let is_supported = |kind: &&str| !refused.contains_key(*kind);
    kinds.is_empty() || (kinds.iter().any(is_supported) && !plan.has_crash_points())
}

/// Returns the fault profiles to choose from, with their weights.
pub(crate) fn fault_profiles(simulated: bool) -> Vec<WeightedChoice> {
    let fits =
        |(_, profile): &&WeightedChoice| !simulated || !UNSIMULATED_PROFILES.contains(profile);
    FAULTS.iter().filter(fits).copied().collect()
}

/// Returns whether `extra_args` sets the same flag as the generated argument `arg`, which has the
/// form `--flag=value`. Other conflicts are resolved by generating a different run.
fn is_overridden(arg: &str, extra_args: &[String]) -> bool {
    let flag = arg.split_once('=').map(|(flag, _)| flag);
    flag.is_some_and(|flag| {
        extra_args.iter().any(|user_arg| user_arg.split('=').next() == Some(flag))
    })
}

fn pick_weighted(rng: &mut ChaCha8Rng, choices: &[WeightedChoice]) -> &'static str {
    let mut left = rng.random_range(0..choices.iter().map(|(weight, _)| weight).sum::<u32>());
    for (weight, args) in choices {
        match left.checked_sub(*weight) {
            Some(rest) => left = rest,
            None => return args,
        }
    }
    unreachable!("the sample is below the sum of the weights")
}

#[cfg(test)]
mod tests;
