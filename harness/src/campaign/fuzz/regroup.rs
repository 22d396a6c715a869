//! Assigns shrunk plans to failure groups. Two bugs can look alike under many faults, but their
//! shrunk witnesses tell them apart.

use std::collections::BTreeSet;

use squall_checker::sorting;

use super::groups::FailureGroup;
use super::shrink_record::{MinimisedPlan, ShrinkRecord};
use crate::command_line::SquallCommand;
use crate::results::identity::may_be_same_failure;
use crate::results::symptom::Symptom;

/// The kinds of witness that one failure group produced after shrinking. A witness's kind is its
/// description with the numbers masked. A failure with a different kind of witness is moved to a
/// new group.
struct WitnessKindsOfGroup<'a> {
    /// Name of the group that the failures were originally assigned to.
    group: &'a str,
    /// Index of the group in the list of all groups.
    index: usize,
    shapes: BTreeSet<&'a str>,
}

/// Stores each shrunk plan in its failure group.
///
/// A failure gets a new group if its shrunk witness looks different from the group's other
/// witnesses. So does a different violation that was found while shrinking.
pub(super) fn apply_shrink_results(
    groups: &mut Vec<FailureGroup>,
    shrinks: &[ShrinkRecord],
    campaign_finished: bool,
) {
    let mut known: Vec<WitnessKindsOfGroup<'_>> = Vec::new();
    for shrink in shrinks {
        let Some(index) = groups.iter().position(|group| group.name == shrink.group) else {
            continue;
        };
        let Some(shrunk) = &shrink.small else {
            let group = &mut groups[index];
            group.how_far = group.how_far.take().or_else(|| shrink.explain_early_stop());
            continue;
        };
        let shapes: BTreeSet<&str> = sorting::collect_set(shrunk.shapes.iter().map(String::as_str));
        // Violations without a witness cannot be told apart, and a symptom has done so already.
        let is_same = |known: &&mut WitnessKindsOfGroup<'_>| {
            known.group == shrink.group
                && (known.shapes.is_empty()
                    || shapes.is_empty()
                    || shrink.simulated
                    || Symptom::split_name(&shrink.group).1.is_some()
                    || !known.shapes.is_disjoint(&shapes))
        };
        if let Some(same) = known.iter_mut().find(is_same) {
            same.shapes.extend(shapes);
            store_plan_if_better(&mut groups[same.index], shrink, shrunk);
            continue;
        }
        let is_first = known.iter().all(|known| known.group != shrink.group);
        let index = if is_first { index } else { groups.len() };
        if !is_first {
            groups.push(new_group_from_shrunk_plan(shrink, shrunk));
        }
        store_plan_if_better(&mut groups[index], shrink, shrunk);
        known.push(WitnessKindsOfGroup { group: &shrink.group, index, shapes });
    }
    for other in shrinks.iter().flat_map(|shrink| &shrink.others) {
        if groups.iter().all(|group| !is_same_rule(&group.name, &other.group)) {
            let command =
                other.folder.as_ref().map(|run| SquallCommand::new("replay").path(run).to_string());
            groups.push(FailureGroup {
                name: other.group.clone(),
                message: "this violation appeared while another failure was being shrunk".into(),
                hits: other.seen,
                repeat_hits: other.seen,
                command: command.unwrap_or_default(),
                folder: other.folder.clone(),
                ..FailureGroup::default()
            });
        }
    }
    for group in groups.iter_mut().filter(|it| it.small.is_none() && it.how_far.is_none()) {
        group.how_far = Some(explain_why_not_shrunk(group, campaign_finished));
    }
}

/// Returns whether `name` is `other`, apart from the symptom. `squall shrink` takes the symptom
/// from a single run, which is too little evidence for a new failure.
fn is_same_rule(name: &str, other: &str) -> bool {
    let other = Symptom::split_name(other).0;
    match Symptom::split_name(name) {
        (_, Some(_)) => may_be_same_failure(name, other),
        (name, None) => name == other,
    }
}

/// Stores `shrunk` in `group`, unless the group has a plan that reproduces better or is shorter.
fn store_plan_if_better(
    group: &mut FailureGroup,
    shrink_record: &ShrinkRecord,
    shrunk: &MinimisedPlan,
) {
    let rank = |shrunk: &MinimisedPlan| {
        let is_simulated = shrunk.command.starts_with("squall sim ");
        (shrunk.rate.hits == 0, is_simulated, shrunk.lasts_ms, shrunk.faults.len())
    };
    if group.small.as_ref().is_none_or(|current| rank(shrunk) < rank(current)) {
        group.small = Some(shrunk.clone());
        group.how_far = shrink_record.explain_early_stop();
    }
}

