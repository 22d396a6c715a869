//! Tests transactional workloads on real clusters. The histories of correct stores must be
//! serialisable, and each planted transaction bug must produce the anomaly it is named after.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::common::{
    Squall, check_installed, cluster_or_skip, exit_code, report_missing_package, require_python,
    wait_for_output,
};

/// The micro-operations of a committed transaction, each as `[f, key, value]`.
type CommittedTxn = Vec<(String, String, Value)>;

/// The history header and the committed transactions of a finished run.
struct RecordedTxns {
    header: Value,
    committed: Vec<CommittedTxn>,
    /// Transactions of the final phase, which read every key.
    final_reads: Vec<CommittedTxn>,
}

/// Runs a cluster until its history is complete, without waiting for the checker's verdict.
fn record_transactions(squall: &Squall, system: &str, extra_args: &[&str]) -> RecordedTxns {
    let base_args = ["run", system, "--seed", "7", "--time", "6s", "--rate", "400"];
    let mut run = squall.spawn(&[&base_args[..], extra_args].concat());
    let path = squall.dir().join("results/latest/history.jsonl");
    let text = || fs::read_to_string(&path).unwrap_or_default();
    squall.wait_for("the storm", || text().contains(r#"{"name":"storm"}"#));
    squall.wait_for("the end", || text().contains(r#""f":"end""#));
    let _ = run.kill();
    let run = wait_for_output(run);
    let text = text();
    assert!(text.contains(r#""reason":"complete""#), "{}", run.text());
    let (before, last) = text.split_once(r#"{"name":"final"}"#).expect("a complete run has an end");
    let header = before.lines().next().expect("a history has a header");
    let committed = |part: &str| {
        let lines = part.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let committed = lines.filter(|line| line["type"] == "ok" && line["f"] == "txn");
        let steps = |line: Value| serde_json::from_value(line["value"].clone());
        committed.map(|line| steps(line).expect("a list of steps")).collect::<Vec<CommittedTxn>>()
    };
    RecordedTxns {
        header: serde_json::from_str(header).expect("a header is JSON"),
        committed: committed(before),
        final_reads: committed(last),
    }
}

/// Returns the external reads of a transaction: values read before it wrote the key itself.
fn external_reads(steps: &CommittedTxn) -> BTreeMap<&str, &Value> {
    let mut reads = BTreeMap::new();
    let mut known = BTreeSet::new();
    for (f, key, value) in steps {
        if known.insert(key.as_str()) && f == "r" {
            reads.insert(key.as_str(), value);
        }
    }
    reads
}

fn writes(steps: &CommittedTxn) -> Vec<(&str, &Value)> {
    let changes = steps.iter().filter(|(f, ..)| f != "r");
    changes.map(|(_, key, value)| (key.as_str(), value)).collect()
}

/// Returns the anomalies that rule out any serial order of the transactions. Each rule is
/// independent and needs no ordering of the other transactions.
fn find_anomalies(committed: &[CommittedTxn]) -> BTreeSet<&'static str> {
    let mut found = BTreeSet::new();
    let mut replaced: BTreeSet<(&str, String)> = BTreeSet::new();
    let mut skews: BTreeMap<String, &str> = BTreeMap::new();
    let mut longest: BTreeMap<&str, &[Value]> = BTreeMap::new();
    // For each element, the writes that the same transaction made to other keys.
    let mut sibling_writes: BTreeMap<(&str, String), Vec<(&str, &Value)>> = BTreeMap::new();
    for steps in committed {
        let (reads, txn_writes) = (external_reads(steps), writes(steps));
        let written: BTreeSet<&str> = txn_writes.iter().map(|(key, _)| *key).collect();
        for key in written.iter().filter(|key| reads.contains_key(*key)) {
            if !replaced.insert((key, reads[key].to_string())) {
                found.insert("lost update");
            }
        }
        if let (2, [(key, _)]) = (reads.len(), &txn_writes[..])
            && reads.contains_key(key)
        {
            let other = skews.entry(format!("{reads:?}")).or_insert(key);
            if other != key {
                found.insert("write skew");
            }
        }
        let mut last: BTreeMap<&str, &Value> = BTreeMap::new();
        for (f, key, value) in steps {
            if f != "r" {
                last.remove(key.as_str());
            } else if last.insert(key, value).is_some_and(|before| before != value) {
                found.insert("non-repeatable read");
            }
        }
        for (key, list) in reads.iter().filter_map(|(key, read)| Some((*key, read.as_array()?))) {
            let other = longest.entry(key).or_default();
            if list.iter().zip(other.iter()).any(|(one, other)| one != other) {
                found.insert("incompatible order");
            }
            if list.len() > other.len() {
                *other = list;
            }
        }
        for (key, value) in &txn_writes {
            let others = txn_writes.iter().filter(|(other, _)| other != key).copied();
            sibling_writes.entry((key, value.to_string())).or_default().extend(others);
        }
    }
    for reads in committed.iter().map(external_reads) {
        for (key, list) in reads.iter().filter_map(|(key, read)| Some((*key, read.as_array()?))) {
            let newest = list.iter().rev().take(9);
            let others =
                newest.filter_map(|it| sibling_writes.get(&(key, it.to_string()))).flatten();
            let is_half_seen = |(other, value): &(&str, &Value)| {
                let seen = reads.get(other).filter(|seen| seen.is_array() || seen.is_null());
                seen.is_some_and(|seen| !seen.as_array().is_some_and(|it| it.contains(value)))
            };
            if others.into_iter().any(is_half_seen) {
                found.insert("fractured read");
            }
        }
    }
    found
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn transactions_of_the_raft_store_are_serial_under_faults() {
    for workload in ["list-append", "rw-register", "write-skew"] {
        let Some(squall) = cluster_or_skip() else { return };
        let recorded = record_transactions(
            &squall,
            "raft",
            &["--workload", workload, "--faults", "partition,kill"],
        );
        assert_eq!(
            (&recorded.header["workload"], &recorded.header["promises"]),
            (&workload.into(), &"strong-ser".into())
        );
        assert!(
            recorded.committed.len() > 200,
            "{workload}: {} committed",
            recorded.committed.len()
        );
        let all = [&recorded.committed[..], &recorded.final_reads].concat();
        assert_eq!(find_anomalies(&all), BTreeSet::new(), "{workload}");
        let written: BTreeSet<&str> =
            recorded.committed.iter().flat_map(writes).map(|(key, _)| key).collect();
        let read: BTreeSet<&str> =
            recorded.final_reads.iter().flat_map(external_reads).map(|(key, _)| key).collect();
        assert!(written.is_subset(&read), "{workload}: every key is read at the end");
    }
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn the_bank_and_long_fork_workloads_are_checked_without_a_flag() {
    for (workload, expected) in [
        ("bank", "the bank kept a constant total"),
        ("long-fork", "strictly serializable (strong-ser) holds"),
    ] {
        let Some(squall) = cluster_or_skip() else { return };
        let arguments =
            ["run", "raft", "--seed", "7", "--time", "6s", "--faults", "partition", "--workload"];
        let run = squall.run(&[&arguments[..], &[workload]].concat());
        assert_eq!(exit_code(&run), 0, "{}", run.text());
        assert!(run.stdout.contains(expected), "{}", run.text());
    }
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn each_planted_bug_of_transactions_shows_its_anomaly() {
    for (bug, workload, anomaly) in [
        ("R40", "rw-register", "lost update"),
        ("R41", "write-skew", "write skew"),
        ("R42", "list-append", "fractured read"),
        ("R43", "list-append", "non-repeatable read"),
    ] {
        let Some(squall) = cluster_or_skip() else { return };
        let recorded = record_transactions(
            &squall,
            "raft",
            &["--workload", workload, "--faults", "none", "--bug", bug],
        );
        let found = find_anomalies(&recorded.committed);
        assert!(found.contains(anomaly), "{bug}: {found:?} in {}", recorded.committed.len());
        // R41 allows write skew, but must still prevent lost updates.
        assert!(bug != "R41" || !found.contains("lost update"), "{found:?}");
    }
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_planted_fractured_read_of_raft_changes_the_total_of_the_bank() {
    let Some(squall) = cluster_or_skip() else { return };
    let bank = ["run", "raft", "--seed", "7", "--time", "6s", "--faults", "none", "--bug", "R42"];
    let bank = squall.run(&[&bank[..], &["--workload", "bank"]].concat());
    assert_eq!(exit_code(&bank), 1, "{}", bank.text());
}

#[test]
#[ignore = "nightly: needs etcd"]
fn list_append_on_etcd_shows_no_anomaly() {
    if !check_installed("etcd", "etcd-server") {
        return;
    }
    let Some(squall) = cluster_or_skip() else { return };
    let recorded =
        record_transactions(&squall, "etcd", &["--workload", "list-append", "--faults", "kill"]);
    assert!(recorded.committed.len() > 100, "{} committed", recorded.committed.len());
    assert_eq!(find_anomalies(&recorded.committed), BTreeSet::new());
}

#[test]
#[ignore = "nightly: needs PostgreSQL"]
fn postgres_runs_at_the_isolation_level_that_the_cluster_file_declares() {
    if !check_installed("psql", "postgresql") {
        return;
    }
    if !Path::new("/usr/lib/postgresql").is_dir() {
        return report_missing_package("postgresql");
    }
    // The weaker levels show their anomaly within seconds; `ser` must never show any.
    for (setting, level, workload, anomaly) in [
        ("isolation=serializable", "ser", "write-skew", None),
        ("isolation=repeatable-read", "si", "write-skew", Some("write skew")),
        ("isolation=read-committed", "pl-2", "rw-register", Some("lost update")),
    ] {
        let Some(squall) = cluster_or_skip() else { return };
        let written = squall.run(&["init", "postgres"]);
        assert_eq!(exit_code(&written), 0, "{}", written.text());
        let recorded = record_transactions(
            &squall,
            "postgres.toml",
            &["--workload", workload, "--faults", "none", "--set", setting],
        );
        assert_eq!(recorded.header["promises"], level);
        assert!(recorded.committed.len() > 100, "{level}: {} committed", recorded.committed.len());
        let found = find_anomalies(&recorded.committed);
        assert_eq!(found.first().copied(), anomaly, "{level}: {found:?}");
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_node_of_the_maelstrom_exercises_runs_as_it_is() {
    require_python();
    let Some(squall) = cluster_or_skip() else { return };
    let written = squall.run(&["init", "maelstrom"]);
    assert_eq!(exit_code(&written), 0, "{}", written.text());
    let arguments = ["run", "maelstrom.toml", "--workload", "list-append", "--seed", "7"];
    let run = squall.run(&[&arguments[..], &["--time", "6s", "--faults", "partition"]].concat());
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    assert!(run.stdout.contains("strictly serializable (strong-ser) holds"), "{}", run.text());
}

#[test]
fn a_transactional_workload_is_refused_for_a_store_without_transactions() {
    let Some(squall) = cluster_or_skip() else { return };
    let quorum = squall.run(&["run", "quorum", "--workload", "bank"]);
    assert_eq!(exit_code(&quorum), 254, "{}", quorum.text());
    assert!(quorum.stderr.contains("`quorum` does not support transactions"), "{}", quorum.text());
    let written = squall.run(&["init", "http"]);
    assert_eq!(exit_code(&written), 0, "{}", written.text());
    let http = squall.run(&["run", "http.toml", "--workload", "list-append"]);
    assert_eq!(exit_code(&http), 254, "{}", http.text());
    assert!(http.stderr.contains("set `client` to a client program"), "{}", http.text());
}
