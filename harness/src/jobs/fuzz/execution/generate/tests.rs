//! Tests the generation of a campaign's runs.

use std::collections::BTreeSet;

use super::*;
use crate::plan::options::plan::{plan_from_args, simulated_plan_from_args};

fn run_generator<'a>(
    seed: u64,
    systems: &'a [String],
    extra_args: &'a [String],
) -> RunGenerator<'a> {
    RunGenerator { seed, systems, extra_args, simulated: false }
}

fn args_for(seed: u64, number: u64) -> Vec<String> {
    let systems = ["quorum", "raft", "etcd"].map(str::to_owned);
    run_generator(seed, &systems, &[]).run_args(number).expect("much fits together")
}

#[test]
fn user_arguments_appear_in_every_run_or_are_rejected() {
    let split = |text: &str| -> Vec<String> { text.split(' ').map(str::to_owned).collect() };
    let (raft, user_args) = (["raft".to_owned()], split("--nodes 5 --faults kill"));
    for number in 0..30 {
        let args = run_generator(1, &raft, &user_args).run_args(number).expect("they fit");
        assert!(split("--nodes=5 --faults=kill").iter().all(|it| args.contains(it)), "{args:?}");
    }
    let error = run_generator(1, &raft, &split("--nodes 500")).run_args(0);
    let error = format!("{:#}", error.expect_err("there are at most 100"));
    assert!(error.contains("--nodes 500"), "{error}");
}

#[test]
fn runs_generated_for_the_simulator_can_be_simulated() {
    let systems = ["quorum", "raft"].map(str::to_owned);
    let source = RunGenerator { simulated: true, ..run_generator(7, &systems, &[]) };
    for number in 0..100 {
        let args = source.run_args(number).expect("much fits together");
        let plan = simulated_plan_from_args(&args).expect("it was tried");
        let refused = crate::run::sim::unsupported_faults(&plan);
        assert!(plan.fault_kinds().iter().any(|kind| !refused.contains_key(*kind)), "{args:?}");
    }
}

#[test]
fn the_simulator_gets_no_run_whose_faults_it_would_leave_out() {
    let raft = ["raft".to_owned()];
    for (faults, is_drawn) in [("crash-points", false), ("power", false), ("none", true)] {
        let extra_args = [format!("--faults={faults}")];
        let source = RunGenerator { simulated: true, ..run_generator(7, &raft, &extra_args) };
        assert_eq!(source.run_args(0).is_ok(), is_drawn, "{faults}");
    }
}

#[test]
fn a_run_depends_on_the_seed_and_its_number_alone() {
    let all: Vec<_> = (0..50).map(|number| args_for(7, number)).collect();
    assert_eq!(args_for(7, 31), all[31], "whatever was drawn before");
    let distinct: BTreeSet<_> = all.iter().collect();
    assert_eq!(distinct.len(), 50, "each is another run");
    assert_ne!(args_for(8, 0), all[0]);
}

#[test]
#[ignore = "a long sweep"]
fn a_fifth_of_the_runs_does_transactions_where_there_are_any() {
    let kinds = squall_workloads::TransactionWorkloadKind::ALL;
    let does = |args: &&Vec<String>| {
        kinds.iter().any(|it| args.iter().any(|arg| arg.ends_with(it.name())))
    };
    for simulated in [false, true] {
        for (system, expected) in [("quorum", 0..=0), ("raft", 30..=50)] {
            let systems = [system.to_owned()];
            let source = RunGenerator { simulated, ..run_generator(7, &systems, &[]) };
            let all = (0..200).map(|number| source.run_args(number).expect("they fit"));
            let n_runs = all.collect::<Vec<_>>().iter().filter(does).count();
            assert!(expected.contains(&n_runs), "{system}: {n_runs} of 200");
        }
    }
}

#[test]
fn a_slow_store_gets_runs_as_long_as_its_faults_need() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("store.toml");
    let systems = [file.display().to_string()];
    for (times, is_slow) in [("", false), ("returns = \"6s\"", true)] {
        let text = format!("port = 1\nrun = \"sleep 1\"\nclient = \"cat\"\n{times}");
        std::fs::write(&file, text).unwrap();
        for number in 0..10 {
            let args = run_generator(1, &systems, &[]).run_args(number).expect("they fit");
            let storm_ms = plan_from_args(&args).expect("it was tried").timing.storm_ms;
            let is_always_long =
                ["--faults=rounds", "--faults=one-down"].map(|it| args.contains(&it.into()));
            assert_eq!(storm_ms > 10_000, is_slow || is_always_long.contains(&true), "{args:?}");
        }
    }
}

/// Counts the runs, out of 400, that have a fault of this kind.
fn runs_with(kind: &str) -> usize {
    let has =
        |args: Vec<String>| plan_from_args(&args).is_ok_and(|it| it.fault_kinds().contains(kind));
    (0..400).filter(|number| has(args_for(3, *number))).count()
}

#[test]
#[ignore = "a long sweep"]
fn clocks_and_power_failures_come_as_often_as_other_kinds() {
    let usual = runs_with("membership").min(runs_with("transfer"));
    for kind in ["clock", "power"] {
        let n_runs = runs_with(kind);
        assert!(n_runs * 4 >= usual * 3, "{kind}: {n_runs} of 400, and others {usual}");
    }
}

