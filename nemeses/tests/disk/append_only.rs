//! Tests of Redis with its append-only file (AOF) on Squall's FUSE disk. After a power cut, synced
//! writes survive, unsynced writes may be lost, and `redis-check-aof` accepts or repairs the log.

use std::fs::File;
use std::process::Command;
use std::time::{Duration, Instant};

use squall_nemeses::disk::{
    DiskFaultState, DiskOperation, DurabilityRules, PowerCut, SyncFault, WriteCaching,
};

use crate::machine::{DiskFixture, with_disk};
use crate::program::{find_program, run_with_timeout};
use crate::redis::{RedisServer, RespClient, configure_redis};
use crate::requirements::report_missing;

/// Redis options that enable the AOF and disable rewrites, so that the log is one growing file.
const AOF_OPTIONS: [&str; 4] = ["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"];
const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";
const N_SYNCED: usize = 40;
const N_UNSYNCED: usize = 25;

/// Starts Redis on the machine's disk. Reports it as missing and returns `None` if not installed.
fn start_redis(machine: &DiskFixture, fsync: &str) -> Option<RedisServer> {
    match configure_redis(&machine.mount, &[&AOF_OPTIONS[..], &["--appendfsync", fsync]].concat()) {
        Ok(prepared) => Some(prepared.start()),
        Err(why) => {
            report_missing("append_only", &why);
            None
        }
    }
}

/// Sets the key `k{i}` for each `i` in `keys`, and checks that every write is acknowledged.
fn set_keys(client: &mut RespClient, keys: std::ops::Range<usize>) {
    for key in keys {
        assert_eq!(client.execute(&format!("SET k{key} {}", "x".repeat(300))), "OK", "k{key}");
    }
}

/// Returns the number of keys, and checks that they are numbered from 0 without gaps.
fn count_keys(redis: &RedisServer) -> usize {
    let mut client = redis.client();
    let n = client.execute("DBSIZE").parse().unwrap();
    for key in 0..n {
        assert_eq!(client.execute(&format!("STRLEN k{key}")), "300", "k{key} of {n}");
    }
    n
}

/// Runs `redis-check-aof` and returns whether it succeeded, and its output.
/// With `fix`, the tool truncates the invalid tail of the log.
fn run_check_aof(machine: &DiskFixture, fix: bool) -> (bool, String) {
    let mut command = Command::new("/bin/sh");
    let program = find_program("redis-check-aof", "redis-tools").unwrap();
    let script = if fix { "yes | \"$0\" --fix \"$1\"" } else { "exec \"$0\" \"$1\"" };
    command.args(["-c", script]).arg(program).arg(machine.path(MANIFEST));
    let output = run_with_timeout(&mut command);
    (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs Redis once and syncs the data directory. Redis itself never syncs the parent directory of
/// `appendonlydir`.
fn init_data_dir(machine: &DiskFixture) -> Option<()> {
    let redis = start_redis(machine, "always")?;
    redis.client().execute("PING");
    redis.kill();
    File::open(&machine.mount).unwrap().sync_all().unwrap();
    Some(())
}

/// Writes synced and then unsynced keys, numbered from `from`, kills Redis and cuts the power.
fn write_and_cut_power(machine: &mut DiskFixture, from: usize, cut: PowerCut) -> Option<()> {
    let redis = start_redis(machine, "always")?;
    let mut client = redis.client();
    set_keys(&mut client, from..from + N_SYNCED);
    assert_eq!(client.execute("CONFIG SET appendfsync no"), "OK");
    set_keys(&mut client, from + N_SYNCED..from + N_SYNCED + N_UNSYNCED);
    redis.kill();
    machine.cut_power(cut);
    Some(())
}

#[test]
#[ignore = "needs Redis"]
fn a_power_cut_keeps_exactly_the_writes_that_redis_synced() {
    for rules in [DurabilityRules::PosixStrict, DurabilityRules::Ext4Ordered] {
        for caching in [WriteCaching::Through, WriteCaching::Back] {
            with_disk(rules, caching, move |machine| {
                if init_data_dir(machine).is_none() {
                    return;
                }
                for round in 1..=2 {
                    let expected = round * N_SYNCED;
                    write_and_cut_power(machine, expected - N_SYNCED, PowerCut::Clean).unwrap();
                    let (is_valid, output) = run_check_aof(machine, false);
                    assert!(is_valid, "{rules:?} {caching:?}: {output}");
                    let redis = start_redis(machine, "always").unwrap();
                    assert_eq!(count_keys(&redis), expected, "{rules:?} {caching:?}");
                    redis.kill();
                }
            });
        }
    }
}

#[test]
#[ignore = "needs Redis"]
fn redis_check_aof_repairs_a_torn_tail_and_no_synced_write_is_lost() {
    for rules in [DurabilityRules::PosixStrict, DurabilityRules::Ext4Ordered] {
        with_disk(rules, WriteCaching::Through, move |machine| {
            if init_data_dir(machine).is_none() {
                return;
            }
            let (mut n_torn, mut from) = (0, 0);
            for seed in 0..6 {
                write_and_cut_power(machine, from, PowerCut::Torn(seed)).unwrap();
                if !run_check_aof(machine, false).0 {
                    n_torn += 1;
                    let (is_fixed, output) = run_check_aof(machine, true);
                    assert!(is_fixed, "{rules:?} {seed}: {output}");
                }
                let redis = start_redis(machine, "always").unwrap();
                let n = count_keys(&redis);
                let possible = from + N_SYNCED..=from + N_SYNCED + N_UNSYNCED;
                assert!(possible.contains(&n), "{rules:?} {seed}: {n} keys, not {possible:?}");
                redis.kill();
                from = n;
            }
            assert!(n_torn > 0, "{rules:?}: no cut tore the log");
        });
    }
}

#[test]
#[ignore = "needs Redis"]
fn an_unsynced_aof_directory_is_lost_under_posix_but_not_under_ext4() {
    for (rules, left) in
        [(DurabilityRules::PosixStrict, 0), (DurabilityRules::Ext4Ordered, N_SYNCED)]
    {
        with_disk(rules, WriteCaching::Through, move |machine| {
            let Some(()) = write_and_cut_power(machine, 0, PowerCut::Clean) else { return };
            assert_eq!(count_keys(&start_redis(machine, "always").unwrap()), left, "{rules:?}");
        });
    }
}

#[test]
#[ignore = "needs Redis"]
fn redis_loses_acknowledged_writes_only_while_fsync_lies() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        if init_data_dir(machine).is_none() {
            return;
        }
        let redis = start_redis(machine, "always").unwrap();
        let mut client = redis.client();
        set_keys(&mut client, 0..10);
        machine.disk.set_faults(DiskFaultState {
            sync: Some(SyncFault::Lies),
            ..DiskFaultState::default()
        });
        set_keys(&mut client, 10..20);
        redis.kill();
        machine.cut_power(PowerCut::Clean);
        machine.disk.set_faults(DiskFaultState::default());
        let redis = start_redis(machine, "always").unwrap();
        assert_eq!(count_keys(&redis), 10, "those that it acknowledged under the lie are gone");
        set_keys(&mut redis.client(), 10..20);
        redis.kill();
        machine.cut_power(PowerCut::Clean);
        assert_eq!(
            count_keys(&start_redis(machine, "always").unwrap()),
            20,
            "after the heal none is"
        );
    });
}

