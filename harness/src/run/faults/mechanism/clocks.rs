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
    self, ClockEvidence, ClockReading, ClockReadingSource, ReadingVerdict, true_time_ns,
};
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_nemeses::{FaultMechanism, ProbeEvidence};
use tokio::time::Instant;

use super::{FaultTransition, Injector, InjectorFuture, StateUpdate};
use crate::deadline::with_deadline;
use crate::run::clocks::NodeClocks;
use crate::run::cluster::NodeCluster;
use crate::run::faults::probe::StageProbe;
use crate::run::faults::run_blocking;
use crate::sandbox::launch::squall_program;

/// Time allowed for the node's own replies to show the skew. A 1 % drift gains 5 ms in this time.
const NODE_PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for one clock query; a paused node never replies.
const QUERY_TIMEOUT: Duration = Duration::from_millis(250);
/// Time allowed for probing by proxy: several process starts on a loaded machine.
const PROXY_TIMEOUT: Duration = Duration::from_secs(2);
const READING_INTERVAL: Duration = Duration::from_millis(5);
/// Coarsest clock resolution that can show that a clock is correct again.
const RESOLUTION_MAX_NS: i64 = 1_000_000;
/// Tolerance between readings of the same clock by different processes.
const MARGIN_NS: i64 = 50_000;

/// The condition that a clock probe must establish.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClockExpectation {
    /// The clock matches its page and definitely differs from the true time.
    Skewed,
    /// The clock matches its page: it is correct, unless another fault still skews it.
    MatchesPage,
}

/// Skews the wall clocks of nodes.
pub(super) struct ClockInjector {
    cluster: Arc<NodeCluster>,
}

impl Injector for ClockInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::Clocks]
    }

    fn back_end(&self, _fault: &FaultTransition<'_>) -> String {
        "vdso".to_owned()
    }

    fn apply<'a>(&'a self, update: &'a mut StateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            for (node, skew) in &update.change.clocks {
                update.clocks.insert(node.clone(), self.node_clocks()?.set(node, skew)?);
            }
            Ok(())
        })
    }

    /// Releases the lock first, because a drift takes time to become measurable.
    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultTransition<'_>,
    ) -> InjectorFuture<'a, StageProbe> {
        Box::pin(async {
            fault.release_lock();
            let clocks = fault.resolved.state.clocks.keys();
            fault
                .update
                .evidence
                .extend(self.probe_clocks(clocks, ClockExpectation::Skewed).await?);
            Ok(fault.injection_probe())
        })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultTransition<'_>,
    ) -> InjectorFuture<'a, Option<StageProbe>> {
        Box::pin(async {
            fault.release_lock();
            let clocks = fault.resolved.state.clocks.keys();
            fault.update.evidence =
                self.probe_clocks(clocks, ClockExpectation::MatchesPage).await?;
            Ok(Some(fault.heal_probe("no clock was changed")))
        })
    }

    fn verify_all_healed<'a>(
        &'a self,
        update: &'a mut StateUpdate,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(self.probe_clocks(update.before.clocks.keys(), ClockExpectation::MatchesPage))
    }

    fn find_leftover(&self) -> InjectorFuture<'_, Option<String>> {
        Box::pin(async {
            let Some(pages) = self.cluster.clocks() else { return Ok(None) };
            let now_ns = true_time_ns();
            let off_ns = |node: &str| pages.slot(node).skewed_time_ns(now_ns) - now_ns;
            let mut nodes = self.cluster.nodes().iter().map(|member| &member.id);
            Ok(nodes.find_map(|node| {
                self.cluster
                    .is_running(node)
                    .then(|| describe_leftover(node, off_ns(node)))
                    .flatten()
            }))
        })
    }
}

