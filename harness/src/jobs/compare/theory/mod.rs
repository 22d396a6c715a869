//! Predicts the behaviour of a setting, for comparison with the measurements.
//!
//! [`PredictedGuarantees`] depends only on the setting. The models in [`staleness`], [`latency`],
//! [`uptime`] and [`scaling`] also use measurements, and [`ring`] computes key movement.

mod latency;
mod ring;
mod scaling;
mod staleness;
mod uptime;

use serde::Serialize;
use squall_checker::model::RegisterGuarantees;

pub(crate) use self::latency::predict_median_latency_ms;
pub(crate) use self::ring::{KeyMovement, measure_key_movement};
pub(crate) use self::scaling::{POINTS_MIN, ScalingLawParameters, ScalingPoint};
pub(crate) use self::staleness::{k_staleness_bound, predict_stale_read_fraction};
pub(crate) use self::uptime::{predict_availability, quorum_availability};
use crate::stores::spec::StoreReplication;
use crate::stores::{SystemPlan, quorum};

/// The consistency and fault tolerance that a store configuration has in theory.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct PredictedGuarantees {
    /// Whether every history is linearizable; `None` if there is no prediction.
    pub(crate) linearizable: Option<bool>,
    /// Whether every read sees the last acknowledged write or a newer one.
    pub(crate) fresh: Option<bool>,
    /// Whether the replicas converge on a value that is not superseded.
    pub(crate) durable: Option<bool>,
    /// Whether no client reads an older value after a newer one.
    pub(crate) monotonic_reads: Option<bool>,
    /// Number of node failures that reads can tolerate.
    pub(crate) reads_survive: u32,
    /// Number of node failures that writes can tolerate.
    pub(crate) writes_survive: u32,
    /// Number of disks that may be lost without losing an acknowledged write.
    pub(crate) disks_survive: u32,
    /// Upper bound on the share of reads that miss the last write: the probability that the read
    /// and write quorums are disjoint (Bailis et al., "Probabilistically Bounded Staleness", 2012).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) stale_at_most: Option<f64>,
    /// Whether a read writes its value back to the replicas before returning it; `None` if the
    /// store has no such option.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) write_back: Option<bool>,
    /// The read and write quorum sizes.
    pub(crate) waits: QuorumSizes,
}

/// The replication factor and the quorum sizes of reads and writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct QuorumSizes {
    pub(crate) replicas: u32,
    /// Number of replies that a read waits for.
    pub(crate) read: u32,
    /// Number of replies that a write waits for when it first asks the replicas for the newest
    /// version; 0 if writes skip that step.
    pub(crate) versions: u32,
    /// Number of durable acknowledgements that a write waits for.
    pub(crate) write: u32,
    /// Whether the coordinator is a leader that counts towards its own quorum, with no network
    /// delay.
    pub(crate) leads: bool,
}

/// Returns the consistency and fault tolerance that `system` has in theory.
pub(crate) fn predict(system: &SystemPlan) -> PredictedGuarantees {
    match system.spec().replication {
        StoreReplication::Quorums(settings) => predict_quorum_store_guarantees(&settings),
        StoreReplication::Raft { has_fresh_reads } => {
            predict_consensus_guarantees(system.nodes(), has_fresh_reads)
        }
        StoreReplication::Unknown => PredictedGuarantees {
            linearizable: None,
            fresh: None,
            durable: None,
            monotonic_reads: None,
            ..predict_consensus_guarantees(system.nodes(), true)
        },
    }
}

fn predict_consensus_guarantees(nodes: u32, reads_use_quorum: bool) -> PredictedGuarantees {
    let nodes = nodes.max(1);
    let minority = (nodes - 1) / 2;
    let majority = nodes / 2 + 1;
    let read = if reads_use_quorum { majority } else { 1 };
    PredictedGuarantees {
        linearizable: Some(reads_use_quorum),
        fresh: Some(reads_use_quorum),
        durable: Some(true),
        monotonic_reads: Some(reads_use_quorum),
        reads_survive: nodes - read,
        writes_survive: minority,
        disks_survive: minority,
        stale_at_most: None,
        write_back: None,
        waits: QuorumSizes { replicas: nodes, read, versions: 0, write: majority, leads: true },
    }
}

