//! Assembles parsed entries into a history: sorts them, assigns times, and pairs invocations with
//! completions. Values are interpreted later, in [`interpret`](super::interpret).
//!
//! Such a file is ordered by index, or by line if it has no indices (in Jepsen, a precedes b
//! exactly if a's completion has the smaller index). Squall orders by time, with equal times
//! concurrent, so times are made strictly increasing: an entry keeps its own time if that is later
//! than the previous entry's, and otherwise gets one nanosecond more. A file without times gets one
//! entry per microsecond. [`Moments`] keeps the original times.
//!
//! There are two entries per operation, so each is stored compactly, with interned names.

use std::borrow::Cow;

use rustc_hash::FxHashSet;

use super::Format;
use super::edn::Form;
use super::edn::json::json_of;
use super::edn::usual::Usual;
use super::entry::Entry;
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::event::{Event, EventType, Process};
use crate::history::extra_fields::ExtraFields;
use crate::history::feeds::Feeds;
use crate::history::line::{Actor, Json, Line, Text};
use crate::history::moments::{Moments, STEP_NS};
use crate::history::names::Names;
use crate::history::operation::{MISMATCH, UNSAID};
use crate::history::pairing::{ACTORS, Pairing, may_poll};
use crate::history::values::{DEPTH_MAX, ValueId, ValueTable};
use crate::history::vocabulary::reports_absence;
use crate::history::{History, Mark};
use crate::sorting::LightSort as _;

/// Builds a history from the entries of a file that has `lines` lines.
///
/// # Errors
/// If only some entries have an index, an index is duplicated, or the entries contradict each
/// other. The error gives the line, column and operation.
pub(super) fn history(
    entries: Vec<Entry>,
    lines: u64,
    format: Format,
) -> Result<History, ReadError> {
    let mut assembly = Assembly::of(format);
    entries.into_iter().try_for_each(|entry| assembly.take(entry))?;
    assembly.finish(lines)
}

/// Sentinels for an absent ID or column, and for an absent time or index.
const NONE: u32 = u32::MAX;
const NO_TIME: u64 = u64::MAX;

/// A compact form of an entry. Names are indices into the tables of the [`HistoryAssembler`].
#[derive(Clone, Copy)]
struct Step {
    index: u64,
    time_ns: u64,
    /// The client's process number, or the interned name if `is_named`.
    process: u64,
    /// The entry's value, or [`ValueId::NONE`] if it has none.
    value: ValueId,
    line: u32,
    column: u32,
    place: u32,
    f: u32,
    key: u32,
    node: u32,
    error: u32,
    /// Index into `non_client_events`, if the entry may be a non-client event.
    mark: u32,
    kind: EventType,
    is_named: bool,
}

/// Collects the entries of a file and turns them into a history.
pub(super) struct Assembly {
    mismatch_is_certain: bool,
    steps: Vec<Step>,
    values: ValueTable,
    /// Interned names of functions, keys, nodes and actors.
    names: Names,
    /// Interned errors, as JSON text.
    errors: Names,
    marks: Vec<Event>,
    /// Named processes that have invoked an operation.
    clients: FxHashSet<usize>,
    feeds: Feeds,
    /// Extra fields of client entries, as (entry ordinal, name, JSON text).
    extra: Vec<(u32, String, String)>,
}

impl Assembly {
    pub(super) fn of(format: Format) -> Assembly {
        Assembly {
            mismatch_is_certain: format == Format::JepsenLog,
            steps: Vec::new(),
            values: ValueTable::default(),
            names: Names::default(),
            errors: Names::default(),
            marks: Vec::new(),
            clients: FxHashSet::default(),
            feeds: Feeds::default(),
            extra: Vec::new(),
        }
    }

    /// Returns the number of entries added so far.
    pub(super) fn len(&self) -> usize {
        self.steps.len()
    }

