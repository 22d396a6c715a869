//! Reads a campaign's stored records, either of one shard to resume it or of all shards to merge
//! them.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::de::DeserializeOwned;

use super::batch::{BatchId, BatchRecord};
use super::manifest::SHARDS_MAX;
use super::manifest::{CampaignManifest, FORMAT, RecordCounts};
use super::shrink_record::{ShrinkId, ShrinkRecord};
use super::store::{BATCHES, MANIFEST, RECORDS, SHRINKS, known_list, saved_run_path};
use crate::jobs::fuzz::identify::{name_failures, rename_shrinks};
use crate::jobs::fuzz::known::KnownFailure;
use crate::jobs::fuzz::{RunId, RunRecord};
use crate::results::failure_key::FailureKey;
use crate::stored::campaign_names::EarlierNames;
use crate::stored::campaign_records::{parse_known_failure, parse_run_record};
use crate::support::codec;
use crate::support::console::formatting::plural;
use crate::support::exit::usage;

/// The replay of a corpus plan has at least this number, and a generated run a lower one.
const CORPUS_NUMBERS_MIN: u64 = 1 << 40;

/// Maximum number of ranges of unreadable lines that are named for one file.
const LISTED_RANGES_MAX: usize = 20;

/// The records that one or more shards of a campaign have stored.
#[derive(Debug, Default)]
pub(crate) struct CampaignRecords {
    /// The manifest of each directory that was read.
    pub(crate) manifests: Vec<CampaignManifest>,
    /// Overrides the shard count of the manifests.
    pub(crate) expected_shards: Option<u32>,
    pub(crate) records: BTreeMap<RunId, RunRecord>,
    pub(crate) batches: BTreeMap<BatchId, BatchRecord>,
    pub(crate) shrinks: BTreeMap<ShrinkId, ShrinkRecord>,
    /// The failures that were known when the campaign started; `None` if it had no corpus.
    pub(crate) known: Option<Vec<KnownFailure>>,
    /// Describes the lines that are unreadable or lost, any of which may have recorded a violation.
    pub(crate) damage: Vec<String>,
    /// The damage that a power loss cannot explain, because it cuts off only a file's last line.
    pub(in crate::jobs::fuzz) corruption: Vec<String>,
    /// The team's decisions, if the user has named a triage file.
    pub(in crate::jobs::fuzz) triage: Option<crate::jobs::fuzz::triage::TriageFile>,
    /// The failures that earlier campaigns without a corpus had considered fixed, each with the time at
    /// which it last came back.
    pub(crate) returns_s: Vec<(FailureKey, u64)>,
    pub(crate) earlier: EarlierNames,
}

impl CampaignRecords {
    /// Names the failures of all runs, and with them the known failures that lack a full name.
    pub(in crate::jobs::fuzz) fn name_failures(&mut self) {
        self.adopt_earlier_names();
        name_failures(self.records.values_mut(), self.known.as_deref().unwrap_or_default());
        rename_shrinks(self.shrinks.values_mut(), &self.records);
        for known in self.known.iter_mut().flatten() {
            known.recover_key_from_runs(self.records.values());
        }
    }

    pub(in crate::jobs::fuzz) fn counts(&self) -> RecordCounts {
        RecordCounts {
            runs: self.records.len(),
            simulated: self.batches.len(),
            shrunk: self.shrinks.len(),
            known: self.known.as_ref().map_or(0, Vec::len),
        }
    }

    /// Adds the records of the shard in `dir`.
    fn add_shard(&mut self, dir: &Path, manifest: CampaignManifest, shard: CampaignRecords) {
        // Before shards counted their records, each had at least the canary's.
        let has_lines =
            manifest.written.is_some() || !shard.records.is_empty() || !shard.batches.is_empty();
        self.damage.extend(manifest.merged.iter().flat_map(|merged| merged.damage.clone()));
        self.damage.extend(shard.damage);
        for known in shard.known.iter().flatten() {
            known.clone().merge_into(self.known.get_or_insert_default());
        }
        if shard.known.is_some() {
            self.known.get_or_insert_default();
        }
        // Shards with a corpus each may replay plans of the same name.
        let is_shard = manifest.of > 1 && manifest.merged.is_none();
        let renumber = |number: u64| match number {
            CORPUS_NUMBERS_MIN.. if is_shard => number << 16 | u64::from(manifest.shard & 0xffff),
            number => number,
        };
        for mut record in shard.records.into_values() {
            record.number = renumber(record.number);
            record.folder = record.folder.map(|name| saved_run_path(&dir.join(name)));
            record.plan_copy = record.plan_copy.map(|name| dir.join(name));
            // If a shard was run twice, neither attempt may hide the other's violation.
            if self
                .records
                .get(&record.id())
                .is_none_or(|it| it.violations.len() < record.violations.len())
            {
                self.records.insert(record.id(), record);
            }
        }
        for (id, batch) in shard.batches {
            if self.batches.get(&id).is_none_or(|it| it.hits.len() < batch.hits.len()) {
                self.batches.insert(id, batch);
            }
        }
        for mut shrink in shard.shrinks.into_values() {
            shrink.number = renumber(shrink.number);
            let run = self.records.get(&(shrink.why, shrink.number, 0));
            shrink.live |= run.is_some_and(|run| run.live);
            if let Some(run) = run.filter(|run| run.plan_copy.is_some()) {
                shrink.command = run.rerun_command();
            }
            self.shrinks.entry(shrink.id()).or_insert_with(|| shrink.with_paths_under(dir));
        }
        self.manifests
            .push(CampaignManifest { complete: manifest.complete && has_lines, ..manifest });
    }
}

