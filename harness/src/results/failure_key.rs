//! Identifies a failure, and decides for all jobs whether two failures are the same.

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};
use squall_checker::check::{CrashNaming, Rule};

use super::symptom::Symptom;
use crate::stored::failure_names;

/// What tells a failure from others. It has no message, so rewording changes no job's decision.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FailureKey {
    /// See [`system_identity`](crate::stores::identity::system_identity).
    pub(crate) system: String,
    /// The values of a cluster file's settings, such as `sync=off`. Reports show a failure once for
    /// all of them. Acceptances, rates and fixes hold for one each, so the key has them.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) settings: String,
    /// Empty if an old corpus has only a hash of the failure's name, which is then in `system`.
    pub(crate) rule: Rule,
    /// The anomaly, crash location or log pattern. A failure with a kind has no shapes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kind: Option<String>,
    #[serde(default, skip_serializing_if = "Symptom::is_empty")]
    pub(crate) symptom: Symptom,
    #[serde(default, skip_serializing_if = "CrashAlias::is_absent")]
    pub(crate) crash: CrashAlias,
}

/// The system in the keys of another tool's history.
pub(crate) const FOREIGN_SYSTEM: &str = "the history";

/// How older records name a crash. It is no part of the key's identity, because the older name of one
/// crash can differ between runs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct CrashAlias(pub(crate) Option<CrashNaming>);

impl CrashAlias {
    fn is_absent(&self) -> bool {
        self.0.is_none()
    }
}

impl PartialEq for CrashAlias {
    fn eq(&self, _: &CrashAlias) -> bool {
        true
    }
}

impl Eq for CrashAlias {}

impl PartialOrd for CrashAlias {
    fn partial_cmp(&self, other: &CrashAlias) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for CrashAlias {
    fn cmp(&self, _: &CrashAlias) -> Ordering {
        Ordering::Equal
    }
}

impl FailureKey {
    /// Returns what is known of a failure that has both keys, or `None` if they must be different
    /// failures. What one key leaves open, the other may settle.
    pub(crate) fn common(&self, other: &FailureKey) -> Option<FailureKey> {
        let settles = |open: &FailureKey, known: &FailureKey| match (&open.kind, &known.kind) {
            (Some(old), Some(kind)) => {
                old == kind
                    || known.had_key(old)
                    || (open.crash.is_absent() && known.was_called(old))
            }
            (None, kind) => kind.is_none() || open.symptom.shapes.is_empty(),
            (Some(_), None) => false,
        };
        let pairs = [(self, other), (other, self)];
        let (_, known) =
            pairs.into_iter().find(|it| self.is_of_rule(other) && settles(it.0, it.1))?;
        Some(known.with_symptom(self.symptom.intersect(&other.symptom)?))
    }

    /// Returns whether release 0.2.3 may have given this crash the kind `old`.
    fn had_key(&self, old: &str) -> bool {
        self.crash.0.as_ref().is_some_and(|it| it.earlier_keys.iter().any(|key| key == old))
    }

    /// Returns whether an earlier release would have given this failure the kind `old`.
    fn was_called(&self, old: &str) -> bool {
        let earlier = self.crash.0.as_ref().map_or(&self.kind, |it| &it.earlier_kind);
        let is_shown =
            |kind: &String| kind == old || failure_names::shows_kind(self.rule.as_str(), old, kind);
        let is_in_file =
            |kind: &String| self.has_place() && failure_names::is_in_file_of(old, kind);
        earlier.as_ref().is_some_and(is_shown) || self.kind.as_ref().is_some_and(is_in_file)
    }

    /// Returns whether this is a crash or a driver's error with a known place in the code.
    pub(crate) fn has_place(&self) -> bool {
        self.crash.0.as_ref().is_some_and(|it| it.has_place)
    }

    /// Returns whether this key names so little that it could hide `failure`, a crash with a place.
    pub(crate) fn is_too_vague_for(&self, failure: &FailureKey) -> bool {
        failure.has_place()
            && self.kind != failure.kind
            && !self.kind.as_deref().is_some_and(failure_names::names_place)
    }

    /// Returns whether the keys may denote the same failure.
    pub(crate) fn is_same(&self, other: &FailureKey) -> bool {
        self.common(other).is_some()
    }

    /// Returns whether both keys are of the same system, settings and rule.
    pub(crate) fn is_of_rule(&self, other: &FailureKey) -> bool {
        self.rule == other.rule && self.system_with_settings() == other.system_with_settings()
    }

    /// Returns whether both keys are equal, apart from their symptoms.
    pub(crate) fn is_of_kind(&self, other: &FailureKey) -> bool {
        self.is_of_rule(other) && self.kind == other.kind
    }

    pub(crate) fn with_symptom(&self, symptom: Symptom) -> FailureKey {
        FailureKey { symptom, ..self.clone() }
    }

    pub(crate) fn without_needs(&self) -> FailureKey {
        self.with_symptom(Symptom { shapes: self.symptom.shapes.clone(), needs: Vec::new() })
    }

    pub(crate) fn with_settings(&self, settings: &str) -> FailureKey {
        FailureKey { settings: settings.to_owned(), ..self.clone() }
    }

    pub(crate) fn without_settings(&self) -> FailureKey {
        self.with_settings("")
    }

