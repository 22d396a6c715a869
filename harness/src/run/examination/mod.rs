//! The client self-test of `squall doctor FILE`. It checks that a cluster file's client reports
//! outcomes truthfully, which every verdict depends on.
//!
//! A step reports an error only if an effect proves it: a write reported as failed is in the store,
//! or a request was resent after its response was lost. Anything else is only a note, because
//! correct clients follow redirects and some stores persist nothing.

mod relay;
mod restarts;
mod steps;
mod times;
mod told;

use std::fmt;

use serde::{Deserialize, Serialize};

pub(crate) use self::steps::examine;

/// One step of the client self-test and its outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Found {
    /// The property that the step tests.
    pub(crate) tried: String,
    pub(crate) result: Result,
}

/// The outcome of one step of the client self-test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Result {
    /// The property holds.
    Fine,
    /// The property is provably violated. The message says what happened and how to fix it.
    Wrong(String),
    /// A remark on behaviour that may be intentional.
    Note(String),
    /// The step could not be carried out, for the given reason.
    NotExamined(String),
    /// The behaviour was not observed, for the given reason. A correct store may never show it.
    NotObserved(String),
}

impl Found {
    /// Returns whether the step could not be carried out.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.result, Result::NotExamined(_))
    }

    /// Returns whether the behaviour was not observed, which may be correct for this store.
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
