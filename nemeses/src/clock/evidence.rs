//! Readings of a node's wall clock, used as evidence that a clock fault took effect or was healed.
//!
//! Each reading is bracketed by two readings of the true clock and has a resolution. Otherwise a
//! slow response would look like a clock that is behind, and a reading in whole seconds like a
//! correct one.

use serde::{Deserialize, Serialize};

/// One reading of a node's clock. Timestamps are in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReading {
    /// The time that the node's clock showed.
    pub shown_ns: i64,
    /// The true time just before the reading.
    pub not_before_ns: i64,
    /// The true time just after the reading.
    pub not_after_ns: i64,
    /// The reading's resolution: `shown_ns` is rounded down to a multiple of it.
    pub grain_ns: i64,
}

impl ClockReading {
    /// Returns the clock's estimated offset in microseconds. The uncertainty is half of the
    /// reading's duration plus half of its resolution.
    #[must_use]
    pub fn offset_us(&self) -> i64 {
        let true_ns = self.not_before_ns + (self.not_after_ns - self.not_before_ns) / 2;
        (self.shown_ns + self.grain_ns / 2 - true_ns) / 1_000
    }
}

/// The conclusion drawn from comparing a clock reading with the expected skew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadingVerdict {
    /// The reading contradicts the expected skew.
    Unlike,
    /// The reading fits both the expected skew and a correct clock: the skew is zero, or smaller
    /// than the reading's uncertainty.
    PerhapsRight,
    /// The reading fits the expected skew and rules out a correct clock.
    Wrong,
}

/// The process whose clock was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClockReadingSource {
    /// The node itself reported its time.
    Node,
    /// A helper process that uses the same clock page; the node's own reads are not observed.
    Proxy,
}

/// The evidence that a clock fault took effect or was healed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockEvidence {
    /// Whether the clock matched the expected skew and, after an injection, was provably off.
    pub ok: bool,
    /// Name of the node whose clock was checked.
    pub node: String,
    /// Whether the node itself or a helper process was read.
    pub by: ClockReadingSource,
    /// The clock's offset at the last reading, in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub off_us: Option<i64>,
    /// Number of readings taken.
    pub looks: u32,
    /// Time from the first reading to the conclusion, in microseconds.
    pub duration_us: u64,
    /// Why the verification failed, or why the node's own reading was insufficient.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
