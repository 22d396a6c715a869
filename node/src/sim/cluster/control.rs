//! Controls a simulated cluster: starts, kills, pauses and resumes nodes, sets their clocks, and
//! cuts and heals links.

use std::collections::BTreeSet;

use super::super::process::SimProcess;
use super::{EPOCH_NS, SimCluster, SimEvent, SimNotification};
use crate::core::{CoreEvent, StoreCore};
use crate::members::NodeIndex;

impl<C: StoreCore> SimCluster<C> {
    /// Starts the next incarnation of a node from its disk. Does nothing if the node is up.
    pub fn start(&mut self, at: NodeIndex) {
        let incarnation = self.node(at).incarnation + 1;
        let core = (self.make_core)(at, incarnation);
        let node = self.node_mut(at);
        if node.process.is_some() {
            return;
        }
        node.incarnation = incarnation;
        let disk = node.disk.clone();
        self.counts.starts += 1;
        match SimProcess::start(core, self.counts.starts, disk) {
            Err(reason) => {
                self.notifications.push_back(SimNotification::Exited { node: at, reason })
            }
            Ok((process, replayed)) => {
                self.node_mut(at).process = Some(process);
                self.counts.replayed += replayed;
                self.step(at, CoreEvent::Start { mono_offset_ns: 0 });
                for peer in self.nodes().filter(|peer| *peer != at) {
                    self.connect_nodes(at, peer);
                }
            }
        }
    }

    /// Kills a node as in a power loss: an arbitrary part of its unsynced writes is lost.
    pub fn kill(&mut self, at: NodeIndex) {
        if self.node_mut(at).process.take().is_some() {
            self.nodes[usize::from(at.0)].disk.crash(&mut self.disk_rng);
        }
    }

    /// Pauses a node's process and queues its inputs. An fsync in progress still completes.
    pub fn pause(&mut self, at: NodeIndex) {
        if let Some(process) = &mut self.node_mut(at).process {
            process.pause();
        }
    }

    /// Resumes a paused node, which handles its queued inputs and then its overdue timers.
    pub fn resume(&mut self, at: NodeIndex) {
        if !self.is_paused(at) {
            return;
        }
        let Some(process) = &mut self.node_mut(at).process else { return };
        process.wake = None;
        for inbound in process.resume_and_take_inputs() {
            self.deliver(at, inbound);
        }
        self.schedule_wake(at);
        // Peers drop their links to a silent node, so they reconnect now.
        for peer in self.nodes().filter(|peer| *peer != at) {
            self.connect_nodes(at, peer);
        }
    }

    /// Returns the unskewed wall-clock time, in ns since 1970.
    pub fn true_wall_ns(&self) -> u64 {
        EPOCH_NS + self.now_ns
    }

    /// Returns the time on a node's wall clock, in ns since 1970.
    pub fn wall_ns(&self, at: NodeIndex) -> u64 {
        (self.node(at).wall_clock)(self.true_wall_ns())
    }

    /// Replaces a node's wall clock with a function of the true time. It persists across restarts.
    pub fn set_wall_clock(&mut self, at: NodeIndex, wall_clock: impl Fn(u64) -> u64 + 'static) {
        self.node_mut(at).wall_clock = Box::new(wall_clock);
    }

    /// Cuts exactly these directed links, and heals all others.
    pub fn set_cuts(&mut self, cuts: &BTreeSet<(NodeIndex, NodeIndex)>) {
        let mut healed = BTreeSet::new();
        for from in self.nodes() {
            for to in self.nodes().filter(|to| *to != from) {
                match (self.network.is_cut(from, to), cuts.contains(&(from, to))) {
                    (false, true) => self.network.cut(from, to),
                    (true, false) => {
                        self.heal(from, to);
                        healed.insert((from.min(to), from.max(to)));
                    }
                    _ => {}
                }
            }
        }
        healed.into_iter().for_each(|(one, other)| self.connect_nodes(one, other));
    }

    fn heal(&mut self, from: NodeIndex, to: NodeIndex) {
        for letter in self.network.heal(from, to) {
            let delay_ns = self.network.sample_delay_ns(&self.environment);
            self.schedule_after(delay_ns, SimEvent::Message(letter));
        }
    }
}
