//! Translates etcd requests into reads and writes of keys, as rows of one operation each.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::record::{Condition, Found, Range, Record, Step, Txn};

/// Translates etcd requests, using facts that a first pass collects from the whole file.
pub(super) struct Facts {
    /// All keys in the file, so that a range read can report the absent ones.
    keys: BTreeSet<String>,
    /// The value written to each (key, revision).
    values: BTreeMap<(String, i64), Value>,
    /// The (key, JSON value) pairs that were put with each lease.
    leased: BTreeMap<i64, BTreeSet<(String, String)>>,
    /// The next unused client ID, for the synthetic operations of revoked leases.
    next_client: u64,
}

/// Counts of the etcd requests that are not checked, or only in part.
#[derive(Default)]
pub(super) struct Counts {
    failed_reads: usize,
    old_reads: usize,
    keys_only: usize,
    refused: usize,
    leases: usize,
}

/// A read or write of one key within an etcd request.
enum Move {
    Read(String, Value),
    Write(String, Value),
}

impl Facts {
    pub(super) fn of(records: &[(u64, Record)]) -> Facts {
        let mut facts = Facts {
            keys: BTreeSet::new(),
            values: BTreeMap::new(),
            leased: BTreeMap::new(),
            next_client: 0,
        };
        for (_, record) in records {
            facts.next_client = facts.next_client.max(record.client_id.saturating_add(1));
            let output = &record.output;
            let results = output.txn.iter().flat_map(|txn| txn.results.iter().flatten());
            let has_values = record.input.range.as_ref().is_none_or(|range| !range.keys_only);
            for pair in
                output.range.iter().chain(results).flat_map(|found| found.pairs.iter().flatten())
            {
                facts.keys.insert(pair.key.clone());
                if has_values && pair.mod_revision > 0 {
                    facts.values.insert((pair.key.clone(), pair.mod_revision), pair.value.json());
                }
            }
            let Some(txn) = &record.input.txn else { continue };
            for condition in txn.conditions.iter().flatten() {
                facts.keys.insert(condition.key.clone());
            }
            let is_failure = output.txn.as_ref().is_some_and(|txn| txn.failure);
            for (steps, is_done) in [
                (&txn.operations_on_success, !is_failure),
                (&txn.operations_on_failure, is_failure),
            ] {
                for step in steps.iter().flatten() {
                    facts.note_step(
                        step,
                        (is_done && output.txn.is_some()).then_some(output.revision),
                    );
                }
            }
        }
        facts
    }

    fn note_step(&mut self, step: &Step, revision: Option<i64>) {
        match step.kind.as_str() {
            "put-operation" => {
                let (key, value) = (&step.put.key, step.put.value.json());
                self.keys.insert(key.clone());
                if step.put.lease != 0 {
                    self.leased
                        .entry(step.put.lease)
                        .or_default()
                        .insert((key.clone(), value.to_string()));
                }
                if let Some(revision) = revision.filter(|revision| *revision > 0) {
                    self.values.insert((key.clone(), revision), value);
                }
            }
            "delete-operation" => drop(self.keys.insert(step.delete.key.clone())),
            _ if step.range.end.is_empty() => drop(self.keys.insert(step.range.start.clone())),
            _ => {}
        }
    }

    /// Translates one request into rows of one operation each.
    pub(super) fn rows(&mut self, record: &Record, counts: &mut Counts) -> Vec<Value> {
        let (input, output) = (&record.input, &record.output);
        let is_known = output.error.is_empty() && !output.persisted;
        match (input.kind.as_str(), &input.range, &input.txn, &input.lease_revoke) {
            ("range", Some(range), ..) => {
                if !is_known || !output.client_error.is_empty() {
                    counts.failed_reads += 1;
                    return Vec::new();
                }
                // The response may echo the requested revision as the latest, so the current state
                // is unknown.
                if range.revision != 0 {
                    counts.old_reads += 1;
                    return Vec::new();
                }
                match &output.range {
                    Some(found) => row(record, self.seen(range, found, counts)),
                    None => vec![foreign(record, "range-without-a-response", Some(&range.start))],
                }
            }
            ("txn", _, Some(txn), _) => self.txn(record, txn, is_known, counts),
            // These requests neither change nor observe any key.
            ("leaseGrant" | "defragment" | "compact", ..) => Vec::new(),
            ("leaseRevoke", _, _, Some(lease)) => {
                let leased = self.leased.get(&lease.id).cloned().unwrap_or_default();
                counts.leases += usize::from(!leased.is_empty());
                let mut rows = Vec::new();
                for (key, value) in leased {
                    let client = self.next_client;
                    self.next_client += 1;
                    let value: Value = serde_json::from_str(&value).unwrap_or_default();
                    rows.push(json!({
                        "proc": client, "f": "cas", "key": key, "arg": [value, null], "res": null, "inv": record.call, "ret": null,
                    }));
                }
                rows
            }
            (kind, ..) => vec![foreign(record, kind, None)],
        }
    }

