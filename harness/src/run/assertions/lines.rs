//! Splits what one program writes to its assertion file into lines, in bounded memory.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::sync::Arc;
use std::time::{Duration, Instant};

use squall_checker::escape::printable;

use super::AssertionLog;
use super::parse::{is_setup_complete, parse_line};
use crate::support::secrets::hide;

/// Maximum size of all unfinished lines of one program together.
const UNFINISHED_BYTES_MAX: usize = 8 << 20;

/// A kill explains an unfinished line only if the line was being written this recently. An older
/// one shows that the program keeps lines in a buffer, which the kill has destroyed.
const CUT_BY_KILL_WITHIN: Duration = Duration::from_secs(1);

/// Stands for the line that a closed handle left unfinished. The next handle continues it.
const CLOSED: u64 = u64::MAX;

/// Reads the lines of one program. Each open handle of the file has its own unfinished line, so that
/// concurrent processes do not damage each other's.
pub(super) struct AssertionLines {
    source: String,
    log: Arc<AssertionLog>,
    unfinished: BTreeMap<u64, UnfinishedLine>,
    /// Whether the program has evaluated an assertion.
    pub(super) has_evaluated: bool,
}

struct UnfinishedLine {
    bytes: Vec<u8>,
    written_at: Instant,
    /// Whether the start of the line was dropped.
    is_too_long: bool,
}

impl AssertionLines {
    pub(super) fn new(source: &str, log: &Arc<AssertionLog>) -> AssertionLines {
        let (source, log) = (source.to_owned(), Arc::clone(log));
        AssertionLines { source, log, unfinished: BTreeMap::new(), has_evaluated: false }
    }

    pub(super) fn write(&mut self, handle: u64, mut data: &[u8]) {
        let earlier = self.unfinished.remove(&handle).or_else(|| self.unfinished.remove(&CLOSED));
        let (mut bytes, mut is_too_long) =
            earlier.map(|it| (it.bytes, it.is_too_long)).unwrap_or_default();
        let others: usize = self.unfinished.values().map(|it| it.bytes.len()).sum();
        while data.read_until(b'\n', &mut bytes).is_ok_and(|count| count > 0) {
            let is_finished = bytes.ends_with(b"\n") && !self.is_inside_indented_object(&mut bytes);
            if !is_too_long && others + bytes.len() > UNFINISHED_BYTES_MAX {
                is_too_long = true;
                let limit = UNFINISHED_BYTES_MAX >> 20;
                self.record_loss(format!("it wrote a line of more than {limit} MiB"));
            }
            if is_finished
                && !is_too_long
                && let Err(why) = self.read_line(&bytes)
            {
                self.record_loss(why);
            }
            if is_finished || is_too_long {
                bytes.clear();
                is_too_long &= !is_finished;
            }
        }
        if !bytes.is_empty() || is_too_long {
            let written_at = Instant::now();
            self.unfinished.insert(handle, UnfinishedLine { bytes, written_at, is_too_long });
        }
    }

    /// Returns whether `lines` are the start of one JSON object over several lines, as `jq` and early
    /// SDKs write it. If their last line cannot belong to that object, it alone is kept.
    fn is_inside_indented_object(&self, lines: &mut Vec<u8>) -> bool {
        if !lines.starts_with(b"{\n") {
            return false;
        }
        let Some(end) = lines[..lines.len() - 1].iter().rposition(|byte| *byte == b'\n') else {
            return true;
        };
        match lines[end + 1] {
            b' ' | b'\t' => true,
            b'}' => false,
            _ => {
                self.record_loss("it wrote a damaged line: an object that does not end".into());
                lines.drain(..=end);
                lines == b"{\n"
            }
        }
    }

    /// Reads the line that a closed handle left without a newline, or keeps it for the next handle.
    pub(super) fn close(&mut self, handle: u64) {
        let Some(line) = self.unfinished.remove(&handle) else { return };
        if !line.is_too_long && self.read_line(&line.bytes).is_err() {
            let is_free = !self.unfinished.contains_key(&CLOSED);
            self.unfinished.insert(if is_free { CLOSED } else { handle }, line);
        }
    }

    /// Reads all unfinished lines, once the program's processes are gone.
    pub(super) fn finish(&mut self, was_killed: bool) {
        for line in std::mem::take(&mut self.unfinished).into_values() {
            let is_excused = was_killed && line.written_at.elapsed() < CUT_BY_KILL_WITHIN;
            if let (Err(why), false) = (self.read_line(&line.bytes), is_excused) {
                self.record_loss(why);
            }
        }
        self.log.end_process(&self.source);
    }

    pub(super) fn record_loss(&self, reason: String) {
        self.log.record_loss(&self.source, reason);
    }

    fn read_line(&mut self, line: &[u8]) -> Result<(), String> {
        let reports = parse_line(&self.source, line).map_err(|why| {
            let start = String::from_utf8_lossy(line.trim_ascii());
            format!("it wrote a damaged line ({why}): {}", printable(&hide(&start), 80))
        })?;
        if reports.is_empty() && is_setup_complete(line) {
            self.log.is_setup_complete.send_replace(true);
        }
        for report in reports {
            self.has_evaluated |= report.condition.is_some();
            self.log.record(report);
        }
        Ok(())
    }
}
