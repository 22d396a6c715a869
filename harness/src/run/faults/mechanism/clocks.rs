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
use squall_nemeses::clock::{self, By, Look, Reading, Seen, true_ns};
use squall_nemeses::patience::Patience;
use squall_nemeses::{Mechanism as Part, Proof};
use tokio::time::Instant;

use super::{Injector, Transition, Update, Work};
use crate::patience::within;
use crate::run::clocks::Clocks as Pages;
use crate::run::cluster::Cluster;
use crate::run::faults::blocking;
use crate::run::faults::probe::Probe;
use crate::sandbox::place::squall_program;

/// Time allowed for the node's own replies to show the skew. A 1 % drift gains 5 ms in this time.
const OWN_BOUND: Duration = Duration::from_millis(500);
/// Timeout for one clock query; a paused node never replies.
const ANSWER_BOUND: Duration = Duration::from_millis(250);
/// Time allowed for probing by proxy: several process starts on a loaded machine.
const PROXY_BOUND: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(5);
/// Coarsest clock resolution that can show that a clock is correct again.
const FINE_NS: i64 = 1_000_000;
/// Tolerance between readings of the same clock by different processes.
const MARGIN_NS: i64 = 50_000;

/// The condition that a clock probe must establish.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Must {
    /// The clock matches its page and definitely differs from the true time.
    Bite,
    /// The clock matches its page: it is correct, unless another fault still skews it.
    Fit,
}

/// Skews the wall clocks of nodes.
pub(super) struct Clocks {
    cluster: Arc<Cluster>,
}

impl Injector for Clocks {
    fn parts(&self) -> &'static [Part] {
        &[Part::Clocks]
    }

    fn back_end(&self, _fault: &Transition<'_>) -> String {
        "vdso".to_owned()
    }

    fn apply<'a>(&'a self, update: &'a mut Update) -> Work<'a, ()> {
        Box::pin(async move {
            for (node, skew) in &update.change.clocks {
                update.clocks.insert(node.clone(), self.pages()?.set(node, skew)?);
            }
            Ok(())
        })
    }

    /// Releases the lock first, because a drift takes time to become measurable.
    fn verify_injected<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Probe> {
        Box::pin(async {
            fault.release_world();
            let clocks = fault.resolved.state.clocks.keys();
            fault.update.proofs.extend(self.prove_clocks(clocks, Must::Bite).await?);
            Ok(fault.injected())
        })
    }

    fn verify_healed<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Option<Probe>> {
        Box::pin(async {
            fault.release_world();
            let clocks = fault.resolved.state.clocks.keys();
            fault.update.proofs = self.prove_clocks(clocks, Must::Fit).await?;
            Ok(Some(fault.healed("no clock was changed")))
        })
    }

    fn verify_all_healed<'a>(&'a self, update: &'a mut Update) -> Work<'a, Vec<Proof>> {
        Box::pin(self.prove_clocks(update.before.clocks.keys(), Must::Fit))
    }

    fn find_leftover(&self) -> Work<'_, Option<String>> {
        Box::pin(async {
            let Some(pages) = self.cluster.clocks() else { return Ok(None) };
            let now_ns = true_ns();
            let off_ns = |node: &str| pages.slot(node).shows(now_ns) - now_ns;
            let mut nodes = self.cluster.nodes().iter().map(|member| &member.id);
            Ok(nodes.find_map(|node| {
                self.cluster.is_running(node).then(|| leftover(node, off_ns(node))).flatten()
            }))
        })
    }
}

impl Clocks {
    pub(super) fn new(cluster: &Arc<Cluster>) -> Clocks {
        Clocks { cluster: Arc::clone(cluster) }
    }

    /// Probes each node's clock until it meets `expectation` or the time limit expires.
    async fn prove_clocks(
        &self,
        nodes: impl Iterator<Item = &String>,
        must: Must,
    ) -> Result<Vec<Proof>> {
        let mut proofs = Vec::new();
        for node in nodes {
            proofs.push(Proof::from(self.prove_clock(node, must).await?));
        }
        Ok(proofs)
    }

    async fn prove_clock(&self, node: &str, must: Must) -> Result<Seen> {
        let mut watch = Watch::new(self.pages()?, node, must);
        let why = self.ask_node(&mut watch).await;
        let Some(why) = why else { return Ok(watch.seen(None)) };
        if watch.last == Some(Look::Unlike) {
            return Ok(watch.seen(Some(
                "the clock fault did not change the time that the node reports, because the node \
                 reads the clock without the vDSO (the kernel's fast path for clock reads), which \
                 is where Squall changes the time"
                    .into(),
            )));
        }
        watch.by = By::Proxy;
        let page = self.pages()?.path(node);
        let limit = Patience::new(PROXY_BOUND);
        while !watch.ok && !limit.is_over() {
            let page = page.clone();
            watch.look(|| blocking(move || read_by_proxy(&page))).await?;
            watch.rest().await;
        }
        // A proxy is still valid for a heal, because a node that bypasses the redirect cannot be
        // skewed.
        if must == Must::Bite && self.pages()?.is_passed_by(node) {
            watch.ok = false;
            return Ok(watch.seen(Some(format!(
                "{why}; cannot verify the clock fault with a helper process either, because the \
                 node also reads the clock in a way that the fault does not affect"
            ))));
        }
        Ok(watch.seen(Some(why)))
    }

