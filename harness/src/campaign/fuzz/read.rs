//! Reads a campaign's stored records, either of one shard to resume it or of all shards to merge
//! them.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::de::DeserializeOwned;

use super::batch::{BatchId, BatchRecord};
use super::known::KnownFailure;
use super::shrink_record::{ShrinkId, ShrinkRecord};
use super::store::{
    BATCHES, CampaignManifest, FORMAT, KNOWN, MANIFEST, RECORDS, SHRINKS, saved_run_path,
};
use super::{RunId, RunRecord};
use crate::codec;
use crate::exit::usage;

/// The records that one or more shards of a campaign have stored.
#[derive(Debug, Default)]
pub(crate) struct CampaignRecords {
    pub(crate) records: BTreeMap<RunId, RunRecord>,
    pub(crate) batches: BTreeMap<BatchId, BatchRecord>,
    pub(crate) shrinks: BTreeMap<ShrinkId, ShrinkRecord>,
    /// The failures that were known from earlier campaigns when this one started.
    pub(crate) known: Vec<KnownFailure>,
    /// Locations of the unreadable lines, any of which may have recorded a violation.
    pub(crate) damaged: Vec<String>,
    /// Locations of the unreadable lines in the middle of a file. A power loss can damage only a
    /// file's last line, so these indicate corruption.
    pub(super) corrupt: Vec<String>,
}

impl CampaignRecords {
    /// Recovers the names of the known failures for which the corpus had only a hash.
    fn resolve_hashed_failure_names(&mut self) {
        self.known.iter_mut().for_each(|known| known.recover_name_from_runs(self.records.values()));
    }
}

/// Reads and merges the shard directories of a campaign, dropping duplicate records.
///
/// # Errors
/// If a directory is unreadable or belongs to a different campaign.
pub(crate) fn read_shards(dirs: &[PathBuf]) -> Result<(Vec<CampaignManifest>, CampaignRecords)> {
    let mut manifests: Vec<CampaignManifest> = Vec::new();
    let mut all = CampaignRecords::default();
    for dir in dirs {
        if !dir.exists() {
            let message = format!("the directory {} does not exist", dir.display());
            return Err(usage(message, "pass the directories that `squall fuzz --out` wrote"));
        }
        let Some(manifest) = read_manifest(dir)? else {
            return Err(usage(
                format!("{} was not written by `squall fuzz`", dir.display()),
                "pass the directories that `squall fuzz --out` wrote",
            ));
        };
        if let Some(first) = manifests.first() {
            let same = CampaignManifest {
                shard: first.shard,
                complete: first.complete,
                ..manifest.clone()
            };
            if same != *first {
                return Err(usage(
                    format!(
                        "{} and {} belong to different campaigns",
                        dir.display(),
                        dirs[0].display()
                    ),
                    "all shards must have the same Squall version, seed, systems and shard count",
                ));
            }
        }
        let lines = read_records(dir)?;
        // Every shard runs the canary first, so a complete shard without records has lost them.
        let has_lines = !lines.records.is_empty() || !lines.batches.is_empty();
        let manifest = CampaignManifest { complete: manifest.complete && has_lines, ..manifest };
        all.damaged.extend(lines.damaged);
        let is_new = |known: &KnownFailure| all.known.iter().all(|other| other.name != known.name);
        let new: Vec<KnownFailure> = lines.known.into_iter().filter(is_new).collect();
        all.known.extend(new);
        for (id, mut record) in lines.records {
            record.folder = record.folder.map(|name| saved_run_path(&dir.join(name)));
            all.records.entry(id).or_insert(record);
        }
        for (id, batch) in lines.batches {
            all.batches.entry(id).or_insert(batch);
        }
        for (id, shrink) in lines.shrinks {
            all.shrinks.entry(id).or_insert_with(|| shrink.with_paths_under(dir));
        }
        manifests.push(manifest);
    }
    all.resolve_hashed_failure_names();
    Ok((manifests, all))
}

/// The format version of a campaign manifest, parsed before the other fields.
#[derive(serde::Deserialize)]
struct ManifestVersion {
    squall_fuzz: u32,
}

