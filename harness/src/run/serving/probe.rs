//! Sends service probes: requests that show whether one node serves clients, and that leave the
//! workload's data alone.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::mark::{HarnessEvent, ReplyClass, ServiceProbe};
use squall_workloads::{
    ClientMicroOp, ClientOutcome, ClientTransaction, IdempotencyKey, OperationArgument, SqlColumn,
    SqlStatement, SqlStatementKind, StoreRequest, TransactionPurpose, TransactionWorkloadKind,
};
use tokio::time::timeout;

use super::replies::classify_outcome;
use crate::plan::WorkloadInstance;
use crate::run::client_pool::ClientPool;
use crate::run::record::RecorderHandle;
use crate::stores::client::StoreClient;
use crate::stores::{Member, System};

/// Time for a client to get ready, which may include the start of a client program.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(8);

/// How many of a workload's requests are searched for a write.
const WRITE_SEARCH_MAX: u64 = 1_000;

/// The probes of the `sql` workload insert into the groups below this one, which nothing else uses.
const FIRST_SQL_GROUP: i64 = -1_000;

/// Sends the service probes of a run and records them in its history.
pub(in crate::run) struct ServiceProber {
    pub(super) system: Arc<dyn System>,
    pub(super) workload: WorkloadInstance,
    pub(super) history: RecorderHandle,
    pub(super) operation_timeout: Duration,
}

impl ServiceProber {
    pub(in crate::run) fn new(pool: &ClientPool, system: &Arc<dyn System>) -> ServiceProber {
        ServiceProber {
            system: Arc::clone(system),
            workload: pool.workload.clone(),
            history: pool.history.clone(),
            operation_timeout: pool.operation_timeout(),
        }
    }

    pub(super) fn can_read(&self) -> bool {
        probe_request(&self.workload, 0).is_some()
    }

    pub(super) fn can_write(&self) -> bool {
        write_request(&self.workload, 0).is_some()
    }

    /// Sends the probe with the run-wide unique `number` to `node`. Clients with the same `name`
    /// share a client program. The probe is not sent if `give_up` completes before the client is
    /// ready.
    pub(super) async fn probe(
        &self,
        (node, name): (&Member, &str),
        (number, is_write): (u64, bool),
        give_up: impl Future<Output = ()>,
    ) -> ReplyClass {
        let request = if is_write {
            write_request(&self.workload, number)
        } else {
            probe_request(&self.workload, number)
        };
        let Some(request) = request else { return ReplyClass::Unsent };
        let mut client = self.system.client(node, name);
        let mut began_ns = self.history.clock().now_ns();
        let prepare = client.prepare(&request, IdempotencyKey(number), self.operation_timeout);
        let prepared = tokio::select! {
            prepared = timeout(PREPARE_TIMEOUT + self.operation_timeout, prepare) => prepared.ok(),
            () = give_up => None,
        };
        let (reply, error) = match prepared {
            None => (ReplyClass::Unsent, Some("the client did not start in time".to_owned())),
            Some(Err(error)) => match ReplyClass::from_error_kind(&error.kind) {
                // The client itself reports that it tried to connect.
                ReplyClass::Unreachable => (ReplyClass::Silent, Some(error.to_string())),
                reply => (reply, Some(error.to_string())),
            },
            Some(Ok(())) => {
                began_ns = self.history.clock().now_ns();
                let (reply, error) = self.send(&mut *client, &request).await;
                // A node is not to blame if the target of its redirect does not serve.
                let is_elsewhere = reply != ReplyClass::Served && client.node() != node.id;
                // Nobody else uses the key of a write, so a conflict is a refusal.
                let is_conflict = is_write && reply == ReplyClass::Served && error.is_some();
                match () {
                    () if is_conflict => (ReplyClass::Refused, error),
                    () if is_elsewhere && !is_write => (ReplyClass::Unsent, error),
                    () => (reply, error),
                }
            }
        };
        let probe = ServiceProbe::new(&node.id, began_ns, reply, error);
        let event = if is_write { HarnessEvent::WriteProbe } else { HarnessEvent::ServiceProbe };
        self.history.record(event(probe));
        reply
    }

    async fn send(
        &self,
        client: &mut dyn StoreClient,
        request: &StoreRequest,
    ) -> (ReplyClass, Option<String>) {
        let limit = self.operation_timeout;
        let Ok((outcome, _)) = timeout(limit, client.perform(request, limit)).await else {
            client.abandon();
            return (ReplyClass::Silent, Some(format!("no reply within {} ms", limit.as_millis())));
        };
        let error = match &outcome {
            ClientOutcome::Ok(_) => None,
            ClientOutcome::Failed(error) | ClientOutcome::Unknown(error) => Some(error.to_string()),
        };
        (classify_outcome(&outcome), error)
    }
}

