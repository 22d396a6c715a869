//! A smoke test before the workload. Each function that the clients will use runs once on the
//! healthy cluster, and its effect is read back. Otherwise an adapter that confuses two functions
//! would show up only as an inexplicable verdict.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
use squall_nemeses::patience::Patience;
use squall_workloads::{
    Argument, Function, Micro, Operation, Outcome, Request, Seen, Stamp, StoreClient, Transaction,
    TransactionKind,
};

use super::super::{ClientWork, Member, System};
use super::Described;
use super::program_client::{ProgramClient, SILENT};

/// Time for the healthy cluster to serve one operation. Some elect a leader only after they report
/// ready.
const BOUND: Duration = Duration::from_secs(15);

const ATTEMPT: Duration = Duration::from_secs(5);

/// Attempts per node on a cluster that is known to serve requests.
const ROUNDS: usize = 2;

const PAUSE: Duration = Duration::from_millis(100);

/// Name, or name prefix, of the keys that smoke tests use.
const KEY: &str = "squall-trial";

/// Runs the smoke test for `work`, retrying on every node until the timeout.
pub(super) async fn of(system: &Described, members: &[Member], work: &ClientWork) -> Result<()> {
    if let Some(kind) = work.transactions {
        return of_transactions(system, members, (kind, KEY), usize::MAX).await;
    }
    let Err(error) = of_operations(system, members, (work, KEY), usize::MAX).await else {
        return Ok(());
    };
    match does_instead(system, members).await {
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
pub(super) async fn once(system: &Described, members: &[Member], work: &ClientWork) -> Result<()> {
    // These tests run concurrently, and all objects may share one namespace, so use a new key.
    static TRIALS: AtomicU32 = AtomicU32::new(1);
    let key = &*format!("{KEY}{}", TRIALS.fetch_add(1, Ordering::Relaxed));
    match work.transactions {
        Some(kind) => of_transactions(system, members, (kind, key), ROUNDS).await,
        None => of_operations(system, members, (work, key), ROUNDS).await,
    }
}

/// Returns a kind of transaction that the client program supports, to suggest as the workload.
async fn does_instead(system: &Described, members: &[Member]) -> Option<TransactionKind> {
    for kind in [TransactionKind::ListAppend, TransactionKind::RwRegister, TransactionKind::Bank] {
        // Start new processes per kind: a program may exit on a first request that it does not
        // know.
        let programs = system.new_programs(members.first()?, Some(kind))?;
        for member in members {
            let mut client = ProgramClient::new(Arc::clone(&programs), "trial", &member.id);
            let outcome = attempt(&mut client, &change_and_read(kind, KEY).0.into()).await;
            if matches!(outcome, Outcome::Ok(_)) {
                return Some(kind);
            }
        }
    }
    None
}

/// Runs each function in `work` once and checks the result.
async fn of_operations(
    system: &Described,
    members: &[Member],
    (work, key): (&ClientWork, &str),
    rounds: usize,
) -> Result<()> {
    let has = |function| work.functions.contains(&function);
    if has(Function::Read) {
        expect((system, rounds), members, Operation::read(key), Some(Seen::Nothing)).await?;
        expect((system, rounds), members, Operation::write(key, 7), None).await?;
        expect((system, rounds), members, Operation::read(key), Some(Seen::Number(7))).await?;
        if has(Function::Cas) {
            let cas = Operation::new(Function::Cas, key, Argument::Pair(Some(7), 8));
            expect((system, rounds), members, cas, None).await?;
            expect((system, rounds), members, Operation::read(key), Some(Seen::Number(8))).await?;
        }
    }
    if has(Function::ReadSet) {
        let key = &*format!("{key}-set");
        let add = Operation::new(Function::AddElement, key, Argument::Value(7));
        let times = change((system, rounds), members, &[add.into()]).await?;
        let read = Operation::new(Function::ReadSet, key, Argument::None);
        expect_any((system, rounds), members, read, &repeated(times, sevens)).await?;
    }
    if has(Function::ReadCounter) {
        let key = &*format!("{key}-counter");
        let add = Operation::new(Function::Increment, key, Argument::Value(1));
        let times = change((system, rounds), members, &[add.into()]).await?;
        let read = Operation::new(Function::ReadCounter, key, Argument::None);
        let counts = repeated(times, |n| Seen::Number(n as i64));
        expect_any((system, rounds), members, read, &counts).await?;
    }
    Ok(())
}

/// Runs one writing transaction of the given kind, then checks that a second one reads the write.
async fn of_transactions(
    system: &Described,
    members: &[Member],
    (kind, key): (TransactionKind, &str),
    rounds: usize,
) -> Result<()> {
    let (first, read, seen) = change_and_read(kind, key);
    if kind == TransactionKind::Lock {
        // Only the holder can release a lock, so one client does both.
        return change((system, rounds), members, &[first.into(), read.into()]).await.map(drop);
    }
    let times = change((system, rounds), members, &[first.into()]).await?;
    let is_list = kind == TransactionKind::ListAppend;
    let seen = if is_list { repeated(times, sevens) } else { vec![seen] };
    expect_any((system, rounds), members, read, &seen).await
}

/// Lists the values that a read may return after a write was applied 1 to `times` times.
fn repeated(times: usize, seen: impl Fn(usize) -> Seen) -> Vec<Seen> {
    (1..=times).map(seen).collect()
}

fn sevens(n: usize) -> Seen {
    Seen::List(vec![7; n])
}

/// Returns a writing transaction, one that reads its effect, and the value expected from the read.
fn change_and_read(kind: TransactionKind, name: &str) -> (Transaction, Transaction, Seen) {
    let key = || name.into();
    match kind {
        TransactionKind::ListAppend => (
            Transaction::new([Micro::Append { key: key(), value: 7 }]),
            Transaction::new([Micro::ReadList { key: key() }]),
            Seen::List(vec![7]),
        ),
        TransactionKind::Queue => (
            Transaction::alone(Micro::Enqueue { key: key(), value: 7 }),
            Transaction::alone(Micro::Dequeue { key: key() }),
            Seen::Number(7),
        ),
        TransactionKind::Lock => (
            Transaction::alone(Micro::Acquire { key: key() }),
            Transaction::alone(Micro::Release { key: key() }),
            Seen::Nothing,
        ),
        TransactionKind::Bank => (
            Transaction::transfer(key(), format!("{name}-2").into(), 93, 100),
            Transaction::balances([key()], 100),
            Seen::Number(7),
        ),
        _ => (
            Transaction::new([Micro::Write { key: key(), value: 7 }]),
            Transaction::new([Micro::Read { key: key() }]),
            Seen::Number(7),
        ),
    }
}

/// Tries the nodes in turn until `request` succeeds and returns `expected`, if that is given. Wrong
/// values are retried, because replicas may lag briefly.
async fn expect(
    asked: (&Described, usize),
    members: &[Member],
    request: impl Into<Request>,
    seen: Option<Seen>,
) -> Result<()> {
    expect_any(asked, members, request, seen.as_slice()).await
}

/// Tries the nodes in turn until `request` returns any of the `expected` values.
async fn expect_any(
    asked: (&Described, usize),
    members: &[Member],
    request: impl Into<Request>,
    seen: &[Seen],
) -> Result<()> {
    ask(asked, members, &[request.into()], seen).await.map(drop)
}

/// Sends `requests` in order from one client, and returns how many times they may have been
/// applied: an attempt with an unknown outcome is retried.
async fn change(asked: (&Described, usize), members: &[Member], all: &[Request]) -> Result<usize> {
    ask(asked, members, all, &[]).await
}

/// Retries `requests` until the last one succeeds and returns one of `expected` (any value, if that
/// is empty). Returns how many times they may have been applied.
async fn ask(
    (system, rounds): (&Described, usize),
    members: &[Member],
    requests: &[Request],
    seen: &[Seen],
) -> Result<usize> {
    let mut times = 1;
    let limit = Patience::of_all(system.settings.limit(BOUND));
    let mut said = String::new();
    // Retry on each node in turn, always writing the same value.
    for member in members.iter().cycle().take(members.len().saturating_mul(rounds)) {
        let mut client = system.client(member, "trial");
        let (mut request, mut outcome) = (&requests[0], Outcome::Ok(Seen::Nothing));
        for next in requests {
            if matches!(outcome, Outcome::Ok(_)) {
                (request, outcome) = (next, attempt(&mut *client, next).await);
            }
        }
        drop(client);
        times += usize::from(matches!(outcome, Outcome::Unknown(_)));
        match outcome {
            Outcome::Ok(found) if seen.is_empty() || seen.iter().any(|it| same(it, &found)) => {
                return Ok(times);
            }
            Outcome::Ok(found) => {
                said = format!("{} returned {found:?} for `{request}`", member.id);
            }
            Outcome::Failed(note) | Outcome::Unknown(note) => {
                said = format!("the request `{request}` to {} did not succeed: {note}", member.id);
                if note.kind == "unsupported" {
                    bail!("the smoke test before the workload failed: {said}");
                }
                // A broken client program fails on every node, so do not retry.
                if note.kind == "client" && note.message != SILENT {
                    bail!("the client program failed: {}", note.message);
                }
            }
        }
        if limit.is_over() {
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    match seen.first() {
        Some(seen) => bail!("the smoke test before the workload failed: {said}; expected {seen:?}"),
        None => bail!("the smoke test before the workload failed: {said}"),
    }
}

/// Sends `request` once. For a transaction, the outcome holds the first micro-operation's value.
async fn attempt(client: &mut dyn StoreClient, request: &Request) -> Outcome {
    let (outcome, seen) = match client.prepare(request, Stamp(1), ATTEMPT).await {
        Err(note) => (Outcome::Failed(note), Vec::new()),
        Ok(()) => client.perform(request, ATTEMPT).await,
    };
    if !matches!(outcome, Outcome::Ok(_)) {
        client.abandon();
    }
    match (outcome, seen.into_iter().next()) {
        (Outcome::Ok(_), Some(seen)) => Outcome::Ok(seen),
        (outcome, _) => outcome,
    }
}

/// Compares read values; an empty set also matches an expected absent value.
fn same(wanted: &Seen, found: &Seen) -> bool {
    wanted == found || (*wanted == Seen::Nothing && *found == Seen::List(Vec::new()))
}
