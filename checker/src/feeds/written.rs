//! When each written value came into force, from what clients did and saw.

use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};

use crate::history::History;
use crate::history::feeds::{Content, content};
use crate::history::operation::{Operation, Outcome};
use crate::history::parts::parts;
use crate::history::values::ValueId;

/// The value of one write.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    /// The number of its key: one more than its place, and 0 for operations without a key.
    pub(super) key: u32,
    /// The place of the write among the operations.
    pub(super) place: u32,
    /// It came into force after this.
    pub(super) after_ns: u64,
    /// It was in force by this, as it returned or was read; `None` if nobody knows that it was.
    pub(super) by_ns: Option<u64>,
    /// The operation that shows it.
    pub(super) shown_by: u32,
    /// The read of it that began last.
    read: Option<u32>,
    /// Whether other operations wrote the same to the same key.
    is_repeated: bool,
    /// Whether all that wrote it certainly failed.
    pub(super) has_failed: bool,
}

impl Write {
    /// When a read of it began, at the latest, and which one.
    pub(super) fn read_ns(&self, history: &History) -> Option<(u64, u32)> {
        self.read.map(|place| (history.operations[place as usize].invoked_ns, place))
    }

    /// Whether it happened exactly once, if it happened.
    fn is_certain(&self) -> bool {
        !self.is_repeated && !self.has_failed
    }
}

/// All written values of the history.
pub(super) struct Written {
    writes: Vec<Write>,
    places: FxHashMap<Packed, u32>,
    /// Writes by the time at which they began.
    by_begin: Vec<u32>,
    /// The same for each key.
    by_key: Vec<Vec<u32>>,
    /// The numbers of the feeds' keys here; `None` where no operation has the key.
    keys: Vec<Option<u32>>,
    /// Keys on which something else than reads and writes was done.
    others: FxHashSet<u32>,
    /// Whether something was done to the whole store.
    whole: bool,
}

/// A key with a value in 12 bytes, in place of 24: there is one for each write.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Packed([u32; 3]);

impl Packed {
    /// A history has far fewer than 2^30 keys.
    fn of(key: u32, value: Content) -> Packed {
        let (kind, bits) = match value {
            Content::Null => (0, 0),
            Content::Integer(integer) => (1, integer as u64),
            Content::Text(number) => (2, u64::from(number)),
        };
        Packed([key << 2 | kind, bits as u32, (bits >> 32) as u32])
    }
}

enum Deed {
    Read(ValueId),
    Write(ValueId),
    /// It leaves no value, or says nothing.
    Nothing,
    Other,
}

fn deed(history: &History, operation: &Operation) -> Deed {
    match history.function(operation) {
        "read" | "get" => match (operation.outcome, operation.observed()) {
            (Outcome::Ok, Some(seen)) => Deed::Read(seen),
            _ => Deed::Nothing,
        },
        "write" | "put" if operation.argument == ValueId::NULL => Deed::Nothing,
        "write" | "put" => Deed::Write(operation.argument),
        "delete" => Deed::Nothing,
        "cas" => match history.values.pair(operation.argument) {
            Some((_, ValueId::NULL)) => Deed::Nothing,
            Some((_, new)) => Deed::Write(new),
            None => Deed::Other,
        },
        _ => Deed::Other,
    }
}

fn key_of(operation: &Operation) -> u32 {
    operation.key.map_or(0, |key| key.index() as u32 + 1)
}

impl Written {
    pub(super) fn of(history: &History) -> Written {
        let feeds = &history.feeds;
        let keys = feeds.keys.iter().map(|name| match history.keys.find(name) {
            Some(place) => Some(place as u32 + 1),
            None => name.is_empty().then_some(0),
        });
        let is_write = |operation: &&Operation| matches!(deed(history, operation), Deed::Write(_));
        let n_writes = history.operations.iter().filter(is_write).count();
        let mut written = Written {
            writes: Vec::with_capacity(n_writes),
            places: FxHashMap::with_capacity_and_hasher(n_writes, FxBuildHasher),
            by_begin: Vec::new(),
            by_key: vec![Vec::new(); history.keys.len() + 1],
            keys: keys.collect(),
            others: FxHashSet::default(),
            whole: false,
        };
        // Texts that no event has get numbers past those that events have.
        let mut texts: FxHashMap<String, u32> = FxHashMap::default();
        let first = feeds.text_count();
        let mut content_of = |value: ValueId| match value.integer() {
            Some(integer) => Content::Integer(integer),
            None => content(&history.value(value), |text| {
                feeds.text_number(text).unwrap_or_else(|| {
                    let next = (first + texts.len()) as u32;
                    *texts.entry(text.to_owned()).or_insert(next)
                })
            }),
        };
        let has_parts = history.header.as_ref().and_then(parts).is_some();
        let mut reads = Vec::new();
        for (place, operation) in (0..).zip(&history.operations) {
            match deed(history, operation) {
                Deed::Read(seen) if seen != ValueId::NULL => reads.push((place, seen)),
                Deed::Read(_) | Deed::Nothing => {}
                Deed::Write(value) => written.take(place, operation, content_of(value)),
                // Workloads that run side by side have keys of their own.
                Deed::Other if operation.key.is_none() && has_parts => {}
                Deed::Other if operation.key.is_none() && !history.keys.is_empty() => {
                    written.whole = true;
                }
                Deed::Other => drop(written.others.insert(key_of(operation))),
            }
        }
        for (place, seen) in reads {
            written.take_read(history, place, content_of(seen));
        }
        written.sort();
        written
    }

