//! Implements `squall run`, which executes a run in a sandbox and then checks it, or executes
//! several runs in sequence.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use squall_checker::history::mark::EndReason;
use squall_checker::verdict::Verdict;
use squall_nemeses::FaultMechanism;

use super::self_test::warn_if_self_test_not_passed;
use super::series::RunSeries;
use super::tally::VerdictTally;
use super::unsupported_faults::FaultRequestSource;
use crate::cli::no_sandbox;
use crate::cli::{check, exact, hold, live, network};
use crate::host::sandbox::enter::{self, SandboxArgs, SandboxHandle};
use crate::host::sandbox::groups::{CgroupManagerProcess, HostResources};
use crate::host::sandbox::node_files::NodeFilesGuard;
use crate::host::sandbox::{availability, disks};
use crate::jobs::checking::history_file::HistoryArgs;
use crate::jobs::drive::{
    ChildOutput, ChildRunSpec, JobDriver, JobKind, JobStop, JobTerms, RunRequest, RunTime,
};
use crate::jobs::pack::{HostMachineInfo, MACHINE_FORMAT_FIELD, OpenedFilesWatch};
use crate::plan::options::checking::CheckerArgs;
use crate::plan::options::plan::{PlanArgs, Planner, UsualScope, print_plan_warnings};
use crate::plan::options::run_options::RunOptions;
use crate::plan::upgrade::versions::{RollingUpgrade, UPGRADE_FORMAT};
use crate::plan::{RunPlan, fault_info};
use crate::report::hints::ReportingSubcommand;
use crate::results::ownership;
use crate::results::results_error_to_anyhow;
use crate::results::versioned_json;
use crate::results::{CheckInput, RunDirectory};
use crate::run::record::seal;
use crate::run::scenario::dialogue;
use crate::stores::program::{ListeningProcess, PROGRAM_FORMAT, SERVING_FORMAT, TestedProgram};
use crate::support::codec;
use crate::support::command_line::TypedArguments;
use crate::support::console::formatting::inflect;
use crate::support::console::json_output::JsonArgs;
use crate::support::console::stdout;
use crate::support::exit::{self, UsageError, usage};
use crate::support::files;
use crate::support::seed::seed_for_run;

/// Arguments of `squall run`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct RunArgs {
    #[command(flatten)]
    options: RunOptions,

    /// Directory in which to store the results
    #[arg(long, visible_alias = "to", value_name = "DIR", default_value = "results")]
    out: PathBuf,

    /// Test an already running cluster, which a URL or the `nodes` field of the cluster file names
    #[arg(long, conflicts_with_all = ["stop_on_violation", "program", "exact"])]
    live: bool,

    #[command(flatten)]
    allow: super::live::AllowArgs,

    /// With `--live` and a built-in client: keep the run's tables or keys even without a violation
    #[arg(long, requires = "live")]
    keep_data: bool,

    /// With `--live`, `--plan` and a built-in client: name the plan's servers, so that they get the
    /// password in this URL or in an environment variable such as `PGPASSWORD`
    #[arg(long, value_name = "URL", requires_all = ["live", "plan"])]
    server: Option<String>,

    /// Remove the run's tables or keys even after a violation
    #[arg(long, hide = true)]
    remove_data: bool,

    /// Exit when the parent process exits
    #[arg(long, hide = true)]
    supervised: bool,

    /// File that gets the name of the run directory
    #[arg(long, hide = true, value_name = "FILE")]
    name_file: Option<PathBuf>,

    /// The original value of `--faults`, for a repeated run that is given its plan as a file
    #[arg(long, value_name = "KINDS", hide = true, requires = "plan")]
    asked: Option<String>,

    /// Fail if the server lacks an entry of `operations`
    #[arg(long, hide = true)]
    require_operations: bool,

    /// Only record the run; the calling process checks the history and identifies the program
    #[arg(long, hide = true)]
    only_record: bool,

    /// Run the client self-test of a cluster file instead of testing the store
    #[arg(long, hide = true)]
    examine: bool,

    /// The arguments that the user gave to the parent process, as JSON
    #[arg(long, value_name = "JSON", hide = true)]
    typed: Option<String>,

    #[command(flatten)]
    json: JsonArgs,

    #[command(flatten)]
    sandbox: no_sandbox::NoSandboxArgs,
}

