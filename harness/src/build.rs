//! Identifies this build of Squall.

/// The package version, plus the commit in release builds.
pub(crate) const ID: &str = env!("SQUALL_BUILD");
