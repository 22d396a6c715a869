//! An ordinary assertion file, which Squall reads as it grows. Its writers can erase or outrun what
//! is not yet read, so this module detects both.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::fs::{FallocateFlags, fallocate};

use super::lines::AssertionLines;

/// The first line of the file. It is gone once a process has truncated the file.
const FIRST_LINE: &[u8] = b"{\"squall\":\"append assertion lines to this file\"}\n";

const CHUNK_BYTES: usize = 256 << 10;

/// Maximum size of what is written but not yet read. Anything more is dropped.
const BACKLOG_BYTES_MAX: u64 = 64 << 20;

/// The assertion file of one start of a program.
pub(super) struct PlainAssertionFile {
    file: File,
    offset: u64,
    is_truncated: bool,
    /// Has an event for each time that a writer closed the file, if the system could provide that.
    closings: Option<OwnedFd>,
}

impl PlainAssertionFile {
    /// Creates an empty file in place of `path`.
    pub(super) fn create(path: &Path) -> io::Result<PlainAssertionFile> {
        let _ = fs::remove_file(path);
        let file = File::options().read(true).write(true).create_new(true).open(path)?;
        file.set_permissions(fs::Permissions::from_mode(0o666))?;
        file.write_all_at(FIRST_LINE, 0)?;
        let watch = || {
            let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok()?;
            inotify::add_watch(&events, path, WatchFlags::CLOSE_WRITE).ok()?;
            // The kernel merges equal events in a row. Those of a second watch keep them apart.
            inotify::add_watch(&events, path.parent()?, WatchFlags::CLOSE_WRITE).ok()?;
            Some(events)
        };
        Ok(PlainAssertionFile { file, offset: 0, is_truncated: false, closings: watch() })
    }

    /// Reads the next chunk, and frees its space. Returns whether there may be more.
    pub(super) fn read_more(&mut self, lines: &mut AssertionLines) -> io::Result<bool> {
        let size = self.file.metadata()?.len();
        if size > self.offset + BACKLOG_BYTES_MAX {
            lines.record_loss(format!(
                "it wrote lines faster than Squall could read them, until more than {} MiB were \
                 unread",
                BACKLOG_BYTES_MAX >> 20
            ));
            self.offset = size;
        }
        let mut chunk = vec![0; CHUNK_BYTES];
        let count = self.file.read_at(&mut chunk, self.offset)?;
        let mut start = [0; FIRST_LINE.len()];
        self.file.read_at(&mut start, 0)?;
        if (start != FIRST_LINE && !self.is_truncated) || size < self.offset {
            (self.is_truncated, self.offset) = (true, 0);
            return Ok(true);
        }
        lines.write(0, &chunk[..count]);
        self.offset += count as u64;
        if let Some(length) = self.offset.checked_sub(2 * CHUNK_BYTES as u64).filter(|_| count > 0)
        {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            // Without holes the lines are still read; they only keep their space.
            let _ = fallocate(&self.file, flags, CHUNK_BYTES as u64, length);
        }
        Ok(count > 0)
    }

    /// Reads the rest, once the program's processes are gone, and records if lines may be lost.
    pub(super) fn finish(mut self, lines: &mut AssertionLines, was_killed: bool) -> io::Result<()> {
        let end = self.file.metadata()?.len();
        while self.read_more(lines)? && self.offset <= end {}
        let reason = match self.is_truncated {
            _ if self.file.metadata()?.nlink() == 0 => "it removed or replaced the assertion file",
            true if self.count_writers() != Some(1) => {
                "several of its processes opened the assertion file, and one truncated it"
            }
            true if was_killed && self.offset == 0 => "it was stopped before it wrote any line",
            _ => return Ok(()),
        };
        lines.record_loss(reason.into());
        Ok(())
    }

    fn count_writers(&self) -> Option<usize> {
        let mut buffer = [std::mem::MaybeUninit::uninit(); 4096];
        let (mut events, mut count) =
            (inotify::Reader::new(self.closings.as_ref()?, &mut buffer), 0);
        while let Ok(event) = events.next() {
            if event.events().contains(ReadFlags::QUEUE_OVERFLOW) {
                return None;
            }
            count += usize::from(event.file_name().is_none());
        }
        Some(count)
    }
}
