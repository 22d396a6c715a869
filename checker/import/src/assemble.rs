//! Assembles parsed entries into a history: sorts them, assigns times, and pairs invocations with
//! completions. Values are interpreted later, in [`interpret`](super::interpret).
//!
//! Such a file is ordered by index, or by line if it has no indices (in Jepsen, a precedes b
//! exactly if a's completion has the smaller index). Squall orders by time, with equal times
//! concurrent, so times are made strictly increasing: an entry keeps its own time if that is later
//! than the previous entry's, and otherwise gets one nanosecond more. A file without times gets one
//! entry per microsecond. [`TimeMapping`] keeps the original times.
//!
//! There are two entries per operation, so each is stored compactly, with interned names.

use std::borrow::Cow;

use rustc_hash::FxHashSet;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::event::{EventProcess, EventType, HistoryEvent};
use squall_history::extra_fields::ExtraFields;
use squall_history::feeds::ChangeFeeds;
use squall_history::line::{EventValue, ParsedEventLine, ProcessRef, StringOrIntName};
use squall_history::names::NameTable;
use squall_history::operation::{MISMATCH, UNSPECIFIED_ERROR};
use squall_history::pairing::{EventPairer, NON_CLIENT_PROCESSES, may_poll_kafka_log};
use squall_history::sorting::LightSort as _;
use squall_history::time_mapping::{SYNTHETIC_STEP_NS, TimeMapping};
use squall_history::values::{DEPTH_MAX, ValueId, ValueTable};
use squall_history::vocabulary::field_reports_missing_key;
use squall_history::{History, NonClientEvent};

use super::HistoryFormat;
use super::edn::EdnForm;
use super::edn::fast_path::FastEdnOperation;
use super::edn::json::form_to_json;
use super::entry::JepsenEntry;

/// Builds a history from the entries of a file that has `lines` lines.
///
/// # Errors
/// If only some entries have an index, an index is duplicated, or the entries contradict each
/// other. The error gives the line, column and operation.
pub(crate) fn assemble_history(
    entries: Vec<JepsenEntry>,
    lines: u64,
    format: HistoryFormat,
) -> Result<History, HistoryReadError> {
    let mut assembler = HistoryAssembler::new(format);
    entries.into_iter().try_for_each(|entry| assembler.push_entry(entry))?;
    assembler.finish(lines)
}

/// Sentinel for an absent ID or column number.
const NONE: u32 = u32::MAX;
/// Sentinel for an absent time or index.
const NO_TIME: u64 = u64::MAX;

/// A compact form of an entry. Names are indices into the tables of the [`HistoryAssembler`].
#[derive(Clone, Copy)]
struct CompactEntry {
    index: u64,
    time_ns: u64,
    /// The process number or, if `is_named` is set, the ID of the process's name in the name table.
    process: u64,
    /// The entry's value, or [`ValueId::NONE`] if it has none.
    value: ValueId,
    line: u32,
    column: u32,
    ordinal: u32,
    f: u32,
    key: u32,
    node: u32,
    error: u32,
    /// Index into `non_client_events`, or `NONE` if the entry is known to be a client's. An entry
    /// of a named process such as `:nemesis` is also stored there in full.
    non_client_event: u32,
    kind: EventType,
    is_named: bool,
}

/// Collects the entries of a file and turns them into a history.
pub(crate) struct HistoryAssembler {
    failed_cas_is_mismatch: bool,
    entries: Vec<CompactEntry>,
    values: ValueTable,
    /// Interned names of functions, keys, nodes and actors.
    names: NameTable,
    /// Interned errors, as JSON text.
    errors: NameTable,
    non_client_events: Vec<HistoryEvent>,
    /// The processes that have a name instead of a number and have invoked an operation, as IDs in
    /// `names`.
    clients: FxHashSet<usize>,
    feeds: ChangeFeeds,
    /// Extra fields of client entries, as (entry ordinal, name, JSON text).
    extra: Vec<(u32, String, String)>,
}

