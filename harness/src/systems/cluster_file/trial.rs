//! A trial before the load: each function that clients are going to use is done once on the healthy
//! cluster, and its effect is read. An adapter that takes one for another would be found out only
//! by a verdict that nobody can explain.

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

/// How long the healthy cluster may take to serve one operation: some elect after they are ready.
const BOUND: Duration = Duration::from_secs(15);

/// How long one attempt may take.
const ATTEMPT: Duration = Duration::from_secs(5);

/// How often each node is asked on a cluster that is known to serve.
const ROUNDS: usize = 2;

/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// What the keys of trials are called, or begin with.
const KEY: &str = "squall-trial";

/// Tries what is asked of the cluster; any node may serve.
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

/// The same on a cluster that is known to serve: whoever refuses twice does not know what is asked.
pub(super) async fn once(system: &Described, members: &[Member], work: &ClientWork) -> Result<()> {
    // Such trials go on side by side, and a store may have one name space for all its objects.
    static TRIALS: AtomicU32 = AtomicU32::new(1);
    let key = &*format!("{KEY}{}", TRIALS.fetch_add(1, Ordering::Relaxed));
    match work.transactions {
        Some(kind) => of_transactions(system, members, (kind, key), ROUNDS).await,
        None => of_operations(system, members, (work, key), ROUNDS).await,
    }
}

/// The transactions that a client does which knows no operations on single objects.
async fn does_instead(system: &Described, members: &[Member]) -> Option<TransactionKind> {
    for kind in [TransactionKind::ListAppend, TransactionKind::RwRegister, TransactionKind::Bank] {
        // A process is tried by its first question, and this one may end at another.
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

/// Each function that clients are going to use is done once.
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

/// One transaction of the workload's own kind changes something, and the next one reads it.
async fn of_transactions(
    system: &Described,
    members: &[Member],
    (kind, key): (TransactionKind, &str),
    rounds: usize,
) -> Result<()> {
    let (first, read, seen) = change_and_read(kind, key);
    if kind == TransactionKind::Lock {
        // Only who holds a lock can give it back.
        return change((system, rounds), members, &[first.into(), read.into()]).await.map(drop);
    }
    let times = change((system, rounds), members, &[first.into()]).await?;
    let is_list = kind == TransactionKind::ListAppend;
    let seen = if is_list { repeated(times, sevens) } else { vec![seen] };
    expect_any((system, rounds), members, read, &seen).await
}

/// What a read may see of a change that happened at least once, and at most `times` times.
fn repeated(times: usize, seen: impl Fn(usize) -> Seen) -> Vec<Seen> {
    (1..=times).map(seen).collect()
}

fn sevens(n: usize) -> Seen {
    Seen::List(vec![7; n])
}

/// A change, a read of it, and what that is to see.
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

/// Asks one node after the other until one has served the task, and a read has seen what it is to
/// see: replicas may lag for a moment.
async fn expect(
    asked: (&Described, usize),
    members: &[Member],
    request: impl Into<Request>,
    seen: Option<Seen>,
) -> Result<()> {
    expect_any(asked, members, request, seen.as_slice()).await
}

/// The same for a read that may see any of several things.
async fn expect_any(
    asked: (&Described, usize),
    members: &[Member],
    request: impl Into<Request>,
    seen: &[Seen],
) -> Result<()> {
    ask(asked, members, &[request.into()], seen).await.map(drop)
}

/// Has one client make these requests in a row, and says how often they may have happened: an attempt
/// whose outcome is unknown is made again.
async fn change(asked: (&Described, usize), members: &[Member], all: &[Request]) -> Result<usize> {
    ask(asked, members, all, &[]).await
}

/// Asks until the last request has seen one of `seen`, if there are any; counts as [`change`] does.
async fn ask(
    (system, rounds): (&Described, usize),
    members: &[Member],
    requests: &[Request],
    seen: &[Seen],
) -> Result<usize> {
    let mut times = 1;
    let limit = Patience::of_all(system.settings.limit(BOUND));
    let mut said = String::new();
    // A change is tried at one node after the other, and its value stays the same.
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
                // No other node makes a better program of it.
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

/// Does a request once, and says what it saw. Of a transaction, the first step is the one that sees
/// something.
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

/// An empty set may be given as nothing.
fn same(wanted: &Seen, found: &Seen) -> bool {
    wanted == found || (*wanted == Seen::Nothing && *found == Seen::List(Vec::new()))
}
