//! Writes all output meant for the user: results go to stdout, and everything else to stderr.
//!
//! A reader may close the pipe early (`squall list faults | head -1`). Any other failure to write the
//! results is kept, and ends the command with an error.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};

use anstyle::{AnsiColor, Style};

use crate::support::console::formatting::{escape_text, wrap_text};
use crate::support::exit::{self, UsageError};
use crate::support::server_url::connection_strings::hide_typed_passwords;

/// The style of `error:`. It matches clap's, so that all errors look alike.
const ERROR: Style = AnsiColor::Red.on_default().bold();
const HINT: Style = AnsiColor::Cyan.on_default();

static WRITE_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Keeps the first error of a write to stdout, unless the reader has only closed the pipe.
pub(crate) fn keep_error(written: io::Result<()>) {
    if let Err(error) = written
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        WRITE_ERROR.get_or_init(|| error);
    }
}

/// Returns the exit code for a command that has ended with `code`, and says if its output was lost.
pub(crate) fn final_exit_code(code: u8) -> u8 {
    let Some(error) = WRITE_ERROR.get() else { return code };
    print_error(&anyhow::anyhow!("cannot write to standard output: {error}"));
    match code {
        exit::USAGE | exit::INTERRUPTED => code,
        _ => exit::HARNESS_ERROR,
    }
}

/// Writes `text` to stdout, dropping ANSI styles for `NO_COLOR`, a pipe or a dumb terminal.
pub(crate) fn print(text: &str) {
    if cfg!(test) {
        #[expect(clippy::print_stdout, reason = "the test harness captures only this macro")]
        return print!("{text}");
    }
    let mut out = anstream::stdout().lock();
    keep_error(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
}

/// Prints a value that came from a node, followed by a newline. Control characters are escaped on a
/// terminal; a pipe gets the value unchanged.
pub(crate) fn print_untrusted(text: &str) {
    let mut out = std::io::stdout().lock();
    let line =
        if out.is_terminal() { format!("{}\n", escape_text(text)) } else { format!("{text}\n") };
    keep_error(out.write_all(line.as_bytes()).and_then(|()| out.flush()));
}

/// Writes an informational message to stderr: wrapped on a terminal, and otherwise on one line so
/// that it can be searched for.
pub(crate) fn print_note(text: &str) {
    let text = escape_text(text);
    let lines = match std::io::stderr().is_terminal() {
        true => wrap_text(&text, "", "  "),
        false => format!("{text}\n"),
    };
    let _ = anstream::stderr().lock().write_all(lines.as_bytes());
}

/// Prints one line of a note that the user may copy.
pub(crate) fn print_unwrapped_note(line: &str) {
    let _ = anstream::stderr().lock().write_all((escape_text(line) + "\n").as_bytes());
}

/// Prints a note unless this process has printed it before. A job plans many runs from one file.
pub(crate) fn print_note_once(text: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if PRINTED.lock().is_ok_and(|mut printed| printed.insert(text.to_owned())) {
        print_note(text);
    }
}

/// Whether a run prints its full report instead of its summary.
static IS_VERBOSE: AtomicBool = AtomicBool::new(false);

pub(crate) fn set_verbose(is_verbose: bool) {
    IS_VERBOSE.store(is_verbose, Ordering::Relaxed);
}

pub(crate) fn is_verbose() -> bool {
    IS_VERBOSE.load(Ordering::Relaxed)
}

/// Writes an error to stderr with its causes on one line, and the hint of a [`UsageError`] below.
pub(crate) fn print_error(error: &anyhow::Error) {
    let _ = anstream::stderr().lock().write_all(error_text(error).as_bytes());
}

/// Prints clap's error, or its help. An error may repeat an argument that has a password.
pub(crate) fn print_clap_error(error: &clap::Error) -> std::io::Result<()> {
    let text = error.to_string();
    match hide_typed_passwords(text.clone()) {
        hidden if hidden == text || !error.use_stderr() => error.print(),
        hidden => anstream::stderr().lock().write_all(hidden.as_bytes()),
    }
}

fn error_text(error: &anyhow::Error) -> String {
    let message = hide_typed_passwords(format!("{error:#}"));
    let mut text = format!("{ERROR}error:{ERROR:#} {}\n", escape_text(&message));
    if let Some(usage) = error.downcast_ref::<UsageError>()
        && !usage.hint().is_empty()
    {
        let hint =
            wrap_text(&escape_text(&hide_typed_passwords(usage.hint().into())), "hint: ", "  ");
        text.push_str(&hint.replacen("hint:", &format!("{HINT}hint:{HINT:#}"), 1));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context;

    #[test]
    fn an_error_is_one_line_with_its_causes_and_a_hint() {
        let plain =
            |error: &anyhow::Error| anstream::adapter::strip_str(&error_text(error)).to_string();
        let usage = crate::support::exit::usage(
            "unknown fault `par\u{1b}tition`",
            "see `squall list faults`",
        );
        assert_eq!(
            plain(&usage),
            "error: unknown fault `par\\u{1b}tition`\nhint: see `squall list faults`\n"
        );
        let other = Err::<(), _>(std::io::Error::other("disk on fire"))
            .context("cannot write the history")
            .unwrap_err();
        assert_eq!(plain(&other), "error: cannot write the history: disk on fire\n");
    }
}
