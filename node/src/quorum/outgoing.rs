//! Collects the effects of one step of the quorum core, in order.

use std::collections::VecDeque;

use super::message::QuorumMessage;
use crate::core::{ClientRef, Effect};
use crate::members::NodeIndex;
use crate::message::Outcome;
use crate::trace::TraceEvent;

/// The output of one step: effects for the driver, and messages from this node to itself, which
/// bypass the driver.
pub(super) struct Outgoing<'a> {
    pub(super) me: NodeIndex,
    pub(super) effects: &'a mut Vec<Effect<QuorumMessage>>,
    pub(super) to_self: &'a mut VecDeque<QuorumMessage>,
}

impl Outgoing<'_> {
    /// Sends a message through the driver, or queues it locally if `to` is this node.
    pub(super) fn send(&mut self, to: NodeIndex, message: QuorumMessage) {
        if to == self.me {
            self.to_self.push_back(message);
        } else {
            self.effects.push(Effect::Send { to, message });
        }
    }

    pub(super) fn append(&mut self, record: Vec<u8>) {
        self.effects.push(Effect::Append { record });
    }

    pub(super) fn reply(&mut self, client: ClientRef, outcome: Outcome) {
        self.effects.push(Effect::Reply { client, outcome });
    }

    pub(super) fn trace(&mut self, event: TraceEvent) {
        self.effects.push(Effect::Trace(event));
    }
}
