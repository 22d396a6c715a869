//! Saves the arguments of `squall run` in `arguments.json`, so that hints can repeat them.

use std::path::PathBuf;

use super::{RunDirectory, versioned_json};
use crate::support::command_line::TypedArguments;

const FORMAT_FIELD: &str = "squall_arguments";

impl RunDirectory {
    fn arguments_file(&self) -> PathBuf {
        self.root.join("arguments.json")
    }

    /// Saves the arguments of the run. Only hints need them, so an error is only logged.
    pub(crate) fn save_typed_arguments(&self, typed: &TypedArguments) {
        if let Err(error) = versioned_json::write(&self.arguments_file(), FORMAT_FIELD, typed) {
            tracing::warn!(%error, "cannot save the arguments of the run");
        }
    }

    /// Returns the arguments of the run, if it saved them.
    pub(crate) fn typed_arguments(&self) -> Option<TypedArguments> {
        versioned_json::read(&self.arguments_file(), FORMAT_FIELD).ok()?
    }
}
