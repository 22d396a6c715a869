//! Turns a witness into a readable violation: its anomaly name, its transactions and the reason for
//! each dependency.

use super::anomaly::DirectAnomaly;
use super::cycle::TxnDependency;
use super::data::{MicroOp, Outcome, PackedMicroOp, Transaction, TxnHistory, TxnKey, TxnValue};
use super::explain_anomaly::anomaly_name;
use super::facts::{TxnFacts, UNORDERED};
use super::graph::DependencyKind;
use super::json_lines::format_history;
use super::level::IsolationLevel;
use super::witness::{IsolationWitness, WitnessEvidence, find_evidence};
use crate::seconds::{digits_to_distinguish, seconds_with_digits};
use crate::sorting::LightSort as _;

/// Maximum number of micro-operations shown per transaction; the rest are only counted.
const SHOWN_OPS_MAX: usize = 8;

/// Maximum length of a list that is shown in full. A longer list shows only its end.
const SHOWN_ELEMENTS_MAX: usize = 4;

/// A set of transactions that violates an isolation level, with an explanation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsolationViolation {
    /// The weakest level that the transactions violate.
    pub level: IsolationLevel,
    /// The name of the anomaly, such as `lost update`.
    pub anomaly: &'static str,
    /// The transactions in invocation order. The explanation calls the first one T1.
    pub transactions: Vec<WitnessTransaction>,
    /// Why no order of the transactions satisfies the level, one sentence per entry.
    pub because: Vec<String>,
    /// The edges of the dependency cycle, as two indexes into `transactions` and an explanation.
    /// Empty if the anomaly is not a cycle.
    pub arrows: Vec<(usize, usize, String)>,
    /// How many more times this kind of anomaly occurs in the history.
    pub others: usize,
    /// The violation as a small history of its own, in JSON lines. It has only these transactions;
    /// the effects of all others are removed.
    pub history: String,
    /// Whether the times of the transactions are those of the file. Otherwise reports show lines.
    pub(crate) has_file_times: bool,
    /// The name that the file gives the process of each transaction, if known.
    pub(crate) process_names: Vec<String>,
}

/// One transaction of a violation, prepared for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WitnessTransaction {
    /// The index of the transaction in the whole history.
    pub place: u32,
    /// A summary of the micro-operations, such as `read x: [1 2], append 3 to y`. An SQL
    /// transaction has one line for each statement.
    pub text: String,
    /// The process, times and outcome of the transaction.
    pub transaction: Transaction,
}

impl IsolationViolation {
    /// Returns the escaped name of the process of one of the transactions.
    pub fn process_name(&self, process: u64) -> String {
        let at = self.transactions.iter().position(|it| it.transaction.process == process);
        let name = at.and_then(|at| self.process_names.get(at));
        name.map_or_else(|| process.to_string(), |name| crate::escape::printable(name, 40))
    }

    pub(super) fn from_witness(
        full_history: &TxnHistory,
        level: IsolationLevel,
        witness: &IsolationWitness,
    ) -> Option<IsolationViolation> {
        let IsolationWitness { txns, subhistory, n_other_occurrences: others } = witness;
        let facts = TxnFacts::from_history(subhistory).ok()?;
        let evidence = find_evidence(subhistory, level)?;
        // A duplicate element is shown at both of its positions.
        let highlighted = match &evidence {
            WitnessEvidence::Anomaly(DirectAnomaly::DuplicateElement { value, .. }) => {
                Some(value_text(subhistory, *value))
            }
            _ => None,
        };
        let explainer = WitnessExplainer { full_history, txns, facts: &facts, highlighted };
        let keys = evidence_keys(&facts, &evidence);
        let entry = |(own, &txn): (u32, &u32)| WitnessTransaction {
            place: txn,
            text: explainer.format_transaction(txn, &keys),
            transaction: subhistory.transactions[own as usize],
        };
        let transactions = (0..).zip(txns).map(entry).collect();
        let (anomaly, because, arrows) = match &evidence {
            WitnessEvidence::Anomaly(direct) => {
                (anomaly_name(direct), vec![explainer.explain_anomaly(direct)], Vec::new())
            }
            WitnessEvidence::Cycle(cycle) => {
                let arrows: Vec<(usize, usize, String)> = cycle
                    .iter()
                    .map(|dependency| {
                        (
                            dependency.from as usize,
                            dependency.to as usize,
                            explainer.explain_dependency(*dependency),
                        )
                    })
                    .collect();
                let text = |(from, to, reason): &(usize, usize, String)| {
                    format!("T{} must precede T{}: {reason}", from + 1, to + 1)
                };
                (classify_cycle(cycle), arrows.iter().map(text).collect(), arrows)
            }
            WitnessEvidence::NoOrder => {
                let many = subhistory.len();
                let text = format!(
                    "every order of these {many} transactions was tried, and in each one some \
                     transaction reads a value that the isolation level does not allow it to see"
                );
                ("no possible order", vec![text], Vec::new())
            }
        };
        let (others, history) = (*others, format_history(subhistory));
        Some(IsolationViolation {
            has_file_times: true,
            process_names: Vec::new(),
            level,
            anomaly,
            transactions,
            because,
            arrows,
            others,
            history,
        })
    }

