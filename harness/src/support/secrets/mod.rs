//! Keeps secrets out of results (docs/cluster-file.md).
//!
//! A plan has only the names of its secrets. Their values can come back in the output of nodes,
//! clients and commands, so call [`hide`] wherever such output is quoted: after it has been
//! interpreted, and before it is shortened. Masking a whole history could change its verdict.

mod base64;
pub(crate) mod env_file;
mod mask;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

pub(crate) use self::mask::SecretMask;

/// The values of a cluster file's `[secrets]`, by name.
pub(crate) type SecretValues = Arc<BTreeMap<String, String>>;

/// The secret values of one run, and the masks that hide them.
pub(crate) struct RunSecrets {
    pub(crate) values: SecretValues,
    /// For log files: the values that the plan does not have.
    pub(crate) in_files: SecretMask,
    /// Only the secrets themselves, without the other variables of their env files.
    pub(crate) declared: SecretMask,
    /// For quotations: also the literal values of `env` and the password.
    pub(crate) in_quotes: SecretMask,
}

/// Set by the process that executes a run.
pub(crate) static RUN_SECRETS: OnceLock<RunSecrets> = OnceLock::new();

/// Returns `text` as a history or a message of this run may quote it.
pub(crate) fn hide(text: &str) -> String {
    RUN_SECRETS.get().map_or_else(|| text.to_owned(), |it| it.in_quotes.apply(text))
}

/// Returns `text` as a log file of this run may have it.
pub(crate) fn hide_in_file(text: &str) -> String {
    RUN_SECRETS.get().map_or_else(|| text.to_owned(), |it| it.in_files.apply(text))
}

/// Returns the start of `text` as a message of this run may quote it.
pub(crate) fn excerpt(text: &str, chars_max: usize) -> String {
    hide(text).chars().take(chars_max).collect()
}
