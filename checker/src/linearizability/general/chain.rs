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

use super::elements::{self, IntegerIdMap, JsonElement, for_each_element};
use crate::history::History;
use crate::history::interval::{NEVER, interval};
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::model::ModelValue;

/// An operation's index and real-time interval.
#[derive(Clone, Copy)]
struct OperationInterval {
    index: u32,
    invoked_ns: i64,
    /// Completion time, or [`NEVER`] for an indeterminate operation, which need not take effect.
    returned_ns: i64,
}

struct TimedSetRead {
    span: OperationInterval,
    /// Number of elements that the read returned.
    size: usize,
}

/// The operations of one grow-only set.
pub(super) struct GrowOnlySet<'a> {
    history: &'a History,
    /// The adds of each element, in invocation order.
    adds: Vec<Vec<OperationInterval>>,
    by_integer: IntegerIdMap,
    by_text: FxHashMap<Cow<'a, str>, u32>,
    /// Reads, sorted by result size and then by invocation.
    reads: Vec<TimedSetRead>,
}

/// The shortest prefix of a set's history that is not linearizable.
pub(super) struct SetCounterexample {
    /// A linearization of the operations that returned before `failing_op`.
    pub(super) prefix: Vec<usize>,
    /// Index of the first operation at whose return the history is no longer linearizable.
    pub(super) failing_op: u32,
    /// History indices of the operations that show the violation. They include every add of the
    /// elements in `values`.
    pub(super) indices: Vec<u32>,
    /// The elements involved in the counterexample.
    pub(super) values: Vec<ModelValue>,
}

/// The operations and elements which show that a set's history is not linearizable.
struct SetViolationEvidence {
    spans: Vec<OperationInterval>,
    values: Vec<ModelValue>,
}

/// The time interval, from `low` to `high`, in which an add or a read must be linearized.
#[derive(Clone, Copy)]
struct LinearizationWindow {
    low: i64,
    high: i64,
    /// The operation whose invocation time is the lower bound `low`.
    low_span: OperationInterval,
    high_span: OperationInterval,
}

impl LinearizationWindow {
    fn from_span(span: OperationInterval) -> LinearizationWindow {
        LinearizationWindow {
            low: span.invoked_ns,
            high: span.returned_ns,
            low_span: span,
            high_span: span,
        }
    }
}

/// Constraints on the add of one set element: when it may take effect, and whether it has to. They
/// apply to the prefix of the history being checked.
struct ElementAddConstraint {
    interval: LinearizationWindow,
    /// Position of the smallest read result that contains the element, among the distinct results
    /// sorted by size.
    level: usize,
    is_required: bool,
}

/// Per-element state for scanning read results. Kept small, since each read may list every element.
#[derive(Clone, Copy)]
struct ElementOccurrence {
    /// Index of the most recently scanned read whose result contains this element.
    found_in: u32,
    /// Position of the smallest read result that contains the element, among the distinct results
    /// sorted by size. May also be [`UNSEEN`] or [`ABSENT`].
    level: u32,
}

/// Value of `ElementOccurrence::level` for an element that no read has returned.
const UNSEEN: u32 = u32::MAX;
const ABSENT: u32 = u32::MAX - 1;

/// The reads that returned the same result, and the size of that result.
struct ReadsWithSameResult {
    size: usize,
    reads: Vec<OperationInterval>,
}

/// One step in the linearization of a set: the add of an element, or a read. A read carries the
/// position of its result among the distinct results sorted by size.
#[derive(Clone, Copy)]
enum SetLinearizationStep {
    Element(u32),
    Read(OperationInterval, usize),
}

