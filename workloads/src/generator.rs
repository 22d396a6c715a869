//! Defines the generator trait, which yields one client's operations, and builds the final reads.

use std::sync::Arc;

use crate::client::{ClientFunction, ClientOperation, ClientOutcome, OperationArgument};

/// One client's stream of operations.
pub trait OperationGenerator: Send {
    /// Returns the client's next step. `now_ns` is the time since the workload started. `last` is
    /// the outcome of the previous step's operation, or `None` at the start and after a wait.
    fn next(&mut self, now_ns: u64, last: Option<&ClientOutcome>) -> GeneratorStep;
}

/// The next action that a generator gives its client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GeneratorStep {
    /// Invoke this operation.
    Invoke(ClientOperation),
    /// Wait until this time, in ns since the workload started, then poll the generator again.
    WaitUntil(u64),
    /// The client has no more operations.
    Done,
}

/// A read of one key at one node after the fault phase.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinalRead {
    /// The node to read from.
    pub node: String,
    /// The read operation to invoke.
    pub operation: ClientOperation,
}

/// Builds final reads with the function `read`. Every key is read, so that no lost write goes
/// unnoticed, and every node serves at least one read. Returns no reads if `keys` or `nodes` is
/// empty.
///
/// Source: docs/verdicts.md, "What a run must observe".
pub fn final_reads(
    read: ClientFunction,
    keys: impl IntoIterator<Item = Arc<str>>,
    nodes: &[String],
) -> Vec<FinalRead> {
    let keys: Vec<Arc<str>> = keys.into_iter().collect();
    if keys.is_empty() || nodes.is_empty() {
        return Vec::new();
    }
    let count = keys.len().max(nodes.len());
    let pairs = keys.iter().cycle().zip(nodes.iter().cycle()).take(count);
    pairs
        .map(|(key, node)| FinalRead {
            node: node.clone(),
            operation: ClientOperation::new(read, Arc::clone(key), OperationArgument::None),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use super::final_reads;
    use crate::client::ClientFunction;

    fn assert_final_reads_cover_all(n_keys: usize, n_nodes: usize, expected: usize) {
        let keys: Vec<Arc<str>> = (0..n_keys).map(|number| format!("k{number}").into()).collect();
        let nodes: Vec<String> = (0..n_nodes).map(|number| format!("n{number}")).collect();
        let reads = final_reads(ClientFunction::Read, keys.clone(), &nodes);
        assert_eq!(reads.len(), expected);
        if expected > 0 {
            let keys_read: BTreeSet<&str> = reads.iter().map(|read| &*read.operation.key).collect();
            assert_eq!(keys_read.len(), n_keys, "every key");
            let nodes_read: BTreeSet<&str> = reads.iter().map(|read| read.node.as_str()).collect();
            assert_eq!(nodes_read.len(), n_nodes, "every node");
        }
    }

    #[test]
    fn reads_every_key_and_asks_every_node() {
        assert_final_reads_cover_all(7, 3, 7);
        assert_final_reads_cover_all(2, 5, 5);
        assert_final_reads_cover_all(3, 3, 3);
        assert_final_reads_cover_all(1, 1, 1);
    }

    #[test]
    fn there_are_no_final_reads_without_keys_or_nodes() {
        assert_final_reads_cover_all(0, 3, 0);
        assert_final_reads_cover_all(3, 0, 0);
    }
}
