//! Builds the value clusters of one key by recording the writer and the readers of each value.

use std::sync::OnceLock;

use rustc_hash::FxHashMap;

use super::super::value_index::ValueIndex;
use super::chains::CasIndexByCluster;
use super::{
    Certificate, NAME_CHARS_MAX, OperationTimes, RegisterEffect, RegisterHistory, RegisterOpRef,
    SmallestCertificate, ValueCluster,
};
use crate::escape::printable;
use crate::history::operation::{OpFunction, Outcome};
use crate::history::values::ValueId;
use crate::parallel;

/// Number of failed compare-and-sets that one parallel task checks.
const CHUNK_LEN: usize = 1 << 14;

/// Error returned when the verdict depends on a value that was written more than once.
pub(super) struct AmbiguousWriterError;

/// Groups the operations on one key into clusters, each a write and the reads of its value.
pub(super) struct ClusterBuilder {
    pub(super) clusters: Vec<ValueCluster>,
    pub(super) cluster_of: ValueIndex,
    /// Indices in the history of the operations that definitely failed, in file order.
    failed_operations: Vec<u32>,
    /// Maps a value to the first failed write of it. Built lazily, to explain a read of a value
    /// that no successful write produced. Used only for lookups, so hash order does not matter.
    first_failed_write: OnceLock<FxHashMap<ValueId, RegisterOpRef>>,
    /// The compare-and-sets in file order, each as (index of its new value's cluster, expected
    /// value).
    pub(super) cas: Vec<(u32, ValueId)>,
    /// Failed compare-and-sets that did not report the value they found, each with the value it
    /// expected.
    failed_cas: Vec<(RegisterOpRef, ValueId)>,
    /// For each value's cluster, the compare-and-set that replaced the value, as an index into
    /// `cas`. Set by `build_cas_chains`.
    pub(super) replaced_by: CasIndexByCluster,
    /// For each compare-and-set in `cas`, an operation that proves that it took effect, if there is
    /// one. Set by `build_cas_chains`.
    pub(super) cas_evidence: Vec<Option<RegisterOpRef>>,
    /// One entry per chain of compare-and-sets: the index of the cluster that the chain starts
    /// from, and all the chain's clusters merged into one.
    pub(super) chains: Vec<(u32, ValueCluster)>,
    has_cas: bool,
    /// Whether the check needs to know the writer of a value that was written more than once. That
    /// happens if the value was read, or if a compare-and-set wrote it.
    has_ambiguous_writer: bool,
    /// One cluster for each write of a value that had already been written.
    repeated_writes: Vec<ValueCluster>,
}

impl ClusterBuilder {
    /// Creates a cluster for each write among the operations at `indices`.
    ///
    /// # Errors
    /// Returns the reason if an operation is not a register operation.
    pub(super) fn from_writes(
        register_history: &RegisterHistory<'_>,
        indices: &[u32],
    ) -> Result<ClusterBuilder, String> {
        let (history, times) = (register_history.history(), register_history.times());
        let mut by_value = ClusterBuilder {
            clusters: vec![ValueCluster::from_write(times, RegisterOpRef::INITIAL)],
            cluster_of: ValueIndex::new(indices.len()),
            failed_operations: Vec::new(),
            first_failed_write: OnceLock::new(),
            cas: Vec::new(),
            failed_cas: Vec::new(),
            replaced_by: CasIndexByCluster::default(),
            cas_evidence: Vec::new(),
            chains: Vec::new(),
            has_cas: false,
            has_ambiguous_writer: false,
            repeated_writes: Vec::new(),
        };
        by_value.cluster_of.get_or_insert(ValueId::NULL, 0);
        for &index in indices {
            let operation = &history.operations[index as usize];
            match register_history.effect(index) {
                RegisterEffect::Wrote(value) => {
                    by_value.add_write(times, RegisterOpRef::new(index), value);
                }
                RegisterEffect::Replaced(expected, value) => {
                    by_value.has_cas = true;
                    match by_value.add_write(times, RegisterOpRef::new(index), value) {
                        Some(cluster) => by_value.cas.push((cluster, expected)),
                        // A compare-and-set links this repeated value to another, so nothing can be
                        // set aside.
                        None => by_value.has_ambiguous_writer = true,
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
                        by_value.failed_operations.push(index);
                    }
                }
            }
        }
        Ok(by_value)
    }

