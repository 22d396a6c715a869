//! The undo log of one file: which sectors were written since the last sync, their previous
//! contents, and the previous length.
//!
//! Writes go to the backing file at once, so only undo data is kept here, and appends need none.
//! After a power cut, a sector that was written several times holds either its durable or its
//! newest contents. A real disk could also leave a version in between, so these states are a subset
//! of the legal ones.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::Instant;

use super::rules::DurabilityRules;
use super::survival::SurvivalRng;

/// The atomic write unit in bytes: the smallest of any disk sold. Disks with 4 KiB sectors tear
/// less.
pub(super) const SECTOR_BYTES: u64 = 512;
/// The unit in which previous contents are saved; also ext4's block size.
pub(super) const PAGE_BYTES: u64 = 4096;

/// Undo data for a page that has unsynced writes or was cut off by an unsynced truncation.
#[derive(Clone, Debug)]
struct DirtyPage {
    /// The page's durable contents; `None` if they are all zeros.
    old: Option<Box<[u8]>>,
    /// Bit mask of the sectors that were written.
    written: u8,
    /// For each sector, the offset in the page at which its written data ends. If the sector
    /// survives a power cut, the file must be long enough to include that data.
    ends: [u64; 8],
    /// Sequence number of the first unsynced write to this page.
    first_write: u64,
    /// Sequence number of the latest write to this page.
    last_write: u64,
    /// Whether a failed fsync marked the page clean without writing it. Reads still see the new
    /// contents, but they never become durable.
    dropped: bool,
}

/// The undo log for one file's unsynced writes and resizes.
#[derive(Clone, Debug)]
pub(super) struct FileUndoLog {
    durable_length: u64,
    /// The file's minimum length since the last sync; data beyond it was truncated.
    lowest_length: u64,
    /// The file length that the last resize set. Appends after that resize are not included.
    resized_length: u64,
    /// Sequence numbers of the first and last unsynced resize.
    resized: Option<(u64, u64)>,
    pages: BTreeMap<u64, DirtyPage>,
    /// Time of the first change since the file was last fully durable.
    pub(super) since: Instant,
}

/// Constraints on which of a file's unsynced changes may survive a power cut. They keep the file
/// consistent with the part of the file system's journal that survived.
pub(super) struct CrashConstraints {
    /// Whether the file's resizes survive; `None` to decide at random.
    pub(super) keeps_resizes: Option<bool>,
    /// Writes whose sequence number is below this value always survive the power cut.
    pub(super) durable_before: u64,
    /// Sequence number at which the surviving part of an ordered journal ends. Blocks that were
    /// added to the file from then on are lost in the power cut.
    pub(super) journal_end: u64,
    pub(super) rules: DurabilityRules,
}

/// The writes and truncation that bring a backing file to its state after a power cut.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RollbackPatch {
    pub(super) writes: Vec<(u64, Vec<u8>)>,
    pub(super) length: u64,
    pub(super) sectors_lost: u64,
}

impl FileUndoLog {
    pub(super) fn new(length: u64) -> FileUndoLog {
        FileUndoLog {
            durable_length: length,
            lowest_length: length,
            resized_length: length,
            resized: None,
            pages: BTreeMap::new(),
            since: Instant::now(),
        }
    }

    /// Returns the number of bytes that the file is sure to have after a power cut.
    pub(super) fn durable_length(&self) -> u64 {
        self.durable_length.min(self.lowest_length)
    }

    /// Returns whether a power cut would leave this byte range unchanged.
    pub(super) fn is_range_durable(&self, offset: u64, count: u64) -> bool {
        let pages = offset / PAGE_BYTES..(offset + count).div_ceil(PAGE_BYTES);
        offset + count <= self.durable_length() && self.pages.range(pages).next().is_none()
    }

    /// Returns the memory, in bytes, that the saved old contents of pages take up.
    pub(super) fn undo_bytes(&self) -> usize {
        self.pages.values().filter_map(|page| page.old.as_ref()).map(|old| old.len()).sum()
    }

    /// Returns the number of sectors with unsynced writes.
    pub(super) fn written_sectors(&self) -> u64 {
        self.pages.values().map(|page| u64::from(page.written.count_ones())).sum()
    }

    /// Returns whether the writes span several units that reach the disk atomically under `rules`.
    pub(super) fn is_tearable(&self, rules: DurabilityRules) -> bool {
        let has_atomic_sectors = |number: &u64| {
            rules == DurabilityRules::PosixStrict
                || (number + 1) * PAGE_BYTES <= self.durable_length
        };
        self.written_sectors() > 1
            && (self.pages.len() > 1 || self.pages.keys().any(has_atomic_sectors))
    }

    /// Returns the sequence numbers of the first and last unsynced resize.
    pub(super) fn unsynced_resize_range(&self) -> Option<(u64, u64)> {
        self.resized
    }

