//! Proposes the columns with the start and the end of each operation, or with one timestamp.

use super::super::clock::{RawTimestamp, TimeNotation};
use super::super::content::{DURATION_NAMES, is_named_like_time};
use super::super::name_words::role_by_words;
use super::super::roles::FieldRole::{Begin, End, Result, Time};
use super::table::Column;
use super::{MappingDraft, highest};

/// Minimum number of rows for a test of whether the operations are short.
const TREND_ROWS_MIN: usize = 8;

/// A column whose values could be timestamps.
pub(super) struct TimeColumn<'s> {
    column: &'s Column,
    /// The time in each row.
    pub(super) times: Vec<Option<i128>>,
    has_dates: bool,
}

impl<'s> TimeColumn<'s> {
    /// Returns `None` unless all values are times, and most rows have one.
    pub(super) fn parse(column: &'s Column, n_rows: usize) -> Option<TimeColumn<'s>> {
        let notation = TimeNotation::infer(&Vec::from_iter(column.texts().take(n_rows)));
        let mut parsed = TimeColumn { column, times: Vec::new(), has_dates: false };
        for row in 0..n_rows {
            parsed.times.push(match notation.parse(column.cell(row).unwrap_or("null"))? {
                RawTimestamp::Number(time) if time >= 0 => Some(time),
                RawTimestamp::Date(time) => {
                    parsed.has_dates |= column.cell(row).is_some_and(|it| !it.ends_with('s'));
                    Some(time)
                }
                _ => None,
            });
        }
        (4 * parsed.known().count() >= 3 * n_rows).then_some(parsed)
    }

    fn known(&self) -> impl Iterator<Item = i128> + Clone {
        self.times.iter().flatten().copied()
    }

    fn span(&self) -> i128 {
        self.known().max().unwrap_or(0) - self.known().min().unwrap_or(0)
    }

    fn is_named(&self) -> bool {
        let name = &self.column.name;
        is_named_like_time(name) || matches!(role_by_words(name, &[]), Some(Begin | End))
    }

    /// Rows are in about the order of their times, at least those of each client.
    fn has_trend(&self) -> bool {
        let times = Vec::from_iter(self.known());
        [1, times.len() / 10 + 1].into_iter().any(|lag| {
            let pairs = times.iter().zip(times.iter().skip(lag));
            let n_up = pairs.clone().filter(|(one, later)| one < later).count();
            let n_down = pairs.filter(|(one, later)| one > later).count();
            let n_along = n_up.max(n_down);
            3 * n_along >= times.len() && n_along >= 3 * n_up.min(n_down)
        })
    }

    fn is_row_number(&self) -> bool {
        let numbers = self.column.texts().map(|it| it.parse::<i64>().ok());
        let mut pairs = numbers.clone().zip(numbers.skip(1));
        !self.is_named() && pairs.all(|(one, next)| one.is_some() && one.map(|it| it + 1) == next)
    }

    fn could_be_clock(&self) -> bool {
        let name = self.column.words.concat();
        let is_duration = DURATION_NAMES.iter().any(|it| name.contains(it));
        self.has_dates || self.has_trend() && !is_duration && !self.is_row_number()
    }

    /// Returns the total length of the operations if they end at `ends`, or `None` if they cannot.
    fn length_until(&self, ends: &TimeColumn<'_>) -> Option<i128> {
        let pairs = self.times.iter().zip(&ends.times);
        let lengths = Vec::from_iter(pairs.filter_map(|(begin, end)| Some((*end)? - (*begin)?)));
        let total: i128 = lengths.iter().sum();
        let overlap = self.known().max() >= ends.known().min();
        let are_short = total / lengths.len().max(1) as i128 <= self.span() / 2
            && ends.span() <= 4 * self.span();
        let fits = self.has_dates == ends.has_dates
            && lengths.iter().all(|it| *it >= 0)
            && total > 0
            && overlap
            && (are_short || lengths.len() < TREND_ROWS_MIN);
        fits.then_some(total)
    }
}

impl<'s> MappingDraft<'s> {
    fn clocks(&self, columns: &[&'s Column]) -> Vec<TimeColumn<'s>> {
        let parsed = columns.iter().filter_map(|it| TimeColumn::parse(it, self.table.n_rows));
        parsed.filter(TimeColumn::could_be_clock).collect()
    }

    /// Takes the pair of columns that gives the shortest operations.
    pub(super) fn find_interval(&mut self) {
        if let Some(ends) = self.column(End)
            && ends.has_word("return returned")
            && !self.has_any(&[Begin, Result])
            && !self.mapping.mentions(&ends.name)
            && self.clocks(&[ends]).is_empty()
        {
            self.assign(Result, ends);
        }
        let has_interval = self.has_any(&[Begin]) && self.has_any(&[End, Time]);
        if has_interval || self.invocation_flags().contains(&false) {
            return;
        }
        let clocks = self.clocks(&self.value_columns(&[Begin, End, Time]));
        let may_have = |role, clock: &TimeColumn<'_>| match self.column(role) {
            Some(column) => column.name == clock.column.name,
            None => self.mapping.role(&clock.column.name).is_none(),
        };
        let mut pairs = Vec::new();
        for begin in clocks.iter().filter(|it| may_have(Begin, it)) {
            for end in clocks.iter().filter(|it| may_have(End, it)) {
                let length = begin.length_until(end);
                pairs.extend(length.map(|it| (-it, [(Begin, begin.column), (End, end.column)])));
            }
        }
        for (role, column) in highest(pairs.into_iter()).into_iter().flatten() {
            if !self.has_any(&[role]) {
                self.assign(role, column);
            }
        }
    }

    /// An increasing number could be anything, so it needs a telling name or separate invocations.
    pub(super) fn find_timestamp(&mut self) {
        if self.has_any(&[Time, Begin, End]) {
            return;
        }
        let is_paired = self.invocation_flags().contains(&false);
        let clocks = self.clocks(&self.free);
        let scores = clocks.iter().filter_map(|it| {
            let is_named = it.has_dates || it.is_named();
            let is_in_every_row = it.times.iter().all(Option::is_some);
            let fits = is_named || is_paired && is_in_every_row && it.known().is_sorted();
            fits.then_some(((is_named, it.column.n_distinct), it.column))
        });
        if let Some(column) = highest(scores) {
            let is_begin = !is_paired && role_by_words(&column.name, &[]) == Some(Begin);
            self.assign(if is_begin { Begin } else { Time }, column);
        }
    }
}
