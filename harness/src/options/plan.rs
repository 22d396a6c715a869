//! The options that decide a plan, and `squall plan`, which prints it.

mod cluster_file;
mod faults;
mod file;
mod recognize;
mod system;
mod topology;
mod values;
mod workload;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::Result;
use squall_nemeses::disk::Rules;
use squall_nemeses::{NetworkKind, Site, Topology};
use squall_node::bugs::Bug;
use squall_workloads::{self as workloads, Retry};

pub(crate) use self::cluster_file::is_cluster_file;
use self::cluster_file::read_cluster_file;
pub(crate) use self::file::read_text;
use self::recognize::Kind;
use self::topology::TopologyArgs;
use self::values::{Percents, Times, parse_network, parse_offset, parse_percents, parse_times_ms};
use super::program::ProgramArgs;
use super::upgrade::UpgradeArgs;
use crate::exit::usage;
use crate::parse::duration::parse_time_ms;
use crate::plan::feeds;
use crate::plan::schedule::outage::without_majority_ms;
use crate::plan::schedule::profiles;
use crate::plan::{Bind, LASTING_KEYS_USUAL, Options, Plan, SPARES_MAX, Timing};
use crate::report::stdout;
use crate::seed::draw_seed;
use crate::systems::cluster_file::START_BOUND_MS;
use crate::systems::quorum_extras::Extras;
use crate::systems::rhythm::Rhythm;
use crate::systems::{SystemPlan, quorum, raft};

