//! Finds out what a file says about the [order of ties](squall_history::tie_order). If only the order of
//! its rows orders twins, that becomes a second interpretation.

use rustc_hash::{FxHashMap, FxHashSet};
use squall_history::History;
use squall_history::operation::Operation;
use squall_history::sessions::Sessions;
use squall_history::tie_order::TwinOrder;
use squall_history::time_mapping::TimeMapping;
use squall_history::vocabulary::same_name;

use super::order::has_one_line_per_operation;
use super::{EventOrder, HistoryInterpretations};
use crate::FieldMapping;
use crate::text::ImportAmbiguities;

/// The names of sequence numbers, besides the role `index`.
const SEQUENCE_NAMES: [&str; 7] =
    ["seq", "seq_no", "seq_num", "sequence", "sequence_number", "op_index", "client_seq"];

/// The result of one quick pass over the operations, which rules out ties in most files.
#[derive(Default)]
pub(super) struct TieSigns {
    /// Whether a process has an operation that does not begin after that on its previous line ended.
    pub(super) may_have_ties: bool,
    /// Whether an operation ends at the time at which it begins.
    has_instants: bool,
}

impl TieSigns {
    pub(super) fn from_history(history: &History) -> TieSigns {
        let mut signs = TieSigns::default();
        if history.moments != TimeMapping::Recorded || !history.has_real_time() {
            return signs;
        }
        let mut free_ns: FxHashMap<u64, u64> = FxHashMap::default();
        for it in &history.operations {
            let free_ns = free_ns.entry(it.process).or_default();
            signs.may_have_ties |= it.invoked_ns < *free_ns;
            signs.has_instants |= it.invoked_ns == it.returned_ns;
            *free_ns = it.returned_ns.saturating_add(1);
        }
        // A client gets another process after an error, so its ties may be between two processes.
        let sessions = Sessions::from_names(history);
        let clients = FxHashSet::from_iter(free_ns.keys().map(|process| sessions.at(*process, 0)));
        signs.may_have_ties |= clients.len() < free_ns.len();
        signs
    }
}

pub(crate) fn interpret_ties(
    set: &mut HistoryInterpretations,
    requested: Option<EventOrder>,
    file: &ImportAmbiguities,
) {
    let mut by_rows = Vec::new();
    for it in std::iter::once(&mut set.main).chain(&mut set.others) {
        let history = &mut it.history;
        let signs = TieSigns::from_history(history);
        if signs.may_have_ties {
            history.annotations_mut().has_client_ties = true;
        }
        if !(signs.may_have_ties || signs.has_instants) || !has_one_line_per_operation(history) {
            continue;
        }
        if requested.is_none() {
            history.annotations_mut().n_simultaneous_rows = count_simultaneous_rows(history);
        }
        let sequence_field = find_sequence_field(history, &set.fields, file);
        let Some(trusting) = find_twin_order(history, sequence_field.as_deref()) else { continue };
        if !trusting.sequence_numbers.is_empty() {
            history.annotations_mut().applied_fields.extend(sequence_field);
        }
        let has_choice = !trusting.processes_in_row_order.is_empty();
        let proved = TwinOrder {
            sequence_numbers: trusting.sequence_numbers.clone(),
            ..TwinOrder::default()
        };
        history.annotations_mut().twin_order = Some(trusting.into());
        if has_choice && requested.is_none() {
            let mut other = it.clone();
            other.flags.push(EventOrder::Lines.flag());
            by_rows.push(other);
            it.flags.push(EventOrder::Time.flag());
        }
        if requested != Some(EventOrder::Lines) {
            it.history.annotations_mut().twin_order = Some(proved.into());
        }
    }
    set.others.extend(by_rows);
}

fn count_simultaneous_rows(history: &History) -> usize {
    let instants = history.operations.iter().filter(|it| it.invoked_ns == it.returned_ns);
    let mut times_ns = Vec::from_iter(instants.map(|it| it.invoked_ns));
    times_ns.sort_unstable();
    times_ns.chunk_by(u64::eq).map(<[u64]>::len).max().unwrap_or_default()
}

fn find_sequence_field(
    history: &History,
    mapping: &FieldMapping,
    file: &ImportAmbiguities,
) -> Option<String> {
    let is_sequence =
        |name: &&str| !mapping.ignores(name) && SEQUENCE_NAMES.iter().any(|it| same_name(it, name));
    let mut names =
        file.fields_with_role("index").chain(history.extra_field_names().filter(is_sequence));
    names.next().map(str::to_owned)
}

/// Orders each client's twins by their sequence numbers, or else by their rows if those are in the
/// order of their times. Returns `None` if no client has a tie.
fn find_twin_order(history: &History, sequence_field: Option<&str>) -> Option<TwinOrder> {
    let interval = |it: &Operation| history.client_position(it).interval_ns;
    let mut order = TwinOrder::default();
    let mut has_ties = false;
    for own in history.operations_by_client() {
        let own = Vec::from_iter(own.into_iter().map(|index| &history.operations[index as usize]));
        has_ties |= own.windows(2).any(|two| interval(two[0])[1] == two[1].invoked_ns);
        if !own.windows(2).any(|two| interval(two[0]) == interval(two[1])) {
            continue;
        }
        if let Some(numbers) =
            sequence_field.and_then(|it| read_sequence_numbers(history, &own, it))
        {
            order.sequence_numbers.extend(own.iter().map(|it| it.invoke_line).zip(numbers));
        } else if own.is_sorted_by_key(|it| it.invoke_line) {
            order.processes_in_row_order.extend(own.iter().map(|it| it.process));
        }
    }
    has_ties.then_some(order)
}

/// Returns the numbers of a client's operations, if they all differ and grow with the times.
fn read_sequence_numbers(history: &History, own: &[&Operation], field: &str) -> Option<Vec<u64>> {
    let number = |it: &&Operation| history.extra_field(it, field)?.trim_matches('"').parse().ok();
    let numbers: Vec<u64> = own.iter().map(number).collect::<Option<_>>()?;
    let mut by_time =
        Vec::from_iter(own.iter().map(|it| history.client_position(it).interval_ns).zip(&numbers));
    by_time.sort_unstable();
    let grows = by_time.is_sorted_by(|one, next| one.1 < next.1);
    grows.then_some(numbers)
}
