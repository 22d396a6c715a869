//! Infers the version order of each key, as far as reads reveal it.

use rustc_hash::FxHashMap;

use super::anomaly::DirectAnomaly;
use super::data::{MicroOp, Outcome, TxnKey, TxnValue};
use super::elements::{ListElementWriter, ListElements};
use super::facts::{
    ExternalRead, INITIAL, ReadOfUnwrittenValue, TxnFacts, UNORDERED, VersionOrder,
};
use super::writers::WriteRef;

/// A problem with one element of an observed list.
#[derive(Debug, Clone, Copy)]
enum ListElementAnomaly {
    PossiblyInitial,
    /// No transaction appended the element, and it was not in the list initially either.
    ///
    /// The payload is a transaction that proves the latter: one whose read lacked the element, or
    /// one that appended an earlier element. It is `None` if no proof is needed because lists start
    /// empty.
    NeverWritten(Option<u32>),
    Duplicate,
    /// The elements of these two transactions are interleaved.
    Interleaved(u32, u32),
}

impl TxnFacts<'_> {
    /// Infers each key's version order from the lists that reads returned. Also records anomalies
    /// in those lists: elements that were never appended, appear twice or are out of order.
    pub(super) fn infer_list_version_orders(&mut self, elements: &ListElements) {
        let mut anomalies: FxHashMap<TxnKey, (usize, ListElementAnomaly)> = FxHashMap::default();
        for number in 0..self.history.n_keys() as u32 {
            if let Some(found) = self.infer_list_version_order(TxnKey(number), elements) {
                anomalies.insert(TxnKey(number), found);
            }
        }
        if anomalies.is_empty() {
            return;
        }
        // Attribute each anomaly to the first transaction that observed it.
        for reader in 0..self.history.len() as u32 {
            let is_ok = self.history.transactions[reader as usize].outcome == Outcome::Ok;
            for packed in self.history.ops_of(reader).iter().filter(|_| is_ok) {
                let key = packed.key();
                let Some((position, anomaly)) = anomalies.get(&key).copied() else { continue };
                if position < self.observed_prefix_len(key, packed.op()) {
                    anomalies.remove(&key);
                    self.record_element_anomaly(
                        reader,
                        key,
                        self.history.longest_lists[key.0 as usize][position],
                        anomaly,
                    );
                }
            }
        }
    }

    fn record_element_anomaly(
        &mut self,
        reader: u32,
        key: TxnKey,
        value: TxnValue,
        anomaly: ListElementAnomaly,
    ) {
        self.anomalies.add(match anomaly {
            ListElementAnomaly::PossiblyInitial => {
                self.initial_value_read.get_or_insert(ReadOfUnwrittenValue { reader, key, value });
                return;
            }
            ListElementAnomaly::NeverWritten(other) => {
                DirectAnomaly::GarbageRead { reader, other: other.unwrap_or(reader), key, value }
            }
            ListElementAnomaly::Duplicate => DirectAnomaly::DuplicateElement { reader, key, value },
            ListElementAnomaly::Interleaved(one, other) => {
                DirectAnomaly::InterleavedAppends { reader, key, value, one, other }
            }
        });
    }

    /// Returns how many elements of the longest list read from `key` were also seen by the read
    /// `op`. If `op` also saw elements of aborted appends that the longest list lacks, those are
    /// not counted.
    pub(super) fn observed_prefix_len(&self, key: TxnKey, op: MicroOp) -> usize {
        match op {
            MicroOp::ReadPrefix(length) => length as usize,
            MicroOp::ReadDivergent(position)
                if self.history.first_aborted.contains_key(&position) =>
            {
                let mut kept = self.history.longest_lists[key.0 as usize].iter().peekable();
                let seen = self.history.divergent_lists[position as usize].iter();
                seen.filter(|value| kept.next_if_eq(value).is_some()).count()
            }
            _ => 0,
        }
    }

    /// Infers the version order of the list at `key` from the order of its elements. Returns the
    /// first anomalous element's position and anomaly, if any.
    fn infer_list_version_order(
        &mut self,
        key: TxnKey,
        elements: &ListElements,
    ) -> Option<(usize, ListElementAnomaly)> {
        let n_unwritten = elements.n_initial_elements(key);
        let mut anomaly = None;
        if n_unwritten > 0 {
            let refuted = self.reads_missing_initial_elements.get(&key).copied();
            let is_certain = self.history.starts_empty || refuted.is_some();
            anomaly = Some((
                0,
                if is_certain {
                    ListElementAnomaly::NeverWritten(refuted)
                } else {
                    ListElementAnomaly::PossiblyInitial
                },
            ));
        }
        let mut last: Option<WriteRef> = None;
        let mut n_ordered = 0;
        let indexed = elements.for_key(key).iter().enumerate();
        for (position, element) in indexed.skip(n_unwritten) {
            if elements.first_duplicate(key) == Some(position) {
                return Some((position, ListElementAnomaly::Duplicate));
            }
            let ListElementWriter::Written(writer) = *element else {
                let before =
                    elements.for_key(key)[..position].iter().rev().find_map(|it| match it {
                        ListElementWriter::Written(writer) => Some(writer.transaction),
                        ListElementWriter::Unwritten => None,
                    });
                return Some((position, ListElementAnomaly::NeverWritten(before)));
            };
            if !self.committed[writer.transaction as usize] {
                continue;
            }
            let follows = match last {
                Some(last) if last.transaction == writer.transaction => {
                    writer.n_earlier_writes() == last.n_earlier_writes() + 1
                }
                Some(last) => last.is_last_write_to_key() && writer.n_earlier_writes() == 0,
                None => writer.n_earlier_writes() == 0,
            };
            if !follows {
                let other = last.map_or(writer.transaction, |last| last.transaction);
                return Some((
                    position,
                    ListElementAnomaly::Interleaved(writer.transaction, other),
                ));
            }
            if writer.n_earlier_writes() == 0
                && let Some(version) = self.version_of(writer.transaction, key)
            {
                self.versions[version as usize].rank = n_ordered;
                n_ordered += 1;
            }
            last = Some(writer);
        }
        anomaly
    }

    /// Groups the versions by key. Within a key, the versions whose position in the version order
    /// is known come first.
    pub(super) fn group_versions_by_key(&mut self) {
        let n_keys = self.history.n_keys();
        let mut begins = vec![0_u32; n_keys + 1];
        let mut n_ordered = vec![0_u32; n_keys];
        for version in &self.versions {
            begins[version.key.0 as usize + 1] += 1;
            n_ordered[version.key.0 as usize] += u32::from(version.rank != UNORDERED);
        }
        for key in 0..n_keys {
            begins[key + 1] += begins[key];
        }
        self.order = vec![0; self.versions.len()];
        let mut next: Vec<u32> = (0..n_keys).map(|key| begins[key] + n_ordered[key]).collect();
        for (number, version) in (0_u32..).zip(&self.versions) {
            let key = version.key.0 as usize;
            let position = if version.rank == UNORDERED {
                next[key] += 1;
                next[key] - 1
            } else {
                begins[key] + version.rank
            };
            self.order[position as usize] = number;
        }
        self.keys = (0..n_keys)
            .map(|key| VersionOrder {
                begin: begins[key],
                end: begins[key + 1],
                n_ordered: n_ordered[key],
                is_inferred: false,
                is_list: !self.history.longest_lists[key].is_empty(),
            })
            .collect();
    }

    /// Infers the version order of each register whose writers all read the preceding version. Two
    /// writers that read the same version are recorded as a lost update.
    pub(super) fn infer_register_version_orders(&mut self) {
        let mut next = vec![INITIAL; self.versions.len()];
        let mut first = vec![INITIAL; self.history.n_keys()];
        for transaction in 0..self.history.len() as u32 {
            for position in
                self.first_read[transaction as usize]..self.first_read[transaction as usize + 1]
            {
                let ExternalRead { key, version } = self.reads[position as usize];
                let Some(written) = self.version_of(transaction, key) else { continue };
                let successor = match next.get_mut(version as usize) {
                    Some(successor) => successor,
                    None => &mut first[key.0 as usize],
                };
                if *successor == INITIAL {
                    *successor = written;
                } else if *successor != written {
                    let one = self.versions[*successor as usize].transaction;
                    self.anomalies.add(DirectAnomaly::LostUpdate {
                        key,
                        version,
                        one,
                        other: transaction,
                    });
                }
            }
        }
        for (key, &first) in first.iter().enumerate() {
            let VersionOrder { begin, end, n_ordered, is_list, .. } = self.keys[key];
            if is_list || n_ordered > 0 || begin == end {
                continue;
            }
            let mut chain = Vec::new();
            let mut version = first;
            while version != INITIAL && chain.len() <= (end - begin) as usize {
                chain.push(version);
                version = next[version as usize];
            }
            if chain.len() != (end - begin) as usize {
                continue;
            }
            for (position, &version) in (0_u32..).zip(&chain) {
                self.versions[version as usize].rank = position;
                self.order[(begin + position) as usize] = version;
            }
            self.keys[key].n_ordered = end - begin;
            self.keys[key].is_inferred = true;
        }
        self.successors = next;
    }
}
