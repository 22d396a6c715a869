//! The controls of the exits that an `fd` fault does and does not explain.

use std::fs;

use super::{expect, write_store};
use crate::common::cluster_or_skip;

const RESTARTED: &str = "Squall started `n1` again 1 time";
const CRASHED: &str = "crash: node n1 exited unexpectedly";
const FORBIDS_FATAL: &str = "log.never = ['FATAL']";

/// One fault, which is healed long before the run ends.
const SCHEDULE: &str = r#"[
    {"id": 0, "at_ms": 1200, "for_ms": 500, "fault": {"fd": {"target": {"node": "n1"}, "spare": 0}}}
]"#;

struct DescriptorControl {
    /// What `descriptor_watch.py` does when the descriptors run out.
    reaction: &'static str,
    /// The switches of `control_store.py`.
    switches: &'static str,
    /// Further lines of the cluster file.
    fields: &'static str,
}

impl DescriptorControl {
    fn new(reaction: &'static str) -> DescriptorControl {
        DescriptorControl { reaction, switches: "", fields: "" }
    }

    #[track_caller]
    fn assert_ends_with(&self, code: i32, text: &str) {
        let Some(squall) = cluster_or_skip() else { return };
        write_store(&squall, self.switches, self.fields);
        let write = |name, text: &str| fs::write(squall.dir().join(name), text).unwrap();
        write("watch.py", include_str!("../../data/descriptor_watch.py"));
        let file = fs::read_to_string(squall.dir().join("store.toml")).unwrap();
        let watched = format!("$FILES/watch.py {} $FILES/store.py node", self.reaction);
        write("store.toml", &file.replace("$FILES/store.py node", &watched));

        let line = "plan store.toml --nodes 1 --rate 100 --time 5s --faults fd --seed 1";
        let planned = squall.run(&Vec::from_iter(line.split(' ')));
        let mut plan: serde_json::Value = serde_json::from_str(&planned.stdout).unwrap();
        plan["schedule"] = serde_json::from_str(SCHEDULE).unwrap();
        write("plan.json", &plan.to_string());

        let run = squall.run(&["run", "--plan", "plan.json"]);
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
