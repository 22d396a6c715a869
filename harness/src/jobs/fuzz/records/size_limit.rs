//! Keeps the files of a campaign within the size that `--keep` allows.
//!
//! Runs that no failure needs go first. Then the others lose their largest files, but never their
//! histories and plans.

use std::cmp::Reverse;
use std::path::PathBuf;

use anyhow::Result;
use squall_checker::sorting::LightSort as _;

use super::store::{
    CampaignStore, FAILURES, KNOWN, PLANS, SMALLER, STORED_NAMES, SUMMARY_FILES, latest_run,
};
use crate::jobs::fuzz::{RunId, RunRecord};
use crate::jobs::shrink::{EXAMPLE, OTHERS};
use crate::results::ownership::remove_file_or_tree;
use crate::results::{OutputFolder, RunDirectory};
use crate::support::files::disk_usage;

impl CampaignStore {
    /// Deletes files until the campaign fits its limit, or only those are left that it must keep.
    pub(super) fn enforce_size_limit(&mut self) -> Result<()> {
        while self.excess_bytes() > 0
            && let Some(id) = self.least_needed_example()
        {
            self.remove_example(id)?;
        }
        if self.excess_bytes() == 0 {
            return Ok(());
        }
        let failures = self.folder.owned_names_in(FAILURES).into_iter();
        let mut runs = Vec::from_iter(failures.filter_map(|it| latest_run(&self.root().join(it))));
        // The folder of a shrink that is in progress is not recorded yet, or is locked.
        for shrink in self.shrinks.values().filter(|it| self.folder.owns(&it.folder)) {
            let dir = self.root().join(&shrink.folder);
            let Ok(folder) = OutputFolder::for_job(&dir, "--to", &[EXAMPLE]) else { continue };
            folder.remove(EXAMPLE);
            let others = folder.owned_names_in(OTHERS).into_iter();
            runs.extend(others.map(|name| RunDirectory::from_path(dir.join(name))));
        }
        remove_largest_files(&runs, self.excess_bytes());
        Ok(())
    }

    /// Returns by how much the campaign's own files exceed the limit, without the runs in progress.
    fn excess_bytes(&self) -> u64 {
        let mut names = Vec::new();
        for name in STORED_NAMES.into_iter().chain(SUMMARY_FILES).chain([KNOWN]) {
            if [FAILURES, SMALLER, PLANS].contains(&name) {
                names.extend(self.folder.owned_names_in(name));
            } else if self.folder.owns(name) {
                names.push(name.to_owned());
            }
        }
        let size: u64 = names.iter().map(|name| disk_usage(&self.root().join(name))).sum();
        size.saturating_sub(self.bytes_max)
    }

    /// Returns the largest kept run for which the others can stand. Further examples of a failure go
    /// before runs without one, and later ones before earlier ones.
    fn least_needed_example(&self) -> Option<RunId> {
        let kept = self.records.values().filter(|record| record.folder.is_some());
        let is_spare = |record: &&RunRecord| {
            !record.has_first_example(kept.clone().filter(|other| other.id() != record.id()))
        };
        let size = |record: &RunRecord| {
            record.folder.as_ref().map(|name| disk_usage(&self.root().join(name)))
        };
        let spare = kept.clone().filter(is_spare);
        spare.max_by_key(|record| (record.has_failed(), size(record))).map(RunRecord::id)
    }
}

/// Frees `bytes` in the directories of `runs`, as far as their checks and replays allow.
fn remove_largest_files(runs: &[RunDirectory], mut bytes: u64) {
    let paths = runs.iter().flat_map(RunDirectory::dispensable_files);
    let mut files: Vec<(u64, PathBuf)> = paths.map(|path| (disk_usage(&path), path)).collect();
    files.light_sort_by_key(|(size, _)| Reverse(*size));
    for (size, path) in files {
        if bytes == 0 {
            break;
        }
        remove_file_or_tree(&path);
        bytes = bytes.saturating_sub(size);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::super::store::tests::{open_store, sample_failure, sample_manifest};
    use super::*;

    /// Records a run with a history of 50 kB and a log of 200 kB for each of `failures`.
    fn campaign(dir: &Path, bytes_max: u64, failures: &[&str]) -> CampaignStore {
        let mut store = open_store(dir, sample_manifest(0, 1), bytes_max).unwrap();
        for (number, failure) in (0..).zip(failures) {
            let record = sample_failure(number, failure);
            let run = RunDirectory::create(&store.run_scratch_dir(record.id()), "raft", 1).unwrap();
            fs::write(run.plan(), r#"{"squall_plan": 1}"#).unwrap();
            fs::write(run.history(), vec![7; 50_000]).unwrap();
            fs::write(run.log(), vec![7; 200_000]).unwrap();
            store.record_run(record).unwrap();
        }
        store
    }

    fn kept_runs(store: &CampaignStore) -> Vec<(u64, RunDirectory)> {
        let run = |it: &RunRecord| latest_run(&store.root().join(it.folder.as_ref()?));
        store.records.values().filter_map(|it| Some((it.number, run(it)?))).collect()
    }

    #[test]
    fn second_examples_go_first_and_other_files_do_not_count() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("unrelated.bin"), vec![7; 1_000_000]).unwrap();
        drop(campaign(dir.path(), 600_000, &["raft: one", "raft: one", "raft: other"]));
        let kept = kept_runs(&campaign(dir.path(), 600_000, &[]));
        assert_eq!(Vec::from_iter(kept.iter().map(|(number, _)| *number)), [0, 2]);
        assert!(kept.iter().all(|(_, run)| run.log().exists()));
        assert!(!dir.path().join("failures/search-1-0").exists());
    }

    #[test]
    fn each_failure_keeps_a_history_and_a_plan_under_any_limit() {
        let dir = tempfile::tempdir().unwrap();
        let kept = kept_runs(&campaign(dir.path(), 1, &["raft: one", "raft: one", "raft: other"]));
        assert_eq!(kept.len(), 2);
        for (_, run) in kept {
            assert!(run.history().exists() && run.plan().exists() && !run.log().exists());
        }
    }
}
