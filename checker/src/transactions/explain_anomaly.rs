//! Explains direct anomalies in sentences that quote what the transactions read.

use super::anomaly::DirectAnomaly;
use super::data::{MicroOp, TxnKey, TxnValue};
use super::explain::{DependencyKeyVersion, WitnessExplainer, key_text, reads_of_key, value_text};

pub(super) fn anomaly_name(anomaly: &DirectAnomaly) -> &'static str {
    match anomaly {
        DirectAnomaly::GarbageRead { .. } => "garbage read (a value that was never written)",
        DirectAnomaly::DuplicateElement { .. } => "duplicate element",
        DirectAnomaly::IncompatibleOrder { .. } => "incompatible orders of one list",
        // G0 is a cycle, which needs two transactions.
        DirectAnomaly::InterleavedAppends { one, other, .. } if one == other => {
            "mixed writes (missing or reordered appends)"
        }
        DirectAnomaly::InterleavedAppends { .. } => "mixed writes (G0)",
        DirectAnomaly::AbortedRead { .. } => "aborted read (G1a)",
        DirectAnomaly::IntermediateRead { .. } => "intermediate read (G1b)",
        DirectAnomaly::MissedOwnWrite { .. } => {
            "internal inconsistency (a transaction misses its own write)"
        }
        DirectAnomaly::FutureRead { .. } => "future read (a transaction sees its own later write)",
        DirectAnomaly::LostUpdate { .. } => "lost update",
    }
}

impl WitnessExplainer<'_> {
    pub(super) fn explain_anomaly(&self, anomaly: &DirectAnomaly) -> String {
        let facts = self.facts;
        let history = facts.history;
        let key = key_text(history, anomaly.key());
        let value = |value: TxnValue| value_text(history, value);
        let name = |txn: u32| format!("T{}", txn + 1);
        match *anomaly {
            DirectAnomaly::GarbageRead { reader, other, key: number, value: seen } => {
                let read = self.describe_read(reader, number, Some(seen));
                format!(
                    "{read}, but no transaction wrote {} to that key{}",
                    value(seen),
                    self.explain_why_not_initial_value(anomaly, other)
                )
            }
            DirectAnomaly::DuplicateElement { reader, key: number, value: seen } => {
                let (read, seen) = (self.describe_read(reader, number, Some(seen)), value(seen));
                format!("{read}, which contains {seen} more often than it was appended")
            }
            DirectAnomaly::IncompatibleOrder { reader, key: number } => {
                self.explain_incompatible_order(reader, number)
            }
            DirectAnomaly::InterleavedAppends { reader, one, other, key: number, value: seen } => {
                let read = self.describe_read(reader, number, Some(seen));
                if one == other {
                    let one = name(one);
                    format!("{read}, in which the appends of {one} are incomplete or out of order")
                } else {
                    let (one, other) = (name(one.min(other)), name(one.max(other)));
                    format!(
                        "{read}, in which the appends of {one} and {other} are interleaved or \
                         incomplete, so neither transaction comes first"
                    )
                }
            }
            DirectAnomaly::AbortedRead { reader, writer, value: seen, .. } => format!(
                "{} read {} from {key}, but that value was written by {}, which aborted",
                name(reader),
                value(seen),
                name(writer)
            ),
            DirectAnomaly::IntermediateRead { reader, writer, value: seen, .. } => format!(
                "{} read {} from {key}, but that was an intermediate state: {} wrote {key} again \
                 before it committed",
                name(reader),
                value(seen),
                name(writer)
            ),
            DirectAnomaly::MissedOwnWrite { reader, key: number } => {
                self.explain_missed_own_write(reader, number)
            }
            DirectAnomaly::FutureRead { reader, value: seen, .. } => {
                format!(
                    "{} read {} from {key}, but only wrote that value later in the same \
                     transaction",
                    name(reader),
                    value(seen)
                )
            }
            DirectAnomaly::LostUpdate { version, one, other, key: number } => {
                let seen = self
                    .format_observed_version(one, DependencyKeyVersion { key: number, version });
                format!(
                    "{} and {} both read {key} = {seen} and then both wrote {key}; neither saw \
                     the other's write, so one update is lost",
                    name(one.min(other)),
                    name(one.max(other))
                )
            }
        }
    }
}

