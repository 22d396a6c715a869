//! Adds quiet periods to some faults, during which only the pinned clients write, and slowly.
//!
//! Constant load hides some bugs: a new leader's stale snapshot is replaced before it is sent, and
//! a lost write is overwritten before it is read. A single workload has quiet periods naturally,
//! when all its clients block on the old leader; with many workloads, some are always active.

use std::ops::Range;

use squall_nemeses::Fault;
use squall_workloads::{ErrorNote, Outcome, Requests, Turn};

use crate::plan::Injection;

/// Duration of full load at the start of a fault, so that writes are in flight and replicas lag.
const BUSY_MS: u64 = 250;

/// Time by which a quiet period outlasts its fault, while the nodes reconnect.
const AFTER_MS: u64 = 200;

/// Time before the next fault at which the full load resumes.
const BEFORE_MS: u64 = 50;

/// Longer faults get no quiet period, as it would take up too much of the fault phase.
const FAULT_MS_MAX: u64 = 2_000;

const NS_PER_MS: u64 = 1_000_000;

/// The quiet periods of a run, in chronological order, in ns since the load began.
pub(super) struct Lulls(Vec<Range<u64>>);

impl Lulls {
    /// Gives a quiet period to each short, untriggered pause and every second such partition, for
    /// the time in which no other fault is active.
    pub(super) fn of(schedule: &[Injection]) -> Lulls {
        let end_ms = |fault: &Injection| fault.at_ms.saturating_add(fault.for_ms);
        let has_lull = |fault: &Injection| match fault.fault {
            _ if fault.when.is_some() || fault.for_ms > FAULT_MS_MAX => false,
            Fault::Pause(_) => true,
            Fault::Partition(_) => !fault.id.is_multiple_of(2),
            _ => false,
        };
        let mut by_time: Vec<&Injection> = schedule.iter().collect();
        by_time.sort_by_key(|fault| fault.at_ms);
        let (mut lulls, mut busy_until_ms) = (Vec::new(), 0);
        for (place, fault) in by_time.iter().enumerate() {
            let next_ms = by_time.get(place + 1).map_or(u64::MAX, |next| next.at_ms);
            let from_ms = fault.at_ms.saturating_add(BUSY_MS).max(busy_until_ms);
            let until_ms =
                end_ms(fault).saturating_add(AFTER_MS).min(next_ms.saturating_sub(BEFORE_MS));
            if has_lull(fault) && from_ms < until_ms {
                lulls.push(from_ms.saturating_mul(NS_PER_MS)..until_ms.saturating_mul(NS_PER_MS));
            }
            busy_until_ms = busy_until_ms.max(end_ms(fault));
        }
        Lulls(lulls)
    }

    pub(super) fn contain(&self, now_ns: u64) -> bool {
        let place = self.0.partition_point(|lull| lull.end <= now_ns);
        self.0.get(place).is_some_and(|lull| lull.contains(&now_ns))
    }
}

/// Request generator that skips writes during quiet periods, and keeps reading.
pub(super) struct Lulled {
    inner: Box<dyn Requests>,
    lulls: Lulls,
    /// True if the last request was skipped; the inner generator is then told that it failed.
    has_left_out: bool,
}

impl Lulled {
    pub(super) fn new(inner: Box<dyn Requests>, lulls: Lulls) -> Lulled {
        Lulled { inner, lulls, has_left_out: false }
    }
}

impl Requests for Lulled {
    fn next(&mut self, now_ns: u64, last: Option<&Outcome>) -> Turn {
        let left_out = std::mem::take(&mut self.has_left_out).then(|| {
            Outcome::Failed(ErrorNote::new("lull", "the request was skipped during a quiet period"))
        });
        match self.inner.next(now_ns, left_out.as_ref().or(last)) {
            Turn::Ask(request) if !request.changes_nothing() && self.lulls.contain(now_ns) => {
                self.has_left_out = true;
                // Wait briefly, because a client without a rate limit would otherwise spin.
                Turn::WaitUntil(now_ns + NS_PER_MS)
            }
            turn => turn,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use squall_workloads::{Options, Seen};

    use super::*;
    use crate::plan::tests::plan_of;
    use crate::plan::{Plan, WorkloadPlan};

    fn schedule(faults: &[(u64, u64, u64, &str)]) -> Vec<Injection> {
        let of = |&(id, at_ms, for_ms, kind): &(u64, u64, u64, &str)| {
            let fault = plan_of(&[kind]).schedule.remove(0).fault;
            Injection { id, at_ms, for_ms, when: None, fault, struck: None }
        };
        faults.iter().map(of).collect()
    }

    #[test]
    fn a_short_pause_or_partition_has_a_lull_while_it_is_alone() {
        let faults = schedule(&[
            (0, 1_000, 800, "partition"),
            (1, 2_000, 800, "partition"),
            (2, 3_000, 800, "kill"),
            (4, 3_200, 1_000, "pause"),
            (5, 5_000, 800, "pause"),
            (6, 5_600, 800, "kill"),
            (7, 7_000, 3_000, "partition"),
        ]);
        let in_ms = |lull: Range<u64>| lull.start / NS_PER_MS..lull.end / NS_PER_MS;
        let found: Vec<_> = Lulls::of(&faults).0.into_iter().map(in_ms).collect();
        assert_eq!(found, [2_250..2_950, 3_800..4_400, 5_250..5_550]);
    }

    /// Returns the numbers of reads and writes that `client` requests during `within_ms`.
    fn asked(plan: &Plan, client: u32, within_ms: Range<u64>) -> (u32, u32) {
        let workload = plan.workload.open(0).expect("it is a workload");
        let mut requests = plan.requests(&workload, client);
        let (mut now_ns, mut n_reads, mut n_writes) = (within_ms.start * NS_PER_MS, 0, 0);
        let mut last = None;
        while now_ns < within_ms.end * NS_PER_MS {
            let turn = requests.next(now_ns, last.as_ref());
            last = matches!(turn, Turn::Ask(_)).then_some(Outcome::Ok(Seen::Nothing));
            match turn {
                Turn::Ask(request) if request.changes_nothing() => n_reads += 1,
                Turn::Ask(_) => n_writes += 1,
                Turn::WaitUntil(due_ns) => now_ns = due_ns,
                Turn::Done => break,
            }
        }
        (n_reads, n_writes)
    }

    #[test]
    fn in_a_lull_only_posted_clients_write_and_without_them_there_is_none() {
        let options = json!(Options { clients: 4, clients_per_key: 4, ..Options::default() });
        let plan = |second: Value| {
            let workload = json!({"mixed": [{"register": options}, second]});
            let workload: WorkloadPlan = serde_json::from_value(workload).expect("workloads");
            let schedule = schedule(&[(1, 2_000, 800, "pause")]);
            Plan { workload, schedule, ..plan_of(&["pause"]) }
        };
        let posted = plan(json!({"set": options, "posted": true}));
        assert!(matches!(asked(&posted, 0, 2_250..2_850), (1.., 0)));
        assert!(matches!(asked(&posted, 0, 2_000..2_250), (1.., 1..)));
        assert!(matches!(asked(&posted, 0, 3_000..3_200), (1.., 1..)));
        assert!(matches!(asked(&posted, 5, 2_250..2_850), (0, 1..=15)));
        assert!(matches!(asked(&posted, 5, 3_000..3_600), (0, 100..)));
        assert!(matches!(asked(&plan(json!({"set": options})), 0, 2_250..2_850), (1.., 1..)));
    }
}
