//! Tests the shape, keys and values of generated transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::*;
use crate::client::{ErrorNote, Outcome, Seen};
use crate::transaction::Purpose;

fn workload(kind: TransactionKind) -> Transactions {
    let workload = Transactions::new(kind, Options { seed: 7, ..Options::default() });
    workload.and_then(|it| it.with_lasting_keys(1)).expect("the defaults fit")
}

/// Returns the first `n_counts` transactions of each client, with the client and the count.
fn all(kind: TransactionKind, n_counts: u64) -> Vec<(u32, u64, Transaction)> {
    let workload = workload(kind);
    let of_client = |client| {
        let mut stream = workload.stream(client);
        (0..n_counts).map(move |count| (client, count, stream.transaction(count)))
    };
    (0..10).flat_map(of_client).collect()
}

#[test]
fn a_transaction_depends_on_seed_client_and_count_only() {
    for kind in TransactionKind::ALL {
        let workload = workload(*kind);
        let backward: BTreeMap<u64, String> = (0..100)
            .rev()
            .map(|count| (count, workload.transaction(4, count).to_string()))
            .collect();
        let mut stream = workload.stream(4);
        for (count, expected) in backward {
            assert_eq!(stream.transaction(count).to_string(), expected, "{kind:?} {count}");
        }
        let other = Options { seed: 8, ..Options::default() };
        let other = Transactions::new(*kind, other).expect("the defaults fit");
        let texts = |workload: &Transactions| {
            (0..50).map(|count| workload.transaction(4, count).to_string()).collect::<Vec<_>>()
        };
        assert_ne!(texts(&workload), texts(&other), "{kind:?}");
    }
}

