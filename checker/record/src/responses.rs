//! The record of the responses that a store gave, and of what their meanings rest on.

use serde::{Deserialize, Serialize};

/// The outcome that a response stands for. Each is named like its field in a cluster file.
#[derive(
    Debug,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::Display,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum ResponseMeaning {
    /// The update took effect.
    Ok,
    /// The read returned a value.
    Value,
    /// The key has no value.
    Absent,
    /// A compare-and-set found another value.
    Mismatch,
    /// The request never takes effect.
    Failed,
    /// The request may or may not take effect.
    #[default]
    Unknown,
}

/// Why a response has its meaning.
#[derive(
    Debug,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::Display,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum MeaningBasis {
    /// The cluster file, the client or the protocol says so.
    Declared,
    /// The opening exchange saw that it is so.
    Confirmed,
    /// Only a default says so.
    #[default]
    Guessed,
}

/// The responses that differ only in keys, values, times and addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResponseForm {
    /// Its number within the run.
    pub id: u64,
    /// The kind of request, such as `write`.
    pub request: String,
    /// The first such response, without secrets.
    pub example: String,
    /// The kind of error, unless the request succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The number of such responses.
    pub count: u64,
    /// The outcome that these responses stand for.
    pub meaning: ResponseMeaning,
    /// Why they have that meaning.
    pub basis: MeaningBasis,
    /// For a guess, the lines that would settle it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub declarations: Option<ResponseDeclarations>,
}

/// The two lines of a cluster file of which one replaces a guess.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResponseDeclarations {
    /// The table in which they belong, such as `http`.
    pub table: String,
    /// Declares the guessed meaning.
    pub definite: String,
    /// Declares the outcome unknown, or is a comment that says what to do instead.
    pub unknown: String,
}
