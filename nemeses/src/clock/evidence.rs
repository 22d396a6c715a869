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
pub enum ClockReadingVerdict {
    /// The reading does not match the skew that was injected.
    Unlike,
    /// The reading matches the injected skew, but a correct clock could have shown it too. The skew
    /// is zero, or too small to measure.
    PerhapsRight,
    /// The clock is certainly off, by an amount that matches the injected skew.
    Wrong,
}

/// The process whose clock was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClockReadingSource {
    /// The node itself reported its time.
    Node,
    /// The time was read by a separate process that has the same clock skew as the node. This does
    /// not prove that the node itself sees the skew.
    Proxy,
}

/// The evidence that a clock fault took effect or was healed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockEvidence {
    /// Whether the node's clock showed the expected skew. When a fault is being injected, the clock
    /// must also be measurably off.
    pub ok: bool,
    /// Name of the node whose clock was checked.
    pub node: String,
    /// Which process read the clock: the node itself, or a separate process with the same skew.
    pub by: ClockReadingSource,
    /// How far the node's clock was from the real time when it was last read, in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub off_us: Option<i64>,
    /// Number of times that the node's clock was read.
    pub looks: u32,
    /// Time from the first reading to the conclusion, in microseconds.
    pub duration_us: u64,
    /// Why the verification failed, or why the node's own reading was insufficient.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
