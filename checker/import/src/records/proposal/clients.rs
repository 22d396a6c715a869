//! Proposes the column that tells invocations from completions, and the one that names the clients.

use rustc_hash::FxHashMap;

use super::super::field_roles::RoleProposal;
use super::super::name_words::{is_listed, split_words};
use super::super::result_words::says_success;
use super::super::roles::FieldRole::{Begin, End, F, Id, Key, Node, Outcome, Process, Time, Type};
use super::super::synonyms::EventPhase;
use super::table::Column;
use super::times::TimeColumn;
use super::{MappingDraft, highest};

/// Maximum number of distinct values in an event type field.
const EVENT_TYPES_MAX: usize = 6;

/// Minimum number of overlapping operations that show which column keeps them apart.
const OVERLAPS_MIN: usize = 8;

const CLIENT_WORDS: &str = "client cli worker thread thr tid proc process pid session sess sid user \
    conn connection actor agent who vu clerk caller tester teller goroutine gid task driver player \
    writer reader producer consumer runner terminal till scanner requester operator device bot";
const CLIENT_QUALIFIERS: &str = "id name no nr num number idx index db backend virtual test app my";

const INVOCATION: &str = "an invocation";

pub(in super::super) fn is_named_like_client(name: &str) -> bool {
    let words = split_words(name);
    let is_client = |word: &String| {
        is_listed(CLIENT_WORDS, word.trim_end_matches("id")) || is_listed(CLIENT_WORDS, word)
    };
    let own_words = split_words(name.rsplit('.').next().unwrap_or(name));
    words.iter().any(is_client)
        && own_words.iter().all(|word| is_client(word) || is_listed(CLIENT_QUALIFIERS, word))
}