    /// Returns whether the file's size has unsynced changes, which `fdatasync` must commit too.
    pub(super) fn has_unsynced_size_change(&self, current_length: u64) -> bool {
        self.resized.is_some() || current_length != self.durable_length
    }

    /// Records a write before it is applied, and returns how many bytes of undo data it saved.
    pub(super) fn before_write(
        &mut self,
        file: &File,
        offset: u64,
        count: u64,
        sequence: u64,
    ) -> io::Result<usize> {
        let end = offset + count;
        let mut saved = 0;
        for number in offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES) {
            saved += self.save_old_page_contents(file, number)?;
            let page = self.pages.get_mut(&number).expect("the page was just saved");
            let start = number * PAGE_BYTES;
            let (from, to) = (offset.max(start) - start, end.min(start + PAGE_BYTES) - start);
            if page.written == 0 {
                page.first_write = sequence;
            }
            page.written |= bit_range_mask(from / SECTOR_BYTES, to.div_ceil(SECTOR_BYTES));
            for sector in from / SECTOR_BYTES..to.div_ceil(SECTOR_BYTES) {
                let end =
                    &mut page.ends[usize::try_from(sector).expect("a page has eight sectors")];
                *end = (*end).max(to.min((sector + 1) * SECTOR_BYTES));
            }
            page.last_write = sequence;
            page.dropped = false;
        }
        Ok(saved)
    }

    /// Records a resize before it is applied, saving any durable pages that it truncates.
    pub(super) fn before_resize(
        &mut self,
        file: &File,
        from: u64,
        to: u64,
        sequence: u64,
    ) -> io::Result<()> {
        if to < from {
            for number in to / PAGE_BYTES..from.min(self.durable_length).div_ceil(PAGE_BYTES) {
                self.save_old_page_contents(file, number)?;
            }
            for (number, page) in self.pages.range_mut(to / PAGE_BYTES..) {
                let first_gone = to.saturating_sub(number * PAGE_BYTES).div_ceil(SECTOR_BYTES);
                page.written &= !bit_range_mask(first_gone.min(8), 8);
                let left = to.saturating_sub(number * PAGE_BYTES);
                page.ends.iter_mut().for_each(|end| *end = (*end).min(left));
            }
        }
        self.lowest_length = self.lowest_length.min(to);
        self.resized_length = to;
        let first = self.resized.map_or(sequence, |(first, _)| first);
        self.resized = Some((first, sequence));
        Ok(())
    }

    fn save_old_page_contents(&mut self, file: &File, page_number: u64) -> io::Result<usize> {
        if self.pages.contains_key(&page_number) {
            return Ok(0);
        }
        let start = page_number * PAGE_BYTES;
        let mut old = None;
        let mut saved = 0;
        if start < self.durable_length {
            let mut bytes = vec![
                0;
                usize::try_from(PAGE_BYTES.min(self.durable_length - start))
                    .expect("the length is at most one page")
            ];
            file.read_exact_at(&mut bytes, start)?;
            if bytes.iter().any(|&byte| byte != 0) {
                saved = bytes.len();
                old = Some(bytes.into_boxed_slice());
            }
        }
        let page = DirtyPage {
            old,
            written: 0,
            ends: [0; 8],
            first_write: u64::MAX,
            last_write: 0,
            dropped: false,
        };
        self.pages.insert(page_number, page);
        Ok(saved)
    }

    /// Updates the log after a successful fsync. Returns `None` if the whole file is now durable.
    ///
    /// Pages that an earlier failed fsync marked clean are not written, so the returned log keeps
    /// those.
    pub(super) fn apply_successful_fsync(mut self, file_length: u64) -> Option<FileUndoLog> {
        let lowest = self.lowest_length;
        self.pages.retain(|_, page| page.dropped && page.written != 0);
        for (number, page) in &mut self.pages {
            page.zero_old_contents_after(lowest.saturating_sub(number * PAGE_BYTES));
        }
        self.set_durable_length(file_length);
        (!self.pages.is_empty()).then_some(self)
    }

    /// Applies a failed fsync: marks every dirty page clean without writing it (Rebello et al.,
    /// USENIX ATC 2020). Returns `false` if no page was dirty.
    pub(super) fn apply_failed_fsync(&mut self) -> bool {
        let mut any = false;
        for page in self.pages.values_mut().filter(|page| page.written != 0 && !page.dropped) {
            page.dropped = true;
            any = true;
        }
        any
    }

    /// Simulates the eviction from the page cache of pages that a failed fsync marked clean without
    /// writing them. Returns the offset and old on-disk contents of each such page in the range;
    /// reads see those from now on.
    ///
    /// Call this when a read reaches the disk, since that shows that the kernel no longer caches
    /// the range.
    pub(super) fn evict_pages_lost_by_failed_fsync(
        &mut self,
        offset: u64,
        n_bytes: u64,
        file_length: u64,
    ) -> Vec<(u64, Vec<u8>)> {
        let range = offset / PAGE_BYTES..(offset + n_bytes).div_ceil(PAGE_BYTES);
        let dropped: Vec<u64> = self
            .pages
            .range(range)
            .filter(|(_, page)| page.dropped)
            .map(|(number, _)| *number)
            .collect();
        let mut on_disk = Vec::new();
        for number in dropped {
            let Some(page) = self.pages.remove(&number) else { continue };
            let start = number * PAGE_BYTES;
            let n_bytes = file_length.saturating_sub(start).min(PAGE_BYTES);
            // Data that was truncated in the meantime reads as zeros.
            let mut bytes = page.old_bytes(0, n_bytes);
            let kept = usize::try_from(self.lowest_length.saturating_sub(start).min(n_bytes))
                .expect("the offset or length is at most one page");
            bytes[kept..].fill(0);
            on_disk.push((start, bytes));
        }
        on_disk
    }

    /// Updates the log after the file system's journal was committed by an fsync of another file.
    /// Returns `None` if the whole file is now durable.
    ///
    /// The commit makes this file's resizes durable, and also its writes whose sequence number is
    /// below `durable_before`.
    pub(super) fn apply_journal_commit(
        mut self,
        file_length: u64,
        durable_before: u64,
    ) -> Option<FileUndoLog> {
        let mut durable = self.durable_length;
        if self.resized.is_some() {
            durable = self.resized_length;
            let lowest = self.lowest_length;
            for (number, page) in &mut self.pages {
                page.zero_old_contents_after(lowest.saturating_sub(number * PAGE_BYTES));
            }
        }
        self.pages.retain(|number, page| {
            let on_disk = page.written == 0 || (page.first_write < durable_before && !page.dropped);
            if on_disk && page.written != 0 {
                durable = durable.max(number * PAGE_BYTES + page.end_of_written_data(page.written));
            }
            !on_disk
        });
        self.set_durable_length(durable.min(file_length));
        (!self.pages.is_empty() || self.durable_length != file_length).then_some(self)
    }

    fn set_durable_length(&mut self, length: u64) {
        self.durable_length = length;
        self.lowest_length = length;
        self.resized_length = length;
        self.resized = None;
    }

    /// Returns the sequence number of the latest write that reaches the disk if all writes before
    /// `durable_before` do. It can be higher than `durable_before`, because pages are written
    /// whole.
    pub(super) fn last_write_flushed_with_older_writes(&self, durable_before: u64) -> Option<u64> {
        let pages = self
            .pages
            .values()
            .filter(|page| page.first_write < durable_before && !page.dropped && page.written != 0);
        pages.map(|page| page.last_write).max()
    }

    /// Computes the effect of a power cut on the file, whose current size is `length`.
    pub(super) fn compute_power_cut_rollback(
        &self,
        length: u64,
        constraints: &CrashConstraints,
        rng: &mut SurvivalRng,
    ) -> RollbackPatch {
        let resizes =
            self.resized.is_some() && constraints.keeps_resizes.unwrap_or_else(|| rng.survives());
        if self.lowest_length < self.durable_length && !resizes {
            return self.revert();
        }
        let base = if resizes { self.resized_length } else { self.durable_length };
        let mut patch = RollbackPatch { length: base, ..RollbackPatch::default() };
        for (&number, page) in &self.pages {
            let (kept, lengthens) =
                self.sample_surviving_sectors(number, page, base, constraints, rng);
            page.undo_lost_writes(number, kept, self.lowest_length, &mut patch);
            if lengthens && kept != 0 {
                patch.length =
                    patch.length.max(number * PAGE_BYTES + page.end_of_written_data(kept));
            }
        }
        // The new length may reach the disk before the data, leaving zeros at the end of the file.
        if constraints.rules == DurabilityRules::PosixStrict
            && self.durable_length < length
            && rng.survives()
        {
            patch.length = length;
        }
        patch.length = patch.length.min(length);
        patch
    }

    /// Chooses which of a page's written sectors survive a power cut. Returns their bit mask, and
    /// whether they may extend the file beyond `base_length`.
    fn sample_surviving_sectors(
        &self,
        page_number: u64,
        page: &DirtyPage,
        base_length: u64,
        constraints: &CrashConstraints,
        rng: &mut SurvivalRng,
    ) -> (u8, bool) {
        if page.dropped {
            return (0, false);
        }
        if page.first_write < constraints.durable_before {
            return (page.written, true);
        }
        let inside = page.written
            & bit_range_mask(
                0,
                base_length.saturating_sub(page_number * PAGE_BYTES).div_ceil(SECTOR_BYTES).min(8),
            );
        let stays_inside = page.written == inside
            && page_number * PAGE_BYTES + page.end_of_written_data(page.written) <= base_length;
        if constraints.rules == DurabilityRules::PosixStrict || stays_inside {
            return (rng.surviving_bits(page.written), true);
        }
        // A newly allocated block appears atomically with its journal entry; only existing data can
        // be torn.
        if page.last_write < constraints.journal_end && rng.survives() {
            (page.written, true)
        } else {
            (rng.surviving_bits(inside), false)
        }
    }

    /// Returns the patch that undoes every unsynced change.
    fn revert(&self) -> RollbackPatch {
        let mut patch = RollbackPatch { length: self.durable_length, ..RollbackPatch::default() };
        for (&number, page) in &self.pages {
            let start = number * PAGE_BYTES;
            let count = self.durable_length.saturating_sub(start).min(PAGE_BYTES);
            if count > 0 {
                patch.writes.push((start, page.old_bytes(0, count)));
            }
            patch.sectors_lost += u64::from(page.written.count_ones());
        }
        patch
    }

    /// Returns the contents that a clean power cut would leave, given the file's `current`
    /// contents.
    pub(super) fn durable_bytes(&self, current: &[u8]) -> Vec<u8> {
        let patch = if self.lowest_length < self.durable_length {
            self.revert()
        } else {
            let constraints = CrashConstraints {
                keeps_resizes: Some(false),
                durable_before: 0,
                journal_end: 0,
                rules: DurabilityRules::PosixStrict,
            };
            self.compute_power_cut_rollback(
                current.len() as u64,
                &constraints,
                &mut SurvivalRng::new(super::rules::PowerCut::Clean),
            )
        };
        let mut bytes = current.to_vec();
        for (offset, old) in patch.writes {
            let start = usize::try_from(offset).expect("the file fits in memory");
            let end = start + old.len();
            bytes.resize(bytes.len().max(end), 0);
            bytes[start..end].copy_from_slice(&old);
        }
        bytes.resize(usize::try_from(patch.length).expect("the file fits in memory"), 0);
        bytes
    }
}

