//! Names the failures of a campaign's runs, by comparing the symptoms of all of them.

use std::collections::{BTreeMap, BTreeSet};

use super::record::{RunId, RunPurpose, RunRecord};
use super::shrink_record::ShrinkRecord;
use crate::results::group::stable_group_id;
use crate::results::identity::identify_failures;
use crate::results::symptom::Symptom;

/// Sets the failure names of `records` from their symptoms. Returns each name that is no longer in
/// use, with its replacement.
pub(super) fn name_failures<'a>(
    records: impl IntoIterator<Item = &'a mut RunRecord>,
) -> BTreeMap<String, String> {
    let mut by_rule: BTreeMap<String, Vec<&mut RunRecord>> = BTreeMap::new();
    for record in records.into_iter().filter(|record| !record.symptoms.is_empty()) {
        if let Some(group) = record.group.as_deref().filter(|_| record.why != RunPurpose::Canary) {
            by_rule.entry(stable_group_id(Symptom::split_name(group).0)).or_default().push(record);
        }
    }
    let (mut renamed, mut in_use) = (BTreeMap::new(), BTreeSet::new());
    for mut records in by_rule.into_values() {
        records.sort_by_key(|record| record.id());
        let failures =
            identify_failures(records.iter().flat_map(|it| &it.symptoms).map(|it| &it.symptom));
        // The messages of one failure differ by workload. That of its first run names it.
        let mut names: BTreeMap<&Symptom, String> = BTreeMap::new();
        for record in records {
            let before: Vec<String> = record.failure_names().map(str::to_owned).collect();
            let base = before.first().map_or("", |name| Symptom::split_name(name).0);
            let after = record.symptoms.iter().map(|observed| {
                let failure = &failures[&observed.symptom];
                names.entry(failure).or_insert_with(|| failure.append_to(base)).clone()
            });
            let after: Vec<String> = after.collect();
            renamed
                .extend(before.iter().cloned().zip(after.clone()).filter(|(old, new)| old != new));
            record.group = after.first().cloned();
            record.further_groups = after[1..].to_vec();
            in_use.extend(after);
        }
    }
    renamed.retain(|old, _| !in_use.contains(old));
    renamed
}

/// Gives each shrink the current name of its run's failure.
pub(super) fn rename_shrinks<'a>(
    shrinks: impl Iterator<Item = &'a mut ShrinkRecord>,
    records: &BTreeMap<RunId, RunRecord>,
) {
    for shrink in shrinks {
        let attempts = (shrink.why, shrink.number, 0)..=(shrink.why, shrink.number, u32::MAX);
        let runs = || records.range(attempts.clone()).map(|(_, run)| run);
        let failed = || runs().filter(|run| !run.symptoms.is_empty());
        let run = failed().find(|run| run.folder.is_some() && run.folder == shrink.run);
        if let Some(group) = run.or_else(|| failed().next()).and_then(|run| run.group.as_ref()) {
            shrink.group.clone_from(group);
        }
    }
}

/// Returns the symptom of the failure `name`, if another of `all_names` violates the same rule.
/// Commands that reproduce the failure then need the symptom as `--symptom`.
pub(super) fn distinguishing_symptom<'a>(
    name: &str,
    mut all_names: impl Iterator<Item = &'a str>,
) -> Option<Symptom> {
    let rule = |name: &str| stable_group_id(Symptom::split_name(name).0);
    let symptom = Symptom::split_name(name).1?;
    all_names.any(|other| other != name && rule(other) == rule(name)).then_some(symptom)
}
