//! Checks grow-only sets that are read in full. The check is exact, and linear in the total size of
//! the reads.
//!
//! The states of such a set form a chain under inclusion, so its reads must too. The chain orders
//! everything: first the adds of the smallest result's elements, then the reads with that result,
//! then the adds of the next result's extra elements, and so on. Unobserved elements come last.
//! Within one step the order is free, so a linearization exists exactly if each element and read
//! can be placed no earlier than all previous steps and no later than its own return. If an element
//! is added several times, the first add to begin can be the effective one and the others can
//! follow at any later time, so the element must be present when the first add returns.
//!
//! Read results make up most of a history file, so they are parsed on demand and never stored.

use std::borrow::Cow;

use rustc_hash::FxHashMap;

use super::elements::{self, Item, Table, each_item};
use crate::history::History;
use crate::history::interval::{NEVER, interval};
use crate::history::operation::{Function, Operation, Outcome};
use crate::model::Value;

/// An operation's index and real-time interval.
#[derive(Clone, Copy)]
struct Span {
    place: u32,
    invoked_ns: i64,
    /// [`NEVER`] if the operation need not take effect.
    returned_ns: i64,
}

struct Read {
    span: Span,
    /// Number of elements that the read returned.
    size: usize,
}

/// The operations of one grow-only set.
pub(super) struct Chain<'a> {
    history: &'a History,
    /// The adds of each element, in invocation order.
    adds: Vec<Vec<Span>>,
    by_integer: Table,
    by_text: FxHashMap<Cow<'a, str>, u32>,
    /// Reads, sorted by result size and then by invocation.
    reads: Vec<Read>,
}

/// The shortest prefix of a set's history that is not linearizable.
pub(super) struct Cut {
    /// A linearization of the operations that returned before `stuck`.
    pub(super) prefix: Vec<usize>,
    /// The operation whose return ends the refuted prefix.
    pub(super) stuck: u32,
    /// The counterexample's operations, including all adds of the elements involved.
    pub(super) places: Vec<u32>,
    /// The elements involved in the counterexample.
    pub(super) values: Vec<Value>,
}

/// The operations and elements that refute a prefix of a set's history.
struct Refuted {
    spans: Vec<Span>,
    values: Vec<Value>,
}

/// The interval from `low` to `high` in which an element's add or a read must take effect.
#[derive(Clone, Copy)]
struct Moment {
    low: i64,
    high: i64,
    /// The operation invoked at `low`. `high_span` is the one that returns at `high`.
    low_span: Span,
    high_span: Span,
}

impl Moment {
    fn of(span: Span) -> Moment {
        Moment { low: span.invoked_ns, high: span.returned_ns, low_span: span, high_span: span }
    }
}

/// An element's constraints within one prefix of the history.
struct Element {
    moment: Moment,
    /// The first level whose reads contain the element.
    level: usize,
    is_required: bool,
}

/// Per-element state for scanning read results. Kept small, since each read may list every element.
#[derive(Clone, Copy)]
struct Mark {
    /// Index of the last read that contained the element.
    found_in: u32,
    /// The element's level, or [`UNSEEN`] or [`ABSENT`].
    level: u32,
}

/// Level of an element that no read has returned. `ABSENT` is for one with no add invoked yet.
const UNSEEN: u32 = u32::MAX;
const ABSENT: u32 = u32::MAX - 1;

/// The reads that returned the same result, and the size of that result.
struct Level {
    size: usize,
    reads: Vec<Span>,
}

/// An entry of the chain: an element's add, or a read with its level.
#[derive(Clone, Copy)]
enum What {
    Element(u32),
    Read(Span, usize),
}

