//! The configuration of a quorum node.

use crate::bugs::PlantedBug;
use crate::members::{MemberTable, NodeIndex, SharedStr};

/// Where the counter of a new version comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum VersioningScheme {
    /// One more than the highest version on a majority of the replicas. This is the correct scheme.
    Quorum,
    /// The coordinator's wall-clock time in ns. Incorrect when clock skew exceeds the duration of a
    /// put.
    WallClock,
    /// A counter of puts local to the coordinator. Incorrect when two coordinators write the same
    /// key.
    CoordinatorLocal,
    /// A hybrid logical clock: the wall clock, advanced past every timestamp that the node has
    /// seen. Incorrect under clock skew, unless `--version-read` is also set.
    Hlc,
    /// Version vectors: concurrent puts are kept as siblings, and a get returns all of them.
    Vector,
}

impl VersioningScheme {
    /// Returns the scheme's name as used on the command line and in the trace.
    pub fn name(self) -> &'static str {
        match self {
            VersioningScheme::Quorum => "quorum",
            VersioningScheme::WallClock => "wall-clock",
            VersioningScheme::CoordinatorLocal => "coordinator-local",
            VersioningScheme::Hlc => "hlc",
            VersioningScheme::Vector => "vector",
        }
    }
}

/// When a tombstone may be purged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum TombstonePolicy {
    /// Purge a tombstone once no older write can reach any replica of its key. This is the correct
    /// rule.
    Safe,
    /// Each replica purges a tombstone after a grace period. Incorrect when a replica is down, or a
    /// hint or message is delayed, for longer than that period.
    Grace,
    /// Never purge tombstones.
    Never,
}

impl TombstonePolicy {
    /// Returns the policy's name as used on the command line and in the trace.
    pub fn name(self) -> &'static str {
        match self {
            TombstonePolicy::Safe => "safe",
            TombstonePolicy::Grace => "grace",
            TombstonePolicy::Never => "never",
        }
    }
}

/// Settings for background maintenance: anti-entropy, hinted handoff and tombstone purging.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MaintenanceConfig {
    /// Interval between anti-entropy comparisons, in ms; 0 disables them.
    pub anti_entropy_ms: u64,
    /// Enables hinted handoff: a coordinator stores unacknowledged writes and resends them later.
    pub hints: bool,
    /// Determines when tombstones may be purged.
    pub reaping: TombstonePolicy,
    /// Minimum age of a tombstone before it can be purged, in ms.
    pub reap_after_ms: u64,
}

impl Default for MaintenanceConfig {
    /// Enables anti-entropy, hinted handoff and tombstone purging.
    ///
    /// Anti-entropy contacts one peer every 500 ms. In a cluster of five, each peer therefore gets
    /// a message of a few kB every two seconds.
    ///
    /// Tombstones are kept for two seconds. That is longer than an operation takes, so purging
    /// rarely has to wait for a pending operation.
    fn default() -> MaintenanceConfig {
        MaintenanceConfig {
            anti_entropy_ms: 500,
            hints: true,
            reaping: TombstonePolicy::Safe,
            reap_after_ms: 2000,
        }
    }
}

/// The configuration of one node of the quorum store. Validate it with [`QuorumConfig::check`]
/// before use.
#[derive(Clone, Debug)]
pub struct QuorumConfig {
    /// All cluster members, including this node.
    pub members: MemberTable,
    /// This node's index among the members.
    pub me: NodeIndex,
    /// Replicas per key (N).
    pub n: usize,
    /// Replies a get waits for (R).
    pub r: usize,
    /// Durable acknowledgements a put or a write-back waits for (W).
    pub w: usize,
    /// Whether a get makes its result durable on W replicas before returning it.
    pub write_back: bool,
    /// The scheme that assigns versions to writes.
    pub versions: VersioningScheme,
    /// Whether a put first reads the key's versions from a majority when versions come from hybrid
    /// logical clocks. The `quorum` versioning scheme always does so.
    pub version_read: bool,
    /// Offset added to the wall clock for clock-based versions, in ms.
    pub clock_offset_ms: i64,
    /// Whether a get asks one replica for the value and the others for digests.
    pub digest_reads: bool,
    /// Settings for anti-entropy, hinted handoff and tombstone purging.
    pub upkeep: MaintenanceConfig,
    /// Virtual nodes per member on the hash ring.
    pub vnodes: u16,
    /// The failure domain of each member, in member order. If empty, the ring alone places
    /// replicas.
    pub domains: Vec<SharedStr>,
    /// Timeout after which a request to a replica is resent, in ms.
    pub call_timeout_ms: u64,
    /// Timeout for a client operation, in ms.
    pub op_timeout_ms: u64,
    /// The deliberate bug that this node runs with in order to test the checker, if any.
    pub planted: PlantedBug,
}

impl QuorumConfig {
    /// Checks that the parameters are in range and consistent.
    ///
    /// # Errors
    /// A message for the user that names the option and its value.
    pub fn check(&self) -> Result<(), String> {
        let members = self.members.count();
        if self.n == 0 || self.n > members {
            return Err(format!(
                "--n {} is not between 1 and the number of members, {members}",
                self.n
            ));
        }
        if self.r == 0 || self.r > self.n {
            return Err(format!("--r {} is not between 1 and --n {}", self.r, self.n));
        }
        if self.w == 0 || self.w > self.n {
            return Err(format!("--w {} is not between 1 and --n {}", self.w, self.n));
        }
        if self.vnodes == 0 {
            return Err("--vnodes is 0; it must be at least 1".to_owned());
        }
        if !self.domains.is_empty() && self.domains.len() != members {
            let given = self.domains.len();
            return Err(format!(
                "only {given} of {members} members have a --domain; specify a domain for every \
                 member or for none"
            ));
        }
        if self.version_read && self.versions != VersioningScheme::Hlc {
            let scheme = self.versions.name();
            return Err(format!(
                "--version-read works only with --versions hlc, not with --versions {scheme}"
            ));
        }
        if self.call_timeout_ms == 0 || self.op_timeout_ms == 0 {
            return Err("--call-timeout-ms and --op-timeout-ms must be at least 1".to_owned());
        }
        Ok(())
    }

