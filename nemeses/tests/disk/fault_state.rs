//! Tests of how each disk fault appears to a program, and that healing removes it.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use squall_nemeses::disk::{
    DiskFaultState, DiskOperation, DurabilityRules, PowerCut, SyncFault, WriteCaching,
};

use crate::machine::{TIMEOUT, read, with_disk};

fn eio_on(operation: DiskOperation) -> DiskFaultState {
    DiskFaultState { broken: BTreeSet::from([operation]), ..DiskFaultState::default() }
}

fn errno<T: std::fmt::Debug>(result: std::io::Result<T>) -> Option<i32> {
    result.unwrap_err().raw_os_error()
}

#[test]
fn only_the_broken_operation_fails_and_only_until_the_heal() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        fs::write(machine.path("a"), [1; 100]).unwrap();
        let file = OpenOptions::new().read(true).write(true).open(machine.path("a")).unwrap();
        machine.disk.set_faults(eio_on(DiskOperation::Write));
        assert_eq!(errno(file.write_at(b"x", 0)), Some(libc::EIO));
        file.sync_all().unwrap();
        machine.disk.set_faults(eio_on(DiskOperation::Sync));
        assert_eq!(file.write_at(b"x", 0).unwrap(), 1);
        assert_eq!(errno(file.sync_all()), Some(libc::EIO));
        machine.disk.set_faults(eio_on(DiskOperation::Names));
        assert_eq!(errno(File::create(machine.path("b"))), Some(libc::EIO));
        assert_eq!(errno(fs::rename(machine.path("a"), machine.path("c"))), Some(libc::EIO));
        machine.disk.set_faults(DiskFaultState::default());
        fs::rename(machine.path("a"), machine.path("c")).unwrap();
        file.sync_all().unwrap();
        drop(file);
        machine.cut_power(PowerCut::Torn(1));
        machine.disk.set_faults(eio_on(DiskOperation::Read));
        for name in ["a", "c"].into_iter().filter(|name| machine.path(name).exists()) {
            assert_eq!(errno(fs::read(machine.path(name))), Some(libc::EIO));
        }
    });
}

#[test]
fn a_full_disk_rejects_appends_and_new_files_but_allows_overwrites() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        fs::write(machine.path("a"), [1; 100]).unwrap();
        let file = OpenOptions::new().write(true).open(machine.path("a")).unwrap();
        let full = DiskFaultState { full: true, ..DiskFaultState::default() };
        machine.disk.set_faults(full);
        assert_eq!(errno(file.write_at(b"x", 100)), Some(libc::ENOSPC));
        assert_eq!(errno(File::create(machine.path("b"))), Some(libc::ENOSPC));
        assert_eq!(file.write_at(b"x", 99).unwrap(), 1);
        assert_eq!(rustix::fs::statvfs(machine.path("")).unwrap().f_bavail, 0);
        machine.disk.set_faults(DiskFaultState::default());
        assert_eq!(file.write_at(b"x", 100).unwrap(), 1);
    });
}

#[test]
fn a_failed_fsync_fails_once_and_its_bytes_are_gone_after_a_cut() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        let mut file = File::create(machine.path("a")).unwrap();
        File::open(&machine.mount).unwrap().sync_all().unwrap();
        file.write_all(&[1; 4_096]).unwrap();
        let fails = DiskFaultState { sync: Some(SyncFault::Fails), ..DiskFaultState::default() };
        machine.disk.set_faults(fails);
        assert_eq!(errno(file.sync_all()), Some(libc::EIO));
        file.sync_all().unwrap();
        machine.disk.set_faults(DiskFaultState::default());
        file.sync_all().unwrap();
        assert_eq!(read(&machine.path("a")), [1; 4_096], "the cache still has it");
        drop(file);
        machine.cut_power(PowerCut::Clean);
        assert_eq!(
            read(&machine.path("a")),
            [0; 4_096],
            "the length was durable, the page was not"
        );
    });
}

