//! Tests the loading of realistic plans and topologies: files as editors save them, and
//! 24-hour schedules.

use std::fs;

use crate::common::{CapturedOutput, Squall, exit_code};
use serde_json::{Value, json};

/// A minimal hand-written plan.
const MINIMAL_PLAN: &str = r#"squall_plan = 1
seed = 7

[system.raft]

[[schedule]]
id = 0
at_ms = 4000
for_ms = 1000
fault = { kill = { target = "majority" } }
"#;

/// Loads a plan without running it, by passing an output directory that cannot be created. Returns
/// stderr as the error if the plan itself is rejected.
pub(super) fn load_plan(squall: &Squall, name: &str, bytes: &[u8]) -> Result<(), String> {
    fs::write(squall.dir().join(name), bytes).expect("the plan can be saved");
    let output = squall.run(&["run", "--plan", name, "--out", "/dev/null/none"]);
    assert_eq!(exit_code(&output), 254, "{}", output.text());
    match output.stderr.contains(&format!("error: {name}: ")) {
        true => Err(output.stderr),
        false => Ok(()),
    }
}

pub(super) fn plan_with_topology(squall: &Squall, name: &str, bytes: &[u8]) -> CapturedOutput {
    fs::write(squall.dir().join(name), bytes).expect("the topology can be saved");
    squall.run(&["plan", "--seed", "7", "--topology", name])
}

fn minimal_plan_json() -> Value {
    toml::from_str(MINIMAL_PLAN).expect("TOML")
}

fn encode_utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn a_latency_that_no_link_has_gets_a_note() {
    let racks = "[topology]\nlatency_us = { zones = 2000, regions = 40000 }\nracks = [\
        { name = 'a', zone = 'x', nodes = ['n1', 'n2'] }, { name = 'b', zone = 'y', nodes = ['n3'] }]";
    let output = plan_with_topology(&Squall::new(), "racks.toml", racks.as_bytes());
    let note = "40000 between regions, but this topology does not have two regions";
    assert!(exit_code(&output) == 0 && output.stderr.contains(note), "{}", output.text());
}

#[test]
fn a_plan_is_read_as_editors_save_it() {
    let squall = Squall::new();
    let mut plan = minimal_plan_json();
    plan["$schema"] = "./plan.schema.json".into();
    let json = format!("{plan:#}\n");
    let toml = format!("\"$schema\" = \"./plan.schema.json\"\n{MINIMAL_PLAN}");
    for (name, text) in [("plan.json", &json), ("plan.toml", &toml)] {
        let with_bom = format!("\u{feff}{text}");
        let with_crlf = with_bom.replace('\n', "\r\n");
        for saved in [text, &with_bom, &with_crlf] {
            assert_eq!(load_plan(&squall, name, saved.as_bytes()), Ok(()), "{saved:?}");
        }
        assert_eq!(load_plan(&squall, name, &encode_utf16(text)), Ok(()));
        let error = load_plan(&squall, name, &encode_utf16(text)[2..]).expect_err("no mark");
        assert!(
            error.contains("UTF-16 without a byte order mark; save the file as UTF-8"),
            "{error}"
        );
    }
}

#[test]
fn a_topology_is_read_as_editors_save_it() {
    let squall = Squall::new();
    let headed = json!({"$schema": "./plan.schema.json", "topology": {"shape": "3x2"}});
    let plain = json!({"$schema": "./plan.schema.json", "shape": "3x2"});
    let toml = |table: &Value| toml::to_string(table).expect("TOML");
    for (name, text) in [
        ("racks.json", headed.to_string()),
        ("racks.json", format!("{plain:#}\n")),
        ("racks.toml", toml(&headed)),
        ("racks.toml", toml(&plain)),
    ] {
        let marked = format!("\u{feff}{text}").replace('\n', "\r\n");
        for saved in [text.clone().into_bytes(), marked.into_bytes(), encode_utf16(&text)] {
            let output = plan_with_topology(&squall, name, &saved);
            assert_eq!(exit_code(&output), 0, "{saved:?}: {}", output.text());
            let plan: Value = serde_json::from_str(&output.stdout).expect("a plan");
            assert_eq!(plan["topology"]["racks"].as_array().map(Vec::len), Some(3), "{saved:?}");
        }
        let output = plan_with_topology(&squall, name, &encode_utf16(&text)[2..]);
        assert_eq!(exit_code(&output), 254, "{}", output.text());
        assert!(output.stderr.contains("UTF-16 without a byte order mark"), "{}", output.text());
    }
}

#[test]
fn schema_is_the_only_extra_field_accepted_and_errors_keep_their_positions() {
    let squall = Squall::new();
    let check = |name: &str, text: &str, expected: &str| {
        let error = load_plan(&squall, name, text.as_bytes()).expect_err("it is wrong");
        assert!(error.contains(expected), "{expected}: {error}");
    };
    let json = |fields: &str| {
        format!(
            "{{\n  \"$schema\": \"x\",\n  {fields}\"squall_plan\": 1, \"seed\": 7, \"system\": {{\"raft\": {{}}}}\n}}"
        )
    };
    assert_eq!(load_plan(&squall, "plan.json", json("").as_bytes()), Ok(()));
    check("plan.json", &json("\"$id\": \"x\",\n"), "line 3, column 7: unknown field `$id`");
    check(
        "plan.json",
        &json("").replace("\"x\"", "7"),
        "line 2, column 14: invalid type: integer `7`, expected a string",
    );
    check(
        "plan.json",
        &json("").replace("raft\": {", "raft\": {\"$schema\": \"x\""),
        "unknown field `$schema`",
    );
    check(
        "plan.toml",
        &MINIMAL_PLAN.replace("seed = 7", "sed = 7"),
        "line 2, column 1: unknown field `sed`",
    );
    let with_crlf = MINIMAL_PLAN.replace("for_ms = 1000", "for_ms = 0").replace('\n', "\r\n");
    check("plan.toml", &with_crlf, "line 7, column 1: injection 0: `for_ms` is 0");
}

