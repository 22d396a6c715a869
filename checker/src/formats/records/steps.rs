//! Converts records to events. An event is an invocation, a completion, or a whole operation on one
//! line.

use rustc_hash::FxHashSet;

use super::clock::{Stamp, unit_ns};
use super::doubts::Doubt;
use super::feed::{FeedLine, is_feed};
use super::functions::Functions;
use super::given::FieldNames;
use super::layout::Layout;
use super::question::{Question, shown};
use super::record::{Record, words};
use super::roles::Role;
use super::source::at;
use super::words::{SEE, Stage, is_no_error, is_vague};
use crate::formats::interpret::MayHaveFailed;
use crate::formats::normalize::is_batch_read;
use crate::formats::text::Findings;
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::event::EventType;
use crate::history::extra_fields::ExtraFields;
use crate::history::names::Names;
use crate::history::pairing::ACTORS;
use crate::history::values::{DEPTH_MAX, ValueId, ValueTable};
use crate::history::vocabulary::{Term, reports_absence};

/// Name index that marks a missing field.
pub(super) const NONE: u32 = u32::MAX;

/// One interpreted record. Its `u32` fields index the name table of [`EventCollector`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) line: u64,
    pub(super) index: Option<u64>,
    /// Time of the event; for a whole operation, its invocation time.
    pub(super) time: Option<Stamp>,
    /// Completion time, if the record is a whole operation.
    pub(super) end: Option<Stamp>,
    pub(super) stage: Stage,
    pub(super) process: u32,
    pub(super) id: u32,
    /// The function; [`NONE`] if the record has none.
    pub(super) f: u32,
    pub(super) key: u32,
    pub(super) node: u32,
    pub(super) error: u32,
    pub(super) argument: ValueId,
    pub(super) result: ValueId,
}

/// Converts the records of a file to events and accumulates them.
pub(super) struct Steps<'a> {
    pub(super) layout: Layout,
    pub(super) given: &'a FieldNames,
    findings: &'a Findings,
    functions: Functions,
    /// Whether each line is a whole operation rather than an invocation or a completion.
    pub(super) are_whole: bool,
    /// Whether a read without a value returned null, as with an empty table cell.
    empty_is_null: bool,
    pub(super) steps: Vec<Step>,
    pub(super) names: Names,
    pub(super) values: ValueTable,
    pub(super) extra_fields: ExtraFields,
    pub(super) feed_lines: Vec<FeedLine>,
    /// Time fields with a coarser unit than the finest one, and their conversion factors.
    factors: Vec<(Role, i128)>,
    skipped: Option<(u64, u64)>,
    doubts: Vec<Doubt>,
    /// For each failure hint, the lines that it marks as possibly failed.
    pub(super) doubted: Vec<MayHaveFailed>,
    /// Number of the current line.
    line: u64,
}

