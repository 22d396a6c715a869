//! Collects the effects of one step of the quorum core, in order.

use std::collections::VecDeque;

use squall_record::trace::NodeTraceEvent;
use squall_record::trace::quorum::QuorumEvent;

use super::message::QuorumMessage;
use crate::core::{ClientRequestId, CoreEffect};
use crate::members::NodeIndex;
use crate::message::ReplyBody;

/// The output of one step: effects for the driver, and messages from this node to itself, which
/// bypass the driver.
pub(super) struct StepOutput<'a> {
    pub(super) me: NodeIndex,
    pub(super) effects: &'a mut Vec<CoreEffect<QuorumMessage>>,
    pub(super) to_self: &'a mut VecDeque<QuorumMessage>,
}

impl StepOutput<'_> {
    /// Sends a message through the driver, or queues it locally if `to` is this node.
    pub(super) fn send(&mut self, to: NodeIndex, message: QuorumMessage) {
        if to == self.me {
            self.to_self.push_back(message);
        } else {
            self.effects.push(CoreEffect::Send { to, message });
        }
    }

    pub(super) fn append(&mut self, record: Vec<u8>) {
        self.effects.push(CoreEffect::Append { record });
    }

    pub(super) fn reply(&mut self, client: ClientRequestId, outcome: ReplyBody) {
        self.effects.push(CoreEffect::Reply { client, outcome });
    }

    pub(super) fn trace(&mut self, event: QuorumEvent) {
        self.effects.push(CoreEffect::Trace(NodeTraceEvent::Quorum(event)));
    }
}