impl<'a> Chain<'a> {
    /// Collects the operations at `indices`. Returns `None` unless they are all adds or full reads.
    pub(super) fn of(history: &'a History, places: &[u32]) -> Option<Chain<'a>> {
        let mut chain = Chain {
            history,
            adds: Vec::new(),
            by_integer: Table::default(),
            by_text: FxHashMap::default(),
            reads: Vec::new(),
        };
        let mut order: Vec<(i64, u32)> = Vec::with_capacity(places.len());
        for &place in places {
            order.push((interval(history, &history.operations[place as usize]).0, place));
        }
        order.sort_unstable();
        for (_, place) in order {
            let operation = &history.operations[place as usize];
            let (invoked_ns, returned_ns) = interval(history, operation);
            let span = Span { place, invoked_ns, returned_ns };
            match operation.f {
                // Failed operations and unanswered reads constrain nothing.
                _ if operation.outcome == Outcome::Fail => {}
                Function::Read if operation.outcome == Outcome::Ok => {
                    let size = elements::count(&chain.answer(place))?;
                    chain.reads.push(Read { span, size });
                }
                Function::Read => {}
                Function::Other(_) if history.function(operation) == "add" => {
                    chain.add(operation, span)
                }
                _ => return None,
            }
        }
        // The sort is stable, so reads of equal size stay in invocation order.
        chain.reads.sort_by_key(|read| read.size);
        Some(chain)
    }

    fn add(&mut self, operation: &Operation, span: Span) {
        let next = self.adds.len() as u32;
        let element = match operation.argument.integer() {
            Some(integer) => match self.by_integer.get(integer) {
                elements::NONE => {
                    self.by_integer.set(integer, next, self.adds.len());
                    next
                }
                known => known,
            },
            None => self.of_text(self.history.value(operation.argument), next),
        };
        if element == next {
            self.adds.push(Vec::new());
        }
        self.adds[element as usize].push(span);
    }

    /// Returns the id of an element that is not a small integer, assigning `next` if it is new.
    fn of_text(&mut self, json: Cow<'a, str>, next: u32) -> u32 {
        match Item::of(&json) {
            Item::Integer(integer) if self.by_integer.get(integer) == elements::NONE => {
                self.by_integer.set(integer, next, self.adds.len());
                next
            }
            Item::Integer(integer) => self.by_integer.get(integer),
            Item::Text(_) => *self.by_text.entry(json).or_insert(next),
        }
    }

    /// Returns the result of the read at `index`, as JSON text.
    fn answer(&self, place: u32) -> Cow<'a, str> {
        let seen = self.history.operations[place as usize].observed();
        seen.map_or(Cow::Borrowed("null"), |seen| self.history.value(seen))
    }

    fn element(&self, item: Item<'_>) -> Option<u32> {
        match item {
            Item::Integer(integer) => {
                Some(self.by_integer.get(integer)).filter(|&element| element != elements::NONE)
            }
            Item::Text(text) => self.by_text.get(text).copied(),
        }
    }

    fn value(&self, element: u32) -> Value {
        let first = self.adds[element as usize][0].place as usize;
        Value::of(self.history, self.history.operations[first].argument)
    }

    /// Returns a linearization, or else the shortest refuted prefix. Bisection works because every
    /// extension of a refuted prefix is refuted.
    pub(super) fn first_refuted(&self) -> Result<Vec<usize>, Cut> {
        let mut refuted = match self.decide(NEVER - 1) {
            Ok(order) => return Ok(order),
            Err(refuted) => refuted,
        };
        let spans =
            self.adds.iter().flatten().copied().chain(self.reads.iter().map(|read| read.span));
        let mut returns: Vec<i64> = spans
            .map(|span| span.returned_ns)
            .filter(|&returned_ns| returned_ns != NEVER)
            .collect();
        returns.sort_unstable();
        returns.dedup();
        let stuck = |refuted: &Refuted| {
            let required = refuted.spans.iter().filter(|span| span.returned_ns != NEVER);
            required.map(|span| (span.returned_ns, span.place)).max().unwrap_or_default()
        };
        let end = |refuted: &Refuted| {
            returns.partition_point(|&returned_ns| returned_ns < stuck(refuted).0)
        };
        // The first `allowed` returns are linearizable; the first `high + 1` are not.
        let (mut allowed, mut high) = (0, end(&refuted));
        let mut prefix = Vec::new();
        let mut is_first = true;
        while allowed < high {
            // There is usually a single violation, so first try the prefix just before it.
            let count = if is_first { high } else { allowed + (high - allowed).div_ceil(2) };
            is_first = false;
            match self.decide(returns[count - 1]) {
                Ok(order) => (allowed, prefix) = (count, order),
                Err(earlier) => {
                    high = end(&earlier);
                    refuted = earlier;
                }
            }
        }
        let (_, stuck) = stuck(&refuted);
        let mut places: Vec<u32> = refuted.spans.iter().map(|span| span.place).collect();
        places.sort_unstable();
        places.dedup();
        Err(Cut { prefix, stuck, places, values: refuted.values })
    }