impl<'a> Steps<'a> {
    pub(super) fn new(
        layout: Layout,
        functions: Functions,
        given: &'a FieldNames,
        findings: &'a Findings,
        empty_is_null: bool,
        doubts: Vec<Doubt>,
    ) -> Steps<'a> {
        let doubted = doubts.iter().map(|doubt| MayHaveFailed {
            option: given.option_with([doubt.item()]),
            otherwise: given.option_with([format!("ignore={}", doubt.name)]),
            lines: FxHashSet::default(),
        });
        let factor = |role: Role| {
            let factor = layout.factor(layout.name(role));
            (factor > 1).then_some((role, factor))
        };
        let times = [Role::Time, Role::Begin, Role::End, Role::Duration];
        Steps {
            factors: times.into_iter().filter_map(factor).collect(),
            are_whole: !layout.has(Role::Type),
            layout,
            given,
            findings,
            functions,
            extra_fields: ExtraFields::default(),
            feed_lines: Vec::new(),
            empty_is_null,
            steps: Vec::new(),
            names: Names::default(),
            values: ValueTable::default(),
            skipped: None,
            doubted: doubted.collect(),
            doubts,
            line: 0,
        }
    }

    /// Interprets a record and appends its event, or counts the line as skipped.
    ///
    /// # Errors
    /// Fails if the record's function, type, time or value cannot be interpreted.
    pub(super) fn take(&mut self, record: &Record, line: u64) -> Result<(), ReadError> {
        self.line = line;
        let record = &*record.with_nested(self.given);
        if is_feed(record, self.given) {
            self.feed_lines.push(FeedLine::new(record, line, &self.layout, self.given)?);
            return Ok(());
        }
        self.layout.adopt_new_fields(record, self.given);
        let text = |role: Role| self.layout.get(record, role).filter(|value| *value != "null");
        let process = text(Role::Process).map(words);
        let f = text(Role::F).map(words);
        // A table row without a function is a title or a totals row.
        let is_other = self.empty_is_null && self.are_whole && self.layout.has(Role::F);
        if f.is_none() && (is_other || (process.is_none() && text(Role::Id).is_none())) {
            let count = self.skipped.map_or(0, |(_, count)| count);
            self.skipped = Some((self.skipped.map_or(line, |(first, _)| first), count + 1));
            return Ok(());
        }
        // Nemesis events have their own function names, which are not translated.
        let is_mark = process.as_deref().is_some_and(|name| ACTORS.contains(&name));
        let f = match f {
            // Normalisation drops the operations of an ignored function.
            Some(f) if is_mark || self.given.ignores(&f) => Some(f),
            Some(f) => Some(self.function(f, line)?),
            None => None,
        };
        let stage = if is_mark { Stage::Ended(EventType::Info) } else { self.stage(record)? };
        let stage = self.definite_answer(record, f.as_deref(), stage).unwrap_or(stage);
        let (time, end) = if self.are_whole {
            (self.time(record, Role::Begin)?, self.end(record)?)
        } else {
            let role = if self.layout.has(Role::Time) { Role::Time } else { Role::End };
            let own = self.time(record, role)?;
            (if own.is_none() { self.time(record, Role::Begin)? } else { own }, None)
        };
        if stage == Stage::Returned {
            for (doubt, about) in self.doubts.iter().zip(&mut self.doubted) {
                if doubt.is_about(record) {
                    about.lines.insert(line);
                }
            }
        }
        let (argument, result) = self.asked_and_seen(record, f.as_deref(), stage)?;
        if !is_mark {
            self.keep_extra_fields(record, f.as_deref());
        }
        let text = |role: Role| self.layout.get(record, role).filter(|value| *value != "null");
        let index = text(Role::Index).and_then(|index| words(index).parse().ok());
        let name = |role: Role| text(role).map(words);
        let (id, key, node) = (name(Role::Id), self.layout.key(record), name(Role::Node));
        let error = text(Role::Error).map(str::to_owned);
        let mut place =
            |name: Option<String>| name.map_or(NONE, |name| self.names.intern(&name) as u32);
        let step = Step {
            line,
            index,
            time,
            end,
            stage,
            process: place(process),
            id: place(id),
            f: place(f),
            key: place(key),
            node: place(node),
            error: place(error),
            argument,
            result,
        };
        self.steps.push(step);
        Ok(())
    }

    /// Stores the fields that a [`RecordEvent`] does not hold.
    fn keep_extra_fields(&mut self, record: &Record, f: Option<&str>) {
        for (name, value) in &record.fields {
            let is_kept = match self.layout.role(name) {
                _ if self.given.is_verbatim() || self.given.term(name).is_some() => true,
                None => true,
                Some(Role::Expected) => f != Some("cas"),
                Some(Role::Key) => value.starts_with('['),
                Some(Role::Outcome) => value == "null" || self.is_answer(&words(value)),
                Some(_) => false,
            };
            if is_kept {
                self.extra_fields.push(self.line, name, value);
            }
        }
    }

    /// Returns whether a status or error reports an absent key or a failed condition.
    fn is_answer(&self, word: &str) -> bool {
        self.given.term(word).or_else(|| Term::from_answer(word)).is_some()
    }

    /// For a model program, turns an absent key or a failed condition into a definite outcome. The
    /// program could not reject an indeterminate operation, since the search may omit it.
    fn definite_answer(&self, record: &Record, f: Option<&str>, stage: Stage) -> Option<Stage> {
        if !self.given.is_verbatim() || stage != Stage::Ended(EventType::Info) {
            return None;
        }
        let word = |role: Role| self.layout.get(record, role).map(words);
        let is_info = |word: &String| {
            self.given.stage(word).or_else(|| Stage::of(word)) == Some(stage)
                && !self.is_answer(word)
        };
        let answers = [Role::Type, Role::Outcome, Role::Error].into_iter().filter_map(word);
        let mut answers = answers.filter(|word| self.given.stage(word).is_none());
        let term =
            answers.find_map(|it| self.given.term(&it).or_else(|| Term::from_answer(&it)))?;
        let is_read = term == Term::Absent && f.is_some_and(|f| SEE.contains(&f));
        let kind = if is_read { EventType::Ok } else { EventType::Fail };
        // An explicit `info` type in the file takes precedence over the response.
        word(Role::Type).filter(is_info).is_none().then_some(Stage::Ended(kind))
    }

    /// Adds a note about lines that were skipped because they are not operations.
    pub(super) fn conclude(&mut self) {
        let Some((first, count)) = self.skipped else { return };
        self.findings.open(|open| open.skipped_line = Some(first));
        self.findings.note(match count {
            1 => format!("line {first} is not an operation and was ignored"),
            _ => {
                format!(
                    "{count} lines are not operations and were ignored; the first is line {first}"
                )
            }
        });
    }

    fn function(&mut self, name: String, line: u64) -> Result<String, ReadError> {
        if let Some(known) = self.functions.get(&name) {
            return Ok(known.to_owned());
        }
        let more = Functions::of(std::iter::once(name.clone()), self.given, |_| false)
            .map_err(|question| question.asked(Some(line), self.given))?;
        self.functions.extend(more);
        Ok(self.functions.get(&name).map_or(name, str::to_owned))
    }

    /// Determines a record's phase and outcome from its type, outcome and error fields.
    fn stage(&self, record: &Record) -> Result<Stage, ReadError> {
        let of = |role: Role| -> Result<Option<Stage>, ReadError> {
            let Some(value) = self.layout.get(record, role).filter(|value| *value != "null") else {
                return Ok(None);
            };
            let word = words(value);
            let given = self.given.stage(&word);
            if given.is_none()
                && let Some(stage) = Stage::typed(&word)
            {
                return Ok(Some(stage));
            }
            if given.is_none() && is_vague(&word) {
                self.findings.open(|open| open.vague_status = Some(word.clone()));
                self.findings.note(format!(
                    "`{word}` in {} was treated as an unknown outcome; if it means that the \
                     operation definitely failed, type `{}`",
                    shown(self.layout.name(role)),
                    self.given.option_with([format!("fail={word}")])
                ));
            }
            given.or_else(|| Stage::of(&word)).map(Some).ok_or_else(|| {
                let what = format!(
                    "{} is {}, which could mean either an invocation or a completion",
                    shown(self.layout.name(role)),
                    shown(&word)
                );
                let answer = |ours: &str, purpose: &str| {
                    (purpose.to_owned(), vec![format!("{ours}={word}")])
                };
                let answers = vec![
                    answer("invoke", "an invocation"),
                    answer("ok", "a successful completion"),
                    answer("info", "an unknown outcome"),
                ];
                Question { what, answers }.asked(Some(self.line), self.given)
            })
        };
        let stage = of(Role::Type)?;
        if matches!(stage, Some(Stage::Begun | Stage::Ended(_))) {
            return Ok(stage.unwrap_or(Stage::Begun));
        }
        let error = || {
            let error = self.layout.get(record, Role::Error).map(words);
            error.filter(|error| !is_no_error(error))
        };
        Ok(match (of(Role::Outcome)?, error()) {
            (Some(outcome @ Stage::Ended(_)), _) => outcome,
            (_, Some(error)) => match self.given.stage(&error) {
                Some(outcome @ Stage::Ended(_)) => outcome,
                _ => Stage::Ended(EventType::Info),
            },
            _ => Stage::Returned,
        })
    }

    fn time(&self, record: &Record, role: Role) -> Result<Option<Stamp>, ReadError> {
        let Some(value) = self.layout.get(record, role) else { return Ok(None) };
        match Stamp::of(value) {
            Some(Stamp::Never) => Ok(None),
            Some(time) => {
                let factor = self.factors.iter().find(|(of, _)| *of == role);
                Ok(Some(factor.map_or(time, |(_, factor)| time.times(*factor))))
            }
            None => Err(at(
                self.line,
                ReadErrorKind::Row(format!(
                    "{} is {}, which is not a timestamp; use a number, or a date like \
                     `2026-01-31T12:00:00.5Z`",
                    shown(self.layout.name(role)),
                    shown(value)
                )),
            )),
        }
    }

    /// Returns the completion time of a whole operation, or `Never` if it is missing or negative
    /// (some recorders write -1).
    fn end(&self, record: &Record) -> Result<Option<Stamp>, ReadError> {
        let role = if self.layout.has(Role::End) { Role::End } else { Role::Time };
        if !self.layout.has(role) {
            return self
                .layout
                .has(Role::Duration)
                .then(|| self.after_duration(record))
                .transpose();
        }
        let begin = self.time(record, Role::Begin)?;
        let is_below = |time: Stamp| match (time, begin) {
            (Stamp::Number(time), Some(Stamp::Number(begin))) => time < 0 && begin >= 0,
            _ => false,
        };
        let end = self.time(record, role)?;
        Ok(Some(end.filter(|end| !is_below(*end)).unwrap_or(Stamp::Never)))
    }

    fn after_duration(&self, record: &Record) -> Result<Stamp, ReadError> {
        let begin = self.time(record, Role::Begin)?.unwrap_or(Stamp::Never);
        let span = self.time(record, Role::Duration)?.unwrap_or(Stamp::Never);
        begin.plus(span, unit_ns(self.layout.clock())).ok_or_else(|| {
            let what = "the unit of the start time or of the duration is unknown; add the unit to the \
                 field name, as in `took_ms`";
            at(self.line, ReadErrorKind::Row(what.into()))
        })
    }

    /// Interns and returns the argument and the result of a record.
    fn asked_and_seen(
        &mut self,
        record: &Record,
        f: Option<&str>,
        stage: Stage,
    ) -> Result<(ValueId, ValueId), ReadError> {
        let get = |role: Role| self.layout.get(record, role);
        let too_deep = |_| at(self.line, ReadErrorKind::ValueTooDeep { limit: DEPTH_MAX });
        let (value, result) = (get(Role::Value), get(Role::Result));
        let is_write = matches!(f, Some("write" | "put"));
        let argument =
            get(Role::Argument).or(get(Role::New).filter(|_| is_write && value.is_none()));
        let pair = get(Role::Expected).zip(get(Role::New).or(argument).or(value));
        let pair = pair.filter(|_| f == Some("cas")).map(|(old, new)| format!("[{old},{new}]"));
        let is_seen = f.is_some_and(|f| SEE.contains(&f) || is_batch_read(f));
        let is_txn = f == Some("txn") || f.is_none();
        let (asked, seen) = match stage {
            Stage::Begun => (pair.as_deref().or(argument).or(value), None),
            // A write's result field is not the written value; `false` there means that it was
            // refused.
            _ if f == Some("write") => {
                (argument.or(value), if self.are_whole { result } else { value })
            }
            _ if pair.is_some() => (pair.as_deref(), result),
            _ if self.are_whole && !is_seen => (argument.or(value), result),
            _ if is_txn => (argument.or(value), result.or(value)),
            _ if is_seen && result.is_none() => (argument, value),
            _ => (argument.or(value), result.or(value)),
        };
        let is_absent = || {
            let mut answers = [Role::Outcome, Role::Error].into_iter().filter_map(get);
            answers.any(|answer| self.is_answer(&words(answer)))
                || record.fields.iter().any(|(name, value)| {
                    reports_absence(name, value) || self.given.term(name) == Some(Term::Found)
                })
        };
        // A user-supplied model finds the values among the extra fields, so none is required here.
        let is_verbatim = self.given.is_verbatim();
        let seen = seen.or_else(|| {
            let needs_none = is_verbatim || self.empty_is_null || is_absent();
            (is_seen && stage != Stage::Begun && needs_none).then_some("null")
        });
        let asked = asked.or(is_verbatim.then_some("null"));
        let mut intern = |json: Option<&str>| match json {
            Some(json) => self.values.intern(json).map_err(too_deep),
            None => Ok(ValueId::NONE),
        };
        Ok((intern(asked)?, intern(seen)?))
    }
}
