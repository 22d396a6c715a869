//! What one opening showed, as the rules on missing events need it.

use rustc_hash::{FxHashMap, FxHashSet};

use super::clock::NEVER;
use super::context::Context;
use super::windows::Window;
use crate::history::feeds::Opening;

/// How far the events of one scope, which are ordered with each other, have come. Items are named by
/// their index in the opening.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub(super) lowest_revision: Option<i64>,
    /// With its item.
    pub(super) highest_revision: Option<(i64, u32)>,
    /// The latest invocation of a write that was shown, with its item and the write.
    pub(super) latest: Option<(u64, u32, u32)>,
    /// The time by which the first change had taken effect.
    pub(super) first_by_ns: u64,
    /// The last event of a change that was certainly made during the recording.
    pub(super) recorded: Option<u32>,
    /// The operation of the last event whose write is known.
    pub(super) operation: Option<u32>,
}

impl Default for Progress {
    fn default() -> Progress {
        Progress {
            lowest_revision: None,
            highest_revision: None,
            latest: None,
            first_by_ns: NEVER,
            recorded: None,
            operation: None,
        }
    }
}

#[derive(Default)]
pub(super) struct Seen {
    /// Each revision with its key and its item. Sorted, but for what came late.
    sorted: Vec<(i64, u32, u32)>,
    /// What came after a later revision.
    late: FxHashMap<(i64, u32), u32>,
    /// The keys of revisions that are too large to search through.
    large: FxHashMap<(i64, u32), u32>,
    /// The highest bookmark, with its item.
    pub(super) bookmark: Option<(i64, u32)>,
    pub(super) scopes: FxHashMap<u32, Progress>,
    /// The keys of its events; only if its filter is unknown.
    pub(super) keys: FxHashSet<u32>,
    /// When the change of each event took effect; only if some rule needs it.
    pub(super) windows: Vec<Window>,
    /// The writes whose events have no revisions, each with its item.
    pub(super) unnumbered: Vec<(u32, u32)>,
}

/// Most events of one revision that are searched one by one.
const SCANNED_MAX: usize = 16;

impl Seen {
    /// The first item that showed this revision of a key.
    pub(super) fn find(&self, revision: i64, key: u32) -> Option<u32> {
        let from = self.sorted.partition_point(|&(seen, ..)| seen < revision);
        let same = self.sorted[from..].iter().take_while(|&&(seen, ..)| seen == revision);
        let found = same.take(SCANNED_MAX).find(|&&(_, other, _)| other == key);
        let elsewhere = || self.large.get(&(revision, key)).or(self.late.get(&(revision, key)));
        found.map(|&(.., item)| item).or_else(|| elsewhere().copied())
    }

    /// The first event after this revision.
    pub(super) fn after(&self, revision: i64) -> Option<u32> {
        let index = self.sorted.partition_point(|&(seen, ..)| seen <= revision);
        self.sorted.get(index).map(|&(.., item)| item)
    }

    /// Notes an event. Returns the item that showed this revision of the key before.
    pub(super) fn insert(&mut self, revision: i64, key: u32, item: u32) -> Option<u32> {
        let highest = self.sorted.last().map(|&(highest, ..)| highest);
        if highest >= Some(revision)
            && let Some(before) = self.find(revision, key)
        {
            return Some(before);
        }
        if highest > Some(revision) {
            self.late.insert((revision, key), item);
            return None;
        }
        let far_back = self.sorted.len().checked_sub(SCANNED_MAX);
        if far_back.is_some_and(|index| self.sorted[index].0 == revision) {
            self.large.insert((revision, key), item);
        }
        self.sorted.push((revision, key, item));
        None
    }

    /// The same without what is kept for each event with a revision.
    pub(super) fn summary(self) -> Seen {
        let Seen { bookmark, scopes, keys, unnumbered, .. } = self;
        Seen { bookmark, scopes, keys, unnumbered, ..Seen::default() }
    }

    pub(super) fn progress(&self, scope: u32) -> Progress {
        self.scopes.get(&scope).copied().unwrap_or_default()
    }

    /// The revision up to which a scope is complete, with the item that says so. A feed may be cut
    /// within a transaction, so its last revision need not be whole.
    pub(super) fn complete_up_to(&self, scope: u32) -> Option<(i64, u32)> {
        let highest = self.progress(scope).highest_revision;
        highest.map(|(revision, item)| (revision.saturating_sub(1), item)).max(self.bookmark)
    }

    /// Whether the opening asked for a key. If no line says so, it asked for those that it showed.
    pub(super) fn watches(&self, context: &Context<'_>, opening: &Opening, key: u32) -> bool {
        match &opening.filter {
            Some(filter) => filter.allows(context.written.names.key_name(key)),
            None => self.keys.contains(&key),
        }
    }
}