impl MappingDraft<'_> {
    pub(super) fn phase_of(&self, word: &str) -> Option<EventPhase> {
        let is_proposed = |guess: &RoleProposal| {
            guess.role == INVOCATION && guess.fields.iter().any(|it| it == word)
        };
        if self.proposal.guesses.iter().any(is_proposed) {
            return Some(EventPhase::Invoked);
        }
        self.mapping.event_phase_of(word).or_else(|| EventPhase::from_synonym(word))
    }

    /// Returns for each row whether it begins an operation. Without invocations, all do.
    pub(super) fn invocation_flags(&self) -> Vec<bool> {
        let rows = 0..self.table.n_rows;
        let Some(types) = self.column(Type) else { return vec![true; rows.len()] };
        let mut words = Vec::from_iter(types.counted_texts().into_iter().map(|it| it.0));
        words.retain(|it| self.phase_of(it) == Some(EventPhase::Invoked));
        rows.map(|row| words.is_empty() || types.cell(row).is_some_and(|it| words.contains(&it)))
            .collect()
    }

    /// Looks for a column by which the rows pair up, if its first word means "invocation".
    pub(super) fn find_event_type(&mut self) {
        if self.has_any(&[Begin, End]) {
            return;
        }
        let known = self.column(Type);
        let column = match known {
            Some(column) if column.texts().take(1).any(|it| self.phase_of(it).is_some()) => return,
            Some(column) if self.score_as_event_type(column).is_some() => column,
            Some(_) => return,
            None => match self.best_free(|it| self.score_as_event_type(it)) {
                Some(column) => column,
                None => return,
            },
        };
        if known.is_none() {
            self.assign(Type, column);
        }
        if let Some(first) = column.cell(0)
            && self.phase_of(first) != Some(EventPhase::Invoked)
        {
            self.translate(first, "invoke", INVOCATION);
        }
    }

    /// Returns whether Squall knows the word for an invocation, and the number of pairs.
    fn score_as_event_type(&self, types: &Column) -> Option<(bool, usize)> {
        let first = types.cell(0)?;
        let rows = 0..self.table.n_rows;
        if !(2..=EVENT_TYPES_MAX).contains(&types.n_distinct)
            || rows.clone().any(|row| types.cell(row).is_none())
        {
            return None;
        }
        // A request has no outcome yet.
        let outcome = self.column(Outcome).and_then(|it| it.cell(0));
        if self.phase_of(first).is_none() && outcome.is_some_and(says_success) {
            return None;
        }
        let flags = Vec::from_iter(rows.map(|row| types.cell(row) == Some(first)));
        let known = [Id, Process].map(|role| self.column(role));
        let links = known.into_iter().chain(self.free.iter().map(|it| Some(*it)));
        let n_pairs = links.filter_map(|link| self.count_pairs(&flags, link)).max()?;
        Some((self.phase_of(first) == Some(EventPhase::Invoked), n_pairs))
    }

    /// Counts the completions that `link` joins with an invocation. Returns `None` if it fails for
    /// one, or leaves many invocations without.
    fn count_pairs(&self, invocation_flags: &[bool], link: Option<&Column>) -> Option<usize> {
        let mut pending = FxHashMap::default();
        let mut n_pairs = 0;
        let mut n_abandoned = 0;
        for (row, is_invocation) in invocation_flags.iter().enumerate() {
            let client = match link {
                Some(link) => link.cell(row)?,
                None => "",
            };
            if *is_invocation {
                n_abandoned += usize::from(pending.insert(client, row).is_some());
                continue;
            }
            let first_row = pending.remove(client)?;
            for column in [F, Key].into_iter().filter_map(|role| self.column(role)) {
                if column.cell(first_row).zip(column.cell(row)).is_some_and(|it| it.0 != it.1) {
                    return None;
                }
            }
            n_pairs += 1;
        }
        (n_pairs > 1 && 10 * n_abandoned <= n_pairs && pending.len() <= n_pairs).then_some(n_pairs)
    }

    pub(super) fn find_process(&mut self) {
        if self.has_any(&[Process]) {
            return;
        }
        let flags = self.invocation_flags();
        if !flags.contains(&false) {
            if let Some(column) = self.best_free(|it| self.score_as_sequential_client(it)) {
                self.assign(Process, column);
            }
            return;
        }
        let has_ids = self.has_any(&[Id]);
        // A recorder may call its clients nodes.
        let nodes = if has_ids { None } else { self.column(Node) };
        let links = self.free.iter().chain(&nodes).filter_map(|column| {
            let is_named = is_named_like_client(&column.name);
            let n_pairs = self.count_pairs(&flags, Some(column));
            let is_id = !is_named && n_pairs.is_some_and(|it| it <= column.n_distinct && it > 2);
            let fits = if has_ids { is_named } else { n_pairs.is_some() };
            let role = if is_id { Id } else { Process };
            fits.then_some(((n_pairs.is_some(), is_named, !is_id), (role, *column)))
        });
        if let Some((role, column)) = highest(links) {
            self.assign(role, column);
        }
    }

    /// A client's operations do not overlap, unless one of them timed out.
    fn score_as_sequential_client(&self, column: &Column) -> Option<(bool, isize)> {
        let is_named = is_named_like_client(&column.name);
        let n_rows = self.table.n_rows;
        let score = Some((is_named, -(column.n_distinct as isize)));
        if !is_named && (0..n_rows).any(|row| column.cell(row).is_none()) {
            return None;
        }
        let Some(n_overlaps) = self.count_overlaps(Some(column)) else {
            return if is_named { score } else { None };
        };
        let n_without = self.count_overlaps(None)?;
        let fits = match is_named {
            true => 8 * n_overlaps <= n_rows,
            false => {
                n_without >= OVERLAPS_MIN
                    && 20 * n_overlaps <= n_without
                    && 4 * column.n_distinct <= n_rows
            }
        };
        if fits { score } else { None }
    }

    /// Counts the operations that begin before the previous one with the same `client` has ended.
    fn count_overlaps(&self, client: Option<&Column>) -> Option<usize> {
        let n_rows = self.table.n_rows;
        let begins = TimeColumn::parse(self.column(Begin)?, n_rows)?.times;
        let ends = TimeColumn::parse(self.column(End).or(self.column(Time))?, n_rows)?.times;
        let mut rows = Vec::from_iter((0..n_rows).filter(|row| begins[*row].is_some()));
        rows.sort_by_key(|row| (begins[*row], ends[*row]));
        let mut last_ends = FxHashMap::default();
        let overlaps = rows.into_iter().filter(|&row| {
            let previous = last_ends.insert(client.and_then(|it| it.cell(row)), ends[row]);
            previous.flatten() > begins[row]
        });
        Some(overlaps.count())
    }
}
