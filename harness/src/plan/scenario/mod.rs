//! Scenarios: runs whose requests and faults are steps that wait for each other (docs/scenarios.md).
//!
//! A plan stores a scenario as its text, and a run parses that again.
//!
//! ```text
//! step      what a step can be
//! words     the words, numbers and results in a line
//! parse     steps, nodes and names
//! requests  requests, and the workloads that they belong to
//! faults    faults, and the injections that they stand for
//! ```

mod faults;
mod parse;
mod requests;
pub(crate) mod step;
#[cfg(test)]
mod tests;
mod words;

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::check::recorded_steps;
use squall_checker::history::History;
use squall_nemeses::{Capability, FAULTS, Fault, FaultInfo, FaultMechanism};

pub(crate) use self::faults::ChosenNodes;
pub(crate) use self::parse::{STEP_BYTES_MAX, StepParser};
pub(crate) use self::requests::to_step_value;
use self::step::{FaultStep, Step};
pub(crate) use self::words::without_comment;
use super::{
    RunPlan, SPARES_DEFAULT, fault_info, is_rounds, is_wipe, node_names, omission_reason,
    why_links_cannot_degrade,
};
use crate::stores::SystemPlan;
use crate::support::codec;

/// Maximum number of lines.
pub(crate) const LINES_MAX: usize = 10_000;

/// The number of clients that the steps may use for each workload.
pub(crate) const CLIENTS_PER_WORKLOAD: u32 = 64;

/// The warm-up only lets the observers see the nodes once.
const WARM_UP_MS: u64 = 100;
const RECOVERY_MS: u64 = 400;

/// The time that a step is assumed to take, if it states none.
const TYPICAL_STEP_MS: u64 = 400;

/// The steps that a run takes instead of following a fault schedule.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Scenario")]
pub(crate) struct ScenarioPlan {
    /// The lines of the scenario.
    #[serde(default)]
    pub(crate) lines: Vec<String>,
    /// Whether the lines come from standard input while the run goes on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) reads_input: bool,
    /// An example of each kind of fault for which the run is set up.
    #[serde(default)]
    pub(crate) prepared: Vec<Fault>,
}

/// A step and its place in the scenario.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NumberedStep {
    pub(crate) line: u32,
    pub(crate) text: String,
    pub(crate) step: Step,
}

impl SystemPlan {
    /// Returns the names of all built-in faults, and of this system's own.
    fn fault_names(&self) -> Vec<&str> {
        FAULTS.iter().map(|info| info.name).chain(self.own_faults().names()).collect()
    }
}

impl RunPlan {
    /// Returns the faults for which the run must be set up.
    pub(crate) fn possible_faults(&self) -> impl Iterator<Item = &Fault> {
        let prepared = self.scenario.iter().flat_map(|scenario| &scenario.prepared);
        self.schedule.iter().map(|injection| &injection.fault).chain(prepared)
    }

    pub(crate) fn reads_steps_from_input(&self) -> bool {
        self.scenario.as_ref().is_some_and(|scenario| scenario.reads_input)
    }

    /// Returns this plan with the scenario in `lines` instead of its faults and its script.
    ///
    /// # Errors
    /// The first mistake, with its line.
    pub(crate) fn with_scenario(&self, lines: Vec<String>) -> Result<RunPlan, String> {
        let mut plan = self.without_faults(ScenarioPlan { lines, ..ScenarioPlan::default() });
        if plan.spares == 0 && plan.topology.is_none() {
            plan.spares = n_spares_for(&plan);
        }
        let steps = plan.scenario_steps()?;
        if steps.iter().all(|it| it.step == Step::End) {
            return Err("there is no step; write one on each line, such as `write x 1`".into());
        }
        if steps.iter().any(|it| it.step == Step::StartWorkload) {
            plan.add_aimed_clients();
        }
        let faults = steps.iter().filter_map(|it| match &it.step {
            Step::Fault(fault) | Step::Restart(fault) => Some(fault),
            _ => None,
        });
        let examples = Vec::from_iter(faults.flat_map(|fault| plan.example_of(fault)));
        plan.requested = distinct_kinds(&examples);
        plan.prepare_for(examples);
        plan.validate()?;
        Ok(plan)
    }

