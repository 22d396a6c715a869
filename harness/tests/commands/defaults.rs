//! Tests the defaults of a run, which apply where the command line gives no option.

use std::fs;

use serde_json::Value;

use crate::common::{Squall, exit_code};

fn plan(squall: &Squall, args: &str) -> Value {
    let args: Vec<&str> = ["plan", "--seed=1"].into_iter().chain(args.split(' ')).collect();
    let output = squall.run(&args);
    assert_eq!(exit_code(&output), 0, "{args:?}: {}", output.text());
    serde_json::from_str(&output.stdout).expect("a plan is JSON")
}

fn write_cluster_file(squall: &Squall, extra_toml: &str) {
    let text = format!("port = 1\nrun = \"true\"\nclient = \"true\"\n{extra_toml}");
    fs::write(squall.dir().join("db.toml"), text).expect("a file");
}

#[test]
fn built_in_stores_run_a_mixed_workload_unless_an_option_selects_one() {
    let squall = Squall::new();
    for store in ["quorum", "raft"] {
        let default_plan = plan(&squall, store);
        let alone = plan(&squall, &format!("{store} --workload=register"));
        assert_eq!(
            default_plan["workload"]["mixed"][0], alone["workload"],
            "nothing is asked less often"
        );
        assert_eq!(default_plan["schedule"], alone["schedule"]);
        let few = plan(&squall, &format!("{store} --clients=4"));
        assert_eq!(few["workload"]["register"]["clients"], 4);
    }
    write_cluster_file(&squall, "");
    assert!(plan(&squall, "db.toml")["workload"]["register"].is_object(), "it declares no more");
}

#[test]
fn a_cluster_file_sets_defaults_that_the_command_line_overrides() {
    let squall = Squall::new();
    write_cluster_file(&squall, "[usual]\nnodes = 2\nworkload = \"set\"\nfaults = \"pause\"\n");
    let summarize = |plan: &Value| {
        let workload = plan["workload"].as_object().and_then(|it| it.keys().next().cloned());
        format!("{} {workload:?} {}", plan["system"]["cluster-file"]["nodes"], plan["requested"])
    };
    assert_eq!(summarize(&plan(&squall, "db.toml")), r#"2 Some("set") ["pause"]"#);
    let typed = plan(&squall, "db.toml --nodes=5 --workload=counter --faults=kill");
    assert_eq!(summarize(&typed), r#"5 Some("counter") ["kill"]"#);
    write_cluster_file(&squall, "[usual]\nworkload = \"sets\"\n");
    let wrong = squall.run(&["plan", "db.toml"]);
    assert_eq!(exit_code(&wrong), 254, "{}", wrong.text());
    assert!(wrong.stderr.contains("sets"), "{}", wrong.text());
}

#[test]
fn a_store_that_recovers_slowly_has_more_time_after_the_last_heal() {
    let squall = Squall::new();
    let bound_ms = |extra_toml: &str| {
        write_cluster_file(&squall, extra_toml);
        plan(&squall, "db.toml")["timing"]["recovery_bound_ms"].as_u64()
    };
    assert_eq!((bound_ms(""), bound_ms("returns = \"4s\"")), (Some(20_000), Some(80_000)));
}

#[test]
fn feeds_that_a_cluster_file_declares_are_opened_by_default() {
    let squall = Squall::new();
    write_cluster_file(
        &squall,
        "[promises]\nregister = \"linearizable\"\nfeed = \"at-least-once per-key\"\n",
    );
    assert_eq!(plan(&squall, "db.toml")["feeds"], 3);
    assert_eq!(plan(&squall, "db.toml --workload=mixed")["feeds"], 3);
    assert!(plan(&squall, "db.toml --workload=register")["feeds"].is_null());
    write_cluster_file(&squall, "[promises]\nfeed = \"sometimes\"\n");
    let wrong = squall.run(&["plan", "db.toml"]);
    assert!(
        wrong.stderr.contains("`promises.feed` has the invalid value `sometimes`"),
        "{}",
        wrong.text()
    );
}
