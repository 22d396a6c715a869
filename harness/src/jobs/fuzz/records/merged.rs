//! Stores merged shards as one campaign directory, with the same files as a campaign that ran on
//! one machine. The shards' directories are not needed afterwards.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::manifest::{
    CampaignManifest, MergedShards, complete_shards, is_interrupted, missing_shards,
};
use super::read::{CampaignRecords, read_manifest, read_shards};
use super::store::{
    BATCHES, EXAMPLES_MAX, FAILURES, KNOWN, PLANS, RECORDS, SHRINKS, SMALLER, STORED_NAMES,
    SUMMARY_FILES, json_line, latest_run,
};
use crate::jobs::fuzz::CampaignStartInfo;
use crate::results::{LATEST, OutputFolder};
use crate::support::exit::usage;

/// Takes the directory `out` for a merged campaign.
///
/// # Errors
/// As for [`OutputFolder::for_job`].
pub(crate) fn take_merge_folder(out: &Path) -> Result<OutputFolder> {
    let mut names = SUMMARY_FILES.to_vec();
    if !has_own_campaign(out) {
        names.extend(STORED_NAMES);
        names.push(KNOWN);
    }
    OutputFolder::for_job(out, "--out", &names)
}

/// Returns whether `squall fuzz` wrote `dir`, which then keeps its records and gets only the summary.
fn has_own_campaign(dir: &Path) -> bool {
    matches!(read_manifest(dir), Ok(Some(existing)) if existing.merged.is_none())
}

/// Merges the shards in `dirs`, and stores the campaign in `out` if it is given. `expected_shards`
/// overrides the shard count that the shards recorded.
///
/// # Errors
/// If a directory is not a shard of the same campaign, or `out` cannot be written.
pub(crate) fn merge_shards(
    dirs: &[PathBuf],
    expected_shards: Option<u32>,
    out: Option<&OutputFolder>,
) -> Result<CampaignRecords> {
    let mut campaign = read_shards(dirs)?;
    if let Some(index) = campaign.manifests.iter().position(|it| it.merged.is_some()) {
        return Err(usage(
            format!("{} was written by `squall merge`", dirs[index].display()),
            "pass the directories that `squall fuzz --out` wrote",
        ));
    }
    campaign.expected_shards = expected_shards;
    let Some(out) = out.filter(|out| !has_own_campaign(out.root())) else { return Ok(campaign) };
    // A later release's campaign is not overwritten.
    read_manifest(out.root())?;
    write_campaign(campaign, out)?;
    read_shards(&[out.root().to_owned()])
}

fn write_campaign(mut campaign: CampaignRecords, out: &OutputFolder) -> Result<()> {
    let Some(mut manifest) = merged_manifest(&campaign) else { return Ok(()) };
    // Until the manifest is replaced at the end, the directory reads as an incomplete campaign.
    let unfinished = Some(MergedShards { interrupted: true, ..MergedShards::default() });
    CampaignManifest { complete: false, merged: unfinished, ..manifest.clone() }.write(out)?;
    for name in [FAILURES, SMALLER, PLANS] {
        out.remove(name);
    }
    let mut copier = ExampleCopier { out, copies: BTreeMap::new() };
    for shrink in campaign.shrinks.values_mut() {
        let run = shrink.run.as_ref().and_then(|run| copier.copy(run, FAILURES));
        let folder = copier.copy(&shrink.folder, SMALLER);
        shrink.point_to_copies(run, folder);
    }
    let (mut n_examples, mut copied) = (BTreeMap::new(), Vec::new());
    for record in campaign.records.values_mut() {
        record.save_plan_in(out);
        let Some(dir) = record.folder.take() else { continue };
        let n_kept: &mut usize = n_examples.entry(record.example_kind()).or_default();
        if *n_kept < EXAMPLES_MAX
            || record.has_first_example(copied.iter())
            || copier.has_copied(&dir)
        {
            copied.push(record.clone());
            record.folder = copier.copy(&dir, FAILURES);
            *n_kept += usize::from(record.folder.is_some());
            // Without a copy, the summary still says where the shard kept the run.
            if record.folder.is_none() {
                let original = std::path::absolute(without_latest(&dir));
                record.folder = original.ok().map(|path| path.display().to_string());
            }
        }
    }
    let write = |name: &str, lines: String| out.write(name, &lines);
    write(RECORDS, campaign.records.values().map(json_line).collect())?;
    write(BATCHES, campaign.batches.values().map(json_line).collect())?;
    write(SHRINKS, campaign.shrinks.values().map(json_line).collect())?;
    match &campaign.known {
        Some(known) => write(KNOWN, known.iter().map(json_line).collect())?,
        None => out.remove(KNOWN),
    }
    manifest.written = Some(campaign.counts());
    manifest.write(out)
}