/// Returns the directories of all shards of the campaign in `own_dir`, if the other shards have
/// finished and are next to it.
pub(in crate::jobs::fuzz) fn find_all_shards(own_dir: &Path) -> Option<Vec<PathBuf>> {
    let own = read_manifest(own_dir).ok()??;
    let mut dirs = BTreeMap::from([(own.shard, own_dir.to_owned())]);
    let parent = own_dir.parent()?;
    for entry in fs::read_dir(parent.join(".")).into_iter().flatten().flatten() {
        let dir = parent.join(entry.file_name());
        if let Ok(Some(other)) = read_manifest(&dir)
            && other.complete
            && other.merged.is_none()
            && other.is_same_campaign(&own)
        {
            dirs.entry(other.shard).or_insert(dir);
        }
    }
    dirs.keys().copied().eq(0..own.of).then(|| dirs.into_values().collect())
}

/// Reads and merges the shard directories of a campaign, dropping duplicate records.
///
/// # Errors
/// If a directory is unreadable or belongs to a different campaign.
pub(crate) fn read_shards(dirs: &[PathBuf]) -> Result<CampaignRecords> {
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
        if all.manifests.first().is_some_and(|first| !first.is_same_campaign(&manifest)) {
            return Err(usage(
                format!(
                    "{} and {} belong to different campaigns",
                    dir.display(),
                    dirs[0].display()
                ),
                "all shards must have the same Squall version, seed, systems and shard count",
            ));
        }
        let shard = read_records(dir, manifest.written)?;
        all.add_shard(dir, manifest, shard);
    }
    all.damage.sort();
    all.damage.dedup();
    all.name_failures();
    Ok(all)
}

