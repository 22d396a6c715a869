//! Finds the times at which a sequential client ends one operation and begins the next, and separates
//! the two, so that checkers that only compare times see their order.
//!
//! No times can express this for two clients at once without also ordering one client's tie before the
//! other's. So separating one client's ties at each time adds only what the file proves, and separating
//! all ties gives one of the orders that the file allows.

use std::ops::Range;
use std::sync::Arc;

use super::History;
use super::operation::{NEVER_NS, Operation};
use super::time_mapping::TimeMapping;

/// Further clients share their turns at [`ClientTies::proved_orders`].
const TURNS_MAX: u32 = 64;

/// A time at which a client ended operations and began its next ones.
#[derive(Debug, Clone)]
pub(crate) struct ClientTie {
    time_ns: u64,
    client: u32,
    /// Ranges of that client's operations. Each has several only if they are twins.
    before: Range<u32>,
    after: Range<u32>,
}

/// The ties of all sequential clients.
pub struct ClientTies<'a> {
    history: &'a History,
    /// The operations of each client that has ties, in its order.
    clients: Vec<Vec<u32>>,
    /// In the order of their times.
    ties: Vec<ClientTie>,
    /// Whether some client runs several operations at a time, and so has no order.
    pub has_overlapping_client: bool,
}

fn have_same_time(one: &ClientTie, other: &ClientTie) -> bool {
    one.time_ns == other.time_ns
}

/// Returns the ties among a client's operations, or `None` if its operations overlap.
fn find_ties(history: &History, client: u32, own: &[u32]) -> Option<Vec<ClientTie>> {
    let operation = |index: &u32| &history.operations[*index as usize];
    let position = |index: &u32| history.client_position(operation(index));
    let mut ties = Vec::new();
    let mut before = 0..0;
    let mut last_completed: Option<&Operation> = None;
    for twins in own.chunk_by(|one, next| position(one) == position(next)) {
        let after = before.end..before.end + twins.len() as u32;
        let time_ns = operation(&twins[0]).invoked_ns;
        if last_completed.is_some_and(|it| it.returned_ns == time_ns) {
            ties.push(ClientTie { time_ns, client, before, after: after.clone() });
        }
        for next in twins.iter().map(operation) {
            let overlaps = |last: &Operation| {
                let is_pending = (last.invoke_line..last.complete_line).contains(&next.invoke_line)
                    || (next.invoke_line..next.complete_line).contains(&last.invoke_line);
                last.returned_ns > time_ns || last.returned_ns == time_ns && is_pending
            };
            if last_completed.is_some_and(overlaps) {
                return None;
            }
            if next.returned_ns != NEVER_NS {
                last_completed = Some(next);
            }
        }
        before = after;
    }
    Some(ties)
}

