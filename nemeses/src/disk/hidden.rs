//! Recognises the disk probe's files, which are hidden from the node.

use std::ffi::OsStr;
use std::time::Duration;

use super::probe::FILE;
use super::replies::CACHE_TTL;

/// Returns whether `name` is the probe file or one of its temporary names.
pub(super) fn is_probe_file(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(FILE.as_bytes())
}

/// Returns how long the kernel may cache a lookup. Hidden names are never cached, because the
/// result depends on the caller.
pub(super) fn entry_ttl(name: &OsStr) -> Duration {
    if is_probe_file(name) { Duration::ZERO } else { CACHE_TTL }
}