impl<'a> GrowOnlySet<'a> {
    /// Collects the operations at `indices`. Returns `None` unless they are all adds or full reads.
    pub(super) fn new(history: &'a History, indices: &[u32]) -> Option<GrowOnlySet<'a>> {
        let mut chain = GrowOnlySet {
            history,
            adds: Vec::new(),
            by_integer: IntegerIdMap::default(),
            by_text: FxHashMap::default(),
            reads: Vec::new(),
        };
        let mut order: Vec<(i64, u32)> = Vec::with_capacity(indices.len());
        for &index in indices {
            order.push((interval(history, &history.operations[index as usize]).0, index));
        }
        order.sort_unstable();
        for (_, index) in order {
            let operation = &history.operations[index as usize];
            let (invoked_ns, returned_ns) = interval(history, operation);
            let span = OperationInterval { index, invoked_ns, returned_ns };
            match operation.f {
                // Failed operations and unanswered reads constrain nothing.
                _ if operation.outcome == Outcome::Fail => {}
                OpFunction::Read if operation.outcome == Outcome::Ok => {
                    let size = elements::count_elements(&chain.result_json_of_read(index))?;
                    chain.reads.push(TimedSetRead { span, size });
                }
                OpFunction::Read => {}
                OpFunction::Other(_) if history.function(operation) == "add" => {
                    chain.record_add(operation, span)
                }
                _ => return None,
            }
        }
        // The sort is stable, so reads of equal size stay in invocation order.
        chain.reads.sort_by_key(|read| read.size);
        Some(chain)
    }

    fn record_add(&mut self, operation: &Operation, span: OperationInterval) {
        let next = self.adds.len() as u32;
        let element = match operation.argument.integer() {
            Some(integer) => match self.by_integer.get(integer) {
                elements::NONE => {
                    self.by_integer.insert(integer, next, self.adds.len());
                    next
                }
                known => known,
            },
            None => self.intern_json(self.history.value(operation.argument), next),
        };
        if element == next {
            self.adds.push(Vec::new());
        }
        self.adds[element as usize].push(span);
    }

    /// Returns the id of the set element with this JSON text, assigning `next_id` if the element is
    /// new. Small integers do not go through this function.
    fn intern_json(&mut self, json: Cow<'a, str>, next_id: u32) -> u32 {
        match JsonElement::from_json(&json) {
            JsonElement::Integer(integer) if self.by_integer.get(integer) == elements::NONE => {
                self.by_integer.insert(integer, next_id, self.adds.len());
                next_id
            }
            JsonElement::Integer(integer) => self.by_integer.get(integer),
            JsonElement::Text(_) => *self.by_text.entry(json).or_insert(next_id),
        }
    }

    /// Returns the result of the read at `index`, as JSON text.
    fn result_json_of_read(&self, index: u32) -> Cow<'a, str> {
        let seen = self.history.operations[index as usize].observed();
        seen.map_or(Cow::Borrowed("null"), |seen| self.history.value(seen))
    }

    fn find_element_id(&self, json: JsonElement<'_>) -> Option<u32> {
        match json {
            JsonElement::Integer(integer) => {
                Some(self.by_integer.get(integer)).filter(|&element| element != elements::NONE)
            }
            JsonElement::Text(text) => self.by_text.get(text).copied(),
        }
    }

    fn element_value(&self, element: u32) -> ModelValue {
        let first = self.adds[element as usize][0].index as usize;
        ModelValue::from_id(self.history, self.history.operations[first].argument)
    }

    /// Returns a linearization of the set's history. If there is none, returns the shortest
    /// non-linearizable prefix. Binary search finds that prefix, because a non-linearizable history
    /// stays so when it is extended.
    pub(super) fn linearize(&self) -> Result<Vec<usize>, SetCounterexample> {
        let mut conflict = match self.linearize_prefix(NEVER - 1) {
            Ok(order) => return Ok(order),
            Err(conflict) => conflict,
        };
        let spans =
            self.adds.iter().flatten().copied().chain(self.reads.iter().map(|read| read.span));
        let mut returns: Vec<i64> = spans
            .map(|span| span.returned_ns)
            .filter(|&returned_ns| returned_ns != NEVER)
            .collect();
        returns.sort_unstable();
        returns.dedup();
        let stuck = |conflict: &SetViolationEvidence| {
            let required = conflict.spans.iter().filter(|span| span.returned_ns != NEVER);
            required.map(|span| (span.returned_ns, span.index)).max().unwrap_or_default()
        };
        let end = |conflict: &SetViolationEvidence| {
            returns.partition_point(|&returned_ns| returned_ns < stuck(conflict).0)
        };
        // The first `allowed` returns are linearizable; the first `high + 1` are not.
        let (mut allowed, mut high) = (0, end(&conflict));
        let mut prefix = Vec::new();
        let mut is_first = true;
        while allowed < high {
            // There is usually a single violation, so first try the prefix just before it.
            let count = if is_first { high } else { allowed + (high - allowed).div_ceil(2) };
            is_first = false;
            match self.linearize_prefix(returns[count - 1]) {
                Ok(order) => (allowed, prefix) = (count, order),
                Err(earlier) => {
                    high = end(&earlier);
                    conflict = earlier;
                }
            }
        }
        let (_, stuck) = stuck(&conflict);
        let mut indices: Vec<u32> = conflict.spans.iter().map(|span| span.index).collect();
        indices.sort_unstable();
        indices.dedup();
        Err(SetCounterexample { prefix, failing_op: stuck, indices, values: conflict.values })
    }