impl RunArgs {
    /// Merges the options with those of `[usual]` that apply to this kind of run.
    pub(in crate::cli) fn planner(&self) -> Result<Planner> {
        let scope = match (self.examine, self.supervised) {
            (true, _) => UsualScope::WithoutModeOrUpgrade,
            (_, true) => UsualScope::WithoutMode,
            _ => UsualScope::All,
        };
        let mut planner = Planner::new(&self.options, scope)?;
        // Otherwise, the parent process has decided.
        if !self.supervised && !self.only_record {
            planner.move_saved_plan_to_this_checkout()?;
        }
        if self.live {
            let RunOptions { program, mode, .. } = &mut planner.options;
            (program.program, mode.stop_on_violation, mode.hold) = Default::default();
        }
        Ok(planner)
    }

    /// Decides whether `plan` may skip an entry of `operations` that the server lacks, or a fault
    /// of `--overlap`.
    fn choose_required_operations(&self, planner: &Planner, plan: &mut RunPlan) {
        if self.require_operations {
            planner.request_overlapping_kinds(plan);
        }
        let is_stored = self.options.plan.is_some();
        let is_decided_by_parent = is_stored && (self.supervised || self.only_record);
        if self.require_operations || !is_decided_by_parent {
            let is_named =
                planner.workload.is_some() || planner.cas.is_some() || planner.deletes.is_some();
            plan.set_operations_required(self.require_operations || is_stored || is_named);
        }
    }

    /// Returns the directory in which run directories are created.
    pub(in crate::cli) fn results_dir(&self) -> &Path {
        &self.out
    }

    /// Returns the arguments that the user typed, for hints to repeat. Call it once the results
    /// directory exists, or its path is not recognised as one.
    fn typed_arguments(&self) -> TypedArguments {
        match self.typed.as_deref().and_then(|json| codec::from_json(json).ok()) {
            Some(typed) => typed,
            // The results directory belongs to a campaign.
            None if self.supervised => {
                TypedArguments::from_process::<RunArgs>().without(&["--out"])
            }
            None => TypedArguments::from_process::<RunArgs>().without(&["--json"]),
        }
    }

    /// Prints the default faults that the plan left out. Does so only with `--verbose`, and only if
    /// the user did not choose the faults.
    fn print_omitted_default_faults(&self, planner: &Planner, plan: &RunPlan) {
        if planner.options.mode.verbose
            && self.options.plan.is_none()
            && planner.has_default_faults()
        {
            let options = self.typed_arguments().accepted_by::<PlanArgs>();
            planner.print_omitted_fault_kinds(plan, &options);
        }
    }

    /// Returns the user's choice of faults: either the value of `--faults` or the path of a plan
    /// file.
    fn fault_selection<'a>(&'a self, planner: &'a Planner) -> FaultRequestSource<'a> {
        match (&self.options.plan, &self.asked) {
            (Some(_), Some(faults)) => FaultRequestSource::Flag(faults),
            (Some(path), None) => FaultRequestSource::Plan(path),
            (None, _) => FaultRequestSource::Flag(planner.faults_spec()),
        }
    }
}

/// Prints the notes on a plan, and the faults that the user requested but it leaves out.
fn print_plan_notes(planner: &Planner, plan: &RunPlan) {
    planner.print_notes(plan);
    if planner.options.plan.is_none() && !planner.has_default_faults() {
        planner.print_omitted_faults_with_reasons(plan);
    }
}

