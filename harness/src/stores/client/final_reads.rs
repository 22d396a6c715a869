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
use squall_workloads::{
    ClientFunction, ClientMicroOp, ClientOperation, ClientTransaction, OperationArgument,
    StoreRequest, final_reads,
};

/// Time allowed at the end of a run for the reads beyond the required ones. At 1 ms per operation,
/// it suffices to read every key on every node.
pub(crate) const OPTIONAL_READS_BUDGET: Duration = Duration::from_millis(1_500);

/// The final reads assigned to one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeFinalReads {
    pub(crate) node: String,
    /// Reads that must succeed.
    pub(crate) required: Vec<StoreRequest>,
    /// Whether only one of the `required` requests has to succeed, rather than all. The lock
    /// workload uses this, as it needs to acquire only one lock.
    pub(crate) one_is_enough: bool,
    /// Best-effort reads of further keys, most recently written first. They run after the
    /// `required` reads, and only while time remains.
    pub(crate) optional: Vec<StoreRequest>,
}

impl NodeFinalReads {
    /// Splits the reads among up to `max_readers` readers, each with at least `min_reads` required
    /// reads. Optional reads keep their order.
    pub(crate) fn split(self, max_readers: usize, min_reads: usize) -> Vec<NodeFinalReads> {
        let n = if self.one_is_enough {
            1
        } else {
            (self.required.len() / min_reads).clamp(1, max_readers.max(1))
        };
        let empty = || NodeFinalReads {
            node: self.node.clone(),
            required: vec![],
            one_is_enough: false,
            optional: vec![],
        };
        let mut parts: Vec<NodeFinalReads> = (0..n).map(|_| empty()).collect();
        parts[0].one_is_enough = self.one_is_enough;
        for (index, request) in self.required.into_iter().enumerate() {
            parts[index % n].required.push(request);
        }
        for (index, request) in self.optional.into_iter().enumerate() {
            parts[index % n].optional.push(request);
        }
        parts
    }
}

/// Distributes the reads of all `keys`, using the function `read`, over the `live` nodes.
pub(crate) fn assign_reads(
    read: ClientFunction,
    keys: &BTreeSet<Arc<str>>,
    live: &[String],
) -> Vec<NodeFinalReads> {
    let reads = final_reads(read, keys.iter().cloned(), live);
    let share = |node: &String| {
        let own: Vec<&ClientOperation> =
            reads.iter().filter(|read| read.node == *node).map(|read| &read.operation).collect();
        let required = own.iter().map(|read| StoreRequest::from((*read).clone())).collect();
        let own: BTreeSet<&str> = sorting::collect_set(own.iter().map(|read| &*read.key));
        let mut others: Vec<&Arc<str>> = keys.iter().filter(|key| !own.contains(&***key)).collect();
        // Long-lived keys (`s0`) come first, then the newest: `k101` before `k99`.
        others.light_sort_by_key(|key| Reverse((key.starts_with('s'), key.len(), Arc::clone(key))));
        let optional = others
            .into_iter()
            .map(|key| ClientOperation::new(read, Arc::clone(key), OperationArgument::None).into())
            .collect();
        NodeFinalReads { node: node.clone(), required, one_is_enough: false, optional }
    };
    live.iter().map(share).filter(|share| !share.required.is_empty()).collect()
}

/// Distributes the transactions that read the whole state over the `live` nodes.
pub(crate) fn assign_transactions(
    reads: &[ClientTransaction],
    live: &[String],
) -> Vec<NodeFinalReads> {
    if reads.is_empty() {
        return Vec::new();
    }
    let share = |(index, node): (usize, &String)| {
        let is_own = |read: usize| read % live.len() == index;
        let of = |is_wanted: &dyn Fn(usize) -> bool| {
            let wanted = reads.iter().enumerate().filter(|(read, _)| is_wanted(*read));
            wanted.map(|(_, read)| StoreRequest::from(read.clone())).collect::<Vec<_>>()
        };
        let (mut required, mut optional) = (of(&is_own), of(&|read| !is_own(read)));
        if reads.iter().any(acquires_lock) {
            // One lock shows that a node is serving. A lock whose response was lost stays held.
            return NodeFinalReads {
                node: node.clone(),
                required,
                one_is_enough: true,
                optional: Vec::new(),
            };
        }
        // With more nodes than reads, every node must still serve one.
        required.extend(required.is_empty().then(|| optional.remove(index % reads.len())));
        NodeFinalReads { node: node.clone(), required, one_is_enough: false, optional }
    };
    live.iter().enumerate().map(share).collect()
}

