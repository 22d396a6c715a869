//! Implements the queue of delayed packets, ordered by due time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Maximum total size of the delayed packets: 200 ms at 10 Gbit/s. Any more are tail-dropped.
const BYTES_MAX: usize = 256 << 20;

/// A packet that awaits its due time.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DelayedPacket {
    pub(super) due_ns: u64,
    /// Arrival order, which breaks ties between equal due times.
    sequence: u64,
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) frame: Vec<u8>,
}

/// A size-limited priority queue of delayed packets.
#[derive(Debug, Default)]
pub(super) struct PacketDelayQueue {
    heap: BinaryHeap<Reverse<DelayedPacket>>,
    sequence: u64,
    bytes: usize,
}

impl PacketDelayQueue {
    /// Enqueues a copy of a packet; returns `false` if the queue is full.
    pub(super) fn push(&mut self, due_ns: u64, from: usize, to: usize, frame: &[u8]) -> bool {
        if self.bytes + frame.len() > BYTES_MAX {
            return false;
        }
        self.bytes += frame.len();
        self.sequence += 1;
        self.heap.push(Reverse(DelayedPacket {
            due_ns,
            sequence: self.sequence,
            from,
            to,
            frame: frame.to_vec(),
        }));
        true
    }

    /// Returns the earliest due time.
    pub(super) fn next_due_ns(&self) -> Option<u64> {
        self.heap.peek().map(|held| held.0.due_ns)
    }

    /// Removes and returns the earliest packet if it is due.
    pub(super) fn pop_due(&mut self, now_ns: u64) -> Option<DelayedPacket> {
        if self.next_due_ns()? > now_ns {
            return None;
        }
        let Reverse(held) = self.heap.pop()?;
        self.bytes -= held.frame.len();
        Some(held)
    }

    /// Brings forward each queued packet that is due after `latest_delivery_ns(from, to)`, where
    /// `from` and `to` are its endpoints. Packets keep their order.
    pub(super) fn cap_delivery_times(&mut self, latest_delivery_ns: impl Fn(usize, usize) -> u64) {
        let held = std::mem::take(&mut self.heap).into_vec();
        let forward = held.into_iter().map(|Reverse(held)| {
            Reverse(DelayedPacket {
                due_ns: held.due_ns.min(latest_delivery_ns(held.from, held.to)),
                ..held
            })
        });
        self.heap = forward.collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(queue: &mut PacketDelayQueue, now_ns: u64) -> Vec<u8> {
        std::iter::from_fn(|| queue.pop_due(now_ns)).map(|held| held.frame[0]).collect()
    }

    #[test]
    fn comes_out_when_due_and_in_order() {
        let mut queue = PacketDelayQueue::default();
        for (due_ns, mark) in [(30, 3), (10, 1), (10, 2), (40, 4)] {
            assert!(queue.push(due_ns, 0, 1, &[mark]));
        }
        assert_eq!((queue.next_due_ns(), drain(&mut queue, 9)), (Some(10), vec![]));
        assert_eq!(drain(&mut queue, 30), [1, 2, 3]);
        assert_eq!((drain(&mut queue, 40), queue.bytes), (vec![4], 0));
    }

    #[test]
    fn capping_due_times_keeps_the_order() {
        let mut queue = PacketDelayQueue::default();
        for (due_ns, to, mark) in [(30, 1, 1), (40, 1, 2), (35, 2, 9), (20, 1, 0)] {
            queue.push(due_ns, 0, to, &[mark]);
        }
        queue.cap_delivery_times(|_, to| if to == 1 { 25 } else { u64::MAX });
        assert_eq!(drain(&mut queue, 25), [0, 1, 2]);
        assert_eq!(drain(&mut queue, 35), [9]);
    }

    #[test]
    fn holds_no_more_than_its_bound() {
        let mut queue = PacketDelayQueue::default();
        let large = vec![0; BYTES_MAX];
        assert!(queue.push(1, 0, 1, &large));
        assert!(!queue.push(1, 0, 1, &[1]));
        queue.pop_due(1);
        assert!(queue.push(1, 0, 1, &[1]));
    }
}
