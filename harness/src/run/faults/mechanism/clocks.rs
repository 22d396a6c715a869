//! Injects wall-clock faults by writing to a node's clock page, and verifies the time that results.
//!
//! The preferred evidence is the node's own reported time, if it is precise enough. Otherwise a
//! helper process that uses the same page is read, and the evidence is marked as by proxy. A proxy
//! proves nothing about a node that was seen to bypass the clock redirect.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::time::{ClockId, clock_gettime};
use squall_nemeses::clock::{
    self, ClockEvidence, ClockReading, ClockReadingSource, ClockReadingVerdict, true_time_ns,
};
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_nemeses::{FaultMechanism, ProbeEvidence};
use tokio::time::Instant;

use super::{FaultStateUpdate, FaultToVerify, Injector, InjectorFuture};
use crate::host::sandbox::runtime_dir;
use crate::run::clocks::NodeClocks;
use crate::run::cluster::NodeCluster;
use crate::run::faults::probe::FaultVerification;
use crate::run::faults::run_blocking;
use crate::support::deadline::await_with_deadline;

/// How long to keep asking a node for its time until the injected skew shows. A clock that drifts
/// by 1 % gains 5 ms in this time.
const NODE_PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for one clock query; a paused node never replies.
const QUERY_TIMEOUT: Duration = Duration::from_millis(250);
/// Timeout for reading the clock in a child process that has the same skew as the node. It leaves
/// time to start several such processes on a loaded machine.
const CHILD_PROCESS_TIMEOUT: Duration = Duration::from_secs(2);
const READING_INTERVAL: Duration = Duration::from_millis(5);
/// A clock reading must be at least this precise to prove that a clock fault has been healed.
const RESOLUTION_MAX_NS: i64 = 1_000_000;
/// Measurement error allowed when comparing clock readings that were taken by different processes.
const MARGIN_NS: i64 = 50_000;

/// What a node's clock must show for a clock probe to succeed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClockExpectation {
    /// The clock shows the injected skew, and measurably differs from the true time.
    Skewed,
    /// The clock shows the correct time, plus the skew of any other clock fault that is still
    /// active.
    AsConfigured,
}

/// Skews the wall clocks of nodes.
pub(super) struct ClockInjector {
    cluster: Arc<NodeCluster>,
}

impl Injector for ClockInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::Clocks]
    }

    fn back_end_name(&self, _fault: &FaultToVerify<'_>) -> String {
        "vdso".to_owned()
    }

    fn apply<'a>(&'a self, update: &'a mut FaultStateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            for (node, skew) in &update.change.clocks {
                update.clocks.insert(node.clone(), self.node_clocks()?.set(node, skew)?);
            }
            Ok(())
        })
    }

    /// Verifies that the clocks of the target nodes are skewed. A drift takes time to become
    /// measurable, so other faults are not blocked during this check.
    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, FaultVerification> {
        Box::pin(async {
            fault.unlock_active_faults();
            for node in fault.resolved.state.clocks.keys() {
                let expectation = if self.cancels_earlier_skew(node, &fault.update)? {
                    ClockExpectation::AsConfigured
                } else {
                    ClockExpectation::Skewed
                };
                let evidence = self.probe_clock(node, expectation).await?;
                fault.update.evidence.push(evidence.into());
            }
            Ok(fault.conclude_injection())
        })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, Option<FaultVerification>> {
        Box::pin(async {
            fault.unlock_active_faults();
            let clocks = fault.resolved.state.clocks.keys();
            fault.update.evidence =
                self.probe_clocks(clocks, ClockExpectation::AsConfigured).await?;
            Ok(Some(fault.conclude_heal("no clock was changed")))
        })
    }

    fn verify_all_healed<'a>(
        &'a self,
        update: &'a mut FaultStateUpdate,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(self.probe_clocks(update.before.clocks.keys(), ClockExpectation::AsConfigured))
    }

    fn describe_unhealed_fault(&self) -> InjectorFuture<'_, Option<String>> {
        Box::pin(async {
            let Some(pages) = self.cluster.clocks() else { return Ok(None) };
            let now_ns = true_time_ns();
            let off_ns = |node: &str| pages.clock_params(node).skewed_time_ns(now_ns) - now_ns;
            let mut nodes = self.cluster.nodes().iter().map(|member| &member.id);
            Ok(nodes.find_map(|node| {
                self.cluster
                    .is_running(node)
                    .then(|| describe_unhealed_skew(node, off_ns(node)))
                    .flatten()
            }))
        })
    }
}