    /// Returns the time span from the first invocation to the last known completion.
    pub fn span_ns(&self) -> (u64, u64) {
        let begins = self.transactions.iter().map(|entry| entry.transaction.invoked_ns);
        let ends = self.transactions.iter().map(|entry| entry.transaction.returned_ns);
        let from_ns = begins.clone().min().unwrap_or(0);
        (from_ns, ends.filter(|&end| end != u64::MAX).chain(begins).max().unwrap_or(from_ns))
    }

    /// Returns whether the transactions consist of SQL statements.
    pub fn is_sql(&self) -> bool {
        self.history.lines().next().is_some_and(|line| line.contains(r#","f":"sql","key":"#))
    }

    /// Formats the transactions as table rows, with their processes and times.
    pub fn lines(&self) -> Vec<String> {
        let times: Vec<u64> = self
            .transactions
            .iter()
            .flat_map(|entry| [entry.transaction.invoked_ns, entry.transaction.returned_ns])
            .filter(|&time| time != u64::MAX)
            .collect();
        let digits = digits_to_distinguish(&times);
        let line = |(number, entry): (usize, &WitnessTransaction)| {
            let Transaction { process, invoked_ns, returned_ns, outcome, .. } = entry.transaction;
            let end = match (outcome, returned_ns) {
                (Outcome::Fail, _) => "failed".to_owned(),
                (_, u64::MAX) => "to an unknown time".to_owned(),
                (_, time) => format!("to {}", seconds_with_digits(time, digits)),
            };
            let when = match (self.has_file_times, outcome) {
                (true, _) => format!("{} {end}", seconds_with_digits(invoked_ns, digits)),
                (false, Outcome::Fail) => format!("line {}, failed", entry.transaction.lines[0]),
                (false, _) => format!("line {}", entry.transaction.lines[0]),
            };
            let process = self.process_name(process);
            let when = format!("(process {process}, {when})");
            if !self.is_sql() {
                return vec![format!("T{number}  {}  {when}", entry.text)];
            }
            let statements = entry.text.lines().map(|statement| format!("  {statement}"));
            std::iter::once(format!("T{number} {when}")).chain(statements).collect()
        };
        (1..).zip(&self.transactions).flat_map(line).collect()
    }
}

/// Strips the quotes from a JSON string.
fn unquote(text: &str) -> &str {
    text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text)
}

pub(super) fn key_text(history: &TxnHistory, key: TxnKey) -> String {
    unquote(history.key_name(key)).to_owned()
}

pub(super) fn value_text(history: &TxnHistory, value: TxnValue) -> String {
    unquote(&history.value_text(value)).to_owned()
}

/// Formats a list, eliding all but its last elements and the `highlighted` one.
fn format_list(history: &TxnHistory, list: &[TxnValue], highlighted: Option<&str>) -> String {
    let n_last = if list.len() > SHOWN_ELEMENTS_MAX { SHOWN_ELEMENTS_MAX - 1 } else { list.len() };
    let first = list.len() - n_last;
    let is_highlighted = |value: TxnValue| {
        highlighted.is_some_and(|highlighted| value_text(history, value) == highlighted)
    };
    let mut parts: Vec<String> = Vec::new();
    let mut is_gap = false;
    for (index, &value) in list.iter().enumerate() {
        if index < first && !is_highlighted(value) {
            is_gap = true;
            continue;
        }
        parts.extend(std::mem::take(&mut is_gap).then(|| "…".to_owned()));
        parts.push(value_text(history, value));
    }
    format!("[{}]", parts.join(" "))
}

fn format_read_result(
    history: &TxnHistory,
    key: TxnKey,
    op: MicroOp,
    highlighted: Option<&str>,
) -> String {
    match op {
        MicroOp::ReadValue(value) => value_text(history, value),
        MicroOp::ReadNull if history.longest_lists[key.0 as usize].is_empty() => {
            history.describe_initial_value().to_owned()
        }
        _ => format_list(history, history.observed_list(key, op).unwrap_or_default(), highlighted),
    }
}

fn format_micro_op(
    history: &TxnHistory,
    packed: &PackedMicroOp,
    highlighted: Option<&str>,
) -> String {
    let key = key_text(history, packed.key());
    match packed.op() {
        MicroOp::Append(value) => format!("append {} to {key}", value_text(history, value)),
        MicroOp::Write(value) if history.is_null(value) => format!("delete {key}"),
        MicroOp::Write(value) => format!("write {key} = {}", value_text(history, value)),
        step => {
            format!("read {key}: {}", format_read_result(history, packed.key(), step, highlighted))
        }
    }
}

/// Explains a witness, the few transactions that demonstrate a violation. Dependencies are computed
/// from those transactions alone. Values are quoted from the full history, so that the user can
/// find them in the file.
pub(super) struct WitnessExplainer<'t> {
    full_history: &'t TxnHistory,
    txns: &'t [u32],
    pub(super) facts: &'t TxnFacts<'t>,
    /// The duplicated list element to keep visible when a long list is abbreviated.
    highlighted: Option<String>,
}

