//! `squall doctor FILE`: whether the client of a cluster file tells the truth, found out before anybody
//! trusts a verdict.
//!
//! An error is told only where it is proved by its effect: a write that was called failed is in the
//! store, a request went out again after its answer was lost. All else is a note, since correct
//! clients follow redirects, and some stores keep nothing.

mod relay;
mod restarts;
mod steps;
mod times;
mod told;

use std::fmt;

use serde::{Deserialize, Serialize};

pub(crate) use self::steps::examine;

/// What was found out about one thing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Found {
    /// What was tried, in a few words.
    pub(crate) tried: String,
    pub(crate) result: Result,
}

/// The result of one step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Result {
    /// As it should be.
    Fine,
    /// Proved to be wrong: what happened, and how to mend it.
    Wrong(String),
    /// Worth knowing, and perhaps meant so.
    Note(String),
    /// Not to be found out here, and why.
    NotExamined(String),
    /// Not observed, and why; a correct store may never show it.
    NotObserved(String),
}

impl Found {
    /// Whether it was not found out.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.result, Result::NotExamined(_))
    }

    /// Whether it was not observed, which may be as the store is meant to be.
    pub(crate) fn is_unobserved(&self) -> bool {
        matches!(self.result, Result::NotObserved(_))
    }

    pub(crate) fn is_wrong(&self) -> bool {
        matches!(self.result, Result::Wrong(_))
    }
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mark, said) = match &self.result {
            Result::Fine => ("ok", None),
            Result::Wrong(said) => ("WRONG", Some(said)),
            Result::Note(said) => ("note", Some(said)),
            Result::NotExamined(said) => ("not tested", Some(said)),
            Result::NotObserved(said) => ("not observed", Some(said)),
        };
        write!(f, "{mark:<13}{}", self.tried)?;
        said.map_or(Ok(()), |said| write!(f, "\n             {said}"))
    }
}
