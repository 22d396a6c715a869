//! Checks the events of one subscription for spurious, duplicate and out-of-order deliveries.

use rustc_hash::{FxHashMap, FxHashSet};

use super::clock::NEVER;
use super::context::Context;
use super::seen::{Progress, Seen};
use super::windows::{self, Window};
use super::written::{Match, NONE, Write};
use super::{Broken, Rule, words};
use crate::history::feeds::{Content, Item, Opening, What};

/// The last event that delivered each write. Shared by all subscriptions to avoid rebuilding it.
pub(super) struct Shown(Vec<[u32; 2]>);

impl Shown {
    pub(super) fn new(n_writes: usize) -> Shown {
        Shown(vec![[0; 2]; n_writes])
    }

    /// Returns the (subscription, item) that last delivered `write`.
    pub(super) fn last(&self, write: u32) -> Option<(usize, u32)> {
        let [opening, item] = self.0[write as usize];
        Some((opening.checked_sub(1)? as usize, item))
    }

    fn set(&mut self, write: u32, opening: usize, item: u32) {
        self.0[write as usize] = [opening as u32 + 1, item];
    }
}

/// An event of the subscription under check, with the writes that it matches.
#[derive(Clone, Copy)]
struct Event {
    item: u32,
    key: u32,
    value: Content,
    revision: Option<i64>,
    starts_message: bool,
    found: Match,
}

/// Checks the event sequence of one subscription, and returns its delivery log.
pub(super) fn judge(
    context: &Context<'_>,
    number: usize,
    shown: &mut Shown,
    broken: &mut Vec<Broken>,
) -> Seen {
    let opening = context.opening(number);
    let is_unnumbered = |item: &Item| item.revision.is_none();
    let mut sequence = Sequence {
        context,
        number,
        opening,
        shown,
        broken,
        may_repeat_anything: context.allowed.again && opening.items.iter().any(is_unnumbered),
        seen: Seen::default(),
        reads: FxHashMap::default(),
        transactions: FxHashMap::default(),
        groups: FxHashSet::default(),
        old: FxHashSet::default(),
    };
    let mut scopes: FxHashMap<u32, Progress> = FxHashMap::default();
    for ((item, line), &found) in (0..).zip(&opening.items).zip(&context.written.matches[number]) {
        let revision = line.revision;
        let What::Event { key, value, place } = line.what else {
            sequence.seen.bookmark = sequence.seen.bookmark.max(revision.map(|it| (it, item)));
            continue;
        };
        let event = Event { item, key, value, revision, starts_message: place == Some(0), found };
        sequence.take(event, scopes.entry(context.allowed.scope(key)).or_default());
    }
    sequence.seen.scopes = scopes;
    sequence.seen
}

struct Sequence<'a> {
    context: &'a Context<'a>,
    number: usize,
    opening: &'a Opening,
    shown: &'a mut Shown,
    broken: &'a mut Vec<Broken>,
    /// Whether duplicates are allowed and some events lack the revision that would identify them.
    may_repeat_anything: bool,
    seen: Seen,
    /// Per key, the latest read of a delivered value, as (invocation time, read, item).
    reads: FxHashMap<u32, (u64, u32, u32)>,
    /// Last delivered item of each operation that has several writes.
    transactions: FxHashMap<u32, u32>,
    /// Write groups from which a write has been delivered.
    groups: FxHashSet<u32>,
    /// Keys and values of the events that may predate the history.
    old: FxHashSet<(u32, Content)>,
}

