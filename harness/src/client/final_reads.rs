//! Assigns the final reads, which follow the fault phase, to the nodes.
//!
//! A lost write goes unnoticed if its key is never read again, and so does a node that restarted
//! empty if it is never queried. Every key is therefore read once, and every live node serves at
//! least one read. While time remains, each node also reads the other keys, because diverged
//! replicas only show when all of them are read.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_checker::sorting::{self, LightSort as _};
use squall_workloads::{Argument, Function, Micro, Operation, Request, Transaction, final_reads};

/// Time allowed for the optional reads. At 1 ms per operation, it covers all keys on all nodes.
pub(crate) const MORE_FOR: Duration = Duration::from_millis(1_500);

/// The final reads assigned to one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Share {
    pub(crate) node: String,
    /// Reads that must succeed.
    pub(crate) must: Vec<Request>,
    /// Whether a single successful read of `required` is sufficient.
    pub(crate) one_is_enough: bool,
    /// Reads of the remaining keys, most recently written first.
    pub(crate) more: Vec<Request>,
}

impl Share {
    /// Splits the reads among up to `max_readers` readers, each with at least `min_reads` required
    /// reads. Optional reads keep their order.
    pub(crate) fn split(self, most: usize, worth: usize) -> Vec<Share> {
        let n =
            if self.one_is_enough { 1 } else { (self.must.len() / worth).clamp(1, most.max(1)) };
        let empty =
            || Share { node: self.node.clone(), must: vec![], one_is_enough: false, more: vec![] };
        let mut parts: Vec<Share> = (0..n).map(|_| empty()).collect();
        parts[0].one_is_enough = self.one_is_enough;
        for (place, task) in self.must.into_iter().enumerate() {
            parts[place % n].must.push(task);
        }
        for (place, task) in self.more.into_iter().enumerate() {
            parts[place % n].more.push(task);
        }
        parts
    }
}

/// Distributes the reads of all `keys`, using the function `read`, over the `live` nodes.
pub(crate) fn shares(read: Function, keys: &BTreeSet<Arc<str>>, live: &[String]) -> Vec<Share> {
    let reads = final_reads(read, keys.iter().cloned(), live);
    let share = |node: &String| {
        let own: Vec<&Operation> =
            reads.iter().filter(|read| read.node == *node).map(|read| &read.operation).collect();
        let must = own.iter().map(|read| Request::from((*read).clone())).collect();
        let own: BTreeSet<&str> = sorting::set(own.iter().map(|read| &*read.key));
        let mut others: Vec<&Arc<str>> = keys.iter().filter(|key| !own.contains(&***key)).collect();
        // Long-lived keys (`s0`) come first, then the newest: `k101` before `k99`.
        others.light_sort_by_key(|key| Reverse((key.starts_with('s'), key.len(), Arc::clone(key))));
        let more = others
            .into_iter()
            .map(|key| Operation::new(read, Arc::clone(key), Argument::None).into())
            .collect();
        Share { node: node.clone(), must, one_is_enough: false, more }
    };
    live.iter().map(share).filter(|share| !share.must.is_empty()).collect()
}

/// Distributes the transactions that read the whole state over the `live` nodes.
pub(crate) fn transaction_shares(reads: &[Transaction], live: &[String]) -> Vec<Share> {
    if reads.is_empty() {
        return Vec::new();
    }
    let share = |(place, node): (usize, &String)| {
        let is_own = |read: usize| read % live.len() == place;
        let of = |is_wanted: &dyn Fn(usize) -> bool| {
            let wanted = reads.iter().enumerate().filter(|(read, _)| is_wanted(*read));
            wanted.map(|(_, read)| Request::from(read.clone())).collect::<Vec<_>>()
        };
        let (mut must, mut more) = (of(&is_own), of(&|read| !is_own(read)));
        if reads.iter().any(takes_a_lock) {
            // One lock shows that a node is serving. A lock whose response was lost stays held.
            return Share { node: node.clone(), must, one_is_enough: true, more: Vec::new() };
        }
        // With more nodes than reads, every node must still serve one.
        must.extend(must.is_empty().then(|| more.remove(place % reads.len())));
        Share { node: node.clone(), must, one_is_enough: false, more }
    };
    live.iter().enumerate().map(share).collect()
}

