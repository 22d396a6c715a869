//! Generates the `squall run` arguments for run k of a seed: a random setting, workload, size,
//! fault profile and timing. Only settings under which the system should be correct are generated.

use std::sync::LazyLock;

use anyhow::Result;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use squall_nemeses::{Capability, FaultMechanism};

use super::focus::draw_focus;
use super::pairs::{kinds_to_pair, pairs_for_turn, rare_pair_for_turn};
use super::run_kinds::RunKind;
use super::settings::draw_settings;
use crate::host::sandbox::availability;
use crate::host::sandbox::disks;
use crate::plan::options::plan::{DurabilityRulesArg, Planner, is_cluster_file};
use crate::plan::options::run_options::RunOptions;
use crate::plan::schedule::episode::EPISODES;
use crate::plan::{RunPlan, SPARES_DEFAULT, fault_info};
use crate::support::exit::usage;
use crate::support::seed::generator;
use crate::support::server_url::WireProtocol;

/// Maximum number of attempts at drawing random options that work together. A draw is rejected if,
/// for example, it asks for deletes without a register workload.
const TRIES_MAX: u64 = 100;

/// Number of attempts for which a run keeps the kind of its turn. After that, the store or the user's
/// arguments are taken to rule it out, and the run tries episodes as often.
const TRIES_IN_TURN: u64 = 20;

/// Length of a built-in system's cycle of runs with and without fault pairs. It is a prime, so that
/// every shard gets runs of both kinds.
const TURNS_PER_CYCLE: u64 = 7;

/// The runs in that cycle that have pairs. The others draw a profile that is tuned to these systems.
const TURNS_WITH_PAIRS: u64 = 2;

/// Percentage of runs under strict disk rules, if a cluster file allows them.
const STRICT_DISK_RULES_PERCENT: u32 = 35;

/// A relative weight and the arguments or fault profile that it selects.
pub(crate) type WeightedChoice = (u32, &'static str);

/// Fault profiles for built-in systems, and their relative weights. `skew` and `blackout` are weighted so that clock and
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
    /// `None` if a profile is drawn, or the user has chosen the faults.
    kind: Option<RunKind>,
    /// The pairs of fault kinds that overlap in a run of episodes.
    pairs: Vec<String>,
}

