//! Tests runs with `--no-sandbox`.

use std::fs;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::common::{
    CapturedOutput, Squall, cluster_or_skip, exit_code, require_python, sandbox_or_skip,
};

/// Writes a cluster file whose `run` has `before` and `after` around the store's command.
pub(crate) fn write_store(squall: &Squall, before: &str, after: &str) {
    require_python();
    let file = format!(
        "port = 80\nrun = '{before} python3 -S $FILES/store.py {after}'\n\
         usual = {{ nodes = 3, rate = 100 }}\n\
         [http]\nread = 'GET /$KEY'\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\n"
    );
    fs::write(squall.dir().join("squall.toml"), file).expect("a cluster file");
    let store = include_str!("../data/unconfined_store.py");
    fs::write(squall.dir().join("store.py"), store).expect("a store");
}

#[track_caller]
pub(crate) fn expect(output: &CapturedOutput, code: i32, text: &str) {
    assert!(exit_code(output) == code && output.text().contains(text), "{}", output.text());
}

fn run(squall: &Squall, line: &str) -> CapturedOutput {
    squall.run(&Vec::from_iter(line.split(' ').chain(["--no-sandbox"])))
}

fn node_log(squall: &Squall, node: &str) -> String {
    fs::read_to_string(squall.latest().join(format!("nodes/{node}/log.txt"))).unwrap_or_default()
}

#[test]
fn a_correct_store_is_valid_and_leaves_nothing_behind() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "", "daemon brief");
    expect(&run(&squall, "run --faults partition,kill,pause --time 8s"), 0, "no sandbox");
    let resolved = fs::read_to_string(squall.latest().join("resolved.json")).unwrap();
    let resolved: Value = serde_json::from_str(&resolved).unwrap();
    assert_eq!((&resolved["no_sandbox"], &resolved["network"]), (&true.into(), &"relay".into()));
    assert!(node_log(&squall, "n2").contains("listening on 127."));
    assert_eq!(squall.processes(), [""; 0]);
    assert!(!squall.latest().join(".unconfined").exists());
}

#[test]
fn no_process_outlives_a_killed_run() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "", "daemon");
    let mut child = squall.spawn(&["run", "--no-sandbox", "--faults=pause", "--time=10m"]);
    let is_daemon = |line: &&String| line.starts_with("sleep 600");
    squall.wait_for("the daemons", || squall.processes().iter().filter(is_daemon).count() == 3);
    child.kill().unwrap();
    child.wait().unwrap();
    squall.wait_for("the end of all processes", || squall.processes().is_empty());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn no_node_outlives_the_death_of_all_of_squalls_processes() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "", "daemon");
    let mut child = squall.spawn(&["run", "--no-sandbox", "--faults=none", "--time=10m"]);
    let log = squall.latest().join("history.jsonl");
    squall.wait_for("the load", || fs::read_to_string(&log).is_ok_and(|it| it.contains("storm")));
    let program = fs::canonicalize(env!("CARGO_BIN_EXE_squall")).unwrap();
    let mut own = Vec::from_iter(squall_nemeses::with_descendants(&[child.id()]));
    own.retain(|pid| fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|it| it == program));
    // Stopped processes cannot react to each other's end.
    for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
        for pid in &own {
            let _ = kill(Pid::from_raw(pid.cast_signed()), signal);
        }
    }
    child.wait().unwrap();
    squall.wait_for("the end of all processes", || squall.processes().is_empty());
}

#[test]
#[ignore = "slow: runs four clusters"]
fn a_difference_that_mattered_is_named() {
    let Some(squall) = cluster_or_skip() else { return };
    let port = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    for (switch, code, text) in [
        ("alone", 2, "no node ever contacted another"),
        ("eintr", 2, "failed with EINTR"),
        ("local", 255, "share UDP port"),
    ] {
        write_store(&squall, &format!("UDP_PORT={port}"), switch);
        expect(&run(&squall, "run --faults none --time 3s"), code, text);
        expect(&squall.run(&["check", "results/latest/history.jsonl"]), code, text);
    }
    write_store(&squall, "exit 1;", "");
    expect(&run(&squall, "run"), 255, "possible cause: without the sandbox");
}

#[test]
#[ignore = "slow: runs a campaign"]
fn a_job_whose_runs_meet_in_a_file_goes_on_with_one_at_a_time() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "echo started >>$FILES/log;", "");
    let line = "fuzz --no-sandbox --jobs 2 --runs 3 -- --faults pause --time 4s";
    let output = squall.run(&Vec::from_iter(line.split(' ')));
    expect(&output, 0, "going on with one run at a time");
    assert!(!output.text().contains("inconclusive"), "{}", output.text());
}

