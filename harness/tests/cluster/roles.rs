//! Tests of roles in cluster files.