impl ClockInjector {
    pub(super) fn new(cluster: &Arc<NodeCluster>) -> ClockInjector {
        ClockInjector { cluster: Arc::clone(cluster) }
    }

    /// Returns whether `update` has made a wrong clock right, as the second of two opposite jumps does.
    fn cancels_earlier_skew(&self, node: &str, update: &FaultStateUpdate) -> Result<bool> {
        let params = self.node_clocks()?.clock_params(node);
        let now_ns = true_time_ns();
        let is_right = params.is_steady() && params.skewed_time_ns(now_ns) == now_ns;
        Ok(is_right && update.before.clocks.contains_key(node))
    }

    /// Probes each node's clock until it meets `expectation` or the time limit expires.
    async fn probe_clocks(
        &self,
        nodes: impl Iterator<Item = &String>,
        expectation: ClockExpectation,
    ) -> Result<Vec<ProbeEvidence>> {
        let mut evidence = Vec::new();
        for node in nodes {
            evidence.push(ProbeEvidence::from(self.probe_clock(node, expectation).await?));
        }
        Ok(evidence)
    }

    async fn probe_clock(
        &self,
        node: &str,
        expectation: ClockExpectation,
    ) -> Result<ClockEvidence> {
        let mut probe = ClockProbe::new(self.node_clocks()?, node, expectation);
        let reason = self.probe_by_querying_node(&mut probe).await;
        let Some(reason) = reason else { return Ok(probe.into_evidence(None)) };
        if probe.last == Some(ClockReadingVerdict::Unlike) {
            return Ok(probe.into_evidence(Some(
                "the clock fault did not change the time that the node reports, because the node \
                 reads the clock without the vDSO (the kernel's fast path for clock reads), which \
                 is where Squall changes the time"
                    .into(),
            )));
        }
        probe.by = ClockReadingSource::Proxy;
        let page = self.node_clocks()?.path(node);
        let limit = AdaptiveDeadline::new(CHILD_PROCESS_TIMEOUT);
        while !probe.ok && !limit.is_over() {
            let page = page.clone();
            probe.take_reading(|| run_blocking(move || read_clock_in_child_process(&page))).await?;
            probe.wait_before_next_reading().await;
        }
        // A proxy is still valid for a heal, because a node that bypasses the redirect cannot be
        // skewed.
        if expectation == ClockExpectation::Skewed && self.node_clocks()?.reads_host_clock(node) {
            probe.ok = false;
            return Ok(probe.into_evidence(Some(format!(
                "{reason}; cannot verify the clock fault with a helper process either, because the \
                 node also reads the clock in a way that the fault does not affect"
            ))));
        }
        Ok(probe.into_evidence(Some(reason)))
    }

    /// Checks a node's clock by repeatedly asking the node for its time. If the replies are missing
    /// or too imprecise to decide, returns the reason.
    async fn probe_by_querying_node(&self, probe: &mut ClockProbe<'_>) -> Option<String> {
        let member = self.cluster.nodes().iter().find(|member| member.id == probe.node)?;
        let deadline_for = |timeout| {
            AdaptiveDeadline::for_processes(timeout, self.cluster.target(&member.id).init_pid)
        };
        let limit = deadline_for(NODE_PROBE_TIMEOUT);
        while !probe.ok && !probe.is_inconclusive && !limit.is_over() {
            let query = || async {
                let limit = deadline_for(QUERY_TIMEOUT);
                let not_before_ns = true_time_ns();
                let reply = await_with_deadline(
                    &limit,
                    self.cluster.system().inspection().wall_clock(member),
                )
                .await;
                let Some(reply) = reply.context("the node did not respond in time")?? else {
                    bail!("the node does not report its wall-clock time")
                };
                Ok(ClockReading {
                    shown_ns: reply.shown_ns,
                    not_before_ns,
                    not_after_ns: true_time_ns(),
                    grain_ns: reply.grain_ns,
                })
            };
            if let Err(error) = probe.take_reading(query).await {
                return Some(format!("cannot query the node's clock: {error:#}"));
            }
            probe.wait_before_next_reading().await;
        }
        (!probe.ok).then(|| {
            "the node reports its time too imprecisely to show whether its clock was changed".into()
        })
    }

    fn node_clocks(&self) -> Result<&NodeClocks> {
        self.cluster.clocks().context(
            "the plan has clock faults, but the nodes were started without adjustable clocks",
        )
    }
}

