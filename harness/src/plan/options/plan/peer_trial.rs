//! Finds out whether a cluster file that names no peer describes a single server, by starting three
//! nodes in a run of their own (`run/peer_trial.rs`).
//!
//! A command makes each trial once, and passes the results on to its runs.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::{Mutex, MutexGuard};

use super::PlanArgs;
use crate::host::runner::{TRANSFER_TIMEOUT, run_tool};
use crate::plan::options::run_options::RunOptions;
use crate::results::LATEST;
use crate::stores::cluster_file::ClusterFileSettings;
use crate::support::codec;
use crate::support::console::stdout;
use crate::support::hash::sha256_hex;

/// If this variable is set, a run makes the trial instead of testing the store.
pub(crate) const TRIAL_VARIABLE: &str = "SQUALL_PEER_TRIAL";

/// The file in the run directory that says whether the nodes were unrelated.
pub(crate) const RESULT_FILE: &str = "unrelated.json";

const RESULTS_VARIABLE: &str = "SQUALL_PEER_TRIAL_RESULTS";

/// The options of a trial, besides those that say how to start the store.
const TRIAL_ARGS: &str = "run --supervised --examine --only-record --nodes=3 --faults=none";

/// Every built-in client has registers. An SQL server with several nodes needs a named guarantee.
const BUILT_IN_CLIENT_ARGS: [&str; 2] = ["--workload=register", "--promises=linearizable"];

/// The result of each trial, by the hash of its options.
type TrialResults = BTreeMap<String, Option<bool>>;

/// `None` in commands that must start no node, such as `squall plan`.
static RESULTS: Mutex<Option<TrialResults>> = Mutex::new(None);

fn lock_results() -> MutexGuard<'static, Option<TrialResults>> {
    RESULTS.lock().expect("no holder of this lock panics")
}

/// Lets this process make trials.
pub(crate) fn allow_trials() {
    let inherited = std::env::var(RESULTS_VARIABLE).unwrap_or_default();
    *lock_results() = Some(codec::from_json(&inherited).unwrap_or_default());
}

pub(crate) fn pass_results_to_child(command: &mut Command) {
    if let Some(results) = lock_results().as_ref().filter(|it| !it.is_empty()) {
        command.env(RESULTS_VARIABLE, codec::to_json(results));
    }
}

/// Returns whether the nodes that `options` start from `file` are unrelated servers, or `None` if
/// that cannot be observed.
pub(super) fn are_nodes_unrelated(
    file: &ClusterFileSettings,
    options: &RunOptions,
) -> Option<bool> {
    let mut results = lock_results();
    let Some(results) = results.as_mut() else {
        stdout::print_note_once(
            "a run first observes three nodes, and tests only one if they are unrelated servers; \
             `--nodes` fixes the number",
        );
        return None;
    };
    let mut test = PlanArgs::default();
    test.system = Some(options.test.system_name().to_owned());
    test.set = options.test.set.clone();
    let mut store =
        RunOptions { test, program: options.program.clone(), ..RunOptions::default() }.to_args();
    let mut observe = |args: &[String]| {
        *results.entry(sha256_hex(codec::to_json(&args))).or_insert_with(|| {
            stdout::print_note_once(&format!(
                "{} names no peers; observing whether three nodes find each other",
                file.name
            ));
            run_trial(args)
        })
    };
    if file.cluster.protocol().is_some() {
        store.extend(BUILT_IN_CLIENT_ARGS.map(String::from));
        return observe(&store);
    }
    if let Some(are_unrelated) = observe(&store) {
        return Some(are_unrelated);
    }
    // A client program need not have the file's default workload.
    store.push(format!("--workload={}", options.test.workload.as_ref()?));
    observe(&store)
}

/// A trial that fails has no result. The run that follows reports the error.
fn run_trial(store_args: &[String]) -> Option<bool> {
    let out = tempfile::tempdir().ok()?;
    let mut command = Command::new("/proc/self/exe");
    command.args(TRIAL_ARGS.split(' ')).args(store_args).arg("--out").arg(out.path());
    command.env(TRIAL_VARIABLE, "1");
    // The run may have to download its program, and has its own limits for the rest.
    run_tool(&mut command, TRANSFER_TIMEOUT).ok()?;
    let result = codec::read_file(out.path().join(LATEST).join(RESULT_FILE)).ok()?;
    codec::from_json(&result).ok()
}
