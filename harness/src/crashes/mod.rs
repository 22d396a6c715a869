//! Finds crash reports in the output of nodes and drivers, and names each crash.
//!
//! - `scanner`: reads one stream line by line, and picks the report that explains an exit
//! - `formats`: one reader for each language or server
//! - `report`: a crash's type, message and frames, and the key that they give
//! - `fatal_line`: the line that stands in for a missing report
//! - `message`: removes from a message what differs between runs

mod fatal_line;
mod formats;
mod message;
mod report;
mod scanner;
#[cfg(test)]
mod tests;

pub(crate) use self::formats::prepare_scanning;
pub(crate) use self::report::{CrashReport, CrashSeverity};
pub(crate) use self::scanner::{CrashScanner, ExitCause};
