//! End-to-end tests of link faults, on the user-space switch and on the kernel network.

use std::fs;
use std::process::Command;

use crate::common::{CapturedOutput, Squall, exit_code, sandbox_or_skip, skip};
use serde_json::{Value, json};

fn switch_or_skip() -> Option<Squall> {
    let squall = sandbox_or_skip()?;
    if let Err(error) = squall_nemeses::switch::check_access() {
        skip(&format!("there is not a network `switch` here: {error}"));
        return None;
    }
    Some(squall)
}

/// Returns the stage events of all faults of `kind` in the latest run's history.
fn fault_stages(squall: &Squall, kind: &str) -> Vec<Value> {
    let history =
        fs::read_to_string(squall.latest().join("history.jsonl")).expect("the run left a history");
    let lines =
        history.lines().map(|line| serde_json::from_str::<Value>(line).expect("a line is JSON"));
    let of_kind = lines.filter(|line| line["process"] == "nemesis" && line["f"] == kind);
    of_kind.map(|line| line["value"].clone()).collect()
}

fn run_on_network(squall: &Squall, network: &str, system: &str, faults: &str) -> CapturedOutput {
    squall.run(&[
        "run",
        system,
        "--seed",
        "7",
        "--time",
        "9s",
        "--faults",
        faults,
        "--network",
        network,
    ])
}

fn assert_valid_on_switch(squall: &Squall, system: &str, faults: &str) {
    let run = run_on_network(squall, "switch", system, faults);
    assert_valid(squall, &run, "network switch", faults);
    for kind in faults.split(',') {
        let stages = fault_stages(squall, kind);
        let applied =
            stages.iter().find(|stage| stage["stage"] == "applied").expect("it was applied");
        assert_eq!(applied["resolved"]["links"]["back_end"], "switch", "{applied}");
        assert!(applied["resolved"]["links"]["seed"].is_u64(), "{applied}");
    }
    let resolved = read_resolved(squall);
    assert_eq!(
        (&resolved["network"], &resolved["partitions_by"], &resolved["links_by"]),
        (&json!("switch"), &json!("switch"), &json!("switch"))
    );
}

/// Reads the latest run's `resolved.json`.
fn read_resolved(squall: &Squall) -> Value {
    let resolved = fs::read_to_string(squall.latest().join("resolved.json"))
        .expect("the run says what it made of the plan");
    serde_json::from_str(&resolved).expect("it is JSON")
}

