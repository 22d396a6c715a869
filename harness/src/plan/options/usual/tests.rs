//! Tests of `[usual]`, `[settings]` and `--set`, from the text of a cluster file to the plan.

use super::*;
use crate::plan::RunPlan;
use crate::plan::options::plan::{plan_from_args, with_cluster_file};
use crate::stores::cluster_file::setting_table::format_settings;

/// Writes a cluster file in which `tables` begin on line 4.
fn write_file(tables: &str) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db.toml");
    std::fs::write(&path, format!("port = 1\nrun = 'x $PEERS'\nclient = 'x'\n{tables}")).unwrap();
    (dir, path.display().to_string())
}

fn plan(tables: &str, options: &str) -> Result<RunPlan, String> {
    let (_dir, path) = write_file(tables);
    let args = [&path, "--seed=1"].into_iter().chain(options.split_whitespace());
    plan_from_args(&args.map(String::from).collect::<Vec<_>>()).map_err(|it| format!("{it:#}"))
}

fn cluster(plan: &RunPlan) -> &ClusterFile {
    let Some(file) = plan.system.file() else { panic!("not a cluster file") };
    &file.cluster
}

#[test]
fn a_field_gives_the_same_plan_as_its_option() {
    for (fields, options) in [
        ("clients = 4\nreads = 10\nretry = 'blind'", "--clients 4 --reads 10 --retry blind"),
        ("pcap = true\nlb = false", "--pcap"),
        ("fault_for = '1s..2s'", "--fault-for 1s..2s"),
        ("overlap = ['kill+pause', 'kill+partition']", "--overlap kill+pause,kill+partition"),
        ("latency = { racks = '1ms' }\ntopology = '3x1'", "--topology 3x1 --latency racks=1ms"),
    ] {
        let from_file = plan(&format!("[usual]\n{fields}"), "").unwrap();
        assert_eq!(RunPlan::from_toml(&from_file.to_toml()).as_ref(), Ok(&from_file));
        let typed = RunPlan { system: from_file.system.clone(), ..plan("", options).unwrap() };
        assert_eq!(from_file, typed, "{fields}");
    }
}

#[test]
fn the_command_line_wins_over_fields_that_it_sets_or_contradicts() {
    for (fields, options) in [
        ("clients = 4\nseed = 9", "--clients 10"),
        ("overlap = 'kill+pause'", "--faults none"),
        ("fault_every = '3s'", "--faults none"),
        ("fault_for = '1s'", "--faults episodes"),
        ("topology = '3x1'\nspines = 1", "--nodes 5"),
        ("cas = 50\nretry = 'blind'", "--workload list-append"),
    ] {
        let both = plan(&format!("[usual]\n{fields}"), options).unwrap();
        let typed = RunPlan { system: both.system.clone(), ..plan("", options).unwrap() };
        assert_eq!(both, typed, "{fields}");
    }
    plan("[usual]\ntopology = '3x1'", "--spines 1").expect("the file has the required option");
}

#[test]
fn errors_name_the_line_and_the_fix() {
    for (tables, expected) in [
        ("[usual]\nlive = true", "pass `--live` on the command line"),
        ("[usual]\nout = 'x'", "pass `--out` on the command line"),
        ("[usual]\nplan = 'x'", "pass `--plan` on the command line"),
        ("[usual]\nsupervised = true", "unknown field"),
        ("[usual]\nrat = 1", "did you mean `rate`?"),
        ("[usual]\nops-per-key = 1", "did you mean `ops_per_key`?"),
        ("[usual]\nready = 'x'", "move it above the first table"),
        ("[usual]\nretry = 'often'", "none, blind, idempotent"),
        ("[usual]\npcap = 'yes'", "`true` or `false`"),
        ("[usual]\nspines = 2", "--topology"),
        ("[usual]\nclients = 0", "from 3 to 1000"),
        ("[usual]\nworkload = 'sett'", "did you mean `set`?"),
        ("[usual]\nr = 2", "does not apply to a cluster file"),
        ("[usual]\nset = { a = 1 }", "no setting `a`"),
        ("\nops_per_key = 2", "belongs in the table `[usual]`"),
        ("[settings]\nPATH = [1]", "rename it"),
        ("[settings]\nPEERS_A = [1]", "rename it"),
        ("[settings]\na-b = [1]", "letters, digits and `_`"),
        ("[settings]\na = []", "needs a list"),
        ("[settings]\na = [1, '1']", "listed twice"),
        ("[settings]\na = [0.5]", "put it in quotes"),
        ("[settings]\na = [\"x\\r\\ny\"]", "line break"),
        ("[settings]\na = [{ value = 1, promise = 'si' }]", "did you mean `promises`?"),
        ("[settings]\na = [{ value = 1, promises = 'durabel' }]", "did you mean `durable`?"),
    ] {
        let error = plan(tables, "").unwrap_err();
        assert!(error.contains("line 5") && error.contains(expected), "{tables}: {error}");
    }
}