    /// Linearizes the history up to `until_ns`. An operation that is still pending at that time may
    /// or may not take effect.
    fn linearize_prefix(&self, until_ns: i64) -> Result<Vec<usize>, SetViolationEvidence> {
        // An operation that returns later need not have taken effect yet.
        let truncate = |span: &OperationInterval| {
            let returned_ns = if span.returned_ns <= until_ns { span.returned_ns } else { NEVER };
            (span.invoked_ns <= until_ns).then_some(OperationInterval { returned_ns, ..*span })
        };
        let mut elements: Vec<Option<ElementAddConstraint>> = Vec::with_capacity(self.adds.len());
        for adds in &self.adds {
            let mut element: Option<ElementAddConstraint> = None;
            for add in adds.iter().filter_map(truncate) {
                let element = element.get_or_insert(ElementAddConstraint {
                    interval: LinearizationWindow::from_span(add),
                    level: usize::MAX,
                    is_required: false,
                });
                element.is_required |= add.returned_ns != NEVER;
                if add.returned_ns < element.interval.high {
                    (element.interval.high, element.interval.high_span) = (add.returned_ns, add);
                }
            }
            elements.push(element);
        }
        let mut levels: Vec<ReadsWithSameResult> = Vec::new();
        let absent = ElementOccurrence { found_in: u32::MAX, level: ABSENT };
        let new = ElementOccurrence { level: UNSEEN, ..absent };
        let mark =
            |element: &Option<ElementAddConstraint>| if element.is_some() { new } else { absent };
        let mut marks: Vec<ElementOccurrence> = elements.iter().map(mark).collect();
        for read in &self.reads {
            let Some(span) = truncate(&read.span).filter(|span| span.returned_ns != NEVER) else {
                continue;
            };
            let level = levels.len() as u32;
            let mut known = 0;
            let mut wrong = None;
            for_each_element(&self.result_json_of_read(span.index), |item| {
                let element = self.find_element_id(item);
                let mark = element.map(|element| &mut marks[element as usize]);
                let Some(mark) = mark.filter(|mark| mark.level != ABSENT) else {
                    wrong = wrong.take().or(Some((item.to_model_value(), None)));
                    return;
                };
                if std::mem::replace(&mut mark.found_in, span.index) == span.index {
                    wrong = wrong.take().or(Some((item.to_model_value(), element)));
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
                return Err(SetViolationEvidence {
                    spans: adds.iter().filter_map(truncate).chain([span]).collect(),
                    values: vec![value],
                });
            }
            // The previous result holds exactly the elements of earlier levels, so comparing counts
            // tests inclusion.
            match levels.last_mut() {
                Some(last) if known < last.size => {
                    return Err(self.explain_incomparable_reads(last.reads[0], span, &truncate));
                }
                Some(last) if read.size == last.size => last.reads.push(span),
                _ => levels.push(ReadsWithSameResult { size: read.size, reads: vec![span] }),
            }
        }
        for (element, mark) in elements.iter_mut().zip(&marks) {
            if let Some(element) = element.as_mut().filter(|_| mark.level != UNSEEN) {
                element.level = mark.level as usize;
            }
        }
        GrowOnlySetLinearizer { chain: self, elements, levels, truncate: &truncate }.linearize()
    }

    /// Collects the evidence for a violation in which two reads each contain an element that the
    /// other lacks.
    fn explain_incomparable_reads(
        &self,
        one: OperationInterval,
        other: OperationInterval,
        clip_to_prefix: &dyn Fn(&OperationInterval) -> Option<OperationInterval>,
    ) -> SetViolationEvidence {
        let items = |read: OperationInterval| {
            let mut items = Vec::new();
            let _ = for_each_element(&self.result_json_of_read(read.index), |item| {
                items.extend(self.find_element_id(item))
            });
            items.sort_unstable();
            items
        };
        let (of_one, of_other) = (items(one), items(other));
        let only = |these: &[u32], those: &[u32]| {
            these.iter().copied().find(|element| those.binary_search(element).is_err())
        };
        let elements: Vec<u32> =
            only(&of_one, &of_other).into_iter().chain(only(&of_other, &of_one)).collect();
        let adds = elements
            .iter()
            .flat_map(|&element| &self.adds[element as usize])
            .filter_map(clip_to_prefix);
        SetViolationEvidence {
            spans: adds.chain([one, other]).collect(),
            values: elements.iter().map(|&element| self.element_value(element)).collect(),
        }
    }
}

struct GrowOnlySetLinearizer<'c, 'a> {
    chain: &'c GrowOnlySet<'a>,
    elements: Vec<Option<ElementAddConstraint>>,
    levels: Vec<ReadsWithSameResult>,
    truncate: &'c dyn Fn(&OperationInterval) -> Option<OperationInterval>,
}

impl GrowOnlySetLinearizer<'_, '_> {
    fn linearize(&self) -> Result<Vec<usize>, SetViolationEvidence> {
        let mut by_level: Vec<Vec<(SetLinearizationStep, LinearizationWindow)>> =
            vec![Vec::new(); self.levels.len() + 1];
        for (element, id) in self.elements.iter().zip(0..) {
            let Some(element) = element else { continue };
            // An unobserved element goes after all levels, if its add is required.
            let level = if element.is_required {
                element.level.min(self.levels.len())
            } else {
                element.level
            };
            if let Some(added) = by_level.get_mut(level) {
                added.push((SetLinearizationStep::Element(id), element.interval));
            }
        }
        // Entries are (time, step of the chain, operation index).
        let mut order: Vec<(i64, usize, u32)> = Vec::new();
        let mut latest: (i64, Option<(SetLinearizationStep, OperationInterval)>) = (i64::MIN, None);
        for (level, added) in by_level.into_iter().enumerate() {
            let read = self.levels.get(level).map_or(&[][..], |level| &level.reads);
            let read = read.iter().map(|&read| {
                (SetLinearizationStep::Read(read, level), LinearizationWindow::from_span(read))
            });
            for (step, group) in [(2 * level, added), (2 * level + 1, read.collect())] {
                let mut next = latest;
                for (entry, interval) in group {
                    let at_ns = interval.low.max(latest.0);
                    if at_ns > interval.high {
                        return Err(self.explain_real_time_violation(
                            latest.1,
                            entry,
                            interval.high_span,
                        ));
                    }
                    self.append_to_linearization(&mut order, entry, at_ns, step);
                    if at_ns > next.0 || next.1.is_none() {
                        next = (at_ns, Some((entry, interval.low_span)));
                    }
                }
                latest = next;
            }
        }
        order.sort_by_key(|&(at_ns, step, _)| (at_ns, step));
        Ok(order.into_iter().map(|(.., id)| id as usize).collect())
    }

    fn adds_of_element(&self, element: u32) -> impl Iterator<Item = OperationInterval> {
        self.chain.adds[element as usize].iter().filter_map(self.truncate)
    }

    fn append_to_linearization(
        &self,
        order: &mut Vec<(i64, usize, u32)>,
        entry: SetLinearizationStep,
        at_ns: i64,
        step_number: usize,
    ) {
        match entry {
            SetLinearizationStep::Read(read, _) => order.push((at_ns, step_number, read.index)),
            SetLinearizationStep::Element(element) => {
                let mut adds = self.adds_of_element(element);
                order.extend(adds.next().map(|first| (at_ns, step_number, first.index)));
                let others = adds.filter(|add| add.returned_ns != NEVER);
                order.extend(others.map(|add| (at_ns.max(add.invoked_ns), step_number, add.index)));
            }
        }
    }

    fn first_read_group_containing(&self, element: u32) -> usize {
        self.elements[element as usize].as_ref().map_or(usize::MAX, |element| element.level)
    }

    /// Collects the evidence for a violation of real-time order: `predecessor` must be linearized
    /// before `entry`, but was invoked after `entry` returned.
    ///
    /// If both are adds, the evidence includes a read that sees only the first. If both are reads,
    /// it includes an element that only the second sees.
    fn explain_real_time_violation(
        &self,
        predecessor: Option<(SetLinearizationStep, OperationInterval)>,
        entry: SetLinearizationStep,
        entry_op: OperationInterval,
    ) -> SetViolationEvidence {
        let mut spans = vec![entry_op];
        let mut elements = Vec::new();
        match (predecessor.map(|(predecessor, _)| predecessor), entry) {
            (Some(SetLinearizationStep::Element(before)), SetLinearizationStep::Element(after)) => {
                elements.extend([before, after]);
                spans.push(self.levels[self.first_read_group_containing(before)].reads[0]);
            }
            (
                Some(SetLinearizationStep::Read(before, from)),
                SetLinearizationStep::Read(after, to),
            ) => {
                let is_between = |&element: &u32| {
                    (from + 1..=to).contains(&self.first_read_group_containing(element))
                };
                elements.extend((0..self.elements.len() as u32).find(is_between));
                spans.extend([before, after]);
            }
            (predecessor, entry) => {
                for entry in predecessor.into_iter().chain([entry]) {
                    match entry {
                        SetLinearizationStep::Element(element) => elements.push(element),
                        SetLinearizationStep::Read(read, _) => spans.push(read),
                    }
                }
            }
        }
        spans.extend(elements.iter().flat_map(|&element| self.adds_of_element(element)));
        SetViolationEvidence {
            spans,
            values: elements.into_iter().map(|element| self.chain.element_value(element)).collect(),
        }
    }
}