fn merged_manifest(campaign: &CampaignRecords) -> Option<CampaignManifest> {
    let manifests = &campaign.manifests;
    let first = manifests.iter().min_by_key(|it| (it.began.began_s, it.shard))?;
    let merged = MergedShards {
        complete_shards: complete_shards(manifests),
        interrupted: is_interrupted(manifests),
        expected_shards: campaign.expected_shards,
        shards_began_s: manifests.iter().filter_map(|it| it.began.began_s).collect(),
        damage: campaign.damage.clone(),
    };
    let began =
        CampaignStartInfo { checkouts: campaign.earlier.checkouts.clone(), ..first.began.clone() };
    // Earlier releases ignore `merged`, and must not take an incomplete campaign for a valid one.
    let complete = missing_shards(manifests, campaign.expected_shards).is_empty()
        && campaign.damage.is_empty();
    Some(CampaignManifest {
        shard: 0,
        complete,
        written: None,
        merged: Some(merged),
        began,
        ..first.clone()
    })
}

/// Copies directories of the shards into the merged campaign, each once.
struct ExampleCopier<'a> {
    out: &'a OutputFolder,
    /// The name of each copy, relative to `out`.
    copies: BTreeMap<PathBuf, String>,
}

impl ExampleCopier<'_> {
    fn has_copied(&self, dir: &str) -> bool {
        self.copies.contains_key(without_latest(dir))
    }

    /// Copies `dir` into `subdirectory`, and returns the name of the copy. Returns `None` if `dir`
    /// is gone, or cannot be copied: the verdict does not depend on it.
    fn copy(&mut self, dir: &str, subdirectory: &str) -> Option<String> {
        let from = without_latest(dir);
        if let Some(name) = self.copies.get(from) {
            return Some(name.clone());
        }
        let stem = format!("{subdirectory}/{}", from.file_name()?.display());
        let name = self.out.free_name(&stem, "");
        let to = self.out.create_dir(&name).ok()?;
        if let Err(error) = copy_directory(from, &to) {
            if from.exists() {
                tracing::warn!(%error, dir, "cannot copy a directory into the merged campaign");
            }
            let _ = fs::remove_dir_all(&to);
            self.out.remove(&name);
            return None;
        }
        if let (Some(before), Some(now)) = (latest_run(from), latest_run(&to)) {
            now.rewrite_report_paths(&before.display_path());
        }
        self.copies.insert(from.to_owned(), name.clone());
        Some(name)
    }
}

/// Returns the directory that a campaign kept for a failed run, given the path of the run itself.
fn without_latest(dir: &str) -> &Path {
    let dir = Path::new(dir);
    dir.parent().filter(|_| dir.ends_with(LATEST)).unwrap_or(dir)
}

fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    let entries = fs::read_dir(from)?;
    fs::create_dir_all(to)?;
    for entry in entries {
        let entry = entry?;
        let (kind, target) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() {
            copy_directory(&entry.path(), &target)?;
        } else if kind.is_symlink() {
            symlink(fs::read_link(entry.path())?, target)?;
        } else if kind.is_file() {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