/// Options that decide a plan.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct PlanArgs {
    /// Store to test: one of `squall list systems`, or the path of a cluster file [default:
    /// ./squall.toml if there is one, else quorum]
    #[arg(value_name = "SYSTEM")]
    system: Option<String>,

    /// Seed for all random choices; if omitted, one is drawn and printed first
    #[arg(long, value_name = "NUM")]
    pub(crate) seed: Option<u64>,

    /// Length of the run, not counting start and final reads: 500ms, 15s, 2m [default: 15s; up to 60s
    /// if the cluster file says that its store needs it]
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    time: Option<u64>,

    /// Comma-separated fault kinds, or one of: a profile, `all`, `none`, `swarm` (a random subset
    /// of all); see `squall list faults` [default: storm]
    #[arg(long, value_name = "KINDS", help_heading = "Faults")]
    faults: Option<String>,

    /// The faults that the cluster file names, once it is read.
    #[arg(skip)]
    usual_faults: OnceLock<String>,

    /// Time between fault starts: 2s, or a range 500ms..3s. Without this and `--fault-for` the
    /// storm is cut into equal slots. A plan has at most 100000 faults
    #[arg(long, value_name = "TIMES", value_parser = parse_times_ms, help_heading = "Faults")]
    fault_every: Option<Times>,

    /// Time that each fault lasts: 1s, or a range 300ms..2s
    #[arg(long, value_name = "TIMES", value_parser = parse_times_ms, help_heading = "Faults")]
    fault_for: Option<Times>,

    /// Severity of faults, from 0 (mildest) to 100 (hardest): 50, or a range 20..80
    #[arg(long, value_name = "PERCENTS", value_parser = parse_percents, help_heading = "Faults")]
    fault_intensity: Option<Percents>,

    /// For disk faults: when data counts as durable on a node's disk [default: what the system
    /// relies on]
    #[arg(long, value_name = "RULES", value_enum, help_heading = "Faults")]
    disk_rules: Option<DiskRules>,

    /// For disk faults with a cluster file: syncs all disks once after `setup`, so that a power
    /// failure cannot take what the store wrote while it started
    #[arg(long, help_heading = "Faults")]
    flush_after_setup: bool,

    /// Network back end: `kernel` (links degraded by netem or an emulation) or `switch` (user
    /// space, supports every link fault) [default: the first that can run the plan here, in the
    /// order kernel, switch, kernel with NFQUEUE]
    #[arg(long, value_name = "NAME", value_parser = parse_network, help_heading = "Network")]
    network: Option<NetworkKind>,

    /// Captures all packets, one file per node: `pcap/n1.pcap` and so on in the run folder. Needs
    /// the network `switch`
    #[arg(long, help_heading = "Network")]
    pcap: bool,

    /// Operations that clients send; see `squall list workloads` [default: mixed for quorum and raft,
    /// unless another option counts or shapes operations; what a cluster file declares; else register]
    #[arg(long, value_name = "NAME", help_heading = "Clients")]
    workload: Option<String>,

    /// Number of change feeds that are open beside the load [default: 3 with `--workload feed`,
    /// else 0]
    #[arg(long, value_name = "NUM", help_heading = "Clients", value_parser = clap::value_parser!(u32).range(..=i64::from(feeds::FEEDS_MAX)))]
    feeds: Option<u32>,

    /// Number of clients
    #[arg(long, value_name = "NUM", default_value_t = workloads::Options::default().clients, help_heading = "Clients")]
    clients: u32,

    /// Clients that use the same key at once. Fewer find more: overlapping writes can hide a lost
    /// one. At most 10, except for transactions
    #[arg(long, value_name = "NUM", default_value_t = workloads::Options::default().clients_per_key, help_heading = "Clients")]
    clients_per_key: u32,

    /// Operations per second, all clients together; 0 means that each client sends the next one as
    /// soon as it gets an answer
    #[arg(long, value_name = "NUM", default_value_t = workloads::Options::default().rate, help_heading = "Clients")]
    rate: u32,

    /// Keys that a group of clients uses at the same time
    #[arg(long, value_name = "NUM", default_value_t = workloads::Options::default().keys_at_once, help_heading = "Clients")]
    keys_at_once: u32,

    /// Operations on a key before its clients move to a new one [default: 200; 30 with
    /// `--faults crash-points`]
    #[arg(long, value_name = "NUM", help_heading = "Clients")]
    ops_per_key: Option<u32>,

    /// Number of keys per group of clients that stay for the whole storm. Damage that a fault does
    /// shows on them, even seconds later
    #[arg(long, value_name = "NUM", default_value_t = LASTING_KEYS_USUAL, help_heading = "Clients")]
    lasting_keys: u32,

    /// Percentage of operations that are reads
    #[arg(long, value_name = "PERCENT", default_value_t = workloads::Options::default().reads_percent, help_heading = "Clients")]
    reads: u32,

    /// register: percentage of changes that are compare-and-sets; the others are writes
    #[arg(long, value_name = "PERCENT", default_value_t = 0, help_heading = "Clients")]
    cas: u32,

    /// register: percentage of changes that are deletes; for quorum, and for client programs that know
    /// `delete`
    #[arg(long, value_name = "PERCENT", default_value_t = 0, help_heading = "Clients")]
    deletes: u32,

    /// How a client retries an operation that did not succeed
    #[arg(long, value_name = "HOW", value_enum, default_value_t = RetryArg::None, help_heading = "Clients")]
    retry: RetryArg,

    /// Time limit of one operation; after it the outcome counts as unknown
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_time_ms, help_heading = "Clients")]
    operation_timeout: u64,

    /// Which node a client sends its operations to [default: node; raft: follow]
    #[arg(long, value_name = "WHOM", value_enum, help_heading = "Clients")]
    bind: Option<Bind>,

    /// Number of cluster members [default: 5; raft, etcd: 3]
    #[arg(long, value_name = "NUM", help_heading = "System")]
    nodes: Option<u32>,

    /// raft, etcd: extra nodes that faults can add to the cluster. Numbered after the members,
    /// started when first needed [default: as many as the schedule can use, up to 4]
    #[arg(long, value_name = "NUM", help_heading = "System", value_parser = clap::value_parser!(u32).range(..=i64::from(SPARES_MAX)))]
    spares: Option<u32>,

    /// quorum: number of replicas of each key [default: 3, or all nodes if there are fewer]
    #[arg(long, value_name = "NUM", help_heading = "System")]
    n: Option<u32>,

    /// quorum: number of replies that a read waits for [default: a majority of N]
    #[arg(long, value_name = "NUM", help_heading = "System")]
    r: Option<u32>,

    /// quorum: number of durable acknowledgements that a write waits for [default: a majority of N]
    #[arg(long, value_name = "NUM", help_heading = "System")]
    w: Option<u32>,

    /// quorum: disables write-back: a read answers before the value that it saw is durable on a
    /// quorum
    #[arg(long, help_heading = "System")]
    no_write_back: bool,

    /// quorum: how a coordinator chooses the version of a write [default: quorum]
    #[arg(long, value_name = "SCHEME", value_enum, help_heading = "System")]
    versions: Option<quorum::Versions>,

    /// quorum: shifts a node's wall clock by this many milliseconds; can be repeated
    #[arg(long, value_name = "NODE=MS", value_parser = parse_offset, help_heading = "System")]
    clock_offset: Vec<(String, i64)>,

    #[command(flatten)]
    extras: Extras,

    /// raft: how reads are answered [default: read-index]
    #[arg(long, value_name = "HOW", value_enum, help_heading = "System")]
    read_mode: Option<raft::Reads>,

    /// raft: number of log entries between two snapshots [default: 1000]
    #[arg(long, value_name = "NUM", help_heading = "System")]
    snapshot_every: Option<u32>,

    /// quorum, raft: enables a planted bug; see `squall list bugs`. Needs a build with the feature
    /// `bugs`
    #[arg(long, value_name = "ID", help_heading = "System")]
    bug: Option<Bug>,

    /// etcd: sends serializable reads, which one member answers alone and which may be stale
    #[arg(long, help_heading = "System")]
    serializable: bool,

    #[command(flatten)]
    topology: TopologyArgs,
}