    /// Linearizes the operations that returned by `until_ns`, treating those pending then as
    /// optional.
    fn decide(&self, until_ns: i64) -> Result<Vec<usize>, Refuted> {
        // An operation that returns later need not have taken effect yet.
        let by_then = |span: &Span| {
            let returned_ns = if span.returned_ns <= until_ns { span.returned_ns } else { NEVER };
            (span.invoked_ns <= until_ns).then_some(Span { returned_ns, ..*span })
        };
        let mut elements: Vec<Option<Element>> = Vec::with_capacity(self.adds.len());
        for adds in &self.adds {
            let mut element: Option<Element> = None;
            for add in adds.iter().filter_map(by_then) {
                let element = element.get_or_insert(Element {
                    moment: Moment::of(add),
                    level: usize::MAX,
                    is_required: false,
                });
                element.is_required |= add.returned_ns != NEVER;
                if add.returned_ns < element.moment.high {
                    (element.moment.high, element.moment.high_span) = (add.returned_ns, add);
                }
            }
            elements.push(element);
        }
        let mut levels: Vec<Level> = Vec::new();
        let absent = Mark { found_in: u32::MAX, level: ABSENT };
        let new = Mark { level: UNSEEN, ..absent };
        let mark = |element: &Option<Element>| if element.is_some() { new } else { absent };
        let mut marks: Vec<Mark> = elements.iter().map(mark).collect();
        for read in &self.reads {
            let Some(span) = by_then(&read.span).filter(|span| span.returned_ns != NEVER) else {
                continue;
            };
            let level = levels.len() as u32;
            let mut known = 0;
            let mut wrong = None;
            each_item(&self.answer(span.place), |item| {
                let element = self.element(item);
                let mark = element.map(|element| &mut marks[element as usize]);
                let Some(mark) = mark.filter(|mark| mark.level != ABSENT) else {
                    wrong = wrong.take().or(Some((item.value(), None)));
                    return;
                };
                if std::mem::replace(&mut mark.found_in, span.place) == span.place {
                    wrong = wrong.take().or(Some((item.value(), element)));
                }
                match mark.level {
                    UNSEEN => mark.level = level,
                    of_level if of_level < level => known += 1,
                    _ => {}
                }
            });
            if let Some((value, element)) = wrong {
                // No add can explain a duplicate, but a counterexample must include either all or
                // none of a value's operations.
                let adds = element.map_or(&[][..], |element| &self.adds[element as usize]);
                return Err(Refuted {
                    spans: adds.iter().filter_map(by_then).chain([span]).collect(),
                    values: vec![value],
                });
            }
            // The previous result holds exactly the elements of earlier levels, so comparing counts
            // tests inclusion.
            match levels.last_mut() {
                Some(last) if known < last.size => {
                    return Err(self.fork(last.reads[0], span, &by_then));
                }
                Some(last) if read.size == last.size => last.reads.push(span),
                _ => levels.push(Level { size: read.size, reads: vec![span] }),
            }
        }
        for (element, mark) in elements.iter_mut().zip(&marks) {
            if let Some(element) = element.as_mut().filter(|_| mark.level != UNSEEN) {
                element.level = mark.level as usize;
            }
        }
        Placing { chain: self, elements, levels, by_then: &by_then }.order()
    }

    /// Builds the conflict for two reads that each contain an element the other lacks.
    fn fork(&self, one: Span, other: Span, by_then: &dyn Fn(&Span) -> Option<Span>) -> Refuted {
        let items = |read: Span| {
            let mut items = Vec::new();
            let _ = each_item(&self.answer(read.place), |item| items.extend(self.element(item)));
            items.sort_unstable();
            items
        };
        let (of_one, of_other) = (items(one), items(other));
        let only = |these: &[u32], those: &[u32]| {
            these.iter().copied().find(|element| those.binary_search(element).is_err())
        };
        let elements: Vec<u32> =
            only(&of_one, &of_other).into_iter().chain(only(&of_other, &of_one)).collect();
        let adds =
            elements.iter().flat_map(|&element| &self.adds[element as usize]).filter_map(by_then);
        Refuted {
            spans: adds.chain([one, other]).collect(),
            values: elements.iter().map(|&element| self.value(element)).collect(),
        }
    }
}

