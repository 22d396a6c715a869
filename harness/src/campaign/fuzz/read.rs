//! Reads a campaign's stored records, either of one shard to resume it or of all shards to merge
//! them.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::de::DeserializeOwned;

use super::batch::{Batch, BatchId};
use super::known::Known;
use super::shrunk::{Shrink, ShrinkId};
use super::store::{BATCHES, FORMAT, KNOWN, NIGHT, Night, RECORDS, SHRINKS, run_in};
use super::{Record, RunId};
use crate::codec;
use crate::exit::usage;

/// The records that one or more shards of a campaign have stored.
#[derive(Debug, Default)]
pub(crate) struct Lines {
    pub(crate) records: BTreeMap<RunId, Record>,
    pub(crate) batches: BTreeMap<BatchId, Batch>,
    pub(crate) shrinks: BTreeMap<ShrinkId, Shrink>,
    /// The failures that were known from earlier campaigns when this one started.
    pub(crate) known: Vec<Known>,
    /// Locations of the unreadable lines, any of which may have recorded a violation.
    pub(crate) damaged: Vec<String>,
    /// The damaged lines that are not the last of their file, which a power loss cannot explain.
    pub(super) spoilt: Vec<String>,
}

impl Lines {
    /// Recovers the names of the known failures for which the corpus had only a hash.
    fn identify_known(&mut self) {
        self.known.iter_mut().for_each(|known| known.identify(self.records.values()));
    }
}

/// Reads and merges the shard directories of a campaign, dropping duplicate records.
///
/// # Errors
/// If a directory is unreadable or belongs to a different campaign.
pub(crate) fn read_all(folders: &[PathBuf]) -> Result<(Vec<Night>, Lines)> {
    let mut nights: Vec<Night> = Vec::new();
    let mut all = Lines::default();
    for folder in folders {
        if !folder.exists() {
            let what = format!("the directory {} does not exist", folder.display());
            return Err(usage(what, "pass the directories that `squall fuzz --out` wrote"));
        }
        let Some(night) = read_night(folder)? else {
            return Err(usage(
                format!("{} was not written by `squall fuzz`", folder.display()),
                "pass the directories that `squall fuzz --out` wrote",
            ));
        };
        if let Some(first) = nights.first() {
            let same = Night { shard: first.shard, complete: first.complete, ..night.clone() };
            if same != *first {
                return Err(usage(
                    format!(
                        "{} and {} belong to different campaigns",
                        folder.display(),
                        folders[0].display()
                    ),
                    "all shards must have the same Squall version, seed, systems and shard count",
                ));
            }
        }
        let lines = read_lines(folder)?;
        // Every shard runs the canary first, so a complete shard without records has lost them.
        let has_lines = !lines.records.is_empty() || !lines.batches.is_empty();
        let night = Night { complete: night.complete && has_lines, ..night };
        all.damaged.extend(lines.damaged);
        let is_new = |known: &Known| all.known.iter().all(|other| other.name != known.name);
        let new: Vec<Known> = lines.known.into_iter().filter(is_new).collect();
        all.known.extend(new);
        for (id, mut record) in lines.records {
            record.folder = record.folder.map(|name| run_in(&folder.join(name)));
            all.records.entry(id).or_insert(record);
        }
        for (id, batch) in lines.batches {
            all.batches.entry(id).or_insert(batch);
        }
        for (id, shrink) in lines.shrinks {
            all.shrinks.entry(id).or_insert_with(|| shrink.seen_from(folder));
        }
        nights.push(night);
    }
    all.identify_known();
    Ok((nights, all))
}

/// The format version of a campaign manifest, parsed before the other fields.
#[derive(serde::Deserialize)]
struct Format {
    squall_fuzz: u32,
}

