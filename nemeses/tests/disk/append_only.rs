//! Tests of Redis with its append-only file (AOF) on Squall's FUSE disk. After a power cut, synced
//! writes survive, unsynced writes may be lost, and `redis-check-aof` accepts or repairs the log.

use std::fs::File;
use std::process::Command;
use std::time::{Duration, Instant};

use squall_nemeses::disk::{Caching, Cut, Operation, Rules, SyncTrouble, Trouble};

use crate::machine::{Machine, with_machine};
use crate::program::{find, output};
use crate::redis::{Client, Redis, prepare};
use crate::requirements::missing;

/// Redis options that enable the AOF and disable rewrites, so that the log is one growing file.
const LOG: [&str; 4] = ["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"];
const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";
const N_SYNCED: usize = 40;
const N_UNSYNCED: usize = 25;

/// Starts Redis on the machine's disk. Reports it as missing and returns `None` if not installed.
fn start(machine: &Machine, fsync: &str) -> Option<Redis> {
    match prepare(&machine.mount, &[&LOG[..], &["--appendfsync", fsync]].concat()) {
        Ok(prepared) => Some(prepared.start()),
        Err(why) => {
            missing("append_only", &why);
            None
        }
    }
}

/// Sets the key `k{i}` for each `i` in `keys`, and checks that every write is acknowledged.
fn set(client: &mut Client, keys: std::ops::Range<usize>) {
    for key in keys {
        assert_eq!(client.say(&format!("SET k{key} {}", "x".repeat(300))), "OK", "k{key}");
    }
}

/// Returns the number of keys, and checks that they are numbered from 0 without gaps.
fn count(redis: &Redis) -> usize {
    let mut client = redis.client();
    let n = client.say("DBSIZE").parse().unwrap();
    for key in 0..n {
        assert_eq!(client.say(&format!("STRLEN k{key}")), "300", "k{key} of {n}");
    }
    n
}

