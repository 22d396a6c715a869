//! Links value clusters into chains through their compare-and-sets, and merges each chain into one
//! cluster.

use rustc_hash::FxHashMap;

use super::by_value::{AmbiguousWriterError, ClusterBuilder};
use super::{Certificate, OperationTimes, RegisterOpRef, SmallestCertificate, ValueCluster};
use crate::history::values::ValueId;

/// Maps the index of a value cluster to the index of a compare-and-set. Stored as an array, because
/// in a history with compare-and-sets nearly every cluster has an entry.
#[derive(Default)]
pub(super) struct CasIndexByCluster(Vec<u32>);

impl CasIndexByCluster {
    const NONE: u32 = u32::MAX;

    fn with_len(n_clusters: usize) -> CasIndexByCluster {
        CasIndexByCluster(vec![CasIndexByCluster::NONE; n_clusters])
    }

    pub(super) fn get(&self, cluster: u32) -> Option<u32> {
        self.0.get(cluster as usize).copied().filter(|link| *link != CasIndexByCluster::NONE)
    }

    fn set(&mut self, cluster: u32, cas_index: u32) {
        self.0[cluster as usize] = cas_index;
    }
}

/// The chains of successful compare-and-sets, in which each expects the value that the previous one
/// wrote.
#[derive(Default)]
pub(in super::super) struct CasChains {
    /// Maps the write that a chain starts from to the chain's range in `operations`. Used only for
    /// lookups, so hash order does not matter.
    bounds: FxHashMap<RegisterOpRef, (u32, u32)>,
    operations: Vec<RegisterOpRef>,
}

impl CasChains {
    /// Returns the compare-and-sets that successively replaced the value of `write`, in order;
    /// empty if none did.
    pub(in super::super) fn cas_chain_starting_from(
        &self,
        write: RegisterOpRef,
    ) -> &[RegisterOpRef] {
        let bounds = self.bounds.get(&write);
        bounds.map_or(&[], |&(begin, end)| &self.operations[begin as usize..end as usize])
    }
}

impl ClusterBuilder {
    /// Builds and returns the chains of compare-and-sets, such as `write 1`, `cas 1→2`, `cas 2→3`.
    /// Each chain is merged into the cluster of its first write. A violation within a chain is
    /// recorded in `best_violation`.
    ///
    /// # Errors
    /// If a compare-and-set took effect and its expected value was written more than once.
    pub(super) fn build_cas_chains(
        &mut self,
        times: &OperationTimes<'_>,
        best_violation: &mut SmallestCertificate,
    ) -> Result<CasChains, AmbiguousWriterError> {
        let mut cas_of = CasIndexByCluster::with_len(self.clusters.len());
        for (cas, &(cluster, _)) in (0..).zip(&self.cas) {
            cas_of.set(cluster, cas);
        }
        let complete = self.link_cas_to_replaced_values(times, &cas_of, best_violation)?;
        let mut chains = CasChains::default();
        let mut reached = vec![false; self.cas.len()];
        for head in 0..self.clusters.len() as u32 {
            if cas_of.get(head).is_some() || self.replaced_by.get(head).is_none() {
                continue;
            }
            let begin = chains.operations.len() as u32;
            let cluster = self.merge_cas_chain(
                times,
                head,
                &mut reached,
                &mut chains.operations,
                best_violation,
            );
            chains.bounds.insert(cluster.write, (begin, chains.operations.len() as u32));
            self.chains.push((head, cluster));
        }
        let unreached = self
            .cas_evidence
            .iter()
            .zip(reached)
            .find(|(shown_by, reached)| shown_by.is_some() && !reached);
        if let Some((&Some(operation), _)) = unreached
            && complete
        {
            best_violation.keep_if_smaller(times, Certificate::Circle { operation });
        }
        Ok(chains)
    }

    /// Maps each indeterminate compare-and-set that must have taken effect to an operation that
    /// proves this, such as a read of its value.
    pub(super) fn evidence_that_cas_took_effect(&self) -> FxHashMap<RegisterOpRef, RegisterOpRef> {
        let evidence =
            self.cas.iter().zip(&self.cas_evidence).filter_map(|(&(cluster, _), &shown_by)| {
                let write = self.clusters[cluster as usize].write;
                shown_by.filter(|shown_by| *shown_by != write).map(|shown_by| (write, shown_by))
            });
        evidence.collect()
    }

