//! Copies a node's output to its log file, and keeps the last lines for findings about its exit.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;

use litemap::LiteMap;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::oneshot;

use crate::host::sandbox::programs::{CONTINUATION, ProgramFiles, split_tagged_line};
use crate::run::record::RunClock;
use crate::support::secrets::{hide, hide_in_file};

/// Number of log lines included in a finding.
const TAIL_LINES: usize = 10;
/// Longer lines are split in the log.
const LINE_BYTES_MAX: usize = 64 << 10;

/// Longer lines are split for the log rules too, to bound memory use.
const MATCHED_LINE_BYTES_MAX: usize = 16 << 20;

/// Later lines are still searched for crashes and forbidden messages, but not saved.
const LOG_BYTES_MAX: u64 = 256 << 20;

/// No pipe holds more by default, so one read empties it.
const READ_BYTES_MAX: usize = 1 << 20;

/// How many batches may wait for the disk before the node has to.
const UNWRITTEN_BATCHES_MAX: usize = 256;

/// How long a silent node's reader goes without an empty batch.
const IDLE_TIME: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// The last lines of a log, the oldest first.
pub(super) type LogTail = VecDeque<String>;

/// A whole line of a node's output, without its line break.
pub(super) struct OutputLine<'a> {
    /// Empty if the node has only one program.
    pub(super) program: &'a str,
    pub(super) text: Cow<'a, [u8]>,
}

/// Gets the lines that were printed up to a time on the run's clock. There may be none.
type LineReader = Box<dyn FnMut(u64, &[OutputLine<'_>]) + Send>;

/// Copies a node's output to its log, a batch of lines at a time. Lines are stamped with the run's
/// clock, because a skewed node's own timestamps cannot be correlated. The lines of a named program
/// also go to that program's own log.
pub(super) struct LogPump {
    pub(super) log: PathBuf,
    pub(super) programs: ProgramFiles,
    pub(super) tail: Arc<Mutex<LogTail>>,
    pub(super) clock: RunClock,
    pub(super) on_lines: LineReader,
}

/// The stamped lines of one read.
#[derive(Default)]
struct LogBatch {
    of_node: String,
    by_program: LiteMap<String, String>,
}

impl LogPump {
    /// Starts the copying. The receiver resolves once all of `output` has been scanned and written.
    pub(super) fn start(
        mut self,
        output: impl Read + AsFd + Send + 'static,
    ) -> io::Result<oneshot::Receiver<()>> {
        // Reading does not wait for the disk, so that a line gets the time at which it was printed.
        let (sender, receiver) = mpsc::sync_channel(UNWRITTEN_BATCHES_MAX);
        let (done, is_done) = oneshot::channel();
        let log = self.log.clone();
        let programs = self.programs.clone();
        thread::Builder::new().name("log-writer".into()).spawn(move || {
            write_batches(&receiver, &log, &programs);
            let _ = done.send(());
        })?;
        thread::Builder::new()
            .name("log-reader".into())
            .spawn(move || self.read(output, &sender))?;
        Ok(is_done)
    }

    fn read(&mut self, mut output: impl Read + AsFd, batches: &mpsc::SyncSender<LogBatch>) {
        let mut buffer = vec![0; READ_BYTES_MAX];
        let mut n_kept = 0;
        let mut unfinished = LiteMap::new();
        loop {
            let ready = poll(&mut [PollFd::new(&output, PollFlags::IN)], Some(&IDLE_TIME));
            let time_ns = self.clock.now_ns();
            let mut n_bytes = n_kept;
            let mut has_ended = false;
            if ready.is_ok_and(|n_ready| n_ready > 0) {
                match output.read(&mut buffer[n_kept..]) {
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                    Ok(0) | Err(_) => has_ended = true,
                    Ok(n_read) => n_bytes += n_read,
                }
            }
            let pieces = split_lines(&buffer[..n_bytes], has_ended);
            let n_used: usize = pieces.iter().map(|it| it.text.len()).sum();
            let pieces = Vec::from_iter(pieces.into_iter().map(LinePiece::without_tag));
            self.add_to_tail(&pieces);
            (self.on_lines)(time_ns, &join_pieces(&pieces, &mut unfinished));
            if !pieces.is_empty() {
                // The writer ends only after this thread.
                let _ = batches.send(stamp(time_ns, &pieces));
            }
            if has_ended {
                let rests = unfinished.iter().map(|(program, text)| OutputLine {
                    program,
                    text: text.trim_ascii_end().into(),
                });
                return (self.on_lines)(time_ns, &Vec::from_iter(rests));
            }
            buffer.copy_within(n_used..n_bytes, 0);
            n_kept = n_bytes - n_used;
        }
    }

    fn add_to_tail(&self, pieces: &[LinePiece<'_>]) {
        let mut tail = self.tail.lock().expect("no holder of this lock panics");
        for piece in &pieces[pieces.len().saturating_sub(TAIL_LINES)..] {
            if tail.len() == TAIL_LINES {
                tail.pop_front();
            }
            let separator = if piece.program.is_empty() { "" } else { ": " };
            let line =
                format!("{}{separator}{}", piece.program, String::from_utf8_lossy(piece.text));
            tail.push_back(hide(line.trim_end()));
        }
    }
}

/// A line with its line break, or a part of a long line.
struct LinePiece<'a> {
    program: &'a str,
    text: &'a [u8],
}

impl LinePiece<'_> {
    fn without_tag(self) -> Self {
        match split_tagged_line(self.text) {
            Some((program, text)) => {
                LinePiece { program, text: text.strip_suffix(CONTINUATION).unwrap_or(text) }
            }
            None => self,
        }
    }
}

/// Leaves out a short last line that has no line break yet, unless the output `has_ended`.
fn split_lines(mut bytes: &[u8], has_ended: bool) -> Vec<LinePiece<'_>> {
    let mut pieces = Vec::new();
    while !bytes.is_empty() {
        let length_max = bytes.len().min(LINE_BYTES_MAX);
        let length = match memchr::memchr(b'\n', &bytes[..length_max]) {
            Some(index) => index + 1,
            None if has_ended || length_max == LINE_BYTES_MAX => length_max,
            None => break,
        };
        let (text, rest) = bytes.split_at(length);
        pieces.push(LinePiece { program: "", text });
        bytes = rest;
    }
    pieces
}

