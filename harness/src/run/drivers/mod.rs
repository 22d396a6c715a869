//! Runs the commands of a cluster file's `[driver]` table through the phases of a run
//! (docs/drivers.md). It works the same whether or not Squall started the cluster.

mod copies;
mod evidence;
mod execution;
mod history_copy;
mod output;
mod pipelines;
mod process;
mod responses;
mod shell_syntax;
mod test_runner;
mod test_selection;
mod workload_service;

use std::fs;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};
use squall_checker::history::driver_events::{DriverCommand, DriverEnding, DriverExit};
use squall_nemeses::deadline::AdaptiveDeadline;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use self::copies::{DriverCopies, DriverOrder};
use self::execution::{DriverContext, DriverProgram, DriverSlot};
use self::responses::NodeReaction;
use self::test_runner::TestRunner;
use self::workload_service::supervise_workload;
use super::client_pool::ClientPool;
use super::cluster::NodeCluster;
use super::lifeline::RunStopReason;
use crate::results::RunDirectory;
use crate::stores::test_commands::{TestCommandKind, TestTemplateFile};
use crate::stores::{Member, System};
use crate::support::tasks;

/// The drivers of a run. Without `[driver]`, all its methods return at once.
pub(super) struct RunDrivers<'a> {
    pool: &'a ClientPool,
    context: Option<Arc<DriverContext>>,
    /// The cluster, if Squall has started it.
    cluster: Option<Arc<NodeCluster>>,
    copies: DriverCopies,
    tasks: tokio::sync::Mutex<JoinSet<()>>,
    /// How the nodes reacted to the drivers, before Squall sent any request.
    first_reaction: OnceLock<NodeReaction>,
}

