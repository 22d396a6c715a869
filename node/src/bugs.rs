//! The bug zoo: bugs found in other stores, planted in the built-in stores to test whether the
//! harness detects them.
//!
//! Each bug is a small branch in the real code path: `if self.planted.has(Bug::…)`. In a release
//! build the condition is constant `false`, so released binaries contain no planted bugs. In a
//! debug build, or with the cargo feature `bugs`, `--bug ID` enables one. Every build includes the
//! catalogue, so that it can list the bugs. A documented weak setting (R + W <= N, wall-clock
//! versions, no write-back) is not a bug.
//!
//! Each entry cites its origin under `source`. The IDs come from the project's original catalogue,
//! so the gaps are intentional.

use serde::{Deserialize, Serialize};

/// Whether planted bugs are part of this build. Debug builds always have them, so that `cargo run`
/// and `cargo test` share one build.
pub const COMPILED: bool = cfg!(any(feature = "bugs", debug_assertions));

/// The built-in store that a planted bug belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BugStore {
    /// The Raft store.
    Raft,
    /// The quorum store.
    Quorum,
}

/// The catalogue entry of a planted bug.
#[derive(Debug, Clone, Copy)]
pub struct BugInfo {
    /// The bug's ID.
    pub bug: Bug,
    /// Description of the store's faulty behaviour.
    pub what: &'static str,
    /// The guarantee that the bug violates.
    pub breaks: &'static str,
    /// The system or publication in which the bug was found.
    pub source: &'static str,
    /// The smallest set of fault kinds that exposes the bug, or else a fault profile. The names are
    /// those of `squall list faults`.
    pub faults: &'static [&'static str],
    /// Extra `squall run` arguments that set the timing of the faults; empty if the default
    /// schedule suffices.
    pub schedule: &'static [&'static str],
    /// Extra `squall run` arguments that configure the store or workload so that the bug can
    /// appear.
    pub settings: &'static [&'static str],
    /// A fault kind that is needed to expose the bug but is not implemented yet.
    pub waits_for: Option<&'static str>,
}

macro_rules! bugs {
    ($($id:ident, $store:ident, $what:literal, breaks $breaks:literal, source $source:literal,
       faults [$($fault:literal),*] $(
           , schedule [$($schedule:literal),*]
       )?, settings [$($setting:literal),*] $(, waits for $waits:literal)?;)*) => {
        /// A planted bug, identified by its ID in the catalogue.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum Bug {
            $(#[doc = $what] $id,)*
            /// The negative control: [`HARMLESS_CONTROL`].
            C1,
        }

        impl Bug {
            /// Returns the bug's catalogue ID, such as `R04`.
            pub fn id(self) -> &'static str {
                match self {
                    $(Bug::$id => stringify!($id),)*
                    Bug::C1 => "C1",
                }
            }

            /// Returns the store that the bug is planted in.
            pub fn store(self) -> BugStore {
                match self {
                    $(Bug::$id => BugStore::$store,)*
                    Bug::C1 => BugStore::Raft,
                }
            }
        }

        /// The catalogue of planted bugs, excluding the negative control.
        pub const BUGS: &[BugInfo] = &[
            $(BugInfo {
                bug: Bug::$id,
                what: $what,
                breaks: $breaks,
                source: $source,
                faults: &[$($fault),*],
                schedule: &[$($($schedule),*)?],
                settings: &[$($setting),*],
                waits_for: bugs!(@waits $($waits)?),
            },)*
        ];
    };
    (@waits $waits:literal) => { Some($waits) };
    (@waits) => { None };
}