    /// Returns whether a put first reads the current versions from the replicas.
    pub fn needs_version_read(&self) -> bool {
        match self.versions {
            VersioningScheme::Quorum | VersioningScheme::Vector => true,
            VersioningScheme::Hlc => self.version_read,
            VersioningScheme::WallClock | VersioningScheme::CoordinatorLocal => false,
        }
    }

    /// Returns the size of a majority of the N replicas: floor(N/2) + 1.
    pub fn majority(&self) -> usize {
        self.n / 2 + 1
    }

    /// Returns how many replicas must already have the newest version for a get to skip writing it
    /// back.
    ///
    /// Every later get and put must reach one of these replicas. A get reads from R replicas and a
    /// put reads versions from a majority, so the result is `N - min(R, majority) + 1`.
    ///
    /// The well-known `N - R + 1` is not enough, because it considers only gets. With N=5 and R=4,
    /// it accepts a version that only 2 replicas have. A later put could read from the other 3 and
    /// pick a lower version, so its value would be lost.
    pub fn min_replicas_to_skip_write_back(&self) -> usize {
        self.n - self.r.min(self.majority()) + 1
    }

    /// Returns a checksum of the settings that all nodes must share: key placement, and whether
    /// version vectors are used. R, W and the other settings affect only the coordinator.
    pub fn layout_checksum(&self) -> u32 {
        let names: Vec<&str> = self.members.names().iter().map(AsRef::as_ref).collect();
        let mut text =
            format!("quorum n={} vnodes={} members={}", self.n, self.vnodes, names.join(","));
        if self.versions == VersioningScheme::Vector {
            text.push_str(" vectors");
        }
        if !self.domains.is_empty() {
            let domains: Vec<&str> = self.domains.iter().map(AsRef::as_ref).collect();
            text.push_str(&format!(" domains={}", domains.join(",")));
        }
        crc32fast::hash(text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(members: usize, n: usize, r: usize, w: usize) -> QuorumConfig {
        let names: Vec<String> = (1..=members).map(|number| format!("n{number}")).collect();
        QuorumConfig {
            members: MemberTable::new(names.iter().map(String::as_str)).unwrap(),
            n,
            r,
            w,
            vnodes: 8,
            ..crate::fixtures::single_node()
        }
    }

    #[test]
    fn refuses_numbers_that_do_not_fit_and_names_them() {
        assert!(config(5, 3, 2, 2).check().is_ok());
        assert!(
            config(2, 3, 2, 2)
                .check()
                .unwrap_err()
                .contains("--n 3 is not between 1 and the number of members, 2")
        );
        assert!(
            config(5, 3, 4, 2).check().unwrap_err().contains("--r 4 is not between 1 and --n 3")
        );
        assert!(config(5, 3, 2, 0).check().unwrap_err().contains("--w 0"));
        let odd = QuorumConfig { version_read: true, ..config(5, 3, 2, 2) };
        assert!(odd.check().unwrap_err().contains("not with --versions quorum"));
    }

    #[test]
    fn holders_meet_every_later_get_and_every_later_version_read() {
        for n in 1..=7 {
            for r in 1..=n {
                let config = config(7, n, r, 1);
                let holders = config.min_replicas_to_skip_write_back();
                assert!(holders + r > n && holders + config.majority() > n);
                assert!(
                    holders == 1 || holders - 1 + r <= n || holders - 1 + config.majority() <= n,
                    "one less would do"
                );
            }
        }
        assert_eq!(config(5, 5, 4, 3).min_replicas_to_skip_write_back(), 3, "N-R+1 would be 2");
    }

    #[test]
    fn nodes_that_place_keys_differently_have_different_layouts() {
        let base = config(5, 3, 2, 2);
        assert_eq!(
            base.layout_checksum(),
            QuorumConfig { r: 1, w: 1, me: NodeIndex(2), ..base.clone() }.layout_checksum()
        );
        assert_ne!(base.layout_checksum(), QuorumConfig { n: 4, ..base.clone() }.layout_checksum());
        assert_ne!(
            base.layout_checksum(),
            QuorumConfig { vnodes: 9, ..base.clone() }.layout_checksum()
        );
        let vectors = QuorumConfig { versions: VersioningScheme::Vector, ..base.clone() };
        assert_ne!(base.layout_checksum(), vectors.layout_checksum());
        let racks = |names: [&str; 5]| QuorumConfig {
            domains: names.map(SharedStr::from).to_vec(),
            ..base.clone()
        };
        let (spread, other) = (racks(["a", "a", "b", "b", "c"]), racks(["a", "b", "b", "b", "c"]));
        assert!(
            spread.layout_checksum() != base.layout_checksum()
                && spread.layout_checksum() != other.layout_checksum()
        );
        assert_eq!(spread.check(), Ok(()));
        let few = QuorumConfig { domains: vec!["a".into()], ..base.clone() };
        assert!(few.check().unwrap_err().contains("1 of 5 members have a --domain"));
    }
}
