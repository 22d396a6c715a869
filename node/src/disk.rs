//! Durable file system operations. A new directory entry is durable only after its directory has
//! been fsynced.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

/// Fsyncs a directory, which makes its entries durable.
///
/// # Errors
/// If the directory cannot be opened or synced.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Creates a directory and any missing parents, and makes its entry durable. Does nothing if the
/// directory exists.
///
/// # Errors
/// If the creation or the fsync fails.
pub fn create_directory(directory: &Path) -> io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(directory)?;
    match directory.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_directory(parent),
        _ => sync_directory(Path::new(".")),
    }
}

/// Atomically replaces the file `directory/name`: after a crash it holds either the old or the new
/// content.
///
/// Writes a temporary file, fsyncs it, renames it and fsyncs the directory (Pillai et al., OSDI
/// 2014).
///
/// # Errors
/// If any of the four steps fails.
pub fn replace_file(directory: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    replace_file_without_dir_sync(directory, name, content)?;
    sync_directory(directory)
}

/// Writes and fsyncs a temporary file and renames it to `directory/name`, but does not fsync the
/// directory. A crash can bring back the old file and lose everything written to the new one.
///
/// # Errors
/// If the write, fsync or rename fails.
pub(crate) fn replace_file_without_dir_sync(
    directory: &Path,
    name: &str,
    content: &[u8],
) -> io::Result<()> {
    let temporary = directory.join(format!("{name}.new"));
    let mut file = File::create(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    drop(file);
    fs::rename(&temporary, directory.join(name))
}
