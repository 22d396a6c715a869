//! The lines of a history that are not client operations. Each is parsed once, when it is added.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use serde::Deserialize;
use serde_json::Value;

use super::History;
use super::checkpoints::CheckpointRecord;
use super::crashes::NodeCrashEvent;
use super::event::{EventProcess, EventType, HistoryEvent};
use super::mark::{FaultStageEvent, HarnessEvent, InjectionStage};
use super::pairing::NON_CLIENT_PROCESSES;
use super::responses::ResponseForm;
use super::timeline::Timeline;

/// The non-client events of a history, in file order. Clones share them and their timeline.
#[derive(Debug, Clone, Default)]
pub struct Marks(Arc<SharedMarks>);

#[derive(Debug, Clone, Default)]
struct SharedMarks {
    list: Vec<NonClientEvent>,
    timeline: OnceLock<Timeline>,
}

impl Marks {
    /// Appends `mark`.
    pub fn push(&mut self, mark: NonClientEvent) {
        self.edit().push(mark);
    }

    /// Removes the marks for which `keep` returns false.
    pub fn retain(&mut self, keep: impl FnMut(&NonClientEvent) -> bool) {
        self.edit().retain(keep);
    }

    fn edit(&mut self) -> &mut Vec<NonClientEvent> {
        let shared = Arc::make_mut(&mut self.0);
        shared.timeline.take();
        &mut shared.list
    }
}

impl Deref for Marks {
    type Target = [NonClientEvent];

    fn deref(&self) -> &[NonClientEvent] {
        &self.0.list
    }
}

impl<'a> IntoIterator for &'a Marks {
    type Item = &'a NonClientEvent;
    type IntoIter = std::slice::Iter<'a, NonClientEvent>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl FromIterator<NonClientEvent> for Marks {
    fn from_iter<I: IntoIterator<Item = NonClientEvent>>(marks: I) -> Marks {
        Marks(Arc::new(SharedMarks { list: Vec::from_iter(marks), timeline: OnceLock::new() }))
    }
}

impl PartialEq for Marks {
    fn eq(&self, other: &Marks) -> bool {
        self.0.list == other.0.list
    }
}

/// A history line that is not a client operation: a nemesis action, a harness finding, or an event
/// of an external tool.
#[derive(Debug, Clone, PartialEq)]
pub struct NonClientEvent {
    /// Line number in the file, counted from 1.
    pub line: u64,
    /// The line with all its fields, as it is written back.
    pub event: HistoryEvent,
    /// `None` for the event of another tool, and for a damaged one.
    parsed: Option<Box<ParsedMark>>,
}

#[derive(Debug, Clone, PartialEq)]
enum ParsedMark {
    Harness(HarnessEvent),
    Fault(FaultStageEvent),
}

impl NonClientEvent {
    /// Parses the event on `line`.
    pub fn new(line: u64, event: HistoryEvent) -> NonClientEvent {
        let mut mark = NonClientEvent { line, event, parsed: None };
        let HistoryEvent { f, value, .. } = &mark.event;
        let parsed = if mark.has_actor("harness") {
            HarnessEvent::parse(f, value).ok().map(ParsedMark::Harness)
        } else if mark.is_of_nemesis() {
            FaultStageEvent::deserialize(value).ok().map(ParsedMark::Fault)
        } else {
            None
        };
        mark.parsed = parsed.map(Box::new);
        mark
    }

    /// Returns the fault stage, if this is a nemesis event in Squall's format.
    pub fn fault_stage(&self) -> Option<&FaultStageEvent> {
        match self.parsed.as_deref()? {
            ParsedMark::Fault(stage) => Some(stage),
            ParsedMark::Harness(_) => None,
        }
    }

    /// Returns the event of the harness, if this is one.
    pub fn harness_event(&self) -> Option<&HarnessEvent> {
        match self.parsed.as_deref()? {
            ParsedMark::Harness(event) => Some(event),
            ParsedMark::Fault(_) => None,
        }
    }

