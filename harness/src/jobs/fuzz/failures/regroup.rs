//! Adds the results of shrinking to the failures of a campaign.

use super::groups::FailureGroup;
use crate::jobs::fuzz::shrink_record::{MinimisedPlan, ShrinkRecord};
use crate::support::command_line::SquallCommand;

/// Stores each shrunk plan with its failure. A different violation that was found while shrinking
/// becomes a failure of its own.
pub(in crate::jobs::fuzz) fn apply_shrink_results(
    groups: &mut Vec<FailureGroup>,
    shrinks: &[ShrinkRecord],
    campaign_finished: bool,
) {
    for shrink in shrinks {
        let Some(group) = groups.iter_mut().find(|group| group.key == shrink.group) else {
            continue;
        };
        match &shrink.small {
            Some(shrunk) => store_plan_if_better(group, shrink, shrunk),
            None => group.how_far = group.how_far.take().or_else(|| shrink.explain_early_stop()),
        }
    }
    for other in shrinks.iter().flat_map(|shrink| &shrink.others) {
        if groups.iter().all(|group| !group.key.is_same(&other.group)) {
            let command =
                other.folder.as_ref().map(|run| SquallCommand::new("replay").path(run).to_string());
            groups.push(FailureGroup {
                key: other.group.clone(),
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

/// Stores `shrunk` in `group`, unless the group has a plan that reproduces better or is shorter.
fn store_plan_if_better(
    group: &mut FailureGroup,
    shrink_record: &ShrinkRecord,
    shrunk: &MinimisedPlan,
) {
    let rank = |shrunk: &MinimisedPlan| {
        (shrunk.rate.hits == 0, shrunk.simulated, shrunk.lasts_ms, shrunk.faults.len())
    };
    if group.small.as_ref().is_none_or(|current| rank(shrunk) < rank(current)) {
        group.small = Some(shrunk.clone());
        group.how_far = shrink_record.explain_early_stop();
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

    use super::*;
    use crate::jobs::fuzz::shrink_record::{OtherViolationFound, ShrinkStopReason};
    use crate::jobs::fuzz::store::tests::sample_record;
    use crate::jobs::shrink::ReproductionRate;

    fn group() -> FailureGroup {
        let folder = Some("failures/search-0-0".to_owned());
        FailureGroup { key: "raft: rule".into(), hits: 21, folder, ..FailureGroup::default() }
    }

    fn shrink(number: u64, lasts_ms: u64) -> ShrinkRecord {
        let shrunk = MinimisedPlan {
            command: format!("squall run --plan {number}.toml"),
            plan: format!("{number}.toml"),
            size: "1 fault".into(),
            faults: vec!["kill n1".into()],
            lasts_ms,
            rate: ReproductionRate { hits: 5, runs: 5 },
            witness: Some("read 4".into()),
            shapes: Default::default(),
            simulated: false,
            example: None,
        };
        let new = ShrinkRecord::new(
            &sample_record(number, Verdict::Invalid),
            &"raft: rule".into(),
            format!("smaller/{number}"),
        );
        ShrinkRecord { end: ShrinkStopReason::Finished, small: Some(shrunk), ..new }
    }

    #[test]
    fn a_group_has_its_fastest_plan() {
        let mut groups = vec![group()];
        apply_shrink_results(
            &mut groups,
            &[shrink(0, 3_000), shrink(9, 2_000), shrink(19, 5_000)],
            true,
        );
        assert_eq!((groups.len(), groups[0].small.as_ref().unwrap().lasts_ms), (1, 2_000));
    }

    #[test]
    fn another_violation_on_the_way_opens_a_group() {
        let mut groups = vec![group()];
        let other =
            |group: &str| OtherViolationFound { group: group.into(), seen: 2, folder: None };
        let mut one = shrink(0, 3_000);
        one.others = vec![other("raft: rule"), other("raft: other rule")];
        apply_shrink_results(&mut groups, &[one], true);
        let names: Vec<String> = groups.iter().map(|group| group.key.to_string()).collect();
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
        let shrunk = shrink(0, 3_000);
        assert_eq!(status(std::slice::from_ref(&shrunk), true), "");
        let half = ShrinkRecord { end: ShrinkStopReason::Interrupted, ..shrunk };
        assert!(status(std::slice::from_ref(&half), false).contains("fully minimized"));
        let none =
            ShrinkRecord { small: None, end: ShrinkStopReason::Failed("no space".into()), ..half };
        assert_eq!(status(&[none], true), "shrinking failed: no space");
    }
}
