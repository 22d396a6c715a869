//! Identifies this build of Squall.

/// The build ID: the package version, followed by the git commit in release builds.
pub(crate) const ID: &str = env!("SQUALL_BUILD");
