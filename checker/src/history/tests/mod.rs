//! Tests the history reader on valid, truncated and malformed files, and against the writer.

mod binary;
mod broken;
mod chunking;
mod good;
mod round_trip;
