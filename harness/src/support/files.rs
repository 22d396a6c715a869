//! Replaces files atomically, so that a full disk, a signal or a power failure leaves either the old
//! contents or the new ones.

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{SigSet, SigmaskHow};
use nix::unistd::{AccessFlags, access};

/// The start of the name that a file has until it is complete. Only SIGKILL leaves one behind.
pub(crate) const DRAFT_PREFIX: &str = ".squall-draft-";

/// How far into a file [`starts_with_signature`] looks.
const SIGNATURE_BYTES_MAX: u64 = 4 << 10;

/// Replaces the file at `path`, or creates it. A link at `path` is replaced, not followed.
pub(crate) fn replace(path: &Path, contents: impl AsRef<[u8]>) -> io::Result<()> {
    replace_with(path, &mut |file| file.write_all(contents.as_ref()))
}

/// Like [`replace`], with the contents that `write` produces. Signals wait until it has finished.
pub(crate) fn replace_with(
    path: &Path,
    write: &mut dyn FnMut(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let earlier_mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let replaced = write_draft_and_rename(path, write);
    earlier_mask.thread_set_mask()?;
    replaced
}

fn write_draft_and_rename(
    path: &Path,
    write: &mut dyn FnMut(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let mut draft = tempfile::Builder::new()
        .prefix(DRAFT_PREFIX)
        .make_in(parent_of(path), |it| File::create_new(it))?;
    if let Ok(earlier) = path.symlink_metadata()
        && earlier.is_file()
    {
        // Only root can give a file away, and some file systems have no modes.
        let _ = fchown(draft.as_file(), Some(earlier.uid()), Some(earlier.gid()));
        let _ = draft.as_file().set_permissions(Permissions::from_mode(earlier.mode() & 0o777));
    }
    write(draft.as_file_mut())?;
    draft.as_file().sync_data()?;
    draft.persist(path)?;
    Ok(())
}

/// Like [`replace_with`], for a path that the user has chosen. It may be a link, a pipe or a device.
pub(crate) fn replace_chosen(
    path: &Path,
    write: &mut dyn FnMut(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let is_descriptor = path.starts_with("/dev") && path.is_symlink();
    if is_descriptor || path.metadata().is_ok_and(|it| !it.is_file()) {
        return write(&mut File::create(path)?);
    }
    if path.exists() {
        // A rename would ignore that the file is write-protected.
        access(path, AccessFlags::W_OK)?;
    }
    replace_with(&real_path(path), write)
}

/// Waits until no other process updates a file in the directory of `path`. Hold the result from
/// reading the file until it is replaced. It is `None` on a file system without such locks.
pub(crate) fn lock_for_update(path: &Path) -> Option<Flock<File>> {
    let dir = File::open(parent_of(&real_path(path))).ok()?;
    Flock::lock(dir, FlockArg::LockExclusive).ok()
}

/// Returns whether `signature` is near the start of the regular file at `path`.
pub(crate) fn starts_with_signature(path: &Path, signature: &str) -> bool {
    let mut head = Vec::new();
    if path.is_file() {
        let _ = File::open(path).and_then(|it| it.take(SIGNATURE_BYTES_MAX).read_to_end(&mut head));
    }
    String::from_utf8_lossy(&head).contains(signature)
}

/// Returns whether both paths lead to one existing file.
pub(crate) fn is_same_file(one: &Path, other: &Path) -> bool {
    match (one.metadata(), other.metadata()) {
        (Ok(one), Ok(other)) => one.dev() == other.dev() && one.ino() == other.ino(),
        _ => false,
    }
}

/// Returns the names in `dir`, except those that are not UTF-8, which Squall never chooses.
pub(crate) fn names_in(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// Returns the directory that holds `path`.
pub(crate) fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

fn real_path(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// Returns the bytes allocated on disk for a file, or below a directory. Holes do not count, and
/// the links to one file share its size.
pub(crate) fn disk_usage(path: &Path) -> u64 {
    const BLOCK_BYTES: u64 = 512;
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => {
            let entries = fs::read_dir(path).into_iter().flatten().flatten();
            entries.map(|entry| disk_usage(&entry.path())).sum()
        }
        Ok(found) => found.blocks() * BLOCK_BYTES / found.nlink().max(1),
        Err(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_leaves_the_old_contents_and_no_draft() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        replace(&path, "old").unwrap();
        let failed = replace_with(&path, &mut |file| {
            file.write_all(b"half")?;
            Err(io::ErrorKind::StorageFull.into())
        });
        assert!(failed.is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
        assert_eq!(names_in(dir.path()), ["file"]);
    }

    #[test]
    fn only_a_chosen_link_is_followed_and_the_mode_stays() {
        let dir = tempfile::tempdir().unwrap();
        let (target, link) = (dir.path().join("target"), dir.path().join("link"));
        fs::write(&target, "old").unwrap();
        fs::set_permissions(&target, Permissions::from_mode(0o600)).unwrap();
        std::os::unix::fs::symlink("target", &link).unwrap();

        replace_chosen(&link, &mut |file| file.write_all(b"chosen")).unwrap();
        assert!(link.is_symlink());
        assert_eq!(target.metadata().unwrap().mode() & 0o777, 0o600);

        replace(&link, "other").unwrap();
        assert_eq!(fs::read_to_string(&target).unwrap(), "chosen");
    }
}
