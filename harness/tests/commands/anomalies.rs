//! Checks histories that Squall recorded from real databases: anomalies, and control runs with a
//! setting that prevents them. Each history holds the operations of one key.

use std::fs;

use crate::common::{Squall, exit_code};

macro_rules! recorded {
    ($name:literal) => {
        include_str!(concat!("../data/anomalies/", $name, ".jsonl"))
    };
}

#[test]
fn anomalies_of_real_databases_are_found_and_their_controls_are_valid() {
    let squall = Squall::new();
    let judge = |model: &str, history: &str, code: i32, words: &str| {
        let path = squall.folder().join("history.jsonl");
        fs::write(&path, history).expect("the history can be saved");
        let said = squall.run(&["check", "history.jsonl", "--model", model]);
        assert_eq!(exit_code(&said), code, "{model}: {}", said.text());
        assert!(said.stdout.contains(words), "{model} should say `{words}`: {}", said.text());
    };
    let lost = "had finished adding that element";
    judge("tolerant-set", recorded!("redis-failover"), 1, lost);
    judge("tolerant-set", recorded!("postgres-failover"), 1, lost);
    judge("tolerant-set", recorded!("postgres-synchronous"), 0, "VALID");
    judge("lock", recorded!("redis-lock"), 1, "was held by two clients at once");
    judge("register", recorded!("zookeeper-no-sync"), 1, "still returned");
    judge("register", recorded!("zookeeper-sync"), 0, "VALID");
    judge("register", recorded!("etcd-serializable"), 1, "still returned");
    judge("register", recorded!("etcd-linearizable"), 0, "VALID");
    judge("register", recorded!("etcd-compacted-feed"), 1, "lost the delete of `k7`");
    judge("register", recorded!("etcd-early-progress"), 1, "after its bookmark at revision");
}
