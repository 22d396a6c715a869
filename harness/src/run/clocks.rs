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

use crate::plan::monotonic_offsets_s;
use crate::sandbox::launch::NodeClockSpec;

/// Directory of the clock pages inside the sandbox.
const PAGE_DIR: &str = "/run/squall/clock";

/// Returns whether the kernel has time namespaces (Linux 5.6, if configured). Without them, all
/// monotonic clocks have the same offset.
fn has_time_namespaces() -> bool {
    Path::new("/proc/self/ns/time").exists()
}

/// The adjustable clocks of all nodes.
pub struct NodeClocks {
    pages: Mutex<LiteMap<String, ClockPage>>,
    monotonic_offset_s: BTreeMap<String, u64>,
    /// Each node's clock reads that bypassed the redirect during the self-test.
    bypasses: Mutex<LiteMap<String, ClockBypasses>>,
}

impl NodeClocks {
    /// Creates an unskewed clock for every node, with a monotonic offset derived from `seed`.
    ///
    /// # Errors
    /// If clocks cannot be redirected on this machine, or a page cannot be created.
    pub fn create(nodes: &[String], seed: u64) -> Result<NodeClocks> {
        squall_nemeses::clock::supported()?;
        let dir = Path::new(PAGE_DIR);
        std::fs::create_dir_all(dir).with_context(|| format!("cannot create {PAGE_DIR}"))?;
        let mut pages = LiteMap::new();
        for node in nodes {
            pages.insert(node.clone(), ClockPage::create(&dir.join(node))?);
        }
        Ok(NodeClocks {
            pages: Mutex::new(pages),
            monotonic_offset_s: if has_time_namespaces() {
                monotonic_offsets_s(nodes, seed)
            } else {
                nodes.iter().map(|node| (node.clone(), 0)).collect()
            },
            bypasses: Mutex::default(),
        })
    }

    /// Returns the clock settings with which to launch `node`.
    pub fn launch_settings(&self, node: &str) -> NodeClockSpec {
        NodeClockSpec { page: self.path(node), monotonic_offset_s: self.monotonic_offset_s(node) }
    }

    /// Returns how far the node's monotonic clock is ahead of the host's.
    pub fn monotonic_offset_s(&self, node: &str) -> u64 {
        self.monotonic_offset_s[node]
    }

    /// Returns the path of the node's clock page.
    pub fn path(&self, node: &str) -> PathBuf {
        self.pages().get(node).expect("every node has a page").path().to_owned()
    }

    /// Applies `skew` to a node's clock, whether or not the node is running.
    ///
    /// # Errors
    /// If the node's clock page cannot be written.
    pub fn set(&self, node: &str, skew: &ClockSkew) -> Result<ClockChange> {
        let mut pages = self.pages();
        let page = pages.get_mut(node).context("a fault targets a node that does not exist")?;
        Ok(page.set(skew)?)
    }

    /// Returns the current parameters of a node's clock from its page.
    pub fn slot(&self, node: &str) -> ClockParams {
        self.pages().get(node).expect("every node has a page").params()
    }

    /// Stores the self-test's count of a node's clock reads that bypassed the redirect.
    pub fn record_bypasses(&self, node: &str, bypass: ClockBypasses) {
        self.bypasses
            .lock()
            .expect("no holder of this lock panics")
            .insert(node.to_owned(), bypass);
    }

    /// Returns whether the node was seen to bypass the clock redirect, or to run without it.
    pub fn bypasses_redirect(&self, node: &str) -> bool {
        let bypasses = self.bypasses.lock().expect("no holder of this lock panics");
        bypasses.get(node).is_some_and(|bypasses| !bypasses.is_none())
    }

    fn pages(&self) -> MutexGuard<'_, LiteMap<String, ClockPage>> {
        self.pages.lock().expect("no holder of this lock panics")
    }
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::NodeClocks as Clocks;
