//! Tests transactional workloads on real clusters. The histories of correct stores must be
//! serialisable, and each planted transaction bug must produce the anomaly it is named after.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::common::{
    Squall, exit_code, finish, installed, missing, require_python, sandbox_or_skip,
};

/// The micro-operations of a committed transaction, each as `[f, key, value]`.
type Steps = Vec<(String, String, Value)>;

/// The history header and the committed transactions of a finished run.
struct Left {
    header: Value,
    committed: Vec<Steps>,
    /// Transactions of the final phase, which read every key.
    last: Vec<Steps>,
}

/// Runs a cluster until its history is complete, without waiting for the checker's verdict.
fn record(squall: &Squall, system: &str, more: &[&str]) -> Left {
    let usual = ["run", system, "--seed", "7", "--time", "6s", "--rate", "400"];
    let mut run = squall.spawn(&[&usual[..], more].concat());
    let path = squall.folder().join("results/latest/history.jsonl");
    let text = || fs::read_to_string(&path).unwrap_or_default();
    squall.wait_for("the storm", || text().contains(r#"{"name":"storm"}"#));
    squall.wait_for("the end", || text().contains(r#""f":"end""#));
    let _ = run.kill();
    let run = finish(run);
    let text = text();
    assert!(text.contains(r#""reason":"complete""#), "{}", run.text());
    let (before, last) = text.split_once(r#"{"name":"final"}"#).expect("a complete run has an end");
    let header = before.lines().next().expect("a history has a header");
    let committed = |part: &str| {
        let lines = part.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let committed = lines.filter(|line| line["type"] == "ok" && line["f"] == "txn");
        let steps = |line: Value| serde_json::from_value(line["value"].clone());
        committed.map(|line| steps(line).expect("a list of steps")).collect::<Vec<Steps>>()
    };
    Left {
        header: serde_json::from_str(header).expect("a header is JSON"),
        committed: committed(before),
        last: committed(last),
    }
}

/// Returns the external reads of a transaction: values read before it wrote the key itself.
fn first_reads(steps: &Steps) -> BTreeMap<&str, &Value> {
    let mut reads = BTreeMap::new();
    let mut known = BTreeSet::new();
    for (f, key, value) in steps {
        if known.insert(key.as_str()) && f == "r" {
            reads.insert(key.as_str(), value);
        }
    }
    reads
}

fn changes(steps: &Steps) -> Vec<(&str, &Value)> {
    let changes = steps.iter().filter(|(f, ..)| f != "r");
    changes.map(|(_, key, value)| (key.as_str(), value)).collect()
}

/// Returns the anomalies that rule out any serial order of the transactions. Each rule is
/// independent and needs no ordering of the other transactions.
fn anomalies(committed: &[Steps]) -> BTreeSet<&'static str> {
    let mut found = BTreeSet::new();
    let mut replaced: BTreeSet<(&str, String)> = BTreeSet::new();
    let mut skews: BTreeMap<String, &str> = BTreeMap::new();
    let mut longest: BTreeMap<&str, &[Value]> = BTreeMap::new();
    // For each element, the writes that the same transaction made to other keys.
    let mut beside: BTreeMap<(&str, String), Vec<(&str, &Value)>> = BTreeMap::new();
    for steps in committed {
        let (reads, changes) = (first_reads(steps), changes(steps));
        let written: BTreeSet<&str> = changes.iter().map(|(key, _)| *key).collect();
        for key in written.iter().filter(|key| reads.contains_key(*key)) {
            if !replaced.insert((key, reads[key].to_string())) {
                found.insert("lost update");
            }
        }
        if let (2, [(key, _)]) = (reads.len(), &changes[..])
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
        for (key, value) in &changes {
            let others = changes.iter().filter(|(other, _)| other != key).copied();
            beside.entry((key, value.to_string())).or_default().extend(others);
        }
    }
    for reads in committed.iter().map(first_reads) {
        for (key, list) in reads.iter().filter_map(|(key, read)| Some((*key, read.as_array()?))) {
            let newest = list.iter().rev().take(9);
            let others = newest.filter_map(|it| beside.get(&(key, it.to_string()))).flatten();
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
#[ignore = "slow: runs a real cluster"]
fn transactions_of_the_raft_store_are_serial_under_faults() {
    for workload in ["list-append", "rw-register", "write-skew"] {
        let Some(squall) = sandbox_or_skip() else { return };
        let left = record(&squall, "raft", &["--workload", workload, "--faults", "partition,kill"]);
        assert_eq!(
            (&left.header["workload"], &left.header["promises"]),
            (&workload.into(), &"strong-ser".into())
        );
        assert!(left.committed.len() > 200, "{workload}: {} committed", left.committed.len());
        let all = [&left.committed[..], &left.last].concat();
        assert_eq!(anomalies(&all), BTreeSet::new(), "{workload}");
        let written: BTreeSet<&str> =
            left.committed.iter().flat_map(changes).map(|(key, _)| key).collect();
        let read: BTreeSet<&str> =
            left.last.iter().flat_map(first_reads).map(|(key, _)| key).collect();
        assert!(written.is_subset(&read), "{workload}: every key is read at the end");
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn money_and_the_order_of_writes_are_judged_without_a_flag() {
    for (workload, kept) in [
        ("bank", "the bank kept a constant total"),
        ("long-fork", "strictly serializable (strong-ser) holds"),
    ] {
        let Some(squall) = sandbox_or_skip() else { return };
        let arguments =
            ["run", "raft", "--seed", "7", "--time", "6s", "--faults", "partition", "--workload"];
        let run = squall.run(&[&arguments[..], &[workload]].concat());
        assert_ne!(exit_code(&run), 1, "{}", run.text());
        assert!(run.stdout.contains(kept), "{}", run.text());
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn each_planted_bug_of_transactions_shows_its_anomaly() {
    for (bug, workload, anomaly) in [
        ("R40", "rw-register", "lost update"),
        ("R41", "write-skew", "write skew"),
        ("R42", "list-append", "fractured read"),
        ("R43", "list-append", "non-repeatable read"),
    ] {
        let Some(squall) = sandbox_or_skip() else { return };
        let left =
            record(&squall, "raft", &["--workload", workload, "--faults", "none", "--bug", bug]);
        let found = anomalies(&left.committed);
        assert!(found.contains(anomaly), "{bug}: {found:?} in {}", left.committed.len());
        // R41 allows write skew, but must still prevent lost updates.
        assert!(bug != "R41" || !found.contains("lost update"), "{found:?}");
    }
}

#[test]
fn a_planted_fractured_read_of_raft_changes_the_total_of_the_bank() {
    let Some(squall) = sandbox_or_skip() else { return };
    let bank = ["run", "raft", "--seed", "7", "--time", "6s", "--faults", "none", "--bug", "R42"];
    let bank = squall.run(&[&bank[..], &["--workload", "bank"]].concat());
    assert_eq!(exit_code(&bank), 1, "{}", bank.text());
}

#[test]
#[ignore = "nightly: needs etcd"]
fn etcd_does_what_its_comparisons_allow() {
    if !installed("etcd", "etcd-server") {
        return;
    }
    let Some(squall) = sandbox_or_skip() else { return };
    let left = record(&squall, "etcd", &["--workload", "list-append", "--faults", "kill"]);
    assert!(left.committed.len() > 100, "{} committed", left.committed.len());
    assert_eq!(anomalies(&left.committed), BTreeSet::new());
}

#[test]
#[ignore = "nightly: needs PostgreSQL"]
fn postgres_runs_its_transactions_at_the_level_that_the_file_promises() {
    if !installed("psql", "postgresql") {
        return;
    }
    if !Path::new("/usr/lib/postgresql").is_dir() {
        return missing("postgresql");
    }
    // The weaker levels show their anomaly within seconds; `ser` must never show any.
    for (promise, workload, anomaly) in [
        ("ser", "write-skew", None),
        ("si", "write-skew", Some("write skew")),
        ("pl-2", "rw-register", Some("lost update")),
    ] {
        let Some(squall) = sandbox_or_skip() else { return };
        let written = squall.run(&["init", "postgres"]);
        assert_eq!(exit_code(&written), 0, "{}", written.text());
        let file = squall.folder().join("postgres.toml");
        let text = fs::read_to_string(&file).expect("a cluster file");
        let promised = text.replace("promises = \"ser\"", &format!("promises = \"{promise}\""));
        fs::write(&file, promised).expect("a cluster file");
        let left = record(&squall, "postgres.toml", &["--workload", workload, "--faults", "none"]);
        assert_eq!(left.header["promises"], promise);
        assert!(left.committed.len() > 100, "{promise}: {} committed", left.committed.len());
        let found = anomalies(&left.committed);
        assert_eq!(found.first().copied(), anomaly, "{promise}: {found:?}");
    }
}

#[test]
fn a_node_of_the_maelstrom_exercises_runs_as_it_is() {
    require_python();
    let Some(squall) = sandbox_or_skip() else { return };
    let written = squall.run(&["init", "maelstrom"]);
    assert_eq!(exit_code(&written), 0, "{}", written.text());
    let arguments = ["run", "maelstrom.toml", "--workload", "list-append", "--seed", "7"];
    let run = squall.run(&[&arguments[..], &["--time", "6s", "--faults", "partition"]].concat());
    assert_ne!(exit_code(&run), 1, "{}", run.text());
    assert!(run.stdout.contains("strictly serializable (strong-ser) holds"), "{}", run.text());
}

#[test]
fn a_store_without_transactions_says_so_in_one_sentence() {
    let Some(squall) = sandbox_or_skip() else { return };
    let quorum = squall.run(&["run", "quorum", "--workload", "bank"]);
    assert_eq!(exit_code(&quorum), 254, "{}", quorum.text());
    assert!(quorum.stderr.contains("`quorum` does not support transactions"), "{}", quorum.text());
    let written = squall.run(&["init", "http"]);
    assert_eq!(exit_code(&written), 0, "{}", written.text());
    let http = squall.run(&["run", "http.toml", "--workload", "list-append"]);
    assert_eq!(exit_code(&http), 254, "{}", http.text());
    assert!(http.stderr.contains("set `client` to a client program"), "{}", http.text());
}
