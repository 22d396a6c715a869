//! Writes to the terminal. Apart from the command line, only this module prints.

pub(crate) mod formatting;
pub(crate) mod json_output;
pub(crate) mod progress;
pub(crate) mod stdout;
