//! A night of which only the judgement is left, as `squall merge --out` writes it.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;
use squall_checker::verdict::Verdict;

use super::digest::{Digest, Example, below};
use crate::codec;
use crate::exit::usage;
use crate::report::words::plural;

/// Its file.
pub(super) const SUMMARY: &str = "summary.json";

/// The format that this release reads.
const FORMAT: u32 = 1;

/// The part of `summary.json` that a history needs.
#[derive(Debug, Deserialize)]
pub(super) struct Told {
    squall_fuzz: u32,
    pub(super) seed: u64,
    verdict: Verdict,
    groups: Vec<Group>,
    systems: Vec<System>,
}

#[derive(Debug, Deserialize)]
struct Group {
    name: String,
    message: String,
    #[serde(default)]
    sentence: Option<String>,
    hits: u32,
    simulated_hits: u32,
    again: (u32, u32),
    command: String,
    #[serde(default)]
    folder: Option<String>,
}

#[derive(Debug, Deserialize)]
struct System {
    system: String,
    release: String,
    simulated: bool,
    valid: u32,
}

impl Told {
    /// That of a folder; `None` if there is none.
    ///
    /// # Errors
    /// If a later release wrote it.
    pub(super) fn read(folder: &Path) -> Result<Option<Told>> {
        let path = folder.join(SUMMARY);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text.with_context(|| format!("cannot read {}", path.display()))?,
        };
        // Other tools have files of this name.
        if !text.contains("\"squall_fuzz\"") {
            return Ok(None);
        }
        #[derive(Deserialize)]
        struct Format {
            squall_fuzz: u32,
        }
        let refusal = |why: String| usage(format!("{}: {why}", path.display()), "");
        let format: Format = codec::from_json(&text).map_err(|error| refusal(error.to_string()))?;
        if format.squall_fuzz != FORMAT {
            return Err(refusal(format!(
                "`squall_fuzz` is {}, but this version of Squall reads only format {FORMAT}",
                format.squall_fuzz
            )));
        }
        codec::from_json(&text).map(Some).map_err(|error| refusal(error.to_string()))
    }

    /// The names of its failures.
    pub(super) fn names(self) -> impl Iterator<Item = String> {
        self.groups.into_iter().map(|group| group.name)
    }

    /// The same as a night in a few lines. Paths stay as they were typed.
    pub(super) fn digest(self, root: &Path, folder: &Path) -> Digest {
        debug_assert_eq!(self.squall_fuzz, FORMAT, "others are refused");
        let mut digest = Digest {
            folder: below(root, folder),
            at_s: 0,
            seed: self.seed,
            verdict: self.verdict,
            headline: plural(self.groups.len() as u64, "distinct failure"),
            with: None,
            tested: Default::default(),
            found: Vec::new(),
            clean_again: Default::default(),
        };
        for system in self.systems {
            let tested = digest.tested.entry(system.system).or_default();
            tested.releases.insert(system.release);
            if !system.simulated {
                tested.valid += system.valid;
            }
        }
        for group in self.groups {
            let system = group.name.split(": ").next().unwrap_or_default();
            let releases = digest.tested.get(system).map(|it| it.releases.clone());
            let found = digest.found(&group.name);
            found.releases.extend(releases.unwrap_or_default());
            found.sentence = group.sentence.unwrap_or(group.message);
            found.hits += group.hits;
            found.simulated += group.simulated_hits;
            let run = group.folder;
            found.example = Example { command: group.command, came: group.again, run, plan: None };
        }
        digest
    }
}