    fn txn(&self, record: &Record, txn: &Txn, is_known: bool, counts: &mut Counts) -> Vec<Value> {
        let conditions = txn.conditions.as_deref().unwrap_or_default();
        let on_success = txn.operations_on_success.as_deref().unwrap_or_default();
        let on_failure = txn.operations_on_failure.as_deref().unwrap_or_default();
        let all = || {
            conditions
                .iter()
                .map(|condition| condition.key.as_str())
                .chain(on_success.iter().chain(on_failure).map(key_of))
        };
        let unknown = |f: &str| {
            let keys: BTreeSet<&str> = all().collect();
            keys.into_iter().map(|key| foreign(record, f, Some(key))).collect()
        };
        if on_success.iter().chain(on_failure).any(|step| !KINDS.contains(&step.kind.as_str())) {
            return vec![foreign(record, "txn-of-another-kind", None)];
        }
        let expected: Option<Vec<Move>> =
            conditions.iter().map(|condition| self.expected(condition)).collect();
        let writes = |steps: &[Step]| steps.iter().filter_map(written).collect::<Vec<Move>>();
        let result = match &record.output.txn {
            Some(result) if is_known => result,
            // Drop the condition of an indeterminate transaction. That only allows more histories,
            // so it causes no false positives.
            _ => {
                let (done, otherwise) = (writes(on_success), writes(on_failure));
                return match (done.is_empty(), otherwise.is_empty()) {
                    (true, true) => {
                        counts.failed_reads += 1;
                        Vec::new()
                    }
                    (false, true) => row_of_unknown(record, done),
                    _ => unknown("txn-of-an-unknown-branch"),
                };
            }
        };
        let mut moves = Vec::new();
        if !result.failure {
            match expected {
                Some(expected) => moves.extend(expected),
                None => return unknown("txn-if-revision"),
            }
        } else {
            counts.refused += 1;
        }
        let steps = if result.failure { on_failure } else { on_success };
        let results = result.results.as_deref().unwrap_or_default();
        for (place, step) in steps.iter().enumerate() {
            match written(step) {
                Some(write) => moves.push(write),
                None => match results.get(place) {
                    Some(found) => moves.extend(self.seen(&step.range, found, counts)),
                    None => return unknown("txn-without-a-result"),
                },
            }
        }
        row(record, moves)
    }

    /// Returns the read that a satisfied condition implies, or `None` if the file does not show the
    /// key's value at that revision.
    fn expected(&self, condition: &Condition) -> Option<Move> {
        let value = match (condition.expected_revision, condition.expected_version) {
            (0, 0) => Value::Null,
            (revision, 0) => self.values.get(&(condition.key.clone(), revision))?.clone(),
            _ => return None,
        };
        Some(Move::Read(condition.key.clone(), value))
    }

