//! Gates on the links between nodes, which count packets and hold them back. The fault `rounds` sets
//! them, and the switch or the relay obeys them.
//!
//! A closed gate holds data, as TCP would retransmit it. For the relay, a packet is what one read
//! returned. Nodes are the first endpoints of both networks, and have the same indices here.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// A packet with at least this payload is part of a transfer.
const LARGE_PACKET_BYTES: u64 = 1_000;

/// What may still pass a gate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Allowance {
    /// Everything.
    Open,
    /// So many packets with a payload.
    Packets(u32),
    /// Large packets until they have carried `bytes`. Until the first, only `packets` others pass.
    Transfer {
        /// The number of small packets.
        packets: u32,
        /// The payload of the large packets.
        bytes: u64,
    },
}

impl Allowance {
    /// Lets nothing pass.
    pub const CLOSED: Allowance = Allowance::Packets(0);

    fn after_packet(self, payload_bytes: u64) -> Allowance {
        match self {
            Allowance::Transfer { bytes, .. } if payload_bytes >= LARGE_PACKET_BYTES => {
                match bytes.saturating_sub(payload_bytes) {
                    0 => Allowance::CLOSED,
                    bytes => Allowance::Transfer { packets: u32::MAX, bytes },
                }
            }
            Allowance::Transfer { packets: 0 | 1, .. } => Allowance::CLOSED,
            Allowance::Transfer { packets, bytes } => {
                Allowance::Transfer { packets: packets - 1, bytes }
            }
            Allowance::Packets(packets) => Allowance::Packets(packets.saturating_sub(1)),
            Allowance::Open => Allowance::Open,
        }
    }
}

/// The chances, in percent, of what becomes of a connection's held data when its gate reopens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HeldDataOdds {
    /// The connection is reset, and the data is lost.
    pub lost: u32,
    /// The data waits for [`GateTable::release_late_data`], if its sender has given up on it.
    pub late: u32,
}

/// What becomes of the held data of one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeldDataFate {
    Arrives,
    Lost,
    Late,
}

/// The packets with a payload that have met a gate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GateCounts {
    /// Those that were sent towards it.
    pub arrived: u64,
    /// Those that have passed it.
    pub passed: u64,
}

#[derive(Debug, Clone, Copy)]
struct LinkGate {
    allowance: Allowance,
    counts: GateCounts,
    /// Whether the network has yet to draw the fate of the data that the gate held.
    is_reopened: bool,
}

/// Holds a node's packets until the harness has asked the node what it is.
#[derive(Debug, Clone, Copy)]
struct SenderHold {
    /// The number of the last packet that may pass.
    cleared: u64,
    is_waiting: bool,
}

/// The state of all gates.
pub struct GateTable {
    n_nodes: usize,
    /// One row for each sender.
    gates: Vec<LinkGate>,
    holds: Vec<Option<SenderHold>>,
    last_number: u64,
    odds: HeldDataOdds,
    is_late_data_due: bool,
    rng: ChaCha8Rng,
    on_packet: Box<dyn Fn() + Send>,
}

impl GateTable {
    /// Creates closed gates between the first `n_nodes` endpoints. The network's thread calls
    /// `on_packet` whenever a packet has passed or has to wait.
    pub fn new(n_nodes: usize, seed: u64, on_packet: impl Fn() + Send + 'static) -> GateTable {
        let gate = LinkGate {
            allowance: Allowance::CLOSED,
            counts: GateCounts::default(),
            is_reopened: false,
        };
        GateTable {
            n_nodes,
            gates: vec![gate; n_nodes * n_nodes],
            holds: vec![None; n_nodes],
            last_number: 0,
            odds: HeldDataOdds::default(),
            is_late_data_due: false,
            rng: ChaCha8Rng::seed_from_u64(seed),
            on_packet: Box::new(on_packet),
        }
    }

    /// Opens the gates between the nodes for which `can_talk` holds, and closes the others.
    pub fn connect(&mut self, can_talk: impl Fn(usize, usize) -> bool, odds: HeldDataOdds) {
        self.odds = odds;
        for (index, gate) in self.gates.iter_mut().enumerate() {
            let is_open = can_talk(index / self.n_nodes, index % self.n_nodes);
            gate.is_reopened |= is_open && gate.allowance == Allowance::CLOSED;
            gate.allowance = if is_open { Allowance::Open } else { Allowance::CLOSED };
        }
    }

    /// Opens all gates, and lets all data go on.
    pub fn open_all(&mut self, odds: HeldDataOdds) {
        self.connect(|_, _| true, HeldDataOdds { late: 0, ..odds });
        self.release_senders();
        self.release_late_data();
    }

    /// Sets what may still pass from one node to another.
    pub fn allow(&mut self, from: usize, to: usize, allowance: Allowance) {
        self.gates[from * self.n_nodes + to].allowance = allowance;
    }

    /// Returns whether nothing can pass from one node to another.
    #[must_use]
    pub fn is_closed(&self, from: usize, to: usize) -> bool {
        self.gates[from * self.n_nodes + to].allowance == Allowance::CLOSED
    }

    /// Returns the counters of the gate from one node to another.
    #[must_use]
    pub fn counts(&self, from: usize, to: usize) -> GateCounts {
        self.gates[from * self.n_nodes + to].counts
    }

    /// Holds all packets of `node` until they are [cleared](GateTable::clear_sender).
    pub fn hold_sender(&mut self, node: usize) {
        self.holds[node] = Some(SenderHold { cleared: 0, is_waiting: false });
    }

