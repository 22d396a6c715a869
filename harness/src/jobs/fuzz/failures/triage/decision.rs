//! Turns the arguments of `squall triage` into entries.
//!
//! An id says nothing to a reader of the file, and neither it nor the name in a summary has the
//! settings. Both are therefore completed from the campaigns at hand.

use std::collections::BTreeSet;

use anyhow::Result;
use chrono::{SecondsFormat, Utc};

use super::{AcceptedFailure, ListedFailure, NAME_HINT, SameFailure, TriageFile, covers};
use crate::results::failure_key::FailureKey;
use crate::results::typed_failure_name::{TypedFailure, ensure_can_occur};
use crate::support::exit::usage;

/// What a user has decided about some failures.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TriageDecision<'a> {
    Accept { note: &'a str, all_settings: bool },
    SameAs(&'a str),
}

fn parse(text: &str) -> Result<TypedFailure> {
    let typed = text.parse().map_err(|why: String| usage(why, NAME_HINT))?;
    if let TypedFailure::Name(key) = &typed {
        ensure_can_occur(key).map_err(|why| usage(why, NAME_HINT))?;
    }
    Ok(typed)
}

/// Returns the failure once for each of the settings under which it was `seen`. The list is empty if
/// it was not seen.
fn look_up(typed: &TypedFailure, seen: &[FailureKey]) -> BTreeSet<FailureKey> {
    let complete = |failure: &FailureKey| {
        let mut key = typed.key_beside(failure)?;
        if key.settings.is_empty() {
            key.settings.clone_from(&failure.settings);
        }
        covers(&key, failure).then_some(key)
    };
    seen.iter().filter_map(complete).collect()
}

/// Returns the entries' failures for what the user has typed.
fn complete(typed: TypedFailure, seen: &[FailureKey]) -> Vec<TypedFailure> {
    let keys = look_up(&typed, seen);
    if keys.is_empty() { vec![typed] } else { keys.into_iter().map(TypedFailure::Name).collect() }
}

/// Returns `other` with the settings of `failure`, unless it names some. Otherwise, a failure that is
/// accepted under one setting would make this one accepted under another.
fn counterpart(failure: &TypedFailure, other: TypedFailure, seen: &[FailureKey]) -> ListedFailure {
    let has_settings = matches!(&other, TypedFailure::Name(key) if !key.settings.is_empty());
    match (failure, complete(other, seen).remove(0)) {
        (TypedFailure::Name(own), TypedFailure::Name(other)) if !has_settings => {
            TypedFailure::Name(other.with_settings(&own.settings)).into()
        }
        (_, other) => other.into(),
    }
}

impl TriageFile {
    /// Returns a file whose entries record a `decision` about `failures`. `seen` has the failures of
    /// the campaigns at hand.
    ///
    /// # Errors
    /// A usage error if a name or an id is malformed.
    pub(crate) fn deciding(
        failures: &[String],
        decision: TriageDecision<'_>,
        seen: &[FailureKey],
    ) -> Result<TriageFile> {
        let mut completed = Vec::new();
        for text in failures {
            completed.extend(complete(parse(text)?, seen));
        }
        let mut file = TriageFile::default();
        for mut failure in completed {
            match decision {
                TriageDecision::SameAs(other) => {
                    let other = counterpart(&failure, parse(other)?, seen);
                    file.same.push(SameFailure { failure: failure.into(), other });
                }
                TriageDecision::Accept { note, all_settings } => {
                    if all_settings && let TypedFailure::Name(key) = &mut failure {
                        key.settings.clear();
                    }
                    file.add_acceptance(failure.into(), note, all_settings);
                }
            }
        }
        Ok(file)
    }

    fn add_acceptance(&mut self, failure: ListedFailure, note: &str, all_settings: bool) {
        if self.accept.iter().all(|it| it.failure != failure) {
            let since = Some(Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true));
            self.accept.push(AcceptedFailure {
                failure,
                note: note.to_owned(),
                all_settings,
                since,
            });
        }
    }

    /// Returns the id of each failure that the entries are about.
    pub(crate) fn ids(&self) -> BTreeSet<String> {
        let accepted = self.accept.iter().map(|it| &it.failure);
        let listed = accepted.chain(self.same.iter().map(|it| &it.failure));
        let id_of = |listed: &ListedFailure| match &listed.typed {
            TypedFailure::Name(key) => key.id().to_string(),
            TypedFailure::Id(id) => id.to_string(),
        };
        listed.map(id_of).collect()
    }
}
