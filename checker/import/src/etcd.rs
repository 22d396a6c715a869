//! Imports the reports of etcd's robustness tests: `operations.json` as reads and writes, and
//! `watch.json` as change feeds.
//!
//! | request | becomes |
//! |---|---|
//! | range of one key, put, delete | `read`, `write`, `write` of null |
//! | several keys at once | an atomic `txn` |
//! | put conditional on a key's last revision | `cas` from the value that the file shows was written at that revision |
//! | revoked lease | an indeterminate `cas` to null of each key that was put with the lease |
//! | anything else that changes keys | an unsupported operation, so that its keys' verdict is unknown |
//!
//! Reads of an old revision and failed reads do not constrain the current state, so they are
//! counted and omitted.

mod record;
mod translate;
mod watch;

use std::io::BufRead;

use squall_history::error::{HistoryReadError, ReadErrorKind, is_truncated_json};
use squall_history::escape::printable;
use squall_history::feeds::ChangeFeeds;
use squall_history::{History, TruncatedLine};

use self::record::EtcdRecord;
use self::translate::{EtcdTranslator, OmissionCounts};
use self::watch::EtcdWatch;
use super::operation_lines::OperationLineReader;
use super::text::ReadDiagnostics;

/// Maximum length of an error message in characters, since it may quote the line.
const ERROR_CHARS_MAX: usize = 200;

/// Reads an etcd report with one JSON object per line.
///
/// # Errors
/// If the source cannot be read, a line is not an operation, or a client has two operations
/// pending. The error gives the line.
pub(crate) fn read_etcd(
    mut source: impl BufRead,
    diagnostics: &ReadDiagnostics,
) -> Result<History, HistoryReadError> {
    let mut records: Vec<(u64, EtcdRecord)> = Vec::new();
    let (mut line, mut number) = (Vec::new(), 0);
    let (mut feeds, mut watches) = (ChangeFeeds::default(), 0);
    loop {
        line.clear();
        let at_line =
            |kind| HistoryReadError { line: number + 1, column: None, operation: None, kind };
        if source.read_until(b'\n', &mut line).map_err(|error| at_line(error.into()))? == 0 {
            break;
        }
        let text = line.trim_ascii();
        // Only watches have a `Request` field.
        if memchr::memmem::find(text, b"\"Request\"").is_some()
            && let Ok(watch) = serde_json::from_slice::<EtcdWatch>(text)
        {
            watches += 1;
            number += 1;
            watch.append_to_feeds(&mut feeds, watches, number);
            continue;
        }
        match serde_json::from_slice(text) {
            _ if text.is_empty() => {}
            Ok(record) => records.push((number + 1, record)),
            Err(error) if is_truncated_json(&error, text) && line.last() != Some(&b'\n') => {
                diagnostics
                    .set_truncated_line(TruncatedLine { line: number + 1, bytes: text.len() })
            }
            Err(error) => {
                let message = error.to_string();
                let reason =
                    message.rsplit_once(" at line ").map_or(message.as_str(), |(reason, _)| reason);
                let reason = format!(
                    "{}; Squall supports this Porcupine format only in the variant that etcd's \
                     robustness tests write",
                    printable(reason, ERROR_CHARS_MAX)
                );
                return Err(at_line(ReadErrorKind::Row(reason)));
            }
        }
        number += 1;
    }
    let mut translator = EtcdTranslator::from_records(&records);
    let mut rows = OperationLineReader::default();
    let mut omissions = OmissionCounts::default();
    for (line, record) in &records {
        for row in translator.request_to_operations(record, &mut omissions) {
            rows.add_converted_line(*line, row.to_string().as_bytes())?;
        }
    }
    for note in omissions.notes() {
        diagnostics.add_note(note);
    }
    let mut history = rows.finish()?;
    history.lines = number;
    history.feeds = feeds;
    Ok(history)
}
