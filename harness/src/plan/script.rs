//! Lets clients replay a fixed list of operations from a saved history, instead of generating them
//! from a seed.

use std::collections::VecDeque;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::history::operation::MISMATCH;
use squall_workloads::{
    ClientFunction, ClientMicroOp, ClientOperation, ClientOutcome, ClientTransaction,
    OperationArgument, RequestGenerator, RequestStep, StoreRequest, WorkloadKind,
};

use super::{RunPlan, RunWorkload, WorkloadInstance};

/// The accounts of the workload `bank`, and what each holds at first.
pub(crate) const BANK_ACCOUNTS: [&str; 8] = ["a0", "a1", "a2", "a3", "a4", "a5", "a6", "a7"];
pub(crate) const BANK_OPENING_BALANCE: i64 = 100;

/// A single operation of one client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Scripted")]
pub struct ScriptedOperation {
    /// Index of the client, starting at 0.
    pub client: u32,
    /// When the operation is invoked, in microseconds since the workload started. The operation is
    /// delayed if the client's previous operation is still running.
    pub at_us: u64,
    /// The type of operation.
    pub f: ScriptedFunction,
    /// The key of the object that the operation acts on.
    pub key: String,
    /// The value to write or add. A write without a value is a delete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<i64>,
    /// The value that a compare-and-set expects. If omitted, it expects that the key was never
    /// written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<i64>,
}

/// The type of an operation on one of the workload's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Word")]
pub enum ScriptedFunction {
    /// Reads the object.
    Read,
    /// Writes a register.
    Write,
    /// Compare-and-set: writes a register only if it holds the expected value.
    Cas,
    /// Adds to a counter or a set.
    Add,
}

impl ScriptedOperation {
    fn to_operation(&self, kind: WorkloadKind) -> ClientOperation {
        let (f, argument) = match (self.f, kind) {
            (ScriptedFunction::Read, kind) => (kind.read_function(), OperationArgument::None),
            (ScriptedFunction::Write, _) => (
                ClientFunction::Write,
                self.value.map_or(OperationArgument::None, OperationArgument::Value),
            ),
            (ScriptedFunction::Cas, _) => (
                ClientFunction::Cas,
                OperationArgument::Pair(self.expected, self.value.unwrap_or_default()),
            ),
            (ScriptedFunction::Add, WorkloadKind::Set) => (
                ClientFunction::AddElement,
                OperationArgument::Value(self.value.unwrap_or_default()),
            ),
            (ScriptedFunction::Add, _) => {
                (ClientFunction::Increment, OperationArgument::Value(self.value.unwrap_or(1)))
            }
        };
        ClientOperation::new(f, self.key.as_str(), argument)
    }
}

/// Returns `None` if `workload` has no such request.
fn to_request(steps: &[ScriptedOperation], workload: &RunWorkload) -> Option<StoreRequest> {
    use ScriptedFunction::{Add, Read, Write};
    if let Some(kind) = workload.object_workload_kind() {
        return Some(steps.first()?.to_operation(kind).into());
    }
    let to_micro_op = |step: &ScriptedOperation| {
        let key = step.key.as_str().into();
        match (workload, step.f) {
            (RunWorkload::ListAppend(_), Read) => Some(ClientMicroOp::ReadList { key }),
            (RunWorkload::ListAppend(_), Add) => {
                Some(ClientMicroOp::Append { key, value: step.value? })
            }
            (RunWorkload::RwRegister(_), Read) => Some(ClientMicroOp::Read { key }),
            (RunWorkload::RwRegister(_), Write) => {
                Some(ClientMicroOp::Write { key, value: step.value? })
            }
            _ => None,
        }
    };
    let transaction = match (workload, steps) {
        (RunWorkload::Bank(_), [read]) if read.f == Read => {
            ClientTransaction::read_balances(BANK_ACCOUNTS.map(Into::into), BANK_OPENING_BALANCE)
        }
        (RunWorkload::Bank(_), [from, to])
            if from.key != to.key
                && steps.iter().all(|it| it.f == Add && BANK_ACCOUNTS.contains(&&*it.key)) =>
        {
            let amount = to.value.filter(|amount| *amount >= 0 && from.value == Some(-amount))?;
            ClientTransaction::transfer(
                from.key.as_str().into(),
                to.key.as_str().into(),
                amount,
                BANK_OPENING_BALANCE,
            )
        }
        _ => ClientTransaction::new(steps.iter().map(to_micro_op).collect::<Option<Vec<_>>>()?),
    };
    Some(StoreRequest::Transaction(transaction))
}

impl RunPlan {
    /// Consecutive entries with the same client and time are one transaction.
    fn scripted_requests(&self) -> impl Iterator<Item = &[ScriptedOperation]> {
        let has_transactions = self.workload.is_transactional_or_mixed();
        self.script.chunk_by(move |one, next| {
            has_transactions && (one.client, one.at_us) == (next.client, next.at_us)
        })
    }

    /// Counts the requests that are due before the load ends.
    pub(super) fn n_scripted_requests(&self) -> usize {
        let is_due = |it: &ScriptedOperation| {
            it.client < self.workload.clients() && it.at_us / 1_000 < self.timing.total_ms()
        };
        self.scripted_requests().filter(|steps| is_due(&steps[0])).count()
    }

    pub(super) fn validate_script(&self) -> Result<(), String> {
        match self.scripted_requests().find(|steps| to_request(steps, &self.workload).is_none()) {
            Some([first, ..]) => Err(format!(
                "the plan's `script` has a request at {} µs, but the workload `{}` does not use such operations",
                first.at_us,
                self.workload.name()
            )),
            _ => Ok(()),
        }
    }