impl HistoryAssembler {
    pub(crate) fn new(format: HistoryFormat) -> HistoryAssembler {
        HistoryAssembler {
            failed_cas_is_mismatch: format == HistoryFormat::JepsenLog,
            entries: Vec::new(),
            values: ValueTable::default(),
            names: NameTable::default(),
            errors: NameTable::default(),
            non_client_events: Vec::new(),
            clients: FxHashSet::default(),
            feeds: ChangeFeeds::default(),
            extra: Vec::new(),
        }
    }

    /// Returns the number of entries added so far.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Adds the next entry of the file.
    ///
    /// # Errors
    /// If its value is nested too deeply, or there are too many entries.
    pub(crate) fn push_entry(&mut self, entry: JepsenEntry) -> Result<(), HistoryReadError> {
        let at_entry = |kind| error_at((entry.line, entry.column, entry.ordinal), kind);
        let too_many = || {
            let (what, limit) = ("entries", u64::from(NONE));
            at_entry(ReadErrorKind::TooMany { what, limit })
        };
        let to_u32 = |number: u64| u32::try_from(number).map_err(|_| too_many());
        let has_no_result = completion_has_no_result(entry.kind, &entry.f);
        let is_absent = |(name, value): &(String, EdnForm)| {
            field_reports_missing_key(name, &form_to_json(value))
        };
        let value = match &entry.value {
            // A completion other than `ok` has observed nothing.
            _ if has_no_result => ValueId::NULL,
            _ if !entry.has_value && entry.extra.iter().any(is_absent) => ValueId::NULL,
            _ if !entry.has_value => ValueId::NONE,
            value => intern_form(&mut self.values, value).map_err(at_entry)?,
        };
        let error = self.error_json_for_entry(&entry);
        let (process, is_named) = match &entry.process {
            EventProcess::Client(process) => (*process, false),
            EventProcess::Named(name) => {
                let name = self.names.intern(name);
                if entry.kind == EventType::Invoke {
                    self.clients.insert(name);
                }
                (name as u64, true)
            }
        };
        let mut compact = CompactEntry {
            index: entry.index.unwrap_or(NO_TIME),
            time_ns: entry.time_ns.unwrap_or(NO_TIME),
            process,
            value,
            line: to_u32(entry.line)?,
            column: u32::try_from(entry.column).unwrap_or(NONE),
            ordinal: to_u32(entry.ordinal)?,
            f: self.names.intern(&entry.f) as u32,
            key: self.intern_name(entry.key.as_deref()),
            node: self.intern_name(entry.node.as_deref()),
            error: error.map_or(NONE, |error| self.errors.intern(&error) as u32),
            non_client_event: NONE,
            kind: entry.kind,
            is_named,
        };
        // A named process that has invoked something is a client, unless it is the nemesis or
        // harness. Only a client's `info` entries may be non-client events.
        let is_client_event = entry.kind != EventType::Info
            && self.clients.contains(&(process as usize))
            && !is_non_client(&entry.process);
        if !is_named || self.clients.contains(&(process as usize)) && !is_non_client(&entry.process)
        {
            let is_kept = |(name, value): &&(String, EdnForm)| {
                name != "key" || matches!(value, EdnForm::Vector(_) | EdnForm::List(_))
            };
            let fields = entry.extra.iter().filter(is_kept);
            self.extra.extend(
                fields.map(|(name, value)| (compact.ordinal, name.clone(), form_to_json(value))),
            );
        }
        if is_named && !is_client_event {
            compact.non_client_event = self.non_client_events.len() as u32;
            self.non_client_events.push(to_non_client_event(entry));
        }
        self.entries.push(compact);
        Ok(())
    }