/// Executes and checks one or more runs, and returns the exit code.
pub(in crate::cli) fn run_test(args: &RunArgs) -> Result<u8> {
    if args.options.reads_steps_from_input() {
        JsonArgs::apply_as_lines()?;
    } else {
        args.json.apply()?;
    }
    if args.supervised {
        enter::die_with_parent()?;
    }
    if let Some(file) = &args.name_file {
        crate::results::write_name_of_run_to(file);
    }
    let planner = &args.planner()?;
    let options = &planner.options;
    stdout::set_verbose(options.mode.verbose);
    let mut first = planner.plan(planner.first_seed()?)?;
    args.choose_required_operations(planner, &mut first);
    first.adopt_rules_of_job();
    live::validate_live_flag(&first, args.live)?;
    no_sandbox::check_options(planner, &first)?;
    // The servers of a plan file may be someone else's choice.
    if options.plan.is_none() || options.test.system.is_some() {
        live::allow_environment_credentials(&first);
    }
    live::confirm_servers(&first, args.server.as_deref())?;
    first.system.read_secrets()?;
    let program = options.program.program_for_run(&first.system)?;
    if options.plan.is_none() {
        options.upgrade.fit_to_versions(&mut first, program.as_ref())?;
    }
    if !options.mode.exact {
        no_sandbox::check_plan(&first, program.is_some())?;
    }
    ownership::ensure_runs_can_be_saved(&args.out)?;
    if let Some(n_runs @ 2..) = options.mode.runs {
        print_plan_notes(planner, &first);
        let code = run_repeatedly(args, planner, &first, n_runs)?;
        args.print_omitted_default_faults(planner, &first);
        return Ok(code);
    }
    if args.live {
        stdout::print_note(&format!("seed {}", first.seed));
        planner.print_notes(&first);
        print_plan_warnings(&first);
        if first.reads_steps_from_input() {
            dialogue::read_input(dialogue::submit)?;
        }
        let keeps_data = (args.keep_data || args.remove_data).then_some(args.keep_data);
        return live::run_live(first, (&args.out, keeps_data), &args.allow, &|dir| {
            dir.save_typed_arguments(&args.typed_arguments());
            check_run_and_print_verdict(dir)
        });
    }
    if options.mode.exact {
        print_plan_notes(planner, &first);
        let faults = options.plan.is_none().then_some(planner.faults_spec());
        if planner.given.test.rate.is_none() {
            exact::lower_default_rate(&mut first);
        }
        return exact::record_and_check(exact::RecordRequest {
            plan: first,
            program,
            faults,
            out: &args.out,
        });
    }
    validate_cluster_size(&first)?;
    let unsupported = network::select_network(&mut first)?;
    let system = first.open_system_with_program(program.as_ref()).map_err(as_usage_error)?;
    // Print the seed first, so that whatever happens next can be reproduced.
    stdout::print_note(&format!("seed {}", first.seed));
    print_plan_notes(planner, &first);
    print_plan_warnings(&first);
    drop(system);
    let dir = execute_run(&first, program, args, planner, unsupported)?;
    if args.only_record {
        return Ok(exit::VALID);
    }
    dir.save_typed_arguments(&args.typed_arguments());
    // Print these notes before the verdict, since the output must end with the link to the report.
    args.print_omitted_default_faults(planner, &first);
    warn_if_self_test_not_passed(&args.out, &first, &dir);
    check_run_and_print_verdict(dir)
}

/// Converts a failure to start the system into a usage error, since the user can fix it.
fn as_usage_error(error: anyhow::Error) -> anyhow::Error {
    if error.is::<UsageError>() { error } else { usage(format!("{error:#}"), "") }
}

pub(in crate::cli) fn check_run_and_print_verdict(dir: RunDirectory) -> Result<u8> {
    let display_path = dir.display_path();
    check::check_and_print_verdict(
        &CheckInput::Folder(dir),
        &display_path,
        &HistoryArgs::default(),
        &CheckerArgs::default(),
        &check::CheckOutputArgs::default(),
        ReportingSubcommand::Run,
    )
}

/// Starts a cluster, tests that its client programs work, and returns the run directory with the
/// results. If the test does not finish, prints why and breaks with the exit code.
pub(in crate::cli) fn run_client_self_test(
    args: &RunArgs,
    planner: &Planner,
    plan: &RunPlan,
) -> Result<ControlFlow<u8, RunDirectory>> {
    if plan.system.spec().is_existing_cluster {
        return Err(usage(
            "the client self-test needs a cluster that Squall starts, but this one is already running",
            "write a cluster file that starts the same store (with a `run` command), and pass it \
             to `squall doctor`",
        ));
    }
    no_sandbox::check_plan(plan, true)?;
    let mut plan = plan.clone();
    let unsupported = network::select_network(&mut plan)?;
    let program = planner.options.program.program_for_run(&plan.system)?;
    plan.open_system_with_program(program.as_ref()).map_err(as_usage_error)?;
    let dir = execute_run(&plan, program, args, planner, unsupported)?;
    if dir.client_self_test_file().is_file() {
        return Ok(ControlFlow::Continue(dir));
    }
    let code = check_run_and_print_verdict(dir)?;
    Ok(ControlFlow::Break(if code == exit::INTERRUPTED { code } else { exit::HARNESS_ERROR }))
}