    /// Creates a cluster for `write` and returns its index. Returns `None` if `value` was already
    /// written.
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
        self.clusters[known as usize].has_several_writers = true;
        self.repeated_writes.push(ValueCluster {
            has_several_writers: true,
            ..ValueCluster::from_write(times, write)
        });
        None
    }

    pub(super) fn add_read(
        &mut self,
        times: &OperationTimes<'_>,
        read: RegisterOpRef,
        value: ValueId,
        best_violation: &mut SmallestCertificate,
    ) {
        let Some(known) = self.cluster_of.get(value) else {
            best_violation.keep_if_smaller(
                times,
                self.certificate_for_read_of_unwritten_value(times, read, value),
            );
            return;
        };
        let cluster = &mut self.clusters[known as usize];
        if cluster.has_several_writers {
            self.has_ambiguous_writer = true;
            return;
        }
        if times.returned_ns(read) < times.invoked_ns(cluster.write) {
            best_violation.keep_if_smaller(
                times,
                Certificate::ReadFromTheFuture { read, write: cluster.write },
            );
        }
        cluster.add_read(times, read);
    }

    /// Returns the certificate for a read of a value that was never successfully written.
    pub(super) fn certificate_for_read_of_unwritten_value(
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
        self.failed_operations.iter().rev().filter_map(to_entry).collect()
    }

    pub(super) fn has_cas(&self) -> bool {
        self.has_cas || !self.failed_cas.is_empty()
    }

    /// Returns whether an operation depends on a value that was written more than once. Its writer
    /// is then unknown, so the zones algorithm cannot prove the key linearizable.
    pub(super) fn has_ambiguous_duplicate_writes(&self) -> bool {
        let expects_repeated = |(_, expected): &(RegisterOpRef, ValueId)| {
            let cluster = self.cluster_of.get(*expected);
            cluster.is_some_and(|cluster| self.clusters[cluster as usize].has_several_writers)
        };
        self.has_ambiguous_writer || self.failed_cas.iter().any(expects_repeated)
    }

    /// Looks for compare-and-sets that failed although they should have succeeded, and records the
    /// proof in `best_violation`. Returns the failed compare-and-sets for which there is no such
    /// proof.
    ///
    /// A compare-and-set should have succeeded if its expected value was in the register both
    /// before it began and after it returned. A value that is written only once cannot come back,
    /// so it was there all along.
    pub(super) fn check_failed_cas(
        &self,
        times: &OperationTimes<'_>,
        threads: usize,
        best_violation: &mut SmallestCertificate,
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
                Some(certificate) => best_violation.keep_if_smaller(times, certificate),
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
            Some((self.clusters[cluster as usize].write, self.cas_evidence[by as usize]?))
        });
        let read = (cluster.last_invoked != cluster.write)
            .then_some((cluster.last_invoked, cluster.last_invoked));
        let last = read.into_iter().chain(replaced);
        let (began_last, shown_by) = last.max_by_key(|(last, _)| times.invoked_ns(*last))?;
        (times.returned_ns(cas) < times.invoked_ns(began_last)).then_some(
            Certificate::FailedAlthoughEqual {
                cas,
                returned_first: cluster.first_to_return,
                began_last,
                shown_by,
            },
        )
    }

    /// Returns two lists: the clusters whose write took effect, and the indeterminate writes that
    /// nothing observed. Each chain of compare-and-sets is merged into a single cluster.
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
