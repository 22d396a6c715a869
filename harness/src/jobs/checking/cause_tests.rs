//! Tests the causes that reports name, on simulated runs in which one fault is guilty.

use rand::RngExt;
use serde_json::{Value, json};

use super::simulate_and_check;
use crate::plan::RunPlan;
use crate::support::seed::generator;

const N_FAULTS: u64 = 4;

/// The leader of this store commits alone, so only its isolation loses writes.
fn plan_with_guilty_fault(seed: u64, guilty: u64) -> RunPlan {
    let mut rng = generator(seed, "faults");
    let isolate = |target| json!({"partition": {"shape": {"isolate-one": {"target": target}}}});
    let harmless = [
        isolate("follower"),
        json!({"pause": {"target": "follower"}}),
        json!({"kill": {"target": "follower"}}),
    ];
    let schedule = Vec::from_iter((0..N_FAULTS).map(|id| {
        let drawn = harmless[rng.random_range(0..harmless.len())].clone();
        json!({
            "id": id,
            "at_ms": 1_500 + 2_500 * id + rng.random_range(0..500),
            "for_ms": rng.random_range(900..1_500),
            "fault": if id == guilty { isolate("leader") } else { drawn },
        })
    }));
    let workload = if seed.is_multiple_of(2) { "set" } else { "register" };
    let plan = json!({
        "squall_plan": 1,
        "seed": seed,
        "bind": "follow",
        "system": {"raft": {"bug": "R09"}},
        "workload": {workload: {"rate": 100, "seed": seed}},
        "timing": {"warm_up_ms": 1_300, "storm_ms": 10_500, "recovery_ms": 1_500},
        "schedule": schedule,
    });
    RunPlan::from_json(&plan.to_string()).unwrap()
}

fn named_faults(window: &Value) -> Vec<&Value> {
    let candidates = window["candidate_faults"].as_array().into_iter().flatten();
    window.get("likely_fault").into_iter().chain(candidates).collect()
}

#[test]
#[ignore = "slow: simulates and explains many runs"]
fn the_guilty_fault_of_a_simulated_run_is_named_and_no_cause_follows_its_damage() {
    let out = tempfile::tempdir().unwrap();
    let mut n_singled_out = 0;
    for seed in 0..40 {
        let guilty = seed / 2 % N_FAULTS;
        let run = simulate_and_check(out.path(), &plan_with_guilty_fault(seed, guilty)).unwrap();
        let verdict: Value =
            serde_json::from_slice(&std::fs::read(run.verdict()).unwrap()).unwrap();
        let kinds = ["lost_writes", "stale_reads"].map(|it| &verdict["damage"][it]["windows"]);
        let windows = Vec::from_iter(kinds.into_iter().filter_map(Value::as_array).flatten());
        for window in &windows {
            let is_in_time = |it: &&Value| it["from_ns"].as_u64() <= window["found_ns"].as_u64();
            assert!(named_faults(window).iter().all(is_in_time), "seed {seed}: {window}");
        }
        let Some(first) = windows.iter().min_by_key(|it| it["from_ns"].as_u64()) else { continue };
        assert!(named_faults(first).iter().any(|it| it["id"] == guilty), "seed {seed}: {first}");
        n_singled_out += usize::from(first["likely_fault"]["id"] == guilty);
    }
    assert!(n_singled_out >= 28, "{n_singled_out}");
}
