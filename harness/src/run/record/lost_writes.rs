//! Tests that no workload reports `VALID` after a lost write, whether or not its final reads
//! succeed.
//!
//! Each workload's operations and final reads run against an in-memory store and are recorded as in
//! a real run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::json;
use squall_checker::history::History;
use squall_checker::history::mark::{EndReason, Finding};
use squall_checker::judge::account::{OBJECTS, ObjectKind};
use squall_checker::judge::{Traces, judge};
use squall_checker::verdict::Verdict;
use squall_workloads::{
    Argument, Ended, ErrorNote, Function, Micro, OVERDRAWN, Options, Outcome, Purpose, Request,
    Seen, TRANSACTION_WORKLOADS, WORKLOADS,
};

use super::handle::Entry;
use super::line;
use crate::plan::{FINAL, OpenWorkload, WorkloadPlan};

const CLIENTS: u32 = 4;
const OPERATIONS: u64 = 300;

/// A correct in-memory store. Each object is a list of numbers; a register or balance is the last.
#[derive(Clone, Default)]
struct Store(BTreeMap<Arc<str>, Vec<i64>>);

impl Store {
    fn object(&mut self, key: &Arc<str>) -> &mut Vec<i64> {
        self.0.entry(Arc::clone(key)).or_default()
    }

    fn perform(&mut self, request: &Request) -> Ended {
        let last = |object: &[i64]| object.last().map_or(Seen::Nothing, |it| Seen::Number(*it));
        let transaction = match request {
            Request::Transaction(transaction) => transaction,
            Request::Operation(operation) => {
                let object = self.object(&operation.key);
                let seen = match (operation.f, operation.argument) {
                    (_, Argument::Value(value)) => {
                        object.push(value);
                        Seen::Nothing
                    }
                    (Function::ReadCounter, _) => Seen::Number(object.iter().sum()),
                    (Function::ReadSet, _) => Seen::List(object.clone()),
                    _ => last(object),
                };
                return (Outcome::Ok(seen), Vec::new());
            }
        };
        if let Purpose::Transfer { from, to, amount } = transaction.purpose() {
            let [has, gets] = [from, to].map(|it| self.object(it).last().copied().unwrap_or(100));
            if has < *amount {
                return (Outcome::Failed(ErrorNote::new(OVERDRAWN, "")), Vec::new());
            }
            self.object(from).push(has - amount);
            self.object(to).push(gets + amount);
            return (Outcome::Ok(Seen::Nothing), Vec::new());
        }
        let step = |micro: &Micro| {
            let object = self.object(micro.key());
            match micro {
                Micro::Write { value, .. }
                | Micro::Append { value, .. }
                | Micro::Enqueue { value, .. } => {
                    object.push(*value);
                    Seen::Nothing
                }
                Micro::ReadList { .. } => Seen::List(object.clone()),
                Micro::Drain { .. } => Seen::List(std::mem::take(object)),
                Micro::Dequeue { .. } if !object.is_empty() => Seen::Number(object.remove(0)),
                _ => last(object),
            }
        };
        (Outcome::Ok(Seen::Nothing), transaction.micros().iter().map(step).collect())
    }
}

/// Builds a history from sequential operations.
#[derive(Clone, Default)]
struct Recording {
    text: Vec<u8>,
    n_lines: u64,
}

impl Recording {
    fn push(&mut self, entry: impl FnOnce(u64) -> Entry) {
        line::append(&mut self.text, self.n_lines, &entry(self.n_lines + 1));
        self.n_lines += 1;
    }

    fn operation(&mut self, process: u64, request: &Request, (outcome, seen): Ended) {
        let (request, node) = (request.clone(), Arc::<str>::from("n1"));
        self.push(|time_ns| Entry::Invoke {
            time_ns,
            process,
            request: request.clone(),
            node: node.clone(),
        });
        self.push(|time_ns| Entry::Complete { time_ns, process, request, node, outcome, seen });
    }

    fn finding(&mut self, finding: Finding) {
        self.push(|time_ns| Entry::Finding { time_ns, finding: Box::new(finding) });
    }
}

/// Simulates a run and returns its verdict. `loses_write` drops the last write, and `fails_reads`
/// fails the final reads of that write's keys.
fn verdict(workload: &WorkloadPlan, loses_write: bool, fails_reads: bool) -> Verdict {
    let total = workload.transactions().and_then(|kind| kind.total());
    let is_transactional = workload.transactions().is_some_and(|kind| !kind.is_alone());
    let mut header = json!({
        "squall_history": 1, "nodes": ["n1"], "workload": workload.name(), "clients": 1,
        OBJECTS: workload.object_kind(),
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
    let mut recording = Recording { text: format!("{header}\n").into_bytes(), n_lines: 0 };
    let (open, mut store) = (workload.open(1).expect("a workload"), Store::default());
    let mut written = BTreeSet::new();
    let mut last_keys = Vec::new();
    for number in 0.. {
        let (client, count) = ((number % u64::from(CLIENTS)) as u32, number / u64::from(CLIENTS));
        let request: Request = match &open {
            OpenWorkload::Objects(workload) => workload.operation(client, count).into(),
            OpenWorkload::Transactions(workload) => workload.transaction(client, count).into(),
            OpenWorkload::Mixed(_) => unreachable!("each workload is tested alone"),
        };
        let before = store.clone();
        let ended = store.perform(&request);
        let n_values = |store: &Store| store.0.values().map(Vec::len).sum::<usize>();
        let is_last = number >= OPERATIONS && n_values(&store) > n_values(&before);
        written.extend(request.written().cloned());
        recording.operation(client.into(), &request, ended);
        if is_last {
            last_keys.extend(request.written().cloned());
            store = if loses_write { before } else { store };
            break;
        }
    }
    recording.finding(Finding::Phase { name: FINAL.into() });
    for read in open.final_reads(&written, &["n1".to_owned()]).iter().flat_map(|share| &share.must)
    {
        let keys: Vec<&Arc<str>> = match read {
            Request::Operation(operation) => vec![&operation.key],
            Request::Transaction(transaction) => {
                transaction.micros().iter().map(Micro::key).collect()
            }
        };
        let ended = match fails_reads && keys.iter().any(|key| last_keys.contains(key)) {
            true => (Outcome::Failed(ErrorNote::new("refused", "")), Vec::new()),
            false => store.perform(read),
        };
        recording.operation(CLIENTS.into(), read, ended);
    }
    recording.finding(Finding::End { reason: EndReason::Complete, detail: None });
    let judgement = judge(&History::read(&recording.text[..]).expect("a history"), Traces::Missing);
    if judgement.verdict == Verdict::Vacuous {
        let first = &judgement.findings[0].message;
        assert!(
            first.contains("no successful final read") || first.contains("final drain"),
            "{first}"
        );
    }
    judgement.verdict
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
            let verdicts = [(false, false), (true, false), (true, true)]
                .map(|(loses_write, fails_reads)| verdict(&workload, loses_write, fails_reads));
            let expected = [Verdict::Valid, Verdict::Invalid, Verdict::Vacuous];
            assert_eq!(verdicts, expected, "{name}, seed {seed}");
        }
    }
}