/// Maximum number of nodes per CPU. Traffic grows quadratically with the cluster size, and beyond
/// this limit nodes miss each other's heartbeats.
const NODES_PER_CPU: usize = 12;

/// Returns a usage error if the cluster has too many nodes for this machine's CPUs.
pub(in crate::cli) fn validate_cluster_size(plan: &RunPlan) -> Result<()> {
    let nodes = plan.system.nodes() + plan.spares;
    let n_cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let limit = NODES_PER_CPU * n_cpus;
    if nodes as usize <= limit {
        return Ok(());
    }
    let cpus = inflect(n_cpus as u64, "CPU");
    Err(usage(
        format!("{nodes} nodes are too many for {n_cpus} {cpus}"),
        format!("use at most {limit} nodes, or a machine with more CPUs"),
    ))
}

/// Executes one run in a sandbox and records its history, without checking it.
fn execute_run(
    plan: &RunPlan,
    program: Option<TestedProgram>,
    args: &RunArgs,
    planner: &Planner,
    unsupported_faults: BTreeMap<String, String>,
) -> Result<RunDirectory> {
    let dir = RunDirectory::create(&args.out, plan.system.name(), plan.seed)
        .map_err(results_error_to_anyhow)?;
    let root = std::fs::canonicalize(dir.root())
        .with_context(|| format!("cannot find {}", dir.root().display()))?;
    if root.to_str().is_none() {
        return Err(usage(
            format!("the path `{}` is not UTF-8", root.display()),
            "choose another directory with `--out DIR`",
        ));
    }
    files::replace(&dir.plan(), plan.to_json())
        .with_context(|| format!("cannot write {}", dir.plan().display()))?;
    // The process inside the sandbox starts the program named in this file.
    program.as_ref().map_or(Ok(()), |program| save_program(&dir, program))?;
    versioned_json::write(&dir.machine_info(), MACHINE_FORMAT_FIELD, &HostMachineInfo::current())
        .with_context(|| format!("cannot write {}", dir.machine_info().display()))?;
    if let Some(upgrade) =
        planner.options.upgrade.resolve_upgrade(&plan.system, program.as_ref())?
    {
        versioned_json::write(&dir.upgrade_info_file(), UPGRADE_FORMAT, &upgrade)
            .with_context(|| format!("cannot write {}", dir.upgrade_info_file().display()))?;
    }
    let mut kinds = plan.fault_kinds();
    kinds.retain(|kind| !unsupported_faults.contains_key(*kind));
    let keeper = CgroupManagerProcess::start(&kinds, &dir.name())?;
    let mut provided =
        keeper.as_ref().map(|keeper| keeper.host_resources().clone()).unwrap_or_default();
    provided.no_disks = plan.needs_disks().then(disks::unavailable_reason).flatten();
    let no_disks = unsupported_disk_faults(plan, provided.no_disks.as_deref());
    provided.left_out.extend(no_disks.into_iter().chain(unsupported_faults));
    if plan.has_clock_faults()
        && !availability::is_unconfined()
        && let Some(why) = crate::host::doctor::why_clock_faults_fail()
    {
        provided.left_out.insert("clock".into(), why);
    }
    let mut adapted = plan.clone();
    adapted.kill_where_power_is_unsupported(&provided.left_out);
    let source = args.fault_selection(planner);
    let mut refusal = source.refusal(&adapted, &provided.left_out);
    for kind in planner.overlapping_kinds() {
        if let Some(why) = provided.left_out.get(kind)
            && (!args.supervised || args.require_operations)
        {
            refusal = Some(usage(format!("--overlap {kind}: {why}"), ""));
        }
    }
    if let Some(refusal) = refusal {
        // Nothing was recorded, so the directory is of no use.
        dir.discard();
        return Err(refusal);
    }
    // The summary lists what a default run could not test.
    let is_default = planner.is_default_run_of_built_in_store() || plan.scenario.is_some();
    if stdout::is_verbose() || !is_default {
        print_unsupported_faults(&provided.left_out);
    }
    let orders = SandboxArgs {
        // Without a terminal, nobody can inspect the frozen nodes.
        hold_ms: planner
            .options
            .mode
            .hold_ms()
            .map(|ms| if std::io::stderr().is_terminal() { ms } else { 0 }),
        provided: (provided != HostResources::default()).then(|| codec::to_json(&provided)),
        examine: args.examine,
    };
    let secrets = plan.system.read_secrets()?;
    let node_files = NodeFilesGuard::new(root.join("nodes"), plan.system.has_image())?;
    let programs = Vec::from_iter(program.iter().map(|it| it.path.clone()));
    // A recording notices by itself which files its run opens.
    let opened_files = if args.only_record {
        None
    } else {
        OpenedFilesWatch::start(&plan.system, &dir, &programs)
    };
    let guardian = if availability::is_unconfined() {
        SandboxHandle::launch_unconfined(&root, &orders, hold::print_node_processes)?
    } else {
        SandboxHandle::launch(&root, &orders, hold::print_node_shell_commands)?
    };
    if plan.reads_steps_from_input() {
        dialogue::read_input(guardian.step_sender()?)?;
    }
    let doctor = (!args.only_record).then(spawn_host_diagnostics).flatten();
    let default_program =
        (program.is_none() && !args.only_record).then(|| identify_program_in_background(plan));
    let sandbox_exit = guardian.wait()?;
    drop(opened_files);
    dir.free_preallocated_space();
    if let Err(error) = node_files.release() {
        stdout::print_note(&format!("{error:#}"));
    }
    dir.hide_secrets(secrets);
    if let Some(Err(error)) = keeper.map(CgroupManagerProcess::end) {
        stdout::print_note(&format!("{error:#}"));
    }
    if let Some(doctor) = doctor {
        save_host_diagnostics(doctor, &dir);
    }
    let default_program =
        default_program.and_then(|default_program| default_program.join().ok()?.ok());
    if let Some(program) = program.or(default_program) {
        save_program(&dir, &with_listening_process(program, &dir, plan))?;
    }
    let why = if sandbox_exit.last_words.is_empty() {
        format!("the sandbox process exited with {}", sandbox_exit.ended.status)
    } else {
        sandbox_exit.last_words
    };
    if !dir.history().exists() {
        anyhow::bail!(
            "the run ended before anything was recorded: {why}; see {}",
            dir.log().display()
        );
    }
    // If the sandboxed process could not finish the history, seal it so that it is checked as a
    // prefix.
    let reason = if sandbox_exit.ended.interrupted {
        EndReason::Interrupted
    } else {
        EndReason::HarnessError
    };
    seal(&dir.history(), reason, &why).context("cannot finalize the history")?;
    Ok(dir)
}