    /// Adds the next entry of the file.
    ///
    /// # Errors
    /// If its value is nested too deeply, or there are too many entries.
    pub(super) fn take(&mut self, entry: Entry) -> Result<(), ReadError> {
        let at_entry = |kind| at((entry.line, entry.column, entry.place), kind);
        let too_many = || {
            let (what, limit) = ("entries", u64::from(NONE));
            at_entry(ReadErrorKind::TooMany { what, limit })
        };
        let small = |number: u64| u32::try_from(number).map_err(|_| too_many());
        let says_nothing = says_nothing(entry.kind, &entry.f);
        let is_absent = |(name, value): &(String, Form)| reports_absence(name, &json_of(value));
        let value = match &entry.value {
            // A completion other than `ok` has observed nothing.
            _ if says_nothing => ValueId::NULL,
            _ if !entry.has_value && entry.extra.iter().any(is_absent) => ValueId::NULL,
            _ if !entry.has_value => ValueId::NONE,
            value => intern(&mut self.values, value).map_err(at_entry)?,
        };
        let error = self.error(&entry);
        let (process, is_named) = match &entry.process {
            Process::Client(process) => (*process, false),
            Process::Named(name) => {
                let name = self.names.intern(name);
                if entry.kind == EventType::Invoke {
                    self.clients.insert(name);
                }
                (name as u64, true)
            }
        };
        let mut step = Step {
            index: entry.index.unwrap_or(NO_TIME),
            time_ns: entry.time_ns.unwrap_or(NO_TIME),
            process,
            value,
            line: small(entry.line)?,
            column: u32::try_from(entry.column).unwrap_or(NONE),
            place: small(entry.place)?,
            f: self.names.intern(&entry.f) as u32,
            key: self.name(entry.key.as_deref()),
            node: self.name(entry.node.as_deref()),
            error: error.map_or(NONE, |error| self.errors.intern(&error) as u32),
            mark: NONE,
            kind: entry.kind,
            is_named,
        };
        // A named process that has invoked something is a client, unless it is the nemesis or
        // harness. Only a client's `info` entries may be non-client events.
        let is_of_client = entry.kind != EventType::Info
            && self.clients.contains(&(process as usize))
            && !is_actor(&entry.process);
        if !is_named || self.clients.contains(&(process as usize)) && !is_actor(&entry.process) {
            let is_kept = |(name, value): &&(String, Form)| {
                name != "key" || matches!(value, Form::Vector(_) | Form::List(_))
            };
            let fields = entry.extra.iter().filter(is_kept);
            self.extra
                .extend(fields.map(|(name, value)| (step.place, name.clone(), json_of(value))));
        }
        if is_named && !is_of_client {
            step.mark = self.marks.len() as u32;
            self.marks.push(mark(entry));
        }
        self.steps.push(step);
        Ok(())
    }

    /// Tries the EDN fast path on the operation at the start of `bytes`. On success, adds the
    /// operation and returns its length.
    ///
    /// # Errors
    /// If there are too many entries.
    pub(super) fn take_usual(
        &mut self,
        bytes: &[u8],
        line: u64,
        column: usize,
    ) -> Result<Option<usize>, ReadError> {
        let Some((usual, length)) = Usual::parse(bytes, &mut self.values) else {
            return Ok(None);
        };
        let place = self.steps.len() as u64;
        let (Ok(line_number), Ok(place_number)) = (u32::try_from(line), u32::try_from(place))
        else {
            let (what, limit) = ("entries", u64::from(NONE));
            return Err(at((line, column, place), ReadErrorKind::TooMany { what, limit }));
        };
        let says_nothing = says_nothing(usual.kind, usual.f);
        let key = self.name(usual.key);
        self.steps.push(Step {
            index: usual.index.unwrap_or(NO_TIME),
            time_ns: usual.time_ns.unwrap_or(NO_TIME),
            process: usual.process,
            value: if says_nothing { ValueId::NULL } else { usual.value.unwrap_or(ValueId::NONE) },
            line: line_number,
            column: u32::try_from(column).unwrap_or(NONE),
            place: place_number,
            f: self.names.intern(usual.f) as u32,
            key,
            node: NONE,
            error: NONE,
            mark: NONE,
            kind: usual.kind,
            is_named: false,
        });
        Ok(Some(length))
    }

    /// Adds a change feed line, given as JSON text.
    ///
    /// # Errors
    /// If the line is malformed.
    pub(super) fn take_feed(&mut self, json: &str, line: u64) -> Result<(), ReadError> {
        self.feeds.take(json.as_bytes(), line).map(drop).map_err(|error| {
            let kind = ReadErrorKind::Operation(error.to_string());
            ReadError { line, column: None, operation: None, kind }
        })
    }

