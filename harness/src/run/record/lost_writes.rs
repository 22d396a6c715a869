//! Tests that no workload reports `VALID` after a lost write, whether or not its final reads
//! succeed.
//!
//! Each workload's operations and final reads run against an in-memory store and are recorded as in
//! a real run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::json;
use squall_checker::check::{NodeTraceAvailability, check_history};
use squall_checker::history::History;
use squall_checker::history::mark::{EndReason, HarnessEvent, ObjectKind, RunPhase};
use squall_checker::verdict::Verdict;
use squall_workloads::{
    ClientFunction, ClientMicroOp, ClientOutcome, OVERDRAWN, ObservedValue, OperationArgument,
    OperationError, Options, RequestResult, SqlAnswer, SqlColumn, SqlRow, SqlStatement,
    SqlStatementKind, StoreRequest, TRANSACTION_WORKLOADS, TransactionPurpose, WORKLOADS,
};

use super::handle::RecorderEntry;
use super::line;
use crate::plan::{RunWorkload, WorkloadInstance};

const CLIENTS: u32 = 4;
const OPERATIONS: u64 = 300;

/// A correct in-memory store for tests. It keeps the list of numbers written to each key; reading a
/// register or a balance returns the last one. A group of SQL rows is one encoded list.
#[derive(Clone, Default)]
struct InMemoryStore(BTreeMap<Arc<str>, Vec<i64>>);

impl InMemoryStore {
    fn values_mut(&mut self, key: &Arc<str>) -> &mut Vec<i64> {
        self.0.entry(Arc::clone(key)).or_default()
    }

    fn execute_request(&mut self, request: &StoreRequest) -> RequestResult {
        let last = |object: &[i64]| {
            object.last().map_or(ObservedValue::Nothing, |it| ObservedValue::Number(*it))
        };
        let transaction = match request {
            StoreRequest::Transaction(transaction) => transaction,
            StoreRequest::Operation(operation) => {
                let object = self.values_mut(&operation.key);
                let observed = match (operation.f, operation.argument) {
                    (_, OperationArgument::Value(value)) => {
                        object.push(value);
                        ObservedValue::Nothing
                    }
                    (ClientFunction::ReadCounter, _) => ObservedValue::Number(object.iter().sum()),
                    (ClientFunction::ReadSet, _) => ObservedValue::List(object.clone()),
                    _ => last(object),
                };
                return (ClientOutcome::Ok(observed), Vec::new());
            }
        };
        if let TransactionPurpose::Transfer { from, to, amount } = transaction.purpose() {
            let [has, gets] =
                [from, to].map(|it| self.values_mut(it).last().copied().unwrap_or(100));
            if has < *amount {
                return (ClientOutcome::Failed(OperationError::new(OVERDRAWN, "")), Vec::new());
            }
            self.values_mut(from).push(has - amount);
            self.values_mut(to).push(gets + amount);
            return (ClientOutcome::Ok(ObservedValue::Nothing), Vec::new());
        }
        let step = |micro: &ClientMicroOp| {
            let object = self.values_mut(micro.key());
            match micro {
                ClientMicroOp::Write { value, .. }
                | ClientMicroOp::Append { value, .. }
                | ClientMicroOp::Enqueue { value, .. } => {
                    object.push(*value);
                    ObservedValue::Nothing
                }
                ClientMicroOp::Sql { statement, .. } => execute_statement(object, statement).into(),
                ClientMicroOp::ReadList { .. } => ObservedValue::List(object.clone()),
                ClientMicroOp::Drain { .. } => ObservedValue::List(std::mem::take(object)),
                ClientMicroOp::Dequeue { .. } if !object.is_empty() => {
                    ObservedValue::Number(object.remove(0))
                }
                _ => last(object),
            }
        };
        (
            ClientOutcome::Ok(ObservedValue::Nothing),
            transaction.micro_ops().iter().map(step).collect(),
        )
    }
}

/// Executes `statement` on the rows that `group` encodes.
fn execute_statement(group: &mut Vec<i64>, statement: &SqlStatement) -> SqlAnswer {
    let (kind, stored) = (statement.kind, ObservedValue::List(group.clone()));
    let Some(SqlAnswer::Rows(rows)) = SqlAnswer::from_observed(SqlStatementKind::Select, &stored)
    else {
        unreachable!("a group holds rows")
    };
    let matches = |(key, value, _): &SqlRow| match statement.range {
        Some((SqlColumn::Key, low, high)) => (low..=high).contains(key),
        Some((_, low, high)) => (low..=high).contains(value),
        None => statement.key == Some(*key),
    };
    let (mut found, others): (Vec<SqlRow>, Vec<SqlRow>) = rows.into_iter().partition(matches);
    match kind {
        SqlStatementKind::Select => return SqlAnswer::Rows(found),
        SqlStatementKind::Count => return SqlAnswer::Count(found.len() as u32),
        SqlStatementKind::Keys => return SqlAnswer::Keys(found.iter().map(|it| it.0).collect()),
        SqlStatementKind::Insert if !found.is_empty() => return SqlAnswer::Rows(Vec::new()),
        _ if found.is_empty() => found.extend(statement.key.map(|key| (key, 0, Vec::new()))),
        _ => {}
    }
    let mut after = others;
    if let Some(value) = statement.value {
        for row in &mut found {
            row.1 = value;
            row.2.extend(statement.write);
        }
        after.extend(found.clone());
    }
    if let (false, ObservedValue::List(list)) = (statement.is_undone, SqlAnswer::Rows(after).into())
    {
        *group = list;
    }
    SqlAnswer::Rows(found)
}

