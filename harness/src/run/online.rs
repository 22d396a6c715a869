//! The online check of a run: a thread that takes what the recorder's tap gives, and stops the run
//! at the first violation.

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

/// How much later than its stamp a line may reach the queue. Clients stamp and enqueue without a
/// pause between, so this is a thread that the scheduler held up just there; it also is how long an
/// overwritten value is remembered in full, some hundreds of values.
const SLACK: Duration = Duration::from_millis(100);

/// Longest key in a sentence, in characters.
const KEY_CHARS_MAX: usize = 40;

/// What is checked of the processes at some seats.
struct Lane {
    /// From the first to before the second.
    seats: [(u64, u64); 2],
    /// The check of its transactions; registers share one.
    transactions: Transactions,
}

/// The workloads of a plan that the check knows.
pub(super) struct Lanes {
    seats: u64,
    lanes: Vec<Lane>,
}

impl Lanes {
    /// A workload that runs alone is always tried, so that it is said if that fails. Of several, those
    /// are left to the judge that the check does not know.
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

/// The running check.
pub(super) struct OnlineCheck {
    /// Whether nothing may be recorded any more.
    over: Arc<Mutex<bool>>,
}

impl OnlineCheck {
    /// Starts the thread. It ends with the recorder.
    ///
    /// # Errors
    /// If the system gives no more threads.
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

    /// Says nothing more from now on: the end of the history is about to be recorded.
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
                        // The first one is enough: it stops the run.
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

    /// Records a finding, unless the end is recorded already; returns its stamp.
    fn say(&self, finding: Finding) -> Option<u64> {
        let over = self.over.lock().expect("no holder of this lock panics");
        (!*over).then(|| self.history.finding(finding))
    }
}
