//! Builds the value clusters of one key by recording the writer and the readers of each value.

use std::sync::OnceLock;

use rustc_hash::FxHashMap;

use super::super::value_index::ValueIndex;
use super::chains::ClusterLinks;
use super::{
    BestCertificate, Certificate, NAME_CHARS_MAX, OperationTimes, RegisterEffect, RegisterHistory,
    RegisterOpRef, ValueCluster,
};
use crate::escape::printable;
use crate::history::operation::{OpFunction, Outcome};
use crate::history::values::ValueId;
use crate::parallel;

/// Number of failed compare-and-sets that one parallel task checks.
const CHUNK_LEN: usize = 1 << 14;

/// Error for a value that affects the verdict and has a second writer.
pub(super) struct RepeatedValue;

/// The clusters of one key under construction, indexed by value.
pub(super) struct ClusterBuilder {
    pub(super) clusters: Vec<ValueCluster>,
    pub(super) cluster_of: ValueIndex,
    /// Indices of the operations that definitely failed, in file order.
    failed_writes: Vec<u32>,
    /// The first failed write of each value, built on the first read of an unwritten value. Never
    /// iterated.
    first_failed_write: OnceLock<FxHashMap<ValueId, RegisterOpRef>>,
    /// For each compare-and-set in file order, the cluster it writes and the value it expects.
    pub(super) cas: Vec<(u32, ValueId)>,
    /// Failed compare-and-sets that report no value, each with its expected value.
    failed_cas: Vec<(RegisterOpRef, ValueId)>,
    /// For each cluster whose value was replaced, the index in `cas` of the replacing operation.
    /// Set by `link_chains`.
    pub(super) replaced_by: ClusterLinks,
    /// For each entry of `cas`, an operation proving that it took effect. Set by `link_chains`.
    pub(super) shown_by: Vec<Option<RegisterOpRef>>,
    /// The index of each chain's first cluster, and the cluster that summarises the whole chain.
    pub(super) chains: Vec<(u32, ValueCluster)>,
    has_cas: bool,
    /// Whether a value that was read, or written by a compare-and-set, has a second writer.
    read_repeated: bool,
    /// The additional writes of repeated values, each as its own cluster.
    repeated_writes: Vec<ValueCluster>,
}

impl ClusterBuilder {
    /// Creates a cluster for each write among the operations at `indices`.
    ///
    /// # Errors
    /// Returns the reason if an operation is not a register operation.
    pub(super) fn from_writes(
        facts: &RegisterHistory<'_>,
        indices: &[u32],
    ) -> Result<ClusterBuilder, String> {
        let (history, times) = (facts.history(), facts.times());
        let mut by_value = ClusterBuilder {
            clusters: vec![ValueCluster::from_write(times, RegisterOpRef::INITIAL)],
            cluster_of: ValueIndex::for_operations(indices.len()),
            failed_writes: Vec::new(),
            first_failed_write: OnceLock::new(),
            cas: Vec::new(),
            failed_cas: Vec::new(),
            replaced_by: ClusterLinks::default(),
            shown_by: Vec::new(),
            chains: Vec::new(),
            has_cas: false,
            read_repeated: false,
            repeated_writes: Vec::new(),
        };
        by_value.cluster_of.get_or_insert(ValueId::NULL, 0);
        for &index in indices {
            let operation = &history.operations[index as usize];
            match facts.effect(index) {
                RegisterEffect::Wrote(value) => {
                    by_value.add_write(times, RegisterOpRef::new(index), value);
                }
                RegisterEffect::Replaced(expected, value) => {
                    by_value.has_cas = true;
                    match by_value.add_write(times, RegisterOpRef::new(index), value) {
                        Some(cluster) => by_value.cas.push((cluster, expected)),
                        // A compare-and-set links this repeated value to another, so nothing can be
                        // set aside.
                        None => by_value.read_repeated = true,
                    }
                }
                RegisterEffect::Unsupported => {
                    let f = printable(history.function(operation), NAME_CHARS_MAX);
                    return Err(format!(
                        "`{f}` on line {} is not an operation of a register",
                        operation.invoke_line()
                    ));
                }
                effect => {
                    if let RegisterEffect::ObservedOther(expected) = effect {
                        by_value.failed_cas.push((RegisterOpRef::new(index), expected));
                    }
                    if operation.outcome == Outcome::Fail {
                        by_value.failed_writes.push(index);
                    }
                }
            }
        }
        Ok(by_value)
    }

    /// Adds a write and returns its new cluster, or `None` if the value already has one.
    fn add_write(
        &mut self,
        times: &OperationTimes<'_>,
        write: RegisterOpRef,
        value: ValueId,
    ) -> Option<u32> {
        let new = self.clusters.len() as u32;
        let known = self.cluster_of.get_or_insert(value, new);
        if known == new {
            self.clusters.push(ValueCluster::from_write(times, write));
            return Some(new);
        }
        self.clusters[known as usize].repeated = true;
        self.repeated_writes
            .push(ValueCluster { repeated: true, ..ValueCluster::from_write(times, write) });
        None
    }

    pub(super) fn add_read(
        &mut self,
        times: &OperationTimes<'_>,
        read: RegisterOpRef,
        value: ValueId,
        best: &mut BestCertificate,
    ) {
        let Some(known) = self.cluster_of.get(value) else {
            best.offer(times, self.unwritten_read_certificate(times, read, value));
            return;
        };
        let cluster = &mut self.clusters[known as usize];
        if cluster.repeated {
            self.read_repeated = true;
            return;
        }
        if times.returned_ns(read) < times.invoked_ns(cluster.write) {
            best.offer(times, Certificate::ReadFromTheFuture { read, write: cluster.write });
        }
        cluster.add_read(times, read);
    }

