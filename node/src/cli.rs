//! The node's command line, shared by `squall-node` and `squall node`.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{ArgAction, Args, Subcommand};

use crate::bugs::{self, Bug, PlantedBug};
use crate::driver::{self, DriverConfig};
use crate::error::NodeError;
use crate::members::{MemberTable, NodeIndex, SharedStr};
use crate::quorum::{
    MaintenanceConfig, QuorumConfig, QuorumCore, TombstonePolicy, VersioningScheme,
};
use crate::raft::{RaftConfig, RaftCore, RaftReadMode};
use crate::ring;

/// Run one node of a built-in store.
#[derive(Clone, Debug, Args)]
pub struct RunNodeCommand {
    /// The store to run.
    #[command(subcommand)]
    pub store: StoreSubcommand,
}

/// The built-in stores.
#[derive(Clone, Debug, Subcommand)]
pub enum StoreSubcommand {
    /// Run a node of the quorum store (N replicas per key, read quorum R, write quorum W)
    Quorum(QuorumArgs),
    /// Run a node of the Raft store (one replicated log, linearizable operations)
    Raft(RaftArgs),
}

/// Options of every node.
#[derive(Clone, Debug, Args)]
pub struct NodeArgs {
    /// Name of this node
    #[arg(long, value_name = "NAME")]
    pub id: String,
    /// Address to listen on for clients and peers
    #[arg(long, value_name = "IP:PORT")]
    pub listen: SocketAddr,
    /// Name and address of a cluster member; repeat for every member, including this node
    #[arg(long = "peer", value_name = "NAME=IP:PORT", required = true, value_parser = parse_peer)]
    pub peers: Vec<(String, SocketAddr)>,
    /// Directory for the write-ahead log and the node's incarnation number, which increases with
    /// each restart
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// File to append the event trace to
    #[arg(long, value_name = "FILE")]
    pub trace: PathBuf,
    /// Unix socket to notify of every trace event. The node waits for a response before it
    /// continues, so that Squall can inject a fault exactly at that event
    #[arg(long, value_name = "FILE")]
    pub trace_gate: Option<PathBuf>,
    /// Total number of node starts in the cluster so far, including this one. The node uses this
    /// number to keep its Lamport timestamps above those issued before it started
    #[arg(long, value_name = "COUNT", env = "SQUALL_START")]
    pub start: Option<u64>,
    /// Seed for reconnect delays and Raft election timeouts; random by default
    #[arg(long)]
    pub seed: Option<u64>,
    /// Enable a planted bug (requires a build with the `bugs` feature)
    #[arg(long, value_name = "ID")]
    pub bug: Option<Bug>,
}

impl NodeArgs {
    /// Returns the bug selected by `--bug`, after checking that this store and build have it.
    fn validate_bug_option(&self, store: bugs::BugStore) -> Result<PlantedBug, String> {
        match self.bug {
            Some(bug) if bug.store() != store => Err(format!(
                "--bug {}: this bug belongs to another store; see `squall list bugs`",
                bug.id()
            )),
            bug => PlantedBug::new(bug),
        }
    }
}

