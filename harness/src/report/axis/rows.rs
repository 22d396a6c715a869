//! Converts operations into the rows that the time-axis chart draws: invocation time, duration,
//! client, node and outcome.
//!
//! Up to two million operations are drawn individually. Larger histories are sampled to limit the
//! page size: rare operations are preferred, and every n-th common operation is kept with weight n.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use squall_checker::escape::printable;
use squall_checker::history::History;
use squall_checker::history::operation::{OpFunction, Operation, Outcome};
use squall_checker::sorting::LightSort as _;

use super::{DESCRIPTION_CHARS_MAX, DESCRIPTIONS_MAX};
use crate::report::witness::describe_operation;
use crate::report::witness::short_text::process_name;

/// Maximum number of operations drawn on a page.
const DRAWN_MAX: usize = 2_000_000;

/// An operation in the compact form that the chart draws.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OperationRow {
    /// The operation's number, as in `squall show RUN --op N`.
    pub(super) number: u32,
    /// Index in [`History::operations`].
    pub(super) index: u32,
    /// Invocation time, relative to the left end of the axis.
    pub(super) at_us: u64,
    /// Time until completion or, if the outcome is unknown, until the client's next invocation.
    pub(super) duration_us: u64,
    /// Index in [`OperationRows::clients`]. `node` and `function` index their lists likewise.
    pub(super) client: u16,
    pub(super) node: u8,
    pub(super) function: u8,
    pub(super) outcome: Outcome,
    /// Whether this is a routine operation: successful, not unusually slow, and outside the time
    /// ranges of special interest. If the chart has too many operations, others get priority over
    /// routine ones.
    pub(super) is_routine: bool,
}

/// The operations to draw, in order of invocation.
#[derive(Debug, Default)]
pub(super) struct OperationRows {
    pub(super) rows: Vec<OperationRow>,
    pub(super) clients: Vec<String>,
    pub(super) nodes: Vec<String>,
    pub(super) functions: Vec<String>,
    /// How many operations each drawn row represents after downsampling. The first weight is for
    /// notable rows, such as failures, and the second for routine ones.
    pub(super) weights: [u32; 2],
}

/// Time ranges, in nanoseconds, whose operations are given priority when the chart must omit some.
pub(super) type PriorityTimeRanges = [(u64, u64)];

/// Returns the indices of [`History::operations`] in order of invocation. The first is operation 1.
pub(in crate::report) fn invocation_order(history: &History) -> Vec<u32> {
    let n_operations = u32::try_from(history.operations.len()).unwrap_or(u32::MAX);
    let mut indices: Vec<u32> = (0..n_operations).collect();
    indices.light_sort_by_key(|&index| history.operations[index as usize].invoked_ns);
    indices
}

impl OperationRows {
    /// Builds one chart row for each of `operation_indices`, which come from [`invocation_order`].
    /// Times are relative to `origin_ns`. The chart lists `nodes` first, then any other node that
    /// an operation names.
    pub(super) fn from_history(
        history: &History,
        operation_indices: &[u32],
        origin_ns: u64,
        nodes: &[String],
        priority_ranges: &PriorityTimeRanges,
    ) -> OperationRows {
        let mut rows =
            OperationRows { weights: [1, 1], nodes: nodes.to_vec(), ..OperationRows::default() };
        let mut names = NameIndexer::new(history);
        rows.rows = operation_indices
            .iter()
            .zip(1..)
            .map(|(&index, number)| {
                let operation = &history.operations[index as usize];
                let until_ns = operation.returned_ns().unwrap_or(operation.invoked_ns);
                OperationRow {
                    number,
                    index,
                    at_us: operation.invoked_ns.saturating_sub(origin_ns) / 1_000,
                    duration_us: until_ns.saturating_sub(operation.invoked_ns) / 1_000,
                    client: names.client_index(operation, &mut rows.clients),
                    node: names.node_index(operation, &mut rows.nodes),
                    function: names.function_index(operation, &mut rows.functions),
                    outcome: operation.outcome,
                    is_routine: operation.outcome == Outcome::Ok,
                }
            })
            .collect();
        rows.sort_clients(&names.clients);
        rows.set_indeterminate_durations();
        if rows.rows.len() > DRAWN_MAX {
            rows.mark_slow_and_priority_rows(origin_ns, priority_ranges);
            rows.downsample(DRAWN_MAX);
        }
        rows
    }