/// Predicts the guarantees of the quorum store.
///
/// A write first asks a majority V of the replicas for the newest version, so it gets a higher
/// version than every acknowledged write if V + W > N. Every guarantee needs that. Reads see every
/// acknowledged write if also R + W > N. A value that was read stays visible if the read wrote it
/// back or asked all replicas; only in the first case do later writes see it too.
fn predict_quorum_store_guarantees(settings: &quorum::QuorumSettings) -> PredictedGuarantees {
    let quorum::QuorumSettings { n, r, w, write_back, versions, .. } = *settings;
    let majority = n / 2 + 1;
    let durable = match versions {
        quorum::VersionSchemeOption::Quorum => Some(majority + w > n),
        quorum::VersionSchemeOption::CoordinatorLocal => Some(false),
        // These modes depend on clock skew or are checked against another consistency model.
        quorum::VersionSchemeOption::WallClock
        | quorum::VersionSchemeOption::Hlc
        | quorum::VersionSchemeOption::Vector => None,
    };
    let fresh = durable.map(|durable| durable && r + w > n);
    let monotonic_reads = fresh.map(|fresh| fresh && (write_back || r == n));
    let linearizable = fresh.map(|fresh| fresh && (write_back || r.min(majority) == n));
    let reads_versions = settings.reads_versions_first();
    let version_quorum = if reads_versions { majority } else { 0 };
    PredictedGuarantees {
        linearizable,
        fresh,
        durable,
        monotonic_reads,
        reads_survive: n - r,
        writes_survive: n - w.max(version_quorum),
        disks_survive: w - 1,
        stale_at_most: Some(binomial(n - w, r) / binomial(n, r)),
        write_back: Some(write_back),
        waits: QuorumSizes {
            replicas: n,
            read: r,
            versions: version_quorum,
            write: w,
            leads: false,
        },
    }
}

impl PredictedGuarantees {
    /// Returns whether registers have all of `wanted`; `None` if there is no prediction.
    pub(crate) fn gives(&self, wanted: RegisterGuarantees) -> Option<bool> {
        // A client may read from other replicas than it wrote to, like any other client.
        let predictions = [
            (RegisterGuarantees::REGULAR, self.fresh),
            (RegisterGuarantees::READ_YOUR_WRITES, self.fresh),
            (RegisterGuarantees::DURABLE, self.durable),
            (RegisterGuarantees::MONOTONIC_READS, self.monotonic_reads),
        ];
        let mut needed = predictions.into_iter().filter(|(it, _)| wanted.implies(*it));
        needed.try_fold(true, |all, (_, holds)| Some(all & holds?))
    }

    /// Returns whether Squall knows the store's protocol. For a cluster file it does not, and the
    /// quorum sizes are only those of a typical store.
    pub(crate) fn has_model(&self) -> bool {
        self.linearizable.is_some() || self.write_back.is_some()
    }

    /// Returns the PACELC trade-off (Abadi 2012): the property given up during a partition, and the
    /// one given up in normal operation.
    pub(crate) fn pacelc_tradeoff(&self) -> Option<(&'static str, &'static str)> {
        let partition = |is_consistent| if is_consistent { "availability" } else { "consistency" };
        let otherwise = |is_consistent| if is_consistent { "latency" } else { "consistency" };
        self.linearizable.map(|it| (partition(it), otherwise(it)))
    }
}

