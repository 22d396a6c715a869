//! Runs the test commands of a run inside the services that hold them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rand::seq::{IndexedRandom, SliceRandom};
use rand_chacha::ChaCha8Rng;
use squall_checker::history::driver_events::{DriverCommand, DriverEnding, DriverExit};
use squall_checker::history::mark::HarnessEvent;
use tokio::sync::RwLock;
use tokio::time::Instant;

use super::execution::{DriverContext, DriverProgram, DriverSlot};
use super::test_selection::TestSelection;
use crate::host::sandbox::exec::{ExecSpec, container_root};
use crate::run::cluster::NodeCluster;
use crate::run::recovery::wait_while;
use crate::stores::test_commands::{TestCommandKind, TestTemplateFile, list_test_files};
use crate::support::seed::generator;

/// How long after a command's failure the end of its node still explains it. A power failure
/// cuts off the disk before it kills the node.
const NODE_END_WINDOW: Duration = Duration::from_secs(1);

/// The exit codes of a command that cannot start in a dying node, and of one that dies with it.
const KILLED_CODES: [i32; 2] = [127, 137];

/// The test commands of a run, which all its slots share.
pub(super) struct TestRunner {
    cluster: Arc<NodeCluster>,
    dir: PathBuf,
    /// The IDs of the services in which each command may run.
    holders: BTreeMap<TestTemplateFile, Vec<String>>,
    pub(super) selection: TestSelection,
    /// A serial driver holds this lock alone.
    turn: RwLock<()>,
    state: Mutex<TestRunnerState>,
}

struct TestRunnerState {
    rng: ChaCha8Rng,
    /// The drivers and `anytime_` commands that are left of the current round. In each round, every
    /// command starts once.
    rounds: [Vec<TestTemplateFile>; 2],
    started: BTreeSet<TestTemplateFile>,
    /// The first command that did not finish by itself.
    unfinished: Option<String>,
}

/// One execution of a test command.
pub(super) struct TestExecution<'a> {
    runner: &'a TestRunner,
    /// `TEMPLATE/NAME`.
    pub(super) path: String,
    /// Whether the command has not run before.
    pub(super) is_first: bool,
    service: &'a str,
    init_pid: u32,
}

impl TestExecution<'_> {
    pub(super) fn service_name(&self) -> &str {
        self.runner.cluster.service(self.service).map_or(self.service, |it| &it.name)
    }

    pub(super) fn exec_spec(&self, sdk_dir: &Path, seed: u64) -> ExecSpec {
        let program = self.runner.dir.join(&self.path).display().to_string();
        ExecSpec {
            sdk_dir: Some(sdk_dir.to_owned()),
            env: vec![("SQUALL_SEED".into(), seed.to_string())],
            keeps_background: self.path.contains("/first_"),
            ..ExecSpec::new(self.service, vec![program])
        }
    }

    /// Returns whether the command, which has exited with `code`, died with the node that it ran in.
    pub(super) async fn has_died_with_node(&self, code: i32) -> bool {
        let (cluster, node) = (&self.runner.cluster, self.service);
        if cluster.is_auxiliary(node) {
            return false;
        }
        let is_running = || cluster.target(node).init_pid == Some(self.init_pid);
        if KILLED_CODES.contains(&code) || cluster.is_exit_expected(node) {
            wait_while(Instant::now() + NODE_END_WINDOW, is_running).await;
        }
        !is_running()
    }
}

/// Returns each file of the templates in `dir`, with the running services that hold it.
fn find_files(
    cluster: &NodeCluster,
    dir: &Path,
) -> Result<BTreeMap<TestTemplateFile, Vec<String>>> {
    let (mut holders, mut lost) = (BTreeMap::<_, Vec<String>>::new(), Vec::new());
    for member in cluster.nodes_and_services() {
        let Some(image) = cluster.system().hosting().image_root(member) else { continue };
        match cluster.target(&member.id).init_pid {
            Some(pid) => list_test_files(&container_root(pid), dir)
                .into_iter()
                .for_each(|file| holders.entry(file).or_default().push(member.id.clone())),
            None if cluster.service(&member.id).is_some_and(|it| it.table.once) => {}
            None => lost.extend(list_test_files(&image, dir).into_iter().map(|it| (it, member))),
        }
    }
    if let Some((file, member)) = lost.iter().find(|(file, _)| !holders.contains_key(file)) {
        bail!(
            "{} holds the test command `{}`, but has exited; give it a command that keeps running",
            member.id,
            file.path()
        );
    }
    // Faults would cut a command short in a node, so prefer the other services.
    for ids in holders.values_mut().filter(|ids| ids.iter().any(|id| cluster.is_auxiliary(id))) {
        ids.retain(|id| cluster.is_auxiliary(id));
    }
    Ok(holders)
}