    fn take(&mut self, place: u32, operation: &Operation, value: Content) {
        let key = key_of(operation);
        let has_failed = operation.outcome == Outcome::Fail;
        let next = self.writes.len() as u32;
        let known = *self.places.entry(Packed::of(key, value)).or_insert(next);
        if known != next {
            let write = &mut self.writes[known as usize];
            write.is_repeated = true;
            write.has_failed &= has_failed;
            return;
        }
        self.writes.push(Write {
            key,
            place,
            after_ns: operation.invoked_ns,
            by_ns: operation.returned_ns().filter(|_| operation.outcome == Outcome::Ok),
            shown_by: place,
            read: None,
            is_repeated: false,
            has_failed,
        });
    }

    fn take_read(&mut self, history: &History, place: u32, seen: Content) {
        let operation = &history.operations[place as usize];
        let (Some(&write), Some(returned_ns)) =
            (self.places.get(&Packed::of(key_of(operation), seen)), operation.returned_ns())
        else {
            return;
        };
        let write = &mut self.writes[write as usize];
        if write.by_ns.is_none_or(|by_ns| returned_ns < by_ns) {
            (write.by_ns, write.shown_by) = (Some(returned_ns), place);
        }
        let last = write.read_ns(history).max(Some((operation.invoked_ns, place)));
        write.read = last.map(|(_, place)| place);
    }

    fn sort(&mut self) {
        let mut by_begin: Vec<u32> = (0..self.writes.len() as u32).collect();
        by_begin.sort_by_key(|&write| self.writes[write as usize].after_ns);
        for &write in &by_begin {
            self.by_key[self.writes[write as usize].key as usize].push(write);
        }
        self.by_begin = by_begin;
    }

    /// Whether all that is done to this key are reads and writes.
    fn is_plain(&self, key: u32) -> bool {
        !self.whole && !self.others.contains(&key)
    }

    /// The one write that an event shows, if there is exactly one.
    pub(super) fn of_event(&self, key: u32, value: Content) -> Option<(u32, &Write)> {
        let key = self.keys[key as usize].filter(|&key| self.is_plain(key))?;
        let place = *self.places.get(&Packed::of(key, value))?;
        Some((place, &self.writes[place as usize])).filter(|(_, write)| write.is_certain())
    }

    /// Whether clients write to this key of an event, and nobody ever wrote this value to it, or
    /// each write of it certainly failed.
    pub(super) fn is_invented(&self, key: u32, value: Content) -> bool {
        let Some(key) = self.keys[key as usize] else { return false };
        if value == Content::Null || !self.is_plain(key) || self.by_key[key as usize].is_empty() {
            return false;
        }
        self.places
            .get(&Packed::of(key, value))
            .is_none_or(|&write| self.writes[write as usize].has_failed)
    }

    /// The write that failed, if that is what an event shows.
    pub(super) fn failed(&self, key: u32, value: Content) -> Option<&Write> {
        let place = *self.places.get(&Packed::of(self.keys[key as usize]?, value))?;
        Some(&self.writes[place as usize]).filter(|write| write.has_failed)
    }

    /// How many there are.
    pub(super) fn count(&self) -> usize {
        self.writes.len()
    }

    /// The writes that certainly happened once and began after `from_ns`, of one key or of all.
    pub(super) fn since(
        &self,
        key: Option<u32>,
        from_ns: u64,
    ) -> impl Iterator<Item = (u32, &Write, u64)> {
        let all = key.map_or(&self.by_begin, |key| &self.by_key[key as usize]);
        let begin = all.partition_point(|&write| self.writes[write as usize].after_ns <= from_ns);
        all[begin..].iter().filter_map(|&place| {
            let write = &self.writes[place as usize];
            let by_ns = write.by_ns.filter(|_| write.is_certain() && self.is_plain(write.key))?;
            Some((place, write, by_ns))
        })
    }
}