/// [`Retry`], as it is typed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum RetryArg {
    /// No retry: an operation happens at most once
    None,
    /// Retries as a new operation: it happens at least once
    Blind,
    /// Retries with the same idempotency key: it happens exactly once, if the store has sessions
    Idempotent,
}

impl From<RetryArg> for Retry {
    fn from(retry: RetryArg) -> Retry {
        match retry {
            RetryArg::None => Retry::None,
            RetryArg::Blind => Retry::Blind,
            RetryArg::Idempotent => Retry::Idempotent,
        }
    }
}

/// [`Rules`], as they are typed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum DiskRules {
    /// File names after an fsync of their directory, data after an fsync of the file
    PosixStrict,
    /// Like ext4: names are journalled in order, and data is durable before a rename over another
    /// file
    Ext4Ordered,
}

impl From<DiskRules> for Rules {
    fn from(rules: DiskRules) -> Rules {
        match rules {
            DiskRules::PosixStrict => Rules::PosixStrict,
            DiskRules::Ext4Ordered => Rules::Ext4Ordered,
        }
    }
}

/// Longest plan that is read: 100,000 injections.
const PLAN_BYTES_MAX: u64 = 32 << 20;

/// Ids of [`PlanArgs`], none of which goes with a ready plan, but for the first: a cluster file may
/// have changed since the plan was made.
pub(crate) const PLAN_ARGUMENTS: [&str; 43 + topology::ARGUMENTS.len()] = [
    "system",
    "seed",
    "time",
    "faults",
    "fault_every",
    "fault_for",
    "fault_intensity",
    "network",
    "pcap",
    "workload",
    "feeds",
    "clients",
    "clients_per_key",
    "rate",
    "ops_per_key",
    "lasting_keys",
    "reads",
    "cas",
    "deletes",
    "retry",
    "keys_at_once",
    "operation_timeout",
    "bind",
    "nodes",
    "spares",
    "n",
    "r",
    "w",
    "no_write_back",
    "versions",
    "clock_offset",
    "version_read",
    "digest_reads",
    "anti_entropy_ms",
    "no_hints",
    "reaping",
    "reap_after_ms",
    "read_mode",
    "snapshot_every",
    "bug",
    "serializable",
    "disk_rules",
    "flush_after_setup",
    topology::ARGUMENTS[0],
    topology::ARGUMENTS[1],
    topology::ARGUMENTS[2],
    topology::ARGUMENTS[3],
    topology::ARGUMENTS[4],
    topology::ARGUMENTS[5],
    topology::ARGUMENTS[6],
];

/// The plan that `squall run` would draw for these words, a seed among them.
///
/// # Errors
/// A usage error, as if they had been typed.
pub(crate) fn of_words(words: &[String]) -> Result<Plan> {
    of_words_and_program(words).map(|(plan, _)| plan)
}