impl WitnessExplainer<'_> {
    /// Formats the operations that a transaction performed on `keys`, or all its operations if it
    /// has few. `txn` is an index into the full history.
    fn format_transaction(&self, txn: u32, keys: &[TxnKey]) -> String {
        let steps = self.full_history.ops_of(txn);
        let is_short = steps.len() <= SHOWN_OPS_MAX / 2;
        let names: Vec<&str> = keys.iter().map(|&key| self.facts.history.key_name(key)).collect();
        let is_relevant = |packed: &&PackedMicroOp| {
            is_short
                || names.is_empty()
                || names.contains(&self.full_history.key_name(packed.key()))
        };
        let mut parts: Vec<String> = steps
            .iter()
            .filter(is_relevant)
            .take(SHOWN_OPS_MAX)
            .map(|packed| format_micro_op(self.full_history, packed, self.highlighted.as_deref()))
            .collect();
        let others = steps.len() - parts.len();
        if others > 0 {
            parts.push(format!("{others} more"));
        }
        if parts.is_empty() { "nothing".to_owned() } else { parts.join(", ") }
    }

    /// Formats the value that transaction `reader` got when it read `version` of `key`.
    pub(super) fn format_observed_version(
        &self,
        reader: u32,
        DependencyKeyVersion { key, version }: DependencyKeyVersion,
    ) -> String {
        let subhistory = self.facts.history;
        let wrote = |transaction: u32, value: TxnValue| {
            subhistory.ops_of(transaction).iter().any(|packed| {
                packed.key() == key
                    && matches!(
                        packed.op(), MicroOp::Write(it) | MicroOp::Append(it) if it == value
                    )
            })
        };
        // The last element that the reader did not append itself identifies the version.
        let observes_version = |step: MicroOp| {
            let value = match step {
                MicroOp::ReadValue(value) => Some(value),
                step => {
                    let mut list =
                        subhistory.observed_list(key, step).unwrap_or_default().iter().rev();
                    list.find(|value| !wrote(reader, **value)).copied()
                }
            };
            match (self.facts.writer_of(version), value) {
                (Some(writer), Some(value)) => wrote(writer, value),
                // No transaction wrote the initial value.
                (None, Some(value)) => {
                    (0..subhistory.len() as u32).all(|other| !wrote(other, value))
                }
                (writer, None) => writer.is_none(),
            }
        };
        let name = subhistory.key_name(key);
        let found = reads_of_key(subhistory, reader, name)
            .into_iter()
            .position(|(_, step)| observes_version(step));
        self.format_read_results(reader, key)
            .into_iter()
            .nth(found.unwrap_or(0))
            .unwrap_or_default()
    }

    /// Formats the result of each read of `key` by `reader`.
    pub(super) fn format_read_results(&self, reader: u32, key: TxnKey) -> Vec<String> {
        let subhistory = self.facts.history;
        let name = subhistory.key_name(key);
        // Lists in the sub-history lack other transactions' elements, so prefer the full history. A
        // register read is absent from the sub-history if its writer is.
        let in_subhistory = reads_of_key(subhistory, reader, name);
        let in_full = reads_of_key(self.full_history, self.txns[reader as usize], name);
        let is_list = |(key, _): &(TxnKey, MicroOp)| {
            !self.full_history.longest_lists[key.0 as usize].is_empty()
        };
        let (history, reads) =
            if in_subhistory.len() == in_full.len() && in_full.iter().any(is_list) {
                (self.full_history, in_full)
            } else {
                (subhistory, in_subhistory)
            };
        let text =
            |(key, step)| format_read_result(history, key, step, self.highlighted.as_deref());
        reads.into_iter().map(text).collect()
    }

    /// Describes the first read of `key` that contains `value`, or else the first read, as in
    /// `T2 read x = [1 3]`.
    pub(super) fn describe_read(
        &self,
        reader: u32,
        key: TxnKey,
        value: Option<TxnValue>,
    ) -> String {
        let subhistory = self.facts.history;
        let has = |(key, step): &(TxnKey, MicroOp)| match (step, value) {
            (MicroOp::ReadValue(seen), Some(value)) => *seen == value,
            (step, Some(value)) => {
                subhistory.observed_list(*key, *step).is_some_and(|list| list.contains(&value))
            }
            (_, None) => true,
        };
        let found = reads_of_key(subhistory, reader, subhistory.key_name(key)).iter().position(has);
        let texts = self.format_read_results(reader, key);
        let seen = texts.into_iter().nth(found.unwrap_or(0)).unwrap_or_default();
        format!("T{} read {} = {seen}", reader + 1, key_text(subhistory, key))
    }
}

