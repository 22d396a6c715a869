//! The short id of a failure, such as `3fa9c012` or `3fa9c011-crash`.
//!
//! The first seven digits are a hash of the system, the rule and the kind. The eighth stands for the
//! shape, and the suffix for the need, if that is settled. The symptom can therefore be read back, and
//! an id covers the same failures as the name. The settings are no part of it.

use std::fmt;
use std::str::FromStr;

use super::failure_key::FailureKey;
use super::symptom::AnomalyShape::{
    self, AbortedRead, LostUpdate, LostWrite, StaleRead, UnwrittenValue, WrongResult,
};
use super::symptom::{FaultNeed, Symptom};
use crate::support::hash::sha256_hex;

/// The shapes, by the last digit of an id. Ids are stored, so the order must not change.
const SHAPES: [&[AnomalyShape]; 8] = [
    &[],
    &[LostWrite],
    &[StaleRead],
    &[LostWrite, StaleRead],
    &[LostUpdate],
    &[UnwrittenValue],
    &[AbortedRead],
    &[WrongResult],
];

const SUFFIXES: [(FaultNeed, &str); 8] = [
    (FaultNeed::Nothing, "-nofault"),
    (FaultNeed::Disk, "-disk"),
    (FaultNeed::Crash, "-crash"),
    (FaultNeed::Network, "-network"),
    (FaultNeed::Pause, "-pause"),
    (FaultNeed::Clock, "-clock"),
    (FaultNeed::Reconfiguration, "-members"),
    (FaultNeed::Other, "-other"),
];

const DIGITS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FailureId {
    hash: u32,
    /// An index of [`SHAPES`].
    shape: usize,
    need: Option<FaultNeed>,
}

fn hash_of(key: &FailureKey) -> u32 {
    let kind = key.kind.as_deref().unwrap_or_default();
    let digest = sha256_hex(format!("{}\n{}\n{kind}", key.system, key.rule.as_str()));
    u32::from_str_radix(&digest[..DIGITS - 1], 16).expect("a digest is hexadecimal")
}

impl FailureKey {
    pub(crate) fn id(&self) -> FailureId {
        let shapes = self.symptom.likeliest_shapes();
        let need = match self.symptom.needs[..] {
            [need] => Some(need),
            _ => None,
        };
        let shape = SHAPES.iter().position(|it| *it == shapes).unwrap_or_default();
        FailureId { hash: hash_of(self), shape, need }
    }
}

impl FailureId {
    /// Returns the key that the id stands for, if `other` is of the same system, rule and kind.
    pub(crate) fn expand(self, other: &FailureKey) -> Option<FailureKey> {
        if hash_of(other) != self.hash {
            return None;
        }
        let shapes = SHAPES[self.shape].to_vec();
        Some(other.with_symptom(Symptom { shapes, needs: Vec::from_iter(self.need) }))
    }
}

impl fmt::Display for FailureId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = SUFFIXES.iter().find(|it| Some(it.0) == self.need).map_or("", |it| it.1);
        write!(formatter, "{:07x}{}{suffix}", self.hash, self.shape)
    }
}

impl FromStr for FailureId {
    type Err = ();

    fn from_str(text: &str) -> Result<FailureId, ()> {
        let (digits, suffix) = text.split_at_checked(DIGITS).ok_or(())?;
        let number = u32::from_str_radix(digits, 16).map_err(|_| ())?;
        let shape = (number & 0xf) as usize;
        let need = SUFFIXES.iter().find(|it| it.1 == suffix).map(|it| it.0);
        if shape >= SHAPES.len() || digits.starts_with('+') || need.is_some() == suffix.is_empty() {
            return Err(());
        }
        Ok(FailureId { hash: number >> 4, shape, need })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_stands_for_its_name_under_any_settings() {
        let names = [
            "db: linearizability",
            "db: linearizability [lost write]",
            "db: linearizability [lost write or stale read]",
            "db: linearizability [lost write; needs a crash]",
            "db: linearizability [lost write; needs no fault]",
            "other: linearizability [lost write]",
            "db: isolation: write skew [needs a network fault]",
            "db: crash: src/log.rs:31:5",
            "db: crash: src/log.rs:47:5",
        ];
        for name in names {
            let key = FailureKey::from(name);
            let id: FailureId = key.id().to_string().parse().unwrap();
            assert_eq!(id, key.with_settings("sync=off").id());
            let others = names.map(FailureKey::from);
            assert_eq!(others.iter().filter(|it| it.id() == id).count(), 1, "{name}");
            assert!(others.iter().filter_map(|it| id.expand(it)).all(|it| it == key), "{name}");
            assert_eq!(id.expand(&key), Some(key));
        }
    }

    #[test]
    fn ids_are_the_same_in_every_release() {
        let key = FailureKey::from("db: linearizability [stale read; needs a crash]");
        assert_eq!(key.id().to_string(), "9873fef2-crash");
    }

    #[test]
    fn a_malformed_id_is_refused() {
        for text in ["3fa9c01", "3fa9c0123", "3fa9c01f", "+fa9c012", "3fa9c012-", "3fa9c01é"] {
            assert!(text.parse::<FailureId>().is_err(), "{text}");
        }
    }
}
