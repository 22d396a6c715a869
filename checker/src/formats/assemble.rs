//! Entries become a history: put in order, given times, paired. What their values mean is found out
//! afterwards ([`interpret`](super::interpret)).
//!
//! The order of such a file is its index, or its lines where there is none (Jepsen: a precedes b
//! exactly if a's completion has the smaller index). Our order is by time, with equal times
//! concurrent, so every entry gets a time after the entry before it: its own if that is later, else
//! one nanosecond more than the last; a file without times has one entry per microsecond.
//! [`Moments`] keeps what the file said.
//!
//! A file has two entries per operation, so what is kept of one is small: numbers, and names that
//! are stored once.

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

/// The history of these entries.
///
/// # Errors
/// With line, column and operation, if indices are partial or stand twice, or the entries
/// contradict each other.
pub(super) fn history(
    entries: Vec<Entry>,
    lines: u64,
    format: Format,
) -> Result<History, ReadError> {
    let mut assembly = Assembly::of(format);
    entries.into_iter().try_for_each(|entry| assembly.take(entry))?;
    assembly.finish(lines)
}

/// No number, index, time or name.
const NONE: u32 = u32::MAX;
const NO_TIME: u64 = u64::MAX;

/// What is kept of an entry. Names are places in the tables of its [`Assembly`].
#[derive(Clone, Copy)]
struct Step {
    index: u64,
    time_ns: u64,
    /// A client's number, or the place of a name.
    process: u64,
    /// [`ValueId::NONE`] if the entry has none.
    value: ValueId,
    line: u32,
    column: u32,
    place: u32,
    f: u32,
    key: u32,
    node: u32,
    error: u32,
    /// The entry as a mark, if it may be one.
    mark: u32,
    kind: EventType,
    is_named: bool,
}

/// The entries so far.
pub(super) struct Assembly {
    mismatch_is_certain: bool,
    steps: Vec<Step>,
    values: ValueTable,
    /// Functions, keys, nodes and actors.
    names: Names,
    /// Errors as JSON text.
    errors: Names,
    marks: Vec<Event>,
    /// Names that have invoked something.
    clients: FxHashSet<usize>,
    feeds: Feeds,
    /// The other fields of clients' entries: the entry's number, the name, and the JSON text.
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

    /// How many entries there are.
    pub(super) fn len(&self) -> usize {
        self.steps.len()
    }

    /// Takes up the next entry of the file.
    ///
    /// # Errors
    /// If its value is nested too deep, or there are too many.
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
            // What is not `ok` has seen nothing.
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
        // One that has invoked something is a client, unless it is a nemesis; only an `info` of it
        // may be a mark.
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

    /// Takes up the operation that these bytes begin with if it is spelled as usual, and says how
    /// long it is.
    ///
    /// # Errors
    /// If there are too many.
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

    /// Takes a line of a change feed, as JSON.
    ///
    /// # Errors
    /// If it cannot be read.
    pub(super) fn take_feed(&mut self, json: &str, line: u64) -> Result<(), ReadError> {
        self.feeds.take(json.as_bytes(), line).map(drop).map_err(|error| {
            let kind = ReadErrorKind::Operation(error.to_string());
            ReadError { line, column: None, operation: None, kind }
        })
    }

    /// The extra fields by their lines. Entries that share a line get one each, so that the fields of
    /// one operation never count for another.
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

    /// `[:mismatch 5]` is what our exports say of a refused compare-and-set; of any other error its
    /// first word is its kind. Clients fail without a word for refused connections too, and Knossos
    /// takes no failure for an observation.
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

    /// The history of a file with so many lines.
    ///
    /// # Errors
    /// With line, column and operation, if indices are partial or stand twice, or the entries
    /// contradict each other.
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

/// Gives every entry a time after the one before it.
struct Clock {
    /// No entry has a time.
    counts: bool,
    last_ns: Option<u64>,
    /// The latest time that the file has given so far.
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
        // The step stands for the time that is missing everywhere; a single missing one is a
        // nanosecond after the last.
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

/// The id of a form's value.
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

/// A line that is no operation, with everything it has. It gets its time when the entries are in
/// order.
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