    /// Returns the reads that a range response implies for every key in the range.
    fn seen(&self, range: &Range, found: &Found, counts: &mut Counts) -> Vec<Move> {
        let pairs = found.pairs.as_deref().unwrap_or_default();
        let held = |key: &str| pairs.iter().find(|pair| pair.key == key);
        let read = |key: &String| {
            Move::Read(key.clone(), held(key).map_or(Value::Null, |pair| pair.value.json()))
        };
        // Keys past the response's limit are not observed.
        let last = pairs.last().map(|pair| &pair.key).filter(|_| found.count > pairs.len());
        let is_within = |key: &&String| {
            let is_before_end = range.end == "\0" || **key < range.end;
            if range.end.is_empty() {
                **key == range.start
            } else {
                **key >= range.start && is_before_end && last.is_none_or(|last| *key <= last)
            }
        };
        // A keys-only response shows which keys are absent, but not the values of the others.
        let says = |key: &&String| !range.keys_only || held(key).is_none();
        counts.keys_only += usize::from(range.keys_only);
        if range.end.is_empty() && !self.keys.contains(&range.start) {
            return vec![read(&range.start)];
        }
        self.keys.iter().filter(is_within).filter(says).map(read).collect()
    }
}

/// The supported types of operation within an etcd transaction.
const KINDS: [&str; 3] = ["range-operation", "put-operation", "delete-operation"];

fn key_of(step: &Step) -> &str {
    match step.kind.as_str() {
        "put-operation" => &step.put.key,
        "delete-operation" => &step.delete.key,
        _ => &step.range.start,
    }
}

fn written(step: &Step) -> Option<Move> {
    match step.kind.as_str() {
        "put-operation" => Some(Move::Write(step.put.key.clone(), step.put.value.json())),
        "delete-operation" => Some(Move::Write(step.delete.key.clone(), Value::Null)),
        _ => None,
    }
}

/// Returns a row that no register model supports, which makes the verdict unknown for `key`, or for
/// every key if it is `None`.
fn foreign(record: &Record, f: &str, key: Option<&str>) -> Value {
    let mut row = json!({ "proc": record.client_id, "f": f, "arg": null, "res": null, "inv": record.call, "ret": record.returned });
    if let Some(key) = key {
        row["key"] = key.into();
    }
    row
}

/// Returns the row for accesses that happened atomically: a read, write, `cas` or `txn`.
fn row(record: &Record, moves: Vec<Move>) -> Vec<Value> {
    let (f, key, argument, result) = match &moves[..] {
        [] => return Vec::new(),
        [Move::Read(key, seen)] => ("read", Some(key), Value::Null, seen.clone()),
        [Move::Write(key, value)] => ("write", Some(key), value.clone(), Value::Null),
        [Move::Read(key, expected), Move::Write(other, value)] if key == other => {
            ("cas", Some(key), json!([expected, value]), true.into())
        }
        _ => {
            let part = |step: &Move, is_invoked: bool| match step {
                Move::Read(key, _) if is_invoked => json!(["r", key, null]),
                Move::Read(key, seen) => json!(["r", key, seen]),
                Move::Write(key, value) => json!(["w", key, value]),
            };
            let parts =
                |is_invoked| moves.iter().map(|step| part(step, is_invoked)).collect::<Value>();
            ("txn", None, parts(true), parts(false))
        }
    };
    let mut row = json!({ "proc": record.client_id, "f": f, "arg": argument, "res": result, "inv": record.call, "ret": record.returned });
    if let Some(key) = key {
        row["key"] = key.as_str().into();
    }
    vec![row]
}

/// Returns the row for writes whose outcome is indeterminate.
fn row_of_unknown(record: &Record, writes: Vec<Move>) -> Vec<Value> {
    let mut rows = row(record, writes);
    for row in &mut rows {
        row["ret"] = Value::Null;
        row["res"] = Value::Null;
    }
    rows
}

impl Counts {
    /// Returns a note for the user on each kind of omission that occurred.
    pub(super) fn notes(&self) -> Vec<String> {
        let said = [
            (self.failed_reads, "reads failed, so they were not checked"),
            (
                self.old_reads,
                "reads requested an old revision, so they were not checked against the current \
                 state",
            ),
            (
                self.keys_only,
                "reads returned keys without values, so only the absence of keys was checked in \
                 these reads",
            ),
            (self.refused, "transactions failed their condition; these failures were not checked"),
            (
                self.leases,
                "leases were revoked; the time at which their keys disappeared was not checked",
            ),
        ];
        let said = said.iter().filter(|(count, _)| *count > 0);
        said.map(|(count, what)| format!("{count} {what}")).collect()
    }
}
