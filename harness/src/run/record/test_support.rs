//! Test helpers that create a recorder in a temporary directory and read its history back.

use std::io::BufRead;

use squall_checker::history::event::HistoryEvent;
use squall_checker::history::mark::HistoryHeader;
use tempfile::TempDir;

use super::{Recorder, RunClock};

/// Returns a header with default values only.
pub(crate) fn default_header() -> HistoryHeader {
    serde_json::from_str(r#"{"squall_history":1}"#).expect("every other field has a default")
}

/// Creates a recorder that writes `history.jsonl` in a new temporary directory.
pub(crate) fn temp_recorder() -> (TempDir, Recorder) {
    let dir = TempDir::new().expect("tests may write to the temporary folder");
    let recorder =
        Recorder::create(&dir.path().join("history.jsonl"), &default_header(), RunClock::start())
            .expect("the folder is empty");
    (dir, recorder)
}

/// Reads the events of the history in `dir`.
pub(crate) fn read_events(dir: &TempDir) -> Vec<HistoryEvent> {
    let file = std::fs::File::open(dir.path().join("history.jsonl")).expect("the recorder made it");
    let lines = std::io::BufReader::new(file).lines().skip(1);
    lines
        .map(|line| {
            serde_json::from_str(&line.expect("the file can be read"))
                .expect("each line is an event")
        })
        .collect()
}
