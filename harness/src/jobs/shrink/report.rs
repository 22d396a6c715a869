//! Renders the final report of `squall shrink`.

use std::path::Path;

use serde_json::Map;
use squall_checker::verdict::Verdict;
use squall_nemeses::Fault;

use crate::jobs::drive::JobStop;
use crate::jobs::shrink::ShrinkResult;
use crate::jobs::shrink::store::FoundScenario;
use crate::plan::{FaultInjection, RunPlan};
use crate::report::result_summary::{ResultSummary, SummaryLength, SummaryLine};
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::{escape_text, plural};
use crate::support::statistics::wilson_interval;

/// Renders the minimised plan, its reproduction rate and the locations of the result files.
pub(crate) fn render_text(outcome: &ShrinkResult, dir: &Path) -> String {
    let ShrinkResult { plan, state, .. } = outcome;
    let mut lines = Vec::new();
    let (verdict, headline) = if let Some(JobStop::Guess { message, .. }) = &outcome.stop {
        (Verdict::Unknown, message.clone())
    } else if let (0, Some(scenario)) = (state.before.hits, &state.scenario) {
        lines.push(state.target().key.to_string());
        lines.extend(scenario_lines(outcome, scenario));
        (
            Verdict::Invalid,
            "reproduced by a scenario, but not by a run of the whole plan".to_owned(),
        )
    } else if state.before.runs == 0 && outcome.has_conclusive_run {
        lines.push("no run with all its faults was conclusive; try a longer `--budget`".into());
        (Verdict::Unknown, "the violation did not reproduce".to_owned())
    } else if state.before.runs == 0 {
        if state.runs == 0 && outcome.stop == Some(JobStop::OutOfTime) {
            lines.push("no run had time to finish; use a longer `--budget`".into());
        }
        (Verdict::Unknown, "no run was conclusive, so the violation was not reproduced".to_owned())
    } else if state.before.hits == 0 {
        lines.push(format!("with all its faults, it reproduced in {}", state.before.describe()));
        (Verdict::Unknown, "the violation did not reproduce".to_owned())
    } else {
        let result = if state.steps.is_empty() {
            "reproduced, but nothing was removed from"
        } else {
            "minimized to"
        };
        lines.extend(result_lines(outcome));
        let mut headline = format!("{result} {}", describe_size(plan));
        if let Some(scenario) = &state.scenario {
            let steps = plural(scenario.lines.len() as u64, "step");
            headline += &format!("; a scenario of {steps} also reproduces it");
        }
        (Verdict::Invalid, headline)
    };
    for (group, other) in &state.others {
        let at = other.folder.as_ref().map(|name| format!(", {}", dir.join(name).display()));
        let seen = plural(other.seen.into(), "run");
        lines.push(format!(
            "also found a different violation: {group}: {seen}{}",
            at.unwrap_or_default()
        ));
    }
    let runs = plural(state.runs.into(), "run");
    lines.push(match outcome.elapsed.as_secs() {
        seconds @ ..120 => format!("{runs} in {seconds} s"),
        seconds => format!("{runs} in {} min", (seconds + 30) / 60),
    });
    let mut summary = ResultSummary::new(verdict, verdict.label(), headline);
    summary.explanation = lines.iter().map(|it| SummaryLine::verbatim(escape_text(it))).collect();
    summary.to_text(SummaryLength::Long)
}

/// Describes the size of a plan, such as `1 fault, 3 nodes and 5 clients, lasting 3.0 s`.
pub(crate) fn describe_size(plan: &RunPlan) -> String {
    if let Ok(steps @ [_, ..]) = plan.scenario_steps().as_deref() {
        let steps = plural(steps.len() as u64, "step");
        return format!("{steps} on {}", plural(plan.system.nodes().into(), "node"));
    }
    let faults = plural(plan.schedule.len() as u64, "fault");
    let nodes = plural(plan.system.nodes().into(), "node");
    let clients = plural(plan.workload.clients().into(), "client");
    let seconds = plan.expected_ms() as f64 / 1_000.0;
    let upgrade = if plan.upgrade.is_some() { "an upgrade, " } else { "" };
    format!("{upgrade}{faults}, {nodes} and {clients}, lasting {seconds:.1} s")
}

/// Returns the lines that give the minimised plan, its rate and the command that runs it.
fn result_lines(outcome: &ShrinkResult) -> Vec<String> {
    let ShrinkResult { plan, state, .. } = outcome;
    let mut lines = vec![state.target().key.to_string()];
    lines.extend(plan.schedule.iter().map(describe_fault));
    lines.push(match state.after.runs {
        0 if state.steps.is_empty() => format!("reproduced in {}", state.before.describe()),
        0 => "the reproduction rate of this plan was not measured".into(),
        _ => format!("reproduced in {}", state.after.describe()),
    });
    if !state.finished {
        lines.push(
            "a smaller plan may exist; run the same command again to continue shrinking".into(),
        );
    }
    let command = match outcome.simulated {
        true => SquallCommand::new("sim").path(&outcome.file).option("--runs", 100),
        false => SquallCommand::new("run").path_option("--plan", &outcome.file).args(
            outcome
                .run_args
                .iter()
                .filter(|arg| *arg != crate::jobs::live::REMOVE_DATA)
                .map(|arg| arg.display()),
        ),
    };
    let subject = if state.steps.is_empty() { "plan" } else { "minimized plan" };
    lines.push(format!("run the {subject}: `{command}`"));
    let example = outcome.example.iter();
    lines.extend(example.map(|run| format!("example of a failed run: {}", run.root().display())));
    lines.extend(state.unreported.iter().map(|violation| {
        format!("the example's report shows another violation, and not this one: {violation}")
    }));
    lines.extend(state.scenario.iter().flat_map(|it| scenario_lines(outcome, it)));
    lines
}

