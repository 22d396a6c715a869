//! The online checker: a thread that checks operations as they are recorded and stops the run at
//! the first violation.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use squall_checker::escape::visible;
use squall_checker::history::mark::Finding;
use squall_checker::online::{Online, Violation};
use squall_checker::transactions::online::Online as Transactions;
use squall_checker::transactions::{Level, Violation as Broken};

use super::lifeline::{Stop, StopSwitch};
use crate::plan::{Plan, WorkloadPlan};
use crate::run::record::{RecorderHandle, Tapped, TappedLine};

/// Maximum delay between a line's timestamp and its arrival in the queue. Clients enqueue right
/// after taking the timestamp, so this only covers preemption. It is also how long overwritten
/// values are kept in full (a few hundred values).
const SLACK: Duration = Duration::from_millis(100);

/// Keys in messages are truncated to this many characters.
const KEY_CHARS_MAX: usize = 40;

/// One workload that is checked online, and the clients that run it.
struct Lane {
    /// Half-open ranges of the workload's client indices.
    seats: [(u64, u64); 2],
    /// The workload's transaction checker. All register workloads share one separate checker.
    transactions: Transactions,
}

/// The workloads of a plan that are checked online.
pub(super) struct Lanes {
    seats: u64,
    lanes: Vec<Lane>,
}

impl Lanes {
    /// Selects the workloads to check online. A sole workload is always attempted, so that the user
    /// learns if it is unsupported; in a mix, unsupported ones are left to the final check.
    pub(super) fn of(plan: &Plan, seats: u32) -> Lanes {
        let settings = plan.system.settings();
        let all = plan.seats_of_parts(seats);
        let is_alone = all.len() == 1;
        let lanes = all.into_iter().filter_map(|(workload, seats)| {
            let is_known = match workload {
                WorkloadPlan::Register(options) => options.deletes_percent == 0,
                WorkloadPlan::ListAppend(_)
                | WorkloadPlan::RwRegister(_)
                | WorkloadPlan::LongFork(_)
                | WorkloadPlan::WriteSkew(_) => true,
                _ => false,
            };
            let level = settings.promises_of(workload.name()).and_then(|it| it.parse().ok());
            let transactions = Transactions::new(level.unwrap_or(Level::READ_COMMITTED));
            ((is_known || is_alone) && settings.promises_anything_of(workload.name()))
                .then_some(Lane { seats, transactions })
        });
        Lanes { seats: seats.into(), lanes: lanes.collect() }
    }

    fn of_line(&mut self, line: &TappedLine) -> Option<&mut Lane> {
        #[derive(Deserialize)]
        struct Line {
            process: u64,
        }
        let process = match line {
            TappedLine::Invoke { process, .. } | TappedLine::Complete { process, .. } => *process,
            TappedLine::Transaction { line, .. } => {
                serde_json::from_slice::<Line>(line).ok()?.process
            }
        };
        let seat = process % self.seats;
        let has = |(first, behind): &(u64, u64)| (*first..*behind).contains(&seat);
        self.lanes.iter_mut().find(|lane| lane.seats.iter().any(has))
    }
}

/// Handle to the online checker's thread.
pub(super) struct OnlineCheck {
    /// Set once the checker must not record any more findings.
    over: Arc<Mutex<bool>>,
}

impl OnlineCheck {
    /// Starts the checker thread, which exits when the recorder closes.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub(super) fn start(
        tapped: Tapped,
        lanes: Lanes,
        history: RecorderHandle,
        switch: StopSwitch,
    ) -> std::io::Result<OnlineCheck> {
        let over = Arc::<Mutex<bool>>::default();
        let watcher = Watcher { tapped, history, switch, over: Arc::clone(&over) };
        std::thread::Builder::new()
            .name("online check".into())
            .spawn(move || watcher.run(lanes))?;
        Ok(OnlineCheck { over })
    }

    /// Suppresses further findings. Call this before recording the end of the history.
    pub(super) fn end(&self) {
        *self.over.lock().expect("no holder of this lock panics") = true;
    }
}

struct Watcher {
    tapped: Tapped,
    history: RecorderHandle,
    switch: StopSwitch,
    over: Arc<Mutex<bool>>,
}

impl Watcher {
    fn run(self, mut lanes: Lanes) {
        let mut online =
            Online::new(u64::try_from(SLACK.as_nanos()).expect("a slack is far below 500 years"));
        while let Some(line) = self.tapped.next() {
            let Some(Lane { transactions, .. }) = lanes.of_line(&line) else { continue };
            match line {
                TappedLine::Transaction { line, time_ns } => match transactions.take(&line) {
                    None => {
                        return self.give_up(
                            "it supports only transactions that consist of reads, writes and \
                             appends",
                        );
                    }
                    Some(None) => {}
                    Some(Some(violation)) => return self.report_transactions(&violation, time_ns),
                },
                TappedLine::Invoke { index, process, key, asked, time_ns } => {
                    let Ok(place) = u32::try_from(index) else {
                        return self.give_up("the history has more than 2^32 lines");
                    };
                    online.invoke(process, place, Some(key), asked, time_ns);
                }
                TappedLine::Complete { process, ended, time_ns } => {
                    if let Some(violation) = online.complete(process, ended, time_ns) {
                        // The first violation stops the run.
                        return self.report(&violation);
                    }
                }
            }
            for left in online.newly_left() {
                self.say(Finding::NotCheckedOnline {
                    key: left.key.map(|key| key.to_string()),
                    reason: left.reason,
                });
            }
        }
        if self.tapped.fell_behind() {
            self.give_up("it could not keep up with the rate of operations");
        }
    }

    fn report(&self, violation: &Violation) {
        let operations = violation.certificate.operations();
        let said_ns = self.say(Finding::Violation {
            key: violation.key.as_deref().map(str::to_owned),
            operations: operations.into_iter().map(|index| index as u64).collect(),
            completed_ns: violation.completed_ns,
            rule: None,
        });
        let Some(said_ns) = said_ns else { return };
        let key = violation.key.as_deref().unwrap_or_default();
        self.switch.stop(Stop::Violation(format!(
            "key `{}` is not linearizable (detected online, {} ms after the operation that \
             revealed the violation)",
            visible(key, KEY_CHARS_MAX),
            said_ns.saturating_sub(violation.completed_ns).div_ceil(1_000_000)
        )));
    }

    fn report_transactions(&self, violation: &Broken, time_ns: u64) {
        let said = self.say(Finding::Violation {
            key: None,
            operations: Vec::new(),
            completed_ns: time_ns,
            rule: Some("isolation".to_owned()),
        });
        if said.is_some() {
            self.switch.stop(Stop::Violation(format!(
                "{} is violated: {} (detected online)",
                violation.level.title(),
                violation.anomaly
            )));
        }
    }

    fn give_up(&self, why: &str) {
        tracing::warn!(why, "the online checker stopped");
        crate::report::stdout::note(&format!(
            "the online checker stopped: {why}; the full history will be checked at the end of \
             the run"
        ));
        self.say(Finding::NotCheckedOnline { key: None, reason: why.to_owned() });
    }

    /// Records a finding and returns its timestamp, or `None` if the history has already ended.
    fn say(&self, finding: Finding) -> Option<u64> {
        let over = self.over.lock().expect("no holder of this lock panics");
        (!*over).then(|| self.history.finding(finding))
    }
}
