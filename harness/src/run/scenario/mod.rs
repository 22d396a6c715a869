//! Takes the steps of a scenario, in place of the fault schedule (docs/scenarios.md).
//!
//! ```text
//! nodes     finds the nodes that a word such as `leader` stands for
//! clients   the clients that send the steps' requests
//! requests  requests, open requests, and waits for a result
//! faults    faults and their heals
//! dialogue  steps from standard input, and their answers
//! ```

mod clients;
pub(crate) mod dialogue;
mod faults;
mod nodes;
mod requests;

use std::collections::BTreeMap;
use std::time::Duration;

use squall_checker::history::mark::HarnessEvent;
use squall_checker::history::steps::StepRecord;
use tokio::time::{Instant, sleep};
use tracing::info;

use self::clients::StepClients;
use self::faults::ActiveStepFault;
use self::requests::OpenRequest;
use super::active_load::ActiveLoad;
use super::load_pause::LoadPace;
use super::phases::{ClusterRun, PhaseResult};
use super::recovery::{RecoveryNeeds, wait_while};
use crate::plan::scenario::step::{Awaited, Step};
use crate::plan::scenario::{LINES_MAX, StepParser, without_comment};
use crate::plan::schedule::episode::pace::StorePace;

/// Why a step has ended early.
enum StepFailure {
    /// The step cannot be done, for this reason.
    NotDone(String),
    Harness(anyhow::Error),
}

impl From<String> for StepFailure {
    fn from(reason: String) -> StepFailure {
        StepFailure::NotDone(reason)
    }
}

impl From<anyhow::Error> for StepFailure {
    fn from(error: anyhow::Error) -> StepFailure {
        StepFailure::Harness(error)
    }
}

type StepResult<T = ()> = Result<T, StepFailure>;

/// What a step has done.
#[derive(Default)]
struct StepReport {
    record: StepRecord,
    /// The open requests that the step has waited for.
    ended_requests: Vec<StepRecord>,
}

/// The leader that a step chose last, by role and group.
type LastLeaders = BTreeMap<(Option<String>, Option<String>), String>;

#[derive(Clone)]
struct StateBeforePass {
    names: BTreeMap<String, Vec<String>>,
    last_leaders: LastLeaders,
    has_workload: bool,
    /// The lines before this one are not repeated, and their faults stay.
    line: u32,
}

/// A scenario in progress.
struct ScenarioRun<'a> {
    run: &'a ClusterRun,
    load: &'a ActiveLoad<'a>,
    /// The nodes that each name stands for.
    names: BTreeMap<String, Vec<String>>,
    last_leaders: LastLeaders,
    /// How many requests in a row each node has not served.
    n_failures: BTreeMap<String, u32>,
    clients: StepClients,
    open_requests: Vec<OpenRequest>,
    faults: Vec<ActiveStepFault>,
    has_workload: bool,
    /// What each pass of `repeat` starts from, once the first has begun.
    before_pass: Option<StateBeforePass>,
    /// The number of the current pass, or 0 before `repeat`.
    pass: u32,
    /// The step that is being taken.
    report: StepReport,
}

impl ClusterRun {
    /// Takes the steps, heals their faults, and lets the load test the recovery.
    pub(super) async fn run_scenario<'a>(&'a self, load: &'a ActiveLoad<'a>) -> PhaseResult {
        let mut scenario = ScenarioRun {
            run: self,
            load,
            names: BTreeMap::new(),
            last_leaders: BTreeMap::new(),
            n_failures: BTreeMap::new(),
            clients: StepClients::default(),
            open_requests: Vec::new(),
            faults: Vec::new(),
            has_workload: false,
            before_pass: None,
            pass: 0,
            report: StepReport::default(),
        };
        if self.pool.plan.reads_steps_from_input() {
            scenario.take_steps_from_input().await?;
        } else {
            scenario.take_planned_steps().await?;
        }
        Ok(scenario.finish().await?)
    }
}