/// Returns the reads that transaction `txn` made of the key called `name`.
pub(super) fn reads_of_key(history: &TxnHistory, txn: u32, name: &str) -> Vec<(TxnKey, MicroOp)> {
    let steps = history.ops_of(txn).iter().filter(|packed| history.key_name(packed.key()) == name);
    let steps = steps.map(|packed| (packed.key(), packed.op()));
    steps.filter(|(_, step)| !matches!(step, MicroOp::Append(_) | MicroOp::Write(_))).collect()
}

/// Returns the keys involved in the anomaly or dependency cycle that `evidence` describes.
fn evidence_keys(facts: &TxnFacts<'_>, evidence: &WitnessEvidence) -> Vec<TxnKey> {
    match evidence {
        WitnessEvidence::Anomaly(anomaly) => vec![anomaly.key()],
        WitnessEvidence::Cycle(arrows) => arrows
            .iter()
            .filter_map(|dependency| Some(key_version_of_dependency(facts, *dependency)?.key))
            .collect(),
        WitnessEvidence::NoOrder => Vec::new(),
    }
}

/// Returns the anomaly name of a cycle. Adya's names cover only data dependencies, so a cycle that
/// needs session or real-time order gets Elle's suffix. Histories have no predicate reads, so every
/// G2 is a G2-item.
fn classify_cycle(cycle: &[TxnDependency]) -> &'static str {
    let kinds: Vec<DependencyKind> = cycle.iter().map(|dependency| dependency.kind).collect();
    let n_rw = kinds.iter().filter(|kind| **kind == DependencyKind::ReadWrite).count();
    let has = |kind: DependencyKind| kinds.contains(&kind);
    let has_adjacent_rw = kinds
        .iter()
        .zip(kinds.iter().cycle().skip(1))
        .any(|pair| pair == (&DependencyKind::ReadWrite, &DependencyKind::ReadWrite));
    let by_order = |[plain, session, real_time]: [&'static str; 3]| match (
        has(DependencyKind::RealTime),
        has(DependencyKind::Session),
    ) {
        (true, _) => real_time,
        (false, true) => session,
        (false, false) => plain,
    };
    macro_rules! named {
        ($words:literal, $name:literal) => {
            by_order([
                concat!($words, " (", $name, ")"),
                concat!($words, " (", $name, "-process)"),
                concat!($words, " (", $name, "-realtime)"),
            ])
        };
    }
    match n_rw {
        0 if has(DependencyKind::InferredWriteWrite)
            && (has(DependencyKind::Session) || has(DependencyKind::RealTime)) =>
        {
            "stale read"
        }
        0 if has(DependencyKind::InferredWriteWrite) => "reads in two orders",
        0 if has(DependencyKind::WriteRead) => named!("circular reads", "G1c"),
        0 => named!("writes in two orders", "G0"),
        1 if kinds.len() == 2 && has(DependencyKind::Session) => {
            "a client misses its own past write (G-single-process)"
        }
        1 if kinds.len() == 2 && has(DependencyKind::RealTime) => "stale read (G-single-realtime)",
        1 => named!("read skew", "G-single"),
        _ if has_adjacent_rw => named!("write skew", "G2-item"),
        _ => named!("long fork", "G-nonadjacent"),
    }
}