impl ClockInjector {
    pub(super) fn new(cluster: &Arc<NodeCluster>) -> ClockInjector {
        ClockInjector { cluster: Arc::clone(cluster) }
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
        let reason = self.probe_via_node(&mut probe).await;
        let Some(reason) = reason else { return Ok(probe.into_evidence(None)) };
        if probe.last == Some(ReadingVerdict::Unlike) {
            return Ok(probe.into_evidence(Some(
                "the clock fault did not change the time that the node reports, because the node \
                 reads the clock without the vDSO (the kernel's fast path for clock reads), which \
                 is where Squall changes the time"
                    .into(),
            )));
        }
        probe.by = ClockReadingSource::Proxy;
        let page = self.node_clocks()?.path(node);
        let limit = AdaptiveDeadline::new(PROXY_TIMEOUT);
        while !probe.ok && !limit.is_over() {
            let page = page.clone();
            probe.take_reading(|| run_blocking(move || read_by_proxy(&page))).await?;
            probe.sleep_unless_done().await;
        }
        // A proxy is still valid for a heal, because a node that bypasses the redirect cannot be
        // skewed.
        if expectation == ClockExpectation::Skewed && self.node_clocks()?.bypasses_redirect(node) {
            probe.ok = false;
            return Ok(probe.into_evidence(Some(format!(
                "{reason}; cannot verify the clock fault with a helper process either, because the \
                 node also reads the clock in a way that the fault does not affect"
            ))));
        }
        Ok(probe.into_evidence(Some(reason)))
    }

    /// Probes the clock through the node's own replies. Returns the reason if they prove nothing.
    async fn probe_via_node(&self, probe: &mut ClockProbe<'_>) -> Option<String> {
        let member = self.cluster.nodes().iter().find(|member| member.id == probe.node)?;
        let deadline_for = |timeout| {
            AdaptiveDeadline::for_processes(timeout, self.cluster.target(&member.id).init_pid)
        };
        let limit = deadline_for(NODE_PROBE_TIMEOUT);
        while !probe.ok && !probe.is_inconclusive && !limit.is_over() {
            let query = || async {
                let limit = deadline_for(QUERY_TIMEOUT);
                let not_before_ns = true_time_ns();
                let reply = with_deadline(&limit, self.cluster.system().wall_clock(member)).await;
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
            probe.sleep_unless_done().await;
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
    last: Option<ReadingVerdict>,
    /// Whether further readings from the same source could not prove anything more.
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

    /// Takes and evaluates one reading, discarding it if another fault set the clock meanwhile.
    async fn take_reading<F: Future<Output = Result<ClockReading>>>(
        &mut self,
        read: impl FnOnce() -> F,
    ) -> Result<()> {
        let slot = self.clocks.slot(self.node);
        let reading = read().await?;
        if self.clocks.slot(self.node) == slot {
            let assessment = slot.classify_reading(&reading);
            let fits = assessment == ReadingVerdict::PerhapsRight
                && self.expectation == ClockExpectation::MatchesPage
                && reading.grain_ns <= RESOLUTION_MAX_NS;
            self.ok = assessment == ReadingVerdict::Wrong || fits;
            self.last = Some(assessment);
            self.is_inconclusive =
                assessment == ReadingVerdict::PerhapsRight && !fits && slot.is_steady();
            self.off_us = Some(reading.offset_us());
            self.n_readings += 1;
        }
        Ok(())
    }

    /// Sleeps before the next reading, unless the probe is finished.
    async fn sleep_unless_done(&self) {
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

/// Describes a node's remaining clock offset, or returns `None` if it is zero.
fn describe_leftover(node: &str, off_ns: i64) -> Option<String> {
    (off_ns != 0).then(|| format!("the clock of {node} is off by {off_ns} ns"))
}

/// Reads the wall clock in a helper process that uses `page`. The helper shares this process's
/// monotonic clock, which bounds the true time of the reading.
fn read_by_proxy(page: &Path) -> Result<ClockReading> {
    let mut command = Command::new(squall_program());
    command.arg("__clocks").env_clear().stdin(Stdio::null()).stdout(Stdio::piped());
    let (child, _) = clock::spawn(&mut command, page, Command::spawn)?;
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
pub(crate) fn format_clock_readings() -> String {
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
        assert_eq!(describe_leftover("n2", 0), None);
        assert_eq!(describe_leftover("n2", -5).as_deref(), Some("the clock of n2 is off by -5 ns"));
    }
}