/// Returns the requests that test in turn whether each node accepts work: one read for all nodes,
/// or a separate lock for each.
pub(crate) fn probes(reads: Vec<Transaction>) -> Vec<Request> {
    let most = if reads.iter().any(takes_a_lock) { reads.len() } else { 1 };
    reads.into_iter().take(most).map(Request::from).collect()
}

fn takes_a_lock(task: &Transaction) -> bool {
    matches!(task.micros(), [Micro::Acquire { .. }])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_is_asked_for_every_key_and_for_its_own_first() {
        let keys: BTreeSet<Arc<str>> = ["k9", "k10", "s0"].map(Arc::from).into();
        let live = ["n1", "n2"].map(str::to_owned);
        let shares = shares(Function::Read, &keys, &live);
        let names = |reads: &[Request]| {
            reads.iter().map(|read| read.key().unwrap().to_string()).collect::<Vec<_>>()
        };
        let said: Vec<_> = shares
            .iter()
            .map(|share| (share.node.as_str(), names(&share.must), names(&share.more)))
            .collect();
        let words = |list: &[&str]| list.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        assert_eq!(
            said,
            [
                ("n1", words(&["k10", "s0"]), words(&["k9"])),
                ("n2", words(&["k9"]), words(&["s0", "k10"]))
            ]
        );
        assert!(shares_of_nothing().is_empty());
    }

    #[test]
    fn many_reads_are_split_among_readers_and_few_are_not() {
        let read = |key: i32| Request::from(Operation::read(key.to_string()));
        let share = |must, more| Share {
            node: "n1".into(),
            must: (0..must).map(read).collect(),
            one_is_enough: false,
            more: (100..100 + more).map(read).collect(),
        };
        assert_eq!(share(19, 3).split(8, 10), [share(19, 3)]);
        let parts = share(25, 3).split(8, 10);
        let all: BTreeSet<String> =
            parts.iter().flat_map(|it| &it.must).map(Request::to_string).collect();
        assert_eq!((parts.len(), all.len()), (2, 25));
        assert_eq!(
            (&parts[0].more[..], &parts[1].more[..]),
            (&[read(100), read(102)][..], &[read(101)][..])
        );
        assert_eq!(share(500, 0).split(3, 10).len(), 3);
        let locks = Share { one_is_enough: true, ..share(500, 0) };
        assert_eq!(locks.clone().split(3, 10), [locks]);
    }

    fn shares_of_nothing() -> Vec<Share> {
        shares(Function::Read, &BTreeSet::new(), &["n1".to_owned()])
    }

    #[test]
    fn every_node_gives_one_of_its_own_locks() {
        let acquire = |key: &str| Transaction::alone(Micro::Acquire { key: key.into() });
        let asked_for = |keys: &[&str]| -> Vec<Request> {
            keys.iter().map(|key| acquire(key).into()).collect()
        };
        let live = ["n1", "n2"].map(str::to_owned);
        let shares = transaction_shares(&[acquire("a"), acquire("b"), acquire("c")], &live);
        let asked: Vec<_> = shares.iter().map(|it| (&it.must[..], it.one_is_enough)).collect();
        assert_eq!(asked, [(&asked_for(&["a", "c"])[..], true), (&asked_for(&["b"])[..], true)]);
        assert_eq!(probes(vec![acquire("a"), acquire("b")]), asked_for(&["a", "b"]));
    }

    #[test]
    fn every_node_reads_by_a_transaction_and_everything_is_read() {
        let read = |key: &str| Transaction::new([Micro::Read { key: key.into() }]);
        let live = ["n1", "n2", "n3"].map(str::to_owned);
        let lengths = |reads: &[Transaction]| -> Vec<(usize, usize)> {
            let shares = transaction_shares(reads, &live);
            shares.iter().map(|share| (share.must.len(), share.more.len())).collect()
        };
        assert_eq!(
            lengths(&[read("a"), read("b"), read("c"), read("d")]),
            [(2, 2), (1, 3), (1, 3)]
        );
        assert_eq!(lengths(&[read("a")]), [(1, 0), (1, 0), (1, 0)]);
        assert!(lengths(&[]).is_empty());
    }
}