impl<'a> ClientTies<'a> {
    /// Returns `None` if no client's own order adds to that of the times.
    pub fn from_history(history: &'a History) -> Option<ClientTies<'a>> {
        if !history.annotations()?.has_client_ties || history.clock_error_ns() > 0 {
            return None;
        }
        let mut all = ClientTies {
            history,
            clients: Vec::new(),
            ties: Vec::new(),
            has_overlapping_client: false,
        };
        for own in history.operations_by_client() {
            let ties = find_ties(history, all.clients.len() as u32, &own);
            all.has_overlapping_client |= ties.is_none();
            if let Some(ties) = ties.filter(|it| !it.is_empty()) {
                all.ties.extend(ties);
                all.clients.push(own);
            }
        }
        all.ties.sort_by_key(|it| it.time_ns);
        (!all.ties.is_empty()).then_some(all)
    }

    /// Returns the times at which several clients have a tie.
    pub fn shared_times_ns(&self) -> impl Iterator<Item = u64> {
        let times = self.ties.chunk_by(have_same_time);
        times
            .filter(|ties| ties.iter().any(|it| it.client != ties[0].client))
            .map(|it| it[0].time_ns)
    }

    /// Counts the pairs of operations that a tie directly orders.
    pub fn n_ordered_pairs(&self) -> usize {
        self.ties.iter().map(|it| it.before.len() * it.after.len()).sum()
    }

    /// Returns histories that have only orders that the file proves. At shared times, each client has
    /// its turn in one of them.
    pub fn proved_orders(&self) -> impl Iterator<Item = History> {
        let has_shared = self.shared_times_ns().next().is_some();
        let n_turns = if has_shared { TURNS_MAX.min(self.clients.len() as u32) } else { 1 };
        (0..n_turns).map(|turn| {
            let chosen = self.ties.chunk_by(have_same_time).flat_map(|ties| {
                let client =
                    ties.iter().find(|it| it.client % TURNS_MAX == turn).unwrap_or(&ties[0]).client;
                ties.iter().filter(move |it| it.client == client)
            });
            self.separate(&Vec::from_iter(chosen.cloned()))
        })
    }

    /// Returns the histories in which the ties follow the rows, if those were logged when their
    /// operations began, or when they ended. The file allows both.
    pub fn likely_orders(&self) -> impl Iterator<Item = History> {
        [true, false].into_iter().map(|is_logged_at_start| {
            let mut last_lines = vec![0; self.clients.len()];
            let mut numbered = Vec::with_capacity(self.ties.len());
            for ties in self.ties.chunk_by(have_same_time) {
                for tie in ties {
                    last_lines[tie.client as usize] = 0;
                }
                for tie in ties {
                    let line = if is_logged_at_start {
                        self.operation(tie.client, tie.after.start).invoke_line
                    } else {
                        self.operation(tie.client, tie.before.start).complete_line
                    };
                    // A client's ties keep their order even if its rows do not.
                    let last_line = &mut last_lines[tie.client as usize];
                    *last_line = line.max(*last_line);
                    numbered.push((*last_line, tie.clone()));
                }
            }
            numbered.sort_by_key(|(line, tie)| (tie.time_ns, *line));
            self.separate(&Vec::from_iter(numbered.into_iter().map(|(_, tie)| tie)))
        })
    }

    /// Returns the operations that a tie puts directly before each operation, as indices.
    pub fn predecessors(&self) -> Vec<Arc<[u32]>> {
        let mut predecessors = vec![Arc::<[u32]>::default(); self.history.operations.len()];
        for tie in &self.ties {
            let own = &self.clients[tie.client as usize];
            let has_ended =
                |place: &u32| self.operation(tie.client, *place).returned_ns != NEVER_NS;
            let ended = tie.before.clone().filter(has_ended).map(|place| own[place as usize]);
            let mut ended = Arc::<[u32]>::from_iter(ended);
            // An operation of unknown outcome precedes nothing, but those before it do.
            if ended.is_empty() {
                ended = predecessors[own[tie.before.start as usize] as usize].clone();
            }
            for place in tie.after.clone() {
                predecessors[own[place as usize] as usize] = ended.clone();
            }
        }
        predecessors
    }

    fn operation(&self, client: u32, place: u32) -> &Operation {
        &self.history.operations[self.clients[client as usize][place as usize] as usize]
    }

    /// Lets one more nanosecond pass at each of `ties`.
    fn separate(&self, ties: &[ClientTie]) -> History {
        let recorded = &self.history.operations;
        let mut history = self.history.clone();
        for it in &mut history.operations {
            it.invoked_ns += ties.partition_point(|tie| tie.time_ns < it.invoked_ns) as u64;
            let n_before_return = ties.partition_point(|tie| tie.time_ns <= it.returned_ns);
            it.returned_ns = it.returned_ns.saturating_add(n_before_return as u64);
        }
        for (n_earlier, tie) in (0..).zip(ties) {
            let index = |place: u32| self.clients[tie.client as usize][place as usize] as usize;
            for ended in
                tie.before.clone().map(index).filter(|it| recorded[*it].returned_ns != NEVER_NS)
            {
                history.operations[ended].returned_ns = tie.time_ns + n_earlier;
            }
            for begun in tie.after.clone().map(index) {
                history.operations[begun].invoked_ns = tie.time_ns + n_earlier + 1;
            }
        }
        let times = history.operations.iter().zip(recorded).flat_map(|(new, old)| {
            [(new.invoked_ns, old.invoked_ns), (new.returned_ns, old.returned_ns)]
        });
        let mut moved = Vec::from_iter(times.filter(|(new, old)| new != old));
        moved.sort_unstable();
        history.moments = TimeMapping::Moved(moved);
        history.annotations_mut().has_client_ties = false;
        history
    }
}
