//! Copies a node's output to its log file, and keeps the last lines for findings about its exit.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::run::record::RunClock;

/// Number of log lines included in a finding.
const TAIL_LINES: usize = 10;
/// Maximum length of a line of node output. Longer lines are split, to bound memory use.
const LINE_BYTES_MAX: u64 = 64 * 1024;

/// The last lines of a log, the oldest first.
pub(super) type LogTail = VecDeque<String>;

/// Copies a node's output to its log and passes each line to `on_line`. Lines are stamped with the
/// run's clock, because a skewed node's own timestamps cannot be correlated.
pub(super) async fn pump_log(
    output: impl AsyncRead + Unpin,
    log: PathBuf,
    tail: Arc<Mutex<LogTail>>,
    clock: RunClock,
    on_line: impl Fn(&[u8]),
) {
    let Ok(mut file) = tokio::fs::OpenOptions::new().create(true).append(true).open(&log).await
    else {
        return;
    };
    let mut output = BufReader::new(output);
    let mut line = Vec::new();
    loop {
        line.clear();
        match (&mut output).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await {
            Ok(0) | Err(_) => return,
            Ok(_) => {}
        }
        on_line(line.trim_ascii_end());
        let text = String::from_utf8_lossy(&line);
        let stamped = format!("{:>12.6} {}\n", clock.now_ns() as f64 / 1e9, text.trim_end());
        {
            let mut tail = tail.lock().expect("no holder of this lock panics");
            if tail.len() == TAIL_LINES {
                tail.pop_front();
            }
            tail.push_back(text.trim_end().to_owned());
        }
        // The recorder already reports a full disk, so ignore write errors here.
        let _ = file.write_all(stamped.as_bytes()).await;
        let _ = file.flush().await;
    }
}
