//! Generates versions for writes. The scheme determines the counter, and therefore whether the
//! store is correct. In every scheme, no version is issued twice.

use super::config::{QuorumConfig, VersionScheme};
use super::hybrid_clock::HybridClock;
use crate::bugs::{Bug, Planted};
use crate::core::Now;
use crate::members::Text;
use crate::vector::Vector;
use crate::version::Version;

const NS_PER_MS: i64 = 1_000_000;

/// Maximum number of actors (coordinator incarnations that wrote the key) in a version vector. A
/// write that would exceed it fails.
const ACTORS_MAX: usize = 1024;

/// Number of actors, besides the writer, that planted bug Q16 leaves in a version vector.
const PRUNED_ACTORS: usize = 2;

/// The result of a put's version read from a majority; the default if there was no such read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Seen {
    /// The highest version counter observed.
    pub(super) counter: u64,
    /// The join of the observed version vectors.
    pub(super) vector: Vector,
}

/// The result of generating a version.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Made {
    /// A unique version with its version vector, which is empty if versions are totally ordered.
    Version(Version, Vector),
    /// The hybrid clock cannot issue a timestamp yet.
    NotYet,
    /// The counter or the version vector has reached its limit.
    Exhausted,
}

/// Generates the versions of one incarnation of a coordinator.
#[derive(Debug)]
pub(super) struct VersionSource {
    /// The last version generated; its node and incarnation never change.
    last: Version,
    scheme: VersionScheme,
    asks_replicas: bool,
    clock_offset_ns: i64,
    pub(super) clock: HybridClock,
    planted: Planted,
}

impl VersionSource {
    pub(super) fn new(config: &QuorumConfig, incarnation: u64) -> VersionSource {
        let last = Version {
            counter: 0,
            node: config.members.name(config.me).clone(),
            incarnation,
            sequence: 0,
        };
        VersionSource {
            last,
            scheme: config.versions,
            asks_replicas: config.asks_replicas(),
            clock_offset_ns: config.clock_offset_ms.saturating_mul(NS_PER_MS),
            clock: HybridClock::new(config.planted),
            planted: config.planted,
        }
    }

    /// Returns whether a put must read versions from the replicas first.
    pub(super) fn asks_replicas(&self) -> bool {
        self.asks_replicas
    }

    /// Returns the wall-clock time plus the configured clock offset.
    pub(super) fn wall_ns(&self, now: Now) -> u64 {
        now.wall_ns.saturating_add_signed(self.clock_offset_ns)
    }

    /// Generates a version. It is unique, because no sequence number is reused within an
    /// incarnation and no incarnation is reused.
    pub(super) fn next(&mut self, now: Now, seen: &Seen) -> Made {
        let counter = match self.scheme {
            VersionScheme::Quorum => seen.counter.checked_add(1),
            // Also exceed this incarnation's own versions, which the vector covers implicitly, so
            // that a superseding write always has the higher counter.
            VersionScheme::Vector => seen.counter.max(self.last.counter).checked_add(1),
            VersionScheme::WallClock => Some(self.wall_ns(now)),
            VersionScheme::CoordinatorLocal => self.last.counter.checked_add(1),
            VersionScheme::Hlc => {
                match self.clock.next(self.wall_ns(now), now.mono_ns, seen.counter) {
                    Some(stamp) => Some(stamp),
                    None => return Made::NotYet,
                }
            }
        };
        let Some(counter) = counter else { return Made::Exhausted };
        let mut version =
            Version { counter, sequence: self.last.sequence + 1, ..self.last.clone() };
        if self.planted.has(Bug::Q07) {
            (version.node, version.incarnation, version.sequence) = (Text::from("all"), 1, 1);
        }
        let mut vector = Vector::default();
        if self.scheme == VersionScheme::Vector {
            vector = seen.vector.clone();
            if self.planted.has(Bug::Q16) {
                vector = pruned(vector);
            }
            vector.include(&version);
        }
        if vector.actor_count() > ACTORS_MAX {
            return Made::Exhausted;
        }
        self.last = version.clone();
        Made::Version(version, vector)
    }
}

/// Planted bug Q16: keeps only the actors with the highest counts.
fn pruned(vector: Vector) -> Vector {
    let mut counts: Vec<(Text, u64, u64)> = vector.into();
    counts.sort_by_key(|(.., count)| std::cmp::Reverse(*count));
    counts.truncate(PRUNED_ACTORS);
    Vector::from(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Now = Now { mono_ns: 5, wall_ns: 2_000_000 };

    fn source(versions: VersionScheme, clock_offset_ms: i64) -> VersionSource {
        let config = QuorumConfig { versions, clock_offset_ms, ..QuorumConfig::of_one() };
        VersionSource::new(&config, 4)
    }

    fn seen(counter: u64) -> Seen {
        Seen { counter, vector: Vector::default() }
    }

    fn made(source: &mut VersionSource, counter_seen: u64) -> (u64, u64) {
        let Made::Version(version, vector) = source.next(NOW, &seen(counter_seen)) else {
            panic!("no version");
        };
        assert!(vector.is_empty());
        assert_eq!((version.node.as_ref(), version.incarnation), ("n1", 4));
        (version.counter, version.sequence)
    }

    #[test]
    fn the_quorum_scheme_counts_on_from_what_replicas_hold() {
        let mut source = source(VersionScheme::Quorum, 0);
        assert_eq!(
            [made(&mut source, 7), made(&mut source, 7), made(&mut source, 0)],
            [(8, 1), (8, 2), (1, 3)]
        );
        assert_eq!(source.next(NOW, &seen(u64::MAX)), Made::Exhausted);
    }

    #[test]
    fn the_wall_clock_is_shifted_both_ways_and_never_wraps() {
        assert_eq!(made(&mut source(VersionScheme::WallClock, 3), 0), (5_000_000, 1));
        assert_eq!(made(&mut source(VersionScheme::WallClock, -1), 0), (1_000_000, 1));
        assert_eq!(made(&mut source(VersionScheme::WallClock, i64::MIN), 0), (0, 1));
    }

    #[test]
    fn a_coordinator_that_counts_alone_ignores_the_replicas() {
        let mut source = source(VersionScheme::CoordinatorLocal, 0);
        assert_eq!([made(&mut source, 7), made(&mut source, 7)], [(1, 1), (2, 2)]);
    }

    #[test]
    fn a_hybrid_version_waits_for_its_ceiling_and_passes_what_was_seen() {
        let mut source = source(VersionScheme::Hlc, 3);
        assert_eq!(source.next(NOW, &seen(0)), Made::NotYet);
        let ceiling = source.clock.take_wanted().unwrap();
        source.clock.settle(ceiling);
        assert_eq!(
            [made(&mut source, 0), made(&mut source, 7_000_000)],
            [(5_000_000, 1), (7_000_001, 2)]
        );
    }

    #[test]
    fn a_vector_counts_what_was_seen_and_itself() {
        let mut source = source(VersionScheme::Vector, 0);
        let before = Seen { counter: 7, vector: Vector::from(vec![("n2".into(), 1, 3)]) };
        let Made::Version(version, vector) = source.next(NOW, &before) else {
            panic!("no version");
        };
        assert_eq!(version.counter, 8);
        assert_eq!(vector, Vector::from(vec![("n1".into(), 4, 1), ("n2".into(), 1, 3)]));
        let crowd: Vec<_> = (0..1024).map(|life| ("n2".into(), life, 1)).collect();
        let crowd = Seen { counter: 7, vector: Vector::from(crowd) };
        assert_eq!(source.next(NOW, &crowd), Made::Exhausted);
    }
}