bugs! {
    R01, Raft, "a node does not persist its vote",
        breaks "at most one vote per term",
        source "NodeDB-Lab/nodedb#161; redpanda-data/redpanda#14, #19",
        faults ["kill", "partition"], settings [];
    R02, Raft, "a node does not persist its current term",
        breaks "terms never decrease", source "Ongaro 2014, section 3.8",
        faults ["kill", "partition"], settings [];
    R03, Raft, "log entries are acknowledged before they are durable",
        breaks "acknowledged writes are durable on a majority",
        source "yugabyte/yugabyte-db#32875, #23453; etcd-io/etcd#14370",
        faults ["kill", "power"], settings [];
    R04, Raft, "a leader commits entries from older terms by counting replicas (Figure 8 of the Raft \
         paper)", breaks "leader completeness", source "logcabin/logcabin#44",
        faults ["partition", "kill"], settings [];
    R05, Raft, "a node votes for a candidate whose log is older than its own",
        breaks "leader completeness", source "Ongaro 2014, section 3.6.1",
        faults ["partition"], settings [];
    R07, Raft, "a node votes twice in one term",
        breaks "election safety", source "camunda/camunda#1068",
        faults ["kill", "pause"],
        schedule ["--fault-every", "200ms..400ms", "--fault-for", "200ms..500ms"], settings [];
    R08, Raft, "a candidate wins an election with one vote less than a majority",
        breaks "election safety", source "databendlabs/openraft d60f1e85",
        faults ["partition"], settings [];
    R09, Raft, "an entry is committed with one acknowledgement less than a majority",
        breaks "acknowledged writes are durable on a majority",
        source "databendlabs/openraft#1802, beb0302b",
        faults ["partition"], settings [];
    R10, Raft, "a follower does not check the term of the preceding log entry",
        breaks "log matching", source "willemt/raft 3fc7f32",
        faults ["partition", "kill"],
        schedule ["--fault-every", "600ms..1s", "--fault-for", "1s..2s"], settings [];
    R11, Raft, "a follower that receives an entry it already has discards all later entries in its log, \
         although they do not conflict",
        breaks "committed entries are never lost",
        source "databendlabs/openraft 9540c904, 71a290cd",
        faults ["partition"], settings [];
    R13, Raft, "a follower adopts the leader's commit index even if their logs do not match",
        breaks "state machine safety",
        source "scylladb/scylladb#10578, #9965; willemt/raft 9de8af4",
        faults ["partition", "pause"], settings [];
    R14, Raft, "a leader ignores higher terms in replies",
        breaks "only one leader serves requests at a time", source "Ongaro 2014, section 3.3",
        faults ["pause"], settings [];
    R15, Raft, "a leader serves reads without confirming that it is still the leader",
        breaks "linearizable reads", source "etcd 0.4 (Jepsen 2014); RedisRaft (Jepsen 2020)",
        faults ["partition"], settings [];
    R16, Raft, "a new leader serves reads before it has committed an entry in its term",
        breaks "linearizable reads",
        source "etcd-io/etcd#7331; RedisLabs/redisraft#22; tikv/tikv#9239",
        faults ["kill"], settings [];
    R17, Raft, "a leader's lease lasts longer than the election timeout",
        breaks "linearizable reads", source "tikv/tikv#964, #1127",
        faults ["leader-hunt"], schedule ["--clients", "40", "--operation-timeout", "250ms"],
        settings ["--read-mode", "lease"];
    R18, Raft, "a leader keeps its lease while it transfers leadership",
        breaks "linearizable reads", source "tikv/tikv#1593",
        faults ["transfer"], settings ["--read-mode", "lease"];
    R19, Raft,
        "a leader serves a read using a leadership check that started before the read arrived",
        breaks "linearizable reads", source "etcd-io/etcd#20418",
        faults ["pause", "partition"], settings [];
    R20, Raft, "a retried command is applied twice",
        breaks "exactly-once semantics", source "Ongaro 2014, section 6.3",
        faults ["pause", "partition"], settings ["--workload", "counter", "--retry", "idempotent"];
    R22, Raft, "a snapshot's last index is one higher than the last entry it contains",
        breaks "state machine safety", source "RedisLabs/raft#49; RedisLabs/redisraft#43",
        faults ["kill"], settings ["--snapshot-every", "50"];
    R23, Raft,
        "a node that installs a snapshot keeps later log entries that conflict with the snapshot",
        breaks "log matching", source "databendlabs/openraft 674e78aa, 21684bbd; eBay/NuRaft#185",
        faults ["partition", "pause"],
        settings ["--snapshot-every", "10", "--clients", "100", "--rate", "400"];
    R24, Raft, "installing a snapshot does not replace the state machine's contents",
        breaks "state machine safety", source "RedisRaft (Jepsen 2020)",
        faults ["partition", "kill"], settings ["--snapshot-every", "50"];
    R25, Raft, "an outdated snapshot rolls the state machine back",
        breaks "the applied index never decreases",
        source "databendlabs/openraft eed681d5; etcd-io/etcd#20653",
        faults ["partition", "pause"], settings ["--snapshot-every", "50"];
    R27, Raft, "a leader treats a heartbeat response as proof that the follower's log matches",
        breaks "acknowledged writes are durable on a majority", source "scylladb/scylladb#10578",
        faults ["partition", "pause"], settings [];
    R28, Raft, "a leader that steps down reports in-flight operations as failed",
        breaks "a failed operation never takes effect", source "RedisRaft (Jepsen 2020)",
        faults ["partition", "pause"], settings [];
    R29, Raft,
        "a write is acknowledged when its log index commits, even if an entry from another term replaced the write",
        breaks "a write is acknowledged only if its own log entry commits",
        source "RedisRaft (Jepsen 2020)",
        faults ["partition"], settings [];
    R30, Raft, "a second membership change starts before the first is committed",
        breaks "quorum intersection",
        source "Ongaro, raft-dev 2015; redpanda-data/redpanda#17675; databendlabs/openraft c8fccb22",
        faults ["membership", "partition"],
        schedule ["--fault-every", "200ms..500ms", "--fault-for", "300ms..900ms"], settings [];
    R31, Raft, "during a membership change, elections and commits count only the new members",
        breaks "quorum intersection", source "databendlabs/openraft 6c0ccaf3",
        faults ["membership", "partition"], settings [];
    R32, Raft, "a membership change stays in effect after its log entry is truncated",
        breaks "quorum intersection", source "canonical/raft#250, #323, #354",
        faults ["members"], settings [];
    R36, Raft, "a leader commits entries that exist only in its own log",
        breaks "acknowledged writes are durable on a majority", source "microsoft/CCF#5674",
        faults ["partition"], settings [];
    R37, Raft, "the log is written but never fsynced",
        breaks "acknowledged writes are durable on a majority",
        source "NATS JetStream 2.12.1 (Jepsen 2025)",
        faults ["power"], settings [];
    R38, Raft, "a failed fsync is retried, and the retry's success is trusted",
        breaks "acknowledged writes are durable on a majority",
        source "PostgreSQL's fsyncgate (2018); Rebello et al., USENIX ATC 2020",
        faults ["fsync", "power"], settings [];
    R39, Raft, "a compacted log is renamed over the old one without an fsync of the directory",
        breaks "acknowledged writes are durable on a majority",
        source "Pillai et al., OSDI 2014 (renames that are not durable)",
        faults ["power"], settings ["--snapshot-every", "50"];
    R40, Raft, "a transaction writes values computed from stale reads",
        breaks "no lost updates", source "VoltDB 6.3 (Jepsen 2016)",
        faults ["partition"], settings ["--workload", "rw-register"];
    R41, Raft,
        "a transaction checks for conflicts on the keys it writes, but not on those it reads",
        breaks "serializability", source "PostgreSQL 12.3 (Jepsen 2020)",
        faults ["partition"], settings ["--workload", "write-skew"];
    R42, Raft, "a transaction is split across two log entries",
        breaks "atomic visibility of transactions", source "yugabyte/yugabyte-db#894",
        faults ["partition"], settings ["--workload", "list-append"];
    R43, Raft, "each read in a transaction sees the latest committed state instead of one snapshot",
        breaks "repeatable reads", source "cockroachdb/cockroach#4293",
        faults ["partition"], settings ["--workload", "list-append"];
    Q01, Quorum, "a coordinator counts its own replica twice",
        breaks "acknowledged writes are durable on W replicas",
        source "databendlabs/openraft#1802, adapted to a quorum store",
        faults ["partition"], settings [];
    Q04, Quorum, "a read returns before its write-back (read repair) has finished",
        breaks "a read never returns an older value than an earlier read",
        source "palantir/cassandra#422; a change proposed in scylladb/scylladb#28125",
        faults ["partition"], settings [];
    Q07, Quorum, "versions are plain counters, so two coordinators can assign the same version",
        breaks "each version identifies exactly one value", source "basho/riak_kv#1027",
        faults ["partition"], settings [];
    Q08, Quorum, "hinted writes count towards the write quorum W",
        breaks "acknowledged writes are durable on W replicas",
        source "Riak's sloppy quorums (Kingsbury, Jepsen 2013)",
        faults ["partition"], settings ["--w", "3"];
    Q11, Quorum, "a read returns the first reply instead of the newest",
        breaks "a read returns the newest of R replies",
        source "a deviation from the read protocol of Lynch and Shvartsman 1997",
        faults ["partition"], settings [];
    Q14, Quorum, "a tombstone is purged before all replicas of its key have received it",
        breaks "deleted keys stay deleted", source "basho/riak_kv#1094; Alquraan et al., OSDI 2018",
        faults ["partition"],
        settings ["--deletes", "30", "--reap-after-ms", "200", "--anti-entropy-ms", "100"];
    Q15, Quorum, "a replica acknowledges a write before it is durable",
        breaks "acknowledged writes are durable on W replicas", source "rostamlabs/rostam#94",
        faults ["kill"], settings [];
    Q16, Quorum, "version vectors are truncated to three entries",
        breaks "a write supersedes the versions that it has seen", source "basho/riak_core#613",
        faults ["kill"], settings ["--versions", "vector"];
    Q17, Quorum, "a hybrid logical clock ignores the timestamps that it receives",
        breaks "a later write has a higher version",
        source "NodeDB-Lab/nodedb#264; calimero-network/core#2635",
        faults ["partition"],
        settings [
            "--versions", "hlc", "--version-read", "--clock-offset", "n1=200", "--clock-offset",
            "n2=-200"
        ];
    Q18, Quorum, "digest mismatches between replicas are ignored",
        breaks "a read returns the newest of R replies",
        source "apache/cassandra, bugs similar to CASSANDRA-14635",
        faults ["partition"], settings ["--digest-reads"];
    Q19, Quorum, "tombstones are lost when a node restarts",
        breaks "deleted keys stay deleted", source "basho/bitcask#82",
        faults ["kill"], settings ["--deletes", "30"];
    Q20, Quorum, "a write that reached some replicas is reported as failed",
        breaks "a failed operation never takes effect", source "scylladb/scylladb#7258",
        faults ["partition", "pause"], settings ["--w", "3"];
    Q21, Quorum, "the log is written but never fsynced",
        breaks "acknowledged writes are durable on W replicas",
        source "NATS JetStream 2.12.1 (Jepsen 2025), adapted to a quorum store",
        faults ["power"], settings [];
}