impl DirtyPage {
    /// Returns the offset in the page at which the data written to the sectors in `sector_mask`
    /// ends; 0 if there is none.
    fn end_of_written_data(&self, sector_mask: u8) -> u64 {
        (0..8)
            .filter(|sector| sector_mask & 1 << sector != 0)
            .map(|sector| self.ends[sector])
            .max()
            .unwrap_or(0)
    }

    /// Returns `count` bytes of the page's last durable contents, starting at `first_sector`.
    /// Missing bytes are zeros.
    fn old_bytes(&self, first_sector: u64, count: u64) -> Vec<u8> {
        let (start, count) = (
            usize::try_from(first_sector * SECTOR_BYTES)
                .expect("the offset or length is at most one page"),
            usize::try_from(count).expect("the offset or length is at most one page"),
        );
        let old = self.old.as_deref().unwrap_or_default().get(start..).unwrap_or_default();
        let mut bytes = old[..old.len().min(count)].to_vec();
        bytes.resize(count, 0);
        bytes
    }

    /// Zeroes the page's saved old contents after the first `kept_len` bytes, to reflect a
    /// truncation of the file.
    fn zero_old_contents_after(&mut self, kept_len: u64) {
        if let Some(old) = &mut self.old
            && kept_len < old.len() as u64
        {
            let kept_len =
                usize::try_from(kept_len).expect("the offset or length is at most one page");
            old[kept_len..].fill(0);
        }
    }

    /// Extends `patch` so that it restores the old contents of the sectors whose writes a power cut
    /// lost. Those are the written sectors that are not in `surviving_mask`.
    ///
    /// Bytes past `lowest_length` become zeros, because the file was truncated to that length.
    fn undo_lost_writes(
        &self,
        page_number: u64,
        surviving_mask: u8,
        lowest_length: u64,
        patch: &mut RollbackPatch,
    ) {
        for sector in (0..8).filter(|sector| self.written & !surviving_mask & 1 << sector != 0) {
            let start = page_number * PAGE_BYTES + sector * SECTOR_BYTES;
            let mut bytes = self.old_bytes(sector, SECTOR_BYTES);
            let n_valid = usize::try_from(lowest_length.saturating_sub(start).min(SECTOR_BYTES))
                .expect("the length is at most one sector");
            bytes[n_valid..].fill(0);
            patch.writes.push((start, bytes));
            patch.sectors_lost += 1;
        }
    }
}

/// Returns a byte in which the bits `from..to` are set.
fn bit_range_mask(from: u64, to: u64) -> u8 {
    let ones =
        |n: u64| u8::try_from((1u16 << n.min(8)) - 1).expect("the mask has at most eight bits");
    ones(to) & !ones(from)
}
