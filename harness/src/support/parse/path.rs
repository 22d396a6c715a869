//! Simplifies paths without reading the file system.

use std::path::{Component, Path, PathBuf};

/// Removes `.` and resolves `..` in a path. A relative path keeps any leading `..`.
pub(crate) fn normalize(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if normal.file_name().is_some() => drop(normal.pop()),
            _ => normal.push(part),
        }
    }
    normal
}

/// Returns the path that leads from the directory `base` to `path`. Both are absolute.
pub(crate) fn relative_path(path: &Path, base: &Path) -> PathBuf {
    let n_common = path.iter().zip(base).take_while(|(one, other)| one == other).count();
    let up = base.iter().skip(n_common).map(|_| "..".as_ref());
    let relative: PathBuf = up.chain(path.iter().skip(n_common)).collect();
    if relative.as_os_str().is_empty() { ".".into() } else { relative }
}
