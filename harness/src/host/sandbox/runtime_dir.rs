//! Locates the files through which the processes of a run find Squall and each other.
//!
//! In the sandbox, they are in its private `/run`. Without it, they are in the run directory. Squall
//! starts its helpers through a link there, which also tells them that they have no sandbox.

use std::path::{Path, PathBuf};
use std::sync::{LazyLock, OnceLock};

const SANDBOX_DIR: &str = "/run/squall";

/// The directory's name in a run directory.
pub(super) const UNCONFINED_NAME: &str = ".unconfined";

static OF_CONTROLLER: OnceLock<PathBuf> = OnceLock::new();

static OF_HELPER: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    let program = PathBuf::from(std::env::args_os().next()?);
    program.parent().filter(|dir| dir.ends_with(UNCONFINED_NAME)).map(Path::to_owned)
});

/// Makes this process the controller of a run without the sandbox.
pub(super) fn set_unconfined(run_dir: &Path) {
    OF_CONTROLLER.get_or_init(|| run_dir.join(UNCONFINED_NAME));
}

fn unconfined_dir() -> Option<&'static Path> {
    OF_CONTROLLER.get().or(OF_HELPER.as_ref()).map(PathBuf::as_path)
}

/// Returns the run directory, if this process belongs to a run without the sandbox.
pub(super) fn unconfined_run_dir() -> Option<&'static Path> {
    unconfined_dir()?.parent()
}

pub(crate) fn is_in_unconfined_run() -> bool {
    unconfined_dir().is_some()
}

pub(crate) fn path(name: &str) -> PathBuf {
    unconfined_dir().unwrap_or(SANDBOX_DIR.as_ref()).join(name)
}

/// Returns the path of the run's `squall` binary, which a rebuild does not change.
pub(crate) fn squall() -> PathBuf {
    path("squall")
}

/// Returns a second name of that binary, by which clock faults recognize a wrapper.
pub(super) fn launcher() -> PathBuf {
    path("squall-start")
}
