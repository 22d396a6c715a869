//! Tests the proposals.
