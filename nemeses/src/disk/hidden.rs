//! The names of the probe's file, which the node must not see.

use std::ffi::OsStr;
use std::time::Duration;

use super::answers::BELIEVED;
use super::probe::FILE;

/// Whether this is the probe's file, under any of the names that the probe gives it.
pub(super) fn is_probe(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(FILE.as_bytes())
}

/// How long the kernel may cache a name. It must ask about hidden names each time, because the answer
/// depends on who asks.
pub(super) fn cache_time(name: &OsStr) -> Duration {
    if is_probe(name) { Duration::ZERO } else { BELIEVED }
}
