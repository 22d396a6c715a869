//! The controls of the exits that an `fd` fault does and does not explain.

use std::fs;

use super::{expect, run_in_both_modes, write_store};
use crate::common::{Squall, cluster_or_skip};

const RESTARTED: &str = "Squall restarted `n1` at";
const CRASHED: &str = "crash: node n1 exited unexpectedly";
const FORBIDS_FATAL: &str = "log.never = ['FATAL']";

/// One fault, which is healed long before the run ends.
const SCHEDULE: &str = r#"[
    {"id": 0, "at_ms": 1200, "for_ms": 500, "fault": {"fd": {"target": {"node": "n1"}, "spare": 0}}}
]"#;

/// The same fault, and a pause that begins under it and ends 1.9 s after its heal. The recovery
/// is due while the node is down.
const PAUSED_SCHEDULE: &str = r#"[
    {"id": 0, "at_ms": 800, "for_ms": 1400, "fault": {"fd": {"target": {"node": "n1"}, "spare": 0}}},
    {"id": 1, "at_ms": 2000, "for_ms": 2100, "fault": {"pause": {"target": {"node": "n1"}}}}
]"#;

struct DescriptorControl {
    /// What `descriptor_watch.py` does when the descriptors run out.
    reaction: &'static str,
    /// The switches of `control_store.py`.
    switches: &'static str,
    /// Further lines of the cluster file.
    fields: &'static str,
    schedule: &'static str,
}

impl DescriptorControl {
    fn new(reaction: &'static str) -> DescriptorControl {
        DescriptorControl { reaction, switches: "", fields: "", schedule: SCHEDULE }
    }

    fn write_files(&self, squall: &Squall) {
        write_store(squall, self.switches, self.fields);
        let write =
            |name, text: &str| fs::write(squall.dir().join(name), text).expect("a test file");
        write("watch.py", include_str!("../../data/descriptor_watch.py"));
        let file = fs::read_to_string(squall.dir().join("store.toml")).expect("a test file");
        let watched = format!("$FILES/watch.py {} $FILES/store.py node", self.reaction);
        write("store.toml", &file.replace("$FILES/store.py node", &watched));
    }

    #[track_caller]
    fn assert_ends_with(&self, code: i32, text: &str) {
        let Some(squall) = cluster_or_skip() else { return };
        self.write_files(&squall);
        let line = "plan store.toml --nodes 1 --rate 100 --time 5s --faults fd --seed 1";
        let planned = squall.run(&Vec::from_iter(line.split(' ')));
        let mut plan: serde_json::Value = serde_json::from_str(&planned.stdout).expect("a plan");
        plan["schedule"] = serde_json::from_str(self.schedule).expect("a schedule");
        fs::write(squall.dir().join("plan.json"), plan.to_string()).expect("a test file");

        let run = run_in_both_modes(&squall, &["run", "--plan", "plan.json"]);
        assert_eq!(expect(&run, code, text), Ok(()));
        let again = squall.run(&["check", "latest"]);
        assert_eq!(expect(&again, code, text), Ok(()));
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_node_that_exits_without_descriptors_is_restarted() {
    let control = DescriptorControl::new("log-and-exit");
    DescriptorControl { fields: FORBIDS_FATAL, ..control }.assert_ends_with(0, RESTARTED);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_segfault_without_descriptors_is_a_crash() {
    DescriptorControl::new("segfault").assert_ends_with(1, CRASHED);
}

#[test]
#[ignore = "nightly: runs two clusters"]
fn an_fd_fault_explains_an_exit_only_until_just_after_its_heal() {
    DescriptorControl::new("exit-at-heal").assert_ends_with(0, RESTARTED);
    DescriptorControl::new("exit-later").assert_ends_with(1, CRASHED);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_node_that_is_paused_at_the_heal_may_exit_when_it_resumes() {
    let control = DescriptorControl::new("exit-at-heal");
    DescriptorControl { schedule: PAUSED_SCHEDULE, ..control }.assert_ends_with(0, RESTARTED);
}

#[test]
#[ignore = "nightly: runs a campaign and a comparison"]
fn jobs_say_that_a_node_was_restarted() {
    let Some(squall) = cluster_or_skip() else { return };
    DescriptorControl::new("exit").write_files(&squall);
    for mut job in [
        vec!["fuzz", "store.toml", "--runs=1", "--", "--nodes=1"],
        vec!["compare", "store.toml --nodes=1", "store.toml --nodes=2", "--runs=1"],
    ] {
        job.extend(["--time=5s", "--faults=fd"]);
        let output = squall.run(&job);
        assert_eq!(expect(&output, 0, "note: in a run, Squall restarted `n"), Ok(()));
    }
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn an_fd_fault_excuses_no_forbidden_line_of_a_node_that_keeps_running() {
    let control = DescriptorControl { fields: FORBIDS_FATAL, ..DescriptorControl::new("log") };
    control.assert_ends_with(1, "FATAL: cannot open a file");
}

#[test]
#[ignore = "nightly: runs two clusters"]
fn a_store_that_forgets_its_data_may_not_exit_without_descriptors() {
    let forgetful = DescriptorControl { switches: "amnesia", ..DescriptorControl::new("exit") };
    forgetful.assert_ends_with(1, "not linearizable");
    DescriptorControl { fields: "disclaims = ['kill']", ..forgetful }.assert_ends_with(1, CRASHED);
}