impl RunGenerator<'_> {
    /// Returns the `squall run` arguments of run `number`, including its seed.
    ///
    /// # Errors
    /// If no generated run is compatible with the user's arguments.
    pub(crate) fn run_args(&self, number: u64) -> Result<Vec<String>> {
        // Derive the run's seed in the same way as `--runs`.
        let seed = crate::support::seed::seed_for_run(self.base_seed(), number);
        let mut turn = (!self.simulated).then(|| self.turn(number, seed, false));
        let fitting = (0..TRIES_MAX).find_map(|attempt| {
            let mut rng = generator(seed ^ attempt.rotate_right(8), "fuzz.run");
            if attempt == TRIES_IN_TURN {
                turn = turn.as_ref().map(|_| self.turn(number, seed, true));
            }
            let turn = if attempt < 2 * TRIES_IN_TURN { turn.as_ref() } else { None };
            let drawn = &self.systems[rng.random_range(0..self.systems.len())];
            let given = self.given_options(turn.map_or(drawn, |turn| turn.system), seed).ok()?;
            let options = self.draw_options(&mut rng, &given, seed, turn)?;
            let plan = if self.simulated { options.to_simulated_plan() } else { options.to_plan() }
                .ok()?;
            // Transactions are drawn only for a store that declares an isolation level.
            let is_checkable = plan.workload.transaction_workload_kind().is_none()
                || plan.system.spec().isolation_level.is_some()
                || options.test.workload == given.test.workload;
            let is_possible = match self.simulated {
                true => {
                    crate::run::sim::ensure_plan_can_be_simulated(&plan).is_ok()
                        && has_simulatable_faults(&plan)
                }
                false => is_supported_on_host(&plan),
            };
            // Naming a fault injects it even if the store disclaims it.
            let is_tolerated =
                turn.is_none_or(|turn| turn.kind.is_none_or(|it| it.is_tolerated_in(&plan)));
            (is_checkable && is_possible && is_tolerated).then(|| options.to_args())
        });
        fitting.ok_or_else(|| self.incompatible_args_error(seed))
    }

    /// Returns the user's options for a run of `system`, with one value for each setting.
    pub(super) fn given_options(&self, system: &String, seed: u64) -> Result<RunOptions> {
        let args: Vec<&String> = [system].into_iter().chain(self.extra_args).collect();
        let mut given = RunOptions::parse_for_job(&args)?;
        given.test.set = draw_settings(&given.test.set, seed);
        Ok(given)
    }

    /// Returns the system and the kind of real run `number`. With `is_fallback`, the kind is episodes.
    fn turn(&self, number: u64, seed: u64, is_fallback: bool) -> RunTurn<'_> {
        let n_systems = self.systems.len() as u64;
        let turn = number / n_systems;
        // Each turn starts with a random system, so that every shard gets all systems.
        let first = generator(self.seed ^ turn, "fuzz.round").random_range(0..n_systems);
        let system = &self.systems[((first + number) % n_systems) as usize];
        let mut given = self.given_options(system, seed).unwrap_or_default();
        let cycle = turn / TURNS_PER_CYCLE;
        let place = turn % TURNS_PER_CYCLE;
        let (kind, n_earlier) = match is_cluster_file(system) {
            _ if given.test.named_faults().is_some() => (None, 0),
            true if is_fallback => (Some(RunKind::Episodes), turn),
            true => {
                let (kind, n_earlier) = RunKind::in_turn(turn);
                (Some(kind), n_earlier)
            }
            false if place >= TURNS_WITH_PAIRS || is_fallback => (None, 0),
            false => (Some(RunKind::Episodes), cycle * TURNS_WITH_PAIRS + place),
        };
        if kind != Some(RunKind::Episodes) {
            return RunTurn { system, kind, pairs: Vec::new() };
        }
        given.test.faults = Some(EPISODES.into());
        let mut pairs = pairs_for_turn(&kinds_to_pair(&given), self.seed, n_earlier);
        // A built-in system gets the other kinds from its profiles.
        if is_cluster_file(system) && n_earlier > 0 {
            pairs.extend(rare_pair_for_turn(&given, self.seed, n_earlier));
        }
        RunTurn { system, kind, pairs }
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
        let plan = |system| self.given_options(system, seed)?.to_plan();
        let reason = self.systems.iter().find_map(|system| plan(system).err()).map_or_else(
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
        usage(message, "see `squall run --help-all`")
    }

    /// Adds random options to `given`. The seed, the faults, the duration and the rate replace those
    /// of `[usual]`. Returns `None` if the drawn store options would replace any that are fixed.
    fn draw_options(
        &self,
        rng: &mut ChaCha8Rng,
        given: &RunOptions,
        seed: u64,
        turn: Option<&RunTurn<'_>>,
    ) -> Option<RunOptions> {
        let system = given.test.system_name();
        let file = is_cluster_file(system).then(|| given.planner()).transpose().ok()?;
        // Others depend on a running cluster, so its file and the user choose all but the seed.
        if file.as_ref().is_some_and(|it| it.store.spec().is_existing_cluster) {
            let mut options = given.clone();
            options.test.seed.get_or_insert(seed);
            return Some(options);
        }
        let settings = match system {
            "quorum" => QUORUM,
            "raft" => RAFT,
            "etcd" => ETCD,
            _ => CLUSTER_FILE,
        };
        let has_client = file.as_ref().is_none_or(|it| it.store.has_client());
        let time_s = if self.simulated { 9..=12 } else { 6..=10 };
        let time_s: u32 = rng.random_range(time_s);
        let clients = if self.simulated { SIMULATED_CLIENTS } else { CLIENTS };
        // If the system has no transactions, the plan is rejected and another one is generated.
        let transactions = match system {
            "quorum" => None,
            "raft" | "etcd" => Some(TRANSACTIONS),
            _ if !has_client || file.as_ref().is_some_and(may_lack_transactions) => None,
            _ => Some(TRANSACTIONS_OF_ANY_LEVEL),
        };
        let transactions = transactions.filter(|_| rng.random_range(0..100) < TRANSACTIONS_PERCENT);
        let settings = transactions.unwrap_or(settings);
        let choices = [pick_weighted(rng, settings), pick_weighted(rng, clients)];
        let choices = [choices[0], if has_client { choices[1] } else { "" }];
        let [store, clients] = choices.map(|it| RunOptions::from_line(it).expect("valid options"));
        let faults = pick_weighted(rng, &fault_profiles(self.simulated));
        let usual = file.as_ref().map(|it| it.usual.clone()).unwrap_or_default();
        let has_fixed_size = file.as_ref().and_then(Planner::fixed_node_count).is_some();
        if store.without(given).without(&usual) != store
            || (has_fixed_size && !store.test.nodes.is_empty())
        {
            return None;
        }
        let mut drawn = store.or(&clients.without(&usual));
        if file.is_some()
            && transactions.is_none()
            && turn.is_some_and(|it| it.kind != Some(RunKind::Rounds))
            && let Some(focus) = draw_focus(given, seed)
        {
            drawn = focus.or(&drawn);
        }
        let test = &mut drawn.test;
        (test.seed, test.rate) = (Some(seed), clients.test.rate);
        // A store that declares its recovery time or changes its members keeps the default duration.
        let is_slow = file.as_ref().is_some_and(|it| {
            it.store.spec().recovery_times.is_some()
                || it.store.capabilities().contains(&Capability::Membership)
        });
        let kind = turn.and_then(|turn| turn.kind);
        test.time =
            (!is_slow && kind != Some(RunKind::Rounds)).then_some(u64::from(time_s) * 1_000);
        test.overlap = turn.map(|turn| turn.pairs.clone()).unwrap_or_default();
        test.faults = Some(faults.into());
        let needs_spares =
            |pair: &String| pair.split('+').any(|it| ["grow", "replace"].contains(&it));
        test.spares = test.overlap.iter().any(needs_spares).then_some(SPARES_DEFAULT);
        if file.as_ref().is_some_and(allows_strict_disk_rules)
            && rng.random_range(0..100) < STRICT_DISK_RULES_PERCENT
        {
            test.disk_rules = Some(DurabilityRulesArg::PosixStrict);
        }
        let mut of_kind = kind.map(RunKind::options).unwrap_or_default();
        // The rate and the mix that the file sets come first.
        if matches!(kind, Some(RunKind::Flood | RunKind::Rounds)) {
            of_kind.test.rate = usual.test.rate.or(of_kind.test.rate);
            of_kind.test.reads = usual.test.reads.or(of_kind.test.reads);
        }
        Some(given.or(&of_kind.or(&drawn)))
    }
}