/// Catalogue entry C1, which is not a bug: it only removes a redundant check from the store. If
/// Squall reports a violation for it, that is a false positive.
pub const HARMLESS_CONTROL: BugInfo = BugInfo {
    bug: Bug::C1,
    what: "a harmless change, not a bug: the store skips a redundant check",
    breaks: "nothing",
    source: "a negative control added by Squall; any violation reported for this change is a false \
         positive",
    faults: &["partition", "kill", "pause"],
    schedule: &[],
    settings: &[],
    waits_for: None,
};

impl BugInfo {
    /// Returns the catalogue entry of `bug`.
    pub fn for_bug(bug: Bug) -> &'static BugInfo {
        BUGS.iter()
            .chain([&HARMLESS_CONTROL])
            .find(|info| info.bug == bug)
            .expect("every bug is in the catalogue")
    }
}

impl std::str::FromStr for Bug {
    type Err = String;

    fn from_str(text: &str) -> Result<Bug, String> {
        let mut all = BUGS.iter().chain([&HARMLESS_CONTROL]);
        let known = all.find(|info| info.bug.id().eq_ignore_ascii_case(text));
        known
            .map(|info| info.bug)
            .ok_or_else(|| format!("unknown planted bug `{text}`; see `squall list bugs`"))
    }
}