    /// Adds the EDN operation at the start of `bytes` if it is simple enough for the fast parser.
    /// Returns its length in bytes, or `None` if the full parser must read it.
    ///
    /// # Errors
    /// If there are too many entries.
    pub(crate) fn try_push_simple_edn(
        &mut self,
        bytes: &[u8],
        line: u64,
        column: usize,
    ) -> Result<Option<usize>, HistoryReadError> {
        let Some((parsed, length)) = FastEdnOperation::parse(bytes, &mut self.values) else {
            return Ok(None);
        };
        let ordinal = self.entries.len() as u64;
        let (Ok(line_number), Ok(ordinal_u32)) = (u32::try_from(line), u32::try_from(ordinal))
        else {
            let (what, limit) = ("entries", u64::from(NONE));
            return Err(error_at((line, column, ordinal), ReadErrorKind::TooMany { what, limit }));
        };
        let has_no_result = completion_has_no_result(parsed.kind, parsed.f);
        let key = self.intern_name(parsed.key);
        self.entries.push(CompactEntry {
            index: parsed.index.unwrap_or(NO_TIME),
            time_ns: parsed.time_ns.unwrap_or(NO_TIME),
            process: parsed.process,
            value: if has_no_result {
                ValueId::NULL
            } else {
                parsed.value.unwrap_or(ValueId::NONE)
            },
            line: line_number,
            column: u32::try_from(column).unwrap_or(NONE),
            ordinal: ordinal_u32,
            f: self.names.intern(parsed.f) as u32,
            key,
            node: NONE,
            error: NONE,
            non_client_event: NONE,
            kind: parsed.kind,
            is_named: false,
        });
        Ok(Some(length))
    }

    /// Adds a change feed line, given as JSON text.
    ///
    /// # Errors
    /// If the line is malformed.
    pub(crate) fn push_feed_line(&mut self, json: &str, line: u64) -> Result<(), HistoryReadError> {
        self.feeds.try_add_line(json.as_bytes(), line).map(drop).map_err(|error| {
            let kind = ReadErrorKind::Operation(error.to_string());
            HistoryReadError { line, column: None, operation: None, kind }
        })
    }

    /// Removes and returns the fields that Squall does not interpret, keyed by line number.
    ///
    /// If several entries are on one line, they are first renumbered. Otherwise the fields of one
    /// operation would be attributed to another.
    fn take_extra_fields(&mut self) -> ExtraFields {
        let mut fields = ExtraFields::default();
        if self.extra.is_empty() {
            return fields;
        }
        let mut last = 0_u32;
        for compact in &mut self.entries {
            last = compact.line.max(last.saturating_add(1));
            compact.line = last;
        }
        for (entry, name, json) in std::mem::take(&mut self.extra) {
            fields.push(self.entries[entry as usize].line.into(), &name, &json);
        }
        fields
    }

    fn intern_name(&mut self, name: Option<&str>) -> u32 {
        name.map_or(NONE, |name| self.names.intern(name) as u32)
    }

    /// Returns the entry's error as JSON, if it has one.
    ///
    /// A failed compare-and-set always gets an error. In a Jepsen log it is a mismatch: the
    /// register held another value. In other formats the default is an unspecified error, because
    /// the connection may simply have been refused. Knossos infers nothing from such failures
    /// either.
    fn error_json_for_entry(&self, entry: &JepsenEntry) -> Option<String> {
        let stated = entry.error.as_ref().map(error_json).filter(|error| error != "null");
        let is_cas =
            entry.kind == EventType::Fail && &*entry.f == "cas" && entry.value.as_pair().is_some();
        match stated {
            _ if is_cas && self.failed_cas_is_mismatch => {
                Some(format!("{{\"kind\":\"{MISMATCH}\"}}"))
            }
            None if is_cas => Some(format!("{{\"kind\":\"{UNSPECIFIED_ERROR}\"}}")),
            stated => stated,
        }
    }