impl TestRunner {
    /// Finds the commands in `dir`, chooses those of this run, and records them.
    ///
    /// # Errors
    /// If there is nothing to run.
    pub(super) fn new(
        (cluster, dir): (&Arc<NodeCluster>, &Path),
        context: &DriverContext,
        has_client: bool,
    ) -> Result<TestRunner> {
        let holders = find_files(cluster, dir)?;
        let matches = |file: &TestTemplateFile, start: &String| {
            file.name.starts_with(start) || file.path().starts_with(start)
        };
        let skip = &context.table.skip;
        if let Some(start) = skip.iter().find(|it| !holders.keys().any(|file| matches(file, it))) {
            bail!("`driver.skip` has `{start}`, with which no test command begins");
        }
        let (commands, others): (Vec<_>, Vec<_>) =
            holders.keys().cloned().partition(|file| file.kind().is_some());
        let mut allowed = commands.clone();
        allowed.retain(|file| !skip.iter().any(|start| matches(file, start)));
        let mut rng = generator(context.run_seed, "test commands");
        let selection =
            TestSelection::choose(&allowed, has_client, &mut rng).with_context(|| {
                let dir = dir.display();
                format!(
                    "no running service has a driver or an `anytime_` command in {dir}/TEMPLATE/"
                )
            })?;
        let [commands, ignored] =
            [commands, others].map(|files| files.iter().map(TestTemplateFile::path).collect());
        context.history.record(HarnessEvent::TestCommands { commands, ignored });
        let (rounds, started, unfinished) = Default::default();
        Ok(TestRunner {
            cluster: Arc::clone(cluster),
            dir: dir.to_owned(),
            holders,
            selection,
            turn: RwLock::default(),
            state: Mutex::new(TestRunnerState { rng, rounds, started, unfinished }),
        })
    }

    fn state(&self) -> MutexGuard<'_, TestRunnerState> {
        self.state.lock().expect("no holder of this lock panics")
    }

    /// Executes `file` in one of its services. Returns `None` if none of them is running.
    pub(super) async fn execute(
        &self,
        (slot, file): (&DriverSlot, &TestTemplateFile),
        stop: impl Future<Output = DriverEnding>,
    ) -> Result<Option<DriverExit>> {
        let with_pid = |id| Some((id, self.cluster.target(String::as_str(id)).init_pid?));
        let running: Vec<(&String, u32)> = self.holders[file].iter().filter_map(with_pid).collect();
        let Some(&(service, init_pid)) = running.choose(&mut self.state().rng) else {
            return Ok(None);
        };
        let is_first = self.state().started.insert(file.clone());
        let test = TestExecution { runner: self, path: file.path(), is_first, service, init_pid };
        let exit = slot.execute(DriverProgram::Test(test), stop).await?;
        if exit.ending != DriverEnding::Exited {
            self.state().unfinished.get_or_insert(file.path());
        }
        Ok(Some(exit))
    }

    /// Executes the next driver or `anytime_` command, whichever `slot` is for, when it is its turn.
    /// Returns `None` if there is none, or if `closed` completes before that.
    pub(super) async fn execute_next(
        &self,
        slot: &DriverSlot,
        closed: impl Future<Output = ()>,
        stop: impl Future<Output = DriverEnding>,
    ) -> Result<Option<DriverExit>> {
        let Some(file) = self.next_in_round(slot.command()) else { return Ok(None) };
        let turn = async {
            match file.kind() {
                Some(TestCommandKind::Serial) => (Some(self.turn.write().await), None),
                Some(TestCommandKind::Parallel) => (None, Some(self.turn.read().await)),
                _ => (None, None),
            }
        };
        let _turn = tokio::select! {
            biased;
            () = closed => return Ok(None),
            turn = turn => turn,
        };
        self.execute((slot, &file), stop).await
    }

    fn next_in_round(&self, command: DriverCommand) -> Option<TestTemplateFile> {
        let TestRunnerState { rng, rounds: [drivers, anytime], started, .. } = &mut *self.state();
        let (round, all) = match command {
            DriverCommand::Anytime => (anytime, &self.selection.anytime),
            _ => (drivers, &self.selection.drivers),
        };
        if round.is_empty() {
            round.clone_from(all);
            round.shuffle(rng);
        }
        round
            .pop()
            .filter(|it| it.kind() != Some(TestCommandKind::Singleton) || !started.contains(it))
    }

    /// Returns the command that ends the run, and records it if a `finally_` command must not run.
    pub(super) fn last_command(&self, context: &DriverContext) -> Option<&TestTemplateFile> {
        let last = self.selection.last.as_ref()?;
        match self
            .state()
            .unfinished
            .as_ref()
            .filter(|_| last.kind() == Some(TestCommandKind::Finally))
        {
            Some(unfinished) => {
                let reason = format!("`{unfinished}` did not finish by itself");
                context.history.record(HarnessEvent::TestSkipped { test: last.path(), reason });
                self.selection.fallback.as_ref()
            }
            None => Some(last),
        }
    }
}
