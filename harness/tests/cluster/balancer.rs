//! Runs with a load balancer or an overlay network, and their effect on clients and faults.

#![allow(
    clippy::unwrap_used,
    clippy::print_stderr,
    reason = "part of tests, though outside a #[test]"
)]

use crate::common::{Said, sandbox_or_skip};
use serde_json::Value;

fn lines(path: &std::path::Path) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Skips the test and returns `true` if the run failed with an error that mentions `feature`.
fn lacks(said: &Said, piece: &str) -> bool {
    let missing = said.status.code() == Some(255) && said.stderr.contains(piece);
    if missing {
        crate::common::skip(&said.stderr);
    }
    missing
}

#[test]
#[ignore = "needs iptables"]
fn clients_behind_a_balancer_reach_all_nodes_and_its_faults_bite_and_heal() {
    let Some(squall) = sandbox_or_skip() else { return };
    let said = squall.run(&[
        "run",
        "--lb",
        "--faults",
        "lb-flush,lb-ports",
        "--time",
        "9s",
        "--seed",
        "3",
    ]);
    if lacks(&said, "cannot set up NAT for the load balancer") {
        return;
    }
    assert_eq!(said.status.code(), Some(0), "{}", said.text());
    assert!(
        said.stdout.contains("behind a load balancer")
            && said.stdout.contains("all took effect, all healed"),
        "{}",
        said.stdout
    );

    let history = lines(&squall.latest().join("history.jsonl"));
    let of_clients = history.iter().filter(|line| line["type"] == "invoke");
    let during = of_clients.clone().filter(|line| line["node"] == "lb").count();
    let direct = of_clients.filter(|line| line["node"] != "lb").count();
    assert!(
        during > 500 && direct > 0,
        "{during} by the balancer, {direct} final reads of the nodes themselves"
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
        let proofs =
            history.iter().filter(|line| line["f"] == kind && line["value"]["stage"] == stage);
        let proofs: Vec<&Value> = proofs.map(|line| &line["value"]["probe"]).collect();
        assert!(
            !proofs.is_empty() && proofs.iter().all(|proof| proof["ok"] == true),
            "{kind} {stage}: {faults:?}"
        );
        assert!(
            proofs.iter().all(|proof| !proof["balancer"]["seen"].as_array().unwrap().is_empty()),
            "{proofs:?}"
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
    let said = squall.run(&[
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
    if lacks(&said, "cannot set up NAT for the load balancer") {
        return;
    }
    assert_eq!(said.status.code(), Some(0), "{}", said.text());
    assert!(said.stdout.contains("all took effect, all healed"), "{}", said.stdout);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn nodes_above_an_overlay_are_cut_off_by_cuts_below_it() {
    let Some(squall) = sandbox_or_skip() else { return };
    let args = "run --topology 3x1 --overlay vxlan --faults partition,rack-down --time 8s --seed 5";
    let said = squall.run(&args.split(' ').collect::<Vec<_>>());
    if lacks(&said, "VXLAN") {
        return;
    }
    assert_eq!(said.status.code(), Some(0), "{}", said.text());
    assert!(
        said.stdout.contains(", VXLAN") && said.stdout.contains("all took effect, all healed"),
        "{}",
        said.stdout
    );
    let command = std::fs::read_to_string(squall.latest().join("nodes/n2/command.txt")).unwrap();
    assert!(command.contains("--listen 100.64.0.2:"), "{command}");
}

#[test]
fn what_does_not_go_together_is_refused_in_a_sentence() {
    let Some(squall) = sandbox_or_skip() else { return };
    for (args, words) in [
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
        let said = squall.run(&all);
        assert_eq!(said.status.code(), Some(254), "{args}: {}", said.text());
        assert!(said.stderr.contains(words), "{args}: {}", said.stderr);
    }
}
