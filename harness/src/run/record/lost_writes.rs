//! Tests that no workload reports `VALID` after a lost write, whether or not its final reads
//! succeed.
//!
//! Each workload's operations and final reads run against an in-memory store and are recorded as in
//! a real run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::json;
use squall_checker::check::evidence::{OBJECTS_FIELD, ObjectKind};
use squall_checker::check::{AvailableTraces, check_history};
use squall_checker::history::History;
use squall_checker::history::mark::{EndReason, HarnessFinding};
use squall_checker::verdict::Verdict;
use squall_workloads::{
    ClientFunction, ClientMicroOp, ClientOutcome, OVERDRAWN, ObservedValue, OperationArgument,
    OperationError, Options, RequestResult, StoreRequest, TRANSACTION_WORKLOADS,
    TransactionPurpose, WORKLOADS,
};

use super::handle::RecorderEntry;
use super::line;
use crate::plan::{FINAL_PHASE, OpenWorkload, WorkloadPlan};

const CLIENTS: u32 = 4;
const OPERATIONS: u64 = 300;

/// A correct in-memory store. Each object is a list of numbers; a register or balance is the last.
#[derive(Clone, Default)]
struct InMemoryStore(BTreeMap<Arc<str>, Vec<i64>>);

impl InMemoryStore {
    fn object(&mut self, key: &Arc<str>) -> &mut Vec<i64> {
        self.0.entry(Arc::clone(key)).or_default()
    }

    fn perform(&mut self, request: &StoreRequest) -> RequestResult {
        let last = |object: &[i64]| {
            object.last().map_or(ObservedValue::Nothing, |it| ObservedValue::Number(*it))
        };
        let transaction = match request {
            StoreRequest::Transaction(transaction) => transaction,
            StoreRequest::Operation(operation) => {
                let object = self.object(&operation.key);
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
            let [has, gets] = [from, to].map(|it| self.object(it).last().copied().unwrap_or(100));
            if has < *amount {
                return (ClientOutcome::Failed(OperationError::new(OVERDRAWN, "")), Vec::new());
            }
            self.object(from).push(has - amount);
            self.object(to).push(gets + amount);
            return (ClientOutcome::Ok(ObservedValue::Nothing), Vec::new());
        }
        let step = |micro: &ClientMicroOp| {
            let object = self.object(micro.key());
            match micro {
                ClientMicroOp::Write { value, .. }
                | ClientMicroOp::Append { value, .. }
                | ClientMicroOp::Enqueue { value, .. } => {
                    object.push(*value);
                    ObservedValue::Nothing
                }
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

/// Builds a history from sequential operations.
#[derive(Clone, Default)]
struct SequentialHistory {
    text: Vec<u8>,
    n_lines: u64,
}

impl SequentialHistory {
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

    fn record_finding(&mut self, finding: HarnessFinding) {
        self.push(|time_ns| RecorderEntry::Finding { time_ns, finding: Box::new(finding) });
    }
}

/// Simulates a run and returns its verdict. `loses_write` drops the last write, and `fails_reads`
/// fails the final reads of that write's keys.
fn simulate_verdict(workload: &WorkloadPlan, loses_write: bool, fails_reads: bool) -> Verdict {
    let total = workload.transactions().and_then(|kind| kind.total());
    let is_transactional = workload.transactions().is_some_and(|kind| !kind.is_single_op());
    let mut header = json!({
        "squall_history": 1, "nodes": ["n1"], "workload": workload.name(), "clients": 1,
        OBJECTS_FIELD: workload.object_kind(),
    });
    for (field, value) in [
        ("promises", is_transactional.then(|| json!("strong-ser"))),
        ("total", total.map(Into::into)),
    ] {
        value.into_iter().for_each(|value| header[field] = value);
    }
    if workload.object_kind() == Some(ObjectKind::Queues) {
        header["model"] = "unordered-queue".into();
    }
    let mut recording = SequentialHistory { text: format!("{header}\n").into_bytes(), n_lines: 0 };
    let (open, mut store) = (workload.open(1).expect("a workload"), InMemoryStore::default());
    let mut written = BTreeSet::new();
    let mut last_keys = Vec::new();
    for number in 0.. {
        let (client, count) = ((number % u64::from(CLIENTS)) as u32, number / u64::from(CLIENTS));
        let request: StoreRequest = match &open {
            OpenWorkload::Objects(workload) => workload.operation(client, count).into(),
            OpenWorkload::Transactions(workload) => workload.transaction(client, count).into(),
            OpenWorkload::Mixed(_) => unreachable!("each workload is tested alone"),
        };
        let before = store.clone();
        let ended = store.perform(&request);
        let n_values = |store: &InMemoryStore| store.0.values().map(Vec::len).sum::<usize>();
        let is_last = number >= OPERATIONS && n_values(&store) > n_values(&before);
        written.extend(request.written_keys().cloned());
        recording.record_operation(client.into(), &request, ended);
        if is_last {
            last_keys.extend(request.written_keys().cloned());
            store = if loses_write { before } else { store };
            break;
        }
    }
    recording.record_finding(HarnessFinding::Phase { name: FINAL_PHASE.into() });
    for read in
        open.final_reads(&written, &["n1".to_owned()]).iter().flat_map(|share| &share.required)
    {
        let keys: Vec<&Arc<str>> = match read {
            StoreRequest::Operation(operation) => vec![&operation.key],
            StoreRequest::Transaction(transaction) => {
                transaction.micro_ops().iter().map(ClientMicroOp::key).collect()
            }
        };
        let ended = match fails_reads && keys.iter().any(|key| last_keys.contains(key)) {
            true => (ClientOutcome::Failed(OperationError::new("refused", "")), Vec::new()),
            false => store.perform(read),
        };
        recording.record_operation(CLIENTS.into(), read, ended);
    }
    recording.record_finding(HarnessFinding::End { reason: EndReason::Complete, detail: None });
    let result = check_history(
        &History::read(&recording.text[..]).expect("a history"),
        AvailableTraces::Missing,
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
            let workload = WorkloadPlan::named(name, options).expect("a workload");
            if workload.object_kind() == Some(ObjectKind::Unreadable) {
                assert_eq!(name, "lock", "only locks are exempt from final reads");
                continue;
            }
            let verdicts =
                [(false, false), (true, false), (true, true)].map(|(loses_write, fails_reads)| {
                    simulate_verdict(&workload, loses_write, fails_reads)
                });
            let expected = [Verdict::Valid, Verdict::Invalid, Verdict::Vacuous];
            assert_eq!(verdicts, expected, "{name}, seed {seed}");
        }
    }
}