#[test]
#[ignore = "a long sweep"]
fn every_choice_is_generated_but_no_unsafe_setting() {
    let all: Vec<String> =
        (0..400).map(|number| args_for(1, number).join(" ").replace('=', " ")).collect();
    let has = |part: &str| all.iter().any(|args| part.split(" --").all(|it| args.contains(it)));
    let choices = [FAULTS, CLIENTS, QUORUM, RAFT, ETCD, TRANSACTIONS].concat();
    // An unprivileged user may lack `/dev/fuse`, and then gets no runs with only disk faults.
    let is_refused = |part: &str| {
        let args = ["raft", "--faults", part].map(String::from);
        plan_from_args(&args).is_ok_and(|plan| !is_supported_on_host(&plan))
    };
    for (_, part) in choices.iter().filter(|(_, part)| !part.is_empty() && !is_refused(part)) {
        assert!(has(part), "`{part}` is never drawn");
    }
    for wrong in ["--r 1", "local", "--no-write-back", "wall-clock", "serializable", "blind"] {
        assert!(!has(wrong), "{wrong}");
    }
}

fn cluster_file_runs(fields: &str) -> Vec<Vec<String>> {
    first_cluster_file_runs(fields, 95)
}

/// Returns the arguments of the first runs of a cluster file with the extra lines `fields`.
fn first_cluster_file_runs(fields: &str, n_runs: u64) -> Vec<Vec<String>> {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("store.toml");
    let text = format!("port = 1\nrun = \"sleep 1\"\nclient = \"cat\"\n{fields}");
    std::fs::write(&file, text).expect("it is writable");
    let systems = [file.display().to_string()];
    (0..n_runs)
        .map(|number| run_generator(1, &systems, &[]).run_args(number).expect("fits"))
        .collect()
}

#[test]
#[ignore = "slow: generates many plans"]
fn some_runs_have_one_workload_or_one_key_unless_the_file_chooses() {
    let mixed = "operations = ['delete']\n[promises]\nregister = 'linearizable'\nbank = 'si'";
    let has = |runs: &[Vec<String>], arg: &str| runs.iter().flatten().any(|it| it == arg);
    let runs = cluster_file_runs(mixed);
    for arg in ["--workload=bank", "--deletes=35", "--keys-at-once=1"] {
        assert!(has(&runs, arg), "{arg}");
    }
    assert!(!has(&cluster_file_runs("usual.clients = 3"), "--keys-at-once=1"));
}

#[test]
#[ignore = "slow: generates many plans"]
fn a_campaign_asks_for_every_pair_of_the_kinds_that_are_not_disclaimed() {
    let runs = cluster_file_runs("disclaims = [\"clock\"]");
    let lists = runs.iter().flatten().filter_map(|arg| arg.strip_prefix("--overlap="));
    let pairs: BTreeSet<&str> = lists.flat_map(|list| list.split(',')).collect();
    let kinds: BTreeSet<&str> = pairs.iter().flat_map(|pair| pair.split('+')).collect();
    assert!(kinds.contains("kill") && kinds.contains("delay") && !kinds.contains("clock"));
    let mut paired = vec!["delay", "kill", "partition", "pause", "reset"];
    let mut others = vec!["client-cut", "flapping", "loss", "restart-storm", "stutter", "swizzle"];
    if has_simulated_disks() {
        paired.extend(["fsync", "power", "slow-disk", "torn"]);
        others.extend(["disk-full", "eio", "enospc", "read-only"]);
    }
    for (one, other) in paired.iter().flat_map(|one| paired.iter().map(move |other| (one, other))) {
        assert!(one >= other || pairs.contains(&*format!("{one}+{other}")), "{one}+{other}");
    }
    assert!(others.iter().all(|it| kinds.contains(it)) && pairs.contains("kill+kill"), "{pairs:?}");
}

#[test]
fn the_first_runs_of_a_cluster_file_take_each_step_that_the_file_allows() {
    let first_runs = |fields: &str| {
        let runs = first_cluster_file_runs(fields, 8);
        Vec::from_iter(runs.iter().map(|args| args.join(" ") + " ")).concat()
    };
    let runs = first_runs("");
    for arg in ["=episodes", "=rounds", "=one-down", "--rate=0", "=client-cut,delay,reset"] {
        assert!(runs.contains(arg), "{arg}: {runs}");
    }
    assert_eq!(runs.contains("=all-down"), has_simulated_disks());
    let runs = first_runs("disclaims = ['power', 'partition', 'reset']\nusual.rate = 77");
    for arg in ["=all-down", "=rounds", "--rate=0", "=client-cut,"] {
        assert!(!runs.contains(arg), "{arg}: {runs}");
    }
    assert!(runs.contains("--rate=77"), "{runs}");
}

#[test]
#[ignore = "a long sweep"]
fn strict_disk_rules_are_drawn_only_if_the_file_allows_them() {
    for (fields, is_drawn) in [
        ("", false),
        ("survives = [\"power\"]", true),
        ("survives = [\"power\"]\ndisk_rules = \"ext4-ordered\"", false),
    ] {
        let runs = cluster_file_runs(fields);
        let has_strict = runs.iter().flatten().any(|arg| arg.ends_with("posix-strict"));
        assert_eq!(has_strict, is_drawn, "{fields}");
    }
}

#[test]
fn a_seed_draws_the_same_runs_as_in_release_0_2_0() {
    let (systems, given) = (["quorum".to_owned()], ["--time=2s".into(), "--nodes=3".into()]);
    let source = RunGenerator { simulated: true, ..run_generator(1, &systems, &given) };
    assert_eq!(
        source.run_args(0).unwrap().join(" "),
        "quorum --seed=4992097431684450 --time=2s --faults=storm --clients=5 --rate=200 --nodes=3"
    );
}
