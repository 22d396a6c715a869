//! Recognises the disk probe's files, which are hidden from the node.

use std::ffi::OsStr;
use std::time::Duration;

use super::probe::FILE;
use super::replies::CACHE_TTL;

/// Returns whether `name` is the file that Squall writes to verify disk faults, or one of its
/// temporary names.
pub(super) fn is_probe_file(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(FILE.as_bytes())
}

/// Returns how long the kernel may cache the result of looking up `name`. Lookups of the disk
/// probe's files are never cached, because the probe must see these files and the node must not.
pub(super) fn lookup_cache_ttl(name: &OsStr) -> Duration {
    if is_probe_file(name) { Duration::ZERO } else { CACHE_TTL }
}