    /// Probes the clock through the node's own replies. Returns the reason if they prove nothing.
    async fn ask_node(&self, watch: &mut Watch<'_>) -> Option<String> {
        let member = self.cluster.nodes().iter().find(|member| member.id == watch.node)?;
        let patience = |bound| Patience::with(bound, self.cluster.target(&member.id).init_pid);
        let limit = patience(OWN_BOUND);
        while !watch.ok && !watch.is_hopeless && !limit.is_over() {
            let ask = || async {
                let limit = patience(ANSWER_BOUND);
                let not_before_ns = true_ns();
                let told = within(&limit, self.cluster.system().wall_clock(member)).await;
                let Some(told) = told.context("the node did not respond in time")?? else {
                    bail!("the node does not report its wall-clock time")
                };
                Ok(Reading {
                    shown_ns: told.shown_ns,
                    not_before_ns,
                    not_after_ns: true_ns(),
                    grain_ns: told.grain_ns,
                })
            };
            if let Err(error) = watch.look(ask).await {
                return Some(format!("cannot query the node's clock: {error:#}"));
            }
            watch.rest().await;
        }
        (!watch.ok).then(|| {
            "the node reports its time too imprecisely to show whether its clock was changed".into()
        })
    }

    fn pages(&self) -> Result<&Pages> {
        self.cluster.clocks().context(
            "the plan has clock faults, but the nodes were started without adjustable clocks",
        )
    }
}

/// State of a probe that reads one node's clock repeatedly.
struct Watch<'a> {
    clocks: &'a Pages,
    node: &'a str,
    must: Must,
    by: By,
    ok: bool,
    last: Option<Look>,
    /// Whether further readings from the same source could not prove anything more.
    is_hopeless: bool,
    off_us: Option<i64>,
    looks: u32,
    began: Instant,
}

impl<'a> Watch<'a> {
    fn new(clocks: &'a Pages, node: &'a str, must: Must) -> Watch<'a> {
        Watch {
            clocks,
            node,
            must,
            by: By::Node,
            ok: false,
            last: None,
            is_hopeless: false,
            off_us: None,
            looks: 0,
            began: Instant::now(),
        }
    }

    /// Takes and evaluates one reading, discarding it if another fault set the clock meanwhile.
    async fn look<F: Future<Output = Result<Reading>>>(
        &mut self,
        read: impl FnOnce() -> F,
    ) -> Result<()> {
        let slot = self.clocks.slot(self.node);
        let reading = read().await?;
        if self.clocks.slot(self.node) == slot {
            let look = slot.look(&reading);
            let fits =
                look == Look::PerhapsRight && self.must == Must::Fit && reading.grain_ns <= FINE_NS;
            self.ok = look == Look::Wrong || fits;
            self.last = Some(look);
            self.is_hopeless = look == Look::PerhapsRight && !fits && slot.is_steady();
            self.off_us = Some(reading.off_us());
            self.looks += 1;
        }
        Ok(())
    }

    /// Sleeps before the next reading, unless the probe is finished.
    async fn rest(&self) {
        if !self.ok && !self.is_hopeless {
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn seen(self, reason: Option<String>) -> Seen {
        Seen {
            ok: self.ok,
            node: self.node.to_owned(),
            by: self.by,
            off_us: self.off_us,
            looks: self.looks,
            duration_us: u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX),
            reason,
        }
    }
}

/// Describes a node's remaining clock offset, or returns `None` if it is zero.
fn leftover(node: &str, off_ns: i64) -> Option<String> {
    (off_ns != 0).then(|| format!("the clock of {node} is off by {off_ns} ns"))
}

/// Reads the wall clock in a helper process that uses `page`. The helper shares this process's
/// monotonic clock, which bounds the true time of the reading.
fn read_by_proxy(page: &Path) -> Result<Reading> {
    let mut command = Command::new(squall_program());
    command.arg("__clocks").env_clear().stdin(Stdio::null()).stdout(Stdio::piped());
    let (child, _) = clock::spawn(&mut command, page, Command::spawn)?;
    let output = child
        .wait_with_output()
        .context("cannot read the output of the helper process that reads the clock")?;
    let said = String::from_utf8_lossy(&output.stdout);
    let readings: Vec<i64> = said.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [before_ns, shown_ns, after_ns] = readings[..] else {
        bail!("unexpected output from the helper process that reads the clock: `{}`", said.trim())
    };
    let true_minus_monotonic_ns = true_ns() - monotonic_ns();
    Ok(Reading {
        shown_ns,
        not_before_ns: before_ns + true_minus_monotonic_ns - MARGIN_NS,
        not_after_ns: after_ns + true_minus_monotonic_ns + MARGIN_NS,
        grain_ns: 0,
    })
}

/// Returns the output of `squall __clocks`: a wall-clock reading between two monotonic readings, in
/// nanoseconds.
pub(crate) fn readings() -> String {
    let (before, shown, after) = (monotonic_ns(), true_ns(), monotonic_ns());
    format!("{before} {shown} {after}\n")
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
        assert_eq!(leftover("n2", 0), None);
        assert_eq!(leftover("n2", -5).as_deref(), Some("the clock of n2 is off by -5 ns"));
    }
}