/// Runs `redis-check-aof` and returns whether it succeeded, and its output.
/// With `fix`, the tool truncates the invalid tail of the log.
fn check(machine: &Machine, fix: bool) -> (bool, String) {
    let mut command = Command::new("/bin/sh");
    let program = find("redis-check-aof", "redis-tools").unwrap();
    let script = if fix { "yes | \"$0\" --fix \"$1\"" } else { "exec \"$0\" \"$1\"" };
    command.args(["-c", script]).arg(program).arg(machine.path(MANIFEST));
    let output = output(&mut command);
    (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs Redis once and syncs the data directory. Redis itself never syncs the parent directory of
/// `appendonlydir`.
fn installed(machine: &Machine) -> Option<()> {
    let redis = start(machine, "always")?;
    redis.client().say("PING");
    redis.kill();
    File::open(&machine.mount).unwrap().sync_all().unwrap();
    Some(())
}

/// Writes synced and then unsynced keys, numbered from `from`, kills Redis and cuts the power.
fn lose(machine: &mut Machine, from: usize, cut: Cut) -> Option<()> {
    let redis = start(machine, "always")?;
    let mut client = redis.client();
    set(&mut client, from..from + N_SYNCED);
    assert_eq!(client.say("CONFIG SET appendfsync no"), "OK");
    set(&mut client, from + N_SYNCED..from + N_SYNCED + N_UNSYNCED);
    redis.kill();
    machine.cut_power(cut);
    Some(())
}

#[test]
#[ignore = "needs Redis"]
fn a_power_cut_keeps_what_redis_synced_and_loses_what_it_did_not_to_the_last_write() {
    for rules in [Rules::PosixStrict, Rules::Ext4Ordered] {
        for caching in [Caching::Through, Caching::Back] {
            with_machine(rules, caching, move |machine| {
                if installed(machine).is_none() {
                    return;
                }
                for round in 1..=2 {
                    let expected = round * N_SYNCED;
                    lose(machine, expected - N_SYNCED, Cut::Clean).unwrap();
                    let (taken, said) = check(machine, false);
                    assert!(taken, "{rules:?} {caching:?}: {said}");
                    let redis = start(machine, "always").unwrap();
                    assert_eq!(count(&redis), expected, "{rules:?} {caching:?}");
                    redis.kill();
                }
            });
        }
    }
}

#[test]
#[ignore = "needs Redis"]
fn whatever_tail_a_torn_cut_leaves_the_checker_mends_and_no_promise_is_broken() {
    for rules in [Rules::PosixStrict, Rules::Ext4Ordered] {
        with_machine(rules, Caching::Through, move |machine| {
            if installed(machine).is_none() {
                return;
            }
            let (mut n_torn, mut from) = (0, 0);
            for seed in 0..6 {
                lose(machine, from, Cut::Torn(seed)).unwrap();
                if !check(machine, false).0 {
                    n_torn += 1;
                    let (mended, said) = check(machine, true);
                    assert!(mended, "{rules:?} {seed}: {said}");
                }
                let redis = start(machine, "always").unwrap();
                let n = count(&redis);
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
fn a_new_redis_whose_folder_nobody_synced_is_lost_by_posix_and_not_by_ext4() {
    for (rules, left) in [(Rules::PosixStrict, 0), (Rules::Ext4Ordered, N_SYNCED)] {
        with_machine(rules, Caching::Through, move |machine| {
            let Some(()) = lose(machine, 0, Cut::Clean) else { return };
            assert_eq!(count(&start(machine, "always").unwrap()), left, "{rules:?}");
        });
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_lying_fsync_breaks_the_promise_of_redis_and_only_while_it_lies() {
    with_machine(Rules::PosixStrict, Caching::Through, |machine| {
        if installed(machine).is_none() {
            return;
        }
        let redis = start(machine, "always").unwrap();
        let mut client = redis.client();
        set(&mut client, 0..10);
        machine.disk.set_trouble(Trouble { sync: Some(SyncTrouble::Lies), ..Trouble::default() });
        set(&mut client, 10..20);
        redis.kill();
        machine.cut_power(Cut::Clean);
        machine.disk.set_trouble(Trouble::default());
        let redis = start(machine, "always").unwrap();
        assert_eq!(count(&redis), 10, "those that it acknowledged under the lie are gone");
        set(&mut redis.client(), 10..20);
        redis.kill();
        machine.cut_power(Cut::Clean);
        assert_eq!(count(&start(machine, "always").unwrap()), 20, "after the heal none is");
    });
}

/// Repeats a write until the reply contains `expected`, and returns that reply.
fn wait_for_answer(client: &mut Client, what: &str) -> String {
    let mut answer = String::new();
    crate::program::until(what, || {
        answer = client.say("SET k x");
        answer.contains(what)
    });
    answer
}

#[test]
#[ignore = "needs Redis"]
fn a_disk_that_takes_no_writes_is_what_redis_complains_of_until_it_takes_them_again() {
    let full = Trouble { full: true, ..Trouble::default() };
    let read_only = Trouble { read_only: true, ..Trouble::default() };
    let broken = Trouble { broken: [Operation::Write].into(), ..Trouble::default() };
    with_machine(Rules::PosixStrict, Caching::Through, move |machine| {
        let Some(redis) = start(machine, "everysec") else { return };
        let mut client = redis.client();
        for (trouble, reason) in [
            (full, "No space left on device"),
            (read_only, "Read-only file system"),
            (broken, "Input/output error"),
        ] {
            assert_eq!(client.say("SET k x"), "OK", "before: {reason}");
            machine.disk.set_trouble(trouble);
            let answer = wait_for_answer(&mut client, "MISCONF");
            assert!(answer.contains(reason), "{answer}");
            machine.disk.set_trouble(Trouble::default());
            wait_for_answer(&mut client, "OK");
        }
    });
}

#[test]
#[ignore = "needs Redis"]
fn a_redis_that_cannot_keep_its_promise_ends_and_none_that_it_gave_is_broken() {
    let full = Trouble { full: true, ..Trouble::default() };
    let fails = Trouble { sync: Some(SyncTrouble::Fails), ..Trouble::default() };
    for (trouble, reason) in [(full, "No space left on device"), (fails, "Input/output error")] {
        with_machine(Rules::PosixStrict, Caching::Through, move |machine| {
            if installed(machine).is_none() {
                return;
            }
            let redis = start(machine, "always").unwrap();
            let mut client = redis.client();
            set(&mut client, 0..10);
            machine.disk.set_trouble(trouble);
            assert!(
                client.ask(&["SET", "k10", &"x".repeat(300)]).is_err(),
                "it must not acknowledge"
            );
            let log = redis.ended();
            assert!(log.contains(reason) && log.contains("Exiting"), "{log}");
            machine.cut_power(Cut::Clean);
            machine.disk.set_trouble(Trouble::default());
            if !check(machine, false).0 {
                assert!(check(machine, true).0);
            }
            assert_eq!(count(&start(machine, "always").unwrap()), 10, "{reason}");
        });
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_slow_disk_makes_every_promise_of_redis_late() {
    const DELAY: Duration = Duration::from_millis(40);
    with_machine(Rules::PosixStrict, Caching::Through, |machine| {
        let Some(redis) = start(machine, "always") else { return };
        let mut client = redis.client();
        let mut timed = || {
            let began = Instant::now();
            assert_eq!(client.say("SET k x"), "OK");
            began.elapsed()
        };
        machine.disk.set_trouble(Trouble {
            delay_us: u64::try_from(DELAY.as_micros()).unwrap(),
            ..Trouble::default()
        });
        // One write and one sync are delayed. There is no upper bound, as the host may be busy.
        assert!((0..3).all(|_| timed() >= 2 * DELAY));
        machine.disk.set_trouble(Trouble::default());
        assert!((0..20).map(|_| timed()).min().unwrap() < 2 * DELAY);
    });
}
