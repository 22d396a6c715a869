//! Decides whether a last row without a line break is whole. An editor may have left out the line break,
//! but a crash may also have cut `1042` down to `10`.

use squall_history::annotations::DoubtfulRow;
use squall_history::error::HistoryReadError;
use squall_history::values::ValueId;
use squall_history::{History, TruncatedLine};

use super::clock::PackedTimestamp;
use super::clock::RawTimestamp::{Date, Never, Number};
use super::events::{EventCollector, NO_NAME, RecordEvent};
use super::question::quote_name;
use super::record::{RawRecord, unquote};
use super::roles::FieldRole;
use super::synonyms::requires_argument;
use super::synonyms::{EventPhase, FunctionMeaning, RESULT_FUNCTIONS};
use super::{RecordSample, RecordSyntax};

/// The words for a missing value that a table's reader turns into null.
const NULL_WORDS: [&str; 7] = ["null", "NULL", "nil", "None", "NaN", "nan", "#N/A"];

/// From the best case to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RowCompleteness {
    Whole,
    /// The row may give too early an end.
    DoubtfulEnd,
    Doubtful,
    Truncated,
}

impl EventCollector<'_> {
    /// Adds a record that ends in the field `name` after `bytes`, unless it is evidently truncated.
    pub(super) fn add_last_row(
        &mut self,
        record: &RawRecord,
        (name, bytes): &(String, usize),
        sample: &RecordSample,
    ) -> Result<(), HistoryReadError> {
        let line = record.line;
        let n_events = self.events.len();
        // A line of pairs may also have lost whole fields.
        let lacked = sample
            .records
            .iter()
            .flat_map(|it| it.fields.iter().skip_while(|it| it.0 != *name))
            .map(|it| &it.0);
        let is_logfmt = matches!(sample.syntax, RecordSyntax::Logfmt(_));
        let mut names = Vec::from_iter(lacked.filter(|it| is_logfmt && record.get(it).is_none()));
        names.push(name);
        names.sort_unstable();
        names.dedup();
        let is_lost_function = |it: &&String| {
            self.layout.role_of(it) == Some(FieldRole::F) && record.get(it).is_none()
        };
        if self.layout.is_one_line_per_operation && names.iter().any(is_lost_function) {
            self.diagnostics.set_truncated_line(TruncatedLine { line, bytes: *bytes });
            return Ok(());
        }
        let cell = record.get(name).map(unquote).unwrap_or_default();
        let is_about_cut_cell = |error: &HistoryReadError| {
            [name, &cell].iter().any(|it| error.to_string().contains(&quote_name(it)))
        };
        let completeness = match self.add_record(record, line) {
            Ok(()) if self.events.len() == n_events => RowCompleteness::Whole,
            Ok(()) => names
                .into_iter()
                .map(|it| self.assess_cell(record, it, sample))
                .max()
                .unwrap_or(RowCompleteness::Whole),
            // The cut cannot explain an error in another cell.
            Err(error) if !is_about_cut_cell(&error) => return Err(error),
            Err(_) => RowCompleteness::Truncated,
        };
        if completeness == RowCompleteness::Truncated {
            self.events.truncate(n_events);
            self.diagnostics.set_truncated_line(TruncatedLine { line, bytes: *bytes });
        } else if completeness != RowCompleteness::Whole {
            let row = DoubtfulRow { line, is_time: completeness == RowCompleteness::DoubtfulEnd };
            self.diagnostics.update_ambiguities(|it| it.doubtful_row = Some(row));
        }
        Ok(())
    }

    fn assess_cell(
        &self,
        record: &RawRecord,
        name: &str,
        sample: &RecordSample,
    ) -> RowCompleteness {
        use FieldRole::{
            Argument, Begin, Duration, End, Error, Expected, F, Key, New, Outcome, Process, Result,
            Time, Type, Value,
        };
        let Some((row, earlier)) = self.events.split_last() else { return RowCompleteness::Whole };
        let cell = record.get(name).map(unquote).unwrap_or_default();
        let extends = |text: &str| text.len() > cell.len() && text.starts_with(&cell);
        let extends_name = |id: u32| self.names.get(id as usize).is_some_and(extends);
        let mut column = sample.records.iter().filter_map(|it| it.get(name)).map(unquote);
        let function = self.names.get(row.f as usize).unwrap_or_default();
        let is_doubtful = match self.layout.role_of(name).or(FieldRole::from_field_name(name)) {
            Some(Time | Begin | End) if has_impossible_time(row, earlier) => {
                return RowCompleteness::Truncated;
            }
            Some(Begin)
                if column.any(|it| it.len() > cell.len()) && starts_too_early(row, earlier) =>
            {
                return RowCompleteness::Truncated;
            }
            Some(role @ (Time | End | Duration)) => {
                let is_short = column.any(|it| {
                    it.len() > cell.len() && (role == Duration || it.contains(['.', ',', ':']))
                });
                return if is_short {
                    RowCompleteness::DoubtfulEnd
                } else {
                    RowCompleteness::Whole
                };
            }
            Some(F)
                if matches!(FunctionMeaning::from_name(function), FunctionMeaning::Unknown)
                    && column.any(|it| extends(&it)) =>
            {
                return RowCompleteness::Truncated;
            }
            Some(Value | Argument | New | Expected)
                if requires_argument(function) && self.lacks_argument(row, function) =>
            {
                return RowCompleteness::Truncated;
            }
            Some(Value | Argument | New | Expected | Result) => {
                self.may_be_cut_value(row, earlier, &cell)
            }
            // A read that has its value has succeeded.
            Some(Outcome | Type | Error) => {
                cell.is_empty()
                    && (!RESULT_FUNCTIONS.contains(&function) || row.result == ValueId::NULL)
            }
            Some(Key | Process)
                if !self.layout.is_one_line_per_operation
                    && !has_invocation(row, earlier)
                    && row.phase != EventPhase::Invoked =>
            {
                return RowCompleteness::Truncated;
            }
            Some(Key) => earlier.iter().any(|it| extends_name(it.key)),
            Some(Process) => earlier.iter().any(|it| extends_name(it.process)),
            _ => false,
        };
        if is_doubtful { RowCompleteness::Doubtful } else { RowCompleteness::Whole }
    }

    fn lacks_argument(&self, row: &RecordEvent, function: &str) -> bool {
        let needs_one = self.layout.is_one_line_per_operation || row.phase == EventPhase::Invoked;
        needs_one
            && (row.argument == ValueId::NONE
                || function == "cas" && self.values.pair(row.argument).is_none())
    }

    /// Returns whether `cell` is a proper prefix of a value that its key had, or of a word for a
    /// missing value or an error.
    fn may_be_cut_value(&self, row: &RecordEvent, earlier: &[RecordEvent], cell: &str) -> bool {
        let extends = |text: &str| text.len() > cell.len() && text.starts_with(cell);
        let own = earlier.iter().filter(|it| it.key == row.key || it.key == NO_NAME);
        let values = own
            .flat_map(|it| [it.argument, it.result])
            .filter(|it| ![ValueId::NONE, ValueId::NULL].contains(it));
        let mut texts = values
            .map(|it| unquote(&self.values.text(self.values.pair(it).map_or(it, |pair| pair.1))));
        let is_written = texts.clone().any(|it| it == cell);
        let mut words = NULL_WORDS.into_iter().chain(super::result_words::known_words());
        texts.any(|it| extends(&it))
            || !is_written
                && words.any(|it| {
                    it.to_lowercase()
                        .starts_with(&cell.trim_start_matches(['(', '<']).to_lowercase())
                        && cell != "null"
                })
    }
}

