//! Runs the scheduler recipes of `docs/examples` unchanged, each for two nights.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::common::{
    CapturedOutput, Squall, check_installed, exclusive_cluster_or_skip, exit_code,
    report_missing_package, wait_for_output,
};
use crate::quirky_store::{STORE_COMMAND, write_cluster_file};

/// Installs a shell script as the program `name`. Uses `install`, because a descriptor open for
/// writing in this process would be inherited by other tests' children and make `exec` fail.
fn install_program(squall: &Squall, name: &str, script: &str) {
    fs::write(squall.dir().join("script"), format!("#!/bin/sh\n{script}\n")).expect("a script");
    let mut install = Command::new("install");
    install.args(["-D", "script", &format!("bin/{name}")]).current_dir(squall.dir());
    assert!(install.status().expect("install can be started").success());
}

/// Runs `sh` with the installed programs first in `PATH`.
fn run_shell(squall: &Squall, args: &[&str], env: &[(&str, &str)]) -> CapturedOutput {
    let dir = squall.dir().display().to_string();
    let path = format!("{dir}/bin:{}", std::env::var("PATH").expect("a PATH"));
    let env = [&[("PATH", path.as_str()), ("HOME", dir.as_str())], env].concat();
    wait_for_output(squall.spawn_program(Path::new("sh"), args, &env))
}

/// Calls `run_night` on a broken store and, a day later, on the fixed one, and checks the verdicts.
fn check_two_nights(squall: &Squall, run_night: impl Fn() -> CapturedOutput) {
    // Four short runs replace the budget, which also leaves nothing for shrinking.
    let shorten = r#"[ "$1" != fuzz ] ||
        set -- $(echo "$@" | sed 's/--budget 5h/--runs 4/') -- --time 2s --faults none --rate 100"#;
    let program = env!("CARGO_BIN_EXE_squall");
    install_program(squall, "squall", &format!("{shorten}\nexec '{program}' \"$@\""));
    fs::write(squall.dir().join("triage.toml"), "").expect("the triage file");
    let night = |date: u32, quirks: &str| -> Value {
        install_program(squall, "date", &format!("echo {date}"));
        write_cluster_file(squall, &format!("{STORE_COMMAND} {quirks}"), "");
        fs::rename(squall.dir().join("store.toml"), squall.dir().join("squall.toml"))
            .expect("the cluster file");
        let output = run_night();
        let logs = run_shell(squall, &["-c", "tail nights/*/*.log"], &[]).stdout;
        let summary = fs::read(squall.dir().join(format!("nights/{date}/summary.json")));
        let summary = summary.unwrap_or_else(|_| panic!("{}\n{logs}", output.text()));
        let summary: Value = serde_json::from_slice(&summary).expect("it is JSON");
        let mut verdicts = ["valid", "invalid", "unknown"].into_iter().zip(0..);
        let code = verdicts.find(|(verdict, _)| summary["verdict"] == *verdict).map(|it| it.1);
        assert_eq!(Some(exit_code(&output)), code, "{}\n{logs}", output.text());
        assert_eq!(summary["seed"], date);
        assert_eq!(summary["missing_shards"], Value::Array(Vec::new()), "{logs}");
        summary
    };
    // Without the quirk `shards`, every node serves all keys from its own data.
    let broken = night(20_300_101, "");
    assert_eq!(broken["verdict"], "invalid");
    let systems = broken["systems"].as_array().expect("a list");
    assert_eq!(systems.iter().filter_map(|it| it["invalid"].as_u64()).sum::<u64>(), 4, "{broken}");
    // Whether the replays suffice to confirm the fix depends on how often the failure reproduced.
    let fixed = night(20_300_102, "shards");
    assert_ne!(fixed["verdict"], "invalid", "{fixed}");
    for shard in 0..4 {
        let runs = squall.dir().join(format!("nights/20300102/part-{shard}/runs.jsonl"));
        let runs = fs::read_to_string(runs).expect("the shard's runs");
        assert!(runs.contains(&format!("corpus/{shard}/failed-")), "no replay: {runs}");
    }
    let report = squall.run(&["report", "nights"]);
    assert!(report.stdout.contains("linearizab"), "{}", report.text());
    squall.wait_for("the end of all processes", || squall.processes().is_empty());
}

#[test]
#[ignore = "nightly: needs Slurm"]
fn the_slurm_recipe_runs_on_a_real_slurm() {
    let is_installed = || check_installed("sbatch", "slurm-client");
    let Some(squall) = exclusive_cluster_or_skip().filter(|_| is_installed()) else { return };
    fs::write(squall.dir().join("night.sh"), include_str!("../../../docs/examples/slurm.sh"))
        .expect("the recipe");
    let with_slurm = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/with-slurm.sh");
    check_two_nights(&squall, || {
        let state = tempfile::tempdir().expect("a directory for Slurm");
        let state = state.path().to_str().expect("a UTF-8 path");
        run_shell(&squall, &[with_slurm, state, "sh", "night.sh"], &[])
    });
}

#[test]
#[ignore = "nightly: needs GNU parallel"]
fn the_gnu_parallel_recipe_runs_all_shards() {
    let is_installed = || check_installed("parallel", "parallel");
    let Some(squall) = exclusive_cluster_or_skip().filter(|_| is_installed()) else { return };
    check_two_nights(&squall, || {
        run_shell(&squall, &["-c", include_str!("../../../docs/examples/parallel.sh")], &[])
    });
}

/// Parses YAML documents with Debian's Python, or returns `None` if it lacks PyYAML.
fn parse_yaml(text: &str) -> Option<Value> {
    let python = |args: &[&str]| Command::new("/usr/bin/python3").arg("-c").args(args).output();
    if !python(&["import yaml"]).is_ok_and(|output| output.status.success()) {
        report_missing_package("python3-yaml");
        return None;
    }
    let program = "import json, sys, yaml; print(json.dumps([*yaml.safe_load_all(sys.argv[1])]))";
    let output = python(&[program, text]).expect("Python can be started");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Some(serde_json::from_slice(&output.stdout).expect("it is JSON"))
}

#[test]
#[ignore = "nightly: needs PyYAML"]
fn the_commands_of_the_kubernetes_recipe_run_all_shards() {
    let Some(cron_jobs) = parse_yaml(include_str!("../../../docs/examples/kubernetes.yml")) else {
        return;
    };
    let Some(squall) = exclusive_cluster_or_skip() else { return };
    // The test's directory stands in for both the volume and the image's `/store`.
    let run_pod = |job: &Value, index: u64| {
        let container = &job["template"]["spec"]["containers"][0];
        assert_eq!(container["workingDir"], container["volumeMounts"][0]["mountPath"]);
        let script = container["command"][2].as_str().expect("a script").replace("/store/", "./");
        let index = index.to_string();
        let variables = container["env"].as_array().into_iter().flatten();
        let variables = variables.filter_map(|it| it["name"].as_str().zip(it["value"].as_str()));
        let env: Vec<_> = variables.chain([("JOB_COMPLETION_INDEX", index.as_str())]).collect();
        run_shell(&squall, &["-c", &script], &env)
    };
    let [fuzz, merge] = [0, 1].map(|index| &cron_jobs[index]["spec"]["jobTemplate"]["spec"]);
    check_two_nights(&squall, || {
        for index in 0..fuzz["completions"].as_u64().expect("a number of pods") {
            let shard = run_pod(fuzz, index);
            assert_eq!(exit_code(&shard), 0, "{}", shard.text());
        }
        run_pod(merge, 0)
    });
}
