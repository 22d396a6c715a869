//! Tests that two fsync patterns, log appends and atomic renames, survive power cuts as they
//! should.

use std::fs::{self, File};
use std::io::Write;

use squall_nemeses::disk::{DurabilityRules, PowerCut, WriteCaching};

use crate::machine::{DiskFixture, read, with_disk};

const RECORD_BYTES: usize = 100;

/// Appends `n` records, syncing after each but the last `n_unsynced`. Returns the number synced.
fn append_records(machine: &DiskFixture, n: usize, n_unsynced: usize) -> usize {
    let mut file = File::create(machine.path("log")).unwrap();
    File::open(&machine.mount).unwrap().sync_all().unwrap();
    for number in 0..n {
        file.write_all(&record(number)).unwrap();
        if number + n_unsynced < n {
            file.sync_data().unwrap();
        }
    }
    n - n_unsynced
}

fn record(number: usize) -> [u8; RECORD_BYTES] {
    [u8::try_from(number + 1).unwrap(); RECORD_BYTES]
}

/// Checks that the first `n_acked` records are intact and each later byte is as written or zero.
fn check_log(bytes: &[u8], n_acked: usize, context: &str) {
    assert!(
        bytes.len() >= n_acked * RECORD_BYTES,
        "{context}: {} bytes are left of {n_acked} records",
        bytes.len()
    );
    for (at, byte) in bytes.iter().enumerate() {
        let written = record(at / RECORD_BYTES)[0];
        let acked = at / RECORD_BYTES < n_acked;
        assert!(*byte == written || (!acked && *byte == 0), "{context}: byte {at} is {byte}");
    }
}

#[test]
fn a_log_that_is_synced_keeps_every_acknowledged_record() {
    for rules in [DurabilityRules::PosixStrict, DurabilityRules::Ext4Ordered] {
        for caching in [WriteCaching::Through, WriteCaching::Back] {
            with_disk(rules, caching, move |machine| {
                let n_acked = append_records(machine, 100, 20);
                machine.cut_power(PowerCut::Clean);
                assert_eq!(
                    read(&machine.path("log")).len(),
                    n_acked * RECORD_BYTES,
                    "what was not synced is gone"
                );
                check_log(&read(&machine.path("log")), n_acked, "clean");
                for seed in 0..20 {
                    let n_acked = append_records(machine, 100, 20);
                    machine.cut_power(PowerCut::Torn(seed));
                    check_log(
                        &read(&machine.path("log")),
                        n_acked,
                        &format!("{rules:?} {caching:?} {seed}"),
                    );
                }
            });
        }
    }
}

#[test]
fn some_torn_cut_tears_a_record() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        let mut n_torn = 0;
        for seed in 0..20 {
            let n_acked = append_records(machine, 100, 20);
            machine.cut_power(PowerCut::Torn(seed));
            let bytes = read(&machine.path("log"));
            n_torn += usize::from(
                bytes.len() > n_acked * RECORD_BYTES
                    && bytes[n_acked * RECORD_BYTES..].contains(&0),
            );
        }
        assert!(n_torn > 3, "{n_torn} of 20");
    });
}

/// Replaces `config` with version `number` by a rename, optionally omitting either fsync.
fn replace_config(machine: &DiskFixture, number: u8, sync_bytes: bool, sync_directory: bool) {
    let mut file = File::create(machine.path("config.new")).unwrap();
    file.write_all(&[number; 1_000]).unwrap();
    if sync_bytes {
        file.sync_all().unwrap();
    }
    drop(file);
    fs::rename(machine.path("config.new"), machine.path("config")).unwrap();
    if sync_directory {
        File::open(&machine.mount).unwrap().sync_all().unwrap();
    }
}

#[test]
fn a_rename_is_atomic_and_durable_once_its_directory_is_synced() {
    for rules in [DurabilityRules::PosixStrict, DurabilityRules::Ext4Ordered] {
        with_disk(rules, WriteCaching::Through, move |machine| {
            for seed in 0..30 {
                replace_config(machine, 1, true, true);
                replace_config(machine, 2, true, seed % 2 == 0);
                machine.cut_power(PowerCut::Torn(seed));
                let left = read(&machine.path("config"));
                assert_eq!(left.len(), 1_000, "{rules:?} {seed}");
                assert!(
                    left == [2; 1_000] || (left == [1; 1_000] && seed % 2 == 1),
                    "{rules:?} {seed}"
                );
            }
        });
    }
}

#[test]
fn bytes_that_were_not_synced_before_the_rename_are_lost_by_posix_and_not_by_ext4() {
    for (rules, left) in [(DurabilityRules::PosixStrict, 0), (DurabilityRules::Ext4Ordered, 1_000)]
    {
        with_disk(rules, WriteCaching::Through, move |machine| {
            replace_config(machine, 1, true, true);
            replace_config(machine, 2, false, true);
            machine.cut_power(PowerCut::Clean);
            assert_eq!(read(&machine.path("config")).len(), left);
        });
    }
}