/// Returns whether `row` starts before the end of an earlier operation of its sequential client.
fn starts_too_early(row: &RecordEvent, earlier: &[RecordEvent]) -> bool {
    let number = |time: PackedTimestamp| match time.get()? {
        Number(it) | Date(it) => Some(it),
        Never => None,
    };
    let own = earlier.iter().filter(|it| it.process == row.process && row.process != NO_NAME);
    let mut own =
        Vec::from_iter(own.map(|it| (number(it.time), number(it.end).or(number(it.time)))));
    // One that ends on the next day has no place among times of day.
    own.retain(|(begin, end)| begin <= end);
    own.sort_unstable();
    let ends_within =
        |end| number(row.time) < end && number(row.end).is_none_or(|last| end <= Some(last));
    own.is_sorted_by(|one, next| one.1 <= next.0) && own.iter().any(|it| ends_within(it.1))
}

fn has_invocation(row: &RecordEvent, earlier: &[RecordEvent]) -> bool {
    let previous = earlier
        .iter()
        .rfind(|it| it.id == row.id && (it.process == row.process || row.id != NO_NAME));
    previous
        .is_some_and(|it| it.phase == EventPhase::Invoked && [it.key, NO_NAME].contains(&row.key))
}

/// Returns whether `row` lacks its time, has one of another kind than other rows, or ends before it began.
fn has_impossible_time(row: &RecordEvent, earlier: &[RecordEvent]) -> bool {
    let previous = earlier.last().and_then(|it| it.time.get());
    let invocation = earlier
        .iter()
        .rfind(|it| it.process == row.process)
        .filter(|it| it.phase == EventPhase::Invoked && it.id == row.id);
    let (begin, end) = invocation.map_or((row.time, row.end), |it| (it.time, row.time));
    let is_backwards = match (begin.get(), end.get()) {
        (Some(Number(begin)), Some(Number(end))) | (Some(Date(begin)), Some(Date(end))) => {
            end < begin
        }
        (None, _) | (_, None | Some(Never)) => false,
        _ => true,
    };
    is_backwards
        || matches!((previous, row.time.get()), (Some(_), None) | (Some(Date(_)), Some(Number(_))))
}

/// Returns the only function of a register that the rest of a truncated row names, other than as a key.
pub(crate) fn find_function_in_text(text: &str, history: &History) -> Option<&'static str> {
    let is_key = |word: &str| {
        history.keys.find(word).or(history.keys.find(&format!("\"{word}\""))).is_some()
    };
    let words = text
        .split(|it: char| !it.is_alphanumeric() && it != '_')
        .filter(|it| it.len() > 2 && !is_key(it));
    let mut functions = words.filter_map(|word| match FunctionMeaning::from_name(word) {
        FunctionMeaning::Known(known @ ("read" | "get" | "write" | "put" | "cas" | "delete")) => {
            Some(known)
        }
        _ => None,
    });
    let first = functions.next()?;
    functions.all(|it| it == first).then_some(first)
}
