//! Passes the steps of `--scenario -` from standard input to the run, and their answers back.
//!
//! A run in a sandbox is another process. Its steps and answers share the pipes of the lifeline.

use std::io::{BufRead, Read};
use std::sync::LazyLock;

use serde_json::{Value, json};
use squall_checker::history::steps::{ExpectationStatus, StepRecord};
use tokio::sync::{Mutex, mpsc};

use super::StepReport;
use crate::host::sandbox::enter;
use crate::plan::scenario::{LINES_MAX, STEP_BYTES_MAX, without_comment};
use crate::support::console::formatting::truncate_chars;
use crate::support::console::json_output;

/// A longer line, even of a comment, ends the input.
const LINE_BYTES_MAX: u64 = 1 << 20;

/// The lines that the run has yet to take. `None` is the end of the input.
struct LineQueue {
    sender: mpsc::UnboundedSender<Option<String>>,
    receiver: Mutex<mpsc::UnboundedReceiver<Option<String>>>,
}

static LINES: LazyLock<LineQueue> = LazyLock::new(|| {
    let (sender, receiver) = mpsc::unbounded_channel();
    LineQueue { sender, receiver: Mutex::new(receiver) }
});

/// Gives a line, or the end of the input, to the run in this process.
pub(crate) fn submit(line: Option<String>) {
    let _ = LINES.sender.send(line);
}

pub(super) async fn next_line() -> Option<String> {
    LINES.receiver.lock().await.recv().await.flatten()
}

/// Starts a thread that gives each line of standard input to `pass_on`, and then `None`.
///
/// # Errors
/// If the thread cannot be started.
pub(crate) fn read_input(
    mut pass_on: impl FnMut(Option<String>) + Send + 'static,
) -> std::io::Result<()> {
    let read = move || {
        // The run's own threads wait for the signals.
        let _ = nix::sys::signal::SigSet::all().thread_block();
        let mut input = std::io::stdin().lock();
        for _ in 0..=LINES_MAX {
            let mut bytes = Vec::new();
            let n_bytes = input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes);
            if n_bytes.is_err() || bytes.is_empty() || bytes.len() as u64 == LINE_BYTES_MAX {
                break;
            }
            let line = String::from_utf8_lossy(&bytes);
            let step = without_comment(line.trim_start_matches('\u{feff}'));
            pass_on(Some(truncate_chars(step, 2 * STEP_BYTES_MAX)));
        }
        pass_on(None);
    };
    std::thread::Builder::new().name("steps".into()).spawn(read).map(drop)
}

/// Prints what a step has done, as one line of JSON.
pub(super) fn answer(report: &StepReport) {
    let mut answer = describe(&report.record);
    if !report.ended_requests.is_empty() {
        let requests = Vec::from_iter(report.ended_requests.iter().map(describe));
        if let [only] = &requests[..] {
            answer = only.clone();
            answer["line"] = report.record.line.into();
        }
        answer["ok"] = requests.iter().all(|it| it["ok"] == true).into();
        answer["requests"] = requests.into();
    }
    let line = answer.to_string();
    if json_output::is_reserved() {
        json_output::print_line(&line);
    } else {
        enter::report_answer(&line);
    }
}

fn describe(step: &StepRecord) -> Value {
    let is_met =
        step.response.iter().all(|it| it.compare(&step.expected) == ExpectationStatus::Met);
    let mut answer =
        json!({ "line": step.line, "ok": step.error.is_none() && is_met, "nodes": step.nodes });
    if let [node] = &step.nodes[..] {
        answer["node"] = node.as_str().into();
    }
    if let Some(response) = &step.response {
        answer["result"] = response.result.to_string().into();
        answer["value"] = response.value.clone();
        if let Some(message) = &response.message {
            answer["message"] = message.as_str().into();
        }
    }
    if let Some(error) = &step.error {
        answer["error"] = error.as_str().into();
    }
    answer
}