/// Returns the lines that `pieces` complete. `unfinished` has the start of each program's next
/// line.
fn join_pieces<'a>(
    pieces: &[LinePiece<'a>],
    unfinished: &mut LiteMap<String, Vec<u8>>,
) -> Vec<OutputLine<'a>> {
    let mut lines = Vec::with_capacity(pieces.len());
    for &LinePiece { program, text } in pieces {
        let is_last = matches!(text, [.., b'\n']);
        if is_last && unfinished.is_empty() {
            lines.push(OutputLine { program, text: Cow::Borrowed(text.trim_ascii_end()) });
            continue;
        }
        let mut whole = unfinished.remove(program).unwrap_or_default();
        whole.extend_from_slice(text);
        if is_last || whole.len() >= MATCHED_LINE_BYTES_MAX {
            whole.truncate(whole.trim_ascii_end().len());
            lines.push(OutputLine { program, text: Cow::Owned(whole) });
        } else {
            unfinished.insert(program.to_owned(), whole);
        }
    }
    lines
}

fn stamp(time_ns: u64, pieces: &[LinePiece<'_>]) -> LogBatch {
    let stamp = format!("{:>12.6} ", time_ns as f64 / 1e9);
    let mut batch = LogBatch::default();
    for LinePiece { program, text } in pieces {
        let text = hide_in_file(to_text(text).trim_ascii_end());
        batch.of_node.push_str(&stamp);
        if !program.is_empty() {
            batch.of_node.push_str(program);
            batch.of_node.push_str(if text.is_empty() { ":" } else { ": " });
            let own = batch.by_program.entry((*program).to_owned()).or_default();
            own.extend([&stamp, &text, "\n"]);
        }
        batch.of_node.push_str(&text);
        batch.of_node.push('\n');
    }
    batch
}

/// Like [`String::from_utf8_lossy`], which is several times slower for valid text.
pub(super) fn to_text(bytes: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => String::from_utf8_lossy(bytes),
    }
}

fn write_batches(batches: &mpsc::Receiver<LogBatch>, log: &Path, programs: &ProgramFiles) {
    let mut file = NodeLogFile::open(log);
    let mut program_logs: LiteMap<String, NodeLogFile> = LiteMap::new();
    for batch in batches {
        for (program, lines) in batch.by_program {
            let path = programs.log(&program);
            program_logs.entry(program).or_insert_with(|| NodeLogFile::open(&path)).append(&lines);
        }
        file.append(&batch.of_node);
    }
}