    /// Builds the history of a file that has `lines` lines.
    ///
    /// # Errors
    /// If only some entries have an index, an index is duplicated, or the entries contradict each
    /// other. The error gives the line, column and operation.
    pub(crate) fn finish(mut self, lines: u64) -> Result<History, HistoryReadError> {
        let extra_fields = self.take_extra_fields();
        sort_by_index(&mut self.entries)?;
        let (values, feeds) = (std::mem::take(&mut self.values), std::mem::take(&mut self.feeds));
        let mut history = History { lines, values, feeds, ..History::default() };
        history.set_extra_fields(extra_fields);
        let mut pairing = EventPairer::allowing_write_value_mismatch();
        let mut clock = TimeAssigner::new(&self.entries);
        for entry in std::mem::take(&mut self.entries) {
            let time_ns = clock.next_time(&entry);
            let at_entry = |kind| {
                error_at((entry.line.into(), entry.column as usize, entry.ordinal.into()), kind)
            };
            let process = if entry.is_named {
                pairing.process_number_for_name(
                    self.resolve_name(entry.process as u32).unwrap_or_default(),
                    entry.kind,
                )
            } else {
                Some(entry.process)
                    .filter(|&process| entry.kind != EventType::Info || !pairing.is_idle(process))
            };
            let text = |name: u32| {
                self.resolve_name(name).map(|name| StringOrIntName(Cow::Borrowed(name)))
            };
            let line = ParsedEventLine {
                time: time_ns,
                kind: entry.kind,
                process: ProcessRef::Client(process.unwrap_or_default()),
                f: text(entry.f).unwrap_or(StringOrIntName("nil".into())),
                key: text(entry.key),
                value: (entry.value != ValueId::NONE).then_some(EventValue::Known(entry.value)),
                node: text(entry.node),
                error: self.errors.get(entry.error as usize),
            };
            match process {
                Some(process) => pairing
                    .add_event(&mut history, process, &line, entry.line.into())
                    .map_err(at_entry)?,
                None => {
                    let kept = self.non_client_events.get(entry.non_client_event as usize).cloned();
                    let event = HistoryEvent {
                        time: time_ns,
                        ..kept.unwrap_or_else(|| line.to_non_client_event(entry.process))
                    };
                    history.marks.push(NonClientEvent::new(entry.line.into(), event));
                }
            }
        }
        history.moments = clock.into_time_mapping(&history);
        Ok(pairing.finish(history))
    }

    fn resolve_name(&self, id: u32) -> Option<&str> {
        self.names.get(id as usize)
    }
}

fn error_at((line, column, ordinal): (u64, usize, u64), kind: ReadErrorKind) -> HistoryReadError {
    HistoryReadError { line, column: Some(column), operation: Some(ordinal), kind }
}

fn completion_has_no_result(event_type: EventType, f: &str) -> bool {
    event_type == EventType::Info || event_type == EventType::Fail && !may_poll_kafka_log(f)
}

fn sort_by_index(entries: &mut [CompactEntry]) -> Result<(), HistoryReadError> {
    let error = |entry: &CompactEntry, kind| {
        error_at((entry.line.into(), entry.column as usize, entry.ordinal.into()), kind)
    };
    let Some(first) = entries.first() else { return Ok(()) };
    let indexed = first.index != NO_TIME;
    if let Some(entry) = entries.iter().find(|entry| (entry.index != NO_TIME) != indexed) {
        return Err(error(entry, ReadErrorKind::PartialIndices));
    }
    if !indexed || entries.is_sorted_by(|one, other| one.index < other.index) {
        return Ok(());
    }
    entries.light_sort_by_key(|entry| entry.index);
    match entries.windows(2).find(|pair| pair[0].index == pair[1].index) {
        Some(pair) => Err(error(&pair[1], ReadErrorKind::DuplicateIndex { index: pair[1].index })),
        None => Ok(()),
    }
}

/// Assigns strictly increasing times to the entries.
struct TimeAssigner {
    /// Whether no entry has a time, so that all times are synthesised.
    is_untimed: bool,
    last_ns: Option<u64>,
    /// The latest timestamp in the file so far.
    latest_ns: u64,
    adjusted: Vec<(u64, u64)>,
    went_backwards: bool,
}

