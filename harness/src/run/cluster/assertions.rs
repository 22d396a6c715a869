//! Gives each node, and the commands that are no drivers, a file for their assertions.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::Result;
use rand::RngExt;
use squall_checker::history::driver_events::DRIVER_SOURCE_PREFIX;

use super::NodeCluster;
use crate::host::sandbox::{runtime_dir, sdk};
use crate::run::assertions::{AssertionChannel, AssertionFileKind, AssertionLog};
use crate::support::seed::generator;

/// The source of what the library reports for `setup`, client programs and fault commands.
const OTHER_COMMANDS: &str = "another command";

pub(super) struct NodeAssertions {
    channels: HashMap<String, AssertionChannel>,
    run_seed: u64,
}

impl NodeCluster {
    /// Creates the assertion files. Call it before starting any node.
    pub(in crate::run) fn collect_assertions(
        &self,
        log: &Arc<AssertionLog>,
        run_seed: u64,
    ) -> Result<()> {
        if let Err(error) = sdk::mount_library() {
            tracing::info!(error = format!("{error:#}"), "the SDK library is not mounted");
            log.record_loss_to_stub();
        }
        let nodes = self.nodes_and_services();
        let nodes = nodes.map(|it| (sdk::sources_dir().join(&it.id), &*it.id));
        let mut channels = HashMap::new();
        for (dir, node) in nodes.chain([(runtime_dir::path("sdk"), OTHER_COMMANDS)]) {
            let workload = self.service(node).filter(|service| service.is_workload);
            let source =
                workload.map_or(node.into(), |it| format!("{DRIVER_SOURCE_PREFIX}{}", it.name));
            let channel =
                AssertionChannel::new((&dir, &source), log, AssertionFileKind::PreferFuse)?;
            channels.insert(node.to_owned(), channel);
        }
        self.assertions.get_or_init(|| NodeAssertions { channels, run_seed });
        self.begin_assertions(OTHER_COMMANDS)
    }

    /// Prepares the assertion file and the seed for a start of `node`.
    pub(super) fn begin_assertions(&self, node: &str) -> Result<()> {
        let Some(NodeAssertions { channels, run_seed }) = self.assertions.get() else {
            return Ok(());
        };
        let channel = &channels[node];
        let purpose = format!("sdk.{node}.{}", channel.n_starts());
        channel.begin(generator(*run_seed, &purpose).random())
    }

    /// Reads the last assertions of a node whose processes are gone.
    pub(super) fn end_assertions(&self, node: &str) {
        self.assertions.get().inspect(|all| _ = all.channels[node].end(true));
    }

    /// Reads the last assertions of all nodes and other commands.
    pub(super) fn end_all_assertions(&self) {
        let channels = self.assertions.get().into_iter().flat_map(|all| all.channels.values());
        channels.for_each(|channel| _ = channel.end(true));
    }
}
