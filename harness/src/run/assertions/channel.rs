//! The directory and the assertion file of one node or driver (`sandbox/sdk.rs`).

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use anyhow::{Context, Result};

use super::lines::AssertionLines;
use super::plain_file::PlainAssertionFile;
use super::{AssertionLog, fuse_file};
use crate::host::sandbox::sdk::{ASSERTIONS_FILE, SEED_FILE};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How an assertion file is to be provided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AssertionFileKind {
    /// Through FUSE if possible. Only a sandbox may mount it.
    PreferFuse,
    Plain,
}

/// The lines of a channel, which the thread that serves or polls its file also uses.
#[derive(Clone)]
pub(super) struct SharedLines(Arc<Mutex<AssertionLines>>);

impl SharedLines {
    pub(super) fn lock(&self) -> MutexGuard<'_, AssertionLines> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

type PlainFileSlot = Mutex<Option<PlainAssertionFile>>;

/// Receives the assertions of one node or driver, over all its starts.
pub(crate) struct AssertionChannel {
    dir: PathBuf,
    lines: SharedLines,
    /// The file of the current start, unless the file is served through FUSE.
    plain: Option<Arc<PlainFileSlot>>,
    n_starts: AtomicU64,
}

impl AssertionChannel {
    /// Creates `dir` for the program called `source`.
    pub(in crate::run) fn new(
        (dir, source): (&Path, &str),
        log: &Arc<AssertionLog>,
        kind: AssertionFileKind,
    ) -> Result<AssertionChannel> {
        let lines = SharedLines(Arc::new(Mutex::new(AssertionLines::new(source, log))));
        let file = dir.join(ASSERTIONS_FILE);
        fs::create_dir_all(dir)
            .and_then(|()| fs::set_permissions(dir, fs::Permissions::from_mode(0o777)))
            .and_then(|()| fs::write(&file, ""))
            .with_context(|| format!("cannot create {}", file.display()))?;
        let is_mounted = kind == AssertionFileKind::PreferFuse
            && !crate::host::sandbox::runtime_dir::is_in_unconfined_run()
            && fuse_file::mount(&file, lines.clone())
                .inspect_err(|error| tracing::info!(%error, source, "assertions use a plain file"))
                .is_ok();
        let plain = (!is_mounted).then(Arc::default);
        if let Some(slot) = plain.as_ref().map(Arc::downgrade) {
            let (lines, builder) = (lines.clone(), std::thread::Builder::new());
            builder.name("assertions".into()).spawn(move || poll(&slot, &lines))?;
        }
        Ok(AssertionChannel { dir: dir.to_owned(), lines, plain, n_starts: AtomicU64::new(0) })
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn n_starts(&self) -> u64 {
        self.n_starts.load(Ordering::Relaxed)
    }

    /// Prepares the files for a start of the program, whose SDK draws its numbers from `seed`.
    pub(crate) fn begin(&self, seed: u64) -> Result<()> {
        self.n_starts.fetch_add(1, Ordering::Relaxed);
        let prepare = || {
            let path = self.dir.join(SEED_FILE);
            fs::write(&path, seed.to_ne_bytes())?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o666))?;
            if let Some(slot) = &self.plain {
                *lock(slot) = Some(PlainAssertionFile::create(&self.dir.join(ASSERTIONS_FILE))?);
            }
            std::io::Result::Ok(())
        };
        prepare().with_context(|| format!("cannot prepare {}", self.dir.display()))
    }

    /// Reads what is left once the program's processes are gone. Returns whether the program has
    /// ever evaluated an assertion.
    pub(crate) fn end(&self, was_killed: bool) -> bool {
        let file = self.plain.as_ref().and_then(|slot| lock(slot).take());
        let mut lines = self.lines.lock();
        if let Some(Err(error)) = file.map(|file| file.finish(&mut lines, was_killed)) {
            lines.record_loss(format!("its assertion file cannot be read: {error}"));
        }
        lines.finish(was_killed);
        lines.has_evaluated
    }
}

fn lock(slot: &PlainFileSlot) -> MutexGuard<'_, Option<PlainAssertionFile>> {
    slot.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Reads the current file until its channel is dropped. [`AssertionChannel::end`] reports errors.
fn poll(slot: &Weak<PlainFileSlot>, lines: &SharedLines) {
    while let Some(slot) = slot.upgrade() {
        let read = lock(&slot).as_mut().map(|file| file.read_more(&mut lines.lock()));
        // The short pause lets other threads take the lock.
        let has_more = matches!(read, Some(Ok(true)));
        std::thread::sleep(if has_more { POLL_INTERVAL / 100 } else { POLL_INTERVAL });
    }
}
