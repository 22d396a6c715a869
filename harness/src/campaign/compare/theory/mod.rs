//! Predicts the behaviour of a setting, for comparison with the measurements.
//!
//! [`SettingPrediction`] depends only on the setting. The models in [`staleness`], [`latency`],
//! [`uptime`] and [`scaling`] also use measurements, and [`ring`] computes key movement.

mod latency;
mod ring;
mod scaling;
mod staleness;
mod uptime;

use serde::Serialize;

pub(crate) use self::latency::typical_ms;
pub(crate) use self::ring::{Moved, moved_keys};
pub(crate) use self::scaling::{Fits, POINTS_MIN, Point};
pub(crate) use self::staleness::{missed_at_most, stale_after};
pub(crate) use self::uptime::{served, some_of};
use crate::systems::{SystemPlan, etcd, quorum, raft};

/// The consistency and fault tolerance that a setting has by design.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct Prediction {
    /// Whether every history is linearizable; `None` if there is no prediction.
    pub(crate) linearizable: Option<bool>,
    /// Whether every read sees the last acknowledged write or a newer one.
    pub(crate) fresh: Option<bool>,
    /// Number of nodes that may fail with reads still available.
    pub(crate) reads_survive: u32,
    /// Number of nodes that may fail with writes still available.
    pub(crate) writes_survive: u32,
    /// Number of disks that may be lost without losing an acknowledged write.
    pub(crate) disks_survive: u32,
    /// Upper bound on the share of reads that miss the last write: the probability that the read
    /// and write quorums are disjoint (Bailis et al., "Probabilistically Bounded Staleness", 2012).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) stale_at_most: Option<f64>,
    /// Whether reads write their result back first; `None` if the store has no such option.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) write_back: Option<bool>,
    /// The number of replies that reads and writes wait for.
    pub(crate) waits: Waits,
}

/// The number of replicas, and of replies that each round of an operation waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Waits {
    pub(crate) replicas: u32,
    /// Number of replies that a read waits for.
    pub(crate) read: u32,
    /// Number of replies in a write's version query; 0 if it has no such round.
    pub(crate) versions: u32,
    /// Number of durable acknowledgements that a write waits for.
    pub(crate) write: u32,
    /// Whether the coordinator is itself a replica whose own reply takes no time.
    pub(crate) leads: bool,
}

/// Returns the theoretical properties of a system with these settings.
pub(crate) fn predict(system: &SystemPlan) -> Prediction {
    match system {
        SystemPlan::Quorum(settings) => of_quorum(settings),
        SystemPlan::Raft(raft::Settings { nodes, reads, .. }) => {
            of_majorities(*nodes, *reads != raft::Reads::Local)
        }
        SystemPlan::Etcd(etcd::Settings { nodes, serializable }) => {
            of_majorities(*nodes, !serializable)
        }
        // The protocol of an external store is unknown.
        SystemPlan::ClusterFile(settings) => {
            Prediction { linearizable: None, fresh: None, ..of_majorities(settings.nodes, true) }
        }
    }
}

fn of_majorities(nodes: u32, reads_ask: bool) -> Prediction {
    let nodes = nodes.max(1);
    let minority = (nodes - 1) / 2;
    let majority = nodes / 2 + 1;
    let read = if reads_ask { majority } else { 1 };
    Prediction {
        linearizable: Some(reads_ask),
        fresh: Some(reads_ask),
        reads_survive: nodes - read,
        writes_survive: minority,
        disks_survive: minority,
        stale_at_most: None,
        write_back: None,
        waits: Waits { replicas: nodes, read, versions: 0, write: majority, leads: true },
    }
}

/// Predicts the quorum store, whose writes first query a majority V for the newest version. Reads
/// see every acknowledged write if R + W > N, and later writers do if V + W > N. Reads are
/// monotonic if a returned value is on a quorum, through write-back or because the read waits for
/// all replicas.
fn of_quorum(settings: &quorum::Settings) -> Prediction {
    let quorum::Settings { n, r, w, write_back, versions, .. } = *settings;
    let majority = n / 2 + 1;
    let meets = r + w > n && majority + w > n;
    let stays = write_back || r.min(majority) == n;
    let (fresh, linearizable) = match versions {
        quorum::Versions::Quorum => (Some(meets), Some(meets && stays)),
        quorum::Versions::CoordinatorLocal => (Some(false), Some(false)),
        // These modes depend on clock skew or are checked against another consistency model.
        quorum::Versions::WallClock | quorum::Versions::Hlc | quorum::Versions::Vector => {
            (None, None)
        }
    };
    let asked = if versions == quorum::Versions::Quorum { majority } else { 0 };
    Prediction {
        linearizable,
        fresh,
        reads_survive: n - r,
        writes_survive: n - w.max(asked),
        disks_survive: w - 1,
        stale_at_most: Some(choose(n - w, r) / choose(n, r)),
        write_back: Some(write_back),
        waits: Waits { replicas: n, read: r, versions: asked, write: w, leads: false },
    }
}

impl Prediction {
    /// Returns what the setting gives up during a partition, and otherwise (PACELC, Abadi 2012).
    pub(crate) fn pacelc(&self) -> Option<(&'static str, &'static str)> {
        let partition = |is_consistent| if is_consistent { "availability" } else { "consistency" };
        let otherwise = |is_consistent| if is_consistent { "latency" } else { "consistency" };
        self.linearizable.map(|it| (partition(it), otherwise(it)))
    }
}