    /// Returns a text with one line per row, describing the row's operation. To limit its size, a
    /// large chart describes only the operations closest in time to `focus_times_us`; the other
    /// lines are empty.
    pub(super) fn format_row_descriptions(
        &self,
        history: &History,
        mut focus_times_us: Vec<u64>,
    ) -> String {
        focus_times_us.sort_unstable();
        let distance_us = |row: &OperationRow| {
            let next = focus_times_us.partition_point(|at_us| *at_us < row.at_us);
            let around = focus_times_us[next.saturating_sub(1)..].iter().take(2);
            around.map(|at_us| at_us.abs_diff(row.at_us)).min().unwrap_or(row.at_us)
        };
        let mut distances: Vec<u64> = self.rows.iter().map(distance_us).collect();
        distances.sort_unstable();
        let too_far_us = distances.get(DESCRIPTIONS_MAX).copied().unwrap_or(u64::MAX);
        let line = |row: &OperationRow| {
            if distance_us(row) >= too_far_us {
                return String::new();
            }
            let operation = &history.operations[row.index as usize];
            let node = history.node(operation).map(|node| format!(" at {node}"));
            let key = history.key(operation).map(|key| format!(", {key}"));
            let (node, key) = (node.unwrap_or_default(), key.unwrap_or_default());
            let action = format!("{node}{key}: {}", describe_operation(history, operation));
            let process = process_name(history, operation.process);
            format!("process {process}{}", printable(&action, DESCRIPTION_CHARS_MAX))
        };
        self.rows.iter().map(line).collect::<Vec<_>>().join("\n")
    }

    /// Reorders the clients by client number instead of by first operation.
    fn sort_clients(&mut self, clients: &BTreeMap<u64, u16>) {
        let mut names: Vec<Option<String>> = self.clients.drain(..).map(Some).collect();
        let mut new_index = vec![0; names.len()];
        for &old_index in clients.values() {
            if let Some(name) = names.get_mut(usize::from(old_index)).and_then(Option::take) {
                new_index[usize::from(old_index)] = self.clients.len() as u16;
                self.clients.push(name);
            }
        }
        for row in &mut self.rows {
            row.client = new_index[usize::from(row.client)];
        }
    }

    /// Sets a duration for each operation whose outcome is unknown. It is drawn as lasting until
    /// the same client's next invocation, or else until the end of the chart.
    fn set_indeterminate_durations(&mut self) {
        let end_us = self.rows.iter().map(|row| row.at_us + row.duration_us).max().unwrap_or(0);
        let mut next_us = vec![end_us; self.clients.len()];
        for row in self.rows.iter_mut().rev() {
            let next_us = &mut next_us[usize::from(row.client)];
            if row.outcome == Outcome::Unknown {
                row.duration_us = next_us.saturating_sub(row.at_us);
            }
            *next_us = row.at_us;
        }
    }

    /// Clears `is_routine` on the operations that downsampling should prefer: those within
    /// `priority_ranges`, and those slower than the p99 latency of the second in which they began.
    fn mark_slow_and_priority_rows(
        &mut self,
        origin_ns: u64,
        priority_ranges: &PriorityTimeRanges,
    ) {
        let is_protected = |at_us: u64| {
            let at_ns = origin_ns + at_us * 1_000;
            priority_ranges.iter().any(|(from_ns, to_ns)| (*from_ns..=*to_ns).contains(&at_ns))
        };
        for second in self.rows.chunk_by_mut(|a, b| a.at_us / 1_000_000 == b.at_us / 1_000_000) {
            let mut took_us: Vec<u64> = second.iter().map(|row| row.duration_us).collect();
            let rank = took_us.len() * 99 / 100;
            let slow_us = *took_us.select_nth_unstable(rank).1;
            for row in second {
                row.is_routine &= row.duration_us <= slow_us && !is_protected(row.at_us);
            }
        }
    }

    /// Thins the rows out evenly until at most `max_rows` remain. Up to half of that is reserved
    /// for notable operations, such as failed or slow ones.
    fn downsample(&mut self, max_rows: usize) {
        let n_common = self.rows.iter().filter(|row| row.is_routine).count();
        let n_rare = self.rows.len() - n_common;
        let stride = |count: usize, room: usize| count.div_ceil(room.max(1)).max(1);
        let rare = stride(n_rare, max_rows / 2);
        let common = stride(n_common, max_rows - n_rare.div_ceil(rare));
        self.weights = [rare, common].map(|weight| u32::try_from(weight).unwrap_or(u32::MAX));
        let mut seen = [0_usize; 2];
        self.rows.retain(|row| {
            let kind = usize::from(row.is_routine);
            seen[kind] += 1;
            (seen[kind] - 1).is_multiple_of([rare, common][kind])
        });
    }
}

/// Assigns compact indices to client, node and function names.
struct NameIndexer<'a> {
    history: &'a History,
    /// Number of clients, used to map process IDs to clients. As in Jepsen, a client whose
    /// operation has an unknown outcome continues with the ID `process + n_clients`.
    n_clients: Option<u64>,
    clients: BTreeMap<u64, u16>,
    /// Each function seen so far, with its index. A list suffices, because most histories have few
    /// functions.
    functions: Vec<(OpFunction, u8)>,
    nodes: Vec<Option<u8>>,
}

