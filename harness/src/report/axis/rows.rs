//! Converts operations into the rows that the time-axis chart draws: invocation time, duration,
//! client, node and outcome.
//!
//! Up to two million operations are drawn individually. Larger histories are sampled to limit the
//! page size: rare operations are preferred, and every n-th common operation is kept with weight n.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use squall_checker::escape::visible;
use squall_checker::history::History;
use squall_checker::history::operation::{Function, Operation, Outcome};
use squall_checker::sorting::LightSort as _;

use super::{TOLD_CHARS_MAX, TOLD_MAX};
use crate::report::witness::told;

/// Maximum number of operations drawn on a page.
const DRAWN_MAX: usize = 2_000_000;

/// An operation in the compact form that the chart draws.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Row {
    /// The operation's number, as in `squall show RUN --op N`.
    pub(super) number: u32,
    /// Index in [`History::operations`].
    pub(super) place: u32,
    /// Invocation time, relative to the left end of the axis.
    pub(super) at_us: u64,
    /// Time until completion or, if the outcome is unknown, until the client's next invocation.
    pub(super) took_us: u64,
    /// Index in [`OperationRows::clients`]. `node` and `function` index their lists likewise.
    pub(super) client: u16,
    pub(super) node: u8,
    pub(super) function: u8,
    pub(super) outcome: Outcome,
    /// Whether sampling may drop the operation in favour of rare ones.
    pub(super) is_usual: bool,
}

/// The operations to draw, in order of invocation.
#[derive(Debug, Default)]
pub(super) struct Rows {
    pub(super) rows: Vec<Row>,
    pub(super) clients: Vec<String>,
    pub(super) nodes: Vec<String>,
    pub(super) functions: Vec<String>,
    /// Number of operations that a rare row and a common row each represent.
    pub(super) weights: [u32; 2],
}

/// Time ranges, in nanoseconds, whose operations count as rare during sampling.
pub(super) type Stretches = [(u64, u64)];

/// Returns the indices of [`History::operations`] in order of invocation. The first is operation 1.
pub(in crate::report) fn by_time(history: &History) -> Vec<u32> {
    let n_operations = u32::try_from(history.operations.len()).unwrap_or(u32::MAX);
    let mut places: Vec<u32> = (0..n_operations).collect();
    places.light_sort_by_key(|&place| history.operations[place as usize].invoked_ns);
    places
}

impl Rows {
    /// Builds the rows in `order` (see [`invocation_order`]), with times relative to `origin_ns`.
    /// The node list starts with `nodes`.
    pub(super) fn of(
        history: &History,
        order: &[u32],
        origin_ns: u64,
        nodes: &[String],
        telling: &Stretches,
    ) -> Rows {
        let mut rows = Rows { weights: [1, 1], nodes: nodes.to_vec(), ..Rows::default() };
        let mut names = Names::of(history);
        rows.rows = order
            .iter()
            .zip(1..)
            .map(|(&place, number)| {
                let operation = &history.operations[place as usize];
                let until_ns = operation.returned_ns().unwrap_or(operation.invoked_ns);
                Row {
                    number,
                    place,
                    at_us: operation.invoked_ns.saturating_sub(origin_ns) / 1_000,
                    took_us: until_ns.saturating_sub(operation.invoked_ns) / 1_000,
                    client: names.client(operation, &mut rows.clients),
                    node: names.node(operation, &mut rows.nodes),
                    function: names.function(operation, &mut rows.functions),
                    outcome: operation.outcome,
                    is_usual: operation.outcome == Outcome::Ok,
                }
            })
            .collect();
        rows.order_clients(&names.clients);
        rows.give_up();
        if rows.rows.len() > DRAWN_MAX {
            rows.keep_what_tells(origin_ns, telling);
            rows.thin(DRAWN_MAX);
        }
        rows
    }

    /// Returns one line of description per row. With too many rows, only those nearest to
    /// `moments_us` are described, and the other lines are empty.
    pub(super) fn told(&self, history: &History, mut moments_us: Vec<u64>) -> String {
        moments_us.sort_unstable();
        let away_us = |row: &Row| {
            let next = moments_us.partition_point(|at_us| *at_us < row.at_us);
            let around = moments_us[next.saturating_sub(1)..].iter().take(2);
            around.map(|at_us| at_us.abs_diff(row.at_us)).min().unwrap_or(row.at_us)
        };
        let mut distances: Vec<u64> = self.rows.iter().map(away_us).collect();
        distances.sort_unstable();
        let too_far_us = distances.get(TOLD_MAX).copied().unwrap_or(u64::MAX);
        let line = |row: &Row| {
            if away_us(row) >= too_far_us {
                return String::new();
            }
            let operation = &history.operations[row.place as usize];
            let node = history.node(operation).map(|node| format!(" at {node}"));
            let key = history.key(operation).map(|key| format!(", {key}"));
            let (node, key) = (node.unwrap_or_default(), key.unwrap_or_default());
            visible(&format!("{node}{key}: {}", told(history, operation)), TOLD_CHARS_MAX)
        };
        self.rows.iter().map(line).collect::<Vec<_>>().join("\n")
    }

