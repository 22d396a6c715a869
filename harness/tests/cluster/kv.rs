//! Tests of `squall node` and `squall kv` as used by hand, on a cluster without a sandbox.

use std::process::Child;

use crate::common::{Squall, exit_code};

/// A node process that is killed on drop.
struct KvNodeProcess(Child);

impl Drop for KvNodeProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_person_starts_nodes_and_talks_to_them() {
    let squall = Squall::new();
    // The address is unique to this test process, and the ports are below the ephemeral range. A
    // port that the kernel chose could go to another test before the node listens on it.
    let [.., high, low] = std::process::id().to_be_bytes();
    let addresses = [17_101, 17_102, 17_103].map(|port| format!("127.77.{high}.{low}:{port}"));
    let _nodes: Vec<KvNodeProcess> = (1..=3)
        .map(|number| {
            let mut args: Vec<String> = [
                "node",
                "quorum",
                "--id",
                &format!("n{number}"),
                "--listen",
                &addresses[number - 1],
            ]
            .iter()
            .map(ToString::to_string)
            .collect();
            for (peer, address) in (1..).zip(&addresses) {
                args.extend(["--peer".into(), format!("n{peer}={address}")]);
            }
            let dir = squall.dir();
            std::fs::create_dir(dir.join(format!("n{number}"))).expect("a folder for data");
            args.extend(["--data".into(), dir.join(format!("n{number}")).display().to_string()]);
            args.extend([
                "--trace".into(),
                dir.join(format!("n{number}.jsonl")).display().to_string(),
            ]);
            KvNodeProcess(squall.spawn(&args.iter().map(String::as_str).collect::<Vec<_>>()))
        })
        .collect();
    let kv = |args: &[&str], node: usize| {
        squall.run(&[&["kv"], args, &["--node", &addresses[node]]].concat())
    };
    squall.wait_for("all nodes", || {
        (0..3).all(|node| {
            let status = kv(&["status"], node);
            exit_code(&status) == 0 && status.stdout.contains(r#""peers_connected":2"#)
        })
    });

    let nothing = kv(&["get", "colour"], 0);
    assert_eq!((exit_code(&nothing), nothing.stdout.as_str()), (0, ""), "{}", nothing.text());
    let put = kv(&["put", "colour", "blue"], 1);
    assert!(exit_code(&put) == 0 && put.stdout.contains("stored"), "{}", put.text());
    let got = kv(&["get", "colour"], 2);
    assert_eq!((exit_code(&got), got.stdout.as_str()), (0, "blue\n"), "{}", got.text());
}

#[test]
fn a_node_that_cannot_be_reached_is_named() {
    let squall = Squall::new();
    let output = squall.run(&["kv", "status", "--node", "127.0.0.1:1"]);
    assert_eq!(exit_code(&output), 255, "{}", output.text());
    assert!(output.stderr.contains("127.0.0.1:1"), "{}", output.text());
    assert_eq!(exit_code(&squall.run(&["kv", "status", "--node", "nonsense"])), 254);
}

#[test]
fn a_node_rejects_an_impossible_quorum() {
    let squall = Squall::new();
    let dir = squall.dir().display().to_string();
    let base = [
        "node",
        "quorum",
        "--id",
        "n1",
        "--listen",
        "127.0.0.1:0",
        "--peer",
        "n1=127.0.0.1:1",
        "--data",
        &dir,
    ];
    let output = squall.run(&[&base[..], &["--trace", "/dev/null", "--n", "3"]].concat());
    assert_eq!(exit_code(&output), 254, "{}", output.text());
}