/// Spawns a thread that identifies the database program under test, for when the user named none.
/// The run proceeds meanwhile.
fn identify_program_in_background(plan: &RunPlan) -> JoinHandle<Result<TestedProgram>> {
    let system = plan.system.clone();
    std::thread::spawn(move || TestedProgram::default_for(&system))
}

/// Returns `program` with details of the process that actually listened on a node's port, if a node
/// recorded them. That process may be one that `program` started.
fn with_listening_process(
    program: TestedProgram,
    dir: &RunDirectory,
    plan: &RunPlan,
) -> TestedProgram {
    let files = plan.node_names().into_iter().map(|node| dir.node(&node).server_process_file());
    let mut found = files
        .filter_map(|file| versioned_json::read::<ListeningProcess>(&file, SERVING_FORMAT).ok()?);
    // In an upgrade, that process may be the old version.
    match found.next().filter(|_| matches!(RollingUpgrade::from_run_dir(dir), Ok(None))) {
        Some(serving) => program.with_listening_process(serving),
        None => program,
    }
}

fn save_program(dir: &RunDirectory, program: &TestedProgram) -> Result<()> {
    versioned_json::write(&dir.program_info_file(), PROGRAM_FORMAT, program)
        .with_context(|| format!("cannot write {}", dir.program_info_file().display()))
}

/// Prints the faults that this machine does not support, with one line per reason.
fn print_unsupported_faults(unsupported: &BTreeMap<String, String>) {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (kind, why) in unsupported {
        by_reason.entry(why).or_default().push(kind);
    }
    for (why, kinds) in by_reason {
        let faults = inflect(kinds.len() as u64, "fault");
        stdout::print_note(&format!("omitted the {faults} {}: {why}", kinds.join(", ")));
    }
}