    /// Returns whether a packet of `node` waits only to be cleared.
    #[must_use]
    pub fn is_sender_waiting(&self, node: usize) -> bool {
        self.holds[node].is_some_and(|it| it.is_waiting)
    }

    /// Returns the number of the latest packet.
    #[must_use]
    pub fn last_number(&self) -> u64 {
        self.last_number
    }

    /// Lets the packets of `node` pass, up to the one with this `number`.
    pub fn clear_sender(&mut self, node: usize, number: u64) {
        self.holds[node] = Some(SenderHold { cleared: number, is_waiting: false });
    }

    /// Lets packets pass without being cleared.
    pub fn release_senders(&mut self) {
        self.holds.fill(None);
    }

    /// Delivers the data that was kept back when its gate reopened, whatever the gate's state.
    pub fn release_late_data(&mut self) {
        self.is_late_data_due = true;
    }

    /// Returns whether the link between two endpoints has a gate.
    pub(crate) fn has_gate(&self, from: usize, to: usize) -> bool {
        from != to && from < self.n_nodes && to < self.n_nodes
    }

    /// Counts a packet that has reached its gate, and returns its number.
    pub(crate) fn number_packet(&mut self, from: usize, to: usize, payload_bytes: u64) -> u64 {
        self.gates[from * self.n_nodes + to].counts.arrived += u64::from(payload_bytes > 0);
        self.last_number += 1;
        self.last_number
    }

    /// Returns whether the packet with this `number` passes now. The end of a stream has no payload,
    /// and is not counted.
    pub(crate) fn admit(
        &mut self,
        from: usize,
        to: usize,
        number: u64,
        payload_bytes: u64,
    ) -> bool {
        let gate = &mut self.gates[from * self.n_nodes + to];
        if gate.allowance == Allowance::CLOSED {
            return false;
        }
        let hold = self.holds[from].as_mut().filter(|it| number > it.cleared);
        let passes = hold.is_none();
        if let Some(hold) = hold {
            hold.is_waiting = true;
        } else if payload_bytes > 0 {
            gate.counts.passed += 1;
            gate.allowance = gate.allowance.after_packet(payload_bytes);
        }
        (self.on_packet)();
        passes
    }

    /// Returns the links whose gates have reopened since the last call.
    pub(crate) fn take_reopened(&mut self) -> Vec<(usize, usize)> {
        let mut links = Vec::new();
        for (index, gate) in self.gates.iter_mut().enumerate() {
            if std::mem::take(&mut gate.is_reopened) {
                links.push((index / self.n_nodes, index % self.n_nodes));
            }
        }
        links
    }

    pub(crate) fn draw_fate(&mut self, is_abandoned: bool) -> HeldDataFate {
        if is_abandoned && self.rng.random_ratio(self.odds.late, 100) {
            HeldDataFate::Late
        } else if self.rng.random_ratio(self.odds.lost, 100) {
            HeldDataFate::Lost
        } else {
            HeldDataFate::Arrives
        }
    }

    /// Returns whether the late data has been released since the last call.
    pub(crate) fn take_late_release(&mut self) -> bool {
        std::mem::take(&mut self.is_late_data_due)
    }
}

/// The gates of a network, which has none at first.
#[derive(Clone)]
pub struct LinkGates {
    table: Arc<Mutex<GateTable>>,
    wake_network: Arc<dyn Fn() + Send + Sync>,
}

impl LinkGates {
    /// `wake_network` makes the network's thread look at the gates.
    pub(crate) fn new(wake_network: impl Fn() + Send + Sync + 'static) -> LinkGates {
        LinkGates {
            table: Arc::new(Mutex::new(GateTable::new(0, 0, || {}))),
            wake_network: Arc::new(wake_network),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, GateTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks at the gates.
    pub fn inspect<T>(&self, look: impl FnOnce(&GateTable) -> T) -> T {
        look(&self.lock())
    }

    /// Changes the gates between two packets. The held data that may now pass follows shortly.
    pub fn update(&self, change: impl FnOnce(&mut GateTable)) {
        change(&mut self.lock());
        (self.wake_network)();
    }
}

impl fmt::Debug for LinkGates {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("LinkGates").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn n_passing(allowance: Allowance, sizes: &[u64]) -> usize {
        let mut table = GateTable::new(2, 0, || {});
        table.allow(0, 1, allowance);
        sizes.iter().take_while(|size| table.admit(0, 1, 1, **size)).count()
    }

    #[test]
    fn a_gate_closes_after_its_packets_or_in_the_middle_of_a_transfer() {
        assert_eq!(n_passing(Allowance::Packets(2), &[5, 0, 5, 0, 5]), 3);
        let transfer = Allowance::Transfer { packets: 2, bytes: 2_500 };
        assert_eq!(n_passing(transfer, &[5, 5, 2_000]), 2);
        assert_eq!(n_passing(transfer, &[5, 2_000, 5, 5, 5, 2_000, 5]), 6);
    }

    #[test]
    fn a_held_sender_passes_only_the_packets_that_were_cleared() {
        let mut table = GateTable::new(2, 0, || {});
        table.open_all(HeldDataOdds::default());
        table.hold_sender(0);
        let [first, second] = [5, 5].map(|size| table.number_packet(0, 1, size));
        assert!(!table.admit(0, 1, first, 5) && table.is_sender_waiting(0));
        table.clear_sender(0, first);
        assert!(table.admit(0, 1, first, 5) && !table.is_sender_waiting(0));
        assert!(!table.admit(0, 1, second, 5));
        assert_eq!(table.counts(0, 1), GateCounts { arrived: 2, passed: 1 });
    }
}
