//! Replays history files: Squall's own, and those of other tools.

use std::fs;

use serde_json::json;
use squall::testing::PROFILES;

use crate::common::{
    CapturedOutput, Squall, cluster_or_skip, disks_or_skip, exit_code, require_python,
};

fn run(squall: &Squall, line: &str) -> CapturedOutput {
    squall.run(&Vec::from_iter(line.split(' ')))
}

#[track_caller]
fn expect(squall: &Squall, line: &str, code: i32, part: &str) {
    let output = run(squall, line);
    let text = Vec::from_iter(output.text().split_whitespace()).join(" ");
    assert!(exit_code(&output) == code && text.contains(part), "{}", output.text());
}

/// Writes a store that loses its data when it is killed, a repaired one, and a history of the loss
/// that ends with the line `more`.
fn write_files(squall: &Squall, more: &str) {
    require_python();
    let write = |name: &str, text: &str| fs::write(squall.dir().join(name), text).expect("a file");
    write("store.py", include_str!("../data/five_bugs_store.py"));
    for (name, bug) in [("broken.toml", "buffer"), ("repaired.toml", "")] {
        let http = "[http]\nread = 'GET /$KEY'\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\n";
        write(
            name,
            &format!(
                "port = 8080\nrun = 'exec python3 -S $FILES/store.py $IP $PEERS {bug}'\nusual.operation_timeout = '5s'\n{http}"
            ),
        );
    }
    let history = r#"{:time 0 :process 7 :type :invoke :f :write :value "a"}
        {:time 1000000 :process 7 :type :ok :f :write :value "a"}
        {:time 900000000 :process :nemesis :type :info :f :kill :value :all}
        {:time 910000000 :process :nemesis :type :info :f :kill :value {"db1" :killed}}
        {:time 1000000000 :process :nemesis :type :info :f :start :value :all}
        {:time 1100000000 :process :nemesis :type :info :f :start :value {"db1" :started}}
        {:time 1500000000 :process 8 :type :invoke :f :read :value nil}
        {:time 1510000000 :process 8 :type :ok :f :read :value nil}"#;
    write("lost.edn", &format!("{history}\n{more}\n"));
}

#[test]
#[ignore = "slow: takes several seconds"]
fn a_short_history_of_jepsen_is_replayed_with_its_kill() {
    let Some(squall) = cluster_or_skip() else { return };
    write_files(&squall, "");
    expect(&squall, "replay lost.edn --fixed=9/10 -- broken.toml", 1, "the same failure recurred");
    expect(&squall, "replay lost.edn -- repaired.toml", 0, "did not recur");
}

#[test]
#[ignore = "nightly: runs several clusters"]
fn a_replay_that_was_never_seen_to_fail_confirms_no_fix() {
    let Some(squall) = cluster_or_skip() else { return };
    write_files(&squall, "");
    expect(&squall, "replay lost.edn --fixed=99/99 -- repaired.toml", 2, "never saw this replay");
    expect(&squall, "replay latest --fixed=99/99", 2, "never saw this replay");
}

#[test]
#[ignore = "slow: runs ten clusters"]
fn a_replay_that_omits_a_fault_confirms_a_fix_only_after_it_has_failed() {
    let Some(squall) = cluster_or_skip() else { return };
    write_files(
        &squall,
        "{:time 1600000000 :process :nemesis :type :info :f :bump-clock :value nil}",
    );
    let fixed = "replay lost.edn --fixed=99/99 -- repaired.toml";
    expect(&squall, "replay lost.edn -- repaired.toml", 2, "omits 1 fault of type `bump-clock`");
    expect(&squall, fixed, 2, "Squall never saw this replay fail");
    expect(&squall, "replay lost.edn --runs 2 -- broken.toml", 1, "recurred in 2 of 2");
    expect(&squall, fixed, 0, "ruled out");
    expect(
        &squall,
        "replay lost.edn --fixed=99/99 -- broken.toml --faults none",
        2,
        "`--faults` replaces",
    );
    expect(&squall, "shrink lost.edn --runs 1 -- broken.toml", 1, "nothing was removed");
}

#[test]
#[ignore = "nightly: runs a cluster for each profile, trigger and upgrade variant"]
fn a_run_its_pack_and_its_history_give_the_same_plan() {
    let Some(squall) = disks_or_skip() else { return };
    let binary = env!("CARGO_BIN_EXE_squall");
    std::os::unix::fs::symlink(binary, squall.dir().join("old")).unwrap();
    let profiles =
        PROFILES.iter().map(|it| it.name).chain(["episodes"]).map(|it| format!("--faults {it}"));
    let upgrades = ["calm", "mixed", "crash", "full-stop"]
        .map(|it| format!("--upgrade-from ./old --upgrade-variant {it}"));
    let mut runs = Vec::from_iter(
        profiles.chain(upgrades).map(|it| format!("raft --rate 200 --time 8s --seed 1 {it}")),
    );
    let triggers =
        ["leader-elected", "append", "before-fsync", "before-packet"].map(|it| json!({it: {}}));
    let triggers = triggers.into_iter().chain([json!({"operations": {"completed": 9}})]);
    let schedule = triggers.zip(0..).map(|(when, id)| json!({"id": id, "at_ms": 3_000 + 1_500 * id, "for_ms": 600, "when": when, "fault": {"pause": {"target": "leader"}}}));
    let plan = json!({"squall_plan": 1, "seed": 1, "system": {"raft": {}}, "schedule": Vec::from_iter(schedule)});
    fs::write(squall.dir().join("triggers.json"), plan.to_string()).unwrap();
    runs.insert(0, "--plan triggers.json".into());
    for (number, options) in runs.iter().enumerate() {
        let output = run(&squall, &format!("run {options} --out {number}"));
        // Some profiles need a topology, or another store.
        if exit_code(&output) == 254 && options.contains("--faults") {
            continue;
        }
        fs::copy(
            squall.dir().join(format!("{number}/latest/history.jsonl")),
            squall.dir().join("alone.jsonl"),
        )
        .expect(options);
        expect(&squall, &format!("pack {number}/latest --to {number}.tar.gz"), 0, "");
        let plan_of = |input: &str| run(&squall, &format!("replay {input} --print-plan")).stdout;
        let expected = plan_of(&format!("{number}/latest"));
        assert!(expected.contains("squall_plan"), "{options}");
        assert_eq!(plan_of("alone.jsonl"), expected, "{options}");
        assert_eq!(plan_of(&format!("{number}.tar.gz")), expected, "{options}");
    }
}

#[test]
#[ignore = "slow: runs two clusters"]
fn shrinking_first_tries_no_faults_if_the_violation_began_before_any() {
    let Some(squall) = cluster_or_skip() else { return };
    crate::controls::write_store(&squall, "refused", "");
    expect(
        &squall,
        "run store.toml --workload register --faults kill --time 8s",
        1,
        "before any fault",
    );
    expect(&squall, "shrink latest --runs 1", 1, "0 faults");
}