impl<'a> NameIndexer<'a> {
    fn new(history: &'a History) -> NameIndexer<'a> {
        NameIndexer {
            history,
            n_clients: client_count_from_header(history),
            clients: BTreeMap::new(),
            functions: Vec::new(),
            nodes: vec![None; history.nodes.iter().count()],
        }
    }

    fn client_index(&mut self, operation: &Operation, clients: &mut Vec<String>) -> u16 {
        let client =
            self.n_clients.map_or(operation.process, |n_clients| operation.process % n_clients);
        match self.clients.entry(client) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                // Clients beyond the last index share that index.
                let index = u16::try_from(clients.len()).unwrap_or(u16::MAX);
                if clients.len() <= usize::from(u16::MAX) {
                    clients.push(self.history.process_name(client).into_owned());
                }
                *new.insert(index)
            }
        }
    }

    fn node_index(&mut self, operation: &Operation, nodes: &mut Vec<String>) -> u8 {
        let Some(node) = operation.node else { return u8::MAX };
        *self.nodes[node.index()].get_or_insert_with(|| {
            let name = self.history.node(operation).unwrap_or_default();
            intern_name(name, nodes, usize::from(u8::MAX) - 1)
        })
    }

    fn function_index(&mut self, operation: &Operation, functions: &mut Vec<String>) -> u8 {
        if let Some((_, index)) = self.functions.iter().find(|(f, _)| *f == operation.f) {
            return *index;
        }
        // Six times the function's index must fit in a byte.
        let index = intern_name(self.history.function(operation), functions, 41);
        self.functions.push((operation.f, index));
        index
    }
}

/// Returns the number of clients from the header of a Squall run, if it is recorded.
fn client_count_from_header(history: &History) -> Option<u64> {
    history.header.as_ref()?.process_stride()
}

/// Returns the index of `name` in `names`, appending it if it is new. Once `max_index` is taken,
/// the list stops growing and all new names get that index.
fn intern_name(name: &str, names: &mut Vec<String>, max_index: usize) -> u8 {
    let index = names.iter().position(|other| other == name).unwrap_or_else(|| {
        if names.len() <= max_index {
            names.push(name.to_owned());
        }
        names.len() - 1
    });
    u8::try_from(index).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(index: u32, outcome: Outcome) -> OperationRow {
        OperationRow {
            index,
            number: index + 1,
            at_us: u64::from(index) * 100,
            duration_us: if index % 1_000 == 7 { 90_000 } else { 1_000 },
            client: (index % 5) as u16,
            node: 0,
            function: 0,
            outcome,
            is_routine: outcome == Outcome::Ok,
        }
    }

    #[test]
    fn a_sample_keeps_all_that_is_rare_and_counts_as_many_as_there_were() {
        let outcome = |index: u32| if index % 500 == 3 { Outcome::Fail } else { Outcome::Ok };
        let all: Vec<OperationRow> = (0..100_000).map(|index| row(index, outcome(index))).collect();
        let mut sample = OperationRows { rows: all, weights: [1, 1], ..OperationRows::default() };
        sample.mark_slow_and_priority_rows(0, &[(1_000_000_000, 1_010_000_000)]);
        sample.downsample(10_000);
        assert!(sample.rows.len() <= 10_000, "{}", sample.rows.len());
        let count = |predicate: &dyn Fn(&OperationRow) -> bool| {
            sample.rows.iter().filter(|r| predicate(r)).count()
        };
        assert_eq!(count(&|row| row.outcome == Outcome::Fail), 200, "each failure is there");
        assert_eq!(count(&|row| row.duration_us == 90_000), 100, "each slow one is there");
        let n_protected = count(&|row| (1_000_000..=1_010_000).contains(&row.at_us));
        assert_eq!(n_protected, 101, "everything around the violation is there");
        let weighed: usize = sample
            .rows
            .iter()
            .map(|row| sample.weights[usize::from(row.is_routine)] as usize)
            .sum();
        assert!(weighed.abs_diff(100_000) < sample.weights[1] as usize, "{weighed}");
    }

    #[test]
    fn in_a_large_history_only_operations_near_a_violation_are_described() {
        let line = r#"{"time":1,"type":"invoke","process":0,"f":"write","key":"k","value":7}"#;
        let history = History::read(format!("{line}\n").as_bytes()).unwrap();
        let described = |n_rows: u32| {
            let rows =
                (0..n_rows).map(|index| OperationRow { index: 0, ..row(index, Outcome::Ok) });
            let described = OperationRows { rows: rows.collect(), ..OperationRows::default() }
                .format_row_descriptions(&history, vec![9_000_000]);
            described.split('\n').map(|line| line.contains("k: write")).collect::<Vec<bool>>()
        };
        assert_eq!(described(15_000), [true; 15_000]);
        let large = described(100_000);
        assert!(large[90_000] && large[83_000] && !large[80_000]);
        assert!(large.iter().filter(|is_described| **is_described).count() <= DESCRIPTIONS_MAX);
    }

    #[test]
    fn a_million_failures_are_thinned_too() {
        let all: Vec<OperationRow> = (0..100_000).map(|index| row(index, Outcome::Fail)).collect();
        let mut sample = OperationRows { rows: all, weights: [1, 1], ..OperationRows::default() };
        sample.downsample(10_000);
        assert_eq!((sample.rows.len(), sample.weights[0]), (5_000, 20));
    }
}