/// The same, and the program under test if the words name one.
///
/// # Errors
/// As [`of_words`].
pub(crate) fn of_words_and_program(words: &[String]) -> Result<(Plan, Option<PathBuf>)> {
    let Typed { plan, program, upgrade } = parse(words)?;
    let mut plan = plan.plan(plan.seed.map_or_else(draw_seed, Ok)?)?;
    if upgrade.upgrade_from.is_some() {
        let program = program.of(&plan.system)?;
        upgrade.add_to(&mut plan, program.as_ref())?;
    }
    Ok((plan, program.program))
}

/// What the words after `squall run` say that decide what is run.
#[derive(clap::Parser)]
pub(crate) struct Typed {
    #[command(flatten)]
    pub(crate) plan: PlanArgs,
    #[command(flatten)]
    program: ProgramArgs,
    #[command(flatten)]
    upgrade: UpgradeArgs,
}

/// What these words say, as if they had been typed.
pub(crate) fn parse(words: &[String]) -> Result<Typed> {
    let words = std::iter::once("plan").chain(words.iter().map(String::as_str));
    <Typed as clap::Parser>::try_parse_from(words).map_err(|error| {
        let said = error.to_string();
        let first = said.lines().next().unwrap_or_default().trim_start_matches("error: ");
        // clap names the word that was meant below.
        let tip = said.lines().find_map(|line| line.trim().strip_prefix("tip: "));
        let tip = tip.map(|tip| format!("; {tip}")).unwrap_or_default();
        usage(format!("{first}{tip}"), "see `squall run --help`")
    })
}

/// Most fields and list items of a plan, counted by their punctuation. Parsed, each takes hundreds
/// of bytes.
const PLAN_ITEMS_MAX: usize = 5_000_000;

/// Reads a plan from a file, or from standard input if the path is `-`.
///
/// # Errors
/// A usage error that names file, line, column and word; or what the file is, if it is not a plan.
pub(crate) fn read(path: &Path) -> Result<Plan> {
    let refuse = |what: &str, hint: &str| usage(format!("{}: {what}", path.display()), hint);
    let text = read_text(path, PLAN_BYTES_MAX).map_err(|error| refuse(&error, ""))?;
    if text.bytes().filter(|byte| b",:=[{".contains(byte)).count() > PLAN_ITEMS_MAX {
        return Err(refuse(
            &format!("the file has more than {PLAN_ITEMS_MAX} fields and items"),
            "",
        ));
    }
    // A plan in JSON begins with a brace, one in TOML cannot.
    let plan = if text.trim_start().starts_with('{') {
        Plan::from_json(&text)
    } else {
        Plan::from_toml(&text)
    };
    plan.map_err(|error| match Kind::of(&text).filter(|kind| *kind != Kind::Plan) {
        Some(kind) => {
            let (what, hint) = kind.describe(path);
            refuse(what, &hint)
        }
        None => refuse(&error, "compare it with a plan that `squall plan` prints"),
    })
}

/// The plan with what a cluster file says now. Its faults and its load stay.
///
/// # Errors
/// A usage error, if the plan is for another kind of system, or does not fit to the file.
pub(crate) fn with_cluster_file(mut plan: Plan, file: &Path) -> Result<Plan> {
    let SystemPlan::ClusterFile(then) = &plan.system else {
        let name = plan.system.name();
        return Err(usage(
            format!("{}: this plan tests `{name}`, which has no cluster file", file.display()),
            "leave out the file",
        ));
    };
    let flushes = then.cluster.usual.flush_after_setup;
    plan.system = read_cluster_file(file, then.nodes)?;
    // The command line of the plan may have asked for it.
    if let SystemPlan::ClusterFile(now) = &mut plan.system {
        now.cluster.usual.flush_after_setup |= flushes;
    }
    plan.validate().map_err(|error| usage(format!("{}: {error}", file.display()), ""))?;
    Ok(plan)
}

/// The cluster file of a plan, if it is still at its place.
pub(crate) fn cluster_file_of(plan: &Plan) -> Option<String> {
    let SystemPlan::ClusterFile(then) = &plan.system else { return None };
    Some(then.file()?.display().to_string())
}