impl ScenarioRun<'_> {
    /// Stops at a step that cannot be done, because the later ones rely on it.
    async fn take_planned_steps(&mut self) -> anyhow::Result<()> {
        let steps = self.run.pool.plan.scenario_steps().map_err(anyhow::Error::msg)?;
        for it in steps {
            if self.take(it.line, &it.text, Ok(it.step)).await?.record.error.is_some() {
                break;
            }
        }
        Ok(())
    }

    async fn take_steps_from_input(&mut self) -> anyhow::Result<()> {
        let mut parser = StepParser::new(&self.run.pool.plan);
        for line in 1.. {
            let Some(text) = dialogue::next_line().await else {
                let why = "the input ended without this step".to_owned();
                return self.take(line, "end", Err(why)).await.map(drop);
            };
            let text = without_comment(&text);
            if line as usize > LINES_MAX {
                let why = format!("a scenario may have at most {LINES_MAX} lines");
                return self.take(line, text, Err(why)).await.map(drop);
            }
            if text.is_empty() {
                continue;
            }
            let step = parser.parse(text);
            let is_end = step == Ok(Step::End);
            let report = self.take(line, text, step).await?;
            if is_end {
                break;
            }
            dialogue::answer(&report);
        }
        Ok(())
    }

    /// Takes one step, or notes its mistake, and records what it has done.
    async fn take(
        &mut self,
        line: u32,
        text: &str,
        step: Result<Step, String>,
    ) -> anyhow::Result<StepReport> {
        info!(line, text, "step");
        self.report.record = StepRecord { line, step: text.to_owned(), ..StepRecord::default() };
        let done = match step {
            Ok(step) => self.execute(step).await,
            Err(mistake) => Err(StepFailure::NotDone(mistake)),
        };
        let mut report = std::mem::take(&mut self.report);
        match done {
            Ok(()) => {}
            Err(StepFailure::NotDone(why)) if self.pass > 0 => {
                report.record.error = Some(format!("{why} (in pass {})", self.pass));
            }
            Err(StepFailure::NotDone(why)) => report.record.error = Some(why),
            Err(StepFailure::Harness(error)) => return Err(error.context(format!("line {line}"))),
        }
        self.run.pool.history.record(HarnessEvent::Step(report.record.clone()));
        Ok(report)
    }

    async fn execute(&mut self, step: Step) -> StepResult {
        match step {
            Step::Request(request) => self.request(&request).await,
            Step::Begin(request, name) => self.begin(&request, name).await,
            Step::Fault(fault) => self.inject(&fault, fault.for_ms).await,
            Step::Restart(fault) => self.inject(&fault, fault.for_ms.or(Some(0))).await,
            Step::Heal(heal) => self.heal(&heal).await,
            Step::Wait(awaited, within_ms) => {
                self.wait_for(awaited, within_ms.map(Duration::from_millis)).await
            }
            Step::Sleep { ms } => {
                sleep(Duration::from_millis(ms)).await;
                Ok(())
            }
            Step::StartWorkload => {
                self.start_workload().await;
                Ok(())
            }
            Step::StopWorkload => {
                self.stop_workload().await;
                Ok(())
            }
            Step::Repeat { .. } => self.begin_pass().await,
            Step::End => Ok(()),
        }
    }

    /// Undoes the faults, the names and the switch of the workload that the previous pass has left.
    async fn begin_pass(&mut self) -> StepResult {
        self.pass += 1;
        let Some(start) = self.before_pass.clone() else {
            self.before_pass = Some(StateBeforePass {
                names: self.names.clone(),
                last_leaders: self.last_leaders.clone(),
                has_workload: self.has_workload,
                line: self.report.record.line,
            });
            return Ok(());
        };
        self.heal_faults(|fault| fault.line > start.line).await?;
        self.end_open_requests(None, self.patience()).await?;
        self.names = start.names;
        self.last_leaders = start.last_leaders;
        match (self.has_workload, start.has_workload) {
            (true, false) => self.stop_workload().await,
            (false, true) => self.start_workload().await,
            _ => {}
        }
        Ok(())
    }

    async fn wait_for(&mut self, awaited: Awaited, within: Option<Duration>) -> StepResult {
        let limit = within.unwrap_or(self.run.pool.recovery_bound());
        match awaited {
            Awaited::Nodes(selection) => self.wait_for_nodes(&selection, limit).await,
            Awaited::Request(request) => self.repeat_request(&request, limit).await,
            Awaited::OpenRequests(name) => {
                let limit = within.unwrap_or(self.patience());
                Ok(self.end_open_requests(name.as_deref(), limit).await?)
            }
            Awaited::Writes(n_wanted) => self.wait_for_writes(n_wanted, limit).await,
        }
    }

    /// Returns how long a store that is still under a fault gets to react.
    fn patience(&self) -> Duration {
        let pool = &self.run.pool;
        let restart_ms = pool.plan.system.spec().recovery_times.map_or(0, |it| it.restart_ms);
        let own_ms = restart_ms + StorePace::from_plan(&pool.plan).patience_ms;
        (Duration::from_millis(own_ms) + 2 * pool.operation_timeout()).min(pool.recovery_bound())
    }

    /// A fault may keep the store from taking writes, so the step goes on without one.
    async fn start_workload(&mut self) {
        let activity = &self.load.activity;
        let n_before = activity.n_acknowledged_writes();
        self.has_workload = true;
        activity.load_pause.set_pace(LoadPace::Full);
        let deadline = Instant::now() + self.patience();
        wait_while(deadline, || activity.n_acknowledged_writes() == n_before).await;
    }

    async fn stop_workload(&mut self) {
        self.has_workload = false;
        self.load.activity.load_pause.set_pace(LoadPace::Off);
        self.load.activity.load_pause.wait_until_idle().await;
    }

    async fn wait_for_writes(&self, n_wanted: u64, limit: Duration) -> StepResult {
        let activity = &self.load.activity;
        let n_before = activity.n_acknowledged_writes();
        let n_new = || activity.n_acknowledged_writes() - n_before;
        wait_while(Instant::now() + limit, || n_new() < n_wanted).await;
        match n_new() {
            n_new if n_new >= n_wanted => Ok(()),
            n_new => Err(format!("the store acknowledged {n_new} writes {}", within(limit)).into()),
        }
    }

    async fn finish(mut self) -> anyhow::Result<()> {
        for fault in std::mem::take(&mut self.faults) {
            fault.held.heal().await?;
        }
        self.end_open_requests(None, self.patience()).await?;
        if self.has_workload {
            return Ok(());
        }
        // Requests to a node that is starting would only hold up the others.
        let cluster = &self.run.cluster;
        let needs = RecoveryNeeds::new(&self.load.activity).ready(cluster, self.running_members());
        let _ = needs.wait_until(Instant::now() + self.run.pool.operation_timeout()).await;
        // A scenario without the workload tests no concurrency but its own.
        self.load.activity.load_pause.set_pace(LoadPace::OneAtATime);
        Ok(())
    }
}

/// Records the step during which the run has stopped, if there is one.
impl Drop for ScenarioRun<'_> {
    fn drop(&mut self) {
        let mut record = std::mem::take(&mut self.report.record);
        if !record.step.is_empty() {
            record.error = Some("the run stopped first".to_owned());
            self.run.pool.history.record(HarnessEvent::Step(record));
        }
    }
}

fn within(limit: Duration) -> String {
    format!("within {:.1} s", limit.as_secs_f64())
}
