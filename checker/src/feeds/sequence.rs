//! The rules on one opening by itself: what came in which order.

use rustc_hash::FxHashMap;

use super::written::{Write, Written};
use super::{Allowed, Broken, Rule, words};
use crate::history::History;
use crate::history::feeds::{Content, Item, Opening, What};

/// One opening, before it is judged.
pub(super) struct Sequence<'a> {
    pub(super) history: &'a History,
    pub(super) opening: &'a Opening,
    pub(super) written: &'a Written,
    pub(super) allowed: Allowed,
    /// Whether reads have an order that a store may have.
    pub(super) reads_hold: bool,
}

/// What an opening showed.
#[derive(Default)]
pub(super) struct Seen {
    /// Each revision with its key and the place of its item. Sorted, but for what came late.
    sorted: Vec<(i64, u32, u32)>,
    /// What came after a later revision.
    late: FxHashMap<(i64, u32), u32>,
    /// The highest bookmark, by its place.
    pub(super) bookmark: Option<(i64, u32)>,
    /// The writes that it showed.
    pub(super) writes: Vec<u32>,
    /// Those of them whose events have no revisions, each with the place of its item.
    pub(super) unnumbered: Vec<(u32, u32)>,
    /// The event whose write was in force first: by when, and its place.
    pub(super) earliest: Option<(u64, u32)>,
    /// The event whose write began last: when, and its place.
    pub(super) latest: Option<(u64, u32)>,
}

impl Seen {
    /// The place of the item that showed this revision of a key.
    pub(super) fn find(&self, revision: i64, key: u32) -> Option<u32> {
        let from = self.sorted.partition_point(|&(seen, ..)| seen < revision);
        let same = self.sorted[from..].iter().take_while(|&&(seen, ..)| seen == revision);
        let found = same.copied().find(|&(_, of, _)| of == key).map(|(.., place)| place);
        found.or_else(|| self.late.get(&(revision, key)).copied())
    }

    /// The place of the first event after this revision.
    pub(super) fn after(&self, revision: i64) -> Option<u32> {
        let place = self.sorted.partition_point(|&(seen, ..)| seen <= revision);
        self.sorted.get(place).map(|&(.., place)| place)
    }

    /// Notes an event; the place of the one that showed the same before.
    fn insert(&mut self, revision: i64, key: u32, place: u32) -> Option<u32> {
        if self.sorted.last().is_some_and(|&(last, ..)| last >= revision)
            && let Some(before) = self.find(revision, key)
        {
            return Some(before);
        }
        match self.sorted.last() {
            Some(&(last, ..)) if last > revision => drop(self.late.insert((revision, key), place)),
            _ => self.sorted.push((revision, key, place)),
        }
        None
    }

    /// The lowest and the highest revision of an event, each with the place of its item.
    pub(super) fn ends(&self) -> Option<[(i64, u32); 2]> {
        let late = self.late.iter().map(|(&(revision, _), &place)| (revision, place));
        let first = self.sorted.first().map(|&(revision, _, place)| (revision, place));
        let last = self.sorted.last().map(|&(revision, _, place)| (revision, place))?;
        Some([late.chain(first).min()?, last])
    }
}

/// What came last among the events that have an order with each other.
#[derive(Default, Clone, Copy)]
struct Last {
    revision: Option<(i64, u32)>,
    /// The latest begin of a write among them.
    began: Option<(u64, u32)>,
}

/// An event of the opening.
#[derive(Clone, Copy)]
struct Event {
    place: u32,
    key: u32,
    value: Content,
    among: Option<u32>,
}

