//! Records which data files beside the cluster file a run opens, with inotify(7).
//!
//! A script may name `store.db` and mean the one in its node's directory. Only the run can show
//! whether it uses the one beside the cluster file, and so whether that belongs into its archive.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, PipeReader, PipeWriter};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::thread::{self, JoinHandle};

use nix::sys::signal::{SigSet, SigmaskHow};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::select::{FileRequest, select_files};
use crate::results::{RunDirectory, versioned_json};
use crate::stores::SystemPlan;

const FORMAT_FIELD: &str = "squall_opened";

/// The contents of `opened.json`.
#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
struct OpenedFiles {
    /// Paths relative to the cluster file's directory.
    files: BTreeSet<PathBuf>,
}

fn list_path(run: &RunDirectory) -> PathBuf {
    run.root().join("opened.json")
}

/// Returns the data files that `run` has opened, relative to its cluster file's directory.
pub(crate) fn read_opened_files(run: &RunDirectory) -> BTreeSet<PathBuf> {
    let opened = versioned_json::read::<OpenedFiles>(&list_path(run), FORMAT_FIELD);
    opened.ok().flatten().unwrap_or_default().files
}

/// Keeps a run's `opened.json` up to date until it is dropped.
pub(crate) struct OpenedFilesWatch {
    /// Closing this ends the thread.
    stop: Option<PipeWriter>,
    thread: Option<JoinHandle<()>>,
}

impl OpenedFilesWatch {
    /// Watches the files that only the text of the system's scripts names. Returns `None` if there
    /// are none, or they cannot be watched; `squall pack` then lists them as left out.
    pub(crate) fn start(
        system: &SystemPlan,
        run: &RunDirectory,
        programs: &[PathBuf],
    ) -> Option<OpenedFilesWatch> {
        let settings = system.file()?;
        let request = FileRequest { programs, ..FileRequest::default() };
        let candidates = select_files(settings, &request).ok()?.unopened;
        if candidates.is_empty() {
            return None;
        }
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok()?;
        let mut names: BTreeMap<i32, Vec<PathBuf>> = BTreeMap::new();
        for name in candidates {
            let events = WatchFlags::OPEN | WatchFlags::MODIFY;
            if let Ok(watch) = inotify::add_watch(&inotify, settings.files.join(&name), events) {
                names.entry(watch).or_default().push(name);
            }
        }
        let (stopped, stop) = io::pipe().ok()?;
        let listener = OpenListener { inotify, names, list: list_path(run), stopped };
        // The signals are for the thread that supervises the run.
        let earlier_mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK).ok()?;
        let thread = thread::Builder::new().spawn(move || listener.run());
        let _ = earlier_mask.thread_set_mask();
        Some(OpenedFilesWatch { stop: Some(stop), thread: thread.ok() })
    }
}

impl Drop for OpenedFilesWatch {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

struct OpenListener {
    inotify: OwnedFd,
    /// The names of each watched file, by its watch descriptor.
    names: BTreeMap<i32, Vec<PathBuf>>,
    list: PathBuf,
    stopped: PipeReader,
}

impl OpenListener {
    fn run(mut self) {
        let mut opened = OpenedFiles::default();
        loop {
            let mut sources = [
                PollFd::new(&self.inotify, PollFlags::IN),
                PollFd::new(&self.stopped, PollFlags::IN),
            ];
            let has_failed = poll(&mut sources, None).is_err_and(|error| error != Errno::INTR);
            let is_last = has_failed || !sources[1].revents().is_empty();
            let before = opened.clone();
            self.read_events(&mut opened);
            if opened != before
                && let Err(error) = versioned_json::write(&self.list, FORMAT_FIELD, &opened)
            {
                tracing::warn!(%error, "cannot save which files the run has opened");
            }
            if is_last {
                return;
            }
        }
    }

    fn read_events(&mut self, opened: &mut OpenedFiles) {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&self.inotify, &mut buffer);
        while let Ok(event) = events.next() {
            if event.events().contains(ReadFlags::MODIFY) {
                // A file that changes during the run is not an input of the run.
                for name in self.names.remove(&event.wd()).unwrap_or_default() {
                    opened.files.remove(&name);
                }
                let _ = inotify::remove_watch(&self.inotify, event.wd());
            } else if event.events().contains(ReadFlags::OPEN) {
                opened.files.extend(self.names.get(&event.wd()).into_iter().flatten().cloned());
            }
        }
    }
}
