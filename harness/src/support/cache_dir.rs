//! Locates the directory of Squall's caches.

use std::path::PathBuf;

/// Environment variable that sets the cache's directory.
pub(crate) const DIR_VARIABLE: &str = "SQUALL_CACHE";

/// Returns an environment variable, unless it is empty.
pub(crate) fn variable(name: &str) -> Option<std::ffi::OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Returns the directory of all of Squall's caches.
pub(crate) fn cache_root() -> PathBuf {
    let chosen = variable(DIR_VARIABLE).map(PathBuf::from).or_else(default_cache_root);
    chosen.unwrap_or_else(|| std::env::temp_dir().join("squall"))
}

/// Returns the cache directory in the user's home, which is used unless `SQUALL_CACHE` is set.
pub(crate) fn default_cache_root() -> Option<PathBuf> {
    let home = || Some(PathBuf::from(variable("HOME")?).join(".cache"));
    Some(variable("XDG_CACHE_HOME").map(PathBuf::from).or_else(home)?.join("squall"))
}