#[test]
fn a_lying_fsync_loses_what_it_acknowledged() {
    for (lies, left) in [(true, 0), (false, 4_096)] {
        with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, move |machine| {
            let mut file = File::create(machine.path("a")).unwrap();
            File::open(&machine.mount).unwrap().sync_all().unwrap();
            machine.disk.set_faults(DiskFaultState {
                sync: lies.then_some(SyncFault::Lies),
                ..DiskFaultState::default()
            });
            file.write_all(&[1; 4_096]).unwrap();
            file.sync_all().unwrap();
            drop(file);
            assert_eq!(
                machine.disk.durable_bytes("a".as_ref()).unwrap().map(|bytes| bytes.len()),
                Some(left)
            );
            machine.cut_power(PowerCut::Clean);
            assert_eq!(read(&machine.path("a")).len(), left);
        });
    }
}

#[test]
fn a_slow_disk_delays_every_operation_and_no_longer_when_it_is_healed() {
    const DELAY: Duration = Duration::from_millis(60);
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        let file = File::create(machine.path("a")).unwrap();
        let timed = || {
            let began = Instant::now();
            file.write_all_at(b"x", 0).unwrap();
            file.sync_data().unwrap();
            began.elapsed()
        };
        machine.disk.set_faults(DiskFaultState {
            delay_us: u64::try_from(DELAY.as_micros()).unwrap(),
            ..DiskFaultState::default()
        });
        // There is no upper bound on the time, as the host may be busy.
        assert!(timed() >= 2 * DELAY);
        machine.disk.set_faults(DiskFaultState::default());
        assert!((0..20).map(|_| timed()).min().unwrap() < 2 * DELAY);
    });
}

#[test]
fn holds_the_nth_fsync_until_it_is_released_and_nothing_else() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        let file = File::create(machine.path("a")).unwrap();
        File::open(&machine.mount).unwrap().sync_all().unwrap();
        machine.disk.block_from_nth_fsync(2);
        file.write_all_at(b"one", 0).unwrap();
        file.sync_all().unwrap();
        assert!(!machine.disk.wait_for_blocked_operation(Duration::ZERO));
        file.write_all_at(b"two", 0).unwrap();
        std::thread::scope(|scope| {
            let synced = scope.spawn(|| file.sync_all());
            assert!(machine.disk.wait_for_blocked_operation(TIMEOUT));
            // The data is written but not yet durable, and other requests are still served.
            fs::write(machine.path("b"), b"other").unwrap();
            assert_eq!(machine.disk.durable_bytes("a".as_ref()).unwrap().unwrap(), b"one");
            assert!(!synced.is_finished());
            assert_eq!(machine.disk.unblock(), 1);
            synced.join().unwrap().unwrap();
        });
        assert_eq!(machine.disk.durable_bytes("a".as_ref()).unwrap().unwrap(), b"two");
        file.sync_all().unwrap();
    });
}

#[test]
fn a_power_cut_fails_a_held_fsync_without_persisting_its_data() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        let file = File::create(machine.path("a")).unwrap();
        File::open(&machine.mount).unwrap().sync_all().unwrap();
        file.write_all_at(b"one", 0).unwrap();
        machine.disk.block_from_nth_fsync(1);
        std::thread::scope(|scope| {
            let synced = scope.spawn(|| file.sync_all());
            assert!(machine.disk.wait_for_blocked_operation(TIMEOUT));
            machine.disk.cut_power(PowerCut::Clean).unwrap();
            assert_eq!(errno(synced.join().unwrap()), Some(libc::EIO));
        });
        assert_eq!(errno(file.write_at(b"x", 0)), Some(libc::EIO), "the old mount is dead");
        drop(file);
        machine.cut_power(PowerCut::Clean);
        assert_eq!(read(&machine.path("a")), b"");
    });
}
