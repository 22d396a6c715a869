//! Reads the times of one record.

use squall_history::error::{HistoryReadError, ReadErrorKind};

use super::clock::RawTimestamp;
use super::dates::DAY_NS;
use super::events::EventCollector;
use super::layout::RoleValues;
use super::question::quote_name;
use super::roles::FieldRole;
use super::source::error_at_line;
use super::synonyms::EventPhase;

impl EventCollector<'_> {
    /// Returns the time of an event, or the invocation and completion times of a whole operation.
    pub(super) fn event_times(
        &self,
        values: &RoleValues<'_>,
        phase: EventPhase,
        is_mark: bool,
    ) -> Result<(Option<RawTimestamp>, Option<RawTimestamp>), HistoryReadError> {
        use FieldRole::{Begin, End, Time};
        if self.layout.is_one_line_per_operation && !is_mark {
            if phase == EventPhase::Invoked {
                let message =
                    "this line is an invocation, but the first lines have only completions";
                return Err(error_at_line(self.line, ReadErrorKind::Operation(message.into())));
            }
            let begin = self.invocation_time(values)?;
            return Ok((begin, self.completion_time(values, begin)?));
        }
        let (own, other) = if phase == EventPhase::Invoked { (Begin, End) } else { (End, Begin) };
        let roles =
            if self.mapping.has_role(own) { [own, Time, other] } else { [Time, own, other] };
        let mut times = roles.into_iter().filter_map(|it| self.parse_time(values, it).transpose());
        Ok((times.next().transpose()?, None))
    }

    /// Returns the invocation time of a whole operation.
    fn invocation_time(
        &self,
        values: &RoleValues<'_>,
    ) -> Result<Option<RawTimestamp>, HistoryReadError> {
        if self.layout.has_role(FieldRole::Begin) || !self.layout.has_role(FieldRole::Duration) {
            return self.parse_time(values, FieldRole::Begin);
        }
        let end =
            self.parse_time(values, FieldRole::End)?.or(self.parse_time(values, FieldRole::Time)?);
        let span = self.parse_time(values, FieldRole::Duration)?;
        let unit_ns = self.layout.finest_unit_ns();
        let Some((end, span)) = end.zip(span) else { return Ok(None) };
        end.add_duration(span, unit_ns).ok_or_else(|| self.unknown_unit_error())?;
        Ok(end.subtract_duration(span, unit_ns))
    }

    fn parse_time(
        &self,
        values: &RoleValues<'_>,
        role: FieldRole,
    ) -> Result<Option<RawTimestamp>, HistoryReadError> {
        let Some(value) = values.get(role) else { return Ok(None) };
        match self.layout.time_notation.parse(value) {
            Some(RawTimestamp::Never) => Ok(None),
            Some(time) => {
                let factor = self.time_unit_factors.iter().find(|(of, _)| *of == role);
                Ok(Some(factor.map_or(time, |(_, factor)| time.scaled_by(*factor))))
            }
            None if value.starts_with("{\"0\":") => {
                let what = "the file stores columns, not operations; with pandas, export it with \
                     `to_json(orient=\"records\")`";
                Err(error_at_line(self.line, ReadErrorKind::Row(what.into())))
            }
            None => Err(error_at_line(
                self.line,
                ReadErrorKind::Row(format!(
                    "{} is {}, which is not a timestamp; use a number, or a date like \
                     `2026-01-31T12:00:00.5Z`",
                    quote_name(self.layout.field_name_for(role)),
                    quote_name(value)
                )),
            )),
        }
    }

    /// Returns the completion time of a whole operation, or `Never` if it is missing. Recorders also
    /// write -1, or leave the field at 0.
    fn completion_time(
        &self,
        values: &RoleValues<'_>,
        begin: Option<RawTimestamp>,
    ) -> Result<Option<RawTimestamp>, HistoryReadError> {
        let role =
            if self.layout.has_role(FieldRole::End) { FieldRole::End } else { FieldRole::Time };
        if !self.layout.has_role(role) {
            return self
                .layout
                .has_role(FieldRole::Duration)
                .then(|| self.end_from_duration(values))
                .transpose();
        }
        let is_below = |time: RawTimestamp| match (time, begin) {
            (RawTimestamp::Number(time), Some(RawTimestamp::Number(begin))) => {
                time <= 0 && begin >= 0 && time < begin
            }
            (RawTimestamp::Date(0), Some(RawTimestamp::Date(begin))) => begin > DAY_NS,
            _ => false,
        };
        let end = self.parse_time(values, role)?;
        Ok(Some(end.filter(|end| !is_below(*end)).unwrap_or(RawTimestamp::Never)))
    }

    fn end_from_duration(&self, values: &RoleValues<'_>) -> Result<RawTimestamp, HistoryReadError> {
        let begin = self.parse_time(values, FieldRole::Begin)?.unwrap_or(RawTimestamp::Never);
        let span = self.parse_time(values, FieldRole::Duration)?.unwrap_or(RawTimestamp::Never);
        begin
            .add_duration(span, self.layout.finest_unit_ns())
            .ok_or_else(|| self.unknown_unit_error())
    }

    fn unknown_unit_error(&self) -> HistoryReadError {
        let options = ["ms", "ns", "us", "s"]
            .map(|unit| self.mapping.to_fields_option([format!("duration_unit={unit}")]));
        let what = format!(
            "the unit of the start time or of the duration is unknown; add the unit to the field \
             name, as in `took_ms`, or type `{}`",
            options.join("` or `")
        );
        error_at_line(self.line, ReadErrorKind::Row(what))
    }
}
