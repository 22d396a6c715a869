//! Manages the nodes' adjustable clocks: a shared memory page and a monotonic clock offset for each
//! node. They exist only in runs with a clock fault.
//!
//! The pages are on the sandbox's temporary file system, so they disappear with the sandbox, and a
//! restarted node finds its clock unchanged.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use anyhow::{Context, Result};
use litemap::LiteMap;
use squall_nemeses::clock::{ClockBypasses, ClockChange, ClockPage, ClockParams, ClockSkew};

use crate::host::sandbox::launch::NodeClockSpec;
use crate::host::sandbox::runtime_dir;
use crate::plan::monotonic_clock_offsets_s;

/// Returns whether the kernel has time namespaces (Linux 5.6, if configured). Without them, all
/// monotonic clocks have the same offset.
fn has_time_namespaces() -> bool {
    !runtime_dir::is_in_unconfined_run() && Path::new("/proc/self/ns/time").exists()
}

/// The adjustable clocks of all nodes.
pub(crate) struct NodeClocks {
    pages: Mutex<LiteMap<String, ClockPage>>,
    monotonic_offset_s: BTreeMap<String, u64>,
    /// How often each node read the host's clock instead of its adjustable one during the
    /// self-test. Clock faults do not affect such reads.
    host_clock_reads: Mutex<LiteMap<String, ClockBypasses>>,
}

impl NodeClocks {
    /// Creates an adjustable clock for every node, initially without skew. Each node's monotonic
    /// clock gets a fixed offset derived from `seed`.
    ///
    /// # Errors
    /// If this machine does not support clock faults, or a clock's shared-memory file cannot be
    /// created.
    pub(crate) fn create(nodes: &[String], seed: u64) -> Result<NodeClocks> {
        squall_nemeses::clock::supported()?;
        let dir = &runtime_dir::path("clock");
        std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let mut pages = LiteMap::new();
        for node in nodes {
            pages.insert(node.clone(), ClockPage::create(&dir.join(node))?);
        }
        Ok(NodeClocks {
            pages: Mutex::new(pages),
            monotonic_offset_s: if has_time_namespaces() {
                monotonic_clock_offsets_s(nodes, seed)
            } else {
                nodes.iter().map(|node| (node.clone(), 0)).collect()
            },
            host_clock_reads: Mutex::default(),
        })
    }

    /// Returns the clock settings with which to launch `node`.
    pub(crate) fn launch_settings(&self, node: &str) -> NodeClockSpec {
        NodeClockSpec { page: self.path(node), monotonic_offset_s: self.monotonic_offset_s(node) }
    }

    /// Returns how many seconds the node's monotonic clock is ahead of the host's.
    pub(crate) fn monotonic_offset_s(&self, node: &str) -> u64 {
        self.monotonic_offset_s[node]
    }

    /// Returns the path of the shared-memory file that controls the node's wall clock.
    pub(crate) fn path(&self, node: &str) -> PathBuf {
        self.lock_clock_pages().get(node).expect("every node has a clock page").path().to_owned()
    }

    /// Applies `skew` to a node's clock, whether or not the node is running.
    ///
    /// # Errors
    /// If the node's clock page cannot be written.
    pub(crate) fn set(&self, node: &str, skew: &ClockSkew) -> Result<ClockChange> {
        let mut pages = self.lock_clock_pages();
        let page = pages.get_mut(node).context("a fault targets a node that does not exist")?;
        Ok(page.set(skew)?)
    }

    /// Returns the parameters that currently determine the node's wall clock.
    pub(crate) fn clock_params(&self, node: &str) -> ClockParams {
        self.lock_clock_pages().get(node).expect("every node has a clock page").params()
    }

    /// Stores how often a node read the host's clock instead of its adjustable one during the
    /// self-test.
    pub(crate) fn record_host_clock_reads(&self, node: &str, counts: ClockBypasses) {
        self.host_clock_reads
            .lock()
            .expect("no holder of this lock panics")
            .insert(node.to_owned(), counts);
    }

    /// Returns whether the node was seen to read the host's clock instead of its adjustable one, so
    /// that clock faults may miss it.
    pub(crate) fn reads_host_clock(&self, node: &str) -> bool {
        let bypasses = self.host_clock_reads.lock().expect("no holder of this lock panics");
        bypasses.get(node).is_some_and(|bypasses| !bypasses.is_empty())
    }

    fn lock_clock_pages(&self) -> MutexGuard<'_, LiteMap<String, ClockPage>> {
        self.pages.lock().expect("no holder of this lock panics")
    }
}