#[test]
fn a_load_balancer_is_refused_for_a_store_with_localhost_ports() {
    let squall = Squall::new();
    let file = "port = 81\nrun = 'sleep 9'\nclient = 'cat'\nlocalhost_ports = [81, 82, 83]\n";
    fs::write(squall.dir().join("db.toml"), file).unwrap();
    assert_eq!(exit_code(&squall.run(&["plan", "db.toml"])), 0);
    let output = squall.run(&["plan", "db.toml", "--lb"]);
    assert_eq!(exit_code(&output), 254, "{}", output.text());
    assert!(output.stderr.contains("`localhost_ports`"), "{}", output.text());
}

#[test]
fn a_file_that_is_not_a_plan_is_identified_with_a_suggested_command() {
    let squall = Squall::new();
    let topology = "{\"racks\": [{\"name\": \"a\", \"nodes\": [\"n1\"]}]}";
    for (name, text, what, hint) in [
        (
            "history.jsonl",
            "{\"process\":0,\"type\":\"invoke\",\"f\":\"read\"}\n",
            "this is a history",
            "squall check history.jsonl",
        ),
        (
            "history.edn",
            "{:process 0, :type :invoke, :f :read}\n",
            "this is a history",
            "squall check history.edn",
        ),
        (
            "racks.json",
            topology,
            "this is a topology, not a plan",
            "squall plan --topology racks.json",
        ),
        (
            "racks.toml",
            "[topology]\nshape = \"3x2\"\n",
            "this is a topology, not a plan",
            "squall plan --topology racks.toml",
        ),
        ("db.toml", "port = 80\nrun = 'db'\n", "this is a cluster file", "squall run db.toml"),
        ("empty.toml", "\n", "the file is empty", "squall plan --toml"),
        (
            "plan.schema.json",
            &squall.run(&["plan", "--schema"]).stdout,
            "this is the JSON schema of plans",
            "squall plan",
        ),
    ] {
        let error = load_plan(&squall, name, text.as_bytes()).expect_err("it is no plan");
        assert!(error.contains(what) && error.contains(hint), "{name}: {error}");
    }
    let output = plan_with_topology(&squall, "plan.toml", MINIMAL_PLAN.as_bytes());
    assert_eq!(exit_code(&output), 254, "{}", output.text());
    assert!(
        output.stderr.contains("this is a plan; run it with `squall run --plan plan.toml`"),
        "{}",
        output.text()
    );
}

#[test]
#[ignore = "a very large input"]
fn a_day_of_faults_round_trips_and_too_many_injections_are_refused() {
    let squall = Squall::new();
    let generated = squall.run(&["plan", "--seed", "7", "--time", "24h", "--fault-every", "10s"]);
    assert_eq!(exit_code(&generated), 0, "{}", generated.stderr);
    assert_eq!(load_plan(&squall, "day.json", generated.stdout.as_bytes()), Ok(()));

    let limit = "100000";
    let dense = squall.run(&["plan", "--time", "24h", "--fault-every", "1ms"]);
    assert_eq!(exit_code(&dense), 254, "{}", dense.stderr);
    assert!(
        dense.stderr.contains(limit) && dense.stderr.contains("--fault-every"),
        "{}",
        dense.stderr
    );
    let help = squall.run(&["plan", "--help"]).stdout;
    assert!(help.contains(limit), "the limit stands in the help: {help}");

    let mut plan = minimal_plan_json();
    let injection = |id: u32| json!({"id": id, "at_ms": 4_000, "for_ms": 1_000, "fault": {"transfer": {"target": "any"}}});
    plan["schedule"] = (0..=100_000).map(injection).collect();
    let error = load_plan(&squall, "long.json", plan.to_string().as_bytes()).expect_err("too many");
    assert!(
        error.contains("`schedule` has 100001 injections, but a plan may have at most 100000"),
        "{error}"
    );
}

#[test]
fn options_that_cannot_apply_to_the_cluster_are_refused() {
    let squall = Squall::new();
    for (fields, options, expected) in [
        ("nodes = ['127.0.0.1:1']", &["--lb"][..], "in front of a running cluster"),
        ("port = 1\nrun = 'x'", &["--nodes=1", "--overlap=kill+kill"], "need two nodes"),
    ] {
        fs::write(squall.dir().join("db.toml"), format!("{fields}\nclient = 'c'")).unwrap();
        let plan = squall.run(&[&["plan", "db.toml"], options].concat());
        assert!(exit_code(&plan) == 254 && plan.stderr.contains(expected), "{}", plan.text());
    }
}

#[test]
fn a_triage_file_and_a_replayed_plan_may_be_utf16() {
    let squall = Squall::new();
    let plan = squall.run(&["plan", "--seed", "1"]).stdout;
    std::fs::write(squall.dir().join("plan.json"), encode_utf16(&plan)).unwrap();
    std::fs::write(squall.dir().join("triage.toml"), encode_utf16("# é\nsquall_triage = 1\n"))
        .unwrap();
    for args in [
        &["replay", "plan.json", "--print-plan"][..],
        &["triage", "db: linearizability", "--accept", "known", "--triage", "triage.toml"],
    ] {
        let output = squall.run(args);
        assert_eq!(exit_code(&output), 0, "{}", output.text());
    }
    assert!(std::fs::read_to_string(squall.dir().join("triage.toml")).unwrap().starts_with("# é"));
}
