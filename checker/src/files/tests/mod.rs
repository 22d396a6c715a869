//! Tests that need the readers together with the import or the rules.

mod binary;
mod chunking;
mod odd_events;
