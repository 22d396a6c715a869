//! A smoke test before the workload. Each function that the clients will use runs once on the
//! healthy cluster, and its effect is read back. Otherwise an adapter that confuses two functions
//! would show up only as an inexplicable verdict.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_workloads::{
    ClientFunction, ClientMicroOp, ClientOperation, ClientOutcome, ClientTransaction,
    IdempotencyKey, MISMATCH, ObservedValue, OperationArgument, StoreClient, StoreRequest,
    TransactionWorkloadKind,
};

use super::super::{Member, System, WorkloadRequirements};
use super::client_processes::START_TIMED_OUT;
use super::program_client::ProgramClient;
use super::sql_setup::set_up_sql_table;
use super::{ClusterFileAdapter, OptionalOperation};
use crate::systems::protocols::UNSUPPORTED;

/// Time allowed for a healthy cluster to serve one operation. It is generous because some stores
/// elect a leader only after they report being ready.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(15);

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Attempts per node on a cluster that is known to serve requests.
const ROUNDS: usize = 2;

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Name, or name prefix, of the keys that smoke tests use.
const KEY_PREFIX: &str = "squall-trial";

/// The error for a workload that the server of a built-in client does not implement. The run goes
/// on without that workload.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub(crate) struct MissingFeature {
    /// The register operation that the workload is there to test, if it has one.
    pub(crate) operation: Option<&'static str>,
    why: String,
}

/// The error for a request that a node answered with `unsupported`.
#[derive(Debug, thiserror::Error)]
#[error("the smoke test before the workload failed: {description}")]
struct UnsupportedRequest {
    description: String,
    why: String,
}

/// Checks that the cluster can serve each kind of operation that the workload needs. Failed
/// requests are retried on each node in turn until a timeout.
pub(super) async fn run_smoke_test(
    system: &ClusterFileAdapter,
    members: &[Member],
    requirements: &WorkloadRequirements,
) -> Result<()> {
    if let Some(shape) = &requirements.sql_shape {
        return set_up_sql_table(system, members, shape, usize::MAX).await;
    }
    if let Some(kind) = requirements.transactions {
        return test_write_then_read_transaction(system, members, (kind, KEY_PREFIX), usize::MAX)
            .await;
    }
    let Err(error) =
        test_each_operation_type(system, members, (requirements, KEY_PREFIX), usize::MAX).await
    else {
        test_listing(system, members, requirements).await?;
        return test_declared_operations(system, members, requirements).await;
    };
    match find_supported_transaction_kind(system, members).await {
        Some(kind) => {
            bail!(
                "{error:#}; the client program supports transactions, so run a transactional \
                 workload: `--workload {}`",
                kind.name()
            )
        }
        None => Err(error),
    }
}

/// Runs the smoke test with few retries, for a cluster that is known to be up. A request counts as
/// unsupported once every node has refused it twice.
pub(super) async fn run_quick_smoke_test(
    system: &ClusterFileAdapter,
    members: &[Member],
    requirements: &WorkloadRequirements,
) -> Result<()> {
    if let Some(shape) = &requirements.sql_shape {
        return set_up_sql_table(system, members, shape, ROUNDS).await;
    }
    let key = &*new_key();
    match requirements.transactions {
        Some(kind) => test_write_then_read_transaction(system, members, (kind, key), ROUNDS).await,
        None => test_each_operation_type(system, members, (requirements, key), ROUNDS).await,
    }
}

/// Tests a workload of a built-in client beside the others. The client is known to work, so a slow
/// store or a conflict between the tests is waited out.
pub(super) async fn test_built_in_workload(
    system: &ClusterFileAdapter,
    members: &[Member],
    requirements: &WorkloadRequirements,
) -> Result<()> {
    let (key, patiently) = (&*new_key(), (system, usize::MAX));
    let test = async {
        if let Some(shape) = &requirements.sql_shape {
            return set_up_sql_table(system, members, shape, usize::MAX).await;
        }
        let Some(kind) = requirements.transactions else {
            test_declared_operations(system, members, requirements).await?;
            return test_each_operation_type(system, members, (requirements, key), usize::MAX)
                .await;
        };
        test_write_then_read_transaction(system, members, (kind, key), usize::MAX).await?;
        if kind == TransactionWorkloadKind::Queue {
            let drain = ClientTransaction::from_single_op(ClientMicroOp::Drain { key: key.into() });
            retry_until_result_is(patiently, members, drain, None).await?;
        }
        Ok(())
    };
    test.await.map_err(|error: anyhow::Error| match error.downcast_ref::<UnsupportedRequest>() {
        Some(UnsupportedRequest { why, .. }) => {
            let operation = requirements.declared_operations.first().map(|it| it.name());
            MissingFeature { operation, why: why.clone() }.into()
        }
        None => error,
    })
}