    /// Returns the certificate for a read of a value that was never successfully written.
    pub(super) fn unwritten_read_certificate(
        &self,
        times: &OperationTimes<'_>,
        read: RegisterOpRef,
        value: ValueId,
    ) -> Certificate {
        match self.first_failed_write.get_or_init(|| self.index_failed_writes(times)).get(&value) {
            Some(&write) => Certificate::RefusedWriteRead { read, write },
            None => Certificate::PhantomRead { read },
        }
    }

    fn index_failed_writes(&self, times: &OperationTimes<'_>) -> FxHashMap<ValueId, RegisterOpRef> {
        let history = times.history();
        let to_entry = |&index: &u32| {
            let operation = &history.operations[index as usize];
            let value = match operation.f {
                OpFunction::Write => Some(operation.argument),
                OpFunction::Cas => history.values.pair(operation.argument).map(|(_, new)| new),
                _ => None,
            };
            Some((value?, RegisterOpRef::new(index)))
        };
        // Iterate in reverse, so that the first write of each value wins.
        self.failed_writes.iter().rev().filter_map(to_entry).collect()
    }

    pub(super) fn has_cas(&self) -> bool {
        self.has_cas || !self.failed_cas.is_empty()
    }

    /// Returns whether repeated values prevent the zones algorithm from proving the key valid.
    pub(super) fn is_undecided(&self) -> bool {
        let expects_repeated = |(_, expected): &(RegisterOpRef, ValueId)| {
            let cluster = self.cluster_of.get(*expected);
            cluster.is_some_and(|cluster| self.clusters[cluster as usize].repeated)
        };
        self.read_repeated || self.failed_cas.iter().any(expects_repeated)
    }

    /// Offers a certificate for each failed compare-and-set that must have found its expected
    /// value, and returns the others.
    ///
    /// The value was held throughout if an operation that wrote or observed it returned before the
    /// attempt began, and one that observed it began after the attempt returned. A value written
    /// once never recurs.
    pub(super) fn refute_failed_cas(
        &self,
        times: &OperationTimes<'_>,
        threads: usize,
        best: &mut BestCertificate,
    ) -> Vec<RegisterOpRef> {
        let chunks: Vec<&[(RegisterOpRef, ValueId)]> = self.failed_cas.chunks(CHUNK_LEN).collect();
        let check_chunk = |chunk: &&[(RegisterOpRef, ValueId)]| -> Vec<Option<Certificate>> {
            let failed = chunk.iter();
            failed
                .map(|&(cas, expected)| self.failed_cas_certificate(times, cas, expected))
                .collect()
        };
        let certificates =
            parallel::map(&chunks, threads, |_| 0, check_chunk).into_iter().flatten();
        let mut unrefuted = Vec::with_capacity(self.failed_cas.len());
        for (&(cas, _), certificate) in self.failed_cas.iter().zip(certificates) {
            match certificate {
                Some(certificate) => best.offer(times, certificate),
                None => unrefuted.push(cas),
            }
        }
        unrefuted
    }

    /// Returns a certificate if the register provably held `expected` throughout the failed `cas`.
    fn failed_cas_certificate(
        &self,
        times: &OperationTimes<'_>,
        cas: RegisterOpRef,
        expected: ValueId,
    ) -> Option<Certificate> {
        let index = self.cluster_of.get(expected)?;
        let cluster = &self.clusters[index as usize];
        if cluster.first_ns >= times.invoked_ns(cas) {
            return None;
        }
        let replaced = self.replaced_by.get(index).and_then(|by| {
            let (cluster, _) = self.cas[by as usize];
            Some((self.clusters[cluster as usize].write, self.shown_by[by as usize]?))
        });
        let read = (cluster.last != cluster.write).then_some((cluster.last, cluster.last));
        let last = read.into_iter().chain(replaced);
        let (began_last, shown_by) = last.max_by_key(|(last, _)| times.invoked_ns(*last))?;
        (times.returned_ns(cas) < times.invoked_ns(began_last)).then_some(
            Certificate::FailedAlthoughEqual {
                cas,
                returned_first: cluster.first,
                began_last,
                shown_by,
            },
        )
    }

    /// Returns the clusters that took effect, each chain merged into its head, and the writes that
    /// need not have.
    pub(super) fn into_clusters(self) -> (Vec<ValueCluster>, Vec<RegisterOpRef>) {
        let mut clusters = self.clusters;
        // A value that a compare-and-set replaced was present, even if no read observed it.
        let is_unread = |(index, cluster): &(u32, &ValueCluster)| {
            !cluster.took_effect() && self.replaced_by.get(*index).is_none()
        };
        let unread = (0..).zip(&clusters).filter(is_unread).map(|(_, cluster)| cluster.write);
        let unread = unread.collect();
        for (cluster, _) in self.cas {
            clusters[cluster as usize].first_ns = OperationTimes::NEVER;
        }
        for (head, chain) in self.chains {
            clusters[head as usize] = chain;
        }
        clusters.extend(self.repeated_writes);
        clusters.retain(ValueCluster::took_effect);
        (clusters, unread)
    }
}