    /// Builds the table of extra fields by line. Entries that share a line are renumbered, so that
    /// one operation's fields are never attributed to another.
    fn extra_fields(&mut self) -> ExtraFields {
        let mut fields = ExtraFields::default();
        if self.extra.is_empty() {
            return fields;
        }
        let mut last = 0_u32;
        for step in &mut self.steps {
            last = step.line.max(last.saturating_add(1));
            step.line = last;
        }
        for (entry, name, json) in std::mem::take(&mut self.extra) {
            fields.push(self.steps[entry as usize].line.into(), &name, &json);
        }
        fields
    }

    fn name(&mut self, name: Option<&str>) -> u32 {
        name.map_or(NONE, |name| self.names.intern(name) as u32)
    }

    /// Returns the entry's error as JSON. A failed compare-and-set without an error is a mismatch
    /// only in Jepsen logs: clients also fail silently on refused connections, and Knossos treats
    /// no failure as an observation.
    fn error(&self, entry: &Entry) -> Option<String> {
        let told = entry.error.as_ref().map(error_json).filter(|error| error != "null");
        let is_cas =
            entry.kind == EventType::Fail && &*entry.f == "cas" && entry.value.as_pair().is_some();
        match told {
            _ if is_cas && self.mismatch_is_certain => Some(format!("{{\"kind\":\"{MISMATCH}\"}}")),
            None if is_cas => Some(format!("{{\"kind\":\"{UNSAID}\"}}")),
            told => told,
        }
    }

    /// Builds the history of a file that has `lines` lines.
    ///
    /// # Errors
    /// If only some entries have an index, an index is duplicated, or the entries contradict each
    /// other. The error gives the line, column and operation.
    pub(super) fn finish(mut self, lines: u64) -> Result<History, ReadError> {
        let extra_fields = self.extra_fields();
        put_in_order(&mut self.steps)?;
        let (values, feeds) = (std::mem::take(&mut self.values), std::mem::take(&mut self.feeds));
        let mut history = History { lines, values, feeds, ..History::default() };
        history.set_extra_fields(extra_fields);
        let mut pairing = Pairing::of_raw_values();
        let mut clock = Clock::of(&self.steps);
        for step in std::mem::take(&mut self.steps) {
            let time_ns = clock.next(&step);
            let at_step =
                |kind| at((step.line.into(), step.column as usize, step.place.into()), kind);
            let process = if step.is_named {
                pairing.process_of(self.named(step.process as u32).unwrap_or_default(), step.kind)
            } else {
                Some(step.process).filter(|&process| {
                    step.kind != EventType::Info || !pairing.has_nothing_open(process)
                })
            };
            let text = |name: u32| self.named(name).map(|name| Text(Cow::Borrowed(name)));
            let line = Line {
                time: time_ns,
                kind: step.kind,
                process: Actor::Client(process.unwrap_or_default()),
                f: text(step.f).unwrap_or(Text("nil".into())),
                key: text(step.key),
                value: (step.value != ValueId::NONE).then_some(Json::Known(step.value)),
                node: text(step.node),
                error: self.errors.get(step.error as usize),
            };
            match process {
                Some(process) => {
                    pairing.take(&mut history, process, &line, step.line.into()).map_err(at_step)?
                }
                None => {
                    let kept = self.marks.get(step.mark as usize).cloned();
                    let event =
                        Event { time: time_ns, ..kept.unwrap_or_else(|| line.mark(step.process)) };
                    history.marks.push(Mark { line: step.line.into(), event });
                }
            }
        }
        history.moments = clock.moments(&history);
        Ok(pairing.finish(history))
    }

    fn named(&self, name: u32) -> Option<&str> {
        self.names.get(name as usize)
    }
}

fn at((line, column, place): (u64, usize, u64), kind: ReadErrorKind) -> ReadError {
    ReadError { line, column: Some(column), operation: Some(place), kind }
}

fn says_nothing(kind: EventType, f: &str) -> bool {
    kind == EventType::Info || kind == EventType::Fail && !may_poll(f)
}

fn put_in_order(steps: &mut [Step]) -> Result<(), ReadError> {
    let error =
        |step: &Step, kind| at((step.line.into(), step.column as usize, step.place.into()), kind);
    let Some(first) = steps.first() else { return Ok(()) };
    let indexed = first.index != NO_TIME;
    if let Some(step) = steps.iter().find(|step| (step.index != NO_TIME) != indexed) {
        return Err(error(step, ReadErrorKind::PartialIndices));
    }
    if !indexed || steps.is_sorted_by(|one, other| one.index < other.index) {
        return Ok(());
    }
    steps.light_sort_by_key(|step| step.index);
    match steps.windows(2).find(|two| two[0].index == two[1].index) {
        Some(two) => Err(error(&two[1], ReadErrorKind::DuplicateIndex { index: two[1].index })),
        None => Ok(()),
    }
}