/// Options of a quorum node.
#[derive(Clone, Debug, Args)]
pub struct QuorumArgs {
    /// Options common to the nodes of all stores.
    #[command(flatten)]
    pub node: NodeArgs,
    /// Number of replicas per key
    #[arg(long, default_value_t = 3)]
    pub n: usize,
    /// Read quorum: number of replies that a get waits for
    #[arg(long, default_value_t = 2)]
    pub r: usize,
    /// Write quorum: number of durable acknowledgements that a put waits for
    #[arg(long, default_value_t = 2)]
    pub w: usize,
    /// Return the result of a get without first writing it back to W replicas
    #[arg(long = "no-write-back", action = ArgAction::SetFalse)]
    pub write_back: bool,
    /// How to assign version numbers to writes
    #[arg(long, value_enum, default_value_t = VersioningScheme::Quorum)]
    pub versions: VersioningScheme,
    /// Read the current versions from a majority before each put (requires `--versions hlc`)
    #[arg(long)]
    pub version_read: bool,
    /// Read the value from one replica, and only a version and a checksum from the others
    #[arg(long)]
    pub digest_reads: bool,
    /// Interval between anti-entropy exchanges with another node, in ms; 0 disables them
    #[arg(long, value_name = "MS", default_value_t = MaintenanceConfig::default().anti_entropy_ms)]
    pub anti_entropy_ms: u64,
    /// Disable hinted handoff, which resends writes that a replica did not acknowledge
    #[arg(long = "no-hints", action = ArgAction::SetFalse)]
    pub hints: bool,
    /// When to purge the tombstones of deleted keys
    #[
        arg(
            long, value_enum, value_name = "RULE",
            default_value_t = MaintenanceConfig::default().reaping
        )
    ]
    pub reaping: TombstonePolicy,
    /// Minimum age of a tombstone before it can be purged, in ms
    #[arg(long, value_name = "MS", default_value_t = MaintenanceConfig::default().reap_after_ms)]
    pub reap_after_ms: u64,
    /// Offset to add to the wall clock when versions are based on it, in ms
    #[arg(long, value_name = "MS", default_value_t = 0, allow_negative_numbers = true)]
    pub clock_offset_ms: i64,
    /// Number of virtual nodes per member on the hash ring
    #[arg(long, default_value_t = ring::VNODES_DEFAULT)]
    pub vnodes: u16,
    /// Failure domain of a member; specify it for every member or for none. The replicas of a key
    /// are placed in different domains where possible
    #[arg(long = "domain", value_name = "NAME=DOMAIN", value_parser = parse_domain)]
    pub domains: Vec<(String, String)>,
    /// Timeout after which a request to a replica is retried, in ms
    #[arg(long, value_name = "MS", default_value_t = 300)]
    pub call_timeout_ms: u64,
    /// Timeout for a client operation, in ms
    #[arg(long, value_name = "MS", default_value_t = 1000)]
    pub op_timeout_ms: u64,
}

/// Options of a Raft node.
#[derive(Clone, Debug, Args)]
pub struct RaftArgs {
    /// Options common to the nodes of all stores.
    #[command(flatten)]
    pub node: NodeArgs,
    /// Initial voting members; all nodes by default. Ignored unless the data directory is empty
    #[arg(long, value_name = "ID,...", value_delimiter = ',')]
    pub voters: Vec<String>,
    /// Member ID of this node: NAME, or NAME.NUMBER if the node rejoins after losing its data.
    /// Ignored unless the data directory is empty
    #[arg(long, value_name = "ID")]
    pub member: Option<String>,
    /// Start without a cluster configuration and wait to be added as a member
    #[arg(long)]
    pub join: bool,
    /// How to serve reads
    #[arg(long, value_enum, default_value_t = RaftReadMode::ReadIndex)]
    pub reads: RaftReadMode,
    /// Minimum election timeout, in ms; the maximum is twice this value
    #[arg(long, value_name = "MS", default_value_t = 300)]
    pub election_ms: u64,
    /// Interval between heartbeats, in ms
    #[arg(long, value_name = "MS", default_value_t = 50)]
    pub heartbeat_ms: u64,
    /// Number of log entries between snapshots
    #[arg(long, value_name = "ENTRIES", default_value_t = 10_000)]
    pub snapshot_every: u64,
    /// Maximum number of open client sessions; opening another closes the least recently used one
    #[arg(long, value_name = "COUNT", default_value_t = 1024)]
    pub sessions_max: u64,
    /// Timeout for a client operation, in ms
    #[arg(long, value_name = "MS", default_value_t = 1000)]
    pub op_timeout_ms: u64,
}

