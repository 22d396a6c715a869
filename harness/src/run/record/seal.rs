//! Completes a history after its writer has exited: with the findings of the final check, or with
//! the end event if the writer died, for example from a full disk, a panic or the OOM killer.
//!
//! Every prefix of a history is causally closed, so it is sound to drop trailing lines to make
//! space for that event.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

use serde_json::Value;
use squall_checker::history::event::HistoryEvent;
use squall_checker::history::mark::{EndReason, HarnessEvent};
use squall_checker::history::write::write_event;

use crate::support::files;

/// Number of bytes read from the end of the history file to find its last line. It exceeds the
/// longest possible line, which is a finding that quotes a node's log.
const TAIL_BYTES: u64 = 1 << 20;
/// Number of bytes cut from the end of the history if the disk is too full for the end event. That
/// frees at least a few blocks on any file system.
const TRUNCATE_BYTES: usize = 64 << 10;

/// Appends an end event unless the history has one, and returns whether it did. A truncated last
/// line is removed first.
///
/// # Errors
/// If the file cannot be read or written, or holds no complete line.
pub(crate) fn seal(path: &Path, reason: EndReason, detail: &str) -> io::Result<bool> {
    let mut file = OpenOptions::new().read(true).write(true).open(path)?;
    let length = file.seek(SeekFrom::End(0))?;
    let start = length.saturating_sub(TAIL_BYTES);
    let mut tail = Vec::new();
    file.seek(SeekFrom::Start(start))?;
    (&mut file).take(TAIL_BYTES).read_to_end(&mut tail)?;
    let complete = end_of_last_line(&tail).ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidData, "the history file has no complete line")
    })?;
    if is_end_event(last_line(&tail[..complete])) {
        return Ok(false);
    }
    match truncate_and_append_end(&mut file, start, &tail[..complete], reason, detail) {
        Err(error)
            if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::FileTooLarge) =>
        {
            let shorter =
                end_of_last_line(&tail[..complete.saturating_sub(TRUNCATE_BYTES)]).ok_or(error)?;
            truncate_and_append_end(&mut file, start, &tail[..shorter], reason, detail)?;
        }
        done => done?,
    }
    Ok(true)
}

/// Inserts `events` before the end event of a history, at its time. The file is replaced
/// atomically.
///
/// # Errors
/// If the file cannot be read or written, or does not end with that event.
pub(crate) fn insert_before_end(path: &Path, events: &[HarnessEvent]) -> io::Result<()> {
    let bytes = std::fs::read(path)?;
    let end_line = last_line(&bytes);
    if !bytes.ends_with(b"\n") || !is_end_event(end_line) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the history has no end event"));
    }
    let end: Value = serde_json::from_slice(end_line)?;
    let end_event = HarnessEvent::parse("end", &end["value"])?;
    let time_ns = end["time"].as_u64().unwrap_or(0);
    let mut tail = Vec::new();
    for (index, event) in
        (end["index"].as_u64().unwrap_or(0)..).zip(events.iter().chain([&end_event]))
    {
        write_event(&mut tail, &HistoryEvent::from_harness(index, time_ns, event));
    }
    let kept = &bytes[..bytes.len() - end_line.len() - 1];
    files::replace_with(path, &mut |file| {
        file.write_all(kept)?;
        file.write_all(&tail)
    })
}

/// Truncates the file after `kept`, which begins at offset `start`, and appends the end event.
fn truncate_and_append_end(
    file: &mut File,
    start: u64,
    kept: &[u8],
    reason: EndReason,
    detail: &str,
) -> io::Result<()> {
    let last: Value = serde_json::from_slice(last_line(kept)).unwrap_or_default();
    // If only the header is left, the end event gets index 0.
    let index = last["index"].as_u64().map_or(0, |index| index + 1);
    let time_ns = last["time"].as_u64().unwrap_or(0);
    let event = HarnessEvent::End { reason, detail: Some(detail.to_owned()) };
    let mut line = Vec::new();
    write_event(&mut line, &HistoryEvent::from_harness(index, time_ns, &event));
    let end = start + kept.len() as u64;
    file.set_len(end)?;
    file.seek(SeekFrom::Start(end))?;
    file.write_all(&line)?;
    file.sync_all()
}

fn end_of_last_line(bytes: &[u8]) -> Option<usize> {
    bytes.iter().rposition(|byte| *byte == b'\n').map(|index| index + 1)
}

/// Returns the last line of `bytes`, which must end with a newline.
fn last_line(bytes: &[u8]) -> &[u8] {
    let line = bytes.strip_suffix(b"\n").unwrap_or(bytes);
    line.rsplit(|byte| *byte == b'\n').next().unwrap_or(line)
}

fn is_end_event(line: &[u8]) -> bool {
    let event: Value = serde_json::from_slice(line).unwrap_or_default();
    event["process"] == "harness" && event["f"] == "end"
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const HEADER: &str = "{\"squall_history\":1}\n";
    const EVENT: &str =
        "{\"index\":4,\"time\":9,\"type\":\"invoke\",\"process\":0,\"f\":\"read\",\"key\":\"x\"}\n";

    fn seal_text(text: &str) -> (io::Result<bool>, String) {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("history.jsonl");
        std::fs::write(&path, text).expect("the history can be written");
        let done = seal(&path, EndReason::HarnessError, "disk full");
        (done, std::fs::read_to_string(&path).expect("the history can be read"))
    }

    #[test]
    fn a_history_without_an_end_gets_one_after_its_last_complete_line() {
        let (done, text) = seal_text(&format!("{HEADER}{EVENT}{{\"index\":5,\"ti"));
        assert!(done.expect("it can be sealed"));
        let rest = text.strip_prefix(&format!("{HEADER}{EVENT}")).expect("complete lines stay");
        let mark: Value = serde_json::from_str(rest).expect("one line follows");
        assert_eq!(
            (&mark["index"], &mark["time"], &mark["f"]),
            (&json!(5), &json!(9), &json!("end"))
        );
        assert_eq!(mark["value"], json!({"reason": "harness-error", "detail": "disk full"}));
    }

    #[test]
    fn a_history_with_an_end_is_left_alone() {
        let (_, once) = seal_text(HEADER);
        let (done, twice) = seal_text(&once);
        assert!(!done.expect("it can be read"));
        assert_eq!(once, twice);
    }

    #[test]
    fn a_file_without_a_complete_line_is_an_error() {
        assert!(seal_text("{\"squall_hist").0.is_err());
    }
}