    /// Returns this plan for steps from standard input. It is set up for the fault kinds that this plan
    /// requests, or else for those that the store claims to survive and that are cheap to set up.
    pub(crate) fn with_steps_from_input(&self) -> RunPlan {
        let mut plan =
            self.without_faults(ScenarioPlan { reads_input: true, ..ScenarioPlan::default() });
        let deployment = self.deployment_features();
        let has_links = why_links_cannot_degrade(self.network, deployment, self.overlay).is_none();
        let mut kinds = Vec::from_iter(self.requested.iter().map(String::as_str));
        for name in self.system.fault_names() {
            let Ok(info) = fault_info(name) else { continue };
            let is_cheap = match info.mechanism {
                FaultMechanism::Links => has_links,
                FaultMechanism::Limits | FaultMechanism::Certificates => false,
                _ => !is_rounds(info) && !is_wipe(info) && !info.needs_spares(),
            };
            if is_cheap && omission_reason(info, &self.system, deployment).is_none() {
                kinds.push(info.name);
            }
        }
        let examples = kinds.iter().map(|kind| self.generate_fault(kind, "n1", 0)).collect();
        plan.requested.clone_from(&self.requested);
        plan.prepare_for(examples);
        plan
    }

    fn without_faults(&self, scenario: ScenarioPlan) -> RunPlan {
        let mut plan = RunPlan {
            scenario: Some(scenario),
            schedule: Vec::new(),
            requested: Vec::new(),
            script: Vec::new(),
            repeats_history: false,
            aimed_clients: false,
            aimed_requests: Vec::new(),
            upgrade: None,
            ..self.clone()
        };
        plan.timing.warm_up_ms = WARM_UP_MS;
        plan.timing.storm_ms = 1;
        plan.timing.recovery_ms = RECOVERY_MS;
        plan
    }

    fn example_of(&self, step: &FaultStep) -> Option<Fault> {
        let fault = self.generate_fault(step.kind, "n1", 0);
        faults::with_settings(&fault, &step.settings).ok().map(|mut fault| {
            if let Some(order) = fault.unset_target_order_mut() {
                *order = node_names(self.system.nodes());
            }
            fault
        })
    }

    fn prepare_for(&mut self, mut examples: Vec<Fault>) {
        let mut seen = BTreeSet::new();
        examples.retain(|fault| seen.insert(codec::to_json(fault)));
        if let Some(scenario) = &mut self.scenario {
            scenario.prepared = examples;
        }
    }

    /// Parses the lines of the plan's scenario. Each pass of a `repeat` has steps of its own.
    ///
    /// # Errors
    /// The first mistake, with its line.
    pub(crate) fn scenario_steps(&self) -> Result<Vec<NumberedStep>, String> {
        let Some(ScenarioPlan { lines, .. }) = &self.scenario else { return Ok(Vec::new()) };
        if lines.len() > LINES_MAX {
            return Err(format!("a scenario may have at most {LINES_MAX} lines"));
        }
        let mut parser = StepParser::new(self);
        parser.keys.look_ahead(lines);
        let texts = (1..).zip(lines).map(|(line, text)| (line, without_comment(text)));
        let texts = Vec::from_iter(texts.filter(|(_, text)| !text.is_empty()));
        let mut steps = parse_lines(&mut parser, &texts)?;
        for (position, repeat) in steps.iter().enumerate() {
            if let Step::Repeat { times } = repeat.step {
                let repeat = repeat.clone();
                let body = &texts[position + 1..];
                steps.extend(later_passes(&mut parser, &repeat, times, body)?);
                break;
            }
        }
        Ok(steps)
    }

    pub(super) fn validate_scenario(&self) -> Result<(), String> {
        if self.scenario.is_none() {
            return Ok(());
        }
        if !self.schedule.is_empty() || !self.script.is_empty() || self.upgrade.is_some() {
            return Err(
                "`scenario` cannot be combined with `schedule`, `script` or `upgrade`".into()
            );
        }
        self.scenario_steps().map(drop).map_err(|why| format!("`scenario`: {why}"))
    }