/// Builds a history from sequential operations.
#[derive(Clone, Default)]
struct SequentialHistoryBuilder {
    text: Vec<u8>,
    n_lines: u64,
}

impl SequentialHistoryBuilder {
    fn push(&mut self, entry: impl FnOnce(u64) -> RecorderEntry) {
        line::append_entry(&mut self.text, self.n_lines, &entry(self.n_lines + 1));
        self.n_lines += 1;
    }

    fn record_operation(
        &mut self,
        process: u64,
        request: &StoreRequest,
        (outcome, observed): RequestResult,
    ) {
        let (request, node) = (request.clone(), Arc::<str>::from("n1"));
        self.push(|time_ns| RecorderEntry::Invoke {
            time_ns,
            process,
            request: request.clone(),
            node: node.clone(),
        });
        self.push(|time_ns| RecorderEntry::Complete {
            time_ns,
            process,
            request,
            node,
            outcome,
            observed,
        });
    }

    fn record(&mut self, event: HarnessEvent) {
        self.push(|time_ns| RecorderEntry::Event { time_ns, event: Box::new(event) });
    }
}

/// Simulates a run and returns its verdict. `loses_last_write` drops the last write, and
/// `fails_final_reads` fails the final reads of that write's keys.
fn simulate_and_check(
    workload: &RunWorkload,
    loses_last_write: bool,
    fails_final_reads: bool,
) -> Verdict {
    let total = workload.transaction_workload_kind().and_then(|kind| kind.total_balance());
    let is_transactional =
        workload.transaction_workload_kind().is_some_and(|kind| !kind.is_single_op());
    let mut header = json!({
        "squall_history": 1, "nodes": ["n1"], "workload": workload.name(), "clients": 1,
        "objects": workload.object_kind_for_final_reads(),
    });
    for (field, value) in [
        ("promises", is_transactional.then(|| json!("strong-ser"))),
        ("total", total.map(Into::into)),
    ] {
        value.into_iter().for_each(|value| header[field] = value);
    }
    if workload.object_kind_for_final_reads() == Some(ObjectKind::Queues) {
        header["model"] = "unordered-queue".into();
    }
    let mut recording =
        SequentialHistoryBuilder { text: format!("{header}\n").into_bytes(), n_lines: 0 };
    let (open, mut store) =
        (workload.instantiate(1).expect("a workload"), InMemoryStore::default());
    let mut written = BTreeSet::new();
    let mut last_keys = Vec::new();
    for number in 0..2 * OPERATIONS {
        let (client, count) = ((number % u64::from(CLIENTS)) as u32, number / u64::from(CLIENTS));
        let request: StoreRequest = match &open {
            WorkloadInstance::Objects(workload) => workload.operation(client, count).into(),
            WorkloadInstance::Transactions(workload) => workload.transaction(client, count).into(),
            WorkloadInstance::Mixed(_) => unreachable!("each workload is tested alone"),
        };
        let before = store.clone();
        let ended = store.execute_request(&request);
        let n_values = |store: &InMemoryStore| store.0.values().map(Vec::len).sum::<usize>();
        let is_last = number >= OPERATIONS && n_values(&store) > n_values(&before);
        written.extend(request.written_keys().cloned());
        recording.record_operation(client.into(), &request, ended);
        if is_last {
            last_keys.extend(request.written_keys().cloned());
            store = if loses_last_write { before } else { store };
            break;
        }
    }
    recording.record(HarnessEvent::phase(RunPhase::Final));
    for read in
        open.plan_final_reads(&written, &["n1".to_owned()]).iter().flat_map(|share| &share.required)
    {
        let keys: Vec<&Arc<str>> = match read {
            StoreRequest::Operation(operation) => vec![&operation.key],
            StoreRequest::Transaction(transaction) => {
                transaction.micro_ops().iter().map(ClientMicroOp::key).collect()
            }
        };
        let ended = match fails_final_reads && keys.iter().any(|key| last_keys.contains(key)) {
            true => (ClientOutcome::Failed(OperationError::new("refused", "")), Vec::new()),
            false => store.execute_request(read),
        };
        recording.record_operation(CLIENTS.into(), read, ended);
    }
    recording.record(HarnessEvent::End { reason: EndReason::Complete, detail: None });
    let result = check_history(
        &History::read(&recording.text[..]).expect("a history"),
        NodeTraceAvailability::Missing,
    );
    if result.verdict == Verdict::Vacuous {
        let first = &result.findings[0].message;
        assert!(
            first.contains("no successful final read") || first.contains("final drain"),
            "{first}"
        );
    }
    result.verdict
}

#[test]
fn no_workload_is_valid_with_a_lost_write_whether_or_not_its_reads_succeed() {
    for name in WORKLOADS.iter().chain(TRANSACTION_WORKLOADS).map(|info| info.name) {
        for seed in 1..=3 {
            let options = Options { seed, clients: CLIENTS, ..Options::default() };
            let workload = RunWorkload::from_name(name, options).expect("a workload");
            if workload.object_kind_for_final_reads() == Some(ObjectKind::Unreadable) {
                assert_eq!(name, "lock", "only locks are exempt from final reads");
                continue;
            }
            let verdicts =
                [(false, false), (true, false), (true, true)].map(|(loses_write, fails_reads)| {
                    simulate_and_check(&workload, loses_write, fails_reads)
                });
            let expected = [Verdict::Valid, Verdict::Invalid, Verdict::Vacuous];
            assert_eq!(verdicts, expected, "{name}, seed {seed}");
        }
    }
}
