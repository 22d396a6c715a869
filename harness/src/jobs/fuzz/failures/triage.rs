//! The triage file: the failures that a team has accepted as known, or has declared to be the same.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use chrono::{DateTime, NaiveDate, SecondsFormat, Utc};
use serde::{Deserialize, Serialize};

use crate::jobs::fuzz::RunRecord;
use crate::results::failure_key::FailureKey;
use crate::results::typed_failure_name::{ensure_can_occur, parse_typed_name};
use crate::stored::campaign_names::EarlierNames;
use crate::support::codec;
use crate::support::command_line::SquallCommand;
use crate::support::exit::usage;
use crate::support::files;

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
    /// The key that `text` stands for, followed by one for each kind that an old entry covers.
    keys: Vec<FailureKey>,
}

impl TryFrom<String> for ListedFailure {
    type Error = String;

    fn try_from(text: String) -> Result<ListedFailure, String> {
        Ok(ListedFailure { keys: vec![parse_typed_name(&text)?], text })
    }
}

impl From<ListedFailure> for String {
    fn from(listed: ListedFailure) -> String {
        listed.keys[0].to_string()
    }
}

impl ListedFailure {
    fn covers(&self, failure: &FailureKey) -> bool {
        self.keys.iter().any(|listed| covers(listed, failure))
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
        let entry = self.same.iter().find(|it| it.failure.keys == it.other.keys);
        entry.map_or(Ok(()), |it| {
            Err(format!("`{}` is declared to be the same as itself", it.failure.text))
        })
    }

    /// Returns a file whose entries accept `failures` from now on, or declare them to be the same as
    /// `other`.
    ///
    /// # Errors
    /// A usage error if a name is malformed.
    pub(crate) fn deciding(
        failures: &[String],
        note: Option<&str>,
        other: Option<&str>,
    ) -> Result<TriageFile> {
        let listed = |name: &str| {
            let listed =
                ListedFailure::try_from(name.to_owned()).map_err(|why| usage(why, NAME_HINT))?;
            ensure_can_occur(&listed.keys[0]).map_err(|why| usage(why, NAME_HINT))?;
            Ok::<_, anyhow::Error>(listed)
        };
        let since = Some(Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true));
        let mut file = TriageFile::default();
        for name in failures {
            let (failure, note, since) =
                (listed(name)?, note.unwrap_or_default().to_owned(), since.clone());
            match other {
                Some(other) => file.same.push(SameFailure { failure, other: listed(other)? }),
                None => file.accept.push(AcceptedFailure { failure, note, since }),
            }
        }
        Ok(file)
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
            listed.keys = earlier.keys_of_entry(&listed.keys[0]);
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
            || listed.keys.iter().any(|it| covers(self.root(it), self.root(failure)))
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
        entries.find(|it| self.applies(&it.failure, failure)).map(|entry| &*entry.note)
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
        listed.any(|it| {
            it.keys[0].is_too_vague_for(failure)
                && it.keys[0].is_same(failure)
                && !it.covers(failure)
        })
    }

    /// Says why the closest entries do not apply to `failure`, which is not accepted.
    pub(crate) fn explain_refusal(&self, failure: &FailureKey) -> Vec<String> {
        let reasons =
            self.accept.iter().filter_map(|AcceptedFailure { failure: listed, .. }| {
                let key = &listed.keys[0];
                let why = match () {
                    () if self.applies(listed, failure) => (0, "the failure has come back since"),
                    () if listed.covers(&failure.in_system_of(key)) => {
                        (2, "it names another system, or other settings")
                    }
                    () if !key.is_of_rule(failure) => return None,
                    () if key.is_too_vague_for(failure) && key.is_same(failure) => {
                        (1, "it names no place in the code, and this crash has one")
                    }
                    () if key.kind.is_none()
                        && failure.kind.is_some()
                        && key.symptom.shapes.is_empty()
                        || listed.keys.len() > 1 =>
                    {
                        (1, "it has no kind, and neither its name nor the corpus shows this one")
                    }
                    () if key.kind == failure.kind => (3, "it names another symptom"),
                    () => (4, "it names another kind"),
                };
                Some((why.0, format!("the entry `{}` does not apply: {}", listed.text, why.1)))
            });
        BTreeSet::from_iter(reasons).into_iter().take(REASONS_MAX).map(|it| it.1).collect()
    }

    /// Returns the names in the entries that apply to none of the `failures`.
    pub(crate) fn unused_entries(&self, failures: &[FailureKey]) -> Vec<String> {
        let accepted = self.accept.iter().map(|it| &it.failure);
        let unused = accepted.filter(|listed| !failures.iter().any(|it| self.applies(listed, it)));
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
) -> String {
    let names = BTreeSet::from_iter(failures).into_iter().map(ToString::to_string);
    let command = SquallCommand::new("triage").args(names).option("--accept", "NOTE");
    let path = path.filter(|it| *it != Path::new(DEFAULT_PATH));
    path.into_iter().fold(command, |it, path| it.path_option("--triage", path)).to_string()
}

const NAME_HINT: &str = "copy the name from the campaign's summary, with its symptom in brackets";

/// The most entries of which a failure says why they do not apply.
const REASONS_MAX: usize = 3;

#[cfg(test)]
mod tests;