/// Assigns strictly increasing times to the entries.
struct Clock {
    /// Whether no entry has a time, so that all times are synthesised.
    counts: bool,
    last_ns: Option<u64>,
    /// The latest timestamp in the file so far.
    latest_ns: u64,
    moved: Vec<(u64, u64)>,
    backwards: bool,
}

impl Clock {
    fn of(steps: &[Step]) -> Clock {
        Clock {
            counts: steps.iter().all(|step| step.time_ns == NO_TIME),
            last_ns: None,
            latest_ns: 0,
            moved: Vec::new(),
            backwards: false,
        }
    }

    fn next(&mut self, step: &Step) -> u64 {
        // Without any times, entries are `STEP_NS` apart. A single missing time is one nanosecond
        // after the previous entry.
        let step_ns = if self.counts { STEP_NS } else { 1 };
        let earliest_ns = self.last_ns.map_or(0, |last_ns| last_ns.saturating_add(step_ns));
        let told_ns = Some(step.time_ns).filter(|&time_ns| time_ns != NO_TIME);
        let time_ns = told_ns.unwrap_or(0).max(earliest_ns);
        if let Some(told_ns) = told_ns {
            if told_ns != time_ns {
                self.moved.push((time_ns, told_ns));
            }
            self.backwards |= told_ns < self.latest_ns;
            self.latest_ns = self.latest_ns.max(told_ns);
        }
        self.last_ns = Some(time_ns);
        time_ns
    }

    fn moments(self, history: &History) -> Moments {
        let moments = match self.moved {
            _ if self.counts => Moments::Counted,
            moved if moved.is_empty() => Moments::Recorded,
            moved => Moments::Moved(moved),
        };
        if self.backwards {
            return Moments::by_lines(history, |time_ns| moments.recorded_ns(time_ns));
        }
        moments
    }
}

fn is_actor(process: &Process) -> bool {
    matches!(process, Process::Named(name) if ACTORS.contains(&name.as_str()))
}

/// Interns an EDN form and returns its value ID.
fn intern(values: &mut ValueTable, form: &Form) -> Result<ValueId, ReadErrorKind> {
    let simple = |form: &Form| match form {
        Form::Nil => Some(ValueId::NULL),
        Form::Integer(integer) => ValueId::of_integer(*integer),
        _ => None,
    };
    if let Some(value) = simple(form) {
        return Ok(value);
    }
    if let Some((Some(first), Some(second))) =
        form.as_pair().map(|(first, second)| (simple(first), simple(second)))
    {
        return Ok(values.pair_of(first, second));
    }
    let too_deep = |_| ReadErrorKind::ValueTooDeep { limit: DEPTH_MAX };
    values.intern(&json_of(form)).map_err(too_deep)
}

/// Converts an EDN error to JSON. Squall exports a failed compare-and-set as `[:mismatch 5]`; for
/// any other error, the first name is its kind.
pub(super) fn error_json(error: &Form) -> String {
    let kind = |form: &Form| form.as_name().map(|name| serde_json::Value::from(name).to_string());
    if let Some((first, seen)) = error.as_pair()
        && first.as_name() == Some(MISMATCH)
    {
        return format!("{{\"kind\":\"{MISMATCH}\",\"seen\":{}}}", json_of(seen));
    }
    let first = match error {
        Form::Vector(items) | Form::List(items) => items.first().and_then(kind),
        other => kind(other),
    };
    first.unwrap_or_else(|| "null".to_owned())
}

/// Converts an entry to a non-client event with all its fields. The time is set after sorting.
pub(super) fn mark(entry: Entry) -> Event {
    let value = |form: &Form| serde_json::from_str(&json_of(form)).unwrap_or_default();
    Event {
        index: entry.index.unwrap_or(entry.place),
        time: 0,
        kind: entry.kind,
        process: entry.process,
        f: entry.f.into(),
        key: None,
        value: value(&entry.value),
        node: entry.node.map(Into::into),
        error: entry.error.as_ref().map(value),
        extra: entry.extra.iter().map(|(name, form)| (name.clone(), value(form))).collect(),
    }
}