/// The plan of a run that these words make: one that is drawn, or that of a file.
///
/// # Errors
/// As [`of_words`] and [`read`].
pub(crate) fn of_run(words: &[String]) -> Result<Plan> {
    let Some(plan) = words.iter().find_map(|word| word.strip_prefix("--plan=")) else {
        return of_words(words);
    };
    let plan = read(Path::new(plan))?;
    match words.first().filter(|word| !word.starts_with('-')) {
        Some(file) => with_cluster_file(plan, Path::new(file)),
        None => Ok(plan),
    }
}

/// Warns of a plan under which clients can hardly get anything done, and of settings without
/// effect.
pub(crate) fn say_doubts(plan: &Plan) {
    let idle = plan.topology.iter().flat_map(Topology::idle_latencies);
    idle.for_each(|why| stdout::note(&why));
    if plan.retry() != plan.workload.options().retry {
        stdout::note(&format!(
            "{} has no idempotency keys, so `--retry idempotent` is `blind` here: a write that is sent again is a new write",
            plan.system.name()
        ));
    }
    if let Some(without_ms) = without_majority_ms(plan) {
        stdout::note(&format!(
            "for {without_ms} ms of the {} ms storm no majority of nodes is up and connected, so this run can prove little",
            plan.timing.storm_ms
        ));
    }
}

impl PlanArgs {
    /// The plan for a seed.
    ///
    /// # Errors
    /// A usage error for values that do not fit together.
    pub(crate) fn plan(&self, seed: u64) -> Result<Plan> {
        let topology = self.topology.open()?;
        let system = self.system_plan(topology.as_ref())?;
        let (workload, feeds) = self.workload_plan(&system, seed)?;
        let usual_bind = Bind::usual(&system);
        let faults = self.recipe(&system, self.site(topology.as_ref()), seed)?;
        let mut timing = Timing::of(self.length_ms(&system, &faults), self.operation_timeout);
        if matches!(system, SystemPlan::ClusterFile(_)) {
            let rhythm = system.settings().rhythm();
            timing.start_bound_ms = START_BOUND_MS + rhythm.map_or(0, Rhythm::allowance_ms);
            timing.recovery_bound_ms += rhythm.map_or(0, Rhythm::patience_ms);
        }
        let mut plan = Plan::draw(Options {
            seed,
            faults,
            network: self.network,
            pcap: self.pcap,
            topology,
            spares: self.spares,
            system,
            workload,
            bind: self.bind.unwrap_or(usual_bind),
            timing,
        })
        .map_err(|error| usage(error, "see `squall run --help`, \"Faults\""))?;
        if let Some(profile) = profiles::Profile::named(self.faults()) {
            profile.pair(seed, &mut plan.schedule);
        }
        plan.lasting_keys = self.lasting_keys;
        plan.feeds = feeds;
        plan.balancer = self.topology.lb;
        plan.overlay = self.topology.overlay;
        plan.disk_rules = self.disk_rules.map_or(plan.system.disk_rules(), Rules::from);
        match &mut plan.system {
            SystemPlan::ClusterFile(it) => {
                it.cluster.usual.flush_after_setup |= self.flush_after_setup
            }
            _ if self.flush_after_setup => {
                return Err(usage("--flush-after-setup needs a cluster file", "leave it out"));
            }
            _ => {}
        }
        plan.validate().map_err(|error| usage(error, "see `squall run --help`"))?;
        Ok(plan)
    }

    /// What nodes are in, behind and beside. Who says nothing of spare nodes gets as many as the
    /// faults can use.
    fn site<'a>(&self, topology: Option<&'a Topology>) -> Site<'a> {
        Site { topology, balancer: self.topology.lb, spares: self.spares != Some(0) }
    }

    /// The ready plan, for the system that is named beside it.
    ///
    /// # Errors
    /// A usage error, if that is not a cluster file, or the plan does not fit to it.
    pub(crate) fn adapt(&self, plan: Plan) -> Result<Plan> {
        match self.system.as_deref() {
            Some(file) if is_cluster_file(file) => with_cluster_file(plan, Path::new(file)),
            Some(system) => Err(usage(
                format!("a plan says itself which system it tests, so leave out `{system}`"),
                "beside a plan, only a cluster file may be named: the plan then runs with what it says now",
            )),
            None => Ok(plan),
        }
    }
}
