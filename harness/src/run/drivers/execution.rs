//! Gives a command of `[driver]` its files and variables, and records its outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};
use rand::RngExt;
use squall_checker::check::describe_identity;
use squall_checker::history::driver_events::{
    DRIVER_SOURCE_PREFIX, DriverCommand, DriverEnding, DriverExit, HiddenFailure,
    TEST_SOURCE_SUFFIX,
};
use squall_checker::history::mark::HarnessEvent;
use tokio::time::Instant;

use super::output::{DriverOutput, HiddenErrors};
use super::pipelines::PipelineWatch;
use super::process::execute_driver;
use super::responses::ResponseWatch;
use super::test_runner::TestExecution;
use crate::host::runner::ProcessPolicy;
use crate::host::runner::reaper::with_reaper;
use crate::host::sandbox::{sdk, user};
use crate::results::RunDirectory;
use crate::run::assertions::{AssertionChannel, AssertionFileKind, AssertionLog};
use crate::run::record::RecorderHandle;
use crate::stores::cluster_file::DriverTable;
use crate::support::seed::generator;

/// The exit codes with which a shell says that it cannot run a program.
pub(super) const NOT_EXECUTABLE_CODES: [i32; 2] = [126, 127];

/// A message about a missing module counts as a failure to start only this soon after the start.
const LOADING_TIME_MAX: Duration = Duration::from_secs(10);

/// Maximum number of stack traces in a history.
const STACK_TRACES_MAX: usize = 20;

/// The settings and handles that all commands of one run share.
pub(super) struct DriverContext {
    pub(super) table: DriverTable,
    pub(super) environment: BTreeMap<String, String>,
    /// The cluster file's directory.
    pub(super) files: PathBuf,
    pub(super) dir: RunDirectory,
    pub(super) run_seed: u64,
    pub(super) is_sandboxed: bool,
    pub(super) assertions: Arc<AssertionLog>,
    pub(super) history: RecorderHandle,
    /// Set when the copies of `run` start, unless the cluster was already running.
    pub(super) responses: OnceLock<ResponseWatch>,
    /// Whether a copy of `run` has printed anything.
    pub(super) has_printed: AtomicBool,
    /// The stack traces and failed stages that have been recorded.
    pub(super) traced_errors: Mutex<BTreeSet<String>>,
}

/// A command, or one copy of `run`, which may be executed repeatedly.
pub(super) struct DriverSlot {
    context: Arc<DriverContext>,
    command: DriverCommand,
    copy: u32,
    source: String,
    channel: AssertionChannel,
    log: PathBuf,
}

/// The program that a slot executes.
pub(super) enum DriverProgram<'a> {
    /// The slot's field of `[driver]`, with an extra variable.
    Field(Option<(String, String)>),
    Test(TestExecution<'a>),
}

impl DriverContext {
    /// Returns the parent of the directories that hold the assertion files.
    pub(super) fn sources_dir(&self) -> PathBuf {
        match self.is_sandboxed {
            true => sdk::sources_dir(),
            false => self.dir.driver_logs().join("assertions"),
        }
    }

    /// Returns whether the store cannot have caused a failure so far.
    fn is_store_untouched(&self) -> bool {
        !self.history.has_recorded_fault()
            && !self.assertions.all_evidence().has_evaluated
            && self.responses.get().is_some_and(|responses| !responses.has_any())
    }

    /// Adds the failure among `errors` to `exit`, and records the stack traces that are new.
    pub(super) fn record_hidden_errors(&self, errors: HiddenErrors, exit: &mut DriverExit) {
        let mut known = self.traced_errors.lock().expect("no holder of this lock panics");
        for crash in errors.stack_traces {
            let error = describe_identity(&crash);
            if known.len() < STACK_TRACES_MAX && known.insert(crash.key) {
                let source = exit.source.clone();
                self.history.record(HarnessEvent::StackTrace { source, error });
            }
        }
        // A copy of `run` goes on after a failed stage, and may repeat it ten times a second.
        let is_known = match &errors.failure {
            Some(HiddenFailure::Stage { stage, .. }) => {
                !known.insert(format!("{}: {stage}", exit.command))
            }
            _ => false,
        };
        if !is_known {
            exit.hidden_failure = errors.failure;
        }
    }
}

impl DriverSlot {
    /// `copy` is 0 for the fields `finally` and `check`.
    pub(super) fn new(
        context: &Arc<DriverContext>,
        command: DriverCommand,
        copy: u32,
    ) -> Result<DriverSlot> {
        let source = match command {
            DriverCommand::Run => format!("{DRIVER_SOURCE_PREFIX}{copy}"),
            command if copy > 0 => format!("{command}{TEST_SOURCE_SUFFIX}"),
            command => command.to_string(),
        };
        let name = source.replace(' ', "-");
        let kind = match context.is_sandboxed {
            true => AssertionFileKind::PreferFuse,
            false => AssertionFileKind::Plain,
        };
        let dir = context.sources_dir().join(&name);
        Ok(DriverSlot {
            channel: AssertionChannel::new((&dir, &source), &context.assertions, kind)?,
            log: context.dir.driver_logs().join(name + ".log"),
            context: Arc::clone(context),
            command,
            copy,
            source,
        })
    }

