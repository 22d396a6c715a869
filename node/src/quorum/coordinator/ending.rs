//! Completes coordinated operations: builds the result, writes the final trace event, and follows
//! up on puts that some home replicas have not acknowledged.

use super::{Coordinator, NS_PER_MS, Open};
use crate::bugs::Bug;
use crate::core::Now;
use crate::members::{NodeIndex, Text};
use crate::message::{Outcome, SiblingSeen};
use crate::quorum::cell::{Cell, Stored};
use crate::quorum::config::{QuorumConfig, VersionScheme};
use crate::quorum::outgoing::Outgoing;
use crate::quorum::work::{Trail, Work};
use crate::trace::TraceEvent;

/// Limits on the number and total size of lingering puts. While a home replica is unreachable every
/// put lingers; anti-entropy repairs those that exceed the limits.
const TRAILS_MAX: usize = 4096;
const TRAIL_BYTES_MAX: usize = 32 << 20;

impl Coordinator {
    pub(super) fn finish_get(
        &mut self,
        now: Now,
        number: u64,
        open: Box<Open>,
        out: &mut Outgoing<'_>,
    ) {
        let Work::Get(get) = &open.work else { return };
        let outcome = if self.config.versions == VersionScheme::Vector {
            let siblings =
                get.found().iter().map(|Stored { version, value, vector }| SiblingSeen {
                    value: value.clone(),
                    version: version.clone(),
                    vector: vector.clone(),
                });
            Outcome::Siblings { values: siblings.collect() }
        } else {
            let newest = get.found().newest();
            Outcome::Value {
                value: newest.and_then(|newest| newest.value.clone()),
                version: newest.map(|newest| newest.version.clone()),
            }
        };
        self.finish(now, number, open, outcome, out);
    }

    /// Returns the result of a timed-out operation: indeterminate for a put whose value may have
    /// been sent, otherwise a definite failure.
    pub(super) fn timed_out(&self, open: &Open) -> Outcome {
        let QuorumConfig { r, w, .. } = self.config;
        let ms = open.timeout_ms;
        match &open.work {
            Work::Put(put) if put.version().is_some() && self.config.planted.has(Bug::Q20) => {
                Outcome::failed(
                    "no-quorum",
                    format!("{} of {w} replicas acknowledged within {ms} ms", put.acks().len()),
                )
            }
            Work::Put(put) if put.version().is_some() => Outcome::unknown(
                "timeout",
                format!("{} of {w} replicas acknowledged within {ms} ms", put.acks().len()),
            ),
            Work::Put(_) => {
                let majority = self.config.majority();
                Outcome::failed(
                    "no-quorum",
                    format!(
                        "the write was not attempted: fewer than {majority} replicas reported \
                         their current version of the key within {ms} ms"
                    ),
                )
            }
            Work::Get(get) if !get.is_decided() => Outcome::failed(
                "no-quorum",
                format!("{} of {r} replicas replied within {ms} ms", get.replies().len()),
            ),
            Work::Get(_) => Outcome::failed(
                "no-quorum",
                format!("fewer than {w} replicas acknowledged the write-back within {ms} ms"),
            ),
        }
    }

    /// Completes an operation: writes the trace event, then replies to the client.
    pub(super) fn finish(
        &mut self,
        now: Now,
        number: u64,
        open: Box<Open>,
        outcome: Outcome,
        out: &mut Outgoing<'_>,
    ) {
        self.agenda.remove(&(open.wake_ns, number));
        self.parked.remove(&number);
        self.open_bytes -= open.work.byte_count();
        let name = match &outcome {
            Outcome::Failed { .. } => "failed",
            Outcome::Unknown { .. } => "unknown",
            _ => "ok",
        };
        let (f, key, version) = match &open.work {
            Work::Put(put) => {
                let f = if put.value.is_some() { "put" } else { "delete" };
                (f, put.key.clone(), put.version().cloned())
            }
            Work::Get(get) => {
                let newest = get.found().newest();
                ("get", get.key.clone(), newest.map(|newest| newest.version.clone()))
            }
        };
        let acks =
            open.work.acks().iter().map(|node| self.config.members.name(*node).clone()).collect();
        out.trace(TraceEvent::Done { op: open.name.clone(), f, key, outcome: name, version, acks });
        out.reply(open.client, outcome);
        self.follow_up(now, number, &open.work, name == "ok");
    }

    /// Handles the home replicas that have not acknowledged a completed put. After a success they
    /// get one more call timeout; otherwise they get hints immediately.
    fn follow_up(&mut self, now: Now, number: u64, work: &Work, went_well: bool) {
        let Work::Put(put) = work else { return };
        let Some((cell, missing)) =
            put.missing().filter(|(_, missing)| self.config.upkeep.hints && !missing.is_empty())
        else {
            return;
        };
        if !went_well {
            return self.leave(&put.key, cell, &missing);
        }
        let trail = Trail {
            key: put.key.clone(),
            cell: cell.clone(),
            missing,
            ends_ns: now
                .mono_ns
                .saturating_add(self.config.call_timeout_ms.saturating_mul(NS_PER_MS)),
        };
        if self.trails.len() < TRAILS_MAX
            && self.trail_bytes + trail.byte_count() <= TRAIL_BYTES_MAX
        {
            self.trail_bytes += trail.byte_count();
            self.agenda.insert((trail.ends_ns, number));
            self.trails.insert(number, trail);
        }
    }

    /// Queues hints for the `missing` replicas. This node needs no hint for itself, because its own
    /// log write is only late, not lost.
    pub(super) fn leave(&mut self, key: &Text, cell: &Cell, missing: &[NodeIndex]) {
        for home in missing.iter().filter(|home| **home != self.config.me) {
            let stored = cell.iter().map(|stored| (*home, key.clone(), stored.clone()));
            self.unacknowledged.extend(stored);
        }
    }

    /// Records a late acknowledgement of a lingering put. Returns false if there is no such put.
    pub(super) fn on_trail(&mut self, from: NodeIndex, number: u64) -> bool {
        let Some(trail) = self.trails.get_mut(&number) else { return false };
        trail.missing.retain(|home| *home != from);
        if trail.missing.is_empty() {
            self.end_trail(number);
        }
        true
    }

    pub(super) fn end_trail(&mut self, number: u64) -> Option<Trail> {
        let trail = self.trails.remove(&number)?;
        self.trail_bytes -= trail.byte_count();
        self.agenda.remove(&(trail.ends_ns, number));
        Some(trail)
    }
}
