//! Generates versions for writes. The scheme determines the counter, and therefore whether the
//! store is correct. In every scheme, no version is issued twice.

use squall_record::trace::{ValueVersion, VersionVector};

use super::config::{QuorumConfig, VersioningScheme};
use super::hybrid_clock::HybridClock;
use crate::bugs::{Bug, PlantedBug};
use crate::core::NodeClockTimes;
use crate::members::SharedStr;

const NS_PER_MS: i64 = 1_000_000;

/// Maximum number of actors (coordinator incarnations that wrote the key) in a version vector. A
/// write that would exceed it fails.
const ACTORS_MAX: usize = 1024;

/// Number of actors, besides the writer, that planted bug Q16 leaves in a version vector.
const PRUNED_ACTORS: usize = 2;

/// The versions that a coordinator read from a majority of replicas before a write. Has the default
/// value if the write made no such read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ObservedVersions {
    /// The highest version counter observed.
    pub(super) counter: u64,
    /// The join of the observed version vectors.
    pub(super) vector: VersionVector,
}

/// The result of generating a version.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NextVersion {
    /// A unique version with its version vector, which is empty if versions are totally ordered.
    Version(ValueVersion, VersionVector),
    /// The write must wait for the hybrid logical clock. Either the node has just restarted, or a
    /// higher upper bound on its timestamps must first become durable.
    NotYet,
    /// The counter or the version vector has reached its limit.
    Exhausted,
}

/// Generates the versions of one incarnation of a coordinator.
#[derive(Debug)]
pub(super) struct VersionGenerator {
    /// The last version generated; its node and incarnation never change.
    last: ValueVersion,
    scheme: VersioningScheme,
    needs_version_read: bool,
    clock_offset_ns: i64,
    pub(super) clock: HybridClock,
    planted: PlantedBug,
}

impl VersionGenerator {
    pub(super) fn new(config: &QuorumConfig, incarnation: u64) -> VersionGenerator {
        let last = ValueVersion {
            counter: 0,
            node: config.members.name(config.me).clone(),
            incarnation,
            sequence: 0,
        };
        VersionGenerator {
            last,
            scheme: config.versions,
            needs_version_read: config.needs_version_read(),
            clock_offset_ns: config.clock_offset_ms.saturating_mul(NS_PER_MS),
            clock: HybridClock::new(config.planted),
            planted: config.planted,
        }
    }

    /// Returns whether a put must read versions from the replicas first.
    pub(super) fn needs_version_read(&self) -> bool {
        self.needs_version_read
    }

    /// Returns the wall-clock time plus the configured clock offset.
    pub(super) fn wall_ns(&self, now: NodeClockTimes) -> u64 {
        now.wall_ns.saturating_add_signed(self.clock_offset_ns)
    }

    /// Generates a version. It is unique, because no sequence number is reused within an
    /// incarnation and no incarnation is reused.
    pub(super) fn next_version(
        &mut self,
        now: NodeClockTimes,
        observed: &ObservedVersions,
    ) -> NextVersion {
        let counter = match self.scheme {
            VersioningScheme::Quorum => observed.counter.checked_add(1),
            // Also exceed this incarnation's own versions, which the vector covers implicitly, so
            // that a superseding write always has the higher counter.
            VersioningScheme::Vector => observed.counter.max(self.last.counter).checked_add(1),
            VersioningScheme::WallClock => Some(self.wall_ns(now)),
            VersioningScheme::CoordinatorLocal => self.last.counter.checked_add(1),
            VersioningScheme::Hlc => {
                match self.clock.next_timestamp(self.wall_ns(now), now.mono_ns, observed.counter) {
                    Some(stamp) => Some(stamp),
                    None => return NextVersion::NotYet,
                }
            }
        };
        let Some(counter) = counter else { return NextVersion::Exhausted };
        let mut version =
            ValueVersion { counter, sequence: self.last.sequence + 1, ..self.last.clone() };
        if self.planted.has(Bug::Q07) {
            (version.node, version.incarnation, version.sequence) = (SharedStr::from("all"), 1, 1);
        }
        let mut vector = VersionVector::default();
        if self.scheme == VersioningScheme::Vector {
            vector = observed.vector.clone();
            if self.planted.has(Bug::Q16) {
                vector = prune_vector(vector);
            }
            vector.include(&version);
        }
        if vector.actor_count() > ACTORS_MAX {
            return NextVersion::Exhausted;
        }
        self.last = version.clone();
        NextVersion::Version(version, vector)
    }
}

