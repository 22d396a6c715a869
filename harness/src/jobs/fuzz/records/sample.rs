//! Writes made-up campaigns through the real store, for the tests of merging and trends.

use std::fs;
use std::path::Path;

use squall_checker::verdict::Verdict;

use super::store::tests::{open_store, sample_manifest, sample_record};
use crate::jobs::fuzz::known::KnownFailure;
use crate::jobs::fuzz::{
    CampaignManifest, CampaignShard, CampaignStartInfo, RunPurpose, RunRecord,
};

/// The name of every sample failure, before its symptom.
pub(crate) const SAMPLE_FAILURE: &str = "store: linearizability";

/// Returns a run of `store.toml`, which is valid unless it has `symptoms`.
pub(crate) fn sample_run(number: u64, release: &str, symptoms: &[&str]) -> RunRecord {
    let verdict = if symptoms.is_empty() { Verdict::Valid } else { Verdict::Invalid };
    let names = Vec::from_iter(symptoms.iter().map(|it| format!("{SAMPLE_FAILURE} [{it}]")));
    RunRecord {
        words: vec!["store.toml".into(), format!("--seed={number}")],
        release: release.into(),
        sentence: Some(format!("Run {number} failed.")),
        ..sample_record(number, verdict)
    }
    .with_violations(&names)
}

/// Writes the `runs` that belong to `shard` as a complete shard of the campaign on day `day`.
pub(crate) fn write_sample_shard(
    dir: &Path,
    day: u64,
    shard: CampaignShard,
    runs: &[RunRecord],
    known: Option<&[KnownFailure]>,
) {
    let manifest = CampaignManifest {
        systems: vec!["store.toml".into()],
        began: CampaignStartInfo {
            began_s: Some(day * 86_400 + u64::from(shard.index)),
            ..CampaignStartInfo::default()
        },
        ..sample_manifest(shard.index, shard.of)
    };
    let mut store = open_store(dir, manifest, u64::MAX).expect("the store opens");
    if let Some(known) = known {
        store.save_known_failures(known.to_vec(), None).expect("the list is written");
    }
    let canary = RunRecord {
        why: RunPurpose::Canary,
        ..sample_record(shard.index.into(), Verdict::Invalid)
    };
    let own = runs.iter().filter(|run| run.number % u64::from(shard.of) == u64::from(shard.index));
    for mut run in own.cloned().chain([canary]) {
        fs::create_dir_all(store.run_scratch_dir(run.id())).expect("the directory is made");
        store.name_failures_with(&mut run);
        store.record_run(run).expect("the run is recorded");
    }
    store.mark_complete().expect("the manifest is written");
}
