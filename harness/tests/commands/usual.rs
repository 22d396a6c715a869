//! Tests the defaults of a run, which apply where the command line gives no option.

use std::fs;

use serde_json::Value;

use crate::common::{Squall, exit_code};

fn plan(squall: &Squall, words: &str) -> Value {
    let words: Vec<&str> = ["plan", "--seed=1"].into_iter().chain(words.split(' ')).collect();
    let said = squall.run(&words);
    assert_eq!(exit_code(&said), 0, "{words:?}: {}", said.text());
    serde_json::from_str(&said.stdout).expect("a plan is JSON")
}

fn write(squall: &Squall, more: &str) {
    let text = format!("port = 1\nrun = \"true\"\nclient = \"true\"\n{more}");
    fs::write(squall.folder().join("db.toml"), text).expect("a file");
}

#[test]
fn own_stores_do_all_they_can_unless_an_option_describes_one_workload() {
    let squall = Squall::new();
    for store in ["quorum", "raft"] {
        let usual = plan(&squall, store);
        let alone = plan(&squall, &format!("{store} --workload=register"));
        assert_eq!(usual["workload"]["mixed"][0], alone["workload"], "nothing is asked less often");
        assert_eq!(usual["schedule"], alone["schedule"]);
        let few = plan(&squall, &format!("{store} --clients=4"));
        assert_eq!(few["workload"]["register"]["clients"], 4);
    }
    write(&squall, "");
    assert!(plan(&squall, "db.toml")["workload"]["register"].is_object(), "it declares no more");
}

#[test]
fn a_cluster_file_says_its_usual_test_and_the_command_line_wins() {
    let squall = Squall::new();
    write(&squall, "[usual]\nnodes = 2\nworkload = \"set\"\nfaults = \"pause\"\n");
    let said = |plan: &Value| {
        let workload = plan["workload"].as_object().and_then(|it| it.keys().next().cloned());
        format!("{} {workload:?} {}", plan["system"]["cluster-file"]["nodes"], plan["requested"])
    };
    assert_eq!(said(&plan(&squall, "db.toml")), r#"2 Some("set") ["pause"]"#);
    let typed = plan(&squall, "db.toml --nodes=5 --workload=counter --faults=kill");
    assert_eq!(said(&typed), r#"5 Some("counter") ["kill"]"#);
    write(&squall, "[usual]\nworkload = \"sets\"\n");
    let wrong = squall.run(&["plan", "db.toml"]);
    assert_eq!(exit_code(&wrong), 254, "{}", wrong.text());
    assert!(wrong.stderr.contains("sets"), "{}", wrong.text());
}

#[test]
fn a_store_that_returns_slowly_has_more_time_after_the_last_heal() {
    let squall = Squall::new();
    let bound_ms = |more: &str| {
        write(&squall, more);
        plan(&squall, "db.toml")["timing"]["recovery_bound_ms"].as_u64()
    };
    assert_eq!((bound_ms(""), bound_ms("returns = \"4s\"")), (Some(20_000), Some(80_000)));
}

#[test]
fn feeds_that_a_table_declares_are_open_in_the_usual_run() {
    let squall = Squall::new();
    write(&squall, "[promises]\nregister = \"linearizable\"\nfeed = \"at-least-once per-key\"\n");
    assert_eq!(plan(&squall, "db.toml")["feeds"], 3);
    assert_eq!(plan(&squall, "db.toml --workload=mixed")["feeds"], 3);
    assert!(plan(&squall, "db.toml --workload=register")["feeds"].is_null());
    write(&squall, "[promises]\nfeed = \"sometimes\"\n");
    let wrong = squall.run(&["plan", "db.toml"]);
    assert!(
        wrong.stderr.contains("`promises.feed` has the invalid value `sometimes`"),
        "{}",
        wrong.text()
    );
}
