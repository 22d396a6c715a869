//! Runs with a load balancer or an overlay network, and their effect on clients and faults.

#![allow(
    clippy::unwrap_used,
    clippy::print_stderr,
    reason = "part of tests, though outside a #[test]"
)]

use crate::common::{CapturedOutput, sandbox_or_skip};
use serde_json::Value;

fn read_json_lines(path: &std::path::Path) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Skips the test and returns `true` if the run failed with an error that mentions `feature`.
fn skip_if_unsupported(output: &CapturedOutput, feature: &str) -> bool {
    let missing = output.status.code() == Some(255) && output.stderr.contains(feature);
    if missing {
        crate::common::skip(&output.stderr);
    }
    missing
}

#[test]
#[ignore = "needs iptables"]
fn a_balancer_reaches_all_nodes_and_its_faults_take_effect_and_heal() {
    let Some(squall) = sandbox_or_skip() else { return };
    let output = squall.run(&[
        "run",
        "--lb",
        "--faults",
        "lb-flush,lb-ports",
        "--time",
        "9s",
        "--seed",
        "3",
    ]);
    if skip_if_unsupported(&output, "cannot set up NAT for the load balancer") {
        return;
    }
    assert_eq!(output.status.code(), Some(0), "{}", output.text());
    assert!(
        output.stdout.contains("behind a load balancer")
            && output.stdout.contains("all took effect, all healed"),
        "{}",
        output.stdout
    );

    let history = read_json_lines(&squall.latest().join("history.jsonl"));
    let invocations = history.iter().filter(|line| line["type"] == "invoke");
    let via_balancer = invocations.clone().filter(|line| line["node"] == "lb").count();
    let direct = invocations.filter(|line| line["node"] != "lb").count();
    assert!(
        via_balancer > 500 && direct > 0,
        "{via_balancer} by the balancer, {direct} final reads of the nodes themselves"
    );
    let faults: Vec<&Value> = history
        .iter()
        .filter(|line| line["process"] == "nemesis")
        .map(|line| &line["value"])
        .collect();
    for (stage, kind) in [
        ("probed", "lb-flush"),
        ("healed", "lb-flush"),
        ("probed", "lb-ports"),
        ("healed", "lb-ports"),
    ] {
        let probes =
            history.iter().filter(|line| line["f"] == kind && line["value"]["stage"] == stage);
        let probes: Vec<&Value> = probes.map(|line| &line["value"]["probe"]).collect();
        assert!(
            !probes.is_empty() && probes.iter().all(|probe| probe["ok"] == true),
            "{kind} {stage}: {faults:?}"
        );
        assert!(
            probes.iter().all(|probe| !probe["balancer"]["seen"].as_array().unwrap().is_empty()),
            "{probes:?}"
        );
    }
    // The balancer is round-robin, so every node must have coordinated a request.
    for node in ["n1", "n2", "n3", "n4", "n5"] {
        let trace =
            std::fs::read_to_string(squall.latest().join("nodes").join(node).join("trace.jsonl"))
                .unwrap();
        assert!(trace.contains("\"kind\":\"assign\""), "{node} got no connection");
    }
}

#[test]
#[ignore = "nightly: needs iptables"]
fn a_lost_rack_is_lost_for_clients_behind_a_balancer_too() {
    let Some(squall) = sandbox_or_skip() else { return };
    let output = squall.run(&[
        "run",
        "--topology",
        "3x2",
        "--lb",
        "--faults",
        "rack-down",
        "--time",
        "8s",
        "--seed",
        "4",
    ]);
    if skip_if_unsupported(&output, "cannot set up NAT for the load balancer") {
        return;
    }
    assert_eq!(output.status.code(), Some(0), "{}", output.text());
    assert!(output.stdout.contains("all took effect, all healed"), "{}", output.stdout);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn partitions_of_the_underlay_cut_off_nodes_on_an_overlay() {
    let Some(squall) = sandbox_or_skip() else { return };
    let args = "run --topology 3x1 --overlay vxlan --faults partition,rack-down --time 8s --seed 5";
    let output = squall.run(&args.split(' ').collect::<Vec<_>>());
    if skip_if_unsupported(&output, "VXLAN") {
        return;
    }
    assert_eq!(output.status.code(), Some(0), "{}", output.text());
    assert!(
        output.stdout.contains(", VXLAN") && output.stdout.contains("all took effect, all healed"),
        "{}",
        output.stdout
    );
    let command = std::fs::read_to_string(squall.latest().join("nodes/n2/command.txt")).unwrap();
    assert!(command.contains("--listen 100.64.0.2:"), "{command}");
}

#[test]
fn incompatible_options_are_rejected_with_a_reason() {
    let Some(squall) = sandbox_or_skip() else { return };
    for (args, expected) in [
        ("--faults lb-flush", "add one with `--lb`"),
        ("--lb --network switch", "the load balancer needs kernel NAT"),
        ("--lb --pcap", "remove `pcap`"),
        (
            "--lb --faults delay,kill,loss",
            "links behind a load balancer can be cut (`partition`) but not degraded; remove \
             delay, loss.",
        ),
        (
            "--lb --network kernel --faults delay",
            "links behind a load balancer can be cut (`partition`) but not degraded",
        ),
        ("--overlay vxlan --network switch", "needs the network back end `kernel`"),
        (
            "--overlay vxlan --faults reset",
            "links that carry an overlay network can be cut (`partition`) but not degraded",
        ),
        ("--overlay gre", "invalid value 'gre'"),
        ("--overlay vxlan --lb", "remove one of them"),
        ("--topology 3x2 --cidr 100.64.0.0/16 --overlay vxlan", "choose another address range"),
    ] {
        let all: Vec<&str> = ["run"].into_iter().chain(args.split(' ')).collect();
        let output = squall.run(&all);
        assert_eq!(output.status.code(), Some(254), "{args}: {}", output.text());
        assert!(output.stderr.contains(expected), "{args}: {}", output.stderr);
    }
}
