//! Repeats the steps of a scenario, so that it loses a race more often.

use crate::plan::RunPlan;

/// The factor by which [`with_more_passes`] multiplies the passes.
const GROWTH: u32 = 3;

/// With more passes, a scenario would take too long for a gate.
const PASSES_MAX: u32 = 30;

pub(super) fn repeat_step(times: u32) -> String {
    format!("repeat {times} times")
}

/// Returns the plan whose scenario takes its steps several times as often, if there is one.
pub(in crate::jobs::shrink) fn with_more_passes(plan: &RunPlan) -> Option<RunPlan> {
    let mut lines = plan.scenario.as_ref()?.lines.clone();
    match lines.iter_mut().find(|line| line.starts_with("repeat ")) {
        Some(line) => {
            let times: u32 = line.split_whitespace().nth(1)?.parse().ok()?;
            *line = repeat_step(Some(times * GROWTH).filter(|it| *it <= PASSES_MAX)?);
        }
        None => {
            let position = usize::from(lines.first()? == "start workload");
            lines.insert(position, repeat_step(GROWTH));
        }
    }
    plan.with_scenario(lines).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::options::plan::plan_from_args;

    #[test]
    fn the_passes_grow_up_to_their_limit() {
        let plan = plan_from_args(&["raft".into(), "--seed=1".into()]).unwrap();
        let lines = ["start workload", "kill leader"].map(String::from);
        let plan = plan.with_scenario(lines.into()).unwrap();
        let plans = std::iter::successors(with_more_passes(&plan), with_more_passes);
        let texts = Vec::from_iter(plans.map(|it| it.scenario.unwrap().lines.join("; ")));
        let expected = [3, 9, 27].map(|n| format!("start workload; repeat {n} times; kill leader"));
        assert_eq!(texts, expected);
    }
}