    /// Reorders the clients by client number instead of by first operation.
    fn order_clients(&mut self, clients: &BTreeMap<u64, u16>) {
        let mut names: Vec<Option<String>> = self.clients.drain(..).map(Some).collect();
        let mut place_of = vec![0; names.len()];
        for &first in clients.values() {
            if let Some(name) = names.get_mut(usize::from(first)).and_then(Option::take) {
                place_of[usize::from(first)] = self.clients.len() as u16;
                self.clients.push(name);
            }
        }
        for row in &mut self.rows {
            row.client = place_of[usize::from(row.client)];
        }
    }

    /// Extends each indeterminate operation to its client's next invocation, or to the end.
    fn give_up(&mut self) {
        let end_us = self.rows.iter().map(|row| row.at_us + row.took_us).max().unwrap_or(0);
        let mut next_us = vec![end_us; self.clients.len()];
        for row in self.rows.iter_mut().rev() {
            let next_us = &mut next_us[usize::from(row.client)];
            if row.outcome == Outcome::Unknown {
                row.took_us = next_us.saturating_sub(row.at_us);
            }
            *next_us = row.at_us;
        }
    }

    /// Marks as rare the operations that are in a protected range or above their second's p99
    /// latency.
    fn keep_what_tells(&mut self, origin_ns: u64, telling: &Stretches) {
        let is_told = |at_us: u64| {
            let at_ns = origin_ns + at_us * 1_000;
            telling.iter().any(|(from_ns, to_ns)| (*from_ns..=*to_ns).contains(&at_ns))
        };
        for second in self.rows.chunk_by_mut(|a, b| a.at_us / 1_000_000 == b.at_us / 1_000_000) {
            let mut took_us: Vec<u64> = second.iter().map(|row| row.took_us).collect();
            let place = took_us.len() * 99 / 100;
            let slow_us = *took_us.select_nth_unstable(place).1;
            for row in second {
                row.is_usual &= row.took_us <= slow_us && !is_told(row.at_us);
            }
        }
    }

    /// Samples down to at most `max_rows` rows, of which rare operations get up to half.
    fn thin(&mut self, most: usize) {
        let n_usual = self.rows.iter().filter(|row| row.is_usual).count();
        let n_rare = self.rows.len() - n_usual;
        let stride = |count: usize, room: usize| count.div_ceil(room.max(1)).max(1);
        let rare = stride(n_rare, most / 2);
        let usual = stride(n_usual, most - n_rare.div_ceil(rare));
        self.weights = [rare, usual].map(|weight| u32::try_from(weight).unwrap_or(u32::MAX));
        let mut seen = [0_usize; 2];
        self.rows.retain(|row| {
            let kind = usize::from(row.is_usual);
            seen[kind] += 1;
            (seen[kind] - 1).is_multiple_of([rare, usual][kind])
        });
    }
}

/// Assigns compact indices to client, node and function names.
struct Names<'a> {
    history: &'a History,
    /// Number of clients. After an unknown outcome, a client continues as `process + n_clients`.
    seats: Option<u64>,
    clients: BTreeMap<u64, u16>,
    /// Searched linearly, because most histories have few functions.
    functions: Vec<(Function, u8)>,
    nodes: Vec<Option<u8>>,
}

