//! Tests the history reader on valid, truncated and malformed files, and against the writer.

mod malformed;
mod round_trip;
mod valid;