/// Maps each kind of disk fault in the plan to `mount_error`, the reason why Squall's
/// fault-injecting file system cannot be mounted. The map is empty if there is no such error.
fn unsupported_disk_faults(plan: &RunPlan, mount_error: Option<&str>) -> BTreeMap<String, String> {
    let Some(why) = mount_error else { return BTreeMap::new() };
    let need_disks =
        |kind: &&str| fault_info(kind).is_ok_and(|info| info.mechanism == FaultMechanism::Disks);
    plan.fault_kinds()
        .into_iter()
        .filter(need_disks)
        .map(|kind| (kind.to_owned(), why.to_owned()))
        .collect()
}

/// Starts `squall doctor` in the background, for a report on this machine.
/// It takes 0.1 s, and overlaps with the start of the cluster.
fn spawn_host_diagnostics() -> Option<Child> {
    Command::new("/proc/self/exe")
        .args(["doctor", "--json", "--of-run"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .ok()
}

/// Saves the report of `doctor` if it is complete.
fn save_host_diagnostics(mut doctor: Child, dir: &RunDirectory) {
    // Its own timeouts are far shorter than any run, so it has normally exited by now.
    if !matches!(doctor.try_wait(), Ok(Some(_))) {
        let _ = doctor.kill();
        let _ = doctor.wait();
    } else if let Ok(report) = doctor.wait_with_output()
        && report.stdout.ends_with(b"}\n")
    {
        let _ = files::replace(&dir.doctor_report(), report.stdout);
    }
}

/// Executes several runs, each in its own process, and returns the exit code of the most severe
/// verdict. Stops at the first violation unless `--keep-going` is set.
fn run_repeatedly(args: &RunArgs, planner: &Planner, first: &RunPlan, n_runs: u32) -> Result<u8> {
    let keep_going = planner.options.mode.keep_going;
    let mut terms = JobTerms::new(JobKind::Repetition, RunTime::from_plan(first));
    terms.outlasts_violations = keep_going;
    let mut driver = JobDriver::new(terms)?;
    let mut tally = VerdictTally::default();
    let mut series = RunSeries::new();
    for number in 1..=n_runs {
        let mut plan = planner.plan_with_upgrade(seed_for_run(first.seed, (number - 1).into()))?;
        args.choose_required_operations(planner, &mut plan);
        stdout::print_note(&format!("run {number} of {n_runs}, seed {}", plan.seed));
        let request = RunRequest::new(args.out.clone(), child_run_spec(&plan, args, planner));
        let Some(run) = driver.run_one(request)? else { break };
        series.add(&run);
        if run.counts {
            let verdict = run.outcome.verdict.unwrap_or(Verdict::HarnessError);
            tally.record_run(verdict, plan.seed, run.dir.as_ref());
        }
        let is_decided = run.has_violation() && !keep_going;
        if (is_decided || driver.stop().is_some()) && number < n_runs && !driver.is_interrupted() {
            stdout::print_note(&format!(
                "skipped the remaining {} of {n_runs} runs",
                n_runs - number
            ));
        }
        // The run has printed the result.
        if is_decided {
            return Ok(exit::INVALID);
        }
        if driver.stop().is_some() {
            break;
        }
    }
    let mut summary = tally.summarize();
    if let Some(JobStop::Interrupted | JobStop::Refused { .. }) = driver.stop() {
        return driver.exit_code(exit::code_for_verdict(summary.verdict, false));
    }
    if keep_going {
        summary.context.push(tally.describe_rate());
    }
    driver.exit_code(summary.conclude())
}

/// Returns the plan and command-line arguments for a child process. With `--runs`, each run has its
/// own process.
fn child_run_spec(plan: &RunPlan, args: &RunArgs, planner: &Planner) -> ChildRunSpec {
    let mut options = RunOptions { test: PlanArgs::default(), ..planner.options.clone() };
    let asked = options.plan.take().is_none().then(|| format!("--asked={}", planner.faults_spec()));
    (options.mode.runs, options.mode.keep_going) = (None, false);
    options.scenario = None;
    let keeps_data = args.keep_data.then(|| "--keep-data".to_owned());
    let live = args.allow.live_run_args(args.live).into_iter().chain(keeps_data);
    let typed = format!("--typed={}", codec::to_json(&args.typed_arguments()));
    let run_args = options.to_args().into_iter().chain(live).chain(asked).chain([typed]);
    ChildRunSpec {
        args: run_args.map(Into::into).collect(),
        plan: Some(plan.to_json()),
        output: ChildOutput::Inherited,
        freeze_time: Duration::from_millis(options.mode.hold_ms().unwrap_or(0)),
        ..ChildRunSpec::default()
    }
}