    pub(super) fn command(&self) -> DriverCommand {
        self.command
    }

    /// Returns the process that executes `line`, which is the slot's field of `[driver]`.
    fn host_process(&self, line: &str, seed: u64, extra: Option<(String, String)>) -> Command {
        let context = &self.context;
        let mut environment = context.environment.clone();
        environment.extend(sdk::variables(self.channel.dir()).into_iter().chain(extra));
        environment.extend([
            ("SEED".into(), seed.to_string()),
            ("DRIVER".into(), self.copy.to_string()),
            ("SHARED".into(), context.dir.shared().display().to_string()),
        ]);
        with_reaper(user::shell_in(line, &environment, &context.files))
    }

    /// Executes `program` until it exits or `stop` yields a reason.
    pub(super) async fn execute(
        &self,
        program: DriverProgram<'_>,
        stop: impl Future<Output = DriverEnding>,
    ) -> Result<DriverExit> {
        let DriverSlot { context, command, source, channel, .. } = self;
        let start = channel.n_starts();
        // Any language, and a shell's arithmetic, can hold 31 bits.
        let seed =
            generator(context.run_seed, &format!("{source}.{start}")).random_range(0..1 << 31);
        channel.begin(seed)?;
        let (pipelines, line) = match program {
            DriverProgram::Field(_) => {
                PipelineWatch::instrument(context.table.line(*command).unwrap_or_default())
            }
            DriverProgram::Test(_) => Default::default(),
        };
        let output = DriverOutput::new(&self.log, context.history.clock(), pipelines)
            .with_context(|| format!("cannot write {}", self.log.display()))?;
        let (process, test) = match program {
            DriverProgram::Field(extra) => {
                output.log(&format!("squall: starting {source} with $SEED {seed}"));
                ((self.host_process(&line, seed, extra), ProcessPolicy::KillGroup), None)
            }
            DriverProgram::Test(test) => {
                output.log(&format!("squall: starting {} in {}", test.path, test.service_name()));
                let command = test.exec_spec(channel.dir(), seed).to_command();
                ((command, ProcessPolicy::AskSupervisor), Some(test))
            }
        };
        let began = Instant::now();
        let ended = execute_driver(process, &output, stop).await;
        let (mut ending, code) = ended.with_context(|| format!("cannot start {source}"))?;
        let has_failed = code != 0 && ending != DriverEnding::Stopped;
        if let Some(test) = test.as_ref().filter(|_| has_failed)
            && test.has_died_with_node(code).await
        {
            ending = DriverEnding::Stopped;
        }
        let has_evaluated = channel.end(ending != DriverEnding::Exited);
        let is_first = test.as_ref().map_or(start == 0 && !has_evaluated, |it| it.is_first);
        let is_loading = is_first && began.elapsed() < LOADING_TIME_MAX;
        let verdict = output.verdict().filter(|_| *command == DriverCommand::Check);
        let is_unloadable = NOT_EXECUTABLE_CODES.contains(&code)
            || (is_loading && verdict.is_none() && output.has_load_error(code));
        let (said, lines) = verdict.unzip();
        let is_own_exit = ending == DriverEnding::Exited;
        let is_quiet =
            ending == DriverEnding::Stopped || (is_own_exit && code == 0 && !is_unloadable);
        if *command == DriverCommand::Run && !output.tail().is_empty() {
            context.has_printed.store(true, Ordering::Relaxed);
        }
        let mut exit = DriverExit::new(*command, source.clone(), seed, ending, code);
        if is_quiet || !is_own_exit {
            context.record_hidden_errors(output.take_hidden_errors(), &mut exit);
        }
        let is_failed_run =
            *command == DriverCommand::Run && (!is_quiet || exit.has_failed_assertion());
        if is_own_exit && is_unloadable {
            exit.ending = DriverEnding::NotStarted;
        } else if is_own_exit && is_failed_run && context.is_store_untouched() {
            exit.ending = DriverEnding::FailedEarly;
        }
        exit.said = said;
        if exit.ending == DriverEnding::Exited && code != 0 && *command != DriverCommand::Check {
            exit.crash = Some(output.explain_exit(code));
        }
        (exit.service, exit.test) = test.map(|it| (it.service_name().to_owned(), it.path)).unzip();
        exit.output = match lines {
            Some(lines) => lines,
            None if is_quiet
                && *command != DriverCommand::Check
                && exit.hidden_failure.is_none() =>
            {
                Vec::new()
            }
            None => output.tail(),
        };
        context.history.record(HarnessEvent::DriverExit(exit.clone()));
        Ok(exit)
    }
}
