//! Implements the simulator's event queue as a binary heap of small keys. The events live in
//! reusable slots, so sifting moves only 24 bytes and a run in steady state does not allocate.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A priority queue of events by time. Simultaneous events keep their insertion order.
#[derive(Debug)]
pub(super) struct SimEventQueue<T> {
    heap: BinaryHeap<Reverse<(u64, u64, u32)>>,
    slots: Vec<Option<T>>,
    free: Vec<u32>,
    n_scheduled: u64,
}

impl<T> Default for SimEventQueue<T> {
    fn default() -> SimEventQueue<T> {
        SimEventQueue {
            heap: BinaryHeap::new(),
            slots: Vec::new(),
            free: Vec::new(),
            n_scheduled: 0,
        }
    }
}

impl<T> SimEventQueue<T> {
    pub(super) fn schedule(&mut self, at_ns: u64, event: T) {
        let slot = match self.free.pop() {
            Some(slot) => {
                self.slots[slot as usize] = Some(event);
                slot
            }
            None => {
                self.slots.push(Some(event));
                u32::try_from(self.slots.len() - 1)
                    .expect("fewer than 2^32 events are queued at once")
            }
        };
        self.n_scheduled += 1;
        self.heap.push(Reverse((at_ns, self.n_scheduled, slot)));
    }

    /// Removes the earliest event and returns its time in ns, its insertion number and the event.
    pub(super) fn pop_earliest(&mut self) -> Option<(u64, u64, T)> {
        let Reverse((at_ns, number, slot)) = self.heap.pop()?;
        self.free.push(slot);
        let event =
            self.slots[slot as usize].take().expect("a key in the heap has its slot filled");
        Some((at_ns, number, event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pops_by_time_then_by_insertion_order() {
        let mut queue = SimEventQueue::default();
        for (at_ns, name) in [(5, "late"), (3, "first"), (3, "second"), (1, "early")] {
            queue.schedule(at_ns, name);
        }
        assert_eq!(queue.pop_earliest().map(|(at_ns, _, name)| (at_ns, name)), Some((1, "early")));
        queue.schedule(3, "third");
        let rest: Vec<_> = std::iter::from_fn(|| queue.pop_earliest())
            .map(|(at_ns, _, name)| (at_ns, name))
            .collect();
        assert_eq!(rest, [(3, "first"), (3, "second"), (3, "third"), (5, "late")]);
        assert_eq!(queue.slots.len(), 4, "slots are used again");
    }
}
