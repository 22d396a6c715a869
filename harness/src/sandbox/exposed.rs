//! Decides which parts of the host's `/tmp`, `/run` and `/dev/shm` are visible to nodes, for which
//! these directories are otherwise empty.
//!
//! A program may need neighbouring files, such as libraries in `../lib` or helper programs. The
//! whole top-level subdirectory is therefore exposed: `/tmp/store` for `/tmp/store/bin/server`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::mounts::SCRATCH_DIRS;

/// Contains the users' session sockets, so only explicitly named files in it are exposed.
const USER_RUNTIME_DIR: &str = "/run/user";

/// Returns the paths to expose: `files`, and the top-level scratch subdirectories that contain
/// them, their symlink targets or the running program. Missing paths are omitted.
pub fn paths_to_expose(files: impl IntoIterator<Item = PathBuf>) -> Vec<PathBuf> {
    // Use the running program's directory, because the file itself may be replaced.
    let own = std::env::current_exe().ok().and_then(|own| top_level_scratch_subdir(&own));
    let mut exposed = BTreeSet::from_iter(own);
    for file in files {
        let target = std::fs::canonicalize(&file).ok();
        exposed
            .extend(target.iter().chain([&file]).filter_map(|path| top_level_scratch_subdir(path)));
        exposed.insert(file);
    }
    exposed.into_iter().filter(|path| path.exists()).collect()
}

/// Returns the scratch directory whose tmpfs hides the host's `path`, if any.
pub(super) fn containing_scratch_dir(path: &Path) -> Option<&'static Path> {
    SCRATCH_DIRS.iter().map(Path::new).find(|scratch| path.starts_with(scratch))
}

/// Returns the top-level subdirectory of a scratch directory that contains `path`, if any.
fn top_level_scratch_subdir(path: &Path) -> Option<PathBuf> {
    let space = containing_scratch_dir(path).filter(|_| !path.starts_with(USER_RUNTIME_DIR))?;
    let first = path.strip_prefix(space).ok()?.components().next()?;
    Some(space.join(first)).filter(|first| first.is_dir())
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::paths_to_expose as with_surroundings;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_in_a_scratch_dir_is_exposed_with_its_siblings() {
        let home = tempfile::tempdir_in("/tmp").unwrap();
        let program = home.path().join("bin/store");
        std::fs::create_dir_all(program.parent().unwrap()).unwrap();
        std::fs::write(&program, "").unwrap();
        let exposed = paths_to_expose([program.clone(), "/usr/bin".into(), "/tmp/missing".into()]);
        for path in [home.path(), &program, Path::new("/usr/bin")] {
            assert!(exposed.iter().any(|it| it == path), "{} in {exposed:?}", path.display());
        }
        assert!(!exposed.iter().any(|it| it.ends_with("missing")));
    }

    #[test]
    fn a_symlink_target_is_exposed_too() {
        let (home, other) =
            (tempfile::tempdir_in("/tmp").unwrap(), tempfile::tempdir_in("/tmp").unwrap());
        let (link, program) = (home.path().join("store"), other.path().join("store"));
        std::fs::write(&program, "").unwrap();
        std::os::unix::fs::symlink(&program, &link).unwrap();
        let exposed = paths_to_expose([link]);
        assert!(exposed.iter().any(|path| path == other.path()), "{exposed:?}");
    }

    #[test]
    fn a_file_directly_in_scratch_space_has_no_surroundings() {
        let file = tempfile::NamedTempFile::new_in("/tmp").unwrap();
        assert_eq!(top_level_scratch_subdir(file.path()), None);
        assert_eq!(top_level_scratch_subdir(Path::new("/run/user/1000/store/bin")), None);
        assert_eq!(top_level_scratch_subdir(Path::new("/usr/bin/env")), None);
        assert_eq!(top_level_scratch_subdir(Path::new("/tmp")), None);
    }
}
