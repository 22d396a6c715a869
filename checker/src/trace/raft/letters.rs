//! A bounded log of a node's recent send times, searched by message id. Ids increase with each
//! message.

use std::collections::VecDeque;

/// Identifies a message of one node by incarnation and Lamport timestamp.
pub(super) type LetterId = (u64, u64);

/// The send times of a node's last `MAX` messages.
#[derive(Debug, Clone, Default)]
pub(super) struct Sent<const MAX: usize> {
    left_ns: VecDeque<(LetterId, u64)>,
}

impl<const MAX: usize> Sent<MAX> {
    /// Records a send. `id` must exceed all earlier ids.
    pub(super) fn add(&mut self, id: LetterId, left_ns: u64) {
        push(&mut self.left_ns, (id, left_ns), MAX);
    }

    /// Returns the message's send time, or `None` if it was evicted or never recorded.
    pub(super) fn left_ns(&self, id: LetterId) -> Option<u64> {
        let (found, left_ns) = self.first_from(id)?;
        (found == id).then_some(left_ns)
    }

    /// Returns the first message whose id is at least `id`, with its send time.
    pub(super) fn first_from(&self, id: LetterId) -> Option<(LetterId, u64)> {
        let place = self.left_ns.partition_point(|(sent, _)| *sent < id);
        self.left_ns.get(place).copied()
    }
}

/// Appends `item`, first evicting the oldest element if the queue already has `max`.
pub(super) fn push<T>(kept: &mut VecDeque<T>, item: T, max: usize) {
    if kept.len() == max {
        kept.pop_front();
    }
    kept.push_back(item);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_message_is_not_found_and_the_next_one_stands_in_for_it() {
        let mut sent = Sent::<2>::default();
        for (id, left_ns) in [((1, 5), 10), ((1, 8), 20), ((2, 1), 30)] {
            sent.add(id, left_ns);
        }
        assert_eq!(
            (sent.left_ns((1, 5)), sent.left_ns((1, 8)), sent.left_ns((2, 1))),
            (None, Some(20), Some(30))
        );
        assert_eq!(sent.first_from((1, 5)), Some(((1, 8), 20)));
        assert_eq!((sent.left_ns((1, 9)), sent.first_from((1, 9))), (None, Some(((2, 1), 30))));
        assert_eq!(sent.first_from((2, 2)), None);
    }
}
