//! Assigns shrunk plans to failure groups. Two bugs can look alike under many faults, but their
//! shrunk witnesses tell them apart.

use std::collections::BTreeSet;

use squall_checker::sorting;

use super::groups::Group;
use super::shrunk::{Shrink, Small};

/// A failure group and the witness shapes of its shrunk plans.
struct Known<'a> {
    /// Name of the group that the failures were originally assigned to.
    group: &'a str,
    /// Index of the group in the list of all groups.
    place: usize,
    shapes: BTreeSet<&'a str>,
}

/// Attaches shrink results to their groups. A result with a different witness shape starts a new
/// group, as does another violation found while shrinking. `is_complete` says whether the campaign
/// ran to its end.
pub(super) fn enter(groups: &mut Vec<Group>, shrinks: &[Shrink], is_whole: bool) {
    let mut known: Vec<Known<'_>> = Vec::new();
    for shrink in shrinks {
        let Some(place) = groups.iter().position(|group| group.name == shrink.group) else {
            continue;
        };
        let Some(small) = &shrink.small else {
            let group = &mut groups[place];
            group.how_far = group.how_far.take().or_else(|| shrink.how_far());
            continue;
        };
        let shapes: BTreeSet<&str> = sorting::set(small.shapes.iter().map(String::as_str));
        // Violations without a witness cannot be told apart.
        let is_same = |known: &&mut Known<'_>| {
            known.group == shrink.group
                && (known.shapes.is_empty()
                    || shapes.is_empty()
                    || shrink.simulated
                    || !known.shapes.is_disjoint(&shapes))
        };
        if let Some(same) = known.iter_mut().find(is_same) {
            same.shapes.extend(shapes);
            take(&mut groups[same.place], shrink, small);
            continue;
        }
        let is_first = known.iter().all(|known| known.group != shrink.group);
        let place = if is_first { place } else { groups.len() };
        if !is_first {
            groups.push(apart(shrink, small));
        }
        take(&mut groups[place], shrink, small);
        known.push(Known { group: &shrink.group, place, shapes });
    }
    for other in shrinks.iter().flat_map(|shrink| &shrink.others) {
        if groups.iter().all(|group| group.name != other.group) {
            let command = other.folder.as_ref().map(|run| format!("squall replay {run}"));
            groups.push(Group {
                name: other.group.clone(),
                message: "this violation appeared while another failure was being shrunk".into(),
                hits: other.seen,
                command: command.unwrap_or_default(),
                folder: other.folder.clone(),
                ..Group::default()
            });
        }
    }
    for group in groups.iter_mut().filter(|it| it.small.is_none() && it.how_far.is_none()) {
        group.how_far = Some(why_not(group, is_whole));
    }
}

/// Stores `shrunk` in `group` if it is the best so far: prefers plans that reproduced, then real
/// over simulated ones, then the shortest.
fn take(group: &mut Group, shrink: &Shrink, small: &Small) {
    let rank = |small: &Small| {
        let is_simulated = small.command.starts_with("squall sim ");
        (small.rate.hits == 0, is_simulated, small.lasts_ms, small.faults.len())
    };
    if group.small.as_ref().is_none_or(|there| rank(small) < rank(there)) {
        group.small = Some(small.clone());
        group.how_far = shrink.how_far();
    }
}

/// Creates a new group for a failure whose shrunk witness differs from that of its original group.
fn apart(shrink: &Shrink, small: &Small) -> Group {
    let shapes: Vec<&str> = small.shapes.iter().map(String::as_str).collect();
    Group {
        name: format!("{}, but {}", shrink.group, shapes.join(" or ")),
        message: small.witness.clone().unwrap_or_default(),
        hits: 1,
        command: shrink.command.clone(),
        folder: shrink.run.clone().or_else(|| small.example.clone()),
        ..Group::default()
    }
}

/// Explains why no failure of `group` was shrunk.
fn why_not(group: &Group, is_whole: bool) -> String {
    let by_hand =
        group.folder.as_ref().map(|run| format!("; run `squall shrink {run}` to shrink it"));
    let by_hand = by_hand.unwrap_or_default();
    match (group.hits, is_whole, &group.folder) {
        (0, ..) => {
            "the failure appeared only in the simulator, and there was not enough time to shrink \
             it"
            .into()
        }
        (_, false, _) => format!("the campaign ended before this failure was shrunk{by_hand}"),
        (.., None) => "this failure was not shrunk, because none of its runs was kept".into(),
        _ => format!(
            "the time reserved for shrinking (a fifth of the campaign) was too short for this \
             failure{by_hand}"
        ),
    }
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::super::shrunk::{End, Other};
    use super::super::store::tests::record;
    use super::*;
    use crate::campaign::shrink::Rate;

    fn group() -> Group {
        let (name, folder) = ("raft: rule".to_owned(), Some("failures/search-0-0".to_owned()));
        Group { name, hits: 21, folder, ..Group::default() }
    }

    fn shrink(number: u64, lasts_ms: u64, shapes: &[&str]) -> Shrink {
        let small = Small {
            command: format!("squall run --plan {number}.toml"),
            plan: format!("{number}.toml"),
            size: "1 fault".into(),
            faults: vec!["kill n1".into()],
            lasts_ms,
            rate: Rate { hits: 5, runs: 5 },
            witness: Some("read 4".into()),
            shapes: shapes.iter().map(|shape| (*shape).to_owned()).collect(),
            example: None,
        };
        let new = Shrink::new(&record(number, Verdict::Invalid), format!("smaller/{number}"));
        Shrink { end: End::Finished, small: Some(small), ..new }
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
        enter(&mut groups, &shrinks, true);
        let told: Vec<_> = groups
            .iter()
            .map(|it| (it.name.as_str(), it.small.as_ref().unwrap().lasts_ms))
            .collect();
        assert_eq!(
            told,
            [("raft: rule", 2_000), ("raft: rule, but a value that nobody wrote", 900)]
        );
        assert_eq!(groups[1].command, "squall run raft --seed=19");
    }

    #[test]
    fn another_violation_on_the_way_opens_a_group() {
        let mut groups = vec![group()];
        let other = |group: &str| Other { group: group.into(), seen: 2, folder: None };
        let mut one = shrink(0, 3_000, &[]);
        one.others = vec![other("raft: rule"), other("raft: other rule")];
        enter(&mut groups, &[one], true);
        let names: Vec<&str> = groups.iter().map(|group| group.name.as_str()).collect();
        assert_eq!(names, ["raft: rule", "raft: other rule"]);
    }

    #[test]
    fn a_group_says_how_far_it_came() {
        let told = |shrinks: &[Shrink], is_whole| {
            let mut groups = vec![group()];
            enter(&mut groups, shrinks, is_whole);
            groups.remove(0).how_far.unwrap_or_default()
        };
        assert!(told(&[], true).starts_with("the time reserved for shrinking"));
        assert!(
            told(&[], false)
                .starts_with("the campaign ended before this failure was shrunk; run `squall")
        );
        let small = shrink(0, 3_000, &[]);
        assert_eq!(told(std::slice::from_ref(&small), true), "");
        let half = Shrink { end: End::Interrupted, ..small };
        assert!(told(std::slice::from_ref(&half), false).contains("fully minimized"));
        let none = Shrink { small: None, end: End::Failed("no space".into()), ..half };
        assert_eq!(told(&[none], true), "shrinking failed: no space");
    }
}