/// Checks that a listing finds a key that was written, if the run has listings.
async fn test_listing(
    system: &ClusterFileAdapter,
    members: &[Member],
    requirements: &WorkloadRequirements,
) -> Result<()> {
    if system.serves_listings() != Ok(true)
        || !requirements.functions.contains(&ClientFunction::Read)
    {
        return Ok(());
    }
    let (key, patiently) = (&*new_key(), (system, usize::MAX));
    retry_until_result_is(patiently, members, ClientOperation::write(key, 7), None).await?;
    let listing = ClientTransaction::listing([key.into(), format!("{key}-absent").into()]);
    let listed = retry_until_result_is(patiently, members, listing, Some(ObservedValue::Number(7)));
    listed.await.context("listings do not work; leave `list` out of `operations`")
}

static NEXT_TEST_ID: AtomicU32 = AtomicU32::new(1);

/// Makes this process use keys that the smoke tests of its worker process do not reach.
pub(super) fn avoid_keys_of_worker() {
    NEXT_TEST_ID.fetch_max(1_000, Ordering::Relaxed);
}

/// Returns an unused key. Tests run concurrently, and all objects may share one namespace.
fn new_key() -> String {
    format!("{KEY_PREFIX}{}", NEXT_TEST_ID.fetch_add(1, Ordering::Relaxed))
}

/// Checks that the client executes the declared operations that the workload uses.
///
/// An operation may have the wrong effect: that is a bug of the store, for which the checker gives
/// a counterexample. Only a value that the operation cannot have written fails the test, because it
/// shows that the client took the operation for another one.
pub(super) async fn test_declared_operations(
    system: &ClusterFileAdapter,
    members: &[Member],
    requirements: &WorkloadRequirements,
) -> Result<()> {
    for operation in &requirements.declared_operations {
        let (key, patiently) = (&*new_key(), (system, usize::MAX));
        let (function, argument) = match operation {
            OptionalOperation::Cas => (ClientFunction::Cas, OperationArgument::Pair(Some(7), 8)),
            OptionalOperation::Delete => (ClientFunction::Write, OperationArgument::None),
        };
        let possible = [ObservedValue::Number(8), ObservedValue::Number(7), ObservedValue::Nothing];
        retry_until_result_is(patiently, members, ClientOperation::write(key, 7), None).await?;
        let test = async {
            let request = ClientOperation::new(function, key, argument);
            retry_until_result_is(patiently, members, request, None).await?;
            retry_until_result_in(patiently, members, ClientOperation::read(key), &possible).await
        };
        test.await.with_context(|| {
            format!("the cluster file declares `{}`, but it does not work", operation.name())
        })?;
    }
    Ok(())
}

/// Returns a kind of transaction that the client program supports, to suggest as the workload.
async fn find_supported_transaction_kind(
    system: &ClusterFileAdapter,
    members: &[Member],
) -> Option<TransactionWorkloadKind> {
    for kind in [
        TransactionWorkloadKind::ListAppend,
        TransactionWorkloadKind::RwRegister,
        TransactionWorkloadKind::Bank,
    ] {
        // Start new processes per kind: a program may exit on a first request that it does not
        // know.
        let programs = system.new_client_process_pool(members.first()?, Some(kind))?;
        for member in members {
            let mut client = ProgramClient::new(Arc::clone(&programs), "trial", &member.id);
            let outcome = send_once(
                &mut client,
                &build_write_read_and_expected_value(kind, KEY_PREFIX).0.into(),
            )
            .await;
            if matches!(outcome, ClientOutcome::Ok(_)) {
                return Some(kind);
            }
        }
    }
    None
}

