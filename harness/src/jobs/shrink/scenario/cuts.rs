//! Leaves steps out of a scenario, and keeps the rest correct.

use std::ops::Range;

use crate::plan::RunPlan;

/// Returns the plan whose scenario lacks as many of these `steps` as possible, but at least one.
pub(in crate::jobs::shrink) fn without_steps(
    plan: &RunPlan,
    steps: Range<usize>,
) -> Option<RunPlan> {
    let mut smaller = None;
    for index in steps.rev() {
        smaller = without_step(smaller.as_ref().unwrap_or(plan), index).or(smaller);
    }
    smaller
}

/// Returns the plan whose scenario lacks the step at `index`, if there is a correct one. A step that
/// states a result is never left out, and neither is `repeat`, without which a race is rarely lost.
fn without_step(plan: &RunPlan, index: usize) -> Option<RunPlan> {
    let mut lines = plan.scenario.as_ref()?.lines.clone();
    if lines.get(index)?.split(' ').any(|word| matches!(word, "expect" | "repeat")) {
        return None;
    }
    let removed = lines.remove(index);
    let mut variants = vec![lines.clone()];
    // A later step may need the name that this one gives.
    if let Some(naming) = naming_clause(&removed).filter(|it| *it != removed) {
        lines.insert(index, naming);
        variants.push(lines);
    }
    // A heal of the same kind may have nothing left to heal.
    let verb = removed.split(' ').next()?;
    let heal =
        format!("heal {}", if matches!(verb, "isolate" | "cut") { "partition" } else { verb });
    for mut lines in variants {
        if let Ok(smaller) = plan.with_scenario(lines.clone()) {
            return Some(smaller);
        }
        lines.retain(|line| !line.starts_with(&heal));
        if let Ok(smaller) = plan.with_scenario(lines) {
            return Some(smaller);
        }
    }
    None
}

/// Returns the step that only gives the name that `step` gives, as in `wait for leader as L`.
fn naming_clause(step: &str) -> Option<String> {
    let words = Vec::from_iter(step.split(' '));
    let clause = words.windows(3).find(|it| it[1] == "as")?;
    Some(format!("wait for {}", clause.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::options::plan::plan_from_args;

    #[test]
    fn names_stay_and_heals_go_with_their_fault() {
        let plan = plan_from_args(&["raft".into(), "--seed=1".into()]).unwrap();
        let lines = ["pause leader as L", "wait 1s", "heal pause", "read x at L expect nothing"];
        let plan = plan.with_scenario(Vec::from(lines.map(String::from))).unwrap();
        let without = |index| Some(without_step(&plan, index)?.scenario?.lines.join("; "));
        assert_eq!(
            without(0).unwrap(),
            "wait for leader as L; wait 1s; read x at L expect nothing"
        );
        assert_eq!(
            without(1).unwrap(),
            "pause leader as L; heal pause; read x at L expect nothing"
        );
        assert_eq!([without(3), without(4)], [None, None]);
    }
}
