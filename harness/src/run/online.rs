//! The online checker: a thread that checks operations as they are recorded and stops the run at
//! the first violation.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use squall_checker::check::Rule;
use squall_checker::escape::printable;
use squall_checker::history::mark::HarnessEvent;
use squall_checker::online::{OnlineRegisterChecker, OnlineViolation};
use squall_checker::transactions::online::OnlineTxnChecker;
use squall_checker::transactions::{IsolationLevel, IsolationViolation};

use super::lifeline::{RunStopReason, StopSignal};
use crate::plan::{RunPlan, RunWorkload};
use crate::run::record::{RecorderHandle, TapReceiver, TappedLine};

/// The longest time that an operation may take to reach the online checker after it was
/// timestamped. Clients enqueue it at once, so this only has to cover a preempted thread.
///
/// The checker also remembers the details of overwritten values for this long, which amounts to a
/// few hundred values.
const REORDER_SLACK: Duration = Duration::from_millis(100);

/// Keys in messages are truncated to this many characters.
const KEY_CHARS_MAX: usize = 40;

/// One workload that is checked online, and the clients that run it.
struct CheckedWorkload {
    /// Half-open ranges of client indices: the clients that run the workload, those that do its
    /// final reads, and its aimed clients.
    client_ranges: Vec<(u64, u64)>,
    /// The online checker for this workload's transactions. Register operations go to a separate
    /// checker, which all workloads share.
    transactions: OnlineTxnChecker,
}

/// The workloads of a plan that are checked online.
pub(super) struct CheckedWorkloads {
    n_clients: u64,
    workloads: Vec<CheckedWorkload>,
}

impl CheckedWorkloads {
    /// Selects the workloads to check while the run is in progress.
    ///
    /// In a mix, workloads that the online checker does not support are left to the check after the
    /// run. A plan's only workload is selected even if it is unsupported, so that the user is told.
    /// Registers are selected only if they must be linearizable.
    pub(super) fn from_plan(plan: &RunPlan, n_clients: u32) -> CheckedWorkloads {
        let has_weak_registers = plan.system.spec().register_guarantees.is_some();
        let all = plan.client_ranges_by_workload(n_clients);
        let is_alone = all.len() == 1 && plan.workload.sql_shape().is_none();
        // Aimed readers also read the keys of the other workloads, whose writes may not be checked.
        let has_deletes = all.iter().any(|(workload, _)| workload.options().deletes_percent > 0);
        let aimed = plan.aimed_client_layout(n_clients);
        let aimed = aimed.map(|layout| if has_deletes { layout.writers() } else { layout.all() });
        let mut aimed = aimed.map(|numbers| (numbers.start.into(), numbers.end.into()));
        let groups = plan.aimed_client_groups(n_clients);
        let workloads = all.into_iter().enumerate().filter_map(|(index, (workload, ranges))| {
            let own = groups.iter().filter(|it| it.workload == index);
            let own = own.map(|it| (it.clients.start.into(), it.clients.end.into()));
            let client_ranges = ranges.into_iter().chain(aimed.take()).chain(own).collect();
            let is_supported = match workload {
                RunWorkload::Register(options) => options.deletes_percent == 0,
                RunWorkload::ListAppend(_)
                | RunWorkload::RwRegister(_)
                | RunWorkload::LongFork(_)
                | RunWorkload::WriteSkew(_) => true,
                _ => false,
            };
            let promise = plan.system.settings().promise_for(workload.name());
            let level = promise.isolation_level.and_then(|it| it.parse().ok());
            let transactions =
                OnlineTxnChecker::new(level.unwrap_or(IsolationLevel::READ_COMMITTED));
            let is_weak = matches!(workload, RunWorkload::Register(_)) && has_weak_registers;
            ((is_supported || is_alone) && !is_weak && promise.is_claimed)
                .then_some(CheckedWorkload { client_ranges, transactions })
        });
        CheckedWorkloads { n_clients: n_clients.into(), workloads: workloads.collect() }
    }

    fn find_for_line(&mut self, line: &TappedLine) -> Option<&mut CheckedWorkload> {
        #[derive(Deserialize)]
        struct ProcessIdField {
            process: u64,
        }
        let process = match line {
            TappedLine::Invoke { process, .. } | TappedLine::Complete { process, .. } => *process,
            TappedLine::Transaction { line, .. } => {
                serde_json::from_slice::<ProcessIdField>(line).ok()?.process
            }
        };
        let client_index = process % self.n_clients;
        let has = |(first, end): &(u64, u64)| (*first..*end).contains(&client_index);
        self.workloads.iter_mut().find(|workload| workload.client_ranges.iter().any(has))
    }
}

/// Handle to the online checker's thread.
pub(super) struct OnlineCheck {
    /// Set once the checker must not record any more findings.
    is_finished: Arc<Mutex<bool>>,
}

