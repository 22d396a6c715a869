//! Tests that input far beyond a limit of docs/limits.md is a usage error that names the limit.

use std::fs;

use crate::common::{Squall, exit_code};

fn assert_refused(squall: &Squall, command: &str, message: &str) {
    let output = squall.run(&Vec::from_iter(command.split(' ')));
    assert_eq!(exit_code(&output), 254, "{command}: {}", output.text());
    assert!(output.stderr.contains(message), "{command}: {}", output.text());
}

/// Repeats `pattern`, with a different number for `@` each time.
fn numbered(pattern: &str, count: u32) -> String {
    (1..=count).map(|number| pattern.replace('@', &number.to_string())).collect()
}

fn cluster_file(tables: &str) -> String {
    format!("client = 'x'\nport = 1\nrun = 'x $PEERS'\n{tables}")
}

fn json_plan(field: &str) -> String {
    r#"{"squall_plan": 1, "seed": 1, "system": {"raft": {}}, @}"#.replace('@', field)
}

#[test]
fn huge_options_are_refused() {
    let squall = Squall::new();
    for (command, message) in [
        ("plan raft --nodes @", "between 1 and 100"),
        ("plan raft --spares @", "0..=16"),
        ("plan raft --clients @", "from 3 to 1000"),
        ("plan raft --keys-at-once @", "from 1 to 1000"),
        ("plan raft --lasting-keys @", "the maximum is 100"),
        ("plan raft --feeds @", "0..=100"),
        ("plan raft --ops-per-key @", "from 1 to 1000000000"),
        ("plan raft --rate @", "at most 1000000000"),
        ("plan --time 999999h", "between 1ms and 24h"),
        ("plan --time 24h --faults kill --fault-every 1ms --fault-for 1ms", "100000 faults"),
        ("plan --topology @x@", "at most 32"),
        ("plan --topology 2x@", "1 to 100"),
        ("plan --topology 3x2 --spines @", "from 1 to 8"),
        ("compare --n @", "1..=100"),
        ("compare --r 4..@ --w 1..@", "skipped R above 3"),
    ] {
        assert_refused(&squall, &command.replace('@', "4000000000"), message);
    }
    if std::thread::available_parallelism().is_ok_and(|cpus| cpus.get() <= 8) {
        assert_refused(&squall, "compare --n 100 --r 1 --w 1..2", "100 nodes are too many");
    }
}

#[test]
fn files_beyond_a_limit_are_refused() {
    let squall = Squall::new();
    let roles = numbered("[role.r@]\nclients = true\n", 20_000);
    let services = numbered("[service.s@]\nrole = 'r'\n", 2_000) + "[role.r]";
    let settings = numbered("settings.s@ = [1, 2]\n", 70);
    let racks = numbered("[[topology.racks]]\nname = 'r@'\nnodes = ['n@']\n", 2_000);
    let gate = "squall_gate = 1\n[[check]]\nname = 'a'\nrun = 'raft'\nruns = 4000000000";
    let mixed = r#""workload": {"mixed": [{"set": {}}, {"set": {"clients": 4294967295}}]}"#;
    let items = format!(r#""requested": [{}0]"#, "0,".repeat(5_000_000));
    for (command, name, text, message) in [
        ("plan", "roles.toml", cluster_file(&roles), "at most 100 nodes"),
        ("plan", "services.toml", cluster_file(&services), "between 1 and 100"),
        ("plan", "slow.toml", cluster_file("returns = '20h'"), "10 minutes"),
        ("plan", "long.toml", "#".repeat(2 << 20), "longer than 1048576 bytes"),
        ("compare", "settings.toml", cluster_file(&settings), "more than 256 combinations"),
        ("plan --topology", "racks.toml", racks, "at most 32"),
        ("gate --dry-run", "gate.toml", gate.to_owned(), "the maximum is 1000000"),
        ("run --plan", "mixed.json", json_plan(mixed), "from 3 to 1000"),
        ("replay", "items.json", json_plan(&items), "more than 5000000 fields"),
    ] {
        fs::write(squall.dir().join(name), text).unwrap();
        assert_refused(&squall, &format!("{command} {name}"), message);
    }
}

#[test]
fn replay_names_the_mistyped_field_of_a_plan() {
    let squall = Squall::new();
    let plan = squall.run(&["plan", "raft", "--seed", "1"]).stdout;
    for (field, typo) in [("at_ms", "at_m"), ("squall_plan", "squal_plan")] {
        fs::write(squall.dir().join("typo.json"), plan.replacen(field, typo, 1)).unwrap();
        assert_refused(&squall, "replay typo.json", &format!("unknown field `{typo}`"));
    }
}
