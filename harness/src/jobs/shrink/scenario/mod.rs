//! Turns the smallest failing run into scenarios, which `shrink` then tries.
//!
//! ```text
//! events  the run's faults, and the requests of its counterexample
//! records those of them that a scenario repeats
//! text    the words for one of them
//! draft   their order, the names of their nodes, and the waits between them
//! cuts    a scenario without some of its steps
//! passes  a scenario that takes its steps more often
//! ```

mod cuts;
mod draft;
mod events;
mod passes;
mod records;
#[cfg(test)]
mod tests;
mod text;

use std::fs::File;

use squall_checker::history::History;

pub(super) use self::cuts::without_steps;
use self::draft::DraftStyle;
pub(super) use self::draft::READABLE_STEPS_MAX;
pub(super) use self::passes::with_more_passes;
use self::records::RunRecords;
use crate::plan::RunPlan;
use crate::plan::options::overrides::{ReplayOverrides, describe_changed_settings};
use crate::plan::options::run_options::RunOptions;
use crate::results::RunDirectory;
use crate::results::saved_verdict::SavedVerdict;
use crate::support::command_line::shell_quote;

/// A scenario, and the plan that runs it.
pub(super) struct ScenarioCandidate {
    pub(super) plan: RunPlan,
    /// The arguments of `squall run` that give the rest of that plan; `None` if only its file does.
    pub(super) run: Option<String>,
}

/// Returns the scenarios that may repeat the failure of the `example` run, the most readable first.
pub(super) fn candidates(smallest: &RunPlan, example: &RunDirectory) -> Vec<ScenarioCandidate> {
    let history = File::open(example.history()).ok().and_then(|file| History::read(file).ok());
    let Some(history) = history.filter(|_| smallest.upgrade.is_none()) else { return Vec::new() };
    let scripts = match &smallest.scenario {
        Some(scenario) => {
            vec![scenario.lines.iter().filter(|it| !it.trim().is_empty()).cloned().collect()]
        }
        None => drafts(smallest, &history, example),
    };
    let usual = plan_from_options(smallest, &history);
    let mut candidates = Vec::new();
    let mut with_own_load = Vec::new();
    for lines in scripts {
        let has_workload = lines.iter().any(|it| it == "start workload");
        let plain = usual.as_ref().and_then(|(plan, run)| {
            Some(ScenarioCandidate {
                plan: plan.with_scenario(lines.clone()).ok()?,
                run: Some(run.clone()),
            })
        });
        let own = smallest.with_scenario(lines).map(|plan| ScenarioCandidate { plan, run: None });
        match plain {
            Some(plain) => {
                candidates.push(plain);
                with_own_load.extend(own.ok().filter(|_| has_workload));
            }
            None => candidates.extend(own),
        }
    }
    candidates.extend(with_own_load);
    candidates
}

fn drafts(plan: &RunPlan, history: &History, example: &RunDirectory) -> Vec<Vec<String>> {
    let counterexample = std::fs::read_to_string(example.witness_history()).unwrap_or_default();
    let Some(records) = RunRecords::read(plan, history, &counterexample) else { return Vec::new() };
    let requests = DraftStyle {
        has_requests: true,
        has_pauses: false,
        has_workload: false,
        // Words for nodes would need their roles and groups.
        has_fixed_nodes: plan.system.has_roles(),
        repeats: false,
    };
    let paused = DraftStyle { has_pauses: true, ..requests };
    let has_workload = plan.system.has_client();
    let workload =
        DraftStyle { has_requests: false, has_workload, repeats: has_workload, ..paused };
    let mut styles = vec![
        requests,
        workload,
        paused,
        DraftStyle { has_workload, ..paused },
        DraftStyle { has_fixed_nodes: true, ..paused },
        DraftStyle { has_fixed_nodes: true, ..workload },
    ];
    styles.retain(|style| !style.has_requests || records.has_requests());
    let suspect = SavedVerdict::from_run_dir(example).and_then(|it| it.best_suspect_id());
    let mut drafts = Vec::new();
    for records in records.around(suspect).iter().chain([&records]) {
        for lines in styles.iter().filter_map(|style| records.draft(*style)) {
            if !drafts.contains(&lines) {
                drafts.push(lines);
            }
        }
    }
    drafts
}

/// Returns the plan that a few options give for the store of `smallest`, and those options.
fn plan_from_options(smallest: &RunPlan, history: &History) -> Option<(RunPlan, String)> {
    let mut options = ReplayOverrides::parse(&[]).ok()?.merge(history, Some(smallest)).ok()?;
    let mut plan = options.to_plan().ok()?;
    let mut extra = Vec::new();
    if plan.system.nodes() != smallest.system.nodes() {
        options.test.nodes.clear();
        extra.push(format!("--nodes={}", smallest.system.nodes()));
    }
    let names = Vec::from_iter(plan.workload.component_workloads().iter().map(|it| it.name()));
    if smallest.workload.component_workloads().iter().any(|it| !names.contains(&it.name())) {
        extra.push(format!("--workload={}", smallest.workload.name()));
    }
    options = options.or(&RunOptions::parse(&extra).ok()?);
    plan = options.to_plan().ok()?;
    let is_same = describe_changed_settings(&smallest.system, &plan.system).is_empty()
        && plan.system.nodes() == smallest.system.nodes()
        && plan.system.settings().promise_for(plan.workload.name()).settings
            == smallest.system.settings().promise_for(plan.workload.name()).settings
        && plan.topology == smallest.topology
        && plan.balancer == smallest.balancer
        && plan.overlay == smallest.overlay
        && plan.disk_rules == smallest.disk_rules
        && plan.feeds == smallest.feeds;
    if !is_same {
        return None;
    }
    options.test.seed = None;
    options.test.faults = None;
    let here = std::env::current_dir().unwrap_or_default();
    if let Some(system) = &mut options.test.system
        && let Ok(relative) = std::path::Path::new(system).strip_prefix(here)
    {
        *system = relative.display().to_string();
    }
    let args = Vec::from_iter(options.to_args().iter().map(|it| shell_quote(it).to_string()));
    Some((RunPlan { system: smallest.system.clone(), ..plan }, args.join(" ")))
}