/// Sends each type of operation that the workload uses, such as read or write, and checks the
/// result.
async fn test_each_operation_type(
    system: &ClusterFileAdapter,
    members: &[Member],
    (requirements, key): (&WorkloadRequirements, &str),
    attempts_per_node: usize,
) -> Result<()> {
    let has = |function| requirements.functions.contains(&function);
    if has(ClientFunction::Read) {
        retry_until_result_is(
            (system, attempts_per_node),
            members,
            ClientOperation::read(key),
            Some(ObservedValue::Nothing),
        )
        .await?;
        retry_until_result_is(
            (system, attempts_per_node),
            members,
            ClientOperation::write(key, 7),
            None,
        )
        .await?;
        retry_until_result_is(
            (system, attempts_per_node),
            members,
            ClientOperation::read(key),
            Some(ObservedValue::Number(7)),
        )
        .await?;
        let is_declared = requirements.declared_operations.contains(&OptionalOperation::Cas);
        if has(ClientFunction::Cas) && !is_declared {
            let cas =
                ClientOperation::new(ClientFunction::Cas, key, OperationArgument::Pair(Some(7), 8));
            retry_until_result_is((system, attempts_per_node), members, cas, None).await?;
            retry_until_result_is(
                (system, attempts_per_node),
                members,
                ClientOperation::read(key),
                Some(ObservedValue::Number(8)),
            )
            .await?;
        }
    }
    if has(ClientFunction::ReadSet) {
        let key = &*format!("{key}-set");
        let add =
            ClientOperation::new(ClientFunction::AddElement, key, OperationArgument::Value(7));
        let times =
            send_writes_with_retries((system, attempts_per_node), members, &[add.into()]).await?;
        let read = ClientOperation::new(ClientFunction::ReadSet, key, OperationArgument::None);
        retry_until_result_in(
            (system, attempts_per_node),
            members,
            read,
            &possible_values_after_retried_write(times, list_after_n_appends),
        )
        .await?;
    }
    if has(ClientFunction::ReadCounter) {
        let key = &*format!("{key}-counter");
        let add = ClientOperation::new(ClientFunction::Increment, key, OperationArgument::Value(1));
        let times =
            send_writes_with_retries((system, attempts_per_node), members, &[add.into()]).await?;
        let read = ClientOperation::new(ClientFunction::ReadCounter, key, OperationArgument::None);
        let counts =
            possible_values_after_retried_write(times, |n| ObservedValue::Number(n as i64));
        retry_until_result_in((system, attempts_per_node), members, read, &counts).await?;
    }
    Ok(())
}

/// Runs one writing transaction of the given kind, then checks that a second one reads the write.
async fn test_write_then_read_transaction(
    system: &ClusterFileAdapter,
    members: &[Member],
    (kind, key): (TransactionWorkloadKind, &str),
    attempts_per_node: usize,
) -> Result<()> {
    let (first, read, seen) = build_write_read_and_expected_value(kind, key);
    if kind == TransactionWorkloadKind::Lock {
        // Only the holder can release a lock, so one client does both.
        return send_writes_with_retries(
            (system, attempts_per_node),
            members,
            &[first.into(), read.into()],
        )
        .await
        .map(drop);
    }
    let times =
        send_writes_with_retries((system, attempts_per_node), members, &[first.into()]).await?;
    let is_list = kind == TransactionWorkloadKind::ListAppend;
    let seen = if is_list {
        possible_values_after_retried_write(times, list_after_n_appends)
    } else {
        vec![seen]
    };
    retry_until_result_in((system, attempts_per_node), members, read, &seen).await
}

/// Lists the values that a read may return after a write was applied between 1 and
/// `max_applications` times.
fn possible_values_after_retried_write(
    max_applications: usize,
    value_after: impl Fn(usize) -> ObservedValue,
) -> Vec<ObservedValue> {
    (1..=max_applications).map(value_after).collect()
}

fn list_after_n_appends(n: usize) -> ObservedValue {
    ObservedValue::List(vec![7; n])
}

/// Returns a writing transaction, one that reads its effect, and the value expected from the read.
fn build_write_read_and_expected_value(
    kind: TransactionWorkloadKind,
    key_name: &str,
) -> (ClientTransaction, ClientTransaction, ObservedValue) {
    let key = || key_name.into();
    match kind {
        TransactionWorkloadKind::ListAppend => (
            ClientTransaction::new([ClientMicroOp::Append { key: key(), value: 7 }]),
            ClientTransaction::new([ClientMicroOp::ReadList { key: key() }]),
            ObservedValue::List(vec![7]),
        ),
        TransactionWorkloadKind::Queue => (
            ClientTransaction::from_single_op(ClientMicroOp::Enqueue { key: key(), value: 7 }),
            ClientTransaction::from_single_op(ClientMicroOp::Dequeue { key: key() }),
            ObservedValue::Number(7),
        ),
        TransactionWorkloadKind::Lock => (
            ClientTransaction::from_single_op(ClientMicroOp::Acquire { key: key() }),
            ClientTransaction::from_single_op(ClientMicroOp::Release { key: key() }),
            ObservedValue::Nothing,
        ),
        TransactionWorkloadKind::Bank => (
            ClientTransaction::transfer(key(), format!("{key_name}-2").into(), 93, 100),
            ClientTransaction::read_balances([key()], 100),
            ObservedValue::Number(7),
        ),
        _ => (
            ClientTransaction::new([ClientMicroOp::Write { key: key(), value: 7 }]),
            ClientTransaction::new([ClientMicroOp::Read { key: key() }]),
            ObservedValue::Number(7),
        ),
    }
}

/// Tries the nodes in turn until `request` succeeds and returns `expected`, if that is given. Wrong
/// values are retried, because replicas may lag briefly.
pub(super) async fn retry_until_result_is(
    system_and_attempts: (&ClusterFileAdapter, usize),
    members: &[Member],
    request: impl Into<StoreRequest>,
    expected: Option<ObservedValue>,
) -> Result<()> {
    retry_until_result_in(system_and_attempts, members, request, expected.as_slice()).await
}

