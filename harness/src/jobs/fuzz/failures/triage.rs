//! The triage file: the failures that a team has accepted as known, or has declared to be the same.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use chrono::{DateTime, NaiveDate, Utc};
use serde::{Deserialize, Serialize};

use crate::jobs::fuzz::RunRecord;
use crate::results::failure_key::FailureKey;
use crate::results::typed_failure_name::TypedFailure;
use crate::stored::campaign_names::EarlierNames;
use crate::support::codec;
use crate::support::command_line::SquallCommand;
use crate::support::exit::usage;
use crate::support::files;

mod decision;

pub(crate) use self::decision::TriageDecision;

/// The format version that this release reads.
const FORMAT: u32 = 1;

/// The file that `squall triage` writes by default.
pub(crate) const DEFAULT_PATH: &str = "triage.toml";

/// The contents of a triage file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TriageFile {
    #[serde(default, skip_serializing)]
    squall_triage: Option<u32>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    accept: Vec<AcceptedFailure>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    same: Vec<SameFailure>,
    #[serde(skip)]
    pub(crate) path: Option<PathBuf>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct AcceptedFailure {
    failure: ListedFailure,
    note: String,
    /// Whether the entry applies under any settings, whichever its name has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    all_settings: bool,
    /// When it was accepted. It must be accepted again if it comes back after a fix.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "date_as_text")]
    since: Option<String>,
}

/// Declares that `failure` is another symptom of the failure `as`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SameFailure {
    failure: ListedFailure,
    #[serde(rename = "as")]
    other: ListedFailure,
}

/// A failure as an entry names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct ListedFailure {
    text: String,
    typed: TypedFailure,
    /// The key that a name stands for, followed by one for each kind that an old entry covers. An id
    /// has none.
    keys: Vec<FailureKey>,
}

impl From<TypedFailure> for ListedFailure {
    fn from(typed: TypedFailure) -> ListedFailure {
        let keys = match &typed {
            TypedFailure::Name(key) => vec![key.clone()],
            TypedFailure::Id(_) => Vec::new(),
        };
        ListedFailure { text: typed.to_string(), typed, keys }
    }
}

impl TryFrom<String> for ListedFailure {
    type Error = String;

    fn try_from(text: String) -> Result<ListedFailure, String> {
        let typed: TypedFailure = text.parse()?;
        Ok(ListedFailure { text, ..typed.into() })
    }
}

impl From<ListedFailure> for String {
    fn from(listed: ListedFailure) -> String {
        listed.typed.to_string()
    }
}

impl ListedFailure {
    /// Returns the keys that the entry stands for. Those of an id are known only beside its `failure`.
    fn keys_beside(&self, failure: &FailureKey) -> Vec<FailureKey> {
        match &self.typed {
            TypedFailure::Name(_) => self.keys.clone(),
            id => Vec::from_iter(id.key_beside(failure)),
        }
    }

    fn covers(&self, failure: &FailureKey) -> bool {
        self.keys_beside(failure).iter().any(|listed| covers(listed, failure))
    }
}

/// Returns whether an entry for `listed` applies to `failure`. An entry that has no kind or no shape
/// does not stand for all of them.
pub(in crate::jobs::fuzz) fn covers(listed: &FailureKey, failure: &FailureKey) -> bool {
    let parts = |key: &FailureKey| (key.kind.is_some(), key.symptom.shapes.is_empty());
    // The failures of drivers once had no kind.
    let had_no_kind = failure.crash.0.as_ref().is_some_and(|it| it.earlier_kind.is_none());
    listed.is_same(failure)
        && (had_no_kind || parts(listed) == parts(failure))
        && !listed.is_too_vague_for(failure)
}