#[test]
fn the_first_transactions_of_seed_7_stay_what_they_are() {
    let lines: Vec<String> = TransactionKind::ALL
        .iter()
        .map(|kind| {
            let workload = workload(*kind);
            let texts = (0..3).map(|count| workload.transaction(1, count).to_string());
            format!("{}: {}", kind.name(), texts.collect::<Vec<_>>().join("; "))
        })
        .collect();
    insta::assert_snapshot!(lines.join("\n"), @"
    list-append: txn r s0, r s0, append k0 7; txn append k0 45, append s0 46, append k0 47, append s0 48; txn r k1
    rw-register: txn r s0, w s0 6, r k1; txn r s0, w s0 46; txn r k0, r k1, w k1 87
    bank: txn add a7 -30, add a2 30; txn add a1 -22, add a7 22; txn r a0, r a1, r a2, r a3, r a4, r a5, r a6, r a7
    long-fork: txn r f0-0, r f0-1, r f0-2, r f0-3, r f0-4; txn r f0-0, r f0-1, r f0-2, r f0-3, r f0-4; txn w f0-1 85
    write-skew: txn r s0, r k1; txn r s0, r k0, w s0 45; txn r k0, r k1
    queue: enqueue q0 5; enqueue q0 45; dequeue q0
    lock: acquire l1; acquire l1; acquire l0
    ");
}

#[test]
fn no_value_is_written_twice() {
    for kind in TransactionKind::ALL {
        let mut seen = BTreeSet::new();
        for (_, _, transaction) in all(*kind, 1_000) {
            for micro in transaction.micros() {
                if let Micro::Write { value, .. } | Micro::Append { value, .. } = micro {
                    assert!(
                        *value > 0 && seen.insert(*value),
                        "{kind:?}: {value} is written twice"
                    );
                }
            }
        }
    }
}

#[test]
fn lists_are_read_and_appended_to_in_one_to_four_steps() {
    let mut lengths = BTreeSet::new();
    let (mut reads, mut appends) = (0, 0);
    let mut per_key: BTreeMap<Arc<str>, u32> = BTreeMap::new();
    for (_, _, transaction) in all(TransactionKind::ListAppend, 1_000) {
        lengths.insert(transaction.micros().len());
        for micro in transaction.micros() {
            match micro {
                Micro::ReadList { .. } => reads += 1,
                Micro::Append { key, .. } => {
                    appends += 1;
                    *per_key.entry(Arc::clone(key)).or_default() += 1;
                }
                other => panic!("{other}"),
            }
        }
    }
    assert_eq!(lengths, [1, 2, 3, 4].into());
    assert!((8..=12).contains(&(10 * reads / appends)), "{reads} reads, {appends} appends");
    let longest = per_key.values().max().copied().unwrap_or_default();
    assert!((100..600).contains(&longest), "the longest list has {longest} elements");
}

#[test]
fn a_written_register_was_mostly_read_before() {
    let (mut blind, mut informed) = (0, 0);
    for (_, _, transaction) in all(TransactionKind::RwRegister, 1_000) {
        let mut read = BTreeSet::new();
        for micro in transaction.micros() {
            match micro {
                Micro::Read { key } => assert!(read.insert(key), "{transaction}"),
                Micro::Write { key, .. } if read.contains(key) => informed += 1,
                Micro::Write { .. } => blind += 1,
                other => panic!("{other}"),
            }
        }
    }
    assert!(blind > 0 && informed > 5 * blind, "{informed} after a read, {blind} without");
}

#[test]
fn write_skew_reads_two_keys_and_writes_one_of_them() {
    let mut writes = 0;
    for (_, _, transaction) in all(TransactionKind::WriteSkew, 200) {
        let keys: BTreeSet<&Arc<str>> = transaction.micros().iter().map(Micro::key).collect();
        assert_eq!(keys.len(), 2, "{transaction}");
        assert!(transaction.micros()[..2].iter().all(Micro::reads));
        writes += transaction.written().count();
    }
    assert!((800..1_200).contains(&writes), "{writes} of 2000");
}

#[test]
fn a_key_of_a_long_fork_is_written_once_and_read_with_its_group() {
    let workload = workload(TransactionKind::LongFork);
    let (mut written, mut groups) = (BTreeSet::new(), BTreeMap::new());
    for (client, _, transaction) in all(TransactionKind::LongFork, 400) {
        match transaction.micros() {
            [Micro::Write { key, .. }] => assert!(written.insert(Arc::clone(key)), "{key}"),
            reads => {
                assert!(reads.len() == 5 && reads.iter().all(Micro::reads), "{transaction}");
                let readers: &mut BTreeSet<u32> =
                    groups.entry(transaction.to_string()).or_default();
                readers.insert(client);
            }
        }
    }
    assert_eq!(written.len(), 1_000);
    assert!(groups.values().all(|readers| readers.len() == 5), "all members read a group");
    let finals: BTreeSet<String> =
        workload.final_reads(&written).iter().map(ToString::to_string).collect();
    assert_eq!(finals, groups.into_keys().collect());
}

#[test]
fn money_moves_between_two_accounts_and_all_are_read() {
    let mut overdrawn = 0;
    for (_, _, transaction) in all(TransactionKind::Bank, 200) {
        match transaction.purpose() {
            Purpose::Transfer { from, to, amount } => {
                assert!(from != to && (1..=30).contains(amount));
                overdrawn += 1;
            }
            Purpose::Balances { opening: 100 } => assert_eq!(transaction.micros().len(), 8),
            other => panic!("{other:?}"),
        }
    }
    assert!((800..1_200).contains(&overdrawn), "{overdrawn} of 2000");
    assert_eq!(TransactionKind::Bank.total(), Some(800));
    assert_eq!(workload(TransactionKind::Bank).final_reads(&BTreeSet::new()).len(), 1);
}

#[test]
fn the_end_reads_every_key_that_was_written() {
    let written: BTreeSet<Arc<str>> = (0..10).map(|number| format!("k{number}").into()).collect();
    let reads = workload(TransactionKind::ListAppend).final_reads(&written);
    assert_eq!(reads.len(), 3);
    let keys: BTreeSet<Arc<str>> =
        reads.iter().flat_map(|read| read.micros()).map(|micro| Arc::clone(micro.key())).collect();
    assert_eq!(keys, written);
    assert!(reads.iter().all(Transaction::changes_nothing));
}

#[test]
fn keeps_the_rate() {
    let mut stream = workload(TransactionKind::ListAppend).stream(3);
    let (mut now_ns, mut asked) = (0, 0);
    while now_ns < 10_000_000_000 {
        match stream.next(now_ns) {
            TransactionStep::Invoke(_) => {
                asked += 1;
                now_ns += 500_000;
            }
            TransactionStep::WaitUntil(due_ns) => {
                assert!(due_ns > now_ns, "a wait leads forward");
                now_ns = due_ns;
            }
        }
    }
    assert!((990..=1_000).contains(&asked), "{asked} in 10 s at 100 a second");
}

#[test]
fn says_which_option_does_not_fit() {
    let check = |kind, options: Options, expected: &str| {
        let message = Transactions::new(kind, options).expect_err("the options do not fit");
        assert!(message.contains(expected), "{message}");
    };
    let good = Options::default;
    let list = TransactionKind::ListAppend;
    check(list, Options { cas_percent: 1, ..good() }, "`cas_percent` is 1");
    check(list, Options { deletes_percent: 1, ..good() }, "`deletes_percent` is 1");
    check(list, Options { retry: crate::Retry::Blind, ..good() }, "never retried");
    let skew = TransactionKind::WriteSkew;
    check(skew, Options { keys_at_once: 1, ..good() }, "needs at least 2");
    assert!(Transactions::new(list, Options { keys_at_once: 1, ..good() }).is_ok());
}

#[test]
fn every_workload_is_listed_under_its_name() {
    assert_eq!(TRANSACTION_WORKLOADS.len(), TransactionKind::ALL.len());
    for kind in TransactionKind::ALL {
        assert_eq!(TransactionKind::named(kind.name()), Some(*kind));
        let text = serde_json::to_string(kind).expect("a name is plain data");
        assert_eq!(text, format!("\"{}\"", kind.name()));
        assert_eq!(crate::Kind::named(kind.name()), None);
    }
}

/// A client releases a lock only after acquiring it, and releases that same lock.
#[test]
fn a_lock_is_released_by_who_holds_it() {
    let mut stream = workload(TransactionKind::Lock).stream(3);
    let (mut now_ns, mut n_releases) = (0, 0);
    let mut last: Option<String> = None;
    for step in 0..2_000 {
        match stream.next(now_ns) {
            TransactionStep::WaitUntil(due_ns) => {
                assert!(due_ns > now_ns, "it waits");
                now_ns = due_ns;
            }
            TransactionStep::Invoke(transaction) => {
                let (text, is_granted) = (transaction.to_string(), step % 3 > 0);
                match (&last, text.strip_prefix("release ")) {
                    (Some(held), released) => assert_eq!(released, Some(&**held)),
                    (None, released) => assert_eq!(released, None),
                }
                n_releases += u32::from(last.is_some());
                let acquired = text.strip_prefix("acquire ").filter(|_| is_granted);
                last = acquired.map(str::to_owned);
                stream.learn(&match is_granted {
                    true => Outcome::Ok(Seen::Nothing),
                    false => Outcome::Failed(ErrorNote::new("refused", "")),
                });
            }
        }
    }
    assert!(n_releases > 100, "{n_releases}");
}

#[test]
fn transactions_take_more_clients_on_a_key_than_other_work() {
    let options = Options { clients: 30, clients_per_key: 30, ..Options::default() };
    assert!(Transactions::new(TransactionKind::ListAppend, options.clone()).is_ok());
    assert_eq!(options.groups(), 1);
    assert!(Transactions::new(TransactionKind::Lock, options.clone()).is_err());
    assert!(options.validate().is_err());
}