    /// Returns the least time between two scripted requests of a client, which keeps a running
    /// cluster within its rate limit.
    pub(crate) fn scripted_gap_ns(&self) -> u64 {
        let limit = self.system.spec().ops_per_second_max.unwrap_or(0);
        (u64::from(self.workload.clients()) * 1_000_000_000).checked_div(limit.into()).unwrap_or(0)
    }

    /// Returns the request generator of `client`, which follows the plan's script if there is one.
    pub(crate) fn request_generator(
        &self,
        workload: &WorkloadInstance,
        client: u32,
    ) -> Box<dyn RequestGenerator> {
        let generator: Box<dyn RequestGenerator> = match workload {
            WorkloadInstance::Mixed(parts) => return self.request_generator_in_mix(parts, client),
            _ if !self.script.is_empty() => {
                let own = self.scripted_requests().filter(|steps| steps[0].client == client);
                let timed = own.filter_map(|steps| {
                    Some((steps[0].at_us.saturating_mul(1_000), to_request(steps, &self.workload)?))
                });
                Box::new(ClientScript {
                    requests: timed.collect(),
                    gap_ns: self.scripted_gap_ns(),
                    next_ns: 0,
                    sent: None,
                    n_retries_left: if self.repeats_history { self.system.nodes() } else { 0 },
                })
            }
            WorkloadInstance::Transactions(workload) => return Box::new(workload.stream(client)),
            WorkloadInstance::Objects(workload) => Box::new(workload.generator(client)),
        };
        if self.system.spec().supports_cas_on_absent_keys {
            generator
        } else {
            Box::new(WriteIfAbsent(generator))
        }
    }
}

/// Replaces each compare-and-set that expects no value with a write, for a client that cannot
/// express that condition.
struct WriteIfAbsent(Box<dyn RequestGenerator>);

impl RequestGenerator for WriteIfAbsent {
    fn next(&mut self, now_ns: u64, last: Option<&ClientOutcome>) -> RequestStep {
        match self.0.next(now_ns, last) {
            RequestStep::Ask(StoreRequest::Operation(ClientOperation {
                key,
                argument: OperationArgument::Pair(None, new),
                ..
            })) => RequestStep::Ask(ClientOperation::write(key, new).into()),
            other => other,
        }
    }
}

struct ClientScript {
    /// The remaining requests, each with its due time in ns.
    requests: VecDeque<(u64, StoreRequest)>,
    gap_ns: u64,
    next_ns: u64,
    sent: Option<StoreRequest>,
    /// Until its first result, a client repeats a refused request, as it may not have found the leader.
    n_retries_left: u32,
}

impl RequestGenerator for ClientScript {
    fn next(&mut self, now_ns: u64, last: Option<&ClientOutcome>) -> RequestStep {
        match last {
            Some(ClientOutcome::Failed(error))
                if self.n_retries_left > 0 && error.kind != MISMATCH =>
            {
                self.n_retries_left -= 1;
                if let Some(refused) = self.sent.take() {
                    self.requests.push_front((0, refused));
                }
            }
            Some(_) => self.n_retries_left = 0,
            None => {}
        }
        let due_ns = self.requests.front().map_or(0, |(due_ns, _)| self.next_ns.max(*due_ns));
        if due_ns > now_ns {
            return RequestStep::WaitUntil(due_ns);
        }
        self.next_ns = now_ns + self.gap_ns;
        self.sent = self.requests.pop_front().map(|(_, next)| next);
        self.sent.clone().map_or(RequestStep::Done, RequestStep::Ask)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripted_operations_start_at_their_time_or_later() {
        let scripted = |at_us, f, value| ScriptedOperation {
            client: 0,
            at_us,
            f,
            key: "x".into(),
            value,
            expected: None,
        };
        let steps = [
            scripted(1, ScriptedFunction::Write, Some(7)),
            scripted(5, ScriptedFunction::Read, None),
        ];
        let args = ["raft", "--workload=register"].map(String::from);
        let plan = RunPlan {
            script: steps.into(),
            ..crate::plan::options::plan::plan_from_args(&args).unwrap()
        };
        let mut script = plan.request_generator(&plan.open_workload().unwrap(), 0);
        assert_eq!(script.next(0, None), RequestStep::WaitUntil(1_000));
        assert_eq!(
            script.next(1_000, None),
            RequestStep::Ask(ClientOperation::write("x", 7).into())
        );
        assert_eq!(script.next(9_000, None), RequestStep::Ask(ClientOperation::read("x").into()));
        assert_eq!(script.next(9_000, None), RequestStep::Done);
    }

    #[test]
    fn scripted_functions_depend_on_the_object_kind() {
        let add = ScriptedOperation {
            client: 0,
            at_us: 0,
            f: ScriptedFunction::Add,
            key: "x".into(),
            value: Some(4),
            expected: None,
        };
        assert_eq!(add.to_operation(WorkloadKind::Set).f, ClientFunction::AddElement);
        assert_eq!(add.to_operation(WorkloadKind::Counter).f, ClientFunction::Increment);
        let cas = ScriptedOperation { f: ScriptedFunction::Cas, expected: Some(1), ..add };
        assert_eq!(
            cas.to_operation(WorkloadKind::Register).argument,
            OperationArgument::Pair(Some(1), 4)
        );
    }
}
