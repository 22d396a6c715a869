//! Drives a Squall run from `cargo test`. Put this file into `tests/`, add the dev-dependency
//! `serde_json`, and replace `STORE` with your cluster file.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::Value;

const STORE: &str = "raft";

struct Scenario {
    squall: Child,
    answers: BufReader<ChildStdout>,
}

impl Scenario {
    fn start() -> Scenario {
        let mut squall = Command::new("squall")
            .args(["run", STORE, "--scenario", "-", "--out", env!("CARGO_TARGET_TMPDIR")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("squall is installed");
        let answers = BufReader::new(squall.stdout.take().unwrap());
        Scenario { squall, answers }
    }

    fn step(&mut self, line: &str) -> Value {
        writeln!(self.squall.stdin.as_mut().unwrap(), "{line}").unwrap();
        let mut answer = String::new();
        self.answers.read_line(&mut answer).unwrap();
        let answer: Value = serde_json::from_str(&answer).unwrap();
        assert!(answer["error"].is_null(), "{answer}");
        answer
    }
}

impl Drop for Scenario {
    /// Closes Squall's input, so that it stops the cluster even after a failed assertion.
    fn drop(&mut self) {
        let _ = self.squall.wait();
    }
}

#[test]
fn a_write_survives_the_restart_of_its_leader() {
    let mut scenario = Scenario::start();
    let written = scenario.step("wait for write x 1 at leader");
    scenario.step(&format!("restart {}", written["node"].as_str().unwrap()));
    assert_eq!(scenario.step("wait for read x")["value"], 1);
    assert_eq!(scenario.step("end")["verdict"], "valid");
}