/// State of a probe that reads one node's clock repeatedly.
struct ClockProbe<'a> {
    clocks: &'a NodeClocks,
    node: &'a str,
    expectation: ClockExpectation,
    by: ClockReadingSource,
    ok: bool,
    last: Option<ClockReadingVerdict>,
    /// Whether the clock readings are too imprecise to decide, so that taking more in the same way
    /// would not help.
    is_inconclusive: bool,
    off_us: Option<i64>,
    n_readings: u32,
    began: Instant,
}

impl<'a> ClockProbe<'a> {
    fn new(clocks: &'a NodeClocks, node: &'a str, expectation: ClockExpectation) -> ClockProbe<'a> {
        ClockProbe {
            clocks,
            node,
            expectation,
            by: ClockReadingSource::Node,
            ok: false,
            last: None,
            is_inconclusive: false,
            off_us: None,
            n_readings: 0,
            began: Instant::now(),
        }
    }

    /// Reads the node's clock once and compares it with the expected time. The reading is discarded
    /// if another fault changed the clock in the meantime.
    async fn take_reading<F: Future<Output = Result<ClockReading>>>(
        &mut self,
        read: impl FnOnce() -> F,
    ) -> Result<()> {
        let slot = self.clocks.clock_params(self.node);
        let reading = read().await?;
        if self.clocks.clock_params(self.node) == slot {
            let assessment = slot.classify_reading(&reading);
            let fits = assessment == ClockReadingVerdict::PerhapsRight
                && self.expectation == ClockExpectation::AsConfigured
                && reading.grain_ns <= RESOLUTION_MAX_NS;
            self.ok = assessment == ClockReadingVerdict::Wrong || fits;
            self.last = Some(assessment);
            self.is_inconclusive =
                assessment == ClockReadingVerdict::PerhapsRight && !fits && slot.is_steady();
            self.off_us = Some(reading.offset_us());
            self.n_readings += 1;
        }
        Ok(())
    }

    /// Sleeps before the next reading, unless the probe is finished.
    async fn wait_before_next_reading(&self) {
        if !self.ok && !self.is_inconclusive {
            tokio::time::sleep(READING_INTERVAL).await;
        }
    }

    fn into_evidence(self, reason: Option<String>) -> ClockEvidence {
        ClockEvidence {
            ok: self.ok,
            node: self.node.to_owned(),
            by: self.by,
            off_us: self.off_us,
            looks: self.n_readings,
            duration_us: u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX),
            reason,
        }
    }
}

/// Returns a message that says how far the clock of `node` is still off, or `None` if `offset_ns`
/// is zero.
fn describe_unhealed_skew(node: &str, offset_ns: i64) -> Option<String> {
    (offset_ns != 0).then(|| format!("the clock of {node} is off by {offset_ns} ns"))
}

/// Starts a child process with the same clock skew as a node, and returns the time that it sees.
/// `clock_page` is the file that holds the node's skew.
///
/// The child also reads the monotonic clock, which is not skewed, before and after. That gives
/// bounds on the true time of the reading.
fn read_clock_in_child_process(clock_page: &Path) -> Result<ClockReading> {
    let mut command = Command::new(runtime_dir::squall());
    command.arg("__clocks").env_clear().stdin(Stdio::null()).stdout(Stdio::piped());
    let (child, _) = clock::spawn(&mut command, clock_page, Command::spawn)?;
    let output = child
        .wait_with_output()
        .context("cannot read the output of the helper process that reads the clock")?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let readings: Vec<i64> =
        stdout.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [before_ns, shown_ns, after_ns] = readings[..] else {
        bail!("unexpected output from the helper process that reads the clock: `{}`", stdout.trim())
    };
    let true_minus_monotonic_ns = true_time_ns() - monotonic_ns();
    Ok(ClockReading {
        shown_ns,
        not_before_ns: before_ns + true_minus_monotonic_ns - MARGIN_NS,
        not_after_ns: after_ns + true_minus_monotonic_ns + MARGIN_NS,
        grain_ns: 0,
    })
}

/// Returns the output of `squall __clocks`: a wall-clock reading between two monotonic readings, in
/// nanoseconds.
pub(crate) fn read_and_format_clocks() -> String {
    let (before, wall, after) = (monotonic_ns(), true_time_ns(), monotonic_ns());
    format!("{before} {wall} {after}\n")
}

fn monotonic_ns() -> i64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec * 1_000_000_000 + now.tv_nsec
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_clock_that_is_still_off() {
        assert_eq!(describe_unhealed_skew("n2", 0), None);
        assert_eq!(
            describe_unhealed_skew("n2", -5).as_deref(),
            Some("the clock of n2 is off by -5 ns")
        );
    }
}
