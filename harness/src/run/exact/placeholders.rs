//! Keeps the unused files of a cluster file's directory out of the VM, and so out of archives.
//!
//! Which files a run uses is not known in advance, and a missing file could make a correct store
//! fail. The VM therefore has a placeholder for each withheld file. The guest abandons the run when
//! a placeholder is opened, and the host records the run again with the real file.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use anyhow::{Context, Result};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::io::Errno;

/// The file in the VM that lists the placeholders.
pub(super) const PLACEHOLDER_LIST: &str = "/squall/placeholders";

/// The only result file of an abandoned run. It lists the placeholders that were opened.
pub(super) const OPENED_LIST: &str = "opened-placeholders";

/// A run was abandoned because it opened these withheld files.
#[derive(Debug, thiserror::Error)]
#[error("the run opened files that are not in the VM: {0:?}")]
pub(crate) struct WithheldFilesOpened(pub(crate) Vec<PathBuf>);

pub(super) fn encode_paths(paths: &[PathBuf]) -> Vec<u8> {
    paths.iter().map(|path| path.as_os_str().as_bytes()).collect::<Vec<_>>().join(&0)
}

pub(super) fn decode_paths(bytes: &[u8]) -> Vec<PathBuf> {
    let names = bytes.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    names.map(|name| OsStr::from_bytes(name).into()).collect()
}

/// Notices when any process opens a placeholder.
pub(super) struct PlaceholderWatch {
    inotify: OwnedFd,
    /// The placeholders by watch descriptor.
    paths: BTreeMap<i32, PathBuf>,
}

impl PlaceholderWatch {
    /// Watches the placeholders of the VM in which this process is init.
    pub(super) fn in_guest() -> Result<PlaceholderWatch> {
        let list = fs::read(PLACEHOLDER_LIST).context("cannot read the list of placeholders")?;
        // If the limit stays too low, adding a watch reports it.
        let _ = fs::write("/proc/sys/fs/inotify/max_user_watches", "1048576");
        PlaceholderWatch::new(decode_paths(&list)).context("cannot watch the placeholders")
    }

    fn new(placeholders: Vec<PathBuf>) -> Result<PlaceholderWatch, Errno> {
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        let mut paths = BTreeMap::new();
        for path in placeholders {
            match inotify::add_watch(&inotify, &path, WatchFlags::OPEN) {
                // A mount hides the file, from the run too.
                Err(Errno::NOENT) => {}
                watch => drop(paths.insert(watch?, path)),
            }
        }
        Ok(PlaceholderWatch { inotify, paths })
    }

    /// Returns the placeholders that were first opened since the last call.
    pub(super) fn take_opened(&mut self) -> Vec<PathBuf> {
        let mut buffer = [MaybeUninit::uninit(); 1024];
        let mut events = inotify::Reader::new(&self.inotify, &mut buffer);
        let mut opened = Vec::new();
        while let Ok(event) = events.next() {
            opened.extend(self.paths.remove(&event.wd()));
        }
        opened
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn opening_a_placeholder_is_noticed_but_listing_it_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["used", "unused"].map(|name| dir.path().join(name));
        paths.iter().for_each(|path| fs::write(path, "").unwrap());
        let mut watch = PlaceholderWatch::new(decode_paths(&encode_paths(&paths))).unwrap();
        assert!(fs::read_dir(dir.path()).unwrap().flatten().all(|it| it.metadata().is_ok()));
        fs::read(&paths[0]).unwrap();
        assert_eq!(watch.take_opened(), paths[..1]);
    }
}