/// Repeats a write until the reply contains `expected`, and returns that reply.
fn write_until_reply(client: &mut RespClient, expected: &str) -> String {
    let mut reply = String::new();
    crate::program::wait_until(expected, || {
        reply = client.execute("SET k x");
        reply.contains(expected)
    });
    reply
}

#[test]
#[ignore = "needs Redis"]
fn redis_reports_write_errors_until_the_disk_is_healed() {
    let full = DiskFaultState { full: true, ..DiskFaultState::default() };
    let read_only = DiskFaultState { read_only: true, ..DiskFaultState::default() };
    let broken =
        DiskFaultState { broken: [DiskOperation::Write].into(), ..DiskFaultState::default() };
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, move |machine| {
        let Some(redis) = start_redis(machine, "everysec") else { return };
        let mut client = redis.client();
        for (faults, reason) in [
            (full, "No space left on device"),
            (read_only, "Read-only file system"),
            (broken, "Input/output error"),
        ] {
            assert_eq!(client.execute("SET k x"), "OK", "before: {reason}");
            machine.disk.set_faults(faults);
            let reply = write_until_reply(&mut client, "MISCONF");
            assert!(reply.contains(reason), "{reply}");
            machine.disk.set_faults(DiskFaultState::default());
            write_until_reply(&mut client, "OK");
        }
    });
}

#[test]
#[ignore = "needs Redis"]
fn redis_exits_if_it_cannot_persist_and_loses_no_acknowledged_write() {
    let full = DiskFaultState { full: true, ..DiskFaultState::default() };
    let fails = DiskFaultState { sync: Some(SyncFault::Fails), ..DiskFaultState::default() };
    for (faults, reason) in [(full, "No space left on device"), (fails, "Input/output error")] {
        with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, move |machine| {
            if init_data_dir(machine).is_none() {
                return;
            }
            let redis = start_redis(machine, "always").unwrap();
            let mut client = redis.client();
            set_keys(&mut client, 0..10);
            machine.disk.set_faults(faults);
            assert!(
                client.request(&["SET", "k10", &"x".repeat(300)]).is_err(),
                "it must not acknowledge"
            );
            let log = redis.wait_for_exit();
            assert!(log.contains(reason) && log.contains("Exiting"), "{log}");
            machine.cut_power(PowerCut::Clean);
            machine.disk.set_faults(DiskFaultState::default());
            if !run_check_aof(machine, false).0 {
                assert!(run_check_aof(machine, true).0);
            }
            assert_eq!(count_keys(&start_redis(machine, "always").unwrap()), 10, "{reason}");
        });
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_slow_disk_delays_every_synced_write_of_redis() {
    const DELAY: Duration = Duration::from_millis(40);
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        let Some(redis) = start_redis(machine, "always") else { return };
        let mut client = redis.client();
        let mut timed = || {
            let began = Instant::now();
            assert_eq!(client.execute("SET k x"), "OK");
            began.elapsed()
        };
        machine.disk.set_faults(DiskFaultState {
            delay_us: u64::try_from(DELAY.as_micros()).unwrap(),
            ..DiskFaultState::default()
        });
        // One write and one sync are delayed. There is no upper bound, as the host may be busy.
        assert!((0..3).all(|_| timed() >= 2 * DELAY));
        machine.disk.set_faults(DiskFaultState::default());
        assert!((0..20).map(|_| timed()).min().unwrap() < 2 * DELAY);
    });
}