#[test]
fn a_plan_records_every_setting_and_keeps_it_with_a_changed_file() {
    let tables = "[settings]\na = [1, 2]\nb = [true, false]\nc = ['', 'x=y,z']\n\
                  [usual]\nset = { a = 2, b = false }";
    let settings = |plan: &RunPlan| format_settings(&cluster(plan).current_settings());
    assert_eq!(settings(&plan(tables, "").unwrap()), "a=2 b=false c=\"\"");
    let chosen = plan(tables, "--set a=1 --set c=x=y,z").unwrap();
    let chosen = RunPlan::from_json(&chosen.to_json()).unwrap();
    assert_eq!(settings(&chosen), "a=1 b=false c=x=y,z");
    let reread = |tables| with_cluster_file(chosen.clone(), write_file(tables).1.as_ref());
    assert_eq!(settings(&reread("[settings]\na = [2, 1]\nd = [7]").unwrap()), "a=1 d=7");
    assert!(reread("[settings]\na = [2]").is_err());
    assert!(plan(tables, "--set a=3").unwrap_err().contains("choose one of `1`, `2`"));
    assert!(plan(tables, "--set a=1 --set a=2").unwrap_err().contains("two values"));
}

#[test]
fn a_combination_is_held_to_its_weakest_value() {
    for (one, other, workload, expected) in [
        ("'linearizable'", "'durable'", "set", "durable"),
        ("'linearizable'", "'durable'", "register", "durable"),
        ("'nothing'", "'durable'", "set", "nothing"),
        ("{ register = 'nothing' }", "'durable'", "set", "durable"),
        ("'in-order'", "'at-least-once'", "queue", "at-least-once"),
        ("'ser'", "'strong-si'", "list-append", "si"),
        ("'ser'", "'linearizable'", "list-append", "ser"),
        ("'per-key'", "'coalesced'", "feed", "coalesced per-key"),
    ] {
        for (a, b) in [(one, other), (other, one)] {
            let value = |promises| format!("[{{ value = 1, promises = {promises} }}]");
            let plan = plan(&format!("[settings]\na = {}\nb = {}", value(a), value(b)), "");
            assert_eq!(cluster(&plan.unwrap()).guarantee_word(workload), expected, "{a}, {b}");
        }
    }
}

#[test]
fn roles_are_resized_by_name() {
    let roles = "[role.a]\nclients = true\n[role.b]\ncount = 2\n[usual]\n";
    let size =
        |usual, options| plan(&format!("{roles}{usual}"), options).map(|it| it.system.nodes());
    assert_eq!(size("", "--nodes a=3,b=4"), Ok(7));
    assert_eq!(size("nodes = { a = 3, b = 4 }", "--nodes b=1"), Ok(4));
    for (usual, options, expected) in [
        ("", "--nodes 5", "`--nodes a=5`"),
        ("nodes = 5", "", "line 9"),
        ("nodes = 'c=1'", "", "unknown role `c`"),
        ("", "--nodes a=1 --nodes a=2", "twice"),
        ("", "--topology 3x2", "the roles have"),
    ] {
        let error = size(usual, options).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let resized = plan(roles, "--nodes a=4").unwrap();
    let reread = with_cluster_file(resized.clone(), write_file(roles).1.as_ref()).unwrap();
    assert_eq!((cluster(&reread), reread.system.nodes()), (cluster(&resized), 6));
}

#[test]
fn the_schema_lists_the_options_that_a_file_may_set() {
    let fields = &cluster_file_schema()["$defs"]["Usual"]["properties"];
    assert_eq!(fields["clients"]["type"], "integer");
    assert!(["nodes", "set", "topology", "runs"].iter().all(|it| fields.get(it).is_some()));
    assert!(["live", "out", "plan", "r", "no_hints"].iter().all(|it| fields.get(it).is_none()));
}
