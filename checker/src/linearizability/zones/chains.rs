//! Links value clusters into chains through their compare-and-sets, and merges each chain into one
//! cluster.

use rustc_hash::FxHashMap;

use super::by_value::{ClusterBuilder, RepeatedValue};
use super::{BestCertificate, Certificate, OperationTimes, RegisterOpRef, ValueCluster};
use crate::history::values::ValueId;

/// An optional index per cluster. Stored as an array, because with compare-and-sets nearly every
/// cluster has one.
#[derive(Default)]
pub(super) struct ClusterLinks(Vec<u32>);

impl ClusterLinks {
    const NONE: u32 = u32::MAX;

    fn for_clusters(count: usize) -> ClusterLinks {
        ClusterLinks(vec![ClusterLinks::NONE; count])
    }

    pub(super) fn get(&self, cluster: u32) -> Option<u32> {
        self.0.get(cluster as usize).copied().filter(|link| *link != ClusterLinks::NONE)
    }

    fn set(&mut self, cluster: u32, link: u32) {
        self.0[cluster as usize] = link;
    }
}

/// The compare-and-sets of each chain, in chain order.
#[derive(Default)]
pub(in super::super) struct CasChains {
    /// Each chain's range in `operations`, keyed by its first write. Never iterated.
    bounds: FxHashMap<RegisterOpRef, (u32, u32)>,
    operations: Vec<RegisterOpRef>,
}

impl CasChains {
    /// Returns the compare-and-sets of the chain that starts with `write`, if any.
    pub(in super::super) fn starting_at(&self, write: RegisterOpRef) -> &[RegisterOpRef] {
        let bounds = self.bounds.get(&write);
        bounds.map_or(&[], |&(begin, end)| &self.operations[begin as usize..end as usize])
    }
}

impl ClusterBuilder {
    /// Merges each chain into the cluster of its first write, and offers a certificate for any
    /// conflict within a chain. Returns the compare-and-sets of each chain. The later clusters of a
    /// chain no longer count separately.
    ///
    /// # Errors
    /// If a compare-and-set that took effect expected a value with two writers.
    pub(super) fn link_chains(
        &mut self,
        times: &OperationTimes<'_>,
        best: &mut BestCertificate,
    ) -> Result<CasChains, RepeatedValue> {
        let mut cas_of = ClusterLinks::for_clusters(self.clusters.len());
        for (cas, &(cluster, _)) in (0..).zip(&self.cas) {
            cas_of.set(cluster, cas);
        }
        let complete = self.link_applied_cas(times, &cas_of, best)?;
        let mut chains = CasChains::default();
        let mut reached = vec![false; self.cas.len()];
        for head in 0..self.clusters.len() as u32 {
            if cas_of.get(head).is_some() || self.replaced_by.get(head).is_none() {
                continue;
            }
            let begin = chains.operations.len() as u32;
            let cluster = self.merge_chain(times, head, &mut reached, &mut chains.operations, best);
            chains.bounds.insert(cluster.write, (begin, chains.operations.len() as u32));
            self.chains.push((head, cluster));
        }
        let unreached = self
            .shown_by
            .iter()
            .zip(reached)
            .find(|(shown_by, reached)| shown_by.is_some() && !reached);
        if let Some((&Some(operation), _)) = unreached
            && complete
        {
            best.offer(times, Certificate::Circle { operation });
        }
        Ok(chains)
    }

    /// Maps each indeterminate compare-and-set that took effect to an operation proving it.
    pub(super) fn indeterminate_cas_evidence(&self) -> FxHashMap<RegisterOpRef, RegisterOpRef> {
        let evidence =
            self.cas.iter().zip(&self.shown_by).filter_map(|(&(cluster, _), &shown_by)| {
                let write = self.clusters[cluster as usize].write;
                shown_by.filter(|shown_by| *shown_by != write).map(|shown_by| (write, shown_by))
            });
        evidence.collect()
    }

    /// Determines which compare-and-sets took effect, and links each to the value it replaced.
    /// Returns whether every link was made.
    fn link_applied_cas(
        &mut self,
        times: &OperationTimes<'_>,
        cas_of: &ClusterLinks,
        best: &mut BestCertificate,
    ) -> Result<bool, RepeatedValue> {
        self.replaced_by = ClusterLinks::for_clusters(self.clusters.len());
        self.shown_by = vec![None; self.cas.len()];
        let mut complete = true;
        let mut work = Vec::new();
        for (cas, &(cluster, _)) in self.cas.iter().enumerate() {
            let cluster = &self.clusters[cluster as usize];
            if cluster.took_effect() {
                let returned = times.returned_ns(cluster.write) != OperationTimes::NEVER;
                self.shown_by[cas] = Some(if returned { cluster.write } else { cluster.first });
                work.push(cas as u32);
            }
        }
        // Work in file order, so that of two that replaced the same value the later is reported as
        // the conflict.
        let mut next = 0;
        while let Some(&cas) = work.get(next) {
            next += 1;
            let (_, expected): (u32, ValueId) = self.cas[cas as usize];
            let shown_by = self.shown_by[cas as usize]
                .expect("what is in the work list was shown to have happened");
            let Some(found) = self.cluster_of.get(expected) else {
                best.offer(times, self.unwritten_read_certificate(times, shown_by, expected));
                complete = false;
                continue;
            };
            if self.clusters[found as usize].repeated {
                return Err(RepeatedValue);
            }
            if let Some(other) = self.replaced_by.get(found) {
                let other = self.shown_by[other as usize].expect("only what happened is linked");
                best.offer(times, Certificate::ReplacedTwice { one: other, other: shown_by });
                complete = false;
                continue;
            }
            self.replaced_by.set(found, cas);
            if let Some(earlier) = cas_of.get(found)
                && self.shown_by[earlier as usize].is_none()
            {
                self.shown_by[earlier as usize] = Some(shown_by);
                work.push(earlier);
            }
        }
        Ok(complete)
    }

    /// Follows the chain from `head`, appending its compare-and-sets to `chain`, and returns it as
    /// one cluster.
    fn merge_chain(
        &self,
        times: &OperationTimes<'_>,
        head: u32,
        reached: &mut [bool],
        chain: &mut Vec<RegisterOpRef>,
        best: &mut BestCertificate,
    ) -> ValueCluster {
        let mut merged = self.clusters[head as usize];
        let mut at = head;
        while let Some(cas) = self.replaced_by.get(at) {
            at = self.cas[cas as usize].0;
            let cluster = &self.clusters[at as usize];
            reached[cas as usize] = true;
            chain.push(cluster.write);
            // Every operation on this value must follow all earlier operations of the chain.
            if cluster.first_ns < merged.last_ns {
                let (first, then) = (merged.last, cluster.first);
                best.offer(times, Certificate::AgainstChain { first, then });
            }
            if cluster.first_ns < merged.first_ns {
                (merged.first, merged.first_ns) = (cluster.first, cluster.first_ns);
            }
            if cluster.last_ns > merged.last_ns {
                (merged.last, merged.last_ns) = (cluster.last, cluster.last_ns);
            }
        }
        merged
    }
}