pub(crate) fn read_night(root: &Path) -> Result<Option<Night>> {
    let path = root.join(NIGHT);
    match fs::read_to_string(&path) {
        Ok(text) => {
            let refusal = |why: String| usage(format!("{}: {why}", path.display()), "");
            // A newer format may lack any of the other fields.
            let format = serde_json::from_str::<Format>(&text).map(|format| format.squall_fuzz);
            if let Some(later) = format.ok().filter(|format| *format != FORMAT) {
                return Err(refusal(format!(
                    "`squall_fuzz` is {later}, but this version of Squall reads only format \
                     {FORMAT}"
                )));
            }
            codec::from_json(&text).map(Some).map_err(|error| refusal(error.to_string()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

pub(super) fn read_lines(root: &Path) -> Result<Lines> {
    let mut places = Damaged::default();
    let records = read_file::<Record>(&root.join(RECORDS), &mut places)?;
    let batches = read_file::<Batch>(&root.join(BATCHES), &mut places)?;
    let shrinks = read_file::<Shrink>(&root.join(SHRINKS), &mut places)?;
    let known = read_file::<Known>(&root.join(KNOWN), &mut places)?;
    let Damaged { all: damaged, spoilt } = places;
    let mut lines = Lines {
        known,
        records: records.into_iter().map(|record| (record.id(), record)).collect(),
        batches: batches.into_iter().map(|batch| (batch.id(), batch)).collect(),
        shrinks: shrinks.into_iter().map(|shrink| (shrink.id(), shrink)).collect(),
        damaged,
        spoilt,
    };
    lines.identify_known();
    Ok(lines)
}

/// Returns the failures known at the campaign's start, or `None` if it ran without a corpus.
pub(crate) fn read_known(root: &Path) -> Option<Vec<Known>> {
    root.join(KNOWN).exists().then(|| read_lines(root).unwrap_or_default().known)
}

/// Locations of unreadable lines: all of them, and those that are not the last of their file.
#[derive(Default)]
struct Damaged {
    all: Vec<String>,
    spoilt: Vec<String>,
}

/// Parses a JSON Lines file, adding the locations of unreadable lines to `damaged`.
fn read_file<T: DeserializeOwned>(path: &Path, damaged: &mut Damaged) -> Result<Vec<T>> {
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
                let place = format!("{}, line {number}", path.display());
                damaged.spoilt.extend(lines.peek().map(|_| place.clone()));
                damaged.all.push(place);
            }
        }
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::super::store::Store;
    use super::super::store::tests::{night, record};
    use super::*;

    const ROOM: u64 = 1 << 30;

    #[test]
    fn folders_are_judged_together_in_any_order_and_once_each() {
        let roots: Vec<_> = (0..2).map(|_| tempfile::tempdir().unwrap()).collect();
        for (shard, root) in (0..).zip(&roots) {
            let mut store = Store::open(root.path(), night(shard, 2), ROOM).unwrap();
            store.enter(record(shard.into(), Verdict::Valid)).unwrap();
            store.complete().unwrap();
        }
        let paths: Vec<PathBuf> = roots.iter().map(|root| root.path().to_owned()).collect();
        let (_, all) = read_all(&paths).unwrap();
        let back = [paths[1].clone(), paths[0].clone(), paths[1].clone()];
        assert_eq!(read_all(&back).unwrap().1.records, all.records);
        assert_eq!(all.records.len(), 2);
        let stranger = tempfile::tempdir().unwrap();
        Store::open(stranger.path(), Night { seed: 9, ..night(0, 2) }, ROOM).unwrap();
        assert!(read_all(&[paths[0].clone(), stranger.path().to_owned()]).is_err());
        assert!(read_all(&[tempfile::tempdir().unwrap().path().to_owned()]).is_err());
    }

    #[test]
    fn a_part_that_lost_all_its_lines_is_not_complete() {
        let root = tempfile::tempdir().unwrap();
        let mut store = Store::open(root.path(), night(0, 1), ROOM).unwrap();
        store.enter(record(0, Verdict::Valid)).unwrap();
        store.complete().unwrap();
        let is_complete = || read_all(&[root.path().to_owned()]).unwrap().0[0].complete;
        assert!(is_complete());
        fs::write(root.path().join(RECORDS), "").unwrap();
        assert!(!is_complete());
    }

    #[test]
    fn a_line_that_cannot_be_read_is_named_and_the_others_are_read() {
        let root = tempfile::tempdir().unwrap();
        let mut store = Store::open(root.path(), night(0, 1), ROOM).unwrap();
        for number in 0..4 {
            store.enter(record(number, Verdict::Valid)).unwrap();
        }
        let path = root.path().join(RECORDS);
        let whole = fs::read_to_string(&path).unwrap();
        let damaged = |bytes: Vec<u8>| {
            fs::write(&path, bytes).unwrap();
            let (_, lines) = read_all(&[root.path().to_owned()]).unwrap();
            let places = lines.damaged.iter().map(|it| it.rsplit(' ').next().unwrap().to_owned());
            (lines.records.len(), places.collect::<Vec<_>>())
        };
        assert_eq!(damaged(whole.clone().into_bytes()), (4, vec![]));
        assert_eq!(damaged(Vec::new()), (0, vec![]), "an empty file is not damaged");
        let spoilt = whole.replacen("\"number\":1", "\"number\":?", 1);
        assert_eq!(damaged(spoilt.into_bytes()), (3, vec!["2".into()]));
        // Invalid UTF-8 affects only its own line.
        let mut bytes = whole.clone().into_bytes();
        bytes[3] = 0xff;
        assert_eq!(damaged(bytes), (3, vec!["1".into()]));
        assert_eq!(damaged(whole.as_bytes()[..whole.len() - 9].to_vec()), (3, vec!["4".into()]));
    }

    #[test]
    fn a_night_of_another_format_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let newer = Night { squall_fuzz: 9, ..night(0, 1) };
        fs::write(root.path().join(NIGHT), serde_json::to_string(&newer).unwrap()).unwrap();
        let refused = read_all(&[root.path().to_owned()]).unwrap_err();
        assert!(format!("{refused:#}").contains("`squall_fuzz` is 9"), "{refused:#}");
    }
}
