//! Sends real signals to jobs, reads what they leave, and resumes them.
//! `src/cli/jobs/job_account_tests.rs` cuts their records after every run.

use std::fs;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::common::{
    CapturedOutput, Squall, cluster_or_skip, disks_or_skip, exit_code, require_python,
    wait_for_output,
};

fn read(squall: &Squall, name: &str) -> String {
    fs::read_to_string(squall.dir().join(name)).unwrap_or_default()
}

/// Starts a job, and sends it `signal` once `file` contains `sign`.
fn stop_job(
    squall: &Squall,
    args: &[&str],
    (file, sign): (&str, &str),
    signal: Signal,
) -> CapturedOutput {
    let child = squall.spawn(args);
    squall.wait_for(sign, || read(squall, file).contains(sign));
    kill(Pid::from_raw(child.id().cast_signed()), signal).expect("the job can be signalled");
    let output = wait_for_output(child);
    squall.wait_for("the runs to end", || squall.processes().is_empty());
    output
}

fn assert_interrupted(squall: &Squall, files: &[&str]) {
    for file in files {
        let text = read(squall, file).to_lowercase();
        let says_so = text.contains("interrupted after") || text.contains(r#""interrupted": true"#);
        assert!(
            says_so && !text.contains("may ship") && !text.contains("✓ valid"),
            "{file}: {text}"
        );
    }
}

#[test]
#[ignore = "slow: runs real clusters"]
fn a_campaign_that_ci_stops_is_not_valid() {
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let Some(squall) = cluster_or_skip() else { return };
        let args = [
            "fuzz",
            "raft",
            "--budget=1h",
            "--seed=1",
            "--out=f",
            "--faults=none",
            "--",
            "--time=1s",
        ];
        let output = stop_job(&squall, &args, ("f/runs.jsonl", r#""why":"search""#), signal);
        assert_eq!(exit_code(&output), if signal == Signal::SIGTERM { 130 } else { -1 });
        assert_interrupted(
            &squall,
            &["f/summary.txt", "f/summary.md", "f/summary.json", "f/junit.xml", "f/fuzz.html"],
        );
        assert!(
            squall.run(&["report", "f"]).stdout.starts_with("The latest campaign was interrupted")
        );
    }
}

#[test]
#[ignore = "slow: runs real clusters"]
fn a_running_campaign_cannot_be_resumed() {
    let Some(squall) = cluster_or_skip() else { return };
    let args = ["fuzz", "raft", "--budget=1m", "--seed=1", "--out=f", "--faults=none"];
    let first = squall.spawn(&args);
    squall.wait_for("the campaign to start", || !read(&squall, "f/summary.txt").is_empty());
    let second = squall.run(&args);
    kill(Pid::from_raw(first.id().cast_signed()), Signal::SIGTERM).unwrap();
    assert_eq!(exit_code(&wait_for_output(first)), 130);
    assert_eq!(exit_code(&second), 254, "{}", second.text());
    assert!(second.stderr.contains("another job is writing to f"), "{}", second.text());
}

#[test]
#[ignore = "nightly: runs real clusters"]
fn a_campaign_does_not_reuse_the_runs_of_another_program() {
    let Some(squall) = cluster_or_skip() else { return };
    let program = squall.copy_program("new");
    let args = "fuzz raft --program=new --runs=1 --seed=1 --faults=none -- --time=1s";
    let args: Vec<&str> = args.split(' ').collect();
    squall.run(&args);
    assert!(squall.run(&args).stderr.contains("resuming after"));
    fs::write(&program, [fs::read(&program).unwrap(), vec![0]].concat()).unwrap();
    let output = squall.run(&args);
    assert!(exit_code(&output) == 254 && output.stderr.contains("/new"), "{}", output.text());
}

#[test]
#[ignore = "slow: runs real clusters"]
fn a_gate_resumes_unless_its_program_has_changed() {
    let Some(squall) = cluster_or_skip() else { return };
    let program = squall.copy_program("new");
    let gate = "squall_gate = 1\n[[check]]\nname = 'x'\nruns = 3\nprogram = 'new'\n\
                run = 'raft --faults none --time 2s --rate 300'";
    fs::write(squall.dir().join("gate.toml"), gate).unwrap();
    let (args, first_run) = (["gate", "gate.toml", "--out=g"], ("g/gate.txt", "after 1 of 3"));
    assert_eq!(exit_code(&stop_job(&squall, &args, first_run, Signal::SIGINT)), 130);
    assert_interrupted(
        &squall,
        &["g/gate.txt", "g/gate.md", "g/gate.json", "g/junit.xml", "g/gate.html"],
    );
    fs::write(&program, [fs::read(&program).unwrap(), vec![0]].concat()).unwrap();
    fs::remove_file(squall.dir().join(first_run.0)).unwrap();
    let changed = stop_job(&squall, &args, first_run, Signal::SIGKILL);
    assert!(
        changed.stderr.contains("not resuming") && changed.stderr.contains("changes in: new"),
        "{}",
        changed.text()
    );
    let resumed = squall.run(&args);
    assert!(resumed.stderr.contains("resuming after") && !resumed.stderr.contains("run 1 of 3"));
    assert_eq!(exit_code(&resumed), 0, "{}", resumed.text());
    assert!(!read(&squall, "g/gate.txt").contains("nterrupted"));
    assert!(!squall.dir().join("g/unfinished.jsonl").exists());
}

#[test]
#[ignore = "nightly: runs real clusters"]
fn a_resumed_comparison_finds_the_setting_that_skips_fsync() {
    let Some(squall) = disks_or_skip() else { return };
    require_python();
    let store = include_str!("../data/upgrade_store.py")
        .replace("SYNCS = not (", "SYNCS = os.environ['sync'] == 'on' and not (");
    fs::write(squall.dir().join("store.py"), store).unwrap();
    let file = "port = 8080\nrun = 'exec python3 $FILES/store.py $IP $PEERS'\nleader = 'http://$IP:8080/leader'\n\
        [settings]\nsync = ['off', 'on']\n[usual]\nrate = 150\n\
        [http]\nread = 'GET /$KEY'\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\nfailed = [503]";
    fs::write(squall.dir().join("db.toml"), file).unwrap();
    let args = ["compare", "db.toml", "--runs=1", "--time=8s", "--out=c"];
    stop_job(&squall, &args, ("c/compare.txt", "after 1 of 6"), Signal::SIGKILL);
    assert_interrupted(
        &squall,
        &["c/compare.txt", "c/compare.csv", "c/compare.json", "c/compare.html"],
    );
    let output = squall.run(&args);
    assert!(
        exit_code(&output) == 0 && output.stderr.contains("resuming after"),
        "{}",
        output.text()
    );
    let json: Value = serde_json::from_str(&read(&squall, "c/compare.json")).unwrap();
    assert_ne!(json["use"], "sync=off", "{}", output.text());
    let (calm, power) = (&json["cells"][0]["runs"][0], &json["cells"][2]["runs"][0]);
    assert!(calm["answered"].as_f64() > calm["served"].as_f64() || calm["served"] == 1.0, "{calm}");
    assert_eq!((&power["violated"], &power["unclaimed_violation"]), (&false.into(), &true.into()));
    assert!(output.stdout.contains("with power failures, sync=off lost"), "{}", output.text());
}
