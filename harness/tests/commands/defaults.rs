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

/// Returns the percentages of compare-and-sets and deletes in each register workload of a plan.
fn register_mixes(plan: &Value) -> Vec<(u64, u64)> {
    let single = std::slice::from_ref(&plan["workload"]);
    let parts = plan["workload"]["mixed"].as_array().map_or(single, Vec::as_slice);
    let percent = |options: &Value, name: &str| options[name].as_u64().unwrap_or(0);
    let registers = parts.iter().filter_map(|part| part.get("register"));
    registers.map(|it| (percent(it, "cas_percent"), percent(it, "deletes_percent"))).collect()
}

#[test]
fn declared_operations_are_used_unless_an_option_selects_the_operations() {
    let squall = Squall::new();
    let mixes = |args: &str| register_mixes(&plan(&squall, args));
    let all = [(0, 0), (80, 0), (0, 35)];
    for table in [
        "",
        "[usual]\nworkload = 'register'",
        "[promises]\nregister = 'linearizable'\nset = 'linearizable'",
    ] {
        write_cluster_file(&squall, &format!("operations = ['cas', 'delete']\n{table}"));
        assert_eq!(mixes("db.toml"), all, "{table}");
        assert_eq!(mixes("db.toml --clients=20 --rate=2000"), all, "{table}");
        assert_eq!(mixes("db.toml --workload=register"), [(0, 0)], "{table}");
        assert_eq!(mixes("db.toml --cas=0"), [(0, 0)], "{table}");
        assert_eq!(mixes("db.toml --deletes=5"), [(0, 5)], "{table}");
    }
    assert_eq!(mixes("etcd --clients=5"), all);
    assert_eq!(mixes("etcd --workload=mixed"), all);
    assert_eq!(mixes("etcd --deletes=5"), [(0, 5)]);
    write_cluster_file(&squall, "operations = ['delete']");
    assert_eq!(mixes("db.toml"), [(0, 0), (0, 35)]);
    write_cluster_file(&squall, "");
    assert_eq!(mixes("db.toml --workload=mixed"), [(0, 0)]);
    let running = "nodes = ['127.0.0.1:1']\nclient = 'true'\noperations = ['cas', 'delete']";
    fs::write(squall.dir().join("db.toml"), running).expect("a file");
    assert_eq!(mixes("db.toml"), [(35, 20)]);
}

#[test]
fn a_cluster_file_sets_the_default_disk_rules() {
    let squall = Squall::new();
    write_cluster_file(&squall, "disk_rules = 'posix-strict'");
    assert_eq!(plan(&squall, "db.toml")["disk_rules"], "posix-strict");
    assert_eq!(plan(&squall, "db.toml --disk-rules=ext4-ordered")["disk_rules"], "ext4-ordered");
}

#[test]
fn a_default_of_one_node_is_announced() {
    let squall = Squall::new();
    for (fields, n_nodes, is_announced) in [
        ("protocol = 'redis'\nrun = 'redis-server'", 1, true),
        ("protocol = 'redis'\nrun = 'redis-server'\nusual.nodes = 1", 1, false),
        ("protocol = 'redis'\nrun = 'launcher'", 3, false),
        ("protocol = 'postgres'\nrun = 'launcher'", 1, true),
        ("protocol = 'postgres'\nrun = 'launcher'\npromises = 'ser'", 3, false),
    ] {
        std::fs::write(squall.dir().join("db.toml"), format!("port = 1\n{fields}")).unwrap();
        let output = squall.run(&["plan", "db.toml", "--seed=1", "--faults=none"]);
        let plan: serde_json::Value = serde_json::from_str(&output.stdout).unwrap();
        assert_eq!(plan["system"]["cluster-file"]["nodes"], n_nodes, "{fields}");
        assert_eq!(output.stderr.contains("one node: "), is_announced, "{}", output.stderr);
    }
}