#[test]
fn what_needs_the_sandbox_is_refused_before_the_start() {
    let squall = Squall::new();
    for line in [
        "run quorum --faults kill,power",
        "run quorum --faults loss",
        "run quorum --faults cpu",
        "run quorum --lb",
        "run quorum --pcap",
        "run quorum --network kernel",
        "compare --r 1..2 --faults loss",
    ] {
        expect(&run(&squall, line), 254, "the sandbox");
        assert!(!squall.dir().join("results").exists(), "{line}");
    }
}

#[test]
#[ignore = "slow: runs four clusters"]
fn a_partition_that_traffic_can_bypass_does_not_count() {
    for (switch, channel) in [
        ("udp", "UDP port 7946"),
        ("sender", "UDP port"),
        ("unix", "Unix socket"),
        ("file", "the file"),
    ] {
        let Some(squall) = cluster_or_skip() else { return };
        write_store(&squall, "", switch);
        let output = run(&squall, "run --faults partition --time 6s");
        expect(&output, 3, "can bypass the relay");
        expect(&squall.run(&["check", "results/latest/history.jsonl"]), 3, channel);
    }
}

#[test]
#[ignore = "slow: runs three clusters"]
fn a_store_is_not_blamed_for_what_it_lacks_without_the_sandbox() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "", "fixed cache");
    expect(&run(&squall, "run --faults none --time 3s"), 255, "tried to reach 10.77.0.2");

    let shared = tempfile::tempdir_in("/tmp").unwrap();
    write_store(&squall, &format!("DB={}/$NODE", shared.path().display()), "");
    expect(&run(&squall, "run --faults none --time 3s"), 0, "which Squall never erases");
    let again = run(&squall, "run --faults none --time 3s --seed 2");
    assert!(matches!(exit_code(&again), 2 | 255), "{}", again.text());
    assert!(again.text().contains(&*shared.path().to_string_lossy()), "{}", again.text());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_wipe_erases_nothing_outside_the_run() {
    let Some(squall) = cluster_or_skip() else { return };
    let link = "mkdir $FILES/$NODE; rmdir $HOME; ln -s $FILES/$NODE $HOME; cd $HOME; touch kept;";
    write_store(&squall, link, "");
    expect(&run(&squall, "run --faults wipe --time 6s"), 255, "does not erase it");
    assert!(["n1", "n2", "n3"].iter().all(|it| squall.dir().join(it).join("kept").exists()));
}

#[test]
#[ignore = "slow: runs two clusters"]
fn data_beside_the_cluster_file_is_neither_wiped_nor_blamed() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "DB=$FILES/$NODE", "");
    expect(&run(&squall, "run --faults wipe --time 6s"), 3, "does not count");
    let again = run(&squall, "run --faults none --time 3s --seed 2");
    assert!(matches!(exit_code(&again), 2 | 255), "{}", again.text());
}

#[test]
#[ignore = "slow: runs four clusters"]
fn a_violation_replays_in_the_other_mode() {
    let Some(squall) = sandbox_or_skip() else { return };
    write_store(&squall, "", "cache");
    expect(&run(&squall, "run --faults partition --time 6s"), 1, "--runs 10 --no-sandbox`");
    let replayed = squall.run(&["replay", "latest"]);
    assert!(exit_code(&replayed) == 1 && !replayed.stdout.contains("no sandbox"));
    expect(&run(&squall, "replay latest"), 1, "no sandbox");
}

#[test]
#[ignore = "nightly: runs four clusters"]
fn each_link_fault_of_the_relay_takes_effect() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "", "");
    for system in ["raft", "squall.toml"] {
        for faults in ["delay,reset,client-cut", "rack-down,region-slow --topology 3x1x1"] {
            expect(&run(&squall, &format!("run {system} --faults {faults}")), 0, "no sandbox");
        }
    }
}

#[test]
#[ignore = "slow: runs four clusters"]
fn what_an_earlier_run_left_in_tmp_accuses_no_store() {
    let Some(squall) = cluster_or_skip() else { return };
    for check in ["mkdir PLACE/lock", "echo $$ >> PLACE/ids && test $(wc -l < PLACE/ids) = 1"] {
        let place = tempfile::tempdir_in("/tmp").unwrap();
        write_store(&squall, "", "");
        let path = squall.dir().join("squall.toml");
        let check = check.replace("PLACE", place.path().to_str().unwrap());
        let driver = format!("[driver]\nfinally = '{check}'\n");
        fs::write(&path, fs::read_to_string(&path).unwrap() + &driver).unwrap();
        expect(&run(&squall, "run --faults none --time 2s"), 0, "VALID");
        expect(&run(&squall, "run --faults none --time 2s"), 2, "a client or driver used");
    }
}
