//! Decides which parts of the host's `/tmp`, `/run` and `/dev/shm` are visible to nodes, for which
//! these directories are otherwise empty.
//!
//! A program may need neighbouring files, such as libraries in `../lib` or helper programs. The
//! whole top-level subdirectory is therefore exposed: `/tmp/store` for `/tmp/store/bin/server`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::mounts::SCRATCH;

/// Contains the users' session sockets, so only explicitly named files in it are exposed.
const SESSIONS: &str = "/run/user";

/// Returns the paths to expose: `files`, and the top-level scratch subdirectories that contain
/// them, their symlink targets or the running program. Missing paths are omitted.
pub fn with_surroundings(files: impl IntoIterator<Item = PathBuf>) -> Vec<PathBuf> {
    // Use the running program's directory, because the file itself may be replaced.
    let own = std::env::current_exe().ok().and_then(|own| surroundings(&own));
    let mut shown = BTreeSet::from_iter(own);
    for file in files {
        let target = std::fs::canonicalize(&file).ok();
        shown.extend(target.iter().chain([&file]).filter_map(|path| surroundings(path)));
        shown.insert(file);
    }
    shown.into_iter().filter(|path| path.exists()).collect()
}

/// Returns the scratch directory whose tmpfs hides the host's `path`, if any.
pub(super) fn scratch_of(path: &Path) -> Option<&'static Path> {
    SCRATCH.iter().map(Path::new).find(|scratch| path.starts_with(scratch))
}

/// Returns the top-level subdirectory of a scratch directory that contains `path`, if any.
fn surroundings(path: &Path) -> Option<PathBuf> {
    let space = scratch_of(path).filter(|_| !path.starts_with(SESSIONS))?;
    let first = path.strip_prefix(space).ok()?.components().next()?;
    Some(space.join(first)).filter(|first| first.is_dir())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_in_scratch_space_is_shown_with_what_lies_beside_it() {
        let home = tempfile::tempdir_in("/tmp").unwrap();
        let program = home.path().join("bin/store");
        std::fs::create_dir_all(program.parent().unwrap()).unwrap();
        std::fs::write(&program, "").unwrap();
        let shown = with_surroundings([program.clone(), "/usr/bin".into(), "/tmp/missing".into()]);
        for path in [home.path(), &program, Path::new("/usr/bin")] {
            assert!(shown.iter().any(|it| it == path), "{} in {shown:?}", path.display());
        }
        assert!(!shown.iter().any(|it| it.ends_with("missing")));
    }

    #[test]
    fn what_a_link_stands_for_is_shown_too() {
        let (home, other) =
            (tempfile::tempdir_in("/tmp").unwrap(), tempfile::tempdir_in("/tmp").unwrap());
        let (link, program) = (home.path().join("store"), other.path().join("store"));
        std::fs::write(&program, "").unwrap();
        std::os::unix::fs::symlink(&program, &link).unwrap();
        let shown = with_surroundings([link]);
        assert!(shown.iter().any(|path| path == other.path()), "{shown:?}");
    }

    #[test]
    fn a_file_directly_in_scratch_space_has_no_surroundings() {
        let file = tempfile::NamedTempFile::new_in("/tmp").unwrap();
        assert_eq!(surroundings(file.path()), None);
        assert_eq!(surroundings(Path::new("/run/user/1000/store/bin")), None);
        assert_eq!(surroundings(Path::new("/usr/bin/env")), None);
        assert_eq!(surroundings(Path::new("/tmp")), None);
    }
}