/// Tries the nodes in turn until `request` returns any of the `expected` values.
async fn retry_until_result_in(
    system_and_attempts: (&ClusterFileAdapter, usize),
    members: &[Member],
    request: impl Into<StoreRequest>,
    expected: &[ObservedValue],
) -> Result<()> {
    retry_requests_until_result_in(system_and_attempts, members, &[request.into()], expected)
        .await
        .map(drop)
}

/// Sends `requests` in order from one client, retrying until all succeed. Returns the most times
/// that they can have taken effect, since an attempt that timed out may have been applied too.
async fn send_writes_with_retries(
    system_and_attempts: (&ClusterFileAdapter, usize),
    members: &[Member],
    requests: &[StoreRequest],
) -> Result<usize> {
    retry_requests_until_result_in(system_and_attempts, members, requests, &[]).await
}

/// Sends `requests` in order, and repeats them on one node after another until the last request
/// returns a value in `expected`. An empty `expected` accepts any value.
///
/// Returns the most times that the requests can have taken effect: one, plus one per attempt with
/// an unknown outcome.
async fn retry_requests_until_result_in(
    (system, attempts_per_node): (&ClusterFileAdapter, usize),
    members: &[Member],
    requests: &[StoreRequest],
    expected: &[ObservedValue],
) -> Result<usize> {
    let mut times = 1;
    let limit = AdaptiveDeadline::for_process_tree(
        system.settings.timeout_with_recovery_time(TOTAL_TIMEOUT),
    );
    let mut last_error = String::new();
    // Retry on each node in turn, always writing the same value.
    for member in members.iter().cycle().take(members.len().saturating_mul(attempts_per_node)) {
        let mut client = system.client(member, "trial");
        let (mut request, mut outcome) = (&requests[0], ClientOutcome::Ok(ObservedValue::Nothing));
        for next in requests {
            if matches!(outcome, ClientOutcome::Ok(_)) {
                (request, outcome) = (next, send_once(&mut *client, next).await);
            }
        }
        drop(client);
        times += usize::from(matches!(outcome, ClientOutcome::Unknown(_)));
        match outcome {
            ClientOutcome::Ok(found)
                if expected.is_empty()
                    || expected.iter().any(|it| matches_expected(it, &found)) =>
            {
                return Ok(times);
            }
            // The client executed the compare-and-set. An earlier attempt may have set the value.
            ClientOutcome::Failed(note) if note.kind == MISMATCH => return Ok(times),
            ClientOutcome::Ok(found) => {
                last_error = format!("{} returned {found:?} for `{request}`", member.id);
            }
            ClientOutcome::Failed(note) | ClientOutcome::Unknown(note) => {
                last_error =
                    format!("the request `{request}` to {} did not succeed: {note}", member.id);
                if note.kind == UNSUPPORTED {
                    bail!(UnsupportedRequest { description: last_error, why: note.message });
                }
                // A broken client program fails on every node, so do not retry.
                if note.kind == "client" && note.message != START_TIMED_OUT {
                    bail!("the client program failed: {}", note.message);
                }
            }
        }
        if limit.is_over() {
            break;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    match expected.first() {
        Some(expected) => {
            bail!("the smoke test before the workload failed: {last_error}; expected {expected:?}")
        }
        None => bail!("the smoke test before the workload failed: {last_error}"),
    }
}

/// Sends `request` once. For a transaction, the outcome holds the value of the first
/// micro-operation, or of the last SQL statement.
async fn send_once(client: &mut dyn StoreClient, request: &StoreRequest) -> ClientOutcome {
    let (outcome, seen) = match client.prepare(request, IdempotencyKey(1), ATTEMPT_TIMEOUT).await {
        Err(note) => (ClientOutcome::Failed(note), Vec::new()),
        Ok(()) => client.perform(request, ATTEMPT_TIMEOUT).await,
    };
    if !matches!(outcome, ClientOutcome::Ok(_)) {
        client.abandon();
    }
    let is_sql = matches!(request, StoreRequest::Transaction(it) if it.sql_shape().is_some());
    match (outcome, if is_sql { seen.last() } else { seen.first() }.cloned()) {
        (ClientOutcome::Ok(_), Some(seen)) => ClientOutcome::Ok(seen),
        (outcome, _) => outcome,
    }
}

/// Returns whether a read returned the expected value. If no value is expected, an empty list is
/// accepted too.
fn matches_expected(expected: &ObservedValue, found: &ObservedValue) -> bool {
    expected == found
        || (*expected == ObservedValue::Nothing && *found == ObservedValue::List(Vec::new()))
}
