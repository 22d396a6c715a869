//! Finds changes that a subscription failed to deliver, by comparing it with the clients' writes
//! and with all other feeds.

use rustc_hash::FxHashMap;

use super::clock::NEVER;
use super::context::{Context, compacted, first_revision};
use super::known::{Event, Known};
use super::seen::{Progress, Seen};
use super::sequence::Shown;
use super::written::{LatestTwo, Match, NONE, Write};
use super::{Broken, Rule, windows, words};
use crate::history::feeds::{Filter, Opening, What};

/// Returns the two latest write deadlines of each key. Empty unless feeds may coalesce changes.
pub(super) fn last_writes(context: &Context<'_>) -> Vec<LatestTwo> {
    if !context.allowed.coalesced {
        return Vec::new();
    }
    let mut by_key = vec![LatestTwo::default(); context.written.keys.len()];
    for write in &context.written.writes {
        by_key[write.key as usize].add(write.by_ns);
    }
    by_key
}

/// Checks one subscription for missing events.
pub(super) struct Missing<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) number: usize,
    pub(super) seen: &'a Seen,
    pub(super) known: &'a Known,
    pub(super) shown: &'a Shown,
    pub(super) last_writes: &'a [LatestTwo],
}

impl<'a> Missing<'a> {
    fn opening(&self) -> &'a Opening {
        self.context.opening(self.number)
    }

    fn line(&self, item: u32) -> String {
        words::item(self.context, &self.opening().items[item as usize])
    }

    fn watches(&self, key: u32) -> bool {
        self.seen.watches(self.context, self.opening(), key)
    }

    fn progress(&self, key: u32) -> Progress {
        self.seen.progress(self.context.allowed.scope(key))
    }

    /// Returns the key of a single-key subscription, if any event has that key.
    fn only_key(&self) -> Option<u32> {
        let Some(Filter::Key(key)) = &self.opening().filter else { return None };
        self.context.history.feeds.keys.find(key).map(|key| key as u32)
    }

    /// Finds an event that another feed delivered and that this subscription skipped.
    pub(super) fn by_revision(&self) -> Option<Broken> {
        let (context, opening, seen) = (self.context, self.opening(), self.seen);
        // If the start revision is unknown, every change after the first event is required.
        let first_owed = |progress: &Progress| {
            let first = first_revision(opening)
                .or(progress.lowest_revision.map(|it| it.saturating_add(1)))?;
            Some(
                compacted(opening)
                    .map_or(first, |compacted| first.max(compacted.saturating_add(1))),
            )
        };
        let complete = |key: u32| seen.complete_up_to(context.allowed.scope(key));
        let is_passed =
            |event: &Event| complete(event.key).is_some_and(|it| event.revision <= it.0);
        // After a long idle period, events that other feeds delivered before it are required too.
        let silent_ns = context.clock.silence(opening).map(|(_, from_ns)| from_ns);
        let is_overdue = |event: &Event| {
            silent_ns.is_some_and(|from_ns| context.clock.arrived(event.item(context)) < from_ns)
        };
        // With coalescing, a later change of the same key may replace an event.
        let mut last_revisions: FxHashMap<u32, i64> = FxHashMap::default();
        if context.allowed.coalesced {
            silent_ns?;
            for item in &opening.items {
                if let What::Event { key, .. } = item.what {
                    let last = last_revisions.entry(key).or_insert(i64::MIN);
                    *last = item.revision.unwrap_or(i64::MAX).max(*last);
                }
            }
        }
        let is_owed = |event: &Event| match context.allowed.coalesced {
            true => {
                is_overdue(event)
                    && last_revisions.get(&event.key).is_none_or(|last| *last < event.revision)
            }
            false => is_passed(event) || is_overdue(event),
        };
        let is_numbered = |key: u32| {
            let of_key =
                |what: What| matches!(what, What::Event { key: other, .. } if other == key);
            !opening.items.iter().any(|item| item.revision.is_none() && of_key(item.what))
        };
        let is_lost = |event: &&Event| {
            event.opening as usize != self.number
                && self.watches(event.key)
                && seen.find(event.revision, event.key).is_none()
                && first_owed(&self.progress(event.key)).is_some_and(|it| it <= event.revision)
                && is_owed(event)
        };
        let all = || seen.scopes.values().copied().chain([Progress::default()]);
        let lowest = all().filter_map(|progress| first_owed(&progress)).min()?;
        let highest =
            all().map(|progress| progress.highest_revision).chain([seen.bookmark]).max()?;
        let highest = if silent_ns.is_some() { i64::MAX } else { highest?.0 };
        let event = self.known.between(self.only_key(), [lowest, highest]).find(is_lost);
        let event = event.filter(|event| is_numbered(event.key))?;
        let first = first_owed(&self.progress(event.key))?;
        let (rule, lost) = match is_passed(event) && !context.allowed.coalesced {
            true => (Rule::Lost, "lost"),
            false => (Rule::NeverCame, "never delivered"),
        };
        let next = seen.after(event.revision).filter(|_| !context.allowed.per_key);
        let next = next.or(complete(event.key).map(|(_, item)| item));
        let evidence = [
            format!(
                "line {}: the subscription started and must deliver every change from revision \
                 {first} on",
                opening.line
            ),
            words::item(context, event.item(context)),
        ];
        Some(Broken {
            rule,
            message: format!(
                "{} {lost} {}, which {} delivered",
                words::feed(opening),
                words::event(context, event.item(context)),
                words::feed(context.opening(event.opening as usize))
            ),
            evidence: evidence.into_iter().chain(next.map(|item| self.line(item))).collect(),
        })
    }

    /// Finds an undelivered write that real-time order requires. Such a write was invoked after the
    /// subscription started or a delivered write completed. It completed before a delivered write
    /// was invoked, before a bookmark, or before the final idle period.
    pub(super) fn by_time(&self) -> Option<Broken> {
        let (context, opening, seen) = (self.context, self.opening(), self.seen);
        let before_first = first_revision(opening).map(|first| first.saturating_sub(1));
        let opened_ns = context.clock.owes_after(opening).unwrap_or(NEVER);
        let opened_ns =
            opened_ns.min(before_first.map_or(NEVER, |it| self.known.reached_by_ns(it)));
        let compacted_ns = compacted(opening).map_or(0, |it| self.known.reached_by_ns(it));
        let bookmark_ns = seen.bookmark.map_or(0, |(it, _)| self.known.not_passed_before_ns(it));
        let silent_ns = context.clock.silence(opening).map_or(0, |(_, from_ns)| from_ns);
        let span = |progress: &Progress| {
            let passed_ns = progress.latest.map_or(0, |it| it.0).max(bookmark_ns);
            (opened_ns.min(progress.first_by_ns).max(compacted_ns), passed_ns)
        };
        let unseen = span(&Progress::default());
        let widen = |all: (u64, u64), one: (u64, u64)| (all.0.min(one.0), all.1.max(one.1));
        let widest = seen.scopes.values().map(span).fold(unseen, widen);
        let span_of =
            |key| if context.allowed.per_key { span(&self.progress(key)) } else { widest };

        // For each key, the latest time at which a delivered change can have taken effect.
        let mut shown_ns: FxHashMap<u32, u64> = FxHashMap::default();
        for window in seen.windows.iter().filter(|_| context.allowed.coalesced) {
            let latest_ns = shown_ns.entry(window.key).or_default();
            *latest_ns = window.by_ns.max(*latest_ns);
        }
        let is_replaced = |write: &Write| {
            let other_ns = self.last_writes[write.key as usize].without(write.by_ns);
            shown_ns.get(&write.key).is_some_and(|&by_ns| by_ns >= write.after_ns)
                || write.by_ns >= silent_ns && other_ns >= Some(write.after_ns)
        };
        let mut ambiguous = Vec::new();
        let mut is_lost = |&number: &u32| {
            let write = context.write(number);
            let (from_ns, passed_ns) = span_of(write.key);
            let is_shown = self.shown.last(number).is_some_and(|it| it.0 == self.number);
            if is_shown && write.group == NONE
                || !write.causes_event
                || write.after_ns <= from_ns
                || write.by_ns >= passed_ns.max(silent_ns)
                || !self.watches(write.key)
            {
                return false;
            }
            if context.allowed.coalesced {
                return !is_shown && !is_replaced(write);
            }
            if write.group != NONE {
                ambiguous.push(number);
            }
            write.group == NONE
        };
        let writes = &context.written.writes;
        let first = writes.partition_point(|write| write.after_ns <= widest.0) as u32;
        let end = writes.partition_point(|write| write.after_ns < widest.1.max(silent_ns)) as u32;
        let lost = match self.only_key().map(|key| context.written.of_key(key)) {
            Some(all) => {
                let from_first = all[all.partition_point(|&it| it < first)..].iter().copied();
                from_first.take_while(|&it| it < end).find(&mut is_lost)
            }
            None => (first..end).find(&mut is_lost),
        };
        let write =
            context.write(lost.or_else(|| windows::write_without_event(context, seen, ambiguous))?);
        // With coalescing, a skipped change may just be waiting to be merged into a later one.
        let may_wait = context.allowed.coalesced
            && self.last_writes[write.key as usize].without(write.by_ns) >= Some(write.after_ns);
        self.lost(write, write.by_ns < span_of(write.key).1 && !may_wait)
    }

    /// Builds the violation for an undelivered write. `is_passed` is true if the feed went on to
    /// later changes (safety), and false if it went idle (liveness).
    fn lost(&self, write: &Write, is_passed: bool) -> Option<Broken> {
        let (context, opening) = (self.context, self.opening());
        let mut evidence = vec![words::operation(context, write.operation)];
        if write.confirmed_by != write.operation {
            evidence.push(words::operation(context, write.confirmed_by));
        }
        if write.is_ambiguous {
            evidence.push(
                "other writes account for all delivered events that match this write, so this \
                 write has no event of its own"
                    .into(),
            );
        }
        let what = words::change(context, write.key, write.value, None);
        if !is_passed {
            let (end, _) = context.clock.silence(opening)?;
            evidence.push(format!(
                "line {}: the subscription was still open and had delivered nothing for {} ms",
                end.line,
                end.waited_ms.unwrap_or_default()
            ));
            let message = format!("{} never delivered {what}", words::feed(opening));
            return Some(Broken { rule: Rule::NeverCame, message, evidence });
        }
        let scope = context.allowed.scope(write.key);
        let is_later = |&(_, other): &(u32, u32)| {
            let other = context.write(other);
            context.allowed.scope(other.key) == scope && write.by_ns < other.after_ns
        };
        let matches = (0..).zip(&context.written.matches[self.number]);
        let unique = matches.filter_map(|(item, found)| match found {
            Match::Unique(other) => Some((item, *other)),
            _ => None,
        });
        let latest = self.progress(write.key).latest.map(|(_, item, other)| (item, other));
        // Cite the first event that proves the loss, so that the reader can compare the two.
        evidence.push(match unique.chain(latest).find(is_later) {
            Some((item, later)) => {
                let invoked_ns = context.operation(context.write(later).operation).invoked_ns;
                format!(
                    "{}, written after {}",
                    self.line(item),
                    context.history.moment(invoked_ns, 6)
                )
            }
            None => self.line(self.seen.bookmark?.1),
        });
        let message = format!("{} lost {what}", words::feed(opening));
        Some(Broken { rule: Rule::Lost, message, evidence })
    }
}