impl<'a> RunDrivers<'a> {
    /// Creates the drivers' directories, but starts nothing.
    pub(super) fn new(
        pool: &'a ClientPool,
        (system, members): (&dyn System, &[Member]),
        dir: &RunDirectory,
    ) -> Result<RunDrivers<'a>> {
        let (progress, tests, context, cluster, tasks, first_reaction) = Default::default();
        let (stop_signal, assertions) = (pool.switch.clone(), Arc::clone(&pool.assertions));
        let copies = DriverCopies { progress, tests, stop_signal, assertions };
        let mut drivers = RunDrivers { pool, context, cluster, copies, tasks, first_reaction };
        let commands = pool.plan.system.own_commands();
        let Some(table) = commands.driver() else { return Ok(drivers) };
        let context = Arc::new(DriverContext {
            table: table.clone(),
            environment: system.hosting().command_environment(members),
            files: commands.directory().to_owned(),
            dir: RunDirectory::from_path(std::path::absolute(dir.root())?),
            run_seed: pool.plan.seed,
            is_sandboxed: !pool.plan.system.is_existing_cluster(),
            assertions: Arc::clone(&pool.assertions),
            history: pool.history.clone(),
            responses: Default::default(),
            has_printed: Default::default(),
            traced_errors: Default::default(),
        });
        if !context.is_sandboxed {
            context.assertions.record_loss_to_stub();
        }
        for dir in [dir.shared(), dir.driver_logs()] {
            fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        }
        drivers.context = Some(context);
        Ok(drivers)
    }

    /// Finds the test commands in the services of `cluster`, and runs the `first_` one.
    pub(super) async fn set_up_tests(
        &mut self,
        cluster: &Arc<NodeCluster>,
    ) -> Result<(), RunStopReason> {
        self.cluster = Some(Arc::clone(cluster));
        let Some(context) = &self.context else { return Ok(()) };
        let Some(dir) = &context.table.tests else { return Ok(()) };
        let tests = TestRunner::new((cluster, dir), context, self.pool.plan.system.has_client())?;
        let first = self.copies.tests.insert(Arc::new(tests)).selection.first.clone();
        let Some(first) = first else { return Ok(()) };
        let exit = self.run_test_alone(&first).await?;
        self.pool.switch.reason().map_or(Ok(()), Err)?;
        let name = first.path();
        match exit.ending {
            _ if exit.is_success() => Ok(()),
            DriverEnding::Exited => Err(RunStopReason::Violation(format!("`{name}` failed"))),
            _ => Err(RunStopReason::HarnessError(format!("`{name}` did not finish"))),
        }
    }

    /// Runs a test command that comes before or after all others.
    async fn run_test_alone(&self, file: &TestTemplateFile) -> Result<DriverExit> {
        let (context, tests) = self.context.as_ref().zip(self.tests()).context("no tests")?;
        let command = match file.kind() {
            Some(TestCommandKind::First) => DriverCommand::First,
            Some(TestCommandKind::Eventually) => DriverCommand::Eventually,
            _ => DriverCommand::Finally,
        };
        let slot = DriverSlot::new(context, command, 1)?;
        let exit = tests.execute((&slot, file), self.time_limit(context)).await?;
        exit.with_context(|| format!("no service that holds `{}` is running", file.path()))
    }

    fn tests(&self) -> Option<&TestRunner> {
        self.copies.tests.as_deref()
    }

    /// Completes when a command that runs before or after the faults must be stopped.
    async fn time_limit(&self, context: &DriverContext) -> DriverEnding {
        let stopped = self.pool.await_unless_run_stops(std::future::pending::<()>());
        let limit = context.table.time_limit().apply(AdaptiveDeadline::for_process_tree, stopped);
        if limit.await.is_none() { DriverEnding::TimedOut } else { DriverEnding::Stopped }
    }

    /// Starts the commands that run during the faults.
    pub(super) fn start(mut self) -> Result<RunDrivers<'a>> {
        let Some(context) = &self.context else { return Ok(self) };
        self.pool.assertions.begin_workload();
        self.watch_responses(context);
        let (tasks, selection) =
            (self.tasks.get_mut(), self.copies.tests.as_ref().map(|it| &it.selection));
        let n_copies = match selection {
            Some(it) if it.has_singleton() || it.drivers.is_empty() => it.drivers.len() as u32,
            _ => context.table.n_copies(),
        };
        for copy in 1..=n_copies {
            let slot = DriverSlot::new(context, DriverCommand::Run, copy)?;
            tasks.spawn(self.copies.clone().repeat(slot, copy == 1 && selection.is_none()));
        }
        if selection.is_some_and(|it| !it.anytime.is_empty()) {
            let slot = DriverSlot::new(context, DriverCommand::Anytime, 1)?;
            tasks.spawn(self.copies.clone().repeat(slot, false));
        }
        if selection.is_some_and(|it| !it.has_singleton() && !it.drivers.is_empty()) {
            let (copies, context) = (self.copies.clone(), Arc::clone(context));
            tasks.spawn(async move {
                let mut progress = copies.progress.subscribe();
                _ = progress
                    .wait_for(|it| it.n_renewals > 0 || it.order > DriverOrder::Repeat)
                    .await;
                if copies.progress.borrow().order == DriverOrder::Repeat {
                    match DriverSlot::new(&context, DriverCommand::Run, n_copies + 1) {
                        Ok(slot) => copies.repeat(slot, true).await,
                        Err(error) => copies.stop_signal.stop(error.into()),
                    }
                }
            });
        }
        for cluster in self.cluster.iter() {
            for service in cluster.services().iter().filter(|service| service.is_workload) {
                let workload = (Arc::clone(cluster), service.clone());
                let (copies, context) = (self.copies.clone(), Arc::clone(context));
                tasks.spawn(async move {
                    let stop = copies.wait_for_order(|order| order == DriverOrder::Stop);
                    let began = Instant::now();
                    copies.record_exit(&supervise_workload(workload, &context, stop).await, began);
                });
            }
        }
        Ok(self)
    }

    fn order(&self, order: DriverOrder) {
        self.copies.progress.send_modify(|progress| progress.order = order);
    }

    /// Returns how long the drivers get to finish by themselves, after the last one has started.
    fn patience(&self) -> Option<Duration> {
        let selection = self.tests().map(|tests| &tests.selection);
        match selection.map(|it| (it.last_kind(), it.has_singleton())) {
            Some((Some(TestCommandKind::Eventually), _)) => None,
            Some((Some(_), _) | (None, true)) => self.context.as_ref().map(|it| it.table.timeout()),
            _ => {
                let longest = self.copies.progress.borrow().longest_success?;
                Some((longest * 2 + Duration::from_secs(2)).min(self.pool.recovery_bound()))
            }
        }
    }

    /// Ends all drivers. If they are known to finish by themselves, they get time for that.
    pub(super) async fn stop(&self) {
        let mut copies = self.tasks.lock().await;
        let last_reaction = self.listen_again().await;
        self.order(DriverOrder::Finish);
        if let Some(patience) = self.patience() {
            let ended = timeout(patience, async { while copies.join_next().await.is_some() {} });
            let _ = self.pool.await_unless_run_stops(ended).await;
        }
        self.order(DriverOrder::Stop);
        while copies.join_next().await.is_some() {}
        self.record_activity(last_reaction);
    }

    /// Runs the last test command, `finally`, and then `check`.
    pub(super) async fn run_final_commands(&self) -> Result<(), RunStopReason> {
        let Some(context) = &self.context else { return Ok(()) };
        if let Some(last) = self.tests().and_then(|tests| tests.last_command(context)) {
            self.pool.switch.reason().map_or(Ok(()), Err)?;
            self.run_test_alone(last).await?;
        }
        for (command, _) in context.table.commands().filter(|it| it.0 != DriverCommand::Run) {
            self.pool.switch.reason().map_or(Ok(()), Err)?;
            // Without `run`, no driver has its own history in that place.
            let usual = context.dir.shared().join("history.jsonl");
            let is_free = context.table.n_copies() == 0 && !usual.exists();
            let copy =
                if is_free { usual } else { context.dir.driver_logs().join("history.jsonl") };
            let copy = (command == DriverCommand::Check).then_some(copy);
            if let Some(to) = copy.clone() {
                self.pool.history.flush().await;
                let from = context.dir.history();
                let copied =
                    tasks::run_blocking(move || history_copy::copy_as_finished(&from, &to));
                let copied = copied.await.unwrap_or_else(|panic| Err(panic.into()));
                copied.context("cannot copy the history for `check`")?;
            }
            let variable = copy.as_ref().map(|path| ("HISTORY".into(), path.display().to_string()));
            let slot = DriverSlot::new(context, command, 0)?;
            slot.execute(DriverProgram::Field(variable), self.time_limit(context)).await?;
            copy.inspect(|path| _ = fs::remove_file(path));
        }
        Ok(())
    }

    /// Returns whether [`RunDrivers::run_final_commands`] may have something to run.
    pub(super) fn has_final_commands(&self) -> bool {
        let mut commands = self.context.iter().flat_map(|context| context.table.commands());
        self.tests().is_some() || commands.any(|(command, _)| command != DriverCommand::Run)
    }
}

impl Drop for RunDrivers<'_> {
    fn drop(&mut self) {
        if let Some(context) = self.context.as_ref().filter(|context| !context.is_sandboxed) {
            let _ = fs::remove_dir_all(context.sources_dir());
        }
    }
}
