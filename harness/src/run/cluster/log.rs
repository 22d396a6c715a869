//! Copies a node's output to its log file, and keeps the last lines for findings about its exit.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use litemap::LiteMap;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::mpsc;

use crate::run::record::RunClock;
use crate::sandbox::programs::{CONTINUATION, ProgramFiles, split_tagged_line};
use crate::secrets::{hide, hide_in_file};

/// Number of log lines included in a finding.
const TAIL_LINES: usize = 10;
/// Longer lines are split in the log.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// Longer lines are split for the log rules too, to bound memory use.
const MATCHED_LINE_BYTES_MAX: usize = 16 << 20;

/// Later lines are still searched for crashes and forbidden messages, but not saved.
const LOG_BYTES_MAX: u64 = 256 << 20;

/// How many lines may wait for the disk before the node has to.
const UNWRITTEN_LINES_MAX: usize = 256;

/// The last lines of a log, the oldest first.
pub(super) type LogTail = VecDeque<String>;

/// Copies a node's output to its log and passes each line to `on_line`. Lines are stamped with the
/// run's clock, because a skewed node's own timestamps cannot be correlated. The lines of a named
/// program also go to that program's own log.
pub(super) async fn pump_log(
    output: impl AsyncRead + Unpin,
    (log, programs): (PathBuf, ProgramFiles),
    tail: Arc<Mutex<LogTail>>,
    clock: RunClock,
    on_line: impl Fn(&str, &[u8]),
) {
    // Reading does not wait for the disk, so that a line gets the time at which it was printed.
    let (sender, receiver) = mpsc::channel(UNWRITTEN_LINES_MAX);
    let read = async move {
        let mut output = BufReader::new(output);
        let mut line = Vec::new();
        let mut unfinished: LiteMap<String, Vec<u8>> = LiteMap::new();
        while let Ok(1..) = (&mut output).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await {
            let (program, text) = match split_tagged_line(&line) {
                Some((program, text)) => (program, text.strip_suffix(CONTINUATION).unwrap_or(text)),
                None => ("", &line[..]),
            };
            let mut whole = unfinished.remove(program).unwrap_or_default();
            whole.extend_from_slice(text);
            if text.ends_with(b"\n") || whole.len() >= MATCHED_LINE_BYTES_MAX {
                on_line(program, whole.trim_ascii_end());
            } else {
                unfinished.insert(program.to_owned(), whole);
            }
            let printed = PrintedLine {
                time_ns: clock.now_ns(),
                program: program.to_owned(),
                text: String::from_utf8_lossy(text).into_owned(),
            };
            printed.add_to_tail(&tail);
            if sender.send(printed).await.is_err() {
                break;
            }
            line.clear();
        }
        unfinished.iter().for_each(|(program, text)| on_line(program, text.trim_ascii_end()));
    };
    tokio::join!(read, write_lines(receiver, log, programs));
}

/// A line of a node's output.
struct PrintedLine {
    time_ns: u64,
    /// Empty if the node has only one program.
    program: String,
    text: String,
}

impl PrintedLine {
    fn tagged_text(&self) -> String {
        let separator = if self.program.is_empty() { "" } else { ": " };
        format!("{}{separator}{}", self.program, self.text)
    }

    fn add_to_tail(&self, tail: &Mutex<LogTail>) {
        let mut tail = tail.lock().expect("no holder of this lock panics");
        if tail.len() == TAIL_LINES {
            tail.pop_front();
        }
        tail.push_back(hide(self.tagged_text().trim_end()));
    }
}

async fn write_lines(mut lines: mpsc::Receiver<PrintedLine>, log: PathBuf, programs: ProgramFiles) {
    let Some(mut file) = NodeLogFile::open(log).await else { return };
    let mut program_logs: LiteMap<String, Option<NodeLogFile>> = LiteMap::new();
    while let Some(line) = lines.recv().await {
        let program = &line.program;
        if !program.is_empty() && !program_logs.contains_key(program) {
            program_logs.insert(program.clone(), NodeLogFile::open(programs.log(program)).await);
        }
        if let Some(Some(own)) = program_logs.get_mut(program) {
            own.append_line(line.time_ns, &line.text).await;
        }
        file.append_line(line.time_ns, &line.tagged_text()).await;
    }
}

/// The log of a node or of one of its programs, across all restarts.
struct NodeLogFile {
    file: tokio::fs::File,
    n_bytes: u64,
}

impl NodeLogFile {
    async fn open(path: PathBuf) -> Option<NodeLogFile> {
        let file = tokio::fs::OpenOptions::new().create(true).append(true).open(path).await.ok()?;
        let n_bytes = file.metadata().await.ok()?.len();
        Some(NodeLogFile { file, n_bytes })
    }

    async fn append_line(&mut self, time_ns: u64, text: &str) {
        if self.n_bytes >= LOG_BYTES_MAX {
            return;
        }
        let seconds = time_ns as f64 / 1e9;
        let mut stamped = format!("{seconds:>12.6} {}\n", hide_in_file(text.trim_end()));
        self.n_bytes += stamped.len() as u64;
        if self.n_bytes >= LOG_BYTES_MAX {
            stamped += &format!("{seconds:>12.6} [squall: the log is full, and ends here]\n");
        }
        // The recorder already reports a full disk, so ignore write errors here.
        let _ = self.file.write_all(stamped.as_bytes()).await;
        let _ = self.file.flush().await;
    }
}

/// Reads the last lines of a log file, without their timestamps.
pub(super) fn read_tail(log: &Path) -> LogTail {
    let text = crate::codec::read_file(log).unwrap_or_default();
    let mut tail = LogTail::new();
    for line in text.lines().rev().take(TAIL_LINES) {
        tail.push_front(hide(line.trim_start().split_once(' ').unwrap_or_default().1));
    }
    tail
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_rules_see_long_lines_whole() {
        let dir = tempfile::tempdir().unwrap();
        let long = "x".repeat(3 * LINE_BYTES_MAX as usize);
        let output = format!("{long}\n\x1ea\x1eFOR\x1e\n\x1eb\x1eother\n\x1ea\x1eBIDDEN\nlast");
        let files = (dir.path().join("log"), ProgramFiles::in_node_dir(dir.path()));
        let seen = Mutex::new(Vec::new());
        pump_log(output.as_bytes(), files, Arc::default(), RunClock::start(), |program, line| {
            seen.lock().unwrap().push(format!("{program}:{}", String::from_utf8_lossy(line)));
        })
        .await;
        assert!(*seen.lock().unwrap() == [&format!(":{long}"), "b:other", "a:FORBIDDEN", ":last"]);
    }

    #[tokio::test]
    async fn a_full_log_stops_growing_even_after_a_restart() {
        let saved = tempfile::NamedTempFile::new().unwrap();
        saved.as_file().set_len(LOG_BYTES_MAX - 1).unwrap();
        let mut sizes = Vec::new();
        for _ in 0..2 {
            let mut log = NodeLogFile::open(saved.path().to_owned()).await.unwrap();
            for _ in 0..2 {
                log.append_line(0, "a line").await;
                sizes.push(saved.as_file().metadata().unwrap().len());
            }
        }
        assert!(sizes[0] > LOG_BYTES_MAX && sizes == [sizes[0]; 4], "{sizes:?}");
    }
}