fn parse_peer(text: &str) -> Result<(String, SocketAddr), String> {
    let (name, address) =
        text.split_once('=').ok_or("expected NAME=IP:PORT, for example n1=10.0.0.1:7000")?;
    let address = address.parse().map_err(|_| {
        format!("`{address}` is not an IP address and a port, such as 10.0.0.1:7000")
    })?;
    Ok((name.to_owned(), address))
}

fn parse_domain(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, domain)) if !domain.is_empty() => Ok((name.to_owned(), domain.to_owned())),
        _ => Err("expected NAME=DOMAIN, for example n1=rack1".into()),
    }
}

/// Returns the failure domain of each member, in member order; empty if none is given.
fn member_domains(
    members: &MemberTable,
    given: &[(String, String)],
) -> Result<Vec<SharedStr>, String> {
    if let Some((unknown, _)) = given.iter().find(|(name, _)| members.index(name).is_none()) {
        return Err(format!("--domain {unknown}: no member with this name is listed with --peer"));
    }
    if given.is_empty() {
        return Ok(Vec::new());
    }
    let domain_of = |name: &SharedStr| -> Result<SharedStr, String> {
        let mut matches = given.iter().filter(|(member, _)| **member == **name);
        match (matches.next(), matches.next()) {
            (Some((_, domain)), None) => Ok(domain.as_str().into()),
            (Some(_), Some(_)) => Err(format!("--domain {name} is given twice")),
            (None, _) => Err(format!(
                "{name} has no --domain, but other members do; specify a domain for every member \
                 or for none"
            )),
        }
    };
    members.names().iter().map(domain_of).collect()
}

/// Runs a node until SIGTERM or SIGINT. Builds its own Tokio runtime, so it must not be called from
/// within one. The caller sets up `tracing` for the logs.
///
/// # Errors
/// [`NodeError`] for invalid options, unusable data or a disk failure.
pub fn run(command: &RunNodeCommand) -> Result<(), NodeError> {
    match &command.store {
        StoreSubcommand::Quorum(args) => {
            let (config, driver_config) = quorum_config(args).map_err(NodeError::Usage)?;
            driver::run(&driver_config, |incarnation| QuorumCore::new(config, incarnation))
        }
        StoreSubcommand::Raft(args) => {
            let (config, driver_config) = raft_config(args).map_err(NodeError::Usage)?;
            let seed = args.node.seed.unwrap_or_else(random_u64);
            driver::run(&driver_config, |incarnation| RaftCore::new(config, incarnation, seed))
        }
    }
}

/// Returns the members listed with `--peer`, and this node's index among them.
fn members_from_args(args: &NodeArgs) -> Result<(MemberTable, NodeIndex), String> {
    let members = MemberTable::new(args.peers.iter().map(|(name, _)| name.as_str()))?;
    let me = members
        .index(&args.id)
        .ok_or_else(|| format!("--id {} is not one of the members listed with --peer", args.id))?;
    Ok((members, me))
}

fn driver_config(
    args: &NodeArgs,
    members: MemberTable,
    me: NodeIndex,
    settings_checksum: u32,
    planted_bug: PlantedBug,
) -> DriverConfig {
    let addresses: BTreeMap<_, _> = args
        .peers
        .iter()
        .filter_map(|(name, address)| Some((members.index(name)?, *address)))
        .collect();
    DriverConfig {
        me,
        listen: args.listen,
        peers: addresses.into_iter().filter(|(peer, _)| *peer != me).collect(),
        data: args.data.clone(),
        trace: args.trace.clone(),
        gate: args.trace_gate.clone(),
        start: args.start,
        seed: args.seed,
        layout: settings_checksum,
        members,
        planted: planted_bug,
    }
}