/// The key and version through which one transaction depends on another.
#[derive(Clone, Copy)]
pub(super) struct DependencyKeyVersion {
    pub(super) key: TxnKey,
    /// The version that was read or, for a ww edge, overwritten.
    pub(super) version: u32,
}

/// Returns the key and version that give rise to a ww, wr or rw edge. Returns `None` for session
/// and real-time edges.
fn key_version_of_dependency(
    facts: &TxnFacts<'_>,
    TxnDependency { from, to, kind }: TxnDependency,
) -> Option<DependencyKeyVersion> {
    match kind {
        DependencyKind::WriteRead => {
            let is_from_source = |version: u32| facts.writer_of(version) == Some(from);
            let read = facts.reads_of(to).iter().find(|read| is_from_source(read.version))?;
            Some(DependencyKeyVersion { key: read.key, version: read.version })
        }
        DependencyKind::ReadWrite => {
            let is_missed = |key: TxnKey, version: u32| {
                let Some(newer) = facts.version_of(to, key).filter(|newer| *newer != version)
                else {
                    return false;
                };
                let rank = |version: u32| facts.versions[version as usize].rank;
                facts.writer_of(version).is_none()
                    || rank(newer) == UNORDERED
                    || (rank(version) != UNORDERED && rank(newer) > rank(version))
            };
            let read =
                facts.reads_of(from).iter().find(|read| is_missed(read.key, read.version))?;
            Some(DependencyKeyVersion { key: read.key, version: read.version })
        }
        DependencyKind::WriteWrite | DependencyKind::InferredWriteWrite => {
            let shared = facts.versions_of(from).filter_map(|version| {
                let key = facts.versions[version as usize].key;
                Some((key, facts.version_of(from, key)?, facts.version_of(to, key)?))
            });
            // Of several shared keys, others may show the opposite order.
            let rank = |version: u32| facts.versions[version as usize].rank;
            let has_read =
                |txn, version| facts.reads_of(txn).iter().any(|it| it.version == version);
            let shows_order = |older, newer| match kind {
                DependencyKind::WriteWrite => rank(older) < rank(newer) || has_read(to, older),
                _ => (0..facts.history.len() as u32).any(|txn| has_read(txn, newer)),
            };
            let (key, version, _) = shared.min_by_key(|it| !shows_order(it.1, it.2))?;
            Some(DependencyKeyVersion { key, version })
        }
        DependencyKind::SnapshotToCommit | DependencyKind::Session | DependencyKind::RealTime => {
            None
        }
    }
}