/// Asserts that `run` is valid on `network`, that each of `faults` took effect and healed, and that
/// `squall check` agrees.
fn assert_valid(squall: &Squall, run: &CapturedOutput, network: &str, faults: &str) {
    assert_eq!(exit_code(run), 0, "{}", run.text());
    assert!(run.stdout.contains("VALID") && run.stdout.contains(network), "{}", run.stdout);
    assert!(run.stdout.contains("all took effect, all healed"), "{}", run.stdout);
    for kind in faults.split(',') {
        let stages = fault_stages(squall, kind);
        for (stage, expected) in [("probed", true), ("healed", true)] {
            let probed =
                stages.iter().find(|found| found["stage"] == stage).expect("it was probed");
            assert_eq!(probed["probe"]["ok"], expected, "{probed}");
        }
    }
    let checked = squall.run(&["check", "latest"]);
    assert_eq!(exit_code(&checked), 0, "{}", checked.text());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_strict_quorum_is_valid_on_slow_and_lossy_links() {
    let Some(squall) = switch_or_skip() else { return };
    assert_valid_on_switch(&squall, "quorum", "delay,loss,partition");
    let probes = fault_stages(&squall, "loss");
    let probe = probes.iter().find(|stage| stage["stage"] == "probed").expect("it was probed");
    let links = probe["probe"]["effect"]["links"].as_object().expect("each link was looked at");
    for bound in links.values().flat_map(|bounds| bounds.as_array().expect("a list")) {
        let what = bound["what"].as_str().expect("a name");
        let n = what.strip_prefix("lost, out of ").and_then(|it| it.strip_suffix(" datagrams"));
        let n: u32 = n.and_then(|n| n.parse().ok()).expect("a count of losses");
        assert!(n >= 1000, "{bound}");
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn raft_is_valid_while_connections_are_reset_and_links_flap() {
    let Some(squall) = switch_or_skip() else { return };
    assert_valid_on_switch(&squall, "raft", "reset,flapping,duplicate");
}

/// Injects packet loss on a link that is partitioned until `healed_before_ms` before the end of the
/// fault phase.
fn run_loss_during_partition(squall: &Squall, healed_before_ms: u64) -> CapturedOutput {
    let generated =
        squall.run(&["plan", "--seed", "7", "--time", "6s", "--faults", "partition,loss"]);
    let mut plan: Value = serde_json::from_str(&generated.stdout).expect("a plan is JSON");
    let timing = |name: &str| plan["timing"][name].as_u64().expect("a number");
    let (start_ms, cut_ms) = (timing("warm_up_ms"), timing("storm_ms") - healed_before_ms);
    plan["schedule"] = json!([
        {"id": 0, "at_ms": start_ms, "for_ms": cut_ms, "fault": {"partition": {"shape": {"isolate-one": {"target": {"node": "n1"}}}}}},
        {"id": 1, "at_ms": start_ms + 1500, "for_ms": 500, "fault": {"loss": {"on": {"links": ["n1>n2"]}, "quality": {"loss_ppm": 100000}}}},
    ]);
    let file = squall.dir().join("plan.json");
    fs::write(&file, plan.to_string()).expect("the plan can be written");
    squall.run(&["run", "--plan", &file.display().to_string()])
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_fault_that_was_always_masked_makes_the_run_vacuous() {
    let Some(squall) = switch_or_skip() else { return };
    let run = run_loss_during_partition(&squall, 0);
    assert_eq!(exit_code(&run), 3, "{}", run.text());
    assert!(
        run.stdout.contains("VACUOUS")
            && run.stdout.contains("another fault has already cut all of these links"),
        "{}",
        run.stdout
    );
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn the_last_fault_of_its_kind_waits_for_another_one_that_hides_it() {
    let Some(squall) = switch_or_skip() else { return };
    let run = run_loss_during_partition(&squall, 1_500);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    assert!(
        run.stdout.contains("2 faults: 1 partition, 1 loss; all took effect, all healed"),
        "{}",
        run.stdout
    );
}

#[test]
#[ignore = "needs iptables"]
fn link_faults_on_the_kernel_network_work_and_name_their_back_end() {
    let Some(squall) = sandbox_or_skip() else { return };
    let faults = "delay,loss,rate,partition";
    let run = run_on_network(&squall, "kernel", "quorum", faults);
    if exit_code(&run) == 254 {
        assert!(
            run.stderr.contains("`--network kernel` cannot inject this fault on this machine ("),
            "{}",
            run.stderr
        );
        return skip(run.stderr.lines().last().unwrap_or_default());
    }
    let resolved = read_resolved(&squall);
    let by = resolved["links_by"].as_str().expect("what makes links bad has a name");
    let shaping = resolved["links"]["shaping"].as_str().expect("it is one of two");
    assert_eq!(
        (&resolved["network"], by.starts_with(shaping)),
        (&json!("kernel"), true),
        "{resolved}"
    );
    assert_valid(&squall, &run, &format!("network kernel ({by})"), faults);
    assert!(
        run.stderr.contains("network back end: kernel, with link faults ")
            && run.stderr.contains(by),
        "{}",
        run.stderr
    );
    for kind in faults.split(',') {
        let stages = fault_stages(&squall, kind);
        let applied =
            stages.iter().find(|stage| stage["stage"] == "applied").expect("it was applied");
        let links = &applied["resolved"]["links"];
        assert_eq!(
            (&links["shaping"], &links["back_end"]),
            (&json!(shaping), &resolved["partitions_by"])
        );
    }
    let plan = fs::read_to_string(squall.latest().join("plan.json")).expect("a run has a plan");
    let plan: Value = serde_json::from_str(&plan).expect("it is JSON");
    assert_eq!(plan["network"], json!("kernel"), "a replay is on the same network");
}

#[test]
#[ignore = "nightly: needs iptables"]
fn resets_and_client_cuts_work_on_the_kernel_network() {
    let Some(squall) = sandbox_or_skip() else { return };
    let faults = "reset,mtu,client-cut";
    let run = run_on_network(&squall, "kernel", "raft", faults);
    if exit_code(&run) == 254 {
        return skip(run.stderr.lines().last().unwrap_or_default());
    }
    assert_valid(&squall, &run, "network kernel (", faults);
}

#[test]
fn a_network_that_does_not_exist_is_refused_by_name() {
    let unknown = Squall::new().run(&["run", "--network", "netem"]);
    assert_eq!(exit_code(&unknown), 254, "{}", unknown.text());
    assert!(
        unknown.stderr.contains("unknown network `netem`; use kernel or switch"),
        "{}",
        unknown.stderr
    );
}

#[test]
fn all_includes_supported_link_faults_but_not_undetectable_corruption() {
    let squall = Squall::new();
    let plan_with = |options: &[&str]| -> (Vec<String>, String) {
        let plan = squall
            .run(&[&["plan", "--seed", "7", "--faults", "all", "--time", "70s"], options].concat());
        let value: Value = serde_json::from_str(&plan.stdout)
            .unwrap_or_else(|_| panic!("a plan: {}", plan.text()));
        (serde_json::from_value(value["requested"].clone()).expect("names"), plan.stderr)
    };
    let delay = "delay".to_owned();
    for network in
        [&[][..], &["--network", "switch"], &["--network", "kernel"], &["--topology", "3x2"]]
    {
        let (kinds, stderr) = plan_with(network);
        assert!(
            kinds.contains(&delay) && kinds.contains(&"partition".to_owned()),
            "{network:?}: {kinds:?}"
        );
        assert!(!kinds.contains(&"corrupt-past-checksum".to_owned()), "{network:?}: {kinds:?}");
        assert!(!stderr.contains("delay"), "{stderr}");
    }
    for (options, reason) in [
        (&["--lb"][..], "with `balancer`, links can only be cut, not degraded"),
        (&["--overlay", "vxlan"], "with `overlay`, links can only be cut, not degraded"),
        (
            &["--topology", "3x2", "--network", "kernel"],
            "with `topology`, links can only be cut, not degraded, on `--network kernel`; use \
             `--network switch`",
        ),
    ] {
        let (kinds, stderr) = plan_with(options);
        assert!(!kinds.contains(&delay) && kinds.contains(&"partition".to_owned()), "{kinds:?}");
        let lines: Vec<&str> = stderr.lines().filter(|line| line.contains("delay")).collect();
        assert!(lines.len() == 1 && lines[0].ends_with(reason), "one line of reason: {stderr}");
    }
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn without_tun_all_faults_fall_back_to_the_kernel_network() {
    let Some(squall) = sandbox_or_skip() else { return };
    let script = format!(
        "mount -t tmpfs none /dev/net && exec '{}' run raft --seed 3 --time 9s --faults all",
        env!("CARGO_BIN_EXE_squall")
    );
    // Runs as root of a user namespace, so that an ordinary user can mount.
    let output = Command::new("unshare")
        .args(["--user", "--map-root-user", "--mount", "sh", "-c", &script])
        .current_dir(squall.dir())
        .env("NO_COLOR", "1")
        .output()
        .expect("unshare can be started");
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    if text.contains("mount: ") {
        return skip(&text);
    }
    // A run this short may be inconclusive, but it must not report a violation or a harness error.
    assert!(matches!(output.status.code(), Some(0 | 2 | 3)), "{text}");
    assert_eq!(read_resolved(&squall)["network"], json!("kernel"), "{text}");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn pcap_captures_the_packets_of_a_run() {
    let Some(squall) = switch_or_skip() else { return };
    let run = squall.run(&["run", "--seed", "7", "--time", "2s", "--faults", "none", "--pcap"]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    for end in ["n1", "n5", "clients"] {
        let bytes =
            fs::read(squall.latest().join(format!("pcap/{end}.pcap"))).expect("there is a file");
        // Expects the little-endian nanosecond pcap magic, link type 101 (raw IP), and some
        // packets.
        assert_eq!((&bytes[..4], bytes[20]), (&[0x4d, 0x3c, 0xb2, 0xa1][..], 101), "{end}");
        assert!(bytes.len() > 10_000, "{end}: {} bytes", bytes.len());
    }
}