impl<'a> Names<'a> {
    fn of(history: &'a History) -> Names<'a> {
        Names {
            history,
            seats: seats(history),
            clients: BTreeMap::new(),
            functions: Vec::new(),
            nodes: vec![None; history.nodes.iter().count()],
        }
    }

    fn client(&mut self, operation: &Operation, clients: &mut Vec<String>) -> u16 {
        let client = self.seats.map_or(operation.process, |seats| operation.process % seats);
        match self.clients.entry(client) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                // Clients beyond the last index share that index.
                let place = u16::try_from(clients.len()).unwrap_or(u16::MAX);
                if clients.len() <= usize::from(u16::MAX) {
                    clients.push(self.history.process_name(client).into_owned());
                }
                *new.insert(place)
            }
        }
    }

    fn node(&mut self, operation: &Operation, nodes: &mut Vec<String>) -> u8 {
        let Some(node) = operation.node else { return u8::MAX };
        *self.nodes[node.index()].get_or_insert_with(|| {
            let name = self.history.node(operation).unwrap_or_default();
            place_of(name, nodes, usize::from(u8::MAX) - 1)
        })
    }

    fn function(&mut self, operation: &Operation, functions: &mut Vec<String>) -> u8 {
        if let Some((_, place)) = self.functions.iter().find(|(f, _)| *f == operation.f) {
            return *place;
        }
        // Six times the function's index must fit in a byte.
        let place = place_of(self.history.function(operation), functions, 41);
        self.functions.push((operation.f, place));
        place
    }
}

/// Returns the number of clients from the header of a Squall run, if it is recorded.
pub(in crate::report) fn seats(history: &History) -> Option<u64> {
    history.header.as_ref()?.extra.get("seats")?.as_u64().filter(|seats| *seats > 0)
}

/// Returns the index of `name`, adding it if it is new. Names beyond `last_index` share that index.
fn place_of(name: &str, names: &mut Vec<String>, last: usize) -> u8 {
    let place = names.iter().position(|other| other == name).unwrap_or_else(|| {
        if names.len() <= last {
            names.push(name.to_owned());
        }
        names.len() - 1
    });
    u8::try_from(place).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(place: u32, outcome: Outcome) -> Row {
        Row {
            place,
            number: place + 1,
            at_us: u64::from(place) * 100,
            took_us: if place % 1_000 == 7 { 90_000 } else { 1_000 },
            client: (place % 5) as u16,
            node: 0,
            function: 0,
            outcome,
            is_usual: outcome == Outcome::Ok,
        }
    }

    #[test]
    fn a_sample_keeps_all_that_is_rare_and_counts_as_many_as_there_were() {
        let outcome = |place: u32| if place % 500 == 3 { Outcome::Fail } else { Outcome::Ok };
        let all: Vec<Row> = (0..100_000).map(|place| row(place, outcome(place))).collect();
        let mut sample = Rows { rows: all, weights: [1, 1], ..Rows::default() };
        sample.keep_what_tells(0, &[(1_000_000_000, 1_010_000_000)]);
        sample.thin(10_000);
        assert!(sample.rows.len() <= 10_000, "{}", sample.rows.len());
        let count =
            |wanted: &dyn Fn(&Row) -> bool| sample.rows.iter().filter(|r| wanted(r)).count();
        assert_eq!(count(&|row| row.outcome == Outcome::Fail), 200, "each failure is there");
        assert_eq!(count(&|row| row.took_us == 90_000), 100, "each slow one is there");
        let told = count(&|row| (1_000_000..=1_010_000).contains(&row.at_us));
        assert_eq!(told, 101, "everything around the violation is there");
        let weighed: usize =
            sample.rows.iter().map(|row| sample.weights[usize::from(row.is_usual)] as usize).sum();
        assert!(weighed.abs_diff(100_000) < sample.weights[1] as usize, "{weighed}");
    }

    #[test]
    fn of_too_many_operations_those_around_a_violation_are_told() {
        let line = r#"{"time":1,"type":"invoke","process":0,"f":"write","key":"k","value":7}"#;
        let history = History::read(format!("{line}\n").as_bytes()).unwrap();
        let told = |n_rows: u32| {
            let rows = (0..n_rows).map(|place| Row { place: 0, ..row(place, Outcome::Ok) });
            let told =
                Rows { rows: rows.collect(), ..Rows::default() }.told(&history, vec![9_000_000]);
            told.split('\n').map(|line| line.contains("k: write")).collect::<Vec<bool>>()
        };
        assert_eq!(told(15_000), [true; 15_000]);
        let of_many = told(100_000);
        assert!(of_many[90_000] && of_many[83_000] && !of_many[80_000]);
        assert!(of_many.iter().filter(|is_told| **is_told).count() <= TOLD_MAX);
    }

    #[test]
    fn a_million_failures_are_thinned_too() {
        let all: Vec<Row> = (0..100_000).map(|place| row(place, Outcome::Fail)).collect();
        let mut sample = Rows { rows: all, weights: [1, 1], ..Rows::default() };
        sample.thin(10_000);
        assert_eq!((sample.rows.len(), sample.weights[0]), (5_000, 20));
    }
}
