//! Simulates the loss, duplication and delay of messages between nodes.
//!
//! Directed links are independent: a cut from n1 to n2 leaves n2 to n1 open. That is harsher than a
//! real one-way partition, in which TCP soon closes both directions.

use super::environment::SimEnvironment;
use super::rng::SimRng;
use crate::members::NodeIndex;

/// A message in flight between two simulated nodes.
#[derive(Clone, Debug)]
pub(super) struct SimPacket<M> {
    pub(super) from: NodeIndex,
    /// The sender's incarnation when it sent the message.
    pub(super) from_incarnation: u64,
    pub(super) to: NodeIndex,
    /// The sender's Lamport timestamp.
    pub(super) lamport: u64,
    pub(super) message: M,
}

/// The delays in ns of a message and its duplicate. `None` means that the copy does not arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DeliveryDelays {
    pub(super) original: Option<u64>,
    pub(super) duplicate: Option<u64>,
}

/// The directed links between all nodes of a simulated cluster.
#[derive(Debug)]
pub(super) struct SimNetwork<M> {
    n_nodes: usize,
    links: Vec<SimLink<M>>,
    rng: SimRng,
}

#[derive(Debug)]
struct SimLink<M> {
    is_cut: bool,
    /// Messages held back until the link is healed.
    held: Vec<SimPacket<M>>,
}

impl<M: Clone> SimNetwork<M> {
    pub(super) fn new(n_nodes: usize, seed: u64) -> SimNetwork<M> {
        let link = || SimLink { is_cut: false, held: Vec::new() };
        SimNetwork {
            n_nodes,
            links: std::iter::repeat_with(link).take(n_nodes * n_nodes).collect(),
            rng: SimRng::new(seed, "sim.network"),
        }
    }

    fn link_mut(&mut self, from: NodeIndex, to: NodeIndex) -> &mut SimLink<M> {
        &mut self.links[usize::from(from.0) * self.n_nodes + usize::from(to.0)]
    }

    pub(super) fn is_cut(&self, from: NodeIndex, to: NodeIndex) -> bool {
        self.links[usize::from(from.0) * self.n_nodes + usize::from(to.0)].is_cut
    }

    /// Cuts a directed link. The cut also affects messages in flight, at their arrival time.
    pub(super) fn cut(&mut self, from: NodeIndex, to: NodeIndex) {
        self.link_mut(from, to).is_cut = true;
    }

    /// Heals a directed link and returns the messages that it held back.
    pub(super) fn heal(&mut self, from: NodeIndex, to: NodeIndex) -> Vec<SimPacket<M>> {
        let link = self.link_mut(from, to);
        link.is_cut = false;
        std::mem::take(&mut link.held)
    }

    /// Samples whether a message is lost or duplicated, and the delay of each copy.
    pub(super) fn sample_message_delays(&mut self, environment: &SimEnvironment) -> DeliveryDelays {
        let is_lost = self.rng.bool_per_mille(environment.lost_per_mille);
        let is_duplicated = self.rng.bool_per_mille(environment.doubled_per_mille);
        let arrives_ns = self.rng.delay_ns(environment.peers);
        let second =
            is_duplicated.then(|| arrives_ns + self.rng.below(environment.double_late_ns_max));
        DeliveryDelays { original: (!is_lost).then_some(arrives_ns), duplicate: second }
    }

    /// Returns the message if it can be delivered. A cut link holds it back or drops it. If the
    /// sender has died, the message may be lost, because a killed process resets its connections.
    pub(super) fn try_deliver(
        &mut self,
        packet: SimPacket<M>,
        is_sender_alive: bool,
        environment: &SimEnvironment,
    ) -> Option<SimPacket<M>> {
        if !is_sender_alive && self.rng.bool_per_mille(500) {
            return None;
        }
        if !self.is_cut(packet.from, packet.to) {
            return Some(packet);
        }
        if self.rng.bool_per_mille(environment.held_by_cut_per_mille) {
            self.link_mut(packet.from, packet.to).held.push(packet);
        }
        None
    }

    /// Samples a node-to-node delay.
    pub(super) fn sample_delay_ns(&mut self, environment: &SimEnvironment) -> u64 {
        self.rng.delay_ns(environment.peers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(from: u16, to: u16) -> SimPacket<u32> {
        SimPacket {
            from: NodeIndex(from),
            from_incarnation: 1,
            to: NodeIndex(to),
            lamport: 1,
            message: 7,
        }
    }

    #[test]
    fn a_one_way_cut_leaves_the_other_way_open() {
        let environment = SimEnvironment::default();
        let mut network = SimNetwork::new(3, 1);
        network.cut(NodeIndex(0), NodeIndex(1));
        for _ in 0..100 {
            assert!(network.try_deliver(packet(0, 1), true, &environment).is_none());
            assert!(network.try_deliver(packet(1, 0), true, &environment).is_some());
            assert!(network.try_deliver(packet(0, 2), true, &environment).is_some());
        }
        let held = network.heal(NodeIndex(0), NodeIndex(1)).len();
        assert!((20..80).contains(&held), "{held} of 100 waited for the heal");
        assert!(network.try_deliver(packet(0, 1), true, &environment).is_some());
        assert!(network.heal(NodeIndex(0), NodeIndex(1)).is_empty());
    }

    #[test]
    fn some_messages_are_lost_and_some_arrive_twice() {
        let environment = SimEnvironment {
            lost_per_mille: 100,
            doubled_per_mille: 100,
            ..SimEnvironment::default()
        };
        let mut network = SimNetwork::<u32>::new(2, 1);
        let deliveries: Vec<DeliveryDelays> =
            (0..1000).map(|_| network.sample_message_delays(&environment)).collect();
        let count = |is: fn(&DeliveryDelays) -> bool| {
            deliveries.iter().filter(|delivery| is(delivery)).count()
        };
        assert!((50..200).contains(&count(|delivery| delivery.original.is_none())));
        assert!((50..200).contains(&count(|delivery| delivery.duplicate.is_some())));
    }
}