/// Reads a date with or without quotes.
fn date_as_text<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let value = toml::Value::deserialize(from)?;
    let text = value.as_str().map(str::to_owned).or(value.as_datetime().map(ToString::to_string));
    let expected = "expected a date such as 2026-12-29, or a time such as 2026-12-29T08:00:00Z";
    // A later date would accept every recurrence. Two days allow for time zones.
    let latest_s = Utc::now().timestamp().unsigned_abs() + 2 * 86_400;
    match text.as_deref().and_then(parse_time_s) {
        Some(since_s) if since_s <= latest_s => Ok(text),
        Some(_) => Err(serde::de::Error::custom("the date is in the future")),
        None => Err(serde::de::Error::custom(expected)),
    }
}

/// A date alone stands for the end of that day.
fn parse_time_s(text: &str) -> Option<u64> {
    let day =
        || Some(text.parse::<NaiveDate>().ok()?.and_hms_opt(23, 59, 59)?.and_utc().timestamp());
    DateTime::parse_from_rfc3339(text).map(|it| it.timestamp()).ok().or_else(day)?.try_into().ok()
}

impl TriageFile {
    /// # Errors
    /// A usage error if the file is missing or malformed.
    pub(crate) fn read(path: &Path) -> Result<TriageFile> {
        let refuse = |why: String, hint| usage(format!("{}: {why}", path.display()), hint);
        let text = codec::read_file(path).map_err(|error| {
            refuse(
                error.to_string(),
                "`squall triage` creates the file, and an empty one accepts nothing",
            )
        })?;
        // A later format may have other fields.
        let format =
            text.parse::<toml::Table>().ok().and_then(|it| it.get("squall_triage")?.as_integer());
        if let Some(format) = format.filter(|it| *it != i64::from(FORMAT)) {
            let why = format!(
                "`squall_triage` is {format}, but this version of Squall reads only format {FORMAT}"
            );
            return Err(refuse(why, ""));
        }
        let file: TriageFile = toml::from_str(&text).map_err(|error| {
            let start = error.span().map_or(0, |span| span.start);
            let line = 1 + text.bytes().take(start).filter(|byte| *byte == b'\n').count();
            refuse(format!("line {line}: {}", error.message().trim().replace('\n', ", ")), "")
        })?;
        file.validate().map_err(|why| refuse(why, NAME_HINT))?;
        Ok(TriageFile { path: Some(path.to_owned()), ..file })
    }

    fn validate(&self) -> Result<(), String> {
        if let Some(entry) = self.same.iter().find(|it| it.other.keys.is_empty()) {
            return Err(format!("`as` needs a name, but `{}` is an id", entry.other.text));
        }
        let entry = self.same.iter().find(|it| it.failure.keys == it.other.keys);
        entry.map_or(Ok(()), |it| {
            Err(format!("`{}` is declared to be the same as itself", it.failure.text))
        })
    }

    /// Appends the entries to the file at `path`, whose comments stay as they are. Returns their text.
    ///
    /// # Errors
    /// If an entry joins a failure to itself, or the file is malformed or cannot be written.
    pub(crate) fn append_to(&self, path: &Path) -> Result<String> {
        self.validate().map_err(|why| usage(why, NAME_HINT))?;
        let _lock = files::lock_for_update(path);
        let mut contents = Vec::new();
        if path.exists() {
            TriageFile::read(path)?;
            let old = codec::read_file(path)
                .with_context(|| format!("cannot read {}", path.display()))?;
            contents = old.into_bytes();
            contents.push(b'\n');
        }
        let text = codec::to_toml(self);
        contents.extend(text.as_bytes());
        files::replace_chosen(path, &mut |file| file.write_all(&contents))
            .with_context(|| format!("cannot write {}", path.display()))?;
        Ok(text)
    }

    pub(in crate::jobs::fuzz) fn is_empty(&self) -> bool {
        self.accept.is_empty() && self.same.is_empty()
    }

