//! Decides which parts of the host's `/tmp`, `/run` and `/dev/shm` are visible to nodes, for which
//! these directories are otherwise empty.
//!
//! A program may need neighbouring files, such as libraries in `../lib` or helper programs. The
//! whole top-level subdirectory is therefore exposed: `/tmp/store` for `/tmp/store/bin/server`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::mounts::SCRATCH_DIRS;

/// Directory that holds users' session sockets. Nodes may see individual files in it, but never a
/// whole subdirectory.
const USER_RUNTIME_DIR: &str = "/run/user";

/// Returns the host paths to make visible to nodes, whose private `/tmp`, `/run` and `/dev/shm`
/// would hide them. Paths that do not exist are omitted.
///
/// The result has each of `files` and its top-level directory there: `/tmp/build` for
/// `/tmp/build/bin/db`. It also has that directory for the files' symlink targets and for the
/// running program.
pub(crate) fn paths_to_expose(files: impl IntoIterator<Item = PathBuf>) -> Vec<PathBuf> {
    // Use the running program's directory, because the file itself may be replaced.
    let own = std::env::current_exe().ok().and_then(|own| first_dir_below_tmpfs(&own));
    let mut exposed = BTreeSet::from_iter(own);
    for file in files {
        let target = std::fs::canonicalize(&file).ok();
        exposed.extend(target.iter().chain([&file]).filter_map(|path| first_dir_below_tmpfs(path)));
        exposed.insert(file);
    }
    exposed.into_iter().filter(|path| path.exists()).collect()
}

/// Returns which of `/tmp`, `/run` and `/dev/shm` contains `path`, if any. Nodes have a private
/// tmpfs there, which hides the host's files.
pub(super) fn containing_tmpfs_dir(path: &Path) -> Option<&'static Path> {
    SCRATCH_DIRS.iter().map(Path::new).find(|scratch| path.starts_with(scratch))
}

/// For a path under `/tmp`, `/run` or `/dev/shm`, returns the directory directly below that:
/// `/tmp/build` for `/tmp/build/bin/db`.
fn first_dir_below_tmpfs(path: &Path) -> Option<PathBuf> {
    let space = containing_tmpfs_dir(path).filter(|_| !path.starts_with(USER_RUNTIME_DIR))?;
    let first = path.strip_prefix(space).ok()?.components().next()?;
    Some(space.join(first)).filter(|first| first.is_dir())
}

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
        assert_eq!(first_dir_below_tmpfs(file.path()), None);
        assert_eq!(first_dir_below_tmpfs(Path::new("/run/user/1000/store/bin")), None);
        assert_eq!(first_dir_below_tmpfs(Path::new("/usr/bin/env")), None);
        assert_eq!(first_dir_below_tmpfs(Path::new("/tmp")), None);
    }
}