/// A mix is probed with its first workload, which is never skipped.
fn first_workload(workload: &WorkloadInstance) -> Option<&WorkloadInstance> {
    match workload {
        WorkloadInstance::Mixed(parts) => parts.first().map(|it| &it.workload),
        single => Some(single),
    }
}

/// Returns one of the workload's unconditional writes, moved to fresh keys.
fn write_request(workload: &WorkloadInstance, number: u64) -> Option<StoreRequest> {
    use ClientMicroOp::{Acquire, Add, Append, Enqueue, Write};
    let (first, prefix) = (first_workload(workload)?, format!("squall-probe-{number}-"));
    (0..WRITE_SEARCH_MAX).find_map(|index| match first {
        WorkloadInstance::Objects(workload) => {
            let operation = workload.operation(0, index);
            matches!(operation.argument, OperationArgument::Value(_))
                .then(|| StoreRequest::from(operation).prefixed(&prefix))
        }
        WorkloadInstance::Transactions(workload) => {
            let transaction = workload.transaction(0, index);
            if let TransactionPurpose::Sql(shape) = transaction.purpose() {
                let insert =
                    SqlStatement::write(SqlStatementKind::Insert, (SqlColumn::Key, 0, 0), 0, 1);
                let group = FIRST_SQL_GROUP - i64::try_from(number).ok()?;
                return Some(ClientTransaction::sql(shape, (&prefix, group), [insert]).into());
            }
            let writes = |it: &ClientMicroOp| {
                matches!(
                    it,
                    Write { .. } | Append { .. } | Add { .. } | Enqueue { .. } | Acquire { .. }
                )
            };
            transaction.micro_ops().iter().any(writes).then(|| transaction.prefixed(&prefix).into())
        }
        WorkloadInstance::Mixed(_) => None,
    })
}

/// Returns a request that the workload's client supports. It reads a key that no workload uses,
/// reads the bank's balances, or acquires an unused lock.
fn probe_request(workload: &WorkloadInstance, number: u64) -> Option<StoreRequest> {
    let first = first_workload(workload)?;
    let kind = match first {
        WorkloadInstance::Transactions(transactions) => Some(transactions.kind()),
        _ => None,
    };
    // Each probe has a key of its own, so that every shard of a store gets some probes.
    let key = Arc::<str>::from(format!("squall-probe-{number}"));
    match kind {
        Some(TransactionWorkloadKind::Bank) => {
            let generators = workload.final_read_generators(&BTreeSet::new(), &BTreeSet::new());
            generators.first()?.probe_requests().pop()
        }
        Some(TransactionWorkloadKind::Lock) => {
            let acquire = ClientMicroOp::Acquire { key };
            Some(ClientTransaction::from_single_op(acquire).into())
        }
        Some(TransactionWorkloadKind::LongFork) => {
            Some(ClientTransaction::new([ClientMicroOp::Read { key }]).into())
        }
        _ => first.availability_probe_requests(&BTreeSet::from([key])).pop(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::RunWorkload;
    use crate::plan::options::plan::plan_from_args;

    #[test]
    fn every_workload_has_a_probe_that_leaves_its_data_alone() {
        let plan = |name: &str| {
            plan_from_args(&["raft".into(), format!("--workload={name}"), "--seed=1".into()])
        };
        let names = "register counter set list-append rw-register bank long-fork queue lock mixed";
        for name in names.split(' ') {
            // The built-in store has no queues or locks.
            let mut plan = plan(name).or_else(|_| plan("bank")).unwrap();
            let options = plan.workload.options().clone();
            plan.workload = RunWorkload::from_name(name, options).unwrap_or(plan.workload);
            let workload = plan.open_workload().unwrap();
            let request = probe_request(&workload, 3).unwrap_or_else(|| panic!("{name}"));
            let is_unused = |key: &&Arc<str>| key.starts_with("squall-probe-");
            assert!(request.written_keys().into_iter().all(|key| is_unused(&key)), "{name}");
            let write = write_request(&workload, 3).unwrap_or_else(|| panic!("{name}"));
            assert!(!write.is_read_only(), "{name}");
            assert!(write.written_keys().into_iter().all(|key| is_unused(&key)), "{name}");
        }
    }
}