/// Picks from the final `reads` the requests that test whether the nodes are serving. Usually that
/// is only the first read, which every node can run. The lock workload keeps all of its requests,
/// because each node must acquire a different lock.
pub(crate) fn readiness_requests(reads: Vec<ClientTransaction>) -> Vec<StoreRequest> {
    let limit = if reads.iter().any(acquires_lock) { reads.len() } else { 1 };
    reads.into_iter().take(limit).map(StoreRequest::from).collect()
}

fn acquires_lock(transaction: &ClientTransaction) -> bool {
    matches!(transaction.micro_ops(), [ClientMicroOp::Acquire { .. }])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_reads_every_key_and_its_own_first() {
        let keys: BTreeSet<Arc<str>> = ["k9", "k10", "s0"].map(Arc::from).into();
        let live = ["n1", "n2"].map(str::to_owned);
        let shares = assign_reads(ClientFunction::Read, &keys, &live);
        let names = |reads: &[StoreRequest]| {
            reads.iter().map(|read| read.key().unwrap().to_string()).collect::<Vec<_>>()
        };
        let actual: Vec<_> = shares
            .iter()
            .map(|share| (share.node.as_str(), names(&share.required), names(&share.optional)))
            .collect();
        let strings =
            |list: &[&str]| list.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        assert_eq!(
            actual,
            [
                ("n1", strings(&["k10", "s0"]), strings(&["k9"])),
                ("n2", strings(&["k9"]), strings(&["s0", "k10"]))
            ]
        );
        assert!(assign_no_keys().is_empty());
    }

    #[test]
    fn many_reads_are_split_among_readers_and_few_are_not() {
        let read = |key: i32| StoreRequest::from(ClientOperation::read(key.to_string()));
        let share = |required, optional| NodeFinalReads {
            node: "n1".into(),
            required: (0..required).map(read).collect(),
            one_is_enough: false,
            optional: (100..100 + optional).map(read).collect(),
        };
        assert_eq!(share(19, 3).split(8, 10), [share(19, 3)]);
        let parts = share(25, 3).split(8, 10);
        let all: BTreeSet<String> =
            parts.iter().flat_map(|it| &it.required).map(StoreRequest::to_string).collect();
        assert_eq!((parts.len(), all.len()), (2, 25));
        assert_eq!(
            (&parts[0].optional[..], &parts[1].optional[..]),
            (&[read(100), read(102)][..], &[read(101)][..])
        );
        assert_eq!(share(500, 0).split(3, 10).len(), 3);
        let locks = NodeFinalReads { one_is_enough: true, ..share(500, 0) };
        assert_eq!(locks.clone().split(3, 10), [locks]);
    }

    fn assign_no_keys() -> Vec<NodeFinalReads> {
        assign_reads(ClientFunction::Read, &BTreeSet::new(), &["n1".to_owned()])
    }

    #[test]
    fn every_node_gives_one_of_its_own_locks() {
        let acquire = |key: &str| {
            ClientTransaction::from_single_op(ClientMicroOp::Acquire { key: key.into() })
        };
        let asked_for = |keys: &[&str]| -> Vec<StoreRequest> {
            keys.iter().map(|key| acquire(key).into()).collect()
        };
        let live = ["n1", "n2"].map(str::to_owned);
        let shares = assign_transactions(&[acquire("a"), acquire("b"), acquire("c")], &live);
        let asked: Vec<_> = shares.iter().map(|it| (&it.required[..], it.one_is_enough)).collect();
        assert_eq!(asked, [(&asked_for(&["a", "c"])[..], true), (&asked_for(&["b"])[..], true)]);
        assert_eq!(readiness_requests(vec![acquire("a"), acquire("b")]), asked_for(&["a", "b"]));
    }

    #[test]
    fn every_node_reads_by_a_transaction_and_everything_is_read() {
        let read = |key: &str| ClientTransaction::new([ClientMicroOp::Read { key: key.into() }]);
        let live = ["n1", "n2", "n3"].map(str::to_owned);
        let lengths = |reads: &[ClientTransaction]| -> Vec<(usize, usize)> {
            let shares = assign_transactions(reads, &live);
            shares.iter().map(|share| (share.required.len(), share.optional.len())).collect()
        };
        assert_eq!(
            lengths(&[read("a"), read("b"), read("c"), read("d")]),
            [(2, 2), (1, 3), (1, 3)]
        );
        assert_eq!(lengths(&[read("a")]), [(1, 0), (1, 0), (1, 0)]);
        assert!(lengths(&[]).is_empty());
    }
}