/// Returns whether the store may be a Redis server without `MULTI`. A default run tests its
/// transactions if it has them, whereas a run with one workload would fail.
fn may_lack_transactions(planner: &Planner) -> bool {
    planner.store.spec().protocol == Some(WireProtocol::Redis)
}

/// Returns whether a cluster file claims to survive power failures, and leaves the disk rules open.
fn allows_strict_disk_rules(planner: &Planner) -> bool {
    planner.store.spec().claims_any_disk_rules && planner.disk_rules.is_none()
}

/// Returns whether this machine can inject disk faults.
pub(crate) fn has_simulated_disks() -> bool {
    static HAS_DISKS: LazyLock<bool> = LazyLock::new(|| disks::unavailable_reason().is_none());
    *HAS_DISKS
}

/// Returns whether this machine can inject any of the plan's faults; true if the plan has none.
fn is_supported_on_host(plan: &RunPlan) -> bool {
    if !plan.system.spec().is_existing_cluster && availability::is_unconfined() {
        return is_supported_without_sandbox(plan);
    }
    let is_disk_fault =
        |kind: &&str| fault_info(kind).is_ok_and(|info| info.mechanism == FaultMechanism::Disks);
    let kinds = plan.fault_kinds();
    kinds.is_empty() || has_simulated_disks() || !kinds.iter().all(is_disk_fault)
}

fn is_supported_without_sandbox(plan: &RunPlan) -> bool {
    let lacking = plan.faults_that_need_sandbox();
    let has_fault_left = plan.fault_kinds().iter().any(|kind| !lacking.contains_key(*kind));
    plan.why_sandbox_is_needed().is_none() && (lacking.is_empty() || has_fault_left)
}

/// Returns whether the plan is worth simulating: either it has no faults, or the simulator supports
/// at least one of them.
///
/// A plan that crashes nodes at chosen disk operations is never worth it. The simulator would skip
/// the crashes and perform only the plan's membership changes.
fn has_simulatable_faults(plan: &RunPlan) -> bool {
    let (kinds, refused) = (plan.fault_kinds(), crate::run::sim::unsupported_faults(plan));
    let is_supported = |kind: &&str| !refused.contains_key(*kind);
    kinds.is_empty() || (kinds.iter().any(is_supported) && !plan.has_crash_points())
}

/// Returns the fault profiles to choose from, with their weights.
pub(crate) fn fault_profiles(simulated: bool) -> Vec<WeightedChoice> {
    let fits =
        |(_, profile): &&WeightedChoice| !simulated || !UNSIMULATED_PROFILES.contains(profile);
    FAULTS.iter().filter(fits).copied().collect()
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