impl WitnessExplainer<'_> {
    /// Explains why a value that was read, but never written, cannot simply be the key's initial
    /// value: `other_txn` read something that contradicts this.
    fn explain_why_not_initial_value(&self, anomaly: &DirectAnomaly, other_txn: u32) -> String {
        let DirectAnomaly::GarbageRead { reader, key, value, .. } = *anomaly else {
            return String::new();
        };
        if self.facts.history.starts_empty {
            return String::new();
        }
        let subhistory = self.facts.history;
        let differs = |(_, step): &(TxnKey, MicroOp)| match step {
            MicroOp::ReadValue(seen) => *seen != value,
            step => subhistory.observed_list(key, *step).is_none_or(|list| !list.contains(&value)),
        };
        let found =
            reads_of_key(subhistory, other_txn, subhistory.key_name(key)).iter().position(differs);
        match found
            .and_then(|index| self.format_read_results(other_txn, key).into_iter().nth(index))
        {
            Some(seen) => {
                let also = if other_txn == reader { " also" } else { "" };
                let who = format!("T{}{also}", other_txn + 1);
                format!(
                    "; it cannot be an initial value, because {who} read {} = {seen}",
                    key_text(subhistory, key)
                )
            }
            None => {
                format!(
                    "; it cannot be an initial value, because T{} appended first",
                    other_txn + 1
                )
            }
        }
    }

    /// Explains two list reads of which neither is a prefix of the other.
    fn explain_incompatible_order(&self, reader: u32, key: TxnKey) -> String {
        let subhistory = self.facts.history;
        let name = subhistory.key_name(key);
        let lists = |txn: u32| {
            let lists = reads_of_key(subhistory, txn, name).into_iter().enumerate();
            lists.filter_map(|(nth, (key, step))| Some((nth, subhistory.observed_list(key, step)?)))
        };
        for other in 0..subhistory.len() as u32 {
            for (nth, list) in lists(other) {
                let contradicts = |(_, mine): &(usize, &[TxnValue])| {
                    !mine.starts_with(list) && !list.starts_with(mine)
                };
                if let Some((mine, _)) = lists(reader).find(contradicts) {
                    let text = |txn: u32, nth: usize| {
                        let seen = self.format_read_results(txn, key).into_iter().nth(nth);
                        let key = key_text(subhistory, key);
                        format!("T{} read {key} = {}", txn + 1, seen.unwrap_or_default())
                    };
                    let (one, two) = (text(reader, mine), text(other, nth));
                    return format!(
                        "{one}, but {two}; neither list is a prefix of the other, so no order of \
                         the appends explains both reads"
                    );
                }
            }
        }
        format!(
            "{}, but no order of the appends produces that list",
            self.describe_read(reader, key, None)
        )
    }

    /// Explains a read that does not reflect its own transaction's earlier writes.
    fn explain_missed_own_write(&self, reader: u32, key: TxnKey) -> String {
        let subhistory = self.facts.history;
        let mut own: Vec<TxnValue> = Vec::new();
        let mut n_reads = 0;
        for packed in subhistory.ops_of(reader).iter().filter(|packed| packed.key() == key) {
            let is_kept = match packed.op() {
                MicroOp::Append(value) | MicroOp::Write(value) => {
                    own.push(value);
                    continue;
                }
                MicroOp::ReadValue(value) => own.is_empty() || own.last() == Some(&value),
                step => {
                    subhistory.observed_list(key, step).is_some_and(|list| list.ends_with(&own))
                }
            };
            if !is_kept {
                break;
            }
            n_reads += 1;
        }
        let wrote = own.last().map_or_else(String::new, |&value| value_text(subhistory, value));
        let seen =
            self.format_read_results(reader, key).into_iter().nth(n_reads).unwrap_or_default();
        let key = key_text(subhistory, key);
        format!(
            "T{} wrote {wrote} to {key}, but then read {key} = {seen}, which does not reflect its \
             own writes",
            reader + 1
        )
    }
}
