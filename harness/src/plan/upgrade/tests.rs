//! Tests the stages that each variant and each declared limit give.

use serde_json::json;

use super::*;
use crate::plan::options::plan::plan_from_args;
use crate::plan::options::run_options::RunOptions;

fn try_plan(fields: &str, args: &str) -> anyhow::Result<RunPlan> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("squall.toml");
    let run = if fields.contains("[role") { "" } else { "run = '$PROGRAM'\nport = 1" };
    let text = format!(
        "{run}\nprogram = 'true'\n{fields}\n[http]\nread = 'GET /$KEY'\nwrite = 'PUT /$KEY/$VALUE'"
    );
    std::fs::write(&file, text).unwrap();
    let line = format!("{} --upgrade-from /bin/false {args}", file.display());
    RunOptions::from_line(&line)?.to_plan()
}

/// Abbreviates the stages, such as `old | mixed: follower read | new: follower`.
fn outline(fields: &str, args: &str) -> String {
    let step = |step: &UpgradeStep| match step {
        UpgradeStep::Switch { nodes, role, .. } => format!(" {nodes:?}{role}"),
        UpgradeStep::Restart { version, nodes, .. } => format!(" ({version:?} {nodes:?})"),
        UpgradeStep::CatchUp { version, leads, .. } => {
            format!(" lag-{version:?}{}", if *leads { "!" } else { "" })
        }
        UpgradeStep::CrashNextStart { power, .. } => if *power { " power" } else { " kill" }.into(),
        other => format!(" {other:?}"),
    };
    let stages = try_plan(fields, args).unwrap().upgrade.unwrap().stages;
    let stage =
        |it: &UpgradeStage| format!("{}{}", it.name, it.steps.iter().map(step).collect::<String>());
    stages.iter().map(stage).collect::<Vec<_>>().join(" | ").to_lowercase()
}

#[test]
fn each_variant_has_its_stages() {
    let of = |fields, variant| outline(fields, &format!("--seed 1 --upgrade-variant {variant}"));
    assert_eq!(
        of("", "calm"),
        "old | mixed leader (old follower) leader (old leader) (new follower) | new leader | \
         rolled-back follower follower follower"
    );
    assert_eq!(of("", "full-stop"), "old | new all | rolled-back all");
    assert!(try_plan("", "--upgrade-variant full-stop").unwrap().aimed_clients);
    assert_eq!(of("survives = ['power']", "crash"), "old | new power all read faults");
    assert_eq!(
        of("", "crash"),
        "old | mixed kill leader kill leader | new kill leader read faults"
    );
    assert_eq!(
        outline("", "--seed 2 --faults none"),
        "old | mixed follower lag-new! read follower lag-old! | new follower | rolled-back leader leader leader"
    );
}

#[test]
fn the_faults_come_while_the_versions_are_mixed_and_some_runs_kill() {
    let plans = (0..8).map(|seed| try_plan("", &format!("--seed {seed}")).unwrap());
    let mut n_kills = 0;
    for plan in plans {
        assert_eq!(RunPlan::from_toml(&plan.to_toml()).as_ref(), Ok(&plan));
        let upgrade = plan.upgrade.as_ref().unwrap();
        assert!(plan.has_episodes() && upgrade.stages[1].steps.contains(&UpgradeStep::Faults));
        assert_eq!(plan.workload.options().ops_per_key, 30);
        n_kills += u32::from(upgrade.kills);
    }
    assert_eq!(n_kills, 4);
    assert!(!try_plan("disclaims = ['kill']", "--seed 2").unwrap().upgrade.unwrap().kills);
}

#[test]
fn declared_limits_remove_what_the_store_does_not_support() {
    assert!(outline("upgrade.rollback = false", "--seed 1").ends_with("new leader"));
    assert_eq!(
        outline("upgrade.mixed = false", "--seed 1"),
        "old | new all read faults | rolled-back all"
    );
    let first = "leader = 'true'\nupgrade.followers_first = true";
    assert_eq!(
        outline(first, "--seed 1"),
        "old | mixed follower lag-new read follower | new follower read faults"
    );
    for (fields, args, expected) in [
        ("upgrade.mixed = false", "--upgrade-variant calm", "`upgrade.mixed = false`"),
        ("disclaims = ['kill']", "--upgrade-variant crash", "survive kills"),
        ("", "--upgrade-variant mixed --nodes 1", "only one node"),
        ("upgrade.followers_first = true", "", "needs `leader`"),
    ] {
        let error = try_plan(fields, args).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn only_the_roles_that_run_the_program_take_part() {
    let roles = "[role.db]\ncount = 2\nclients = true\nport = 1\nrun = '$PROGRAM'\n[role.lock]\ncount = 1\nport = 2\nrun = 'sleep 9'\nclients = false";
    let outline = outline(roles, "--seed 1 --upgrade-variant calm");
    assert_eq!(outline, "old | mixed leaderdb | new leaderdb | rolled-back followerdb followerdb");
}

#[test]
fn the_stages_share_a_long_run_and_extend_a_short_one() {
    for variant in ["mixed", "calm", "full-stop", "crash"] {
        let expected_s = |time_s: u64| {
            let args = format!("--seed 1 --upgrade-variant {variant} --time {time_s}s");
            try_plan("", &args).unwrap().expected_ms().div_ceil(1_000)
        };
        assert_eq!(expected_s(300), 300, "{variant}");
        assert!(expected_s(3) > 6, "{variant}");
    }
}

#[test]
fn a_schedule_needs_its_step() {
    let mut plan = try_plan("", "--seed 1").unwrap();
    plan.upgrade.as_mut().unwrap().stages.truncate(1);
    assert!(plan.validate().unwrap_err().contains("one step `faults`"));
}

#[tokio::test]
async fn named_kills_switch_versions_only_in_a_plan_without_stages() {
    let mut plan = plan_from_args(&["raft".into(), "--seed=7".into()]).unwrap();
    let from = json!({"from": {"path": "/old/squall", "version": "0.0.9", "sha256": "0"}});
    let settings: versions::RollingUpgrade = serde_json::from_value(from).unwrap();
    let kill = serde_json::from_value(json!({"kill": {"target": {"node": "n1"}}})).unwrap();
    let versions = settings.clone().initial_node_versions(&plan).unwrap();
    for expected in [NodeVersion::New, NodeVersion::Old] {
        versions.begin_version_switch(&kill).await.unwrap().switch_node_version();
        assert_eq!(
            [versions.version_of("n1"), versions.version_of("n2")],
            [expected, NodeVersion::Old]
        );
    }
    plan.upgrade = try_plan("", "").unwrap().upgrade;
    let versions = settings.initial_node_versions(&plan).unwrap();
    assert!(versions.begin_version_switch(&kill).await.is_none());
}