    /// Takes the steps that a run has read from standard input, so that it can be repeated.
    pub(super) fn adopt_steps_of(&mut self, history: &History) {
        if !self.reads_steps_from_input() {
            return;
        }
        let recorded = recorded_steps(history).map(|(_, it)| (it.line as usize, &it.step));
        let texts = BTreeMap::from_iter(recorded.filter(|(line, _)| *line <= LINES_MAX));
        let mut parser = StepParser::new(self);
        let mut lines = Vec::new();
        for (line, text) in texts {
            lines.resize(line.saturating_sub(1), String::new());
            let is_step = parser.parse(text).is_ok();
            lines.push(if is_step { text.clone() } else { format!("# {text}") });
        }
        if let Some(scenario) = &mut self.scenario {
            scenario.lines = lines;
            scenario.reads_input = false;
        }
    }

    /// Estimates the time that the steps take.
    pub(super) fn scenario_expected_ms(&self) -> u64 {
        let steps = self.scenario_steps().unwrap_or_default();
        steps.iter().map(|it| it.step.fixed_ms() + TYPICAL_STEP_MS).sum()
    }

    /// Returns the time that the steps take if each reaches its limits.
    pub(super) fn scenario_worst_case_ms(&self) -> u64 {
        let steps = self.scenario_steps().unwrap_or_default();
        let per_node_ms =
            self.timing.operation_timeout_ms.saturating_mul(self.system.nodes().into());
        let limit_ms = |step: &Step| {
            let own_ms = match step {
                Step::Request(request) | Step::Begin(request, _) => request.within_ms,
                Step::Wait(_, limit_ms) => *limit_ms,
                _ => None,
            };
            let bounds_ms = self.timing.recovery_bound_ms.saturating_mul(3);
            let own_ms = own_ms.unwrap_or(0) * u64::from(self.system.nodes()) + step.fixed_ms();
            bounds_ms.saturating_add(per_node_ms).saturating_add(own_ms)
        };
        steps.iter().map(|it| limit_ms(&it.step)).fold(0, u64::saturating_add)
    }
}

fn parse_lines(
    parser: &mut StepParser<'_>,
    texts: &[(u32, &str)],
) -> Result<Vec<NumberedStep>, String> {
    let mut steps = Vec::new();
    for &(line, text) in texts {
        let step = parser.parse(text).map_err(|why| format!("line {line}: {why}"))?;
        steps.push(NumberedStep { line, text: text.to_owned(), step });
    }
    Ok(steps)
}

/// Returns the steps of all passes through `body` but the first. Each pass begins with `repeat`.
fn later_passes(
    parser: &mut StepParser<'_>,
    repeat: &NumberedStep,
    times: u32,
    body: &[(u32, &str)],
) -> Result<Vec<NumberedStep>, String> {
    let line = repeat.line;
    if body.iter().all(|(_, text)| *text == "end") {
        return Err(format!("line {line}: `repeat` covers the steps after it; move it up"));
    }
    if body.len() * times as usize > LINES_MAX {
        return Err(format!("line {line}: the passes may have at most {LINES_MAX} steps in all"));
    }
    let mut steps = Vec::new();
    for _ in 1..times {
        parser.begin_next_pass();
        steps.push(repeat.clone());
        steps.extend(
            parse_lines(parser, body).map_err(|why| format!("{why} (in the second pass)"))?,
        );
    }
    Ok(steps)
}

impl Step {
    /// Returns the time that the step lets pass on purpose.
    fn fixed_ms(&self) -> u64 {
        match self {
            Step::Sleep { ms } => *ms,
            Step::Fault(fault) | Step::Restart(fault) => fault.for_ms.unwrap_or(0),
            _ => 0,
        }
    }
}

fn distinct_kinds(faults: &[Fault]) -> Vec<String> {
    let kinds = BTreeSet::from_iter(faults.iter().map(Fault::kind));
    kinds.into_iter().map(str::to_owned).collect()
}

/// Returns the spare nodes that a scenario gets without `--spares`: two for each step that adds nodes.
fn n_spares_for(plan: &RunPlan) -> u32 {
    if !plan.system.capabilities().contains(&Capability::Grow) {
        return 0;
    }
    let lines = plan.scenario.iter().flat_map(|scenario| &scenario.lines);
    let verbs = lines.filter_map(|line| line.split_whitespace().next());
    let n_steps = verbs.filter(|verb| fault_info(verb).is_ok_and(FaultInfo::needs_spares)).count();
    (2 * n_steps as u32).min(SPARES_DEFAULT)
}
