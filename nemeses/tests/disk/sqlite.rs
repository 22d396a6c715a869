//! Tests SQLite in each journal mode by killing it during inserts and cutting the power.
//! Commits must survive where SQLite guarantees durability, and be lost where it does not.

use std::io::{BufRead, BufReader};

use squall_nemeses::disk::{DurabilityRules, PowerCut, WriteCaching};

use crate::machine::{DiskFixture, with_disk};

const N_COMMITS_BEFORE_KILL: usize = 40;

/// Returns a Python script that inserts rows for ever, one per transaction, printing each commit.
fn insert_script(mode: &str, synchronous: &str) -> String {
    format!(
        "import sqlite3\nc=sqlite3.connect('db',isolation_level=None)\nc.execute('pragma journal_mode={mode}')\nc.execute('pragma synchronous={synchronous}')\n\
         c.execute('create table if not exists t(a integer primary key,b text)')\nwhile True:\n c.execute('insert into t(b) values(?)',('x'*300,))\n print('row',flush=True)"
    )
}

const COUNT_SCRIPT: &str = "import sqlite3\nc=sqlite3.connect('db')\ntry:\n print(c.execute('select count(*) from t').fetchone()[0],c.execute('pragma integrity_check').fetchone()[0])\nexcept sqlite3.Error as e:\n print(0,e)";

/// Runs the insert script, kills it and cuts the power. Returns the number of acknowledged commits,
/// the number of surviving rows and the result of SQLite's integrity check.
fn insert_and_cut_power(
    machine: &mut DiskFixture,
    mode: &str,
    synchronous: &str,
    cut: PowerCut,
) -> (usize, usize, String) {
    for name in ["db", "db-wal", "db-shm", "db-journal"] {
        let _ = std::fs::remove_file(machine.path(name));
    }
    let mut child = machine.spawn_python(&insert_script(mode, synchronous));
    let mut commits = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut acked = commits.by_ref().take(N_COMMITS_BEFORE_KILL).map(Result::unwrap).count();
    child.kill().unwrap();
    child.wait().unwrap();
    acked += commits.map_while(Result::ok).count();
    machine.cut_power(cut);
    let output = machine.spawn_python(COUNT_SCRIPT).wait_with_output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let (rows, check) = text.trim().split_once(' ').unwrap();
    (acked, rows.parse().unwrap(), check.to_owned())
}

#[test]
#[ignore = "a long sweep"]
fn loses_no_commit_where_sqlite_guarantees_durability() {
    for rules in [DurabilityRules::PosixStrict, DurabilityRules::Ext4Ordered] {
        with_disk(rules, WriteCaching::Through, move |machine| {
            for (mode, synchronous) in [
                ("delete", "full"),
                ("truncate", "full"),
                ("persist", "full"),
                ("wal", "full"),
                ("delete", "extra"),
            ] {
                for cut in [PowerCut::Clean, PowerCut::Torn(1), PowerCut::Torn(2)] {
                    let (acked, rows, check) =
                        insert_and_cut_power(machine, mode, synchronous, cut);
                    assert_eq!(check, "ok", "{rules:?} {mode} {synchronous} {cut:?}");
                    // In `delete` mode, unlinking the journal commits, and only `extra` then syncs
                    // the directory
                    // (sqlite.org/pragma.html#pragma_synchronous).
                    let lost = acked.saturating_sub(rows);
                    let may_lose = usize::from(mode == "delete" && synchronous == "full");
                    assert!(
                        lost <= may_lose,
                        "{rules:?} {mode} {synchronous} {cut:?}: {rows} rows are left of {acked}"
                    );
                }
            }
        });
    }
}

#[test]
fn loses_commits_where_sqlite_guarantees_no_durability() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        for (mode, synchronous) in [("wal", "normal"), ("wal", "off"), ("delete", "off")] {
            let (acked, rows, _) =
                insert_and_cut_power(machine, mode, synchronous, PowerCut::Clean);
            assert!(rows < acked, "{mode} {synchronous}: {rows} rows are left of {acked}");
        }
    });
}
