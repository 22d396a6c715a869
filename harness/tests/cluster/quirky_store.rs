//! Helpers for running `tests/data/quirky_store.py`, a store whose arguments select its quirks.

use std::fs;

use serde_json::Value;

use crate::common::{CapturedOutput, Squall, exit_code, require_python};

/// The command that starts the store. Append quirks as arguments.
pub(crate) const STORE_COMMAND: &str = "exec python3 $FILES/store.py $IP";

/// Writes the store and a `store.toml` with the command `run` and the additional `fields`.
pub(crate) fn write_cluster_file(squall: &Squall, run: &str, fields: &str) {
    require_python();
    fs::write(squall.dir().join("store.py"), include_str!("../data/quirky_store.py"))
        .expect("a file of the test");
    let http = "[http]\nread = 'GET /$KEY'\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\nfailed = [503]\n";
    // Servers that are told of no peers would first be observed for some seconds.
    let run = format!(": $PEERS; {run}");
    let file = format!("port = 8080\nrun = {run:?}\n{fields}\n{http}");
    fs::write(squall.dir().join("store.toml"), file).expect("a file of the test");
}

/// Runs `squall VERB store.toml OPTIONS`.
pub(crate) fn run_subcommand(squall: &Squall, verb: &str, options: &str) -> CapturedOutput {
    let args: Vec<&str> = [verb, "store.toml"].into_iter().chain(options.split(' ')).collect();
    squall.run(&args)
}

/// Runs the store, asserts the exit code and returns the output joined into one line.
pub(crate) fn run_store(squall: &Squall, options: &str, code: i32) -> String {
    expect_exit_code(&run_subcommand(squall, "run", &format!("--rate 200 {options}")), code)
}

/// Asserts the exit code and returns the output joined into one line.
pub(crate) fn expect_exit_code(output: &CapturedOutput, code: i32) -> String {
    assert_eq!(exit_code(output), code, "{}", output.text());
    output.text().split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Generates a plan from `options`, applies `change` and runs it like `run_store`.
pub(crate) fn run_modified_plan(
    squall: &Squall,
    options: &str,
    code: i32,
    change: impl FnOnce(&mut Value),
) -> String {
    let plan = run_subcommand(squall, "plan", &format!("--rate 200 {options}"));
    let mut plan: Value = serde_json::from_str(&plan.stdout).expect("a plan");
    change(&mut plan);
    fs::write(squall.dir().join("plan.json"), plan.to_string()).expect("a file of the test");
    expect_exit_code(&squall.run(&["run", "--plan", "plan.json"]), code)
}

/// Reads the latest run's `verdict.json`.
pub(crate) fn read_verdict(squall: &Squall) -> Value {
    serde_json::from_slice(
        &fs::read(squall.latest().join("verdict.json")).expect("a file of the test"),
    )
    .expect("a file of the test")
}

/// Reads n1's log from the latest run.
pub(crate) fn read_node_log(squall: &Squall) -> String {
    fs::read_to_string(squall.latest().join("nodes/n1/log.txt")).expect("a file of the test")
}