    /// Determines which compare-and-sets took effect, and links each to the value that it replaced.
    /// Returns whether all could be linked. Linking fails if the expected value was never written
    /// or was already replaced; that violation is recorded in `best_violation`.
    fn link_cas_to_replaced_values(
        &mut self,
        times: &OperationTimes<'_>,
        cas_by_written_value: &CasIndexByCluster,
        best_violation: &mut SmallestCertificate,
    ) -> Result<bool, AmbiguousWriterError> {
        self.replaced_by = CasIndexByCluster::with_len(self.clusters.len());
        self.cas_evidence = vec![None; self.cas.len()];
        let mut complete = true;
        let mut work = Vec::new();
        for (cas, &(cluster, _)) in self.cas.iter().enumerate() {
            let cluster = &self.clusters[cluster as usize];
            if cluster.took_effect() {
                let returned = times.returned_ns(cluster.write) != OperationTimes::NEVER;
                self.cas_evidence[cas] =
                    Some(if returned { cluster.write } else { cluster.first_to_return });
                work.push(cas as u32);
            }
        }
        // Work in file order, so that of two that replaced the same value the later is reported as
        // the conflict.
        let mut next = 0;
        while let Some(&cas) = work.get(next) {
            next += 1;
            let (_, expected): (u32, ValueId) = self.cas[cas as usize];
            let shown_by = self.cas_evidence[cas as usize]
                .expect("every CAS in the work list has evidence that it took effect");
            let Some(found) = self.cluster_of.get(expected) else {
                best_violation.keep_if_smaller(
                    times,
                    self.certificate_for_read_of_unwritten_value(times, shown_by, expected),
                );
                complete = false;
                continue;
            };
            if self.clusters[found as usize].has_several_writers {
                return Err(AmbiguousWriterError);
            }
            if let Some(other) = self.replaced_by.get(found) {
                let other = self.cas_evidence[other as usize]
                    .expect("every linked CAS has evidence that it took effect");
                best_violation.keep_if_smaller(
                    times,
                    Certificate::ReplacedTwice { one: other, other: shown_by },
                );
                complete = false;
                continue;
            }
            self.replaced_by.set(found, cas);
            if let Some(earlier) = cas_by_written_value.get(found)
                && self.cas_evidence[earlier as usize].is_none()
            {
                self.cas_evidence[earlier as usize] = Some(shown_by);
                work.push(earlier);
            }
        }
        Ok(complete)
    }

    /// Follows the chain of compare-and-sets that starts from `first_cluster`, and returns all its
    /// clusters merged into one. Appends the compare-and-sets to `chain`.
    fn merge_cas_chain(
        &self,
        times: &OperationTimes<'_>,
        first_cluster: u32,
        visited_cas: &mut [bool],
        chain: &mut Vec<RegisterOpRef>,
        best_violation: &mut SmallestCertificate,
    ) -> ValueCluster {
        let mut merged = self.clusters[first_cluster as usize];
        let mut at = first_cluster;
        while let Some(cas) = self.replaced_by.get(at) {
            at = self.cas[cas as usize].0;
            let cluster = &self.clusters[at as usize];
            visited_cas[cas as usize] = true;
            chain.push(cluster.write);
            // Every operation on this value must follow all earlier operations of the chain.
            if cluster.first_ns < merged.last_ns {
                let (first, then) = (merged.last_invoked, cluster.first_to_return);
                best_violation.keep_if_smaller(times, Certificate::AgainstChain { first, then });
            }
            if cluster.first_ns < merged.first_ns {
                (merged.first_to_return, merged.first_ns) =
                    (cluster.first_to_return, cluster.first_ns);
            }
            if cluster.last_ns > merged.last_ns {
                (merged.last_invoked, merged.last_ns) = (cluster.last_invoked, cluster.last_ns);
            }
        }
        merged
    }
}