/// Returns the binomial coefficient: `n` choose `k`.
fn choose(n: u32, k: u32) -> f64 {
    if k > n {
        return 0.0;
    }
    (0..k).map(|i| f64::from(n - i) / f64::from(i + 1)).product()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn quorum(n: u32, r: u32, w: u32, write_back: bool) -> Prediction {
        let mut words = vec!["quorum".to_owned(), "--seed=1".into()];
        words.extend(
            [("n", n), ("r", r), ("w", w)].map(|(name, value)| format!("--{name}={value}")),
        );
        words.extend((!write_back).then(|| "--no-write-back".into()));
        predict(&crate::options::plan::of_words(&words).expect("a plan").system)
    }

    #[test]
    fn quorums_must_meet_for_reads_and_for_the_next_writer() {
        let is = |n, r, w, write_back| quorum(n, r, w, write_back).linearizable;
        assert_eq!(is(3, 2, 2, true), Some(true));
        assert_eq!(is(3, 2, 2, false), Some(false), "a later read may go back");
        assert_eq!(is(3, 3, 1, true), Some(false), "the next writer may miss the version");
        assert_eq!(is(3, 1, 3, true), Some(true));
        assert_eq!(is(3, 1, 1, true), Some(false));
        assert_eq!(is(5, 3, 3, true), Some(true));
        assert_eq!(is(5, 4, 2, true), Some(false));
        assert_eq!(quorum(3, 2, 2, false).fresh, Some(true), "but it misses no acknowledged write");
    }

    /// Checks the prediction against an exhaustive model of the protocol: one write in progress on
    /// N replicas, followed by reads and writes, with every choice of replying replicas.
    #[test]
    fn the_rule_is_that_of_the_protocol() {
        for n in 1..=4 {
            for (r, w) in (1..=n).flat_map(|r| (1..=n).map(move |w| (r, w))) {
                for write_back in [false, true] {
                    let broken = protocol::is_broken(n, r, w, write_back);
                    let predicted = quorum(n, r, w, write_back).linearizable;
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

        type Replicas = Vec<u32>;

        /// Returns the replicas' versions after a write of `version` reached `set`.
        fn written(replicas: &Replicas, set: u32, version: u32) -> Replicas {
            let held = |(place, held): (usize, &u32)| {
                if set >> place & 1 == 1 { version.max(*held) } else { *held }
            };
            replicas.iter().enumerate().map(held).collect()
        }

        fn newest(replicas: &Replicas, set: u32) -> u32 {
            let asked = replicas.iter().enumerate().filter(|(place, _)| set >> place & 1 == 1);
            asked.map(|(_, held)| *held).max().unwrap_or(0)
        }

        /// Returns every possible result of a read, with the replicas' versions afterwards.
        fn reads(replicas: &Replicas, r: u32, w: u32, write_back: bool) -> Vec<(u32, Replicas)> {
            let n = replicas.len() as u32;
            let mut after = Vec::new();
            for set in subsets(n, r) {
                let seen = newest(replicas, set);
                let holds =
                    |place: &u32| set >> place & 1 == 1 && replicas[*place as usize] == seen;
                let holders = (0..n).filter(holds).fold(0_u32, |set, place| set | 1 << place);
                let enough = n - r.min(n / 2 + 1) + 1;
                if seen == 0 || !write_back || holders.count_ones() >= enough {
                    after.push((seen, replicas.clone()));
                } else if holders.count_ones() >= w {
                    // The coordinator responds at once and updates the other replicas later.
                    after.push((seen, replicas.clone()));
                } else {
                    let reached = subsets(n, w).filter(|set| set & holders == holders);
                    after.extend(reached.map(|set| (seen, written(replicas, set, seen))));
                }
            }
            after
        }

        /// Returns whether some execution is not linearizable: a later read or writer misses a
        /// value that was acknowledged or already read.
        pub(super) fn is_broken(n: u32, r: u32, w: u32, write_back: bool) -> bool {
            let majority = n / 2 + 1;
            let misses = |replicas: &Replicas, version: u32| {
                subsets(n, r).chain(subsets(n, majority)).any(|set| newest(replicas, set) < version)
            };
            let empty = vec![0; n as usize];
            // Case 1: the write was acknowledged by W replicas.
            if subsets(n, w).any(|set| misses(&written(&empty, set, 1), 1)) {
                return true;
            }
            // Case 2: the write is in progress on any set of replicas, and a read observed it.
            (1..1_u32 << n).any(|set| {
                let seen = reads(&written(&empty, set, 1), r, w, write_back);
                seen.iter().any(|(version, replicas)| *version == 1 && misses(replicas, 1))
            })
        }
    }

    #[test]
    fn what_is_away_and_what_is_missed_follows_from_the_numbers() {
        let two = quorum(3, 2, 2, true);
        assert_eq!((two.reads_survive, two.writes_survive, two.disks_survive), (1, 1, 1));
        assert_eq!(two.stale_at_most, Some(0.0));
        assert_eq!(two.pacelc(), Some(("availability", "latency")));
        let one = quorum(3, 1, 1, true);
        assert_eq!((one.reads_survive, one.writes_survive), (2, 1), "a writer asks a majority");
        assert!((one.stale_at_most.unwrap() - 2.0 / 3.0).abs() < 1e-9);
    }
}
