//! A bounded log of a node's recent send times, searched by message id. Ids increase with each
//! message.

use std::collections::VecDeque;

/// Identifies a message of one node by incarnation and Lamport timestamp.
pub(super) type SentMessageId = (u64, u64);

/// The send times of a node's last `MAX` messages.
#[derive(Debug, Clone, Default)]
pub(super) struct SendTimes<const MAX: usize> {
    entries: VecDeque<(SentMessageId, u64)>,
}

impl<const MAX: usize> SendTimes<MAX> {
    /// Records a send. `id` must exceed all earlier ids.
    pub(super) fn record_send(&mut self, id: SentMessageId, sent_ns: u64) {
        push_bounded(&mut self.entries, (id, sent_ns), MAX);
    }

    /// Returns the message's send time, or `None` if it was evicted or never recorded.
    pub(super) fn send_time_ns(&self, id: SentMessageId) -> Option<u64> {
        let (found, sent_ns) = self.first_send_at_or_after(id)?;
        (found == id).then_some(sent_ns)
    }

    /// Returns the first message whose id is at least `id`, with its send time.
    pub(super) fn first_send_at_or_after(&self, id: SentMessageId) -> Option<(SentMessageId, u64)> {
        let index = self.entries.partition_point(|(sent, _)| *sent < id);
        self.entries.get(index).copied()
    }
}

/// Appends `item`, first evicting the oldest element if the queue already has `max`.
pub(super) fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, max: usize) {
    if queue.len() == max {
        queue.pop_front();
    }
    queue.push_back(item);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_evicted_message_is_not_found_and_lower_bound_returns_the_next() {
        let mut sent = SendTimes::<2>::default();
        for (id, sent_ns) in [((1, 5), 10), ((1, 8), 20), ((2, 1), 30)] {
            sent.record_send(id, sent_ns);
        }
        assert_eq!(
            (sent.send_time_ns((1, 5)), sent.send_time_ns((1, 8)), sent.send_time_ns((2, 1))),
            (None, Some(20), Some(30))
        );
        assert_eq!(sent.first_send_at_or_after((1, 5)), Some(((1, 8), 20)));
        assert_eq!(
            (sent.send_time_ns((1, 9)), sent.first_send_at_or_after((1, 9))),
            (None, Some(((2, 1), 30)))
        );
        assert_eq!(sent.first_send_at_or_after((2, 2)), None);
    }
}