/// Creates a separate failure group for a failure that turned out, once shrunk, to look different
/// from the rest of its group.
fn new_group_from_shrunk_plan(
    shrink_record: &ShrinkRecord,
    shrunk: &MinimisedPlan,
) -> FailureGroup {
    let shapes: Vec<&str> = shrunk.shapes.iter().map(String::as_str).collect();
    FailureGroup {
        name: format!("{}, but {}", shrink_record.group, shapes.join(" or ")),
        message: shrunk.witness.clone().unwrap_or_default(),
        hits: 1,
        command: shrink_record.command.clone(),
        folder: shrink_record.run.clone().or_else(|| shrunk.example.clone()),
        ..FailureGroup::default()
    }
}

/// Explains why no failure of `group` was shrunk.
fn explain_why_not_shrunk(group: &FailureGroup, campaign_finished: bool) -> String {
    let hint = group
        .folder
        .as_ref()
        .map(|run| format!("; run `{}` to shrink it", group.command_for_run("shrink", run)));
    let hint = hint.unwrap_or_default();
    match (group.hits, campaign_finished, &group.folder) {
        (0, ..) => {
            "the failure appeared only in the simulator, and there was not enough time to shrink \
             it"
            .into()
        }
        (_, false, _) => format!("the campaign ended before this failure was shrunk{hint}"),
        (.., None) => "this failure was not shrunk, because none of its runs was kept".into(),
        _ => format!(
            "the time reserved for shrinking (a fifth of the campaign) was too short for this \
             failure{hint}"
        ),
    }
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::super::shrink_record::{OtherViolationFound, ShrinkStopReason};
    use super::super::store::tests::sample_record;
    use super::*;
    use crate::campaign::shrink::ReproductionRate;

    fn group() -> FailureGroup {
        let (name, folder) = ("raft: rule".to_owned(), Some("failures/search-0-0".to_owned()));
        FailureGroup { name, hits: 21, folder, ..FailureGroup::default() }
    }

    fn shrink(number: u64, lasts_ms: u64, shapes: &[&str]) -> ShrinkRecord {
        let shrunk = MinimisedPlan {
            command: format!("squall run --plan {number}.toml"),
            plan: format!("{number}.toml"),
            size: "1 fault".into(),
            faults: vec!["kill n1".into()],
            lasts_ms,
            rate: ReproductionRate { hits: 5, runs: 5 },
            witness: Some("read 4".into()),
            shapes: shapes.iter().map(|shape| (*shape).to_owned()).collect(),
            example: None,
        };
        let new = ShrinkRecord::new(
            &sample_record(number, Verdict::Invalid),
            format!("smaller/{number}"),
        );
        ShrinkRecord { end: ShrinkStopReason::Finished, small: Some(shrunk), ..new }
    }

    #[test]
    fn a_group_has_its_fastest_plan_and_another_witness_opens_a_group() {
        let mut groups = vec![group()];
        let shrinks = [
            shrink(0, 3_000, &["stale read"]),
            shrink(9, 2_000, &["stale read", "lost write"]),
            shrink(19, 1_000, &["a value that nobody wrote"]),
            shrink(29, 900, &["a value that nobody wrote"]),
            shrink(39, 5_000, &[]),
        ];
        apply_shrink_results(&mut groups, &shrinks, true);
        let summary: Vec<_> = groups
            .iter()
            .map(|it| (it.name.as_str(), it.small.as_ref().unwrap().lasts_ms))
            .collect();
        assert_eq!(
            summary,
            [("raft: rule", 2_000), ("raft: rule, but a value that nobody wrote", 900)]
        );
        assert_eq!(groups[1].command, "squall run raft --seed=19");
    }

    #[test]
    fn another_violation_on_the_way_opens_a_group() {
        let mut groups = vec![group()];
        let other =
            |group: &str| OtherViolationFound { group: group.into(), seen: 2, folder: None };
        let mut one = shrink(0, 3_000, &[]);
        one.others = vec![other("raft: rule"), other("raft: other rule")];
        apply_shrink_results(&mut groups, &[one], true);
        let names: Vec<&str> = groups.iter().map(|group| group.name.as_str()).collect();
        assert_eq!(names, ["raft: rule", "raft: other rule"]);
    }

    #[test]
    fn a_group_reports_its_shrink_status() {
        let status = |shrinks: &[ShrinkRecord], is_complete| {
            let mut groups = vec![group()];
            apply_shrink_results(&mut groups, shrinks, is_complete);
            groups.remove(0).how_far.unwrap_or_default()
        };
        assert!(status(&[], true).starts_with("the time reserved for shrinking"));
        assert!(
            status(&[], false)
                .starts_with("the campaign ended before this failure was shrunk; run `squall")
        );
        let shrunk = shrink(0, 3_000, &[]);
        assert_eq!(status(std::slice::from_ref(&shrunk), true), "");
        let half = ShrinkRecord { end: ShrinkStopReason::Interrupted, ..shrunk };
        assert!(status(std::slice::from_ref(&half), false).contains("fully minimized"));
        let none =
            ShrinkRecord { small: None, end: ShrinkStopReason::Failed("no space".into()), ..half };
        assert_eq!(status(&[none], true), "shrinking failed: no space");
    }
}
