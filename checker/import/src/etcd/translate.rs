//! Translates etcd requests into reads and writes of keys, as rows of one operation each.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::record::{
    EtcdCondition, EtcdOperation, EtcdRecord, EtcdTxn, RangeRequest, RangeResponse,
};

/// Translates etcd requests, using facts that a first pass collects from the whole file.
pub(super) struct EtcdTranslator {
    /// All keys in the file, so that a range read can report the absent ones.
    keys: BTreeSet<String>,
    /// The value written to each (key, revision).
    values: BTreeMap<(String, i64), Value>,
    /// The (key, JSON value) pairs that were put with each lease.
    leased: BTreeMap<i64, BTreeSet<(String, String)>>,
    /// The next unused client ID. Revoking a lease deletes its keys, and each of those deletes is
    /// recorded under a new client.
    next_client: u64,
}

/// Counts of the etcd requests that are not checked, or only in part.
#[derive(Default)]
pub(super) struct OmissionCounts {
    failed_reads: usize,
    old_reads: usize,
    keys_only: usize,
    failed_conditions: usize,
    leases: usize,
}

/// A read or write of one key within an etcd request.
enum EtcdAccess {
    Read(String, Value),
    Write(String, Value),
}

impl EtcdTranslator {
    pub(super) fn from_records(records: &[(u64, EtcdRecord)]) -> EtcdTranslator {
        let mut translator = EtcdTranslator {
            keys: BTreeSet::new(),
            values: BTreeMap::new(),
            leased: BTreeMap::new(),
            next_client: 0,
        };
        for (_, record) in records {
            translator.next_client = translator.next_client.max(record.client_id.saturating_add(1));
            let output = &record.output;
            let results = output.txn.iter().flat_map(|txn| txn.results.iter().flatten());
            let has_values = record.input.range.as_ref().is_none_or(|range| !range.keys_only);
            for pair in output
                .range
                .iter()
                .chain(results)
                .flat_map(|response| response.pairs.iter().flatten())
            {
                translator.keys.insert(pair.key.clone());
                if has_values && pair.mod_revision > 0 {
                    translator
                        .values
                        .insert((pair.key.clone(), pair.mod_revision), pair.value.to_json());
                }
            }
            let Some(txn) = &record.input.txn else { continue };
            for condition in txn.conditions.iter().flatten() {
                translator.keys.insert(condition.key.clone());
            }
            let is_failure = output.txn.as_ref().is_some_and(|txn| txn.failure);
            for (steps, is_executed) in [
                (&txn.operations_on_success, !is_failure),
                (&txn.operations_on_failure, is_failure),
            ] {
                for step in steps.iter().flatten() {
                    translator.record_operation(
                        step,
                        (is_executed && output.txn.is_some()).then_some(output.revision),
                    );
                }
            }
        }
        translator
    }

    fn record_operation(&mut self, operation: &EtcdOperation, revision: Option<i64>) {
        match operation.kind.as_str() {
            "put-operation" => {
                let (key, value) = (&operation.put.key, operation.put.value.to_json());
                self.keys.insert(key.clone());
                if operation.put.lease != 0 {
                    self.leased
                        .entry(operation.put.lease)
                        .or_default()
                        .insert((key.clone(), value.to_string()));
                }
                if let Some(revision) = revision.filter(|revision| *revision > 0) {
                    self.values.insert((key.clone(), revision), value);
                }
            }
            "delete-operation" => drop(self.keys.insert(operation.delete.key.clone())),
            _ if operation.range.end.is_empty() => {
                self.keys.insert(operation.range.start.clone());
            }
            _ => {}
        }
    }

    /// Translates one etcd request into Squall operations, each a JSON object.
    pub(super) fn request_to_operations(
        &mut self,
        record: &EtcdRecord,
        omissions: &mut OmissionCounts,
    ) -> Vec<Value> {
        let (input, output) = (&record.input, &record.output);
        let is_known = output.error.is_empty() && !output.persisted;
        match (input.kind.as_str(), &input.range, &input.txn, &input.lease_revoke) {
            ("range", Some(range), ..) => {
                if !is_known || !output.client_error.is_empty() {
                    omissions.failed_reads += 1;
                    return Vec::new();
                }
                // The response may echo the requested revision as the latest, so the current state
                // is unknown.
                if range.revision != 0 {
                    omissions.old_reads += 1;
                    return Vec::new();
                }
                match &output.range {
                    Some(response) => accesses_to_operation(
                        record,
                        self.range_to_reads(range, response, omissions),
                    ),
                    None => vec![unsupported_operation(
                        record,
                        "range-without-a-response",
                        Some(&range.start),
                    )],
                }
            }
            ("txn", _, Some(txn), _) => self.translate_txn(record, txn, is_known, omissions),
            // These requests neither change nor observe any key.
            ("leaseGrant" | "defragment" | "compact", ..) => Vec::new(),
            ("leaseRevoke", _, _, Some(lease)) => {
                let leased = self.leased.get(&lease.id).cloned().unwrap_or_default();
                omissions.leases += usize::from(!leased.is_empty());
                let mut rows = Vec::new();
                for (key, value) in leased {
                    let client = self.next_client;
                    self.next_client += 1;
                    let value: Value = serde_json::from_str(&value).unwrap_or_default();
                    rows.push(json!({
                        "proc": client, "f": "cas", "key": key, "arg": [value, null], "res": null,
                        "inv": record.call, "ret": null,
                    }));
                }
                rows
            }
            (kind, ..) => vec![unsupported_operation(record, kind, None)],
        }
    }