/// Validates the command-line options of a quorum node. Returns the configurations of its protocol
/// logic and of its I/O driver.
fn quorum_config(args: &QuorumArgs) -> Result<(QuorumConfig, DriverConfig), String> {
    let (members, me) = members_from_args(&args.node)?;
    let config = QuorumConfig {
        members: members.clone(),
        me,
        n: args.n,
        r: args.r,
        w: args.w,
        write_back: args.write_back,
        versions: args.versions,
        version_read: args.version_read,
        clock_offset_ms: args.clock_offset_ms,
        digest_reads: args.digest_reads,
        upkeep: MaintenanceConfig {
            anti_entropy_ms: args.anti_entropy_ms,
            hints: args.hints,
            reaping: args.reaping,
            reap_after_ms: args.reap_after_ms,
        },
        vnodes: args.vnodes,
        domains: member_domains(&members, &args.domains)?,
        call_timeout_ms: args.call_timeout_ms,
        op_timeout_ms: args.op_timeout_ms,
        planted: args.node.validate_bug_option(bugs::BugStore::Quorum)?,
    };
    config.check()?;
    let driver_config =
        driver_config(&args.node, members, me, config.layout_checksum(), config.planted);
    Ok((config, driver_config))
}

/// Validates the options of a Raft node and builds the core and driver configurations.
fn raft_config(args: &RaftArgs) -> Result<(RaftConfig, DriverConfig), String> {
    let (nodes, me) = members_from_args(&args.node)?;
    let all = || nodes.names().iter().cloned().collect();
    let named = || args.voters.iter().map(|voter| SharedStr::from(voter.as_str())).collect();
    let config = RaftConfig {
        me,
        member: args
            .member
            .as_ref()
            .map_or_else(|| nodes.name(me).clone(), |member| member.as_str().into()),
        birth: random_u64() >> 16,
        voters: if args.voters.is_empty() { all() } else { named() },
        join: args.join,
        reads: args.reads,
        election_ms: args.election_ms,
        heartbeat_ms: args.heartbeat_ms,
        snapshot_every: args.snapshot_every,
        sessions_max: args.sessions_max,
        op_timeout_ms: args.op_timeout_ms,
        planted: args.node.validate_bug_option(bugs::BugStore::Raft)?,
        nodes: nodes.clone(),
    };
    config.check()?;
    let driver_config =
        driver_config(&args.node, nodes, me, config.shared_settings_checksum(), config.planted);
    Ok((config, driver_config))
}

