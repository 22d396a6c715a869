//! Tests of settings in cluster files.