/// Truncates a version vector to the entries with the highest counters. This loses causal history
/// on purpose: it is the planted bug Q16.
fn prune_vector(vector: VersionVector) -> VersionVector {
    let mut counts: Vec<(SharedStr, u64, u64)> = vector.into();
    counts.sort_by_key(|(.., count)| std::cmp::Reverse(*count));
    counts.truncate(PRUNED_ACTORS);
    VersionVector::from(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: NodeClockTimes = NodeClockTimes { mono_ns: 5, wall_ns: 2_000_000 };

    fn new_generator(versions: VersioningScheme, clock_offset_ms: i64) -> VersionGenerator {
        let config = QuorumConfig { versions, clock_offset_ms, ..crate::fixtures::single_node() };
        VersionGenerator::new(&config, 4)
    }

    fn observed(counter: u64) -> ObservedVersions {
        ObservedVersions { counter, vector: VersionVector::default() }
    }

    fn next_counter_and_sequence(source: &mut VersionGenerator, counter_seen: u64) -> (u64, u64) {
        let NextVersion::Version(version, vector) =
            source.next_version(NOW, &observed(counter_seen))
        else {
            panic!("no version");
        };
        assert!(vector.is_empty());
        assert_eq!((version.node.as_ref(), version.incarnation), ("n1", 4));
        (version.counter, version.sequence)
    }

    #[test]
    fn the_quorum_scheme_counts_on_from_what_replicas_hold() {
        let mut source = new_generator(VersioningScheme::Quorum, 0);
        assert_eq!(
            [
                next_counter_and_sequence(&mut source, 7),
                next_counter_and_sequence(&mut source, 7),
                next_counter_and_sequence(&mut source, 0)
            ],
            [(8, 1), (8, 2), (1, 3)]
        );
        assert_eq!(source.next_version(NOW, &observed(u64::MAX)), NextVersion::Exhausted);
    }

    #[test]
    fn the_wall_clock_is_shifted_both_ways_and_never_wraps() {
        assert_eq!(
            next_counter_and_sequence(&mut new_generator(VersioningScheme::WallClock, 3), 0),
            (5_000_000, 1)
        );
        assert_eq!(
            next_counter_and_sequence(&mut new_generator(VersioningScheme::WallClock, -1), 0),
            (1_000_000, 1)
        );
        assert_eq!(
            next_counter_and_sequence(&mut new_generator(VersioningScheme::WallClock, i64::MIN), 0),
            (0, 1)
        );
    }

    #[test]
    fn a_coordinator_that_counts_alone_ignores_the_replicas() {
        let mut source = new_generator(VersioningScheme::CoordinatorLocal, 0);
        assert_eq!(
            [next_counter_and_sequence(&mut source, 7), next_counter_and_sequence(&mut source, 7)],
            [(1, 1), (2, 2)]
        );
    }

    #[test]
    fn a_hybrid_version_waits_for_its_ceiling_and_passes_what_was_seen() {
        let mut source = new_generator(VersioningScheme::Hlc, 3);
        assert_eq!(source.next_version(NOW, &observed(0)), NextVersion::NotYet);
        let ceiling = source.clock.take_unlogged_timestamp_bound().unwrap();
        source.clock.on_timestamp_bound_durable(ceiling);
        assert_eq!(
            [
                next_counter_and_sequence(&mut source, 0),
                next_counter_and_sequence(&mut source, 7_000_000)
            ],
            [(5_000_000, 1), (7_000_001, 2)]
        );
    }

    #[test]
    fn a_vector_counts_what_was_seen_and_itself() {
        let mut source = new_generator(VersioningScheme::Vector, 0);
        let before =
            ObservedVersions { counter: 7, vector: VersionVector::from(vec![("n2".into(), 1, 3)]) };
        let NextVersion::Version(version, vector) = source.next_version(NOW, &before) else {
            panic!("no version");
        };
        assert_eq!(version.counter, 8);
        assert_eq!(vector, VersionVector::from(vec![("n1".into(), 4, 1), ("n2".into(), 1, 3)]));
        let crowd: Vec<_> = (0..1024).map(|incarnation| ("n2".into(), incarnation, 1)).collect();
        let crowd = ObservedVersions { counter: 7, vector: VersionVector::from(crowd) };
        assert_eq!(source.next_version(NOW, &crowd), NextVersion::Exhausted);
    }
}
