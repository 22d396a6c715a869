//! Sets that only grow and are read whole: exact, in time that grows with the length of the
//! answers.
//!
//! The states such a set goes through are a chain, so its reads must be one by inclusion. The chain
//! orders everything: the elements of the smallest answer are added first, then come the reads with
//! that answer, then the elements that the next answer has more, and so on; what nobody saw comes
//! last. Between neighbours of that order every element and read is free, so an order exists
//! exactly if each can be placed no earlier than everything before it and not after its own return.
//! Of several additions of one element the first to begin may always be the one that counts; the
//! others come at any later time of theirs, which is why the element has to be there when the first
//! of them returns.
//!
//! Answers are read from the history's text whenever they are needed, and never kept: together they
//! are most of a file.

use std::borrow::Cow;

use rustc_hash::FxHashMap;

use super::elements::{self, Item, Table, each_item};
use crate::history::History;
use crate::history::interval::{NEVER, interval};
use crate::history::operation::{Function, Operation, Outcome};
use crate::model::Value;

/// When an operation was, and where it stands in the history.
#[derive(Clone, Copy)]
struct Span {
    place: u32,
    invoked_ns: i64,
    /// [`NEVER`] if it need not happen.
    returned_ns: i64,
}

struct Read {
    span: Span,
    /// How many elements it saw.
    size: usize,
}

/// A set with its operations, in the order of their invocations.
pub(super) struct Chain<'a> {
    history: &'a History,
    /// The additions of each element.
    adds: Vec<Vec<Span>>,
    by_integer: Table,
    by_text: FxHashMap<Cow<'a, str>, u32>,
    /// Smallest answers first.
    reads: Vec<Read>,
}

/// The first moment at which the set is refuted.
pub(super) struct Cut {
    /// An order of what had returned before.
    pub(super) prefix: Vec<usize>,
    /// The operation that then returned.
    pub(super) stuck: u32,
    /// The operations that refute it, with all additions of their elements.
    pub(super) places: Vec<u32>,
    /// The elements that refute it.
    pub(super) values: Vec<Value>,
}

/// What is wrong with a set up to some moment.
struct Refuted {
    spans: Vec<Span>,
    values: Vec<Value>,
}

/// An element or a read: it takes effect once, between `low` and `high`.
#[derive(Clone, Copy)]
struct Moment {
    low: i64,
    high: i64,
    /// Whose invocation is `low` and whose return is `high`.
    low_span: Span,
    high_span: Span,
}

impl Moment {
    fn of(span: Span) -> Moment {
        Moment { low: span.invoked_ns, high: span.returned_ns, low_span: span, high_span: span }
    }
}

/// An element up to some moment.
struct Element {
    moment: Moment,
    /// The first level whose reads saw it.
    level: usize,
    is_required: bool,
}

/// What is known of an element while answers are read: little, as each of them may name them all.
#[derive(Clone, Copy)]
struct Mark {
    /// The last read in which it was found.
    found_in: u32,
    /// Its level, [`UNSEEN`] or [`ABSENT`].
    level: u32,
}

/// The level of an element that no read has seen, and of one that nobody had begun to add.
const UNSEEN: u32 = u32::MAX;
const ABSENT: u32 = u32::MAX - 1;

/// Reads with one answer, and how many elements it has.
struct Level {
    size: usize,
    reads: Vec<Span>,
}

/// What is placed: an element, or a read of a level.
#[derive(Clone, Copy)]
enum What {
    Element(u32),
    Read(Span, usize),
}

impl<'a> Chain<'a> {
    /// The set with the operations at `places`; `None` if it is not only added to and read whole.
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
                // What failed says nothing, and what nobody saw neither.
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
        // Stable, so equals stay in the order of their invocations.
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

    /// The number of an element that is no small integer, `next` if it is new.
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

    /// What a read saw, as JSON text.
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

    /// The order of a set that has one, or the first moment at which it is refuted. A set that was
    /// refuted once stays so.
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
        // Up to `allowed` returns there is an order, up to `high` and that one more there is none.
        let (mut allowed, mut high) = (0, end(&refuted));
        let mut prefix = Vec::new();
        let mut is_first = true;
        while allowed < high {
            // Most often there is only one violation, and just before it all was well.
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

    /// An order of what had returned by `until_ns`, with whatever else was open then.
    fn decide(&self, until_ns: i64) -> Result<Vec<usize>, Refuted> {
        // What returns later need not have happened by then.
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
                // Additions explain no value that is there twice, but it counts with all its
                // operations or not at all.
                let adds = element.map_or(&[][..], |element| &self.adds[element as usize]);
                return Err(Refuted {
                    spans: adds.iter().filter_map(by_then).chain([span]).collect(),
                    values: vec![value],
                });
            }
            // Every element of an earlier level is in the last answer, so all of them are here if
            // as many are.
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

    /// Two reads of which each saw something the other one did not.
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
            // What nobody saw stands behind all levels, if it must be anywhere.
            let level = if element.is_required {
                element.level.min(self.levels.len())
            } else {
                element.level
            };
            if let Some(added) = by_level.get_mut(level) {
                added.push((What::Element(place), element.moment));
            }
        }
        // What happens, at which time, in which step of the chain.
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

    /// `late` had to come before `what`, which had returned by then. Where no read links the two,
    /// one that saw the difference does.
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
