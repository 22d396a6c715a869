//! Shows the progress of a run: a bar on a terminal, and otherwise a line every few seconds. It
//! always writes to stderr, because stdout is reserved for the result.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::support::console::formatting::{format_count, plural};

/// Interval between progress lines when stderr is not a terminal: short enough that a CI log looks
/// alive, long enough that a 15 s run prints fewer than five lines.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Progress indicator of a run. Output is rate-limited, so [`RunProgress::tick`] can be called
/// often.
#[derive(Debug)]
pub(crate) struct RunProgress {
    total: Duration,
    output: ProgressOutput,
}

#[derive(Debug)]
enum ProgressOutput {
    Bar(ProgressBar),
    Lines { next_at: Duration },
}

/// A snapshot of a run's progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProgressTick<'a> {
    /// Time since the start of the run.
    pub elapsed: Duration,
    /// Number of completed operations.
    pub operations: u64,
    /// Number of currently active faults.
    pub faults: u64,
    /// The run's current phase: `warm-up`, `storm` (fault injection), `recovery`, `final` (final
    /// reads) or `judging` (checking the history).
    pub phase: &'a str,
}

impl RunProgress {
    /// Starts showing progress for a run that is expected to take `total`.
    pub(crate) fn start(total: Duration) -> RunProgress {
        let output = if std::io::stderr().is_terminal() {
            ProgressOutput::Bar(new_bar(total))
        } else {
            ProgressOutput::Lines { next_at: LINE_INTERVAL }
        };
        RunProgress { total, output }
    }

    /// Updates the bar, or prints a progress line if one is due.
    pub(crate) fn tick(&mut self, tick: ProgressTick<'_>) {
        match &mut self.output {
            ProgressOutput::Bar(bar) => {
                bar.set_position(saturating_millis(tick.elapsed));
                bar.set_message(tick.to_string());
            }
            ProgressOutput::Lines { next_at } => {
                if tick.elapsed >= *next_at {
                    *next_at = next_print_time(tick.elapsed);
                    // A closed stderr must not abort the run.
                    let _ =
                        writeln!(std::io::stderr().lock(), "{}", progress_line(self.total, tick));
                }
            }
        }
    }
}

/// Clears the bar before any later output, even if the owning task was cancelled.
impl Drop for RunProgress {
    fn drop(&mut self) {
        if let ProgressOutput::Bar(bar) = &self.output {
            bar.finish_and_clear();
        }
    }
}

impl std::fmt::Display for ProgressTick<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.phase == "storm" { "faults" } else { self.phase })?;
        if self.operations > 0 {
            write!(f, ": {}", plural(self.operations, "operation"))?;
        }
        if self.faults > 0 {
            write!(f, ", {} active", plural(self.faults, "fault"))
        } else {
            Ok(())
        }
    }
}

fn progress_line(total: Duration, tick: ProgressTick<'_>) -> String {
    let (elapsed_s, total_s) = (tick.elapsed.as_secs(), total.as_secs_f64().round() as u64);
    if elapsed_s > total_s {
        // Healing and final reads may take longer than planned.
        return format!("{elapsed_s:>3} s       {tick}");
    }
    format!("{elapsed_s:>3} of {} s  {tick}", format_count(total_s))
}

/// Returns when the next progress line is due: at the next multiple of `LINE_INTERVAL`, so that
/// irregular updates do not make the lines drift.
fn next_print_time(elapsed: Duration) -> Duration {
    let passed = elapsed.as_secs() / LINE_INTERVAL.as_secs();
    LINE_INTERVAL * u32::try_from(passed + 1).unwrap_or(u32::MAX)
}

fn new_bar(total: Duration) -> ProgressBar {
    let style = ProgressStyle::with_template("{elapsed:>4} [{bar:30}] {msg}")
        .expect("the template is valid, as a test verifies");
    ProgressBar::with_draw_target(
        Some(saturating_millis(total).max(1)),
        ProgressDrawTarget::stderr_with_hz(10),
    )
    .with_style(style.progress_chars("=> "))
}

fn saturating_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: ProgressTick<'_> = ProgressTick {
        elapsed: Duration::from_millis(7_300),
        operations: 12_345,
        faults: 1,
        phase: "storm",
    };

    #[test]
    fn a_progress_line_shows_elapsed_time_and_active_faults() {
        assert_eq!(
            progress_line(Duration::from_secs(15), TICK),
            "  7 of 15 s  faults: 12 345 operations, 1 fault active"
        );
        let calm = ProgressTick { faults: 0, operations: 1, ..TICK };
        assert_eq!(
            progress_line(Duration::from_secs(15), calm),
            "  7 of 15 s  faults: 1 operation"
        );
    }

    #[test]
    fn progress_lines_do_not_drift() {
        assert_eq!(next_print_time(Duration::from_millis(10_010)), Duration::from_secs(20));
        assert_eq!(next_print_time(Duration::from_millis(23_000)), Duration::from_secs(30));
    }

    #[test]
    fn the_bar_can_be_drawn() {
        let bar = new_bar(Duration::from_secs(15));
        bar.set_draw_target(ProgressDrawTarget::hidden());
        let mut progress =
            RunProgress { total: Duration::from_secs(15), output: ProgressOutput::Bar(bar) };
        progress.tick(TICK);
        drop(progress);
    }
}