/// Returns a random number that is independent of `--seed`, so that two data directories created
/// with the same options can be told apart. The randomness comes from the OS, through the keys of
/// std's hasher.
fn random_u64() -> u64 {
    RandomState::new().build_hasher().finish()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    #[command(name = "squall-node")]
    struct TestCli {
        #[command(flatten)]
        command: RunNodeCommand,
    }

    fn parse_quorum_options(options: &str) -> Result<(QuorumConfig, DriverConfig), String> {
        let fixed = "squall-node quorum --id n2 --listen 127.0.0.1:2 --peer n2=127.0.0.1:2 --peer n1=127.0.0.1:1 --data d --trace t";
        let argv = fixed.split(' ').chain(options.split_whitespace());
        let program = TestCli::try_parse_from(argv).map_err(|error| error.to_string())?;
        let StoreSubcommand::Quorum(args) = &program.command.store else {
            panic!("a quorum node was asked for");
        };
        quorum_config(args)
    }

    #[test]
    fn options_reach_the_core() {
        let (config, driver_config) = parse_quorum_options(
            "--n 2 --r 1 --w 2 --no-write-back --versions wall-clock --clock-offset-ms -5",
        )
        .unwrap();
        assert_eq!((config.n, config.r, config.w, config.write_back), (2, 1, 2, false));
        assert_eq!((config.versions, config.clock_offset_ms), (VersioningScheme::WallClock, -5));
        assert_eq!(config.members.name(config.me).as_ref(), "n2");
        assert_eq!(
            driver_config.peers,
            [(crate::members::NodeIndex(0), "127.0.0.1:1".parse().unwrap())]
        );
        let defaults = parse_quorum_options("--n 2").unwrap().0;
        assert!(defaults.write_back && !defaults.digest_reads && !defaults.version_read);
        assert_eq!(defaults.upkeep, MaintenanceConfig::default());
        let spread = parse_quorum_options("--n 2 --domain n2=b --domain n1=a").unwrap().0;
        assert_eq!(spread.domains.iter().map(AsRef::as_ref).collect::<Vec<&str>>(), ["a", "b"]);
        let all = "--n 2 --versions hlc --version-read --digest-reads --anti-entropy-ms 0 --no-hints --reaping grace --reap-after-ms 7";
        let all = parse_quorum_options(all).unwrap().0;
        assert!(all.version_read && all.digest_reads);
        let expected = MaintenanceConfig {
            anti_entropy_ms: 0,
            hints: false,
            reaping: TombstonePolicy::Grace,
            reap_after_ms: 7,
        };
        assert_eq!(all.upkeep, expected);
    }

    #[test]
    fn errors_name_the_invalid_option() {
        assert!(
            parse_quorum_options("")
                .unwrap_err()
                .contains("--n 3 is not between 1 and the number of members, 2")
        );
        assert!(parse_quorum_options("--n 2 --peer n3").unwrap_err().contains("NAME=IP:PORT"));
        assert!(
            parse_quorum_options("--n 2 --peer n3=host:x")
                .unwrap_err()
                .contains("`host:x` is not an IP address and a port")
        );
        assert!(
            parse_quorum_options("--n 2 --versions lamport")
                .unwrap_err()
                .contains("quorum, wall-clock, coordinator-local, hlc, vector")
        );
        assert!(
            parse_quorum_options("--n 2 --domain n1=a").unwrap_err().contains("n2 has no --domain")
        );
        assert!(
            parse_quorum_options("--n 2 --domain n1=a --domain n2=a --domain n1=b")
                .unwrap_err()
                .contains("n1 is given twice")
        );
        assert!(parse_quorum_options("--n 2 --domain n9=a").unwrap_err().contains("--domain n9"));
        assert!(parse_quorum_options("--n 2 --domain n1").unwrap_err().contains("NAME=DOMAIN"));
        assert!(parse_quorum_options("--n 2 --version-read").unwrap_err().contains(
            "works only with --versions \
            hlc"
        ));
    }

    #[test]
    fn raft_options_reach_the_core() {
        let fixed = "squall-node raft --id n2 --listen 127.0.0.1:2 --peer n2=127.0.0.1:2 --peer n1=127.0.0.1:1 --data d --trace t";
        let parse = |options: &str| {
            let program =
                TestCli::try_parse_from(fixed.split(' ').chain(options.split_whitespace()))
                    .unwrap();
            let StoreSubcommand::Raft(args) = &program.command.store else {
                panic!("a Raft node was asked for");
            };
            raft_config(args).map(|(config, _)| config)
        };
        let config = parse("").unwrap();
        assert_eq!(
            (config.member.as_ref(), config.voters.len(), config.reads),
            ("n2", 2, RaftReadMode::ReadIndex)
        );
        let config =
            parse("--voters n1 --join --member n2.2 --reads lease --snapshot-every 7").unwrap();
        assert_eq!(
            (config.member.as_ref(), config.voters.len(), config.snapshot_every),
            ("n2.2", 1, 7)
        );
        assert!(parse("--voters n1").unwrap_err().contains("start it with --join"));
    }

    #[test]
    fn the_help_describes_every_option() {
        let mut command = <TestCli as clap::CommandFactory>::command().term_width(100);
        let quorum = command.find_subcommand_mut("quorum").unwrap();
        insta::assert_snapshot!(quorum.render_help());
        let raft = command.find_subcommand_mut("raft").unwrap();
        insta::assert_snapshot!("raft_help", raft.render_help());
    }
}