pub(crate) fn read_manifest(root: &Path) -> Result<Option<CampaignManifest>> {
    let path = root.join(MANIFEST);
    match fs::read_to_string(&path) {
        Ok(text) => {
            let make_error = |reason: String| usage(format!("{}: {reason}", path.display()), "");
            // A newer format may lack any of the other fields.
            let format =
                serde_json::from_str::<ManifestVersion>(&text).map(|format| format.squall_fuzz);
            if let Some(later) = format.ok().filter(|format| *format != FORMAT) {
                return Err(make_error(format!(
                    "`squall_fuzz` is {later}, but this version of Squall reads only format \
                     {FORMAT}"
                )));
            }
            codec::from_json(&text).map(Some).map_err(|error| make_error(error.to_string()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

pub(super) fn read_records(root: &Path) -> Result<CampaignRecords> {
    let mut damage = DamagedLines::default();
    let records = read_json_lines::<RunRecord>(&root.join(RECORDS), &mut damage)?;
    let batches = read_json_lines::<BatchRecord>(&root.join(BATCHES), &mut damage)?;
    let shrinks = read_json_lines::<ShrinkRecord>(&root.join(SHRINKS), &mut damage)?;
    let known = read_json_lines::<KnownFailure>(&root.join(KNOWN), &mut damage)?;
    let DamagedLines { all: damaged, corrupt } = damage;
    let mut lines = CampaignRecords {
        known,
        records: records.into_iter().map(|record| (record.id(), record)).collect(),
        batches: batches.into_iter().map(|batch| (batch.id(), batch)).collect(),
        shrinks: shrinks.into_iter().map(|shrink| (shrink.id(), shrink)).collect(),
        damaged,
        corrupt,
    };
    lines.resolve_hashed_failure_names();
    Ok(lines)
}

/// Returns the failures known at the campaign's start, or `None` if it ran without a corpus.
pub(crate) fn read_known_failures(root: &Path) -> Option<Vec<KnownFailure>> {
    root.join(KNOWN).exists().then(|| read_records(root).unwrap_or_default().known)
}

/// Locations of the lines of a campaign's record files that could not be parsed.
#[derive(Default)]
struct DamagedLines {
    all: Vec<String>,
    /// The unreadable lines in the middle of a file. These indicate corruption, because a power
    /// loss can damage only the last line.
    corrupt: Vec<String>,
}

/// Parses a JSON Lines file, adding the locations of unreadable lines to `damaged`.
fn read_json_lines<T: DeserializeOwned>(path: &Path, damaged: &mut DamagedLines) -> Result<Vec<T>> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        bytes => bytes.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let mut read = Vec::new();
    let mut lines = bytes.split(|&byte| byte == b'\n').zip(1..).peekable();
    while let Some((line, number)) = lines.next() {
        match codec::from_bytes(line) {
            Ok(line) => read.push(line),
            Err(_) if line.trim_ascii().is_empty() => {}
            Err(_) => {
                let location = format!("{}, line {number}", path.display());
                damaged.corrupt.extend(lines.peek().map(|_| location.clone()));
                damaged.all.push(location);
            }
        }
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::super::store::CampaignStore;
    use super::super::store::tests::{sample_manifest, sample_record};
    use super::*;

    const SIZE_LIMIT: u64 = 1 << 30;

    #[test]
    fn shards_merge_in_any_order_without_duplicates() {
        let roots: Vec<_> = (0..2).map(|_| tempfile::tempdir().unwrap()).collect();
        for (shard, root) in (0..).zip(&roots) {
            let mut store =
                CampaignStore::open(root.path(), sample_manifest(shard, 2), SIZE_LIMIT).unwrap();
            store.record_run(sample_record(shard.into(), Verdict::Valid)).unwrap();
            store.mark_complete().unwrap();
        }
        let paths: Vec<PathBuf> = roots.iter().map(|root| root.path().to_owned()).collect();
        let (_, all) = read_shards(&paths).unwrap();
        let back = [paths[1].clone(), paths[0].clone(), paths[1].clone()];
        assert_eq!(read_shards(&back).unwrap().1.records, all.records);
        assert_eq!(all.records.len(), 2);
        let stranger = tempfile::tempdir().unwrap();
        CampaignStore::open(
            stranger.path(),
            CampaignManifest { seed: 9, ..sample_manifest(0, 2) },
            SIZE_LIMIT,
        )
        .unwrap();
        assert!(read_shards(&[paths[0].clone(), stranger.path().to_owned()]).is_err());
        assert!(read_shards(&[tempfile::tempdir().unwrap().path().to_owned()]).is_err());
    }

    #[test]
    fn a_shard_that_lost_all_its_records_is_not_complete() {
        let root = tempfile::tempdir().unwrap();
        let mut store =
            CampaignStore::open(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap();
        store.record_run(sample_record(0, Verdict::Valid)).unwrap();
        store.mark_complete().unwrap();
        let is_complete = || read_shards(&[root.path().to_owned()]).unwrap().0[0].complete;
        assert!(is_complete());
        fs::write(root.path().join(RECORDS), "").unwrap();
        assert!(!is_complete());
    }

    #[test]
    fn a_line_that_cannot_be_read_is_named_and_the_others_are_read() {
        let root = tempfile::tempdir().unwrap();
        let mut store =
            CampaignStore::open(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap();
        for number in 0..4 {
            store.record_run(sample_record(number, Verdict::Valid)).unwrap();
        }
        let path = root.path().join(RECORDS);
        let whole = fs::read_to_string(&path).unwrap();
        let damaged = |bytes: Vec<u8>| {
            fs::write(&path, bytes).unwrap();
            let (_, lines) = read_shards(&[root.path().to_owned()]).unwrap();
            let places = lines.damaged.iter().map(|it| it.rsplit(' ').next().unwrap().to_owned());
            (lines.records.len(), places.collect::<Vec<_>>())
        };
        assert_eq!(damaged(whole.clone().into_bytes()), (4, vec![]));
        assert_eq!(damaged(Vec::new()), (0, vec![]), "an empty file is not damaged");
        let corrupt = whole.replacen("\"number\":1", "\"number\":?", 1);
        assert_eq!(damaged(corrupt.into_bytes()), (3, vec!["2".into()]));
        // Invalid UTF-8 affects only its own line.
        let mut bytes = whole.clone().into_bytes();
        bytes[3] = 0xff;
        assert_eq!(damaged(bytes), (3, vec!["1".into()]));
        assert_eq!(damaged(whole.as_bytes()[..whole.len() - 9].to_vec()), (3, vec!["4".into()]));
    }

    #[test]
    fn a_campaign_of_another_format_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let newer = CampaignManifest { squall_fuzz: 9, ..sample_manifest(0, 1) };
        fs::write(root.path().join(MANIFEST), serde_json::to_string(&newer).unwrap()).unwrap();
        let refused = read_shards(&[root.path().to_owned()]).unwrap_err();
        assert!(format!("{refused:#}").contains("`squall_fuzz` is 9"), "{refused:#}");
    }
}
