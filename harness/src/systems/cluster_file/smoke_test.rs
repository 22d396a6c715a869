//! A smoke test before the workload. Each function that the clients will use runs once on the
//! healthy cluster, and its effect is read back. Otherwise an adapter that confuses two functions
//! would show up only as an inexplicable verdict.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_workloads::{
    ClientFunction, ClientMicroOp, ClientOperation, ClientOutcome, ClientTransaction,
    IdempotencyKey, ObservedValue, OperationArgument, StoreClient, StoreRequest,
    TransactionWorkloadKind,
};

use super::super::{ClientWork, Member, System};
use super::ClusterFileSystem;
use super::program_client::{ProgramClient, START_TIMED_OUT};

/// Time for the healthy cluster to serve one operation. Some elect a leader only after they report
/// ready.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(15);

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Attempts per node on a cluster that is known to serve requests.
const ROUNDS: usize = 2;

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Name, or name prefix, of the keys that smoke tests use.
const KEY_PREFIX: &str = "squall-trial";

/// Runs the smoke test for `work`, retrying on every node until the timeout.
pub(super) async fn run_smoke_test(
    system: &ClusterFileSystem,
    members: &[Member],
    work: &ClientWork,
) -> Result<()> {
    if let Some(kind) = work.transactions {
        return test_transactions(system, members, (kind, KEY_PREFIX), usize::MAX).await;
    }
    let Err(error) = test_operations(system, members, (work, KEY_PREFIX), usize::MAX).await else {
        return Ok(());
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

/// Runs the smoke test on a cluster that is known to serve requests. If every node refuses twice,
/// the request counts as unsupported.
pub(super) async fn run_quick_smoke_test(
    system: &ClusterFileSystem,
    members: &[Member],
    work: &ClientWork,
) -> Result<()> {
    // These tests run concurrently, and all objects may share one namespace, so use a new key.
    static NEXT_TEST_ID: AtomicU32 = AtomicU32::new(1);
    let key = &*format!("{KEY_PREFIX}{}", NEXT_TEST_ID.fetch_add(1, Ordering::Relaxed));
    match work.transactions {
        Some(kind) => test_transactions(system, members, (kind, key), ROUNDS).await,
        None => test_operations(system, members, (work, key), ROUNDS).await,
    }
}

/// Returns a kind of transaction that the client program supports, to suggest as the workload.
async fn find_supported_transaction_kind(
    system: &ClusterFileSystem,
    members: &[Member],
) -> Option<TransactionWorkloadKind> {
    for kind in [
        TransactionWorkloadKind::ListAppend,
        TransactionWorkloadKind::RwRegister,
        TransactionWorkloadKind::Bank,
    ] {
        // Start new processes per kind: a program may exit on a first request that it does not
        // know.
        let programs = system.new_client_programs(members.first()?, Some(kind))?;
        for member in members {
            let mut client = ProgramClient::new(Arc::clone(&programs), "trial", &member.id);
            let outcome = send_once(&mut client, &write_and_read(kind, KEY_PREFIX).0.into()).await;
            if matches!(outcome, ClientOutcome::Ok(_)) {
                return Some(kind);
            }
        }
    }
    None
}

/// Runs each function in `work` once and checks the result.
async fn test_operations(
    system: &ClusterFileSystem,
    members: &[Member],
    (work, key): (&ClientWork, &str),
    rounds: usize,
) -> Result<()> {
    let has = |function| work.functions.contains(&function);
    if has(ClientFunction::Read) {
        expect_value(
            (system, rounds),
            members,
            ClientOperation::read(key),
            Some(ObservedValue::Nothing),
        )
        .await?;
        expect_value((system, rounds), members, ClientOperation::write(key, 7), None).await?;
        expect_value(
            (system, rounds),
            members,
            ClientOperation::read(key),
            Some(ObservedValue::Number(7)),
        )
        .await?;
        if has(ClientFunction::Cas) {
            let cas =
                ClientOperation::new(ClientFunction::Cas, key, OperationArgument::Pair(Some(7), 8));
            expect_value((system, rounds), members, cas, None).await?;
            expect_value(
                (system, rounds),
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
        let times = apply_writes((system, rounds), members, &[add.into()]).await?;
        let read = ClientOperation::new(ClientFunction::ReadSet, key, OperationArgument::None);
        expect_any((system, rounds), members, read, &possible_values(times, list_of_sevens))
            .await?;
    }
    if has(ClientFunction::ReadCounter) {
        let key = &*format!("{key}-counter");
        let add = ClientOperation::new(ClientFunction::Increment, key, OperationArgument::Value(1));
        let times = apply_writes((system, rounds), members, &[add.into()]).await?;
        let read = ClientOperation::new(ClientFunction::ReadCounter, key, OperationArgument::None);
        let counts = possible_values(times, |n| ObservedValue::Number(n as i64));
        expect_any((system, rounds), members, read, &counts).await?;
    }
    Ok(())
}

/// Runs one writing transaction of the given kind, then checks that a second one reads the write.
async fn test_transactions(
    system: &ClusterFileSystem,
    members: &[Member],
    (kind, key): (TransactionWorkloadKind, &str),
    rounds: usize,
) -> Result<()> {
    let (first, read, seen) = write_and_read(kind, key);
    if kind == TransactionWorkloadKind::Lock {
        // Only the holder can release a lock, so one client does both.
        return apply_writes((system, rounds), members, &[first.into(), read.into()])
            .await
            .map(drop);
    }
    let times = apply_writes((system, rounds), members, &[first.into()]).await?;
    let is_list = kind == TransactionWorkloadKind::ListAppend;
    let seen = if is_list { possible_values(times, list_of_sevens) } else { vec![seen] };
    expect_any((system, rounds), members, read, &seen).await
}

/// Lists the values that a read may return after a write was applied 1 to `times` times.
fn possible_values(
    times: usize,
    value_after: impl Fn(usize) -> ObservedValue,
) -> Vec<ObservedValue> {
    (1..=times).map(value_after).collect()
}

fn list_of_sevens(n: usize) -> ObservedValue {
    ObservedValue::List(vec![7; n])
}

/// Returns a writing transaction, one that reads its effect, and the value expected from the read.
fn write_and_read(
    kind: TransactionWorkloadKind,
    name: &str,
) -> (ClientTransaction, ClientTransaction, ObservedValue) {
    let key = || name.into();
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
            ClientTransaction::transfer(key(), format!("{name}-2").into(), 93, 100),
            ClientTransaction::balances([key()], 100),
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
async fn expect_value(
    target: (&ClusterFileSystem, usize),
    members: &[Member],
    request: impl Into<StoreRequest>,
    expected: Option<ObservedValue>,
) -> Result<()> {
    expect_any(target, members, request, expected.as_slice()).await
}

/// Tries the nodes in turn until `request` returns any of the `expected` values.
async fn expect_any(
    target: (&ClusterFileSystem, usize),
    members: &[Member],
    request: impl Into<StoreRequest>,
    expected: &[ObservedValue],
) -> Result<()> {
    retry_requests(target, members, &[request.into()], expected).await.map(drop)
}

/// Sends `requests` in order from one client, and returns how many times they may have been
/// applied: an attempt with an unknown outcome is retried.
async fn apply_writes(
    target: (&ClusterFileSystem, usize),
    members: &[Member],
    requests: &[StoreRequest],
) -> Result<usize> {
    retry_requests(target, members, requests, &[]).await
}

/// Retries `requests` until the last one succeeds and returns one of `expected` (any value, if that
/// is empty). Returns how many times they may have been applied.
async fn retry_requests(
    (system, rounds): (&ClusterFileSystem, usize),
    members: &[Member],
    requests: &[StoreRequest],
    expected: &[ObservedValue],
) -> Result<usize> {
    let mut times = 1;
    let limit = AdaptiveDeadline::for_process_tree(system.settings.step_timeout(TOTAL_TIMEOUT));
    let mut last_error = String::new();
    // Retry on each node in turn, always writing the same value.
    for member in members.iter().cycle().take(members.len().saturating_mul(rounds)) {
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
            ClientOutcome::Ok(found) => {
                last_error = format!("{} returned {found:?} for `{request}`", member.id);
            }
            ClientOutcome::Failed(note) | ClientOutcome::Unknown(note) => {
                last_error =
                    format!("the request `{request}` to {} did not succeed: {note}", member.id);
                if note.kind == "unsupported" {
                    bail!("the smoke test before the workload failed: {last_error}");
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

/// Sends `request` once. For a transaction, the outcome holds the first micro-operation's value.
async fn send_once(client: &mut dyn StoreClient, request: &StoreRequest) -> ClientOutcome {
    let (outcome, seen) = match client.prepare(request, IdempotencyKey(1), ATTEMPT_TIMEOUT).await {
        Err(note) => (ClientOutcome::Failed(note), Vec::new()),
        Ok(()) => client.perform(request, ATTEMPT_TIMEOUT).await,
    };
    if !matches!(outcome, ClientOutcome::Ok(_)) {
        client.abandon();
    }
    match (outcome, seen.into_iter().next()) {
        (ClientOutcome::Ok(_), Some(seen)) => ClientOutcome::Ok(seen),
        (outcome, _) => outcome,
    }
}

/// Compares read values; an empty set also matches an expected absent value.
fn matches_expected(expected: &ObservedValue, found: &ObservedValue) -> bool {
    expected == found
        || (*expected == ObservedValue::Nothing && *found == ObservedValue::List(Vec::new()))
}