impl WitnessExplainer<'_> {
    fn explain_dependency(&self, dependency: TxnDependency) -> String {
        let facts = self.facts;
        let history = facts.history;
        let (from, to) = (format!("T{}", dependency.from + 1), format!("T{}", dependency.to + 1));
        let found = key_version_of_dependency(facts, dependency);
        match (dependency.kind, found) {
            (DependencyKind::Session, _) => {
                format!("the same client ran {from} before {to} (session order)")
            }
            (DependencyKind::RealTime, _) => {
                format!("{from} finished before {to} began (real-time order)")
            }
            (DependencyKind::WriteRead, Some(found)) => {
                let key = key_text(history, found.key);
                format!(
                    "{to} read {key} = {}, so it saw {from}'s write (wr dependency)",
                    self.format_observed_version(dependency.to, found)
                )
            }
            (DependencyKind::ReadWrite, Some(found)) => {
                let key = key_text(history, found.key);
                format!(
                    "{from} read {key} = {}, so it did not see {to}'s write to {key} (rw \
                     anti-dependency)",
                    self.format_observed_version(dependency.from, found)
                )
            }
            (DependencyKind::WriteWrite, Some(DependencyKeyVersion { key, version })) => {
                let later = facts.version_of(dependency.to, key);
                let is_placed =
                    later.is_some_and(|it| facts.versions[it as usize].rank != UNORDERED);
                let has_read = facts.reads_of(dependency.to).iter().any(|it| it.version == version);
                let key = key_text(history, key);
                if !is_placed && !has_read {
                    return format!(
                        "both wrote {key}, and these reads have {from}'s write but not {to}'s, so \
                         {to}'s came later, or only part of {to} took effect (ww dependency)"
                    );
                }
                format!(
                    "both wrote {key}, and reads show that {from}'s write came first (ww \
                     dependency)"
                )
            }
            (DependencyKind::InferredWriteWrite, Some(DependencyKeyVersion { key, .. })) => {
                let key = key_text(history, key);
                format!(
                    "both wrote {key}, and a transaction that had already observed {from} read \
                     {to}'s value of {key} (inferred ww dependency)"
                )
            }
            _ => format!("{to} depends on {from}"),
        }
    }
}

/// Returns one violation for each of `levels` that stands whatever the initial state was.
///
/// The history was checked once per possible initial state, and every check failed.
/// `violations_per_state` holds the violations of each check, which may be of weaker levels.
pub(super) fn merge_violations_across_initial_states(
    violations_per_state: &[Vec<IsolationViolation>],
    levels: &[IsolationLevel],
) -> Vec<IsolationViolation> {
    let of_level = |&level: &IsolationLevel| {
        let of_start = |violations: &Vec<IsolationViolation>| {
            violations.iter().find(|violation| level.implies(violation.level)).cloned()
        };
        let mut found = violations_per_state.iter().filter_map(of_start);
        let first = IsolationViolation { level, ..found.next()? };
        let mut transactions = first.transactions.clone();
        transactions.extend(found.flat_map(|violation| violation.transactions));
        transactions.light_sort_by_key(|entry| entry.place);
        transactions.dedup_by_key(|entry| entry.place);
        if transactions.len() == first.transactions.len() {
            return Some(first);
        }
        let text = format!(
            "no order of these {} transactions satisfies the isolation level, regardless of the \
             registers' initial values",
            transactions.len()
        );
        Some(IsolationViolation {
            has_file_times: true,
            process_names: Vec::new(),
            anomaly: "no possible order",
            transactions,
            because: vec![text],
            arrows: Vec::new(),
            others: 0,
            history: String::new(),
            level,
        })
    };
    levels.iter().filter_map(of_level).collect()
}

#[cfg(test)]
mod tests {
    use super::DependencyKind::{ReadWrite, RealTime, Session, WriteRead, WriteWrite};
    use super::*;

    #[test]
    fn a_cycle_has_the_standard_name_for_its_edges() {
        let cases: [(&[DependencyKind], &str); 11] = [
            (&[WriteWrite, WriteWrite], "writes in two orders (G0)"),
            (&[WriteWrite, RealTime], "writes in two orders (G0-realtime)"),
            (&[WriteRead, WriteWrite], "circular reads (G1c)"),
            (&[WriteRead, Session], "circular reads (G1c-process)"),
            (&[WriteRead, ReadWrite], "read skew (G-single)"),
            (&[Session, RealTime, ReadWrite], "read skew (G-single-realtime)"),
            (&[Session, ReadWrite], "a client misses its own past write (G-single-process)"),
            (&[RealTime, ReadWrite], "stale read (G-single-realtime)"),
            (&[ReadWrite, ReadWrite], "write skew (G2-item)"),
            (&[ReadWrite, WriteRead, ReadWrite], "write skew (G2-item)"),
            (&[WriteRead, ReadWrite, WriteRead, ReadWrite], "long fork (G-nonadjacent)"),
        ];
        for (kinds, name) in cases {
            let dependency =
                |(from, &kind)| TxnDependency { from, to: (from + 1) % kinds.len() as u32, kind };
            let cycle: Vec<TxnDependency> = (0..).zip(kinds).map(dependency).collect();
            assert_eq!(classify_cycle(&cycle), name);
        }
    }
}