    fn translate_txn(
        &self,
        record: &EtcdRecord,
        txn: &EtcdTxn,
        is_outcome_known: bool,
        omissions: &mut OmissionCounts,
    ) -> Vec<Value> {
        let conditions = txn.conditions.as_deref().unwrap_or_default();
        let on_success = txn.operations_on_success.as_deref().unwrap_or_default();
        let on_failure = txn.operations_on_failure.as_deref().unwrap_or_default();
        let all_keys = || {
            conditions
                .iter()
                .map(|condition| condition.key.as_str())
                .chain(on_success.iter().chain(on_failure).map(operation_key))
        };
        let unsupported = |f: &str| {
            let keys: BTreeSet<&str> = all_keys().collect();
            keys.into_iter().map(|key| unsupported_operation(record, f, Some(key))).collect()
        };
        if on_success
            .iter()
            .chain(on_failure)
            .any(|step| !TXN_OPERATION_TYPES.contains(&step.kind.as_str()))
        {
            return vec![unsupported_operation(record, "txn-of-another-kind", None)];
        }
        let expected: Option<Vec<EtcdAccess>> =
            conditions.iter().map(|condition| self.condition_to_read(condition)).collect();
        let writes = |steps: &[EtcdOperation]| {
            steps.iter().filter_map(operation_to_write).collect::<Vec<EtcdAccess>>()
        };
        let result = match &record.output.txn {
            Some(result) if is_outcome_known => result,
            // Drop the condition of an indeterminate transaction. That only allows more histories,
            // so it causes no false positives.
            _ => {
                let (done, otherwise) = (writes(on_success), writes(on_failure));
                return match (done.is_empty(), otherwise.is_empty()) {
                    (true, true) => {
                        omissions.failed_reads += 1;
                        Vec::new()
                    }
                    (false, true) => writes_to_indeterminate_operation(record, done),
                    _ => unsupported("txn-of-an-unknown-branch"),
                };
            }
        };
        let mut accesses = Vec::new();
        if !result.failure {
            match expected {
                Some(expected) => accesses.extend(expected),
                None => return unsupported("txn-if-revision"),
            }
        } else {
            omissions.failed_conditions += 1;
        }
        let steps = if result.failure { on_failure } else { on_success };
        let results = result.results.as_deref().unwrap_or_default();
        for (index, step) in steps.iter().enumerate() {
            match operation_to_write(step) {
                Some(write) => accesses.push(write),
                None => match results.get(index) {
                    Some(response) => {
                        accesses.extend(self.range_to_reads(&step.range, response, omissions))
                    }
                    None => return unsupported("txn-without-a-result"),
                },
            }
        }
        accesses_to_operation(record, accesses)
    }

    /// Converts a transaction condition that held, such as "the key is at revision 7", into a read
    /// of the key's value at that revision. Returns `None` if that value is unknown.
    fn condition_to_read(&self, condition: &EtcdCondition) -> Option<EtcdAccess> {
        let value = match (condition.expected_revision, condition.expected_version) {
            (0, 0) => Value::Null,
            (revision, 0) => self.values.get(&(condition.key.clone(), revision))?.clone(),
            _ => return None,
        };
        Some(EtcdAccess::Read(condition.key.clone(), value))
    }

