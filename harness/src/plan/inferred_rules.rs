//! Passes the response rules that one run has inferred on to its replays, and to the other runs of
//! its job.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::{Mutex, MutexGuard};

use squall_checker::history::History;
use squall_checker::history::mark::HarnessEvent;

use super::RunPlan;
use crate::results::RunDirectory;
use crate::stores::cluster_file::{ClusterFileSettings, InferredRules};
use crate::support::codec;
use crate::support::hash::sha256_hex;

const RULES_VARIABLE: &str = "SQUALL_INFERRED_RULES";

/// The rules of each store, by its [`store_key`].
type RulesOfStores = BTreeMap<String, InferredRules>;

static RULES_OF_JOB: Mutex<RulesOfStores> = Mutex::new(BTreeMap::new());

fn lock_rules() -> MutexGuard<'static, RulesOfStores> {
    RULES_OF_JOB.lock().expect("no holder of this lock panics")
}

fn store_key(file: &ClusterFileSettings) -> String {
    sha256_hex(codec::to_json(&(&file.name, file.cluster.request_table())))
}

/// Keeps the rules of a finished run for the later runs of this job. Returns the lines that tell
/// the user about them, or none if they are not new.
pub(crate) fn remember_rules_of(run: &RunDirectory) -> Option<Vec<String>> {
    let text = codec::read_file(run.plan()).ok()?;
    if !text.contains("\"inferred_rules\"") {
        return None;
    }
    let plan = RunPlan::from_json(&text).ok()?;
    let file = plan.system.file()?;
    let rules = &file.cluster.inferred_rules;
    let mut known = lock_rules();
    let entry = known.entry(store_key(file)).or_default();
    if !entry.is_empty() {
        return None;
    }
    entry.clone_from(rules);
    Some(rules.announcement(file.cluster.request_transport()?))
}

pub(crate) fn pass_rules_to_child(command: &mut Command) {
    let rules = lock_rules();
    if !rules.is_empty() {
        command.env(RULES_VARIABLE, codec::to_json(&*rules));
    }
}

impl RunPlan {
    /// Takes the rules that an earlier run of the same job has inferred, unless the plan has its own.
    pub(crate) fn adopt_rules_of_job(&mut self) {
        let Some(file) = self.system.file_mut() else { return };
        let inherited = std::env::var(RULES_VARIABLE).unwrap_or_default();
        let mut all: RulesOfStores = codec::from_json(&inherited).unwrap_or_default();
        if file.cluster.inferred_rules.is_empty() {
            file.cluster.inferred_rules = all.remove(&store_key(file)).unwrap_or_default();
        }
    }

    /// Takes what the opening exchange of the run with this `history` has found out: the rules that
    /// it inferred, and the operations that work.
    pub(crate) fn adopt_findings_of(&mut self, history: &History) {
        self.require_operations_tested_in(history);
        self.adopt_steps_of(history);
        let Some(file) = self.system.file_mut() else { return };
        for (_, event) in history.events() {
            if let HarnessEvent::InferredRules(rules) = event {
                file.cluster.inferred_rules =
                    codec::from_value(&rules.clone().into()).unwrap_or_default();
            }
        }
    }
}
