//! Reads the lines of campaigns and corpora, whichever release wrote them.

use std::path::Path;

use serde::Deserialize;
use squall_checker::verdict::Verdict;

use super::failure_names::{name_with_message, parse_name, violations_of};
use crate::jobs::fuzz::RunRecord;
use crate::jobs::fuzz::known::KnownFailure;
use crate::plan::RunPlan;
use crate::plan::options::plan::is_cluster_file;
use crate::results::failure_key::FailureKey;
use crate::results::run_outcome::RunViolation;
use crate::results::symptom::RunSymptom;
use crate::stores::identity::{DEFAULT_FILE, system_identity};
use crate::support::codec;

/// What releases up to 0.2.1 stored beside `group`, instead of `violations`.
#[derive(Deserialize)]
struct ViolationsByName {
    #[serde(default)]
    symptoms: Vec<RunSymptom>,
    #[serde(default)]
    other_violations: Vec<String>,
}

/// Parses a line of `runs.jsonl`.
pub(crate) fn parse_run_record(line: &[u8]) -> Option<RunRecord> {
    let mut record: RunRecord = codec::from_bytes(line).ok()?;
    let is_invalid = record.verdict == Some(Verdict::Invalid);
    if !record.violations.is_empty() || (record.group.is_none() && !is_invalid) {
        return Some(record);
    }
    let named: ViolationsByName = codec::from_bytes(line).ok()?;
    let unnamed = || format!("{}: a violation without a name", record.system());
    let name = record.group.clone().unwrap_or_else(unnamed);
    record.violations = violations_of(&name, &record.message, &named.symptoms);
    let others = named.other_violations.iter().flat_map(|it| violations_of(it, it, &[]));
    record.violations.extend(others.map(|it| RunViolation { is_reported: false, ..it }));
    record.count_failures(false);
    Some(record)
}

/// Parses a line of `known.jsonl`. Releases up to 0.2.1 stored a name without a key.
pub(crate) fn parse_known_failure(line: &[u8]) -> Option<KnownFailure> {
    let mut known: KnownFailure = codec::from_bytes(line).ok()?;
    if known.key == FailureKey::default() {
        let key = parse_name(&known.name);
        known.earlier_names = vec![known.name.clone(), name_with_message(&key, &known.message)];
        known.earlier_names.dedup();
        known.set_key(key);
    }
    Some(known)
}

/// Returns the one of `systems` that a corpus plan tests, if its file name has no tag. The releases
/// that wrote none named a default cluster file after its directory.
pub(crate) fn system_of_untagged_plan<'a>(
    plan: &RunPlan,
    systems: &'a [String],
) -> Option<&'a String> {
    let uses_file = plan.system.file().is_some();
    let find = |identity: &str| {
        systems
            .iter()
            .find(|it| is_cluster_file(it) == uses_file && system_identity(it, systems) == identity)
    };
    find(plan.system.name()).or_else(|| {
        let (saved, default) = (plan.system.file()?, find(DEFAULT_FILE)?);
        let own = format!("{}.toml", saved.name);
        let has_own =
            saved.files.join(&own).exists() || Path::new(default).with_file_name(own).exists();
        (saved.files.ends_with(&saved.name) && !has_own).then_some(default)
    })
}
