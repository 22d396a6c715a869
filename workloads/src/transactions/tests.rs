//! Tests the shape, keys and values of generated transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::*;
use crate::client::{ClientOutcome, ObservedValue, OperationError};
use crate::transaction::TransactionPurpose;

fn seeded_workload(kind: TransactionWorkloadKind) -> TransactionWorkload {
    let workload = TransactionWorkload::new(kind, Options { seed: 7, ..Options::default() });
    workload.and_then(|it| it.with_long_lived_keys(1)).expect("the defaults fit")
}

/// Returns the first `n_counts` transactions of each client, with the client and the count.
fn first_transactions(
    kind: TransactionWorkloadKind,
    n_counts: u64,
) -> Vec<(u32, u64, ClientTransaction)> {
    let workload = seeded_workload(kind);
    let for_client = |client| {
        let mut stream = workload.stream(client);
        (0..n_counts).map(move |count| (client, count, stream.transaction_at(count)))
    };
    (0..10).flat_map(for_client).collect()
}

#[test]
fn a_transaction_depends_on_seed_client_and_count_only() {
    for kind in TransactionWorkloadKind::ALL {
        let workload = seeded_workload(*kind);
        let backward: BTreeMap<u64, String> = (0..100)
            .rev()
            .map(|count| (count, workload.transaction(4, count).to_string()))
            .collect();
        let mut stream = workload.stream(4);
        for (count, expected) in backward {
            assert_eq!(stream.transaction_at(count).to_string(), expected, "{kind:?} {count}");
        }
        let other = Options { seed: 8, ..Options::default() };
        let other = TransactionWorkload::new(*kind, other).expect("the defaults fit");
        let texts = |workload: &TransactionWorkload| {
            (0..50).map(|count| workload.transaction(4, count).to_string()).collect::<Vec<_>>()
        };
        assert_ne!(texts(&workload), texts(&other), "{kind:?}");
    }
}

