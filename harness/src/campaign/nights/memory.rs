//! Collects the failures known before a campaign started, so that its report can list new ones
//! first.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::shelf::{Place, places, times};
use super::told::Told;
use crate::campaign::fuzz::known::Known;
use crate::campaign::fuzz::{read_known, read_night};
use crate::results::group::identity;

/// The failures listed in the corpus or found by earlier campaigns in sibling directories.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    known: Vec<Known>,
    found: BTreeSet<String>,
    /// Whether a sibling directory holds an earlier campaign.
    pub(crate) has_nights: bool,
}

impl Memory {
    /// Loads the failures known before the campaign in `shard_dirs`, whose report goes to `out`.
    /// Returns `None` if there is neither a corpus nor an earlier campaign.
    pub(crate) fn of(parts: &[PathBuf], out: Option<&Path>) -> Option<Memory> {
        let own = read_night(parts.first()?).ok()??;
        let seed = own.seed;
        let mut lists = parts.iter().filter_map(|part| read_known(part)).peekable();
        let mut is_there = lists.peek().is_some();
        let mut memory = Memory { known: lists.flatten().collect(), ..Memory::default() };
        let parent = |path: &Path| fs::canonicalize(path.parent()?.join(".")).ok();
        let absolute = |path: &Path| std::path::absolute(path).ok().and_then(|path| parent(&path));
        let roots: BTreeSet<PathBuf> =
            parts.iter().map(PathBuf::as_path).chain(out).filter_map(absolute).collect();
        // Skip unreadable campaigns here; `squall report` reports them.
        let beside = roots.iter().flat_map(|root| places(root, false).unwrap_or_default());
        let beside: Vec<Place> = beside.collect();
        let times = times(&beside);
        let is_own = |place: &Place| place.seed == seed;
        let began_s = beside.iter().position(is_own).map(|at| times[at]).or(own.began.began_s);
        let is_earlier = |at_s: u64| began_s.is_none_or(|began_s| at_s < began_s);
        let others = beside.iter().zip(&times).filter(|(place, _)| !is_own(place));
        for (place, _) in others.filter(|(_, at_s)| is_earlier(**at_s)) {
            (is_there, memory.has_nights) = (true, true);
            memory.found.extend(names(place).iter().map(|name| identity(name)));
        }
        is_there.then_some(memory)
    }

    /// Returns whether the failure `name` was already known, even under different wording.
    pub(crate) fn knows(&self, name: &str) -> bool {
        self.found.contains(&identity(name)) || self.known.iter().any(|known| known.is(name))
    }
}

/// Reads only the names of a campaign's failures.
fn names(place: &Place) -> BTreeSet<String> {
    if place.is_summary {
        let told = Told::read(&place.folders[0]).ok().flatten();
        return told.into_iter().flat_map(Told::names).collect();
    }
    #[derive(Deserialize)]
    struct Line {
        why: String,
        group: Option<String>,
    }
    let lines = |folder: &PathBuf| {
        let text = fs::read(folder.join("runs.jsonl")).unwrap_or_default();
        let lines = text.split(|byte| *byte == b'\n').filter_map(|line| {
            let line: Line = serde_json::from_slice(line).ok()?;
            line.group.filter(|_| line.why != "canary")
        });
        lines.collect::<Vec<_>>()
    };
    place.folders.iter().flat_map(lines).collect()
}