    /// Returns whether the keys may denote the same failure, under whichever settings.
    pub(crate) fn is_same_apart_from_settings(&self, other: &FailureKey) -> bool {
        self.kind == other.kind && self.is_same(&other.with_settings(&self.settings))
    }

    /// Returns the same failure of the system and settings of `other`.
    pub(crate) fn in_system_of(&self, other: &FailureKey) -> FailureKey {
        FailureKey {
            system: other.system.clone(),
            settings: other.settings.clone(),
            ..self.clone()
        }
    }

    pub(crate) fn system_with_settings(&self) -> String {
        // In a name, `: ` ends the system.
        with_settings(&self.system, &self.settings).replace(": ", ":")
    }
}

/// Renders the failure's name, such as `db: isolation: write skew [needs no fault]`.
impl fmt::Display for FailureKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.system_with_settings())?;
        for part in
            [self.rule.as_str()].into_iter().chain(self.kind.as_deref()).filter(|it| !it.is_empty())
        {
            write!(formatter, ": {part}")?;
        }
        if self.symptom.is_empty() { Ok(()) } else { write!(formatter, " [{}]", self.symptom) }
    }
}

/// Appends `settings`, if there are any, to the name of a system or release.
pub(crate) fn with_settings(name: &str, settings: &str) -> String {
    if settings.is_empty() { name.to_owned() } else { format!("{name} with {settings}") }
}

/// Defines a module for `#[serde(flatten, with)]`, which stores a key as `key` and its name as
/// `$field`, and its id as `short_id` if the key is whole. Earlier releases stored only the name.
macro_rules! stored_with_name {
    ($module:ident, $field:ident, $has_id:literal) => {
        pub(crate) mod $module {
            use serde::{Deserialize, Deserializer, Serialize, Serializer};

            use super::FailureKey;
            use crate::stored::failure_names;

            #[derive(Serialize, Deserialize)]
            struct NamedKey {
                $field: String,
                #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
                short_id: Option<String>,
                #[serde(default)]
                key: Option<FailureKey>,
            }

            pub(crate) fn serialize<S: Serializer>(
                key: &FailureKey,
                to: S,
            ) -> Result<S::Ok, S::Error> {
                let short_id = $has_id.then(|| key.id().to_string());
                NamedKey { $field: key.to_string(), short_id, key: Some(key.clone()) }.serialize(to)
            }

            pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
                from: D,
            ) -> Result<FailureKey, D::Error> {
                let NamedKey { $field: name, key, .. } = NamedKey::deserialize(from)?;
                Ok(key.unwrap_or_else(|| failure_names::parse_name(&name)))
            }
        }
    };
}

stored_with_name!(as_group, group, true);
stored_with_name!(as_id, id, true);
stored_with_name!(as_name, name, true);
stored_with_name!(as_wanted, wanted, false);

#[cfg(test)]
impl From<&str> for FailureKey {
    fn from(name: &str) -> FailureKey {
        failure_names::parse_name(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn common(one: &str, other: &str) -> Option<String> {
        let (one, other) = (FailureKey::from(one), FailureKey::from(other));
        assert_eq!(one.is_same(&other), other.is_same(&one), "{one} and {other}");
        one.common(&other).map(|it| it.to_string())
    }

    #[test]
    fn what_one_key_leaves_open_the_other_settles() {
        let lost = "db: linearizability [lost write; needs a crash]";
        for open in ["", " [lost write]", " [lost write or stale read; needs a crash or no fault]"]
        {
            assert_eq!(common(&format!("db: linearizability{open}"), lost).as_deref(), Some(lost));
        }
        let skew = "db: isolation: write skew [needs no fault]";
        assert_eq!(common("db: isolation", skew).as_deref(), Some(skew));
    }

    #[test]
    fn keys_that_differ_in_any_part_are_different_failures() {
        let names = [
            "db: linearizability [lost write; needs a crash]",
            "db: linearizability [lost write; needs no fault]",
            "db: linearizability [stale read; needs a crash]",
            "db with sync=off: linearizability [lost write; needs a crash]",
            "other: linearizability [lost write; needs a crash]",
            "db: durable [lost write; needs a crash]",
            "db: isolation [lost write]",
            "db: isolation: lost write",
            "db: isolation: lost row",
            "db: isolation: write skew",
            "db: isolation: predicate write skew",
            "db: log: error",
            "db: log: checksum error",
            "db: crash: src/log.rs:31:5",
            "db: crash: src/log.rs:47:5",
            "db: crash: panic: nil map",
            "db: crash: panic: index out of range",
            "db: crash: SIGSEGV",
            "db: crash: SIGABRT",
            "db: trace T8",
            "db: trace T9",
            "db: crash: KeyError: 'k#' in store.py:apply",
            "db: crash: KeyError: 'k#' in store.py:recover",
            "db: check: # order is missing",
            "db: bank: did not keep a constant total",
            "db: feeds: lost event",
            "db: assertion \"a b\"",
        ];
        for (at, one) in names.iter().enumerate() {
            assert_eq!(FailureKey::from(*one).to_string(), *one);
            for other in &names[..at] {
                assert_eq!(common(one, other), None, "{one} and {other}");
            }
        }
    }
}
