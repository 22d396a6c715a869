//! Tests every pair of a run's features, because wrong verdicts arise where two of them meet.
//!
//! In each row, the correct store must be `VALID`, also in a check of its saved history, and a store
//! that plainly breaks the row's guarantee must be `INVALID`. `SQUALL_PAIRS_SEED` repeats an array.

mod array;
pub(super) mod store;

use squall::testing::PROFILES;

use self::array::{FeatureRow, RunFeature, cover_pairs, draw_values, plainest_row, with_values};
use self::store::{
    RunningNodes, broken_switch, correct_switch, guarantee_of, options_of, write_cluster_file,
    write_programs,
};
use super::{expect, try_all};
use crate::common::{CapturedOutput, Squall, disks_or_skip, exit_code};

fn features() -> Vec<RunFeature> {
    let profiles = ["default", "none"].into_iter().chain(PROFILES.iter().map(|it| it.name));
    vec![
        ("transport", vec!["program", "http", "tcp", "command", "redis"]),
        (
            "workload",
            vec![
                "register",
                "set",
                "counter",
                "queue",
                "lock",
                "list-append",
                "rw-register",
                "bank",
                "long-fork",
                "write-skew",
            ],
        ),
        ("guarantee", vec!["0", "1", "2", "3", "4"]),
        ("binding", vec!["node", "any", "leader", "follow"]),
        (
            "recovery",
            vec!["none", "every_node_serves", "accepts_writes_again", "replicas_converge"],
        ),
        ("faults", profiles.collect()),
        ("roles", vec!["none", "roles", "hidden", "programs"]),
        ("settings", vec!["none", "chosen", "promised"]),
        ("drivers", vec!["none", "run", "finally", "check"]),
        ("upgrade", vec!["none", "mixed", "calm", "full-stop", "crash"]),
        ("cluster", vec!["started", "live"]),
        ("sandbox", vec!["on", "off"]),
    ]
}

fn run_line(squall: &Squall, line: &str) -> CapturedOutput {
    squall.run(&Vec::from_iter(line.split_whitespace()))
}

/// Asks Squall whether it would run `row`. A run that passes all its checks fails next, as it cannot
/// create its directory.
fn is_accepted(squall: &Squall, nodes: &RunningNodes, row: &FeatureRow, seed: u64) -> bool {
    // The store has only GET, SET and DEL of Redis.
    if guarantee_of(row).is_none() || (row["transport"] == "redis" && row["workload"] != "register")
    {
        return false;
    }
    write_cluster_file(squall, row, "none", &nodes.addresses);
    let output = run_line(
        squall,
        &format!("run {} --seed {seed} --out store.toml/nowhere", options_of(row)),
    );
    let is_accepted = output.stderr.contains("store.toml/nowhere");
    assert!(is_accepted || exit_code(&output) == 254, "{row:?}: {}", output.text());
    is_accepted
}

fn try_row(row: &FeatureRow, options: &str) -> Result<(), String> {
    for (switch, code) in [(correct_switch(row), 0), (broken_switch(row), 1)] {
        let squall = Squall::new().with_default_output();
        write_programs(&squall);
        let nodes = if row["cluster"] == "live" {
            RunningNodes::start(&squall, switch)
        } else {
            RunningNodes::default()
        };
        write_cluster_file(&squall, row, switch, &nodes.addresses);
        let run = format!("run {} {options}", options_of(row));
        for line in [&run, "check results/latest/history.jsonl"] {
            expect(&run_line(&squall, line), code, "VALID").map_err(|why| {
                let file =
                    std::fs::read_to_string(squall.dir().join("store.toml")).unwrap_or_default();
                format!("`squall {line}` with `{switch}` in\n{file}\n{why}")
            })?;
        }
    }
    Ok(())
}

#[test]
#[ignore = "nightly: runs about 70 clusters"]
fn every_pair_of_features_passes_a_correct_store_and_catches_a_broken_one() {
    let Some(squall) = disks_or_skip() else { return };
    let seed = std::env::var("SQUALL_PAIRS_SEED")
        .map_or(rand::random::<u32>().into(), |it| it.parse().unwrap());
    write_programs(&squall);
    let nodes = RunningNodes::start(&squall, "none");
    let features = draw_values(features(), seed);
    assert!(is_accepted(&squall, &nodes, &plainest_row(&features), seed));
    let (rows, refused) =
        cover_pairs(&features, seed, |row| is_accepted(&squall, &nodes, row, seed));
    drop((nodes, squall));
    eprintln!(
        "SQUALL_PAIRS_SEED={seed}: {} rows for {features:?}; refused: {refused:?}",
        rows.len()
    );
    let named = rows
        .into_iter()
        .zip(1..)
        .map(|(row, number)| (format!("row {number}: {:?}", row.values()), row));
    try_all(named.collect(), |row| try_row(&row, &format!("--seed {seed}")));
}

fn try_fixed_row(values: &[(&'static str, &'static str)], options: &str) {
    let row = with_values(&plainest_row(&features()), &[("transport", "http")]);
    if disks_or_skip().is_some()
        && let Err(why) = try_row(&with_values(&row, values), options)
    {
        panic!("{why}");
    }
}

#[test]
#[ignore = "slow: waits for the recovery bound"]
fn an_upgrade_that_sees_none_of_the_old_data_is_not_durable() {
    try_fixed_row(&[("guarantee", "1"), ("upgrade", "full-stop")], "--time 4s");
}

#[test]
#[ignore = "slow: reads 800 keys repeatedly"]
fn repeated_final_reads_keep_each_session_on_its_node() {
    let values = [("guarantee", "2"), ("recovery", "replicas_converge"), ("faults", "none")];
    try_fixed_row(&values, "--ops-per-key 6 --clients 15 --rate 1000 --time 8s");
}

#[test]
#[ignore = "slow: runs two clusters"]
fn a_last_command_that_erases_the_data_follows_all_reads() {
    try_fixed_row(&[("drivers", "finally")], "--time 6s");
}