/// Returns the binomial coefficient: `n` choose `k`.
fn binomial(n: u32, k: u32) -> f64 {
    if k > n {
        return 0.0;
    }
    (0..k).map(|i| f64::from(n - i) / f64::from(i + 1)).product()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn quorum_prediction(
        n: u32,
        r: u32,
        w: u32,
        write_back: bool,
    ) -> PredictedGuarantees {
        let mut args = vec!["quorum".to_owned(), "--seed=1".into()];
        args.extend(
            [("n", n), ("r", r), ("w", w)].map(|(name, value)| format!("--{name}={value}")),
        );
        args.extend((!write_back).then(|| "--no-write-back".into()));
        predict(&crate::plan::options::plan::plan_from_args(&args).expect("a plan").system)
    }

    #[test]
    fn a_write_needs_a_majority_whenever_it_reads_versions_first() {
        for (options, versions) in
            [("vector", 2), ("hlc", 0), ("hlc --version-read", 2), ("wall-clock", 0)]
        {
            let args = format!("quorum --w 1 --versions {options}");
            let args: Vec<String> = args.split(' ').map(String::from).collect();
            let theory =
                predict(&crate::plan::options::plan::plan_from_args(&args).unwrap().system);
            assert_eq!(
                (theory.waits.versions, theory.writes_survive),
                (versions, 3 - versions.max(1))
            );
        }
    }

    #[test]
    fn quorums_must_meet_for_reads_and_for_the_next_writer() {
        let is = |n, r, w, write_back| quorum_prediction(n, r, w, write_back).linearizable;
        assert_eq!(is(3, 2, 2, true), Some(true));
        assert_eq!(is(3, 2, 2, false), Some(false), "a later read may go back");
        assert_eq!(is(3, 3, 1, true), Some(false), "the next writer may miss the version");
        assert_eq!(is(3, 1, 3, true), Some(true));
        assert_eq!(is(3, 1, 1, true), Some(false));
        assert_eq!(is(5, 3, 3, true), Some(true));
        assert_eq!(is(5, 4, 2, true), Some(false));
        assert_eq!(
            quorum_prediction(3, 2, 2, false).fresh,
            Some(true),
            "but it misses no acknowledged write"
        );
    }

    /// Checks the prediction against an exhaustive model of the protocol: one write in progress on
    /// N replicas, followed by reads and writes, with every choice of replying replicas.
    #[test]
    fn the_prediction_matches_an_exhaustive_protocol_model() {
        for n in 1..=4 {
            for (r, w) in (1..=n).flat_map(|r| (1..=n).map(move |w| (r, w))) {
                for write_back in [false, true] {
                    let broken = protocol::has_violation(n, r, w, write_back);
                    let predicted = quorum_prediction(n, r, w, write_back).linearizable;
                    assert_eq!(predicted, Some(!broken), "N={n} R={r} W={w}, {write_back}");
                }
            }
        }
    }

    /// An untimed model of `node/src/quorum` on sets of replicas.
    mod protocol {
        /// Returns all subsets of `n` replicas with `size` members, as bitmasks.
        fn subsets(n: u32, size: u32) -> impl Iterator<Item = u32> {
            (0..1_u32 << n).filter(move |set| set.count_ones() == size)
        }

        type ReplicaVersions = Vec<u32>;

        /// Returns the replicas' versions after a write of `version` reached `set`.
        fn after_write(replicas: &ReplicaVersions, set: u32, version: u32) -> ReplicaVersions {
            let held = |(index, held): (usize, &u32)| {
                if set >> index & 1 == 1 { version.max(*held) } else { *held }
            };
            replicas.iter().enumerate().map(held).collect()
        }

        fn newest_version(replicas: &ReplicaVersions, set: u32) -> u32 {
            let queried = replicas.iter().enumerate().filter(|(index, _)| set >> index & 1 == 1);
            queried.map(|(_, held)| *held).max().unwrap_or(0)
        }

        /// Returns every possible result of a read, with the replicas' versions afterwards.
        fn read_outcomes(
            replicas: &ReplicaVersions,
            r: u32,
            w: u32,
            write_back: bool,
        ) -> Vec<(u32, ReplicaVersions)> {
            let n = replicas.len() as u32;
            let mut after = Vec::new();
            for set in subsets(n, r) {
                let seen = newest_version(replicas, set);
                let holds =
                    |index: &u32| set >> index & 1 == 1 && replicas[*index as usize] == seen;
                let holders = (0..n).filter(holds).fold(0_u32, |set, index| set | 1 << index);
                let enough = n - r.min(n / 2 + 1) + 1;
                if seen == 0 || !write_back || holders.count_ones() >= enough {
                    after.push((seen, replicas.clone()));
                } else if holders.count_ones() >= w {
                    // The coordinator responds at once and updates the other replicas later.
                    after.push((seen, replicas.clone()));
                } else {
                    let reached = subsets(n, w).filter(|set| set & holders == holders);
                    after.extend(reached.map(|set| (seen, after_write(replicas, set, seen))));
                }
            }
            after
        }

        /// Returns whether some execution is not linearizable: a later read or writer misses a
        /// value that was acknowledged or already read.
        pub(super) fn has_violation(n: u32, r: u32, w: u32, write_back: bool) -> bool {
            let majority = n / 2 + 1;
            let misses = |replicas: &ReplicaVersions, version: u32| {
                subsets(n, r)
                    .chain(subsets(n, majority))
                    .any(|set| newest_version(replicas, set) < version)
            };
            let empty = vec![0; n as usize];
            // Case 1: the write was acknowledged by W replicas.
            if subsets(n, w).any(|set| misses(&after_write(&empty, set, 1), 1)) {
                return true;
            }
            // Case 2: the write is in progress on any set of replicas, and a read observed it.
            (1..1_u32 << n).any(|set| {
                let seen = read_outcomes(&after_write(&empty, set, 1), r, w, write_back);
                seen.iter().any(|(version, replicas)| *version == 1 && misses(replicas, 1))
            })
        }
    }

    #[test]
    fn fault_tolerance_and_staleness_follow_from_the_quorum_sizes() {
        let two = quorum_prediction(3, 2, 2, true);
        assert_eq!((two.reads_survive, two.writes_survive, two.disks_survive), (1, 1, 1));
        assert_eq!(two.stale_at_most, Some(0.0));
        assert_eq!(two.pacelc_tradeoff(), Some(("availability", "latency")));
        let one = quorum_prediction(3, 1, 1, true);
        assert_eq!((one.reads_survive, one.writes_survive), (2, 1), "a writer asks a majority");
        assert!((one.stale_at_most.unwrap() - 2.0 / 3.0).abs() < 1e-9);
    }
}