/// The planted bug that is enabled in a node, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PlantedBug(Option<Bug>);

impl PlantedBug {
    /// Enables `bug`, if one is given.
    ///
    /// # Errors
    /// If a bug is requested but this build has no planted bugs.
    pub fn new(bug: Option<Bug>) -> Result<PlantedBug, String> {
        match bug {
            Some(bug) if !COMPILED => Err(format!(
                "--bug {}: this build has no planted bugs; rebuild with `cargo build --release \
                 --features bugs`",
                bug.id()
            )),
            bug => Ok(PlantedBug(bug)),
        }
    }

    /// Returns whether `bug` is enabled. Always false in a build without planted bugs.
    pub fn has(self, bug: Bug) -> bool {
        COMPILED && self.0 == Some(bug)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_bug_is_listed_once_with_a_source_and_a_fault() {
        let ids: BTreeSet<&str> = BUGS.iter().map(|info| info.bug.id()).collect();
        assert_eq!(ids.len(), BUGS.len());
        for info in BUGS {
            assert_eq!(info.bug.id().parse(), Ok(info.bug));
            assert!(!info.source.is_empty() && !info.faults.is_empty(), "{}", info.bug.id());
            let letter = match info.bug.store() {
                BugStore::Raft => "R",
                BugStore::Quorum => "Q",
            };
            assert!(info.bug.id().starts_with(letter), "{}", info.bug.id());
        }
    }

    #[test]
    fn a_build_without_bugs_has_none() {
        assert_eq!(PlantedBug::new(None), Ok(PlantedBug::default()));
        assert!(BUGS.iter().all(|info| !PlantedBug::default().has(info.bug)));
        assert_eq!(PlantedBug::new(Some(Bug::R04)).is_ok(), COMPILED);
    }

    #[test]
    fn parse_error_names_the_unknown_bug() {
        assert!("R99".parse::<Bug>().unwrap_err().contains("`R99`"));
        assert_eq!("r04".parse(), Ok(Bug::R04));
    }
}
