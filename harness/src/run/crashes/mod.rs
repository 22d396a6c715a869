//! Finds crash reports in the output of nodes and drivers, and names each crash.
//!
//! - `scanner`: reads one stream line by line
//! - `json_line`: the text that a JSON logger has wrapped
//! - `node_exit`, `child_exit`: pick the report that explains the end of a process
//! - `formats`: one reader for each language or server
//! - `report`: a crash's type, message and frames, and the key that they give
//! - `runtime_errors`: the errors with which a language stops a faulty program
//! - `fatal_line`: the line that stands in for a missing report
//! - `message`: removes from a message what differs between runs

mod child_exit;
mod fatal_line;
mod formats;
mod json_line;
mod message;
mod node_exit;
#[cfg(test)]
mod output_tests;
mod report;
mod runtime_errors;
mod scanner;
#[cfg(test)]
mod tests;

pub(crate) use self::formats::prepare_scanning;
pub(crate) use self::node_exit::ExitCause;
pub(crate) use self::report::{CrashReport, CrashSeverity};
pub(crate) use self::scanner::CrashScanner;
