//! Records the trace events of simulated nodes and feeds them into the run's digest.

use squall_record::trace::NodeTraceEvent;

use super::super::trace::SimTraceEntry;
use super::SimCluster;
use crate::core::{CoreEvent, FrameTimestamp, StoreCore};
use crate::members::NodeIndex;

impl<C: StoreCore> SimCluster<C> {
    /// Adds an event emitted by a core to the digest and, if traces are kept, to the node's trace.
    pub(super) fn record_event(&mut self, at: NodeIndex, event: NodeTraceEvent) {
        self.digest.update(&(at, self.node(at).incarnation));
        self.digest.update(&event);
        if self.environment.keeps_traces {
            let lamport = self.process_mut(at).lamport.tick();
            self.push_trace_entry(at, lamport, event);
        }
    }

    /// Adds a sent message to the sender's trace. The event gets `lamport`, the timestamp that the
    /// message carries, so that it sorts before the receiver's events.
    pub(super) fn record_sent(
        &mut self,
        from: NodeIndex,
        to: NodeIndex,
        message: &C::Message,
        lamport: u64,
    ) {
        if self.environment.keeps_traces {
            let incarnation = self.node(from).incarnation;
            let stamp = FrameTimestamp { incarnation, lamport };
            if let Some(event) = self.process_mut(from).state_machine().sent(to, message, stamp) {
                self.push_trace_entry(from, lamport, event);
            }
        }
    }

    /// Traces an incoming message.
    pub(super) fn trace_received_message(
        &mut self,
        receiver: NodeIndex,
        stamp: FrameTimestamp,
        event: &CoreEvent<C::Message>,
    ) {
        if let CoreEvent::Message { from, message } = event
            && self.environment.keeps_traces
            && let Some(event) =
                self.process_mut(receiver).state_machine().received(*from, message, stamp)
        {
            let lamport = self.process_mut(receiver).lamport.tick();
            self.push_trace_entry(receiver, lamport, event);
        }
    }

    pub(super) fn push_trace_entry(&mut self, at: NodeIndex, lamport: u64, event: NodeTraceEvent) {
        let (mono_ns, incarnation) = (self.now_ns, self.node(at).incarnation);
        let process = self.process_mut(at);
        let seq = process.next_seq;
        process.next_seq += 1;
        self.node_mut(at).trace.push(SimTraceEntry { incarnation, seq, mono_ns, lamport, event });
    }
}