/// The log of a node or of one of its programs, across all restarts.
struct NodeLogFile {
    /// The recorder already reports a full disk, so errors are ignored here.
    file: Option<File>,
    n_bytes: u64,
}

impl NodeLogFile {
    fn open(path: &Path) -> NodeLogFile {
        let file = File::options().create(true).append(true).open(path).ok();
        let n_bytes = file.as_ref().and_then(|it| it.metadata().ok()).map_or(0, |it| it.len());
        NodeLogFile { file, n_bytes }
    }

    fn append(&mut self, lines: &str) {
        let Some(file) = &mut self.file else { return };
        if self.n_bytes >= LOG_BYTES_MAX {
            return;
        }
        self.n_bytes += lines.len() as u64;
        let _ = file.write_all(lines.as_bytes());
        if self.n_bytes >= LOG_BYTES_MAX {
            let stamp = lines.split_whitespace().next().unwrap_or_default();
            let _ = writeln!(file, "{stamp:>12} [squall: the log is full, and ends here]");
        }
    }
}

/// Reads the last lines of a log file, without their timestamps.
pub(super) fn read_tail(log: &Path) -> LogTail {
    let text = crate::support::codec::read_file(log).unwrap_or_default();
    let mut tail = LogTail::new();
    for line in text.lines().rev().take(TAIL_LINES) {
        tail.push_front(hide(line.trim_start().split_once(' ').unwrap_or_default().1));
    }
    tail
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lines that the reader has seen, and the log.
    async fn pump(output: String) -> (Vec<String>, String) {
        let dir = tempfile::tempdir().expect("a directory");
        let seen = Arc::new(Mutex::new(Vec::new()));
        let of_reader = Arc::clone(&seen);
        let pump = LogPump {
            log: dir.path().join("log"),
            programs: ProgramFiles::in_node_dir(dir.path()),
            tail: Arc::default(),
            clock: RunClock::start(),
            on_lines: Box::new(move |_, lines| {
                let lines = lines.iter().map(|it| format!("{}:{}", it.program, to_text(&it.text)));
                of_reader.lock().expect("a lock").extend(lines);
            }),
        };
        let (reader, mut writer) = io::pipe().expect("a pipe");
        let done = pump.start(reader).expect("two threads");
        writer.write_all(output.as_bytes()).expect("a reader");
        drop(writer);
        done.await.expect("the end of the log");
        let seen = seen.lock().expect("a lock").clone();
        (seen, std::fs::read_to_string(dir.path().join("log")).expect("a log"))
    }

    #[tokio::test]
    async fn the_rules_see_long_lines_whole() {
        let long = "x".repeat(3 * LINE_BYTES_MAX);
        let output = format!("{long}\n\x1ea\x1eFOR\x1e\n\x1eb\x1eother\n\x1ea\x1eBIDDEN\nlast");
        assert!(pump(output).await.0 == [&format!(":{long}"), "b:other", "a:FORBIDDEN", ":last"]);
    }

    #[tokio::test]
    async fn a_burst_is_scanned_and_written_line_by_line_before_the_end() {
        let lines = Vec::from_iter((0..50_000).map(|number| format!("tick {number}")));
        let (seen, log) = pump(lines.join("\n")).await;
        assert!(seen.iter().map(|it| &it[1..]).eq(&lines));
        assert!(log.lines().map(|it| it.trim_start().split_once(' ').unwrap().1).eq(&lines));
    }

    #[test]
    fn a_full_log_stops_growing_even_after_a_restart() {
        let saved = tempfile::NamedTempFile::new().unwrap();
        saved.as_file().set_len(LOG_BYTES_MAX - 1).unwrap();
        let mut sizes = Vec::new();
        for _ in 0..2 {
            let mut log = NodeLogFile::open(saved.path());
            for _ in 0..2 {
                log.append("0.1 a line\n");
                sizes.push(saved.as_file().metadata().unwrap().len());
            }
        }
        assert!(sizes[0] > LOG_BYTES_MAX && sizes == [sizes[0]; 4], "{sizes:?}");
    }
}