impl<'a> Sequence<'a> {
    fn take(&mut self, event: Event, progress: &mut Progress) {
        let (context, item) = (self.context, self.item(event.item));
        if self.opening.filter.is_none() {
            self.seen.keys.insert(event.key);
        }
        let group = match event.found {
            Match::Unique(write) => context.write(write).group,
            Match::Among(group) => group,
            Match::Uncompared | Match::Unwritten => NONE,
        };
        let before = event.revision.and_then(|it| self.seen.insert(it, event.key, event.item));
        if before.is_some_and(|before| self.repeats_revision(before, event)) {
            return;
        }
        let is_redelivery = context.is_redelivery(self.opening, item);
        let may_repeat = context.allowed.again
            && group != NONE
            && !self.groups.insert(group)
            && (self.may_repeat_anything || before.is_some());
        if let Match::Unique(write) = event.found {
            self.after_invocation(event, context.write(write));
            if self.repeats_write(event, write) {
                return;
            }
        }
        if let Some(revision) = event.revision.filter(|_| !is_redelivery && !may_repeat) {
            self.by_revision(revision, event, progress);
            progress.highest_revision = progress.highest_revision.max(Some((revision, event.item)));
            progress.lowest_revision =
                Some(progress.lowest_revision.map_or(revision, |lowest| lowest.min(revision)));
        }
        let may_be_old = !matches!(event.found, Match::Unique(_) | Match::Uncompared)
            && (progress.recorded.is_none()
                || is_redelivery
                || context.allowed.again && self.old.contains(&(event.key, event.value)))
            && context.may_be_old(self.opening, item, event.found);
        if may_be_old {
            self.old.insert((event.key, event.value));
        }
        let is_new_change = !may_be_old && !may_repeat;
        let mut by_ns = if is_new_change { context.clock.arrived(item) } else { NEVER };
        match event.found {
            Match::Unwritten if !may_be_old => return self.invented(event, progress),
            Match::Unwritten | Match::Uncompared => return,
            _ if is_redelivery => return,
            _ if !is_new_change => {}
            Match::Unique(write) => {
                self.by_write(event, write, progress);
                by_ns = by_ns.min(context.write(write).by_ns);
            }
            Match::Among(group) => {
                let from_ns = progress.latest.map_or(0, |(after_ns, ..)| after_ns);
                let first = windows::first_candidate(&context.written, group, from_ns);
                let first = first.map(|write| (context.write(write).after_ns, event.item, write));
                progress.latest = progress.latest.max(first);
            }
        }
        if is_new_change {
            progress.recorded = Some(event.item);
            progress.first_by_ns = progress.first_by_ns.min(by_ns);
        }
        if context.allowed.coalesced || !context.written.groups.is_empty() {
            let after_ns = progress.latest.map_or(0, |(after_ns, ..)| after_ns);
            let Event { item, key, .. } = event;
            self.seen.windows.push(Window { after_ns, by_ns, item, key, group, is_new_change });
        }
    }