impl Sequence<'_> {
    /// Adds what is wrong, and returns what was shown.
    pub(super) fn judge(&self, broken: &mut Vec<Broken>) -> Seen {
        let mut seen = Seen::default();
        // Where each key has an order of its own, by its number; else all under 0.
        let mut last: FxHashMap<u32, Last> = FxHashMap::default();
        // By key: the latest begin of a read that saw what had come.
        let mut read: FxHashMap<u32, (u64, u32, u32)> = FxHashMap::default();
        // Writes whose events have no revisions.
        let mut unnumbered: FxHashMap<u32, u32> = FxHashMap::default();
        for (place, item) in (0..).zip(&self.opening.items) {
            let event = match (item.what, item.revision) {
                (What::Event { key, value, place: among }, _) => Event { place, key, value, among },
                (What::Bookmark, Some(revision)) => {
                    seen.bookmark = seen.bookmark.max(Some((revision, place)));
                    continue;
                }
                (What::Bookmark, None) => continue,
            };
            let scope = if self.allowed.per_key { event.key + 1 } else { 0 };
            let last = last.entry(scope).or_default();
            if let Some(revision) = item.revision {
                if let Some(before) = seen.insert(revision, event.key, place) {
                    if !self.allowed.again {
                        broken.push(self.again(before, event));
                    }
                    continue;
                }
                broken.extend(self.by_revision(revision, event, last, &seen));
                last.revision = last.revision.max(Some((revision, place)));
            }
            if self.written.is_invented(event.key, event.value) {
                broken.extend(self.invented(event, &seen));
            }
            let Some((write, of)) = self.written.of_event(event.key, event.value) else { continue };
            if item.revision.is_none()
                && let Some(before) = unnumbered.insert(write, place)
            {
                let is_acknowledged = of.shown_by == of.place && of.by_ns.is_some();
                if !self.allowed.again && is_acknowledged {
                    broken.push(self.again(before, event));
                }
                continue;
            }
            seen.writes.push(write);
            if item.revision.is_none() {
                seen.unnumbered.push((write, place));
            }
            broken.extend(self.by_time(event, of, last));
            last.began = last.began.max(Some((of.after_ns, place)));
            seen.latest = seen.latest.max(Some((of.after_ns, place)));
            if let Some(by_ns) = of.by_ns {
                let first = seen.earliest.get_or_insert((by_ns, place));
                *first = (*first).min((by_ns, place));
                if let Some(&(read_ns, by, before)) = read.get(&event.key)
                    && self.reads_hold
                    && by_ns + self.history.clock_error_ns() < read_ns
                {
                    broken.push(self.read_later(event, of, by, before));
                }
            }
            if let Some((read_ns, by)) = of.read_ns(self.history) {
                let latest = read.entry(event.key).or_insert((read_ns, by, place));
                *latest = (*latest).max((read_ns, by, place));
            }
        }
        seen
    }

    fn item(&self, place: u32) -> &Item {
        &self.opening.items[place as usize]
    }

    fn line(&self, place: u32) -> String {
        words::item(self.history, self.item(place))
    }

    fn change(&self, event: Event) -> String {
        let revision = self.item(event.place).revision;
        words::change(self.history, event.key, event.value, revision)
    }

    fn again(&self, before: u32, event: Event) -> Broken {
        Broken {
            rule: Rule::Again,
            message: format!(
                "{} showed {} twice within one opening",
                words::feed(self.opening),
                self.change(event)
            ),
            evidence: vec![self.line(before), self.line(event.place)],
        }
    }

    /// What revisions alone say of an event that is new.
    fn by_revision(&self, revision: i64, event: Event, last: &Last, seen: &Seen) -> Option<Broken> {
        if let Some((bookmark, place)) = seen.bookmark
            && revision <= bookmark
            && !self.allowed.per_key
        {
            return Some(Broken {
                rule: Rule::AfterBookmark,
                message: format!(
                    "{} showed {} only after its bookmark at {bookmark}, which says that all before it had come",
                    words::feed(self.opening),
                    self.change(event)
                ),
                evidence: vec![self.line(place), self.line(event.place)],
            });
        }
        if let Some(from) = self.opening.from.filter(|&from| revision < from && !self.allowed.again)
        {
            return Some(Broken {
                rule: Rule::OutOfOrder,
                message: format!(
                    "{} showed {}, and was asked for what comes from revision {from} on",
                    words::feed(self.opening),
                    self.change(event)
                ),
                evidence: vec![
                    format!(
                        "line {}: this feed was opened from revision {from} on",
                        self.opening.line
                    ),
                    self.line(event.place),
                ],
            });
        }
        let (highest, place) = last.revision?;
        if revision < highest {
            return Some(Broken {
                rule: Rule::OutOfOrder,
                message: format!(
                    "{} went back in time: {} came after revision {highest}",
                    words::feed(self.opening),
                    self.change(event)
                ),
                evidence: vec![self.line(place), self.line(event.place)],
            });
        }
        let was_in_message = matches!(self.item(place).what, What::Event { place: Some(_), .. });
        (revision == highest && event.among == Some(0) && was_in_message).then(|| Broken {
            rule: Rule::Split,
            message: format!(
                "{} showed the changes of one transaction, revision {revision}, in two messages",
                words::feed(self.opening)
            ),
            evidence: vec![self.line(place), self.line(event.place)],
        })
    }

    /// An event that shows what nobody wrote. It may be older than the recording, unless one whose
    /// write is known came before it.
    fn invented(&self, event: Event, seen: &Seen) -> Option<Broken> {
        let failed = self.written.failed(event.key, event.value);
        let (_, earlier) = seen.earliest.filter(|_| !self.allowed.per_key).or_else(|| {
            // Whatever failed was asked for while clients were recorded.
            failed.map(|_| (0, event.place))
        })?;
        let operations = &self.history.operations;
        let refused =
            failed.map(|write| words::operation(self.history, &operations[write.place as usize]));
        let why = if refused.is_some() { "which certainly failed" } else { "which nobody wrote" };
        let before = (earlier != event.place && refused.is_none()).then(|| self.line(earlier));
        Some(Broken {
            rule: Rule::Invented,
            message: format!("{} showed {}, {why}", words::feed(self.opening), self.change(event)),
            evidence: before.into_iter().chain([self.line(event.place)]).chain(refused).collect(),
        })
    }

    /// A change that was in force before another one began comes first.
    fn by_time(&self, event: Event, write: &Write, last: &Last) -> Option<Broken> {
        let (began_ns, place) = last.began?;
        let by_ns = write.by_ns?;
        if by_ns + self.history.clock_error_ns() >= began_ns {
            return None;
        }
        let What::Event { key, value, .. } = self.item(place).what else { return None };
        let (_, later) = self.written.of_event(key, value)?;
        let operations = &self.history.operations;
        Some(Broken {
            rule: Rule::OutOfOrder,
            message: format!(
                "{} showed {} after a change that began when it was in force already",
                words::feed(self.opening),
                self.change(event)
            ),
            evidence: vec![
                self.line(place),
                self.line(event.place),
                words::operation(self.history, &operations[write.shown_by as usize]),
                words::operation(self.history, &operations[later.place as usize]),
            ],
        })
    }

    /// The feed says that the value which a read saw had been replaced long before.
    fn read_later(&self, event: Event, write: &Write, read: u32, before: u32) -> Broken {
        let operations = &self.history.operations;
        Broken {
            rule: Rule::OutOfOrder,
            message: format!(
                "{} has another order than reads: {} was in force, and then a read still saw what came before it",
                words::feed(self.opening),
                self.change(event)
            ),
            evidence: vec![
                self.line(before),
                self.line(event.place),
                words::operation(self.history, &operations[write.shown_by as usize]),
                words::operation(self.history, &operations[read as usize]),
            ],
        }
    }
}