struct Placing<'c, 'a> {
    chain: &'c Chain<'a>,
    elements: Vec<Option<Element>>,
    levels: Vec<Level>,
    by_then: &'c dyn Fn(&Span) -> Option<Span>,
}

impl Placing<'_, '_> {
    fn order(&self) -> Result<Vec<usize>, Refuted> {
        let mut by_level: Vec<Vec<(What, Moment)>> = vec![Vec::new(); self.levels.len() + 1];
        for (element, place) in self.elements.iter().zip(0..) {
            let Some(element) = element else { continue };
            // An unobserved element goes after all levels, if its add is required.
            let level = if element.is_required {
                element.level.min(self.levels.len())
            } else {
                element.level
            };
            if let Some(added) = by_level.get_mut(level) {
                added.push((What::Element(place), element.moment));
            }
        }
        // Entries are (time, step of the chain, operation index).
        let mut order: Vec<(i64, usize, u32)> = Vec::new();
        let mut latest: (i64, Option<(What, Span)>) = (i64::MIN, None);
        for (level, added) in by_level.into_iter().enumerate() {
            let read = self.levels.get(level).map_or(&[][..], |level| &level.reads);
            let read = read.iter().map(|&read| (What::Read(read, level), Moment::of(read)));
            for (step, group) in [(2 * level, added), (2 * level + 1, read.collect())] {
                let mut next = latest;
                for (what, moment) in group {
                    let at_ns = moment.low.max(latest.0);
                    if at_ns > moment.high {
                        return Err(self.refuted(latest.1, what, moment.high_span));
                    }
                    self.put(&mut order, what, at_ns, step);
                    if at_ns > next.0 || next.1.is_none() {
                        next = (at_ns, Some((what, moment.low_span)));
                    }
                }
                latest = next;
            }
        }
        order.sort_by_key(|&(at_ns, step, _)| (at_ns, step));
        Ok(order.into_iter().map(|(.., place)| place as usize).collect())
    }

    fn adds(&self, element: u32) -> impl Iterator<Item = Span> {
        self.chain.adds[element as usize].iter().filter_map(self.by_then)
    }

    fn put(&self, order: &mut Vec<(i64, usize, u32)>, what: What, at_ns: i64, step: usize) {
        match what {
            What::Read(read, _) => order.push((at_ns, step, read.place)),
            What::Element(element) => {
                let mut adds = self.adds(element);
                order.extend(adds.next().map(|first| (at_ns, step, first.place)));
                let others = adds.filter(|add| add.returned_ns != NEVER);
                order.extend(others.map(|add| (at_ns.max(add.invoked_ns), step, add.place)));
            }
        }
    }

    fn level(&self, element: u32) -> usize {
        self.elements[element as usize].as_ref().map_or(usize::MAX, |element| element.level)
    }

    /// Builds the conflict in which `late` must precede `entry` but began after it returned. For
    /// two elements, adds a read that separates them; for two reads, an element.
    fn refuted(&self, late: Option<(What, Span)>, what: What, returned: Span) -> Refuted {
        let mut spans = vec![returned];
        let mut elements = Vec::new();
        match (late.map(|(late, _)| late), what) {
            (Some(What::Element(before)), What::Element(after)) => {
                elements.extend([before, after]);
                spans.push(self.levels[self.level(before)].reads[0]);
            }
            (Some(What::Read(before, from)), What::Read(after, to)) => {
                let is_between = |&element: &u32| (from + 1..=to).contains(&self.level(element));
                elements.extend((0..self.elements.len() as u32).find(is_between));
                spans.extend([before, after]);
            }
            (late, what) => {
                for what in late.into_iter().chain([what]) {
                    match what {
                        What::Element(element) => elements.push(element),
                        What::Read(read, _) => spans.push(read),
                    }
                }
            }
        }
        spans.extend(elements.iter().flat_map(|&element| self.adds(element)));
        Refuted {
            spans,
            values: elements.into_iter().map(|element| self.chain.value(element)).collect(),
        }
    }
}