    /// Returns whether this is one of Squall's nemesis or harness events, but is too corrupt to
    /// parse. `kinds` lists the fault kinds that the run requested.
    ///
    /// An event with an unknown name is not corrupt: it comes from another tool or a later version.
    /// The exception is a name that differs from a known one by a single byte.
    pub fn is_unreadable(&self, kinds: &[String]) -> bool {
        if self.has_actor("harness") {
            return match self.harness_event() {
                Some(HarnessEvent::Other { name, .. }) => {
                    HarnessEvent::NAMES.iter().any(|known| is_one_edit_apart(name, known))
                }
                Some(_) => false,
                None => true,
            };
        }
        if let EventProcess::Named(name) = &self.event.process
            && NON_CLIENT_PROCESSES.iter().any(|actor| is_one_edit_apart(name, actor))
        {
            return true;
        }
        if !self.is_of_nemesis() || self.fault_stage().is_some() {
            return false;
        }
        match self.event.value.get("stage") {
            Some(stage @ Value::String(_)) => InjectionStage::deserialize(stage).is_ok(),
            Some(_) => true,
            None => kinds.contains(&self.event.f),
        }
    }

    /// Returns whether this is an invocation or completion by a named process other than Squall's
    /// nemesis or harness.
    pub fn is_other_tools_operation(&self) -> bool {
        self.event.kind != EventType::Info && !self.is_of_nemesis() && !self.has_actor("harness")
    }

    /// Returns whether this is an event of a nemesis, whether Squall's or another tool's.
    pub fn is_of_nemesis(&self) -> bool {
        self.has_actor("nemesis")
    }

    fn has_actor(&self, actor: &str) -> bool {
        matches!(&self.event.process, EventProcess::Named(name) if name == actor)
    }
}

/// Returns whether the two strings differ by exactly one changed, inserted or deleted byte.
fn is_one_edit_apart(one: &str, other: &str) -> bool {
    let (one, other) = (one.as_bytes(), other.as_bytes());
    let count_equal = |pairs: &mut dyn Iterator<Item = (&u8, &u8)>| {
        pairs.take_while(|(one, other)| one == other).count()
    };
    let prefix_len = count_equal(&mut one.iter().zip(other));
    let suffix_len = count_equal(&mut one.iter().rev().zip(other.iter().rev()));
    one != other && prefix_len + suffix_len + 1 >= one.len().max(other.len())
}

impl History {
    /// Returns the events of the harness with their times, in file order.
    pub fn events(&self) -> impl DoubleEndedIterator<Item = (u64, &HarnessEvent)> + Clone {
        self.marks.iter().filter_map(|mark| Some((mark.event.time, mark.harness_event()?)))
    }

    /// Returns whether the harness recorded an event for which `is_wanted` holds.
    pub fn has_event(&self, is_wanted: impl Fn(&HarnessEvent) -> bool) -> bool {
        self.events().any(|(_, event)| is_wanted(event))
    }

    /// Returns the faults and observations of the run. They are collected on the first call.
    pub fn timeline(&self) -> &Timeline {
        self.marks.0.timeline.get_or_init(|| Timeline::from_marks(&self.marks))
    }

    /// Returns the crash reports of the nodes, each with its time.
    pub fn crash_reports(&self) -> Vec<(u64, NodeCrashEvent)> {
        let reports = self.events().filter_map(|(time_ns, event)| match event {
            HarnessEvent::CrashReport(report) => Some((time_ns, report.clone())),
            _ => None,
        });
        reports.collect()
    }

    /// Returns the checkpoints of the run, in order. Releases up to 0.2.2 recorded none.
    pub fn checkpoints(&self) -> Vec<CheckpointRecord> {
        let checkpoints = self.events().filter_map(|(_, event)| match event {
            HarnessEvent::Checkpoint(checkpoint) => Some(checkpoint.clone()),
            _ => None,
        });
        checkpoints.collect()
    }

    /// Returns the forms of response by their numbers. Releases up to 0.2.2 recorded none.
    pub fn response_forms(&self) -> BTreeMap<u64, ResponseForm> {
        let forms = self.events().filter_map(|(_, event)| match event {
            HarnessEvent::ResponseForm(form) => Some((form.id, form.clone())),
            _ => None,
        });
        forms.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeline_follows_edits_of_the_marks_but_not_those_of_a_clone() {
        let line =
            r#"{"time":1,"type":"info","process":"harness","f":"stall","value":{"worst_ms":5}}"#;
        let original =
            History::read(format!("{{\"squall_history\":1}}\n{line}").as_bytes()).unwrap();
        assert_eq!(original.timeline().worst_stall_ms, 5);
        let mut edited = original.clone();
        let stall = HistoryEvent::from_harness(0, 9, &HarnessEvent::Stall { worst_ms: 8 });
        edited.marks.push(NonClientEvent::new(7, stall));
        assert_eq!(edited.timeline().worst_stall_ms, 8);
        edited.marks.retain(|_| false);
        assert_eq!(edited.timeline().worst_stall_ms, 0);
        assert_eq!(original.timeline().worst_stall_ms, 5);
    }
}