#[test]
fn the_first_transactions_of_seed_7_are_stable() {
    let lines: Vec<String> = TransactionWorkloadKind::ALL
        .iter()
        .map(|kind| {
            let workload = seeded_workload(*kind);
            let texts = (0..3).map(|count| workload.transaction(1, count).to_string());
            format!("{}: {}", kind.name(), texts.collect::<Vec<_>>().join("; "))
        })
        .collect();
    insta::assert_snapshot!(lines.join("\n"), @"
    list-append: txn r s0, r s0, append k0 7; txn append k0 45, append s0 46, append k0 47, append s0 48; txn r k1
    rw-register: txn r s0, w s0 6, r k1; txn r s0, w s0 46; txn r k0, r k1, w k1 87
    bank: txn add a7 -14, add a2 14; txn add a1 -28, add a7 28; txn r a0, r a1, r a2, r a3, r a4, r a5, r a6, r a7
    long-fork: txn r f0-0, r f0-1, r f0-2, r f0-3, r f0-4; txn r f0-0, r f0-1, r f0-2, r f0-3, r f0-4; txn w f0-1 85
    write-skew: txn r s0, r k1; txn r s0, r k0, w s0 45; txn r k0, r k1
    queue: enqueue q0 5; enqueue q0 45; dequeue q0
    lock: acquire l1; acquire l1; acquire l0
    sql: sql keys v 1..1, upsert k 0, update v 4..4; sql insert k 3, count k 4..4, insert k 4; sql insert k 3, update v 0..0, select k 3..3
    ");
}

#[test]
fn no_value_is_written_twice() {
    for kind in TransactionWorkloadKind::ALL {
        let mut seen = BTreeSet::new();
        for (_, _, transaction) in first_transactions(*kind, 1_000) {
            for micro_op in transaction.micro_ops() {
                if let ClientMicroOp::Write { value, .. } | ClientMicroOp::Append { value, .. } =
                    micro_op
                {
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
    for (_, _, transaction) in first_transactions(TransactionWorkloadKind::ListAppend, 1_000) {
        lengths.insert(transaction.micro_ops().len());
        for micro_op in transaction.micro_ops() {
            match micro_op {
                ClientMicroOp::ReadList { .. } => reads += 1,
                ClientMicroOp::Append { key, .. } => {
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
fn most_register_writes_follow_a_read_of_the_key() {
    let (mut blind, mut after_read) = (0, 0);
    for (_, _, transaction) in first_transactions(TransactionWorkloadKind::RwRegister, 1_000) {
        let mut read = BTreeSet::new();
        for micro_op in transaction.micro_ops() {
            match micro_op {
                ClientMicroOp::Read { key } => assert!(read.insert(key), "{transaction}"),
                ClientMicroOp::Write { key, .. } if read.contains(key) => after_read += 1,
                ClientMicroOp::Write { .. } => blind += 1,
                other => panic!("{other}"),
            }
        }
    }
    assert!(blind > 0 && after_read > 5 * blind, "{after_read} after a read, {blind} without");
}

#[test]
fn write_skew_reads_two_keys_and_writes_one_of_them() {
    let mut writes = 0;
    for (_, _, transaction) in first_transactions(TransactionWorkloadKind::WriteSkew, 200) {
        let keys: BTreeSet<&Arc<str>> =
            transaction.micro_ops().iter().map(ClientMicroOp::key).collect();
        assert_eq!(keys.len(), 2, "{transaction}");
        assert!(transaction.micro_ops()[..2].iter().all(ClientMicroOp::is_read));
        writes += transaction.written_keys().count();
    }
    assert!((800..1_200).contains(&writes), "{writes} of 2000");
}

#[test]
fn a_key_of_a_long_fork_is_written_once_and_read_with_its_group() {
    let workload = seeded_workload(TransactionWorkloadKind::LongFork);
    let (mut written, mut groups) = (BTreeSet::new(), BTreeMap::new());
    for (client, _, transaction) in first_transactions(TransactionWorkloadKind::LongFork, 400) {
        match transaction.micro_ops() {
            [ClientMicroOp::Write { key, .. }] => assert!(written.insert(Arc::clone(key)), "{key}"),
            reads => {
                assert!(
                    reads.len() == 5 && reads.iter().all(ClientMicroOp::is_read),
                    "{transaction}"
                );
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
    let mut n_transfers = 0;
    for (_, _, transaction) in first_transactions(TransactionWorkloadKind::Bank, 200) {
        match transaction.purpose() {
            TransactionPurpose::Transfer { from, to, amount } => {
                assert!(from != to && (1..=30).contains(amount));
                n_transfers += 1;
            }
            TransactionPurpose::Balances { opening: 100 } => {
                assert_eq!(transaction.micro_ops().len(), 8)
            }
            other => panic!("{other:?}"),
        }
    }
    assert!((800..1_200).contains(&n_transfers), "{n_transfers} of 2000");
    assert_eq!(TransactionWorkloadKind::Bank.total_balance(), Some(800));
    assert_eq!(
        seeded_workload(TransactionWorkloadKind::Bank).final_reads(&BTreeSet::new()).len(),
        1
    );
}

#[test]
fn final_reads_cover_every_written_key() {
    let written: BTreeSet<Arc<str>> = (0..10).map(|number| format!("k{number}").into()).collect();
    let reads = seeded_workload(TransactionWorkloadKind::ListAppend).final_reads(&written);
    assert_eq!(reads.len(), 3);
    let keys: BTreeSet<Arc<str>> = reads
        .iter()
        .flat_map(|read| read.micro_ops())
        .map(|micro_op| Arc::clone(micro_op.key()))
        .collect();
    assert_eq!(keys, written);
    assert!(reads.iter().all(ClientTransaction::is_read_only));
}

#[test]
fn keeps_the_rate() {
    let mut stream = seeded_workload(TransactionWorkloadKind::ListAppend).stream(3);
    let (mut now_ns, mut n_invoked) = (0, 0);
    while now_ns < 10_000_000_000 {
        match stream.next(now_ns) {
            TransactionStep::Invoke(_) => {
                n_invoked += 1;
                now_ns += 500_000;
            }
            TransactionStep::WaitUntil(due_ns) => {
                assert!(due_ns > now_ns, "a wait leads forward");
                now_ns = due_ns;
            }
        }
    }
    assert!((990..=1_000).contains(&n_invoked), "{n_invoked} in 10 s at 100 a second");
}

#[test]
fn the_error_names_the_unsupported_option() {
    let check = |kind, options: Options, expected: &str| {
        let message = TransactionWorkload::new(kind, options).expect_err("the options do not fit");
        assert!(message.contains(expected), "{message}");
    };
    let good = Options::default;
    let list = TransactionWorkloadKind::ListAppend;
    check(list, Options { cas_percent: 1, ..good() }, "`cas_percent` is 1");
    check(list, Options { deletes_percent: 1, ..good() }, "`deletes_percent` is 1");
    check(list, Options { retry: crate::RetryPolicy::Blind, ..good() }, "never retried");
    let skew = TransactionWorkloadKind::WriteSkew;
    check(skew, Options { keys_at_once: 1, ..good() }, "needs at least 2");
    assert!(TransactionWorkload::new(list, Options { keys_at_once: 1, ..good() }).is_ok());
}

#[test]
fn every_workload_is_listed_under_its_name() {
    assert_eq!(TRANSACTION_WORKLOADS.len(), TransactionWorkloadKind::ALL.len());
    for kind in TransactionWorkloadKind::ALL {
        assert_eq!(TransactionWorkloadKind::from_name(kind.name()), Some(*kind));
        let text = serde_json::to_string(kind).expect("a name is plain data");
        assert_eq!(text, format!("\"{}\"", kind.name()));
        assert_eq!(crate::WorkloadKind::from_name(kind.name()), None);
    }
}

/// A client releases a lock only after acquiring it, and releases that same lock.
#[test]
fn a_lock_is_released_only_by_its_holder() {
    let mut stream = seeded_workload(TransactionWorkloadKind::Lock).stream(3);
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
                stream.record_outcome(&match is_granted {
                    true => ClientOutcome::Ok(ObservedValue::Nothing),
                    false => ClientOutcome::Failed(OperationError::new("refused", "")),
                });
            }
        }
    }
    assert!(n_releases > 100, "{n_releases}");
}

#[test]
fn the_client_of_a_slow_store_keeps_each_lock_for_a_while() {
    const LATENCY_NS: u64 = 50_000_000;
    let mut stream = seeded_workload(TransactionWorkloadKind::Lock).stream(3);
    let (mut now_ns, mut answered_ns, mut n_releases) = (0, 0, 0);
    while n_releases < 100 {
        match stream.next(now_ns) {
            TransactionStep::WaitUntil(due_ns) => now_ns = due_ns,
            TransactionStep::Invoke(transaction) => {
                if transaction.to_string().starts_with("release ") {
                    assert!(now_ns >= answered_ns + LATENCY_NS);
                    n_releases += 1;
                }
                now_ns += LATENCY_NS;
                answered_ns = now_ns;
                stream.record_outcome(&ClientOutcome::Ok(ObservedValue::Nothing));
            }
        }
    }
}

#[test]
fn transactions_allow_more_clients_per_key_than_other_workloads() {
    let options = Options { clients: 30, clients_per_key: 30, ..Options::default() };
    assert!(TransactionWorkload::new(TransactionWorkloadKind::ListAppend, options.clone()).is_ok());
    assert_eq!(options.group_count(), 1);
    assert!(TransactionWorkload::new(TransactionWorkloadKind::Lock, options.clone()).is_err());
    assert!(options.validate().is_err());
}