impl TimeAssigner {
    fn new(entries: &[CompactEntry]) -> TimeAssigner {
        TimeAssigner {
            is_untimed: entries.iter().all(|entry| entry.time_ns == NO_TIME),
            last_ns: None,
            latest_ns: 0,
            adjusted: Vec::new(),
            went_backwards: false,
        }
    }

    fn next_time(&mut self, entry: &CompactEntry) -> u64 {
        // Without any times, entries are `SYNTHETIC_STEP_NS` apart. A single missing time is one
        // nanosecond after the previous entry.
        let step_ns = if self.is_untimed { SYNTHETIC_STEP_NS } else { 1 };
        let earliest_ns = self.last_ns.map_or(0, |last_ns| last_ns.saturating_add(step_ns));
        let file_ns = Some(entry.time_ns).filter(|&time_ns| time_ns != NO_TIME);
        let time_ns = file_ns.unwrap_or(0).max(earliest_ns);
        if let Some(file_ns) = file_ns {
            if file_ns != time_ns {
                self.adjusted.push((time_ns, file_ns));
            }
            self.went_backwards |= file_ns < self.latest_ns;
            self.latest_ns = self.latest_ns.max(file_ns);
        }
        self.last_ns = Some(time_ns);
        time_ns
    }

    fn into_time_mapping(self, history: &History) -> TimeMapping {
        let moments = match self.adjusted {
            _ if self.is_untimed => TimeMapping::Counted,
            moved if moved.is_empty() => TimeMapping::Recorded,
            moved => TimeMapping::Moved(moved),
        };
        if self.went_backwards {
            return TimeMapping::for_line_ordered_history(history, |time_ns| {
                moments.to_file_time_ns(time_ns)
            });
        }
        moments
    }
}

fn is_non_client(process: &EventProcess) -> bool {
    matches!(process, EventProcess::Named(name) if NON_CLIENT_PROCESSES.contains(&name.as_str()))
}

/// Interns an EDN form and returns its value ID.
fn intern_form(values: &mut ValueTable, form: &EdnForm) -> Result<ValueId, ReadErrorKind> {
    let simple = |form: &EdnForm| match form {
        EdnForm::Nil => Some(ValueId::NULL),
        EdnForm::Integer(integer) => ValueId::from_integer(*integer),
        _ => None,
    };
    if let Some(value) = simple(form) {
        return Ok(value);
    }
    if let Some((Some(first), Some(second))) =
        form.as_pair().map(|(first, second)| (simple(first), simple(second)))
    {
        return Ok(values.intern_pair(first, second));
    }
    let too_deep = |_| ReadErrorKind::ValueTooDeep { limit: DEPTH_MAX };
    values.intern(&form_to_json(form)).map_err(too_deep)
}

/// Converts an EDN error to JSON. `[:mismatch 5]`, Squall's export of a failed compare-and-set,
/// keeps the observed value. Any other error is reduced to its leading name, such as `"timeout"`
/// for `[:timeout 3]`.
pub(crate) fn error_json(error: &EdnForm) -> String {
    let kind =
        |form: &EdnForm| form.as_name().map(|name| serde_json::Value::from(name).to_string());
    if let Some((first, seen)) = error.as_pair()
        && first.as_name() == Some(MISMATCH)
    {
        return format!("{{\"kind\":\"{MISMATCH}\",\"seen\":{}}}", form_to_json(seen));
    }
    let first = match error {
        EdnForm::Vector(items) | EdnForm::List(items) => items.first().and_then(kind),
        other => kind(other),
    };
    first.unwrap_or_else(|| "null".to_owned())
}

/// Converts an entry to a non-client event with all its fields. The time is set after sorting.
pub(crate) fn to_non_client_event(entry: JepsenEntry) -> HistoryEvent {
    let value = |form: &EdnForm| serde_json::from_str(&form_to_json(form)).unwrap_or_default();
    HistoryEvent {
        index: entry.index.unwrap_or(entry.ordinal),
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