/// Returns the lines that show a scenario, its rate, and the check of a gate that keeps it.
fn scenario_lines(outcome: &ShrinkResult, scenario: &FoundScenario) -> Vec<String> {
    let FoundScenario { lines: steps, rate, run } = scenario;
    let file = outcome.scenario_file.display();
    let mut lines = vec![format!("the scenario {file} reproduced it in {}:", rate.describe())];
    lines.extend(steps.iter().map(|step| format!("    {step}")));
    // The checks of a gate need different names, and several bugs can break one rule.
    let name = format!("{}, as in {}", outcome.state.target().key, outcome.state.run);
    let mut check = Map::from_iter([("name".to_owned(), name.into())]);
    match run {
        Some(run) => check.insert("run".into(), run.as_str().into()),
        None => check.insert("plan".into(), outcome.file.display().to_string().into()),
    };
    check.insert("scenario".into(), file.to_string().into());
    // The lower end of the interval gives the gate enough runs even if these were lucky.
    let (lowest, _) = wilson_interval(rate.hits, rate.runs);
    check.insert("rate".into(), ((lowest * 100.0).floor().max(1.0) / 100.0).into());
    lines.push(
        "to keep it as a regression test, add this check to a gate file, below `squall_gate = 1`:"
            .into(),
    );
    lines.push("    [[check]]".into());
    let fields = ["name", "run", "plan", "scenario", "rate"].into_iter();
    lines.extend(fields.filter_map(|field| Some(format!("    {field} = {}", check.get(field)?))));
    lines
}

/// Describes a scheduled fault, such as `kill n2 at 1.5 s for 0.3 s`.
pub(crate) fn describe_fault(injection: &FaultInjection) -> String {
    let FaultInjection { at_ms, for_ms, when, fault, struck: targets, .. } = injection;
    let nodes = targets.as_ref().map(|targets| targets.nodes.join(", ")).unwrap_or_default();
    let step = injection.episode.clone().unwrap_or_default();
    let is_verb = ["kill", "pause", "wipe"].contains(&fault.kind());
    let preposition = if is_verb { "" } else { " on" };
    let on = match step.on {
        Some(target) => format!("{preposition} {target}"),
        None if nodes.is_empty() => String::new(),
        None => format!("{preposition} {nodes}"),
    };
    if injection.after_final_reads {
        return format!("{}{on} after the final reads", fault.kind());
    }
    let when = when.as_ref().map(|when| format!(", after {when}")).unwrap_or_default();
    let seconds = |ms: u64| ms as f64 / 1_000.0;
    let repeats = injection.repeat_ms.map(|ms| format!(" every {ms} ms")).unwrap_or_default();
    let kind = match fault {
        Fault::Rounds(bout) => format!("a bout of {}", plural(bout.play.len() as u64, "round")),
        _ => format!("{}{repeats}", fault.kind()),
    };
    let start =
        step.after.map_or_else(|| format!("at {:.1} s", seconds(*at_ms)), |it| it.to_string());
    let end = match (step.until, fault) {
        (Some(condition), _) => format!("until {condition}"),
        (None, Fault::Rounds(_)) => format!("for at most {:.1} s", seconds(*for_ms)),
        (None, _) if *for_ms < 100 => format!("for {for_ms} ms"),
        (None, _) => format!("for {:.1} s", seconds(*for_ms)),
    };
    // Other steps refer to this one by its id.
    let id = injection.episode.as_ref().map(|_| format!("fault {}: ", injection.id));
    format!("{}{kind}{on} {start} {end}{when}", id.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::shrink::store::{ReproductionRate, ShrinkState};
    use crate::plan::options::plan::plan_from_args;

    #[test]
    fn a_scenario_is_reported_although_no_whole_run_has_finished() {
        let mut state = ShrinkState::default();
        let rate = ReproductionRate { hits: 4, runs: 4 };
        state.scenario = Some(FoundScenario { lines: vec!["kill all".into()], rate, run: None });
        let result = ShrinkResult {
            plan: plan_from_args(&["raft".into(), "--seed=1".into()]).unwrap(),
            state,
            file: "plan.toml".into(),
            scenario_file: "scenario.txt".into(),
            example: None,
            run_args: Vec::new(),
            simulated: false,
            has_conclusive_run: true,
            stop: Some(JobStop::OutOfTime),
            elapsed: std::time::Duration::ZERO,
        };
        let text = render_text(&result, Path::new("shrunk"));
        assert!(text.starts_with("INVALID") && text.contains("kill all"), "{text}");
    }
}