    /// Returns the file with its older entries extended to today's systems and kinds.
    pub(crate) fn adapted_to(&self, earlier: &EarlierNames) -> TriageFile {
        let mut file = self.clone();
        let same = file.same.iter_mut().flat_map(|it| [&mut it.failure, &mut it.other]);
        for listed in file.accept.iter_mut().map(|it| &mut it.failure).chain(same) {
            if let Some(key) = listed.keys.first() {
                listed.keys = earlier.keys_of_entry(key);
            }
        }
        file
    }

    /// Returns the failure that `key` was declared to be the same as, or `None` if it stands alone.
    pub(crate) fn same_as<'a>(&'a self, key: &'a FailureKey) -> Option<&'a FailureKey> {
        let next = |key: &&'a FailureKey| {
            self.same.iter().find(|it| it.failure.covers(key))?.other.keys.last()
        };
        let chain = std::iter::successors(next(&key), next).take(2 * self.same.len() + 2);
        // Entries that name each other form a cycle, for which the least key stands.
        let chain: Vec<&FailureKey> = chain.collect();
        chain[chain.len().saturating_sub(1).min(self.same.len())..].iter().copied().min()
    }

    /// Returns the failure that stands for `key` and all that are the same.
    pub(crate) fn root<'a>(&'a self, key: &'a FailureKey) -> &'a FailureKey {
        self.same_as(key).unwrap_or(key)
    }

    /// Returns whether the entries declare the two failures to be the same.
    pub(crate) fn joins(&self, one: &FailureKey, other: &FailureKey) -> bool {
        let mut roots = [one, other].into_iter().filter_map(|key| self.same_as(key));
        roots.any(|root| covers(root, self.root(one)) && covers(root, self.root(other)))
    }

    /// Returns whether `listed` covers `failure`, or a failure that is declared to be the same.
    fn applies(&self, listed: &ListedFailure, failure: &FailureKey) -> bool {
        listed.covers(failure)
            || listed.covers(self.root(failure))
            || listed.keys.iter().any(|it| covers(self.root(it), self.root(failure)))
    }

    /// Like [`TriageFile::applies`], for an entry that may hold for all settings.
    fn accepts(&self, entry: &AcceptedFailure, failure: &FailureKey) -> bool {
        if !entry.all_settings {
            return self.applies(&entry.failure, failure);
        }
        let covers_here = |failure: &FailureKey| {
            let keys = entry.failure.keys_beside(failure);
            keys.iter().any(|it| covers(&it.with_settings(&failure.settings), failure))
        };
        covers_here(failure) || covers_here(self.root(failure))
    }

    /// Returns the note that accepts `failure`. An entry does not count if the failure `came_back_s`
    /// after it, or, if it has no date, since `undated_s`.
    pub(crate) fn acceptance(
        &self,
        failure: &FailureKey,
        (came_back_s, undated_s): (Option<u64>, u64),
    ) -> Option<&str> {
        let is_current =
            |entry: &&AcceptedFailure| match entry.since.as_deref().and_then(parse_time_s) {
                Some(since_s) => came_back_s.is_none_or(|at_s| at_s <= since_s),
                None => came_back_s.is_none_or(|at_s| at_s < undated_s),
            };
        let mut entries = self.accept.iter().rev().filter(is_current);
        entries.find(|it| self.accepts(it, failure)).map(|entry| &*entry.note)
    }

    /// Returns whether every failure of `run` may turn out to be accepted.
    pub(in crate::jobs::fuzz) fn may_accept_failures_of(&self, run: &RunRecord) -> bool {
        let mut counted = run.violations.iter().filter(|it| it.failure.is_some());
        counted.all(|it| self.acceptance(&it.key, (None, 0)).is_some())
    }

    /// Returns whether an entry would apply to `failure` if it had that crash's place.
    pub(in crate::jobs::fuzz) fn lacks_place_of(&self, failure: &FailureKey) -> bool {
        let accepted = self.accept.iter().map(|it| &it.failure);
        let mut listed = accepted.chain(self.same.iter().flat_map(|it| [&it.failure, &it.other]));
        let is_vague = |key: &FailureKey| key.is_too_vague_for(failure) && key.is_same(failure);
        listed.any(|it| it.keys.first().is_some_and(is_vague) && !it.covers(failure))
    }

    /// Says why the closest entries do not apply to `failure`, which is not accepted.
    pub(crate) fn explain_refusal(&self, failure: &FailureKey) -> Vec<String> {
        let reasons = self.accept.iter().filter_map(|entry| {
            let (distance, why) = self.explain_entry(entry, failure)?;
            let text = match why {
                // Such an entry may apply to this failure's other runs.
                OTHER_SETTINGS => format!("it is accepted, but not for {}", failure.settings),
                _ => format!("the entry `{}` does not apply: {why}", entry.failure.text),
            };
            Some((distance, text))
        });
        BTreeSet::from_iter(reasons).into_iter().take(REASONS_MAX).map(|it| it.1).collect()
    }

    /// Returns how far `entry` is from accepting `failure`, and why, unless the two are unrelated.
    fn explain_entry(&self, entry: &AcceptedFailure, failure: &FailureKey) -> Option<(u8, &str)> {
        let keys = entry.failure.keys_beside(failure);
        let mut key = keys.first()?.clone();
        if entry.all_settings {
            key = key.with_settings(&failure.settings);
        }
        let names_only_rule = key.kind.is_none() && key.symptom.shapes.is_empty();
        if self.accepts(entry, failure) {
            Some((0, "the failure has come back since"))
        } else if keys[0].settings.is_empty() && entry.failure.covers(&failure.without_settings()) {
            Some((1, "it names no settings; add them, or `all_settings = true`"))
        } else if !failure.settings.is_empty()
            && entry.failure.covers(&failure.with_settings(&keys[0].settings))
        {
            Some((2, OTHER_SETTINGS))
        } else if entry.failure.covers(&failure.in_system_of(&keys[0])) {
            Some((2, "it names another system, or settings"))
        } else if !key.is_of_rule(failure) {
            None
        } else if key.is_too_vague_for(failure) && key.is_same(failure) {
            Some((1, "it names no place in the code, and this crash has one"))
        } else if names_only_rule && failure.kind.is_some() || keys.len() > 1 {
            Some((1, "it has no kind, and neither its name nor the corpus shows this one"))
        } else if key.kind == failure.kind {
            Some((3, "it names another symptom"))
        } else {
            Some((4, "it names another kind"))
        }
    }

    /// Returns the names in the entries that apply to none of the `failures`.
    pub(crate) fn unused_entries(&self, failures: &[FailureKey]) -> Vec<String> {
        let unused =
            self.accept.iter().filter(|entry| !failures.iter().any(|it| self.accepts(entry, it)));
        let unused = unused.map(|it| &it.failure);
        let is_used =
            |entry: &&SameFailure| failures.iter().any(|it| self.applies(&entry.failure, it));
        let unused = unused.chain(self.same.iter().filter(|it| !is_used(it)).map(|it| &it.failure));
        BTreeSet::from_iter(unused.map(|it| it.text.clone())).into_iter().collect()
    }
}

/// Returns the command that accepts `failures` in the triage file at `path`.
pub(crate) fn accept_command<'a>(
    failures: impl IntoIterator<Item = &'a FailureKey>,
    path: Option<&Path>,
) -> SquallCommand {
    let names = BTreeSet::from_iter(failures).into_iter().map(ToString::to_string);
    let command = SquallCommand::new("triage").args(names).option("--accept", "NOTE");
    let path = path.filter(|it| *it != Path::new(DEFAULT_PATH));
    path.into_iter().fold(command, |it, path| it.path_option("--triage", path))
}

const OTHER_SETTINGS: &str = "it holds for other settings";

const NAME_HINT: &str = "copy the id or the whole name from the campaign's summary";

/// The most entries of which a failure says why they do not apply.
const REASONS_MAX: usize = 3;

#[cfg(test)]
mod tests;
