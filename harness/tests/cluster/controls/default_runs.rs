//! The controls of late responses, aimed deletes and transactions, and the last restart.

use std::fs;

use serde_json::{Value, json};

use super::{expect, run_in_both_modes, write_store};
use crate::common::{CapturedOutput, Squall, cluster_or_skip};

/// Runs a short default plan of the store, after `edit` has changed it.
fn run_edited(
    squall: &Squall,
    switches: &str,
    fields: &str,
    edit: impl Fn(&mut Value),
) -> CapturedOutput {
    write_store(squall, switches, fields);
    let plan = squall.run(&["plan", "store.toml", "--seed=1", "--time=4s", "--rate=200"]);
    let mut plan: Value = serde_json::from_str(&plan.stdout).expect(&plan.stderr);
    edit(&mut plan);
    plan["requested"] = json!([]);
    fs::write(squall.dir().join("plan.json"), plan.to_string()).expect("a test file");
    run_in_both_modes(squall, &["run", "--plan", "plan.json"])
}

fn faults(plan: &mut Value) -> &mut Vec<Value> {
    plan["schedule"].as_array_mut().expect("a schedule")
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn the_last_restart_shows_data_that_was_only_in_memory() {
    let Some(squall) = cluster_or_skip() else { return };
    for (switches, code, text) in
        [("", 0, "VALID"), ("amnesia", 1, "acknowledged writes were lost")]
    {
        let run = run_edited(&squall, switches, "survives = ['concurrent-kills']", |plan| {
            faults(plan).retain(|it| it["after_final_reads"] == true);
        });
        expect(&run, code, text).unwrap();
    }
    fs::copy(squall.latest().join("history.jsonl"), squall.dir().join("alone.jsonl")).unwrap();
    for source in ["latest", "alone.jsonl"] {
        expect(&squall.run(&["replay", source, "--print-plan"]), 0, "after_final_reads").unwrap();
    }
}

#[test]
#[ignore = "nightly: runs 2 clusters"]
fn a_false_acknowledgement_after_the_usual_timeout_is_heard() {
    let Some(squall) = cluster_or_skip() else { return };
    for (requests, code) in [(json!(["late"]), 1), (json!([]), 0)] {
        let run = run_edited(&squall, "late-ack", "", |plan| {
            let cut = json!({"partition": {"shape": {"isolate-one": {"target": {"node": "n3"}}}}});
            *faults(plan) = vec![json!({"id": 0, "at_ms": 4_000, "for_ms": 5_000, "fault": cut})];
            plan["timing"]["storm_ms"] = 9_000.into();
            plan["aimed_requests"] = requests.clone();
        });
        expect(&run, code, "").unwrap();
    }
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn aimed_clients_commit_to_several_keys_and_read_deleted_keys_later() {
    let Some(squall) = cluster_or_skip() else { return };
    let fields = "operations = ['delete']\n[promises]\nregister = 'linearizable'\nlist-append = 'strong-ser'";
    let run = run_edited(&squall, "", fields, |plan| {
        faults(plan).clear();
        // Time for the longest rest of a deleted key.
        plan["timing"]["storm_ms"] = 10_000.into();
    });
    expect(&run, 0, "").unwrap();
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).unwrap();
    let lines = history.lines().take_while(|it| !it.contains(r#""name":"final""#));
    let done = Vec::from_iter(lines.filter(|it| it.contains(r#""type":"ok""#)));
    assert!(done.iter().any(|it| it.matches(r#"["append","list-append-t"#).count() == 2));
    assert!(
        done.iter()
            .any(|it| ["register2-d", r#""read""#, "null"].iter().all(|part| it.contains(part)))
    );
}