    fn item(&self, item: u32) -> &'a Item {
        &self.opening.items[item as usize]
    }

    fn line(&self, item: u32) -> String {
        words::item(self.context, self.item(item))
    }

    fn operation(&self, number: u32) -> String {
        words::operation(self.context, number)
    }

    fn change(&self, event: Event) -> String {
        words::change(self.context, event.key, event.value, event.revision)
    }

    /// Records a violation whose message is the feed's name followed by `detail`.
    fn report(&mut self, rule: Rule, what: String, evidence: Vec<String>) {
        let message = format!("{} {what}", words::feed(self.opening));
        self.broken.push(Broken { rule, message, evidence });
    }

    fn again(&mut self, before: u32, event: Event) {
        if !self.context.allowed.again {
            let what = format!("delivered {} twice within one subscription", self.change(event));
            self.report(Rule::Again, what, vec![self.line(before), self.line(event.item)]);
        }
    }

    /// Checks an event that has the same key and revision as item `before`. Returns true if it
    /// definitely is not a further change of the same transaction.
    fn repeats_revision(&mut self, before: u32, event: Event) -> bool {
        let What::Event { value, .. } = self.item(before).what else { return false };
        let written = &self.context.written;
        let has_values = ![value, event.value].contains(&Content::UNSTATED);
        if !written.is_compared(event.key) {
            let is_same = has_values && value == event.value;
            if is_same {
                self.again(before, event);
            }
            return is_same;
        }
        if written.keys[event.key as usize].is_rewritten {
            return false;
        }
        if has_values && value != event.value {
            let what = format!(
                "delivered {} and also a different value at the same revision",
                self.change(event)
            );
            self.report(Rule::Contradicted, what, vec![self.line(before), self.line(event.item)]);
        } else {
            self.again(before, event);
        }
        true
    }

    /// Records the delivery of `write`. Returns whether this subscription had already delivered it.
    fn repeats_write(&mut self, event: Event, write: u32) -> bool {
        let context = self.context;
        let Some((opening, before)) = self.shown.last(write) else {
            self.shown.set(write, self.number, event.item);
            return false;
        };
        let earlier = &context.opening(opening).items[before as usize];
        let is_same_opening = opening == self.number;
        let revisions = earlier.revision.zip(event.revision);
        if revisions.is_some_and(|(one, other)| one != other) {
            if !context.has_retries {
                let what = format!(
                    "delivered {}, but the same write was also delivered with a different \
                         revision",
                    self.change(event)
                );
                let operation = self.operation(context.write(write).operation);
                let evidence =
                    vec![words::item(context, earlier), self.line(event.item), operation];
                let rule = if is_same_opening { Rule::Again } else { Rule::Contradicted };
                self.report(rule, what, evidence);
            }
        } else if is_same_opening && (revisions.is_some() || !context.has_retries) {
            self.again(before, event);
        }
        if !is_same_opening || earlier.revision.is_none() {
            self.shown.set(write, self.number, event.item);
        }
        is_same_opening
    }

    fn after_invocation(&mut self, event: Event, write: &Write) {
        let item = self.item(event.item);
        if self.context.clock.arrived(item) < write.after_ns {
            let what = format!("delivered {} before that write was invoked", self.change(event));
            let evidence =
                vec![words::arrival(self.context, item), self.operation(write.operation)];
            self.report(Rule::Invented, what, evidence);
        }
    }

    /// Checks the revision of a new event against the bookmark, the start and earlier events.
    fn by_revision(&mut self, revision: i64, event: Event, progress: &Progress) {
        if let Some((bookmark, item)) = self.seen.bookmark.filter(|(it, _)| revision <= *it) {
            let what = format!(
                "delivered {} after its bookmark at revision {bookmark}, which guarantees that \
                 all changes up to that revision were already delivered",
                self.change(event)
            );
            let evidence = vec![self.line(item), self.line(event.item)];
            return self.report(Rule::AfterBookmark, what, evidence);
        }
        if let Some(from) = self.opening.from.filter(|&from| revision < from) {
            let what = format!(
                "delivered {}, although the subscription started at revision {from}",
                self.change(event)
            );
            let line = self.opening.line;
            let asked = format!("line {line}: the subscription started at revision {from}");
            return self.report(Rule::OutOfOrder, what, vec![asked, self.line(event.item)]);
        }
        let Some((highest, item)) = progress.highest_revision else { return };
        if revision < highest {
            let what = format!(
                "delivered revisions out of order: {} arrived after revision {highest}",
                self.change(event)
            );
            self.report(Rule::OutOfOrder, what, vec![self.line(item), self.line(event.item)]);
        } else if revision == highest && self.is_next_message(item, event) {
            let what = format!(
                "split the changes of one transaction (revision {revision}) across two messages"
            );
            self.report(Rule::Split, what, vec![self.line(item), self.line(event.item)]);
        }
    }

    fn is_next_message(&self, before: u32, event: Event) -> bool {
        event.starts_message && matches!(self.item(before).what, What::Event { place: Some(_), .. })
    }

    fn invented(&mut self, event: Event, progress: &Progress) {
        let failed = self.context.written.failed.get(&(event.key, event.value));
        let refused = failed.map(|&operation| self.operation(operation));
        let why = match (failed, event.value) {
            (Some(_), _) => "although that write definitely failed",
            (None, Content::Null) => "which no client requested",
            (None, _) => "which no client wrote",
        };
        let before = progress.recorded.filter(|_| failed.is_none()).map(|item| self.line(item));
        let evidence = before.into_iter().chain([self.line(event.item)]).chain(refused).collect();
        self.report(Rule::Invented, format!("delivered {}, {why}", self.change(event)), evidence);
    }

    /// Checks the first event of a uniquely matched write against real-time order and reads.
    fn by_write(&mut self, event: Event, number: u32, progress: &mut Progress) {
        let context = self.context;
        let write = context.write(number);
        if event.revision.is_none() {
            self.seen.unnumbered.push((number, event.item));
        }
        // A change that took effect before another was invoked must be delivered first.
        if let Some((_, item, later)) = progress.latest.filter(|it| write.by_ns < it.0) {
            let what = format!(
                "delivered changes out of order: {} took effect before another write was invoked, \
                 but arrived after that write's event",
                self.change(event)
            );
            let evidence = vec![
                self.line(item),
                self.line(event.item),
                self.operation(write.confirmed_by),
                self.operation(context.write(later).operation),
            ];
            self.report(Rule::OutOfOrder, what, evidence);
        }
        progress.latest = progress.latest.max(Some((write.after_ns, event.item, number)));
        if write.has_siblings && !context.allowed.per_key {
            self.by_transaction(event, write, progress);
        }
        progress.operation = Some(write.operation);
        if let Some(&(_, read, before)) = self.reads.get(&event.key).filter(|it| write.by_ns < it.0)
        {
            let what = format!(
                "disagrees with reads on the order of changes: {} had already taken effect, but a \
                 later read still returned a value that comes earlier in the feed",
                self.change(event)
            );
            let evidence = vec![
                self.line(before),
                self.line(event.item),
                self.operation(write.confirmed_by),
                self.operation(read),
            ];
            self.report(Rule::OutOfOrder, what, evidence);
        }
        if write.last_read != NONE {
            let read_ns = context.clock.invoked(context.operation(write.last_read));
            let latest = self.reads.entry(event.key).or_default();
            *latest = (*latest).max((read_ns, write.last_read, event.item));
        }
    }

    /// Checks that the changes of one transaction are consecutive and arrive in one message.
    fn by_transaction(&mut self, event: Event, write: &Write, progress: &Progress) {
        let Some(before) = self.transactions.insert(write.operation, event.item) else { return };
        let is_found_by_revision =
            event.revision.is_some() && self.item(before).revision == event.revision;
        let how = if progress.operation != Some(write.operation) {
            "with another change between them"
        } else if self.is_next_message(before, event) && !is_found_by_revision {
            "in two separate messages"
        } else {
            return;
        };
        let evidence =
            vec![self.line(before), self.line(event.item), self.operation(write.operation)];
        self.report(
            Rule::Split,
            format!("delivered the changes of one transaction {how}"),
            evidence,
        );
    }
}