    /// Converts the response to a range request into single-key reads. A key that lies in the range
    /// but is missing from the response is read as null.
    fn range_to_reads(
        &self,
        range: &RangeRequest,
        response: &RangeResponse,
        omissions: &mut OmissionCounts,
    ) -> Vec<EtcdAccess> {
        let pairs = response.pairs.as_deref().unwrap_or_default();
        let find_pair = |key: &str| pairs.iter().find(|pair| pair.key == key);
        let read = |key: &String| {
            EtcdAccess::Read(
                key.clone(),
                find_pair(key).map_or(Value::Null, |pair| pair.value.to_json()),
            )
        };
        // Keys past the response's limit are not observed.
        let last = pairs.last().map(|pair| &pair.key).filter(|_| response.count > pairs.len());
        let is_within = |key: &&String| {
            let is_before_end = range.end == "\0" || **key < range.end;
            if range.end.is_empty() {
                **key == range.start
            } else {
                **key >= range.start && is_before_end && last.is_none_or(|last| *key <= last)
            }
        };
        // A keys-only response shows which keys are absent, but not the values of the others.
        let is_observed = |key: &&String| !range.keys_only || find_pair(key).is_none();
        omissions.keys_only += usize::from(range.keys_only);
        if range.end.is_empty() && !self.keys.contains(&range.start) {
            return vec![read(&range.start)];
        }
        self.keys.iter().filter(is_within).filter(is_observed).map(read).collect()
    }
}

/// The supported types of operation within an etcd transaction.
const TXN_OPERATION_TYPES: [&str; 3] = ["range-operation", "put-operation", "delete-operation"];

fn operation_key(operation: &EtcdOperation) -> &str {
    match operation.kind.as_str() {
        "put-operation" => &operation.put.key,
        "delete-operation" => &operation.delete.key,
        _ => &operation.range.start,
    }
}

fn operation_to_write(operation: &EtcdOperation) -> Option<EtcdAccess> {
    match operation.kind.as_str() {
        "put-operation" => {
            Some(EtcdAccess::Write(operation.put.key.clone(), operation.put.value.to_json()))
        }
        "delete-operation" => Some(EtcdAccess::Write(operation.delete.key.clone(), Value::Null)),
        _ => None,
    }
}

/// Returns a JSON operation that stands for a request that cannot be checked. It makes the verdict
/// unknown for `key`, or for every key if `key` is `None`.
fn unsupported_operation(record: &EtcdRecord, function: &str, key: Option<&str>) -> Value {
    let mut row = json!({
        "proc": record.client_id, "f": function, "arg": null, "res": null, "inv": record.call,
        "ret": record.returned
    });
    if let Some(key) = key {
        row["key"] = key.into();
    }
    row
}

/// Converts the accesses of one atomic request into a `read`, `write`, `cas` or `txn` operation, as
/// JSON. The result is empty if there are no accesses.
fn accesses_to_operation(record: &EtcdRecord, accesses: Vec<EtcdAccess>) -> Vec<Value> {
    let (f, key, argument, result) = match &accesses[..] {
        [] => return Vec::new(),
        [EtcdAccess::Read(key, seen)] => ("read", Some(key), Value::Null, seen.clone()),
        [EtcdAccess::Write(key, value)] => ("write", Some(key), value.clone(), Value::Null),
        [EtcdAccess::Read(key, expected), EtcdAccess::Write(other, value)] if key == other => {
            ("cas", Some(key), json!([expected, value]), true.into())
        }
        _ => {
            let part = |access: &EtcdAccess, is_invoked: bool| match access {
                EtcdAccess::Read(key, _) if is_invoked => json!(["r", key, null]),
                EtcdAccess::Read(key, seen) => json!(["r", key, seen]),
                EtcdAccess::Write(key, value) => json!(["w", key, value]),
            };
            let parts = |is_invoked| {
                accesses.iter().map(|access| part(access, is_invoked)).collect::<Value>()
            };
            ("txn", None, parts(true), parts(false))
        }
    };
    let mut row = json!({
        "proc": record.client_id, "f": f, "arg": argument, "res": result, "inv": record.call,
        "ret": record.returned
    });
    if let Some(key) = key {
        row["key"] = key.as_str().into();
    }
    vec![row]
}

/// Converts writes with an unknown outcome into an operation without a completion, as JSON.
fn writes_to_indeterminate_operation(record: &EtcdRecord, writes: Vec<EtcdAccess>) -> Vec<Value> {
    let mut rows = accesses_to_operation(record, writes);
    for row in &mut rows {
        row["ret"] = Value::Null;
        row["res"] = Value::Null;
    }
    rows
}

impl OmissionCounts {
    /// Returns a note for the user on each kind of omission that occurred.
    pub(super) fn notes(&self) -> Vec<String> {
        let omissions = [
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
            (
                self.failed_conditions,
                "transactions failed their condition; these failures were not checked",
            ),
            (
                self.leases,
                "leases were revoked; the time at which their keys disappeared was not checked",
            ),
        ];
        let omissions = omissions.iter().filter(|(count, _)| *count > 0);
        omissions.map(|(count, what)| format!("{count} {what}")).collect()
    }
}
