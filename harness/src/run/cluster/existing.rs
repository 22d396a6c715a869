//! Presents a cluster that Squall did not start to the fault engine. Its nodes have no processes or
//! files here, and count as running unless a fault has killed them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use litemap::LiteMap;
use squall_nemeses::limits::{NodeCgroup, RunCgroups};

use super::{NodeCluster, NodeResources};
use crate::run::record::RecorderHandle;
use crate::stores::{Member, NodeFiles, System};

impl NodeCluster {
    pub(in crate::run) fn from_existing(
        system: Arc<dyn System>,
        members: Vec<Member>,
        history: RecorderHandle,
    ) -> Result<Arc<NodeCluster>> {
        let (mut slots, nowhere) = (LiteMap::new(), PathBuf::new);
        for member in &members {
            let slot = NodeResources {
                namespace: nowhere(),
                interface: String::new(),
                dir: nowhere(),
                run_dir: nowhere(),
                files: NodeFiles { data: nowhere(), trace: nowhere(), gate: None },
                log: nowhere(),
                tail: Arc::default(),
                group: NodeCgroup::create(&RunCgroups::default(), &member.id)?,
                state: Default::default(),
                starting: Default::default(),
            };
            slots.insert(member.id.clone(), slot);
        }
        let clock = history.clock().clone();
        let bare = NodeCluster::from_nodes(system, (members, slots), (history, clock));
        Ok(Arc::new(NodeCluster { stopped_hosts: Some(Default::default()), ..bare }))
    }

    pub(in crate::run) fn is_existing(&self) -> bool {
        self.stopped_hosts.is_some()
    }

    pub(in crate::run) fn set_stopped_hosts(&self, nodes: BTreeSet<String>) {
        self.stopped_hosts.as_ref().map(|stopped| stopped.send_replace(nodes));
    }
}