/// Reads only the failed runs of a campaign and their reruns, which is much faster than
/// [`read_shards`]. Whatever is unreadable is skipped.
pub(crate) fn read_failed_runs(dirs: &[PathBuf]) -> CampaignRecords {
    const FAILED: &str = r#""group""#;
    // The reruns and experiments that passed show which fault a failure needs.
    const FAILED_OR_RERUN: [&str; 3] = [FAILED, r#""why":"again""#, r#""why":"experiment""#];
    fn lines_with<T>(path: &Path, texts: &[&str], parse: LineParser<T>) -> Vec<T> {
        let bytes = fs::read(path).unwrap_or_default();
        let lines = String::from_utf8_lossy(&bytes);
        let lines = lines.lines().filter(|line| texts.iter().any(|text| line.contains(text)));
        lines.filter_map(|line| parse(line.as_bytes())).collect()
    }
    let mut all = CampaignRecords::default();
    for dir in dirs {
        let Ok(Some(manifest)) = read_manifest(dir) else { continue };
        let runs: Vec<RunRecord> =
            lines_with(&dir.join(RECORDS), &FAILED_OR_RERUN, parse_run_record);
        let batches: Vec<BatchRecord> = lines_with(&dir.join(BATCHES), &[FAILED], parse_line);
        let shrinks: Vec<ShrinkRecord> = lines_with(&dir.join(SHRINKS), &[FAILED], parse_line);
        let known = lines_with(&known_list(dir), &[r#""name""#], parse_known_failure);
        let shard = CampaignRecords {
            records: runs.into_iter().map(|record| (record.id(), record)).collect(),
            batches: batches.into_iter().map(|batch| (batch.id(), batch)).collect(),
            shrinks: shrinks.into_iter().map(|shrink| (shrink.id(), shrink)).collect(),
            known: known_list(dir).exists().then_some(known),
            ..CampaignRecords::default()
        };
        all.add_shard(dir, manifest, shard);
    }
    all.name_failures();
    all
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
            let manifest: CampaignManifest =
                codec::from_json(&text).map_err(|error| make_error(error.to_string()))?;
            match manifest.largest_shard_count() {
                0..=SHARDS_MAX => Ok(Some(manifest)),
                count => Err(make_error(format!(
                    "{count} shards are too many; the limit is {SHARDS_MAX}"
                ))),
            }
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Reads the records in `root`, and compares their number with the number `written`, if known.
pub(in crate::jobs::fuzz) fn read_records(
    root: &Path,
    written: Option<RecordCounts>,
) -> Result<CampaignRecords> {
    let mut all = CampaignRecords::default();
    let runs = JsonLinesFile::read(root.join(RECORDS), parse_run_record)?;
    let batches = JsonLinesFile::<BatchRecord>::read(root.join(BATCHES), parse_line)?;
    let shrinks = JsonLinesFile::<ShrinkRecord>::read(root.join(SHRINKS), parse_line)?;
    let known = JsonLinesFile::read(known_list(root), parse_known_failure)?;
    all.records = runs.lines.into_iter().map(|record| (record.id(), record)).collect();
    all.batches = batches.lines.into_iter().map(|batch| (batch.id(), batch)).collect();
    all.shrinks = shrinks.lines.into_iter().map(|shrink| (shrink.id(), shrink)).collect();
    all.known = known_list(root).exists().then_some(known.lines);
    let (found, written) = (all.counts(), written.unwrap_or_default());
    for (file, n_found, n_written) in [
        (runs.unreadable, found.runs, written.runs),
        (batches.unreadable, found.simulated, written.simulated),
        (shrinks.unreadable, found.shrunk, written.shrunk),
        (known.unreadable, found.known, written.known),
    ] {
        let unreadable = file.describe();
        all.corruption.extend(unreadable.clone().filter(|_| !file.is_only_truncated));
        all.damage.extend(unreadable);
        let n_lost = n_written.saturating_sub(n_found + file.numbers.len());
        if n_lost > 0 {
            let (path, lines) = (file.path.display(), plural(n_written as u64, "line"));
            let lost = format!("{path} has lost {n_lost} of its {lines}");
            all.corruption.push(lost.clone());
            all.damage.push(lost);
        }
    }
    Ok(all)
}

/// The parsed lines of a JSON Lines file. A missing file has none.
struct JsonLinesFile<T> {
    lines: Vec<T>,
    unreadable: UnreadableLines,
}

/// The lines of a file that could not be parsed.
struct UnreadableLines {
    path: PathBuf,
    /// The line numbers, from 1.
    numbers: Vec<usize>,
    /// Whether the only unreadable line is the last one, and lacks its line break.
    is_only_truncated: bool,
}

type LineParser<T> = fn(&[u8]) -> Option<T>;

fn parse_line<T: DeserializeOwned>(line: &[u8]) -> Option<T> {
    codec::from_bytes(line).ok()
}

impl<T> JsonLinesFile<T> {
    fn read(path: PathBuf, parse: LineParser<T>) -> Result<JsonLinesFile<T>> {
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            bytes => bytes.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let (mut lines, mut numbers, mut last) = (Vec::new(), Vec::new(), 0);
        for (line, number) in bytes.split(|&byte| byte == b'\n').zip(1..) {
            last = number;
            match parse(line) {
                Some(line) => lines.push(line),
                None if line.trim_ascii().is_empty() => {}
                None => numbers.push(number),
            }
        }
        let is_only_truncated = numbers == [last];
        Ok(JsonLinesFile {
            lines,
            unreadable: UnreadableLines { path, numbers, is_only_truncated },
        })
    }
}

impl UnreadableLines {
    /// Names the lines, as in `cannot read part-0/runs.jsonl, lines 2, 7 to 9`.
    fn describe(&self) -> Option<String> {
        let ranges = self.numbers.chunk_by(|one, next| one + 1 == *next);
        let mut ranges: Vec<String> = ranges
            .map(|range| match range {
                [first, .., last] => format!("{first} to {last}"),
                _ => range[0].to_string(),
            })
            .collect();
        if ranges.len() > LISTED_RANGES_MAX {
            ranges.truncate(LISTED_RANGES_MAX);
            ranges.push(format!("and more ({} in all)", self.numbers.len()));
        }
        let noun = if self.numbers.len() == 1 { "line" } else { "lines" };
        (!ranges.is_empty())
            .then(|| format!("cannot read {}, {noun} {}", self.path.display(), ranges.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::super::store::tests::{open_store, sample_manifest, sample_record};
    use super::*;

    const SIZE_LIMIT: u64 = 1 << 30;

    #[test]
    fn shards_merge_in_any_order_without_duplicates() {
        let roots: Vec<_> = (0..2).map(|_| tempfile::tempdir().unwrap()).collect();
        for (shard, root) in (0..).zip(&roots) {
            let mut store = open_store(root.path(), sample_manifest(shard, 2), SIZE_LIMIT).unwrap();
            store.record_run(sample_record(shard.into(), Verdict::Valid)).unwrap();
            store.mark_complete().unwrap();
        }
        let paths: Vec<PathBuf> = roots.iter().map(|root| root.path().to_owned()).collect();
        let all = read_shards(&paths).unwrap();
        let back = [paths[1].clone(), paths[0].clone(), paths[1].clone()];
        assert_eq!(read_shards(&back).unwrap().records, all.records);
        assert_eq!(all.records.len(), 2);
        let stranger = tempfile::tempdir().unwrap();
        open_store(
            stranger.path(),
            CampaignManifest { seed: 9, ..sample_manifest(0, 2) },
            SIZE_LIMIT,
        )
        .unwrap();
        assert!(read_shards(&[paths[0].clone(), stranger.path().to_owned()]).is_err());
        assert!(read_shards(&[tempfile::tempdir().unwrap().path().to_owned()]).is_err());
    }

    #[test]
    fn a_lost_line_is_noticed_unless_the_shard_has_no_count() {
        let root = tempfile::tempdir().unwrap();
        let open = || open_store(root.path(), sample_manifest(0, 1), SIZE_LIMIT);
        let mut store = open().unwrap();
        (0..3).for_each(|number| store.record_run(sample_record(number, Verdict::Valid)).unwrap());
        store.mark_complete().unwrap();
        let read = || read_shards(&[root.path().to_owned()]).unwrap();
        assert!(read().damage.is_empty());
        let whole = fs::read_to_string(root.path().join(RECORDS)).unwrap();
        let lines: Vec<&str> = whole.split_inclusive('\n').collect();
        for kept in [&[0, 1][..], &[0, 2], &[0, 1, 1]] {
            let text: String = kept.iter().map(|at| lines[*at]).collect();
            fs::write(root.path().join(RECORDS), text).unwrap();
            assert!(read().damage[0].ends_with("runs.jsonl has lost 1 of its 3 lines"), "{kept:?}");
            assert!(open().is_err(), "resuming would repeat the run, and forget the loss");
        }
        CampaignManifest { written: None, ..store.manifest.clone() }
            .write(&crate::results::OutputFolder::open(root.path(), None).unwrap())
            .unwrap();
        assert!(read().damage.is_empty() && read().manifests[0].complete);
        fs::write(root.path().join(RECORDS), "").unwrap();
        assert!(!read().manifests[0].complete);
    }

    #[test]
    fn replays_of_the_same_plan_in_two_shards_are_two_runs() {
        let roots = [0, 1].map(|_| tempfile::tempdir().unwrap());
        for (shard, verdict) in [(0, Verdict::Valid), (1, Verdict::Invalid)] {
            let (root, manifest) = (roots[shard as usize].path(), sample_manifest(shard, 2));
            let replay = sample_record(CORPUS_NUMBERS_MIN + 5, verdict);
            let replay = RunRecord { why: crate::jobs::fuzz::RunPurpose::Corpus, ..replay };
            open_store(root, manifest, SIZE_LIMIT).unwrap().record_run(replay).unwrap();
        }
        let all = read_shards(&roots.each_ref().map(|root| root.path().to_owned())).unwrap();
        assert_eq!(all.records.len(), 2);
    }

    #[test]
    fn a_line_that_cannot_be_read_is_named_and_the_others_are_read() {
        let root = tempfile::tempdir().unwrap();
        let mut store = open_store(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap();
        for number in 0..4 {
            store.record_run(sample_record(number, Verdict::Valid)).unwrap();
        }
        let path = root.path().join(RECORDS);
        let whole = fs::read_to_string(&path).unwrap();
        let damaged = |bytes: Vec<u8>| {
            fs::write(&path, bytes).unwrap();
            let lines = read_shards(&[root.path().to_owned()]).unwrap();
            let places =
                lines.damage.iter().map(|it| it.split_once(".jsonl, ").unwrap().1.to_owned());
            (lines.records.len(), places.collect::<Vec<_>>())
        };
        assert_eq!(damaged(whole.clone().into_bytes()), (4, vec![]));
        assert_eq!(damaged(Vec::new()), (0, vec![]), "an empty file is not damaged");
        let corrupt = whole.replacen("\"number\":1", "\"number\":?", 1);
        assert_eq!(damaged(corrupt.into_bytes()), (3, vec!["line 2".into()]));
        let most = whole.replace("search", "?").replacen('?', "search", 1);
        assert_eq!(damaged(format!("?\n{most}").into_bytes()), (1, vec!["lines 1, 3 to 5".into()]));
        // Invalid UTF-8 affects only its own line.
        let mut bytes = whole.clone().into_bytes();
        bytes[3] = 0xff;
        assert_eq!(damaged(bytes), (3, vec!["line 1".into()]));
        assert_eq!(
            damaged(whole.as_bytes()[..whole.len() - 9].to_vec()),
            (3, vec!["line 4".into()])
        );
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
