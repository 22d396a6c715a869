//! Tests that faults stay within their role, for generated and hand-written plans.

use serde_json::{Value, json};

use super::*;
use crate::plan::RunPlan;
use crate::plan::options::plan::plan_from_args;
use crate::plan::schedule::profiles::PROFILES;

/// Masters are n1 to n3, volumes n4 to n8, and the filer is n9.
const FILE: &str = r#"
client = "client"
port = 1
run = "store"
survives = ["disk", "clock"]
[role.master]
count = 3
leader = "true"
[role.volume]
count = 5
programs.agent.run = "agent"
programs.server.run = "server"
[role.filer]
clients = true
"#;

fn generate(seed: u64, faults: &str) -> Result<RunPlan, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db.toml");
    std::fs::write(&path, FILE).unwrap();
    let args = [path.display().to_string(), format!("--seed={seed}"), format!("--faults={faults}")];
    plan_from_args(&args).map_err(|error| error.to_string())
}

fn resolve(plan: &RunPlan, injection: &FaultInjection) -> Result<ResolvedFault, FaultSkipReason> {
    let observed = ObservedRoles { leader: Some("n2".into()), ..ObservedRoles::default() };
    injection.resolve(
        ((&plan.node_names()).into(), &plan.system.roles()),
        DesiredState::default(),
        &observed,
    )
}

fn resolve_written(fault: &Value, mut injection: Value) -> Result<DesiredState, String> {
    let mut plan = codec::to_value(&generate(1, "none")?);
    for (field, value) in
        [("id", json!(0)), ("at_ms", json!(5000)), ("for_ms", json!(9)), ("fault", fault.clone())]
    {
        injection[field] = value;
    }
    plan["schedule"] = json!([injection]);
    let plan = RunPlan::from_json(&plan.to_string())?;
    Ok(resolve(&plan, &plan.schedule[0]).unwrap().state)
}

#[test]
#[ignore = "a long sweep"]
fn the_default_schedule_begins_with_every_role_and_program() {
    for seed in 0..20 {
        let plan = generate(seed, "episodes").unwrap();
        let first = plan.schedule[..5].iter().map(|it| (it.role.clone().unwrap(), &it.program));
        assert_eq!(BTreeSet::from_iter(first).len(), 5, "seed {seed}");
        assert_eq!(resolve(&plan, &plan.schedule[0]).unwrap().state.cuts.len(), 16, "the leader");
        assert_eq!(RunPlan::from_toml(&plan.to_toml()).unwrap(), plan);
    }
}

#[test]
fn every_generated_fault_stays_within_its_role() {
    let profiles = PROFILES.iter().map(|it| it.name).filter(|name| *name != "domains");
    for faults in profiles.chain(["all", "episodes", "episodes@filer", "all@volume", "storm@agent"])
    {
        for seed in 0..3 {
            let plan = generate(seed, faults).unwrap_or_else(|why| panic!("{faults}: {why}"));
            for injection in plan.schedule.iter().filter(|it| !it.fault.role_query().source) {
                let own = injection.nodes_in_scope(&plan.system.roles());
                let ResolvedFault { nodes, state, .. } =
                    resolve(&plan, injection).unwrap_or_else(|why| panic!("{injection:?}: {why}"));
                assert!(nodes.iter().all(|node| own.contains(node)), "{injection:?}");
                assert!(state.cuts.iter().all(|(from, to)| own.contains(from) || own.contains(to)));
                assert!(!faults.contains('@') || own.len() < 9, "{faults}: {injection:?}");
            }
        }
    }
}

#[test]
fn majorities_are_counted_within_a_role() {
    let kill = json!({"kill": {"target": "majority"}});
    assert_eq!(resolve_written(&kill, json!({"role": "master"})).unwrap().down.len(), 2);
    let agents = resolve_written(&kill, json!({"program": "agent"})).unwrap().down;
    assert!(agents.len() == 3 && agents.iter().all(|it| it.ends_with("/agent")), "{agents:?}");
    assert!(resolve_written(&kill, json!({})).unwrap_err().contains("add `role`"));
}

#[test]
fn partitions_separate_roles() {
    let plan = generate(1, "partition@volume:filer").unwrap();
    let cuts = resolve(&plan, &plan.schedule[0]).unwrap().state.cuts;
    assert!(cuts.len() == 10 && cuts.iter().all(|(from, to)| from == "n9" || to == "n9"));
    let isolate = json!({"partition": {"shape": {"isolate-one": {"target": "leader"}}}});
    let cuts =
        resolve_written(&isolate, json!({"role": "master", "cut_from": ["filer"]})).unwrap().cuts;
    assert_eq!(Vec::from_iter(cuts), [("n2".into(), "n9".into()), ("n9".into(), "n2".into())]);
}

#[test]
fn an_impossible_aim_is_an_error() {
    for (faults, expected) in [
        ("kill@mastr", "did you mean `master`"),
        ("kill@", "unknown role or program"),
        ("power@agent", "cannot hit a single program"),
        ("kill@master/agent", "unknown program `agent`"),
        ("kill@master:filer", "use `partition`"),
        ("partition@master:master", "unknown other role"),
        ("leader-hunt@volume", "has no `leader`"),
        ("minority@filer", "at least 3 nodes"),
    ] {
        let error = generate(1, faults).unwrap_err();
        assert!(error.contains(expected), "{faults}: {error}");
    }
    let kill = json!({"kill": {"target": "leader"}});
    assert!(resolve_written(&kill, json!({"role": "filer"})).unwrap_err().contains("no `leader`"));
    assert!(resolve_written(&kill, json!({"group": "a"})).unwrap_err().contains("`leads`"));
}
