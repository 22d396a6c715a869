//! Generates the `squall run` arguments for run k of a seed: a random setting, workload, size,
//! fault profile and timing. Only settings under which the system should be correct are generated.

use std::sync::LazyLock;

use anyhow::Result;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use squall_nemeses::Mechanism;

use crate::exit::usage;
use crate::options::plan::{is_cluster_file, of_words};
use crate::plan::{Plan, fault_info};
use crate::sandbox::disks;
use crate::seed::generator;
use crate::systems::SystemPlan;

/// Maximum attempts to generate a compatible combination of options. For example, deletes need a
/// register workload.
const TRIES_MAX: u64 = 100;

/// A relative weight and the arguments or fault profile that it selects.
pub(crate) type Choice = (u32, &'static str);

/// Weights of the fault profiles. A short `storm` run has two or three of its five fault kinds, so
/// these weights make clock and power faults as frequent as each of those.
const FAULTS: &[Choice] = &[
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

const CLIENTS: &[Choice] = &[
    (40, ""),
    (20, "--clients 20 --rate 2000"),
    (15, "--clients 5 --rate 500"),
    (15, "--ops-per-key 50"),
    (10, "--operation-timeout 300ms"),
];

/// Client options for simulated runs. The lower rate allows several times as many runs; with even
/// less, a run would have too few operations before its first fault for a verdict.
const SIMULATED_CLIENTS: &[Choice] = &[
    (40, "--rate 200"),
    (20, "--rate 200 --clients 20"),
    (15, "--rate 200 --clients 5"),
    (15, "--rate 200 --ops-per-key 50"),
    (10, "--rate 200 --operation-timeout 300ms"),
];

/// Fault profiles that the simulator supports only partly or not at all.
const REAL_ONLY: &[&str] = &["swarm", "blackout", "disk", "links", "crash-points", "combos"];

const QUORUM: &[Choice] = &[
    (40, ""),
    (10, "--nodes 3"),
    (10, "--n 5"),
    (10, "--versions hlc --version-read"),
    (10, "--versions vector"),
    (10, "--digest-reads --deletes 20"),
    (10, "--anti-entropy-ms 0 --no-hints"),
    (10, "--workload mixed"),
];

const RAFT: &[Choice] = &[
    (30, ""),
    (15, "--nodes 5"),
    (15, "--snapshot-every 20"),
    (15, "--cas 50"),
    (10, "--read-mode lease"),
    (10, "--workload counter --retry idempotent"),
    (5, "--workload set"),
    (20, "--workload mixed"),
];

const ETCD: &[Choice] = &[(50, ""), (30, "--cas 50"), (20, "--workload mixed")];

/// Options for a store described by a cluster file, where only the node count can be varied.
const CLUSTER_FILE: &[Choice] = &[(80, ""), (20, "--nodes 5")];

/// Transactional workloads, for the systems that support them.
const TRANSACTIONS: &[Choice] = &[
    (35, "--workload list-append"),
    (20, "--workload rw-register"),
    (15, "--workload bank"),
    (15, "--workload long-fork"),
    (15, "--workload write-skew"),
];

/// Transactional workloads that can be checked at any isolation level. The others need snapshot
/// isolation.
const TRANSACTIONS_OF_ANY_LEVEL: &[Choice] = &[
    (50, "--workload list-append"),
    (30, "--workload rw-register"),
    (20, "--workload write-skew"),
];

/// Percentage of runs that use a transactional workload, if the system supports one.
const TRANSACTIONS_PERCENT: u32 = 20;

/// Generates the arguments of a campaign's runs from its seed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Source<'a> {
    /// The campaign's seed, which determines every run.
    pub(crate) seed: u64,
    /// The systems to test, by name.
    pub(crate) systems: &'a [String],
    /// User-supplied arguments that are added to every run.
    pub(crate) with: &'a [String],
    /// Whether the runs are for the simulator.
    pub(crate) simulated: bool,
}

impl Source<'_> {
    /// Returns the `squall run` arguments of run `number`, including its seed.
    ///
    /// # Errors
    /// If no generated run is compatible with the user's arguments.
    pub(crate) fn words(&self, number: u64) -> Result<Vec<String>> {
        // Derive the run's seed in the same way as `--runs`.
        let seed = crate::seed::derived_seed(self.first_seed(), number);
        let fitting = (0..TRIES_MAX).find_map(|attempt| {
            let mut rng = generator(seed ^ attempt.rotate_right(8), "fuzz.run");
            let mut words = self.draw(&mut rng, seed);
            words.retain(|word| !is_said(word, self.with));
            words.extend(self.with.iter().cloned());
            let plan = of_words(&words).ok()?;
            if !self.is_promised(&plan) || !self.has_its_size(&plan) {
                return None;
            }
            let is_possible = match self.simulated {
                true => crate::sim::check(&plan).is_ok() && has_simulated_faults(&plan),
                false => is_possible_here(&plan),
            };
            is_possible.then_some(words)
        });
        fitting.ok_or_else(|| self.refusal(seed))
    }

    /// Returns whether the plan's workload can be checked. Transactions need a store that declares
    /// an isolation level, or an explicit `--workload` from the user.
    fn is_promised(&self, plan: &Plan) -> bool {
        let is_said = || self.with.iter().any(|word| word.starts_with("--workload"));
        plan.workload.transactions().is_none() || plan.system.promises().is_some() || is_said()
    }

    /// Returns false if the plan overrides a cluster file's node count without the user asking for
    /// it.
    fn has_its_size(&self, plan: &Plan) -> bool {
        let SystemPlan::ClusterFile(settings) = &plan.system else { return true };
        settings.cluster.usual.nodes.is_none_or(|nodes| nodes == settings.nodes)
            || self.with.iter().any(|word| word.starts_with("--nodes"))
    }

    /// Returns the seed from which run seeds are derived. Simulated runs use a separate one.
    fn first_seed(&self) -> u64 {
        match self.simulated {
            true => generator(self.seed, "fuzz.simulated").random_range(0..1 << 53),
            false => self.seed,
        }
    }

    fn refusal(&self, seed: u64) -> anyhow::Error {
        let asked = self.draw(&mut generator(seed, "fuzz.run"), seed);
        let words: Vec<String> =
            asked.into_iter().take(2).chain(self.with.iter().cloned()).collect();
        let why = of_words(&words).err().map_or_else(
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
        let said = match self.with.join(" ") {
            with if with.is_empty() => why,
            with => format!("cannot fuzz with `{with}`: {why}"),
        };
        usage(said, "see `squall run --help`")
    }

    fn draw(&self, rng: &mut ChaCha8Rng, seed: u64) -> Vec<String> {
        let system = &self.systems[rng.random_range(0..self.systems.len())];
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
        let drawn = [pick(rng, settings), pick(rng, clients)];
        let storms = storms(self.simulated);
        let faults = pick(rng, &storms);
        let mut words = vec![system.clone(), format!("--seed={seed}")];
        // A store that declares its recovery time keeps the default duration, which fits its
        // faults.
        let has_times = |plan: Plan| plan.system.settings().rhythm().is_some();
        if !(is_cluster_file(system) && of_words(&words).is_ok_and(has_times)) {
            words.push(format!("--time={time_s}s"));
        }
        words.push(format!("--faults={}", faults));
        words.extend(drawn.iter().flat_map(|words| words.split_whitespace()).map(str::to_owned));
        words
    }
}

/// Returns false if the plan has only disk faults and this machine cannot inject them. Unsupported
/// clock faults never appear in a plan.
fn is_possible_here(plan: &Plan) -> bool {
    static HAS_DISKS: LazyLock<bool> = LazyLock::new(|| disks::refusal().is_none());
    let is_of_disks =
        |kind: &&str| fault_info(kind).is_ok_and(|info| info.mechanism == Mechanism::Disks);
    let kinds = plan.kinds();
    kinds.is_empty() || *HAS_DISKS || !kinds.iter().all(is_of_disks)
}

/// Returns whether the plan has no faults or the simulator supports some of them. Plans with crash
/// points are rejected, because only their membership changes would be simulated.
fn has_simulated_faults(plan: &Plan) -> bool {
    let (kinds, refused) = (plan.kinds(), crate::sim::refusals(plan));
    let is_played = |kind: &&str| !refused.contains_key(*kind);
    kinds.is_empty() || (kinds.iter().any(is_played) && !plan.has_crash_points())
}

/// Returns the fault profiles to choose from, with their weights.
pub(crate) fn storms(simulated: bool) -> Vec<Choice> {
    let fits = |(_, storm): &&Choice| !simulated || !REAL_ONLY.contains(storm);
    FAULTS.iter().filter(fits).copied().collect()
}

/// Returns whether the user's arguments override the generated `--flag=value`, such as `--faults`
/// or `--time`. Other conflicts are resolved by generating another run.
fn is_said(word: &str, with: &[String]) -> bool {
    let flag = word.split_once('=').map(|(flag, _)| flag);
    flag.is_some_and(|flag| with.iter().any(|said| said.split('=').next() == Some(flag)))
}

fn pick(rng: &mut ChaCha8Rng, choices: &[Choice]) -> &'static str {
    let mut left = rng.random_range(0..choices.iter().map(|(weight, _)| weight).sum::<u32>());
    for (weight, words) in choices {
        match left.checked_sub(*weight) {
            Some(rest) => left = rest,
            None => return words,
        }
    }
    unreachable!("the weights were summed up")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn source<'a>(seed: u64, systems: &'a [String], with: &'a [String]) -> Source<'a> {
        Source { seed, systems, with, simulated: false }
    }

    fn of(seed: u64, number: u64) -> Vec<String> {
        let systems = ["quorum", "raft", "etcd"].map(str::to_owned);
        source(seed, &systems, &[]).words(number).expect("much fits together")
    }

    #[test]
    fn words_of_the_user_stand_in_every_run_or_are_refused() {
        let with = |text: &str| -> Vec<String> { text.split(' ').map(str::to_owned).collect() };
        let (raft, said) = (["raft".to_owned()], with("--nodes 5 --faults kill"));
        for number in 0..30 {
            let words = source(1, &raft, &said).words(number).expect("they fit");
            assert!(words.ends_with(&said), "{words:?}");
        }
        let error = source(1, &raft, &with("--nodes 500")).words(0);
        let error = format!("{:#}", error.expect_err("there are at most 100"));
        assert!(error.contains("--nodes 500"), "{error}");
    }

    #[test]
    fn what_is_drawn_for_the_simulator_can_be_simulated() {
        let systems = ["quorum", "raft"].map(str::to_owned);
        let source = Source { simulated: true, ..source(7, &systems, &[]) };
        for number in 0..100 {
            let words = source.words(number).expect("much fits together");
            let plan = of_words(&words).expect("it was tried");
            let refused = crate::sim::refusals(&plan);
            assert!(plan.kinds().iter().any(|kind| !refused.contains_key(*kind)), "{words:?}");
        }
    }

    #[test]
    fn the_simulator_gets_no_run_whose_faults_it_would_leave_out() {
        let raft = ["raft".to_owned()];
        for (faults, is_drawn) in [("crash-points", false), ("power", false), ("none", true)] {
            let with = [format!("--faults={faults}")];
            let source = Source { simulated: true, ..source(7, &raft, &with) };
            assert_eq!(source.words(0).is_ok(), is_drawn, "{faults}");
        }
    }

    #[test]
    fn a_run_depends_on_the_seed_and_its_number_alone() {
        let all: Vec<_> = (0..50).map(|number| of(7, number)).collect();
        assert_eq!(of(7, 31), all[31], "whatever was drawn before");
        let distinct: BTreeSet<_> = all.iter().collect();
        assert_eq!(distinct.len(), 50, "each is another run");
        assert_ne!(of(8, 0), all[0]);
    }

    #[test]
    fn a_fifth_of_the_runs_does_transactions_where_there_are_any() {
        let kinds = squall_workloads::TransactionKind::ALL;
        let does = |words: &&Vec<String>| {
            kinds.iter().any(|it| words.iter().any(|word| word == it.name()))
        };
        for simulated in [false, true] {
            for (system, expected) in [("quorum", 0..=0), ("raft", 30..=50)] {
                let systems = [system.to_owned()];
                let source = Source { simulated, ..source(7, &systems, &[]) };
                let all = (0..200).map(|number| source.words(number).expect("they fit"));
                let n_runs = all.collect::<Vec<_>>().iter().filter(does).count();
                assert!(expected.contains(&n_runs), "{system}: {n_runs} of 200");
            }
        }
    }

    #[test]
    fn a_slow_store_gets_runs_as_long_as_its_faults_need() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("store.toml");
        let systems = [file.display().to_string()];
        for (times, is_slow) in [("", false), ("returns = \"6s\"", true)] {
            let text = format!("port = 1\nrun = \"sleep 1\"\nclient = \"cat\"\n{times}");
            std::fs::write(&file, text).unwrap();
            for number in 0..10 {
                let words = source(1, &systems, &[]).words(number).expect("they fit");
                let storm_ms = of_words(&words).expect("it was tried").timing.storm_ms;
                assert_eq!(storm_ms > 10_000, is_slow, "{words:?}");
            }
        }
    }

    /// Counts the runs, out of 400, that have a fault of this kind.
    fn runs_with(kind: &str) -> usize {
        let has = |words: Vec<String>| of_words(&words).is_ok_and(|it| it.kinds().contains(kind));
        (0..400).filter(|number| has(of(3, *number))).count()
    }

    #[test]
    #[ignore = "a long sweep"]
    fn clocks_and_power_failures_come_as_often_as_other_kinds() {
        let usual = runs_with("membership").min(runs_with("transfer"));
        for kind in ["clock", "power"] {
            let n_runs = runs_with(kind);
            assert!(n_runs * 4 >= usual * 3, "{kind}: {n_runs} of 400, and others {usual}");
        }
    }

    #[test]
    fn everything_is_drawn_and_nothing_that_breaks_its_promise() {
        let all: Vec<String> = (0..400).map(|number| of(1, number).join(" ")).collect();
        let has = |part: &str| all.iter().any(|words| words.contains(part));
        let choices = [FAULTS, CLIENTS, QUORUM, RAFT, ETCD, TRANSACTIONS].concat();
        // An unprivileged user may lack `/dev/fuse`, and then gets no runs with only disk faults.
        let is_refused = |part: &str| {
            let words = ["raft", "--faults", part].map(String::from);
            of_words(&words).is_ok_and(|plan| !is_possible_here(&plan))
        };
        for (_, part) in choices.iter().filter(|(_, part)| !part.is_empty() && !is_refused(part)) {
            assert!(has(part), "`{part}` is never drawn");
        }
        for wrong in ["--r 1", "local", "--no-write-back", "wall-clock", "serializable", "blind"] {
            assert!(!has(wrong), "{wrong}");
        }
    }
}