impl OnlineCheck {
    /// Starts the checker thread, which exits when the recorder closes.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub(super) fn start(
        tapped: TapReceiver,
        workloads: CheckedWorkloads,
        history: RecorderHandle,
        stop_signal: StopSignal,
    ) -> std::io::Result<OnlineCheck> {
        let is_finished = Arc::<Mutex<bool>>::default();
        let worker = OnlineCheckWorker {
            tapped,
            history,
            stop_signal,
            is_finished: Arc::clone(&is_finished),
        };
        std::thread::Builder::new()
            .name("online check".into())
            .spawn(move || worker.run(workloads))?;
        Ok(OnlineCheck { is_finished })
    }

    /// Suppresses further findings. Call this before recording the end of the history.
    pub(super) fn finish(&self) {
        *self.is_finished.lock().expect("no holder of this lock panics") = true;
    }
}

struct OnlineCheckWorker {
    tapped: TapReceiver,
    history: RecorderHandle,
    stop_signal: StopSignal,
    is_finished: Arc<Mutex<bool>>,
}

impl OnlineCheckWorker {
    fn run(self, mut workloads: CheckedWorkloads) {
        let mut online = OnlineRegisterChecker::new(
            u64::try_from(REORDER_SLACK.as_nanos()).expect("the slack in nanoseconds fits in u64"),
        );
        while let Some(line) = self.tapped.next() {
            let Some(CheckedWorkload { transactions, .. }) = workloads.find_for_line(&line) else {
                continue;
            };
            match line {
                TappedLine::Transaction { line, time_ns } => match transactions.push_line(&line) {
                    None => {
                        return self.give_up(
                            "it supports only transactions that consist of reads, writes and \
                             appends",
                        );
                    }
                    Some(None) => {}
                    Some(Some(violation)) => {
                        return self.report_isolation_violation(&violation, time_ns);
                    }
                },
                TappedLine::Invoke { index, process, key, asked, time_ns } => {
                    let Ok(line_index) = u32::try_from(index) else {
                        return self.give_up("the history has more than 2^32 lines");
                    };
                    online.invoke(process, line_index, Some(key), asked, time_ns);
                }
                TappedLine::Complete { process, ended, time_ns } => {
                    if let Some(violation) = online.complete(process, ended, time_ns) {
                        // The first violation stops the run.
                        return self.report_register_violation(&violation);
                    }
                }
            }
            for left in online.take_abandoned_keys() {
                self.record(HarnessEvent::NotCheckedOnline {
                    key: left.key.map(|key| key.to_string()),
                    reason: left.reason,
                });
            }
        }
        if self.tapped.fell_behind() {
            self.give_up("it could not keep up with the rate of operations");
        }
    }

    fn report_register_violation(&self, violation: &OnlineViolation) {
        let operations = violation.certificate.operations();
        let reported_ns = self.record(HarnessEvent::Violation {
            key: violation.key.as_deref().map(str::to_owned),
            operations: operations.into_iter().map(|index| index as u64).collect(),
            completed_ns: violation.completed_ns,
            rule: None,
        });
        let Some(reported_ns) = reported_ns else { return };
        let key = violation.key.as_deref().unwrap_or_default();
        let doubt = if self.history.has_guessed_outcomes() {
            ", unless a guess about a response is wrong"
        } else {
            ""
        };
        self.stop_signal.stop(RunStopReason::Violation(format!(
            "key `{}` is not linearizable{doubt} (detected online, {} ms after the operation that \
             revealed the violation)",
            printable(key, KEY_CHARS_MAX),
            reported_ns.saturating_sub(violation.completed_ns).div_ceil(1_000_000)
        )));
    }

    fn report_isolation_violation(&self, violation: &IsolationViolation, time_ns: u64) {
        let reported_ns = self.record(HarnessEvent::Violation {
            key: None,
            operations: Vec::new(),
            completed_ns: time_ns,
            rule: Some(Rule::Isolation),
        });
        if reported_ns.is_some() {
            self.stop_signal.stop(RunStopReason::Violation(format!(
                "{} is violated: {} (detected online)",
                violation.level.title(),
                violation.anomaly
            )));
        }
    }

    fn give_up(&self, why: &str) {
        tracing::warn!(why, "the online checker stopped");
        crate::support::console::stdout::print_note(&format!(
            "the online checker stopped: {why}; the full history will be checked at the end of \
             the run"
        ));
        self.record(HarnessEvent::NotCheckedOnline { key: None, reason: why.to_owned() });
    }

    /// Records a finding and returns its timestamp, or `None` if the history has already ended.
    fn record(&self, finding: HarnessEvent) -> Option<u64> {
        let is_finished = self.is_finished.lock().expect("no holder of this lock panics");
        (!*is_finished).then(|| self.history.record(finding))
    }
}
