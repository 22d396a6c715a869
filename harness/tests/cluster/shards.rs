//! Tests of shards in cluster files.
