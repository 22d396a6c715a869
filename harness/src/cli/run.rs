//! Implements `squall run`, which executes a run in a sandbox and then checks it, or executes
//! several runs in sequence.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use squall_checker::history::mark::EndReason;
use squall_checker::verdict::Verdict;
use squall_nemeses::Mechanism;

use super::examine::say_unexamined;
use super::many::Runs;
use super::refusal::Asked;
use super::{check, exact, hold, live, network};
use crate::campaign::{Order, Pool};
use crate::codec;
use crate::exit::{self, UsageError, usage};
use crate::image;
use crate::options::history_file::HistoryArgs;
use crate::options::judging::JudgeArgs;
use crate::options::plan::{PLAN_ARGUMENTS, PlanArgs, read, say_doubts};
use crate::options::program::{self, ProgramArgs};
use crate::options::upgrade::UpgradeArgs;
use crate::pack::{MACHINE, Machine};
use crate::parse::duration::parse_time_ms;
use crate::plan::upgrade::UPGRADE_FORMAT;
use crate::plan::{Plan, fault_info};
use crate::report::hints::Done;
use crate::report::stdout;
use crate::report::words::inflect;
use crate::results::results_error;
use crate::results::stored;
use crate::results::{Input, RunFolder};
use crate::run::record::seal;
use crate::sandbox::disks;
use crate::sandbox::enter::{self, Guardian, Orders};
use crate::sandbox::groups::{Keeper, Provided};
use crate::seed::derived_seed;
use crate::seed::draw_seed;
use crate::systems::program::{PROGRAM_FORMAT, Program, SERVING, Serving};

/// What `squall run` takes.
#[derive(Debug, clap::Args)]
pub(super) struct RunArgs {
    #[command(flatten)]
    plan_args: PlanArgs,

    /// Run this plan file (JSON or TOML, with at most 100000 faults) instead of generating a plan;
    /// `-` reads standard input. If SYSTEM is a cluster file, Squall uses that file instead of the
    /// copy stored in the plan
    #[arg(long, value_name = "FILE", conflicts_with_all = PLAN_ARGUMENTS[1..].iter().copied())]
    plan: Option<PathBuf>,

    #[command(flatten)]
    program: ProgramArgs,

    #[command(flatten)]
    upgrade: UpgradeArgs,

    /// Directory in which to store the results
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,

    /// Number of runs, each with its own seed derived from `--seed`; stops at the first violation
    #[arg(long, value_name = "NUM", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    runs: u32,

    /// Continue after a violation, and print the failure rate with its confidence interval
    #[arg(long, requires = "runs")]
    keep_going: bool,

    /// Test an already running cluster, whose addresses are in the `nodes` field of the cluster file
    #[arg(long, conflicts_with_all = ["stop_on_violation", "program"])]
    live: bool,

    /// Check the history during the run, and freeze all nodes at the first violation
    #[arg(long)]
    stop_on_violation: bool,

    /// How long to keep the frozen nodes for inspection when a terminal is attached; Ctrl-C ends
    /// the wait early
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_time_ms, requires = "stop_on_violation")]
    hold: u64,

    /// Print the full report, with latencies, the effect of each fault, and node statistics
    #[arg(short, long)]
    verbose: bool,

    /// Dies with the process that started it
    #[arg(long, hide = true)]
    supervised: bool,

    /// What `--faults` was, for a run whose plan is handed over by whoever repeats it
    #[arg(long, value_name = "KINDS", hide = true, requires = "plan")]
    asked: Option<String>,

    /// Record the run in a QEMU virtual machine, so that `squall replay RUN --exact` reproduces it
    /// byte for byte. Clients send 100 operations per second unless `--rate` is given
    #[arg(long, conflicts_with_all = ["runs", "stop_on_violation", "upgrade_from", "pcap", "live"])]
    exact: bool,

    /// Leaves to the process outside what can be done there: to judge, and to look at the program
    #[arg(long, hide = true)]
    only_record: bool,

    /// Examines the clients of a cluster file instead
    #[arg(long, hide = true)]
    examine: bool,
}

impl RunArgs {
    /// Reads or generates the plan of the first run.
    pub(super) fn first_plan(&self) -> Result<Plan> {
        match &self.plan {
            Some(path) => self.plan_args.adapt(read(path)?),
            None => self.plan_args.plan(self.plan_args.seed.map_or_else(draw_seed, Ok)?),
        }
    }

    /// Returns the directory in which run directories are created.
    pub(super) fn out(&self) -> &Path {
        &self.out
    }

    /// Prints the run's duration and, if the user chose the faults, which ones the generated plan
    /// omits.
    fn say_left_out(&self, plan: &Plan) {
        self.plan_args.say_length(plan);
        if self.plan.is_none() {
            self.plan_args.say_short_faults(plan);
        }
        if self.plan.is_none() && !self.plan_args.has_default_faults() {
            self.plan_args.say_left_out(plan);
        }
    }

    /// Lists the omitted faults at the end of a verbose run, if the user did not choose the faults.
    fn name_left_out(&self, plan: &Plan) {
        if self.verbose && self.plan.is_none() && self.plan_args.has_default_faults() {
            self.plan_args.name_left_out(plan);
        }
    }

    /// Returns how long nodes stay frozen at a violation: zero without a terminal, and `None`
    /// without `--stop-on-violation`.
    fn hold_ms(&self) -> Option<u64> {
        let is_read = std::io::stderr().is_terminal();
        self.stop_on_violation.then_some(if is_read { self.hold } else { 0 })
    }

    /// Returns how the user requested the run's faults.
    fn asked(&self) -> Asked<'_> {
        match (&self.plan, &self.asked) {
            (Some(_), Some(faults)) => Asked::Words(faults),
            (Some(path), None) => Asked::Plan(path),
            (None, _) => Asked::Words(self.plan_args.faults()),
        }
    }
}

/// Executes and checks one or more runs, and returns the exit code.
pub(super) fn run(args: &RunArgs) -> Result<u8> {
    if args.supervised {
        enter::die_with_parent()?;
    }
    if !args.verbose {
        stdout::be_brief();
    }
    let mut first = args.first_plan()?;
    live::check(&first, args.live)?;
    let program = args.program.to_run(&first.system)?;
    if args.plan.is_none() {
        args.upgrade.add_to(&mut first, program.as_ref())?;
    }
    if args.runs > 1 {
        args.say_left_out(&first);
        let code = repeat(args, first.seed)?;
        args.name_left_out(&first);
        return Ok(code);
    }
    if args.live {
        stdout::note(&format!("seed {}", first.seed));
        args.plan_args.say_length(&first);
        return judge(live::record(&first, &args.out)?);
    }
    if args.exact {
        args.say_left_out(&first);
        let faults = args.plan.is_none().then_some(args.plan_args.faults());
        return exact::run(exact::Wish { plan: first, program, faults, out: &args.out });
    }
    refuse_crowd(first.system.nodes() + first.spares)?;
    let not_here = network::settle(&mut first)?;
    let system = first.open_program(program.as_ref()).map_err(mendable)?;
    // Print the seed first, so that whatever happens next can be reproduced.
    stdout::note(&format!("seed {}", first.seed));
    args.say_left_out(&first);
    say_doubts(&first);
    drop(system);
    let folder = record(&first, program, args, not_here)?;
    if args.only_record {
        return Ok(exit::VALID);
    }
    // Print these notes before the verdict, since the output must end with the link to the report.
    args.name_left_out(&first);
    say_unexamined(&args.out, &first);
    judge(folder)
}

/// Converts a failure to start the system into a usage error, since the user can fix it.
fn mendable(error: anyhow::Error) -> anyhow::Error {
    if error.is::<UsageError>() { error } else { usage(format!("{error:#}"), "") }
}

pub(super) fn judge(folder: RunFolder) -> Result<u8> {
    let typed = folder.typed();
    check::judge_and_print(
        &Input::Folder(folder),
        &typed,
        &HistoryArgs::default(),
        &JudgeArgs::default(),
        &check::Wishes::default(),
        Done::Run,
    )
}

/// Runs the client self-test and returns its run directory. If the test did not finish, prints why
/// and returns `None`.
pub(super) fn examined(args: &RunArgs, plan: &Plan) -> Result<Option<RunFolder>> {
    if plan.system.settings().is_elsewhere() {
        return Err(usage(
            "the client self-test needs a cluster that Squall starts, but this one is already running",
            "write a cluster file that starts the same store (with a `run` command), and pass it \
             to `squall doctor`",
        ));
    }
    let mut plan = plan.clone();
    let not_here = network::settle(&mut plan)?;
    let program = args.program.to_run(&plan.system)?;
    plan.open_program(program.as_ref()).map_err(mendable)?;
    let folder = record(&plan, program, args, not_here)?;
    if folder.examination().is_file() {
        return Ok(Some(folder));
    }
    judge(folder).map(|_| None)
}

/// Maximum number of nodes per CPU. Traffic grows quadratically with the cluster size, and beyond
/// this limit nodes miss each other's heartbeats.
const NODES_PER_PROCESSOR: usize = 12;

/// Returns a usage error if the cluster has too many nodes for this machine's CPUs.
fn refuse_crowd(nodes: u32) -> Result<()> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let most = NODES_PER_PROCESSOR * processors;
    if nodes as usize <= most {
        return Ok(());
    }
    let cpus = inflect(processors as u64, "CPU");
    Err(usage(
        format!("{nodes} nodes are too many for {processors} {cpus}"),
        format!("use at most {most} nodes, or a machine with more CPUs"),
    ))
}

/// Executes one run in a sandbox and records its history, without checking it.
fn record(
    plan: &Plan,
    program: Option<Program>,
    args: &RunArgs,
    not_here: BTreeMap<String, String>,
) -> Result<RunFolder> {
    let folder =
        RunFolder::create(&args.out, plan.system.name(), plan.seed).map_err(results_error)?;
    let root = std::fs::canonicalize(folder.root())
        .with_context(|| format!("cannot find {}", folder.root().display()))?;
    if root.to_str().is_none() {
        return Err(usage(
            format!("the path `{}` is not UTF-8", root.display()),
            "choose another directory with `--out DIR`",
        ));
    }
    std::fs::write(folder.plan(), plan.to_json())
        .with_context(|| format!("cannot write {}", folder.plan().display()))?;
    // The process inside the sandbox starts the program named in this file.
    program.as_ref().map_or(Ok(()), |program| keep_program(&folder, program))?;
    stored::write(&folder.machine(), MACHINE, &Machine::here())
        .with_context(|| format!("cannot write {}", folder.machine().display()))?;
    if let Some(upgrade) = args.upgrade.of(&plan.system)? {
        stored::write(&folder.upgrade(), UPGRADE_FORMAT, &upgrade)
            .with_context(|| format!("cannot write {}", folder.upgrade().display()))?;
    }
    let keeper = Keeper::start(&plan.kinds(), &folder.name())?;
    let mut provided = keeper.as_ref().map(|keeper| keeper.provided().clone()).unwrap_or_default();
    provided.no_disks = plan.needs_disks().then(disks::refusal).flatten();
    let no_disks = without_disks(plan, provided.no_disks.as_deref());
    provided.left_out.extend(no_disks.into_iter().chain(not_here));
    if let Some(refusal) = args.asked().refusal(&plan.kinds(), &provided.left_out) {
        // Nothing was recorded, so the directory is of no use.
        folder.discard();
        return Err(refusal);
    }
    say_not_here(&provided.left_out);
    let orders = Orders {
        hold_ms: args.hold_ms(),
        provided: (provided != Provided::default()).then(|| codec::json(&provided)),
        examine: args.examine,
    };
    let guardian = Guardian::launch(&root, &orders, hold::print)?;
    let doctor = (!args.only_record).then(|| examine_machine(&folder)).flatten();
    let usual = (program.is_none() && !args.only_record).then(|| examine_program(plan));
    let left = guardian.wait()?;
    folder.release_space();
    image::users::give_back(&root).context("cannot take ownership of the nodes' files")?;
    if let Some(Err(error)) = keeper.map(Keeper::end) {
        stdout::note(&format!("{error:#}"));
    }
    finish_examination(doctor);
    let usual = usual.and_then(|usual| usual.join().ok()?.ok());
    if let Some(program) = program.or(usual) {
        keep_program(&folder, &with_what_served(program, &folder, plan))?;
    }
    let why = if left.last_words.is_empty() {
        format!("the sandbox process exited with {}", left.ended.status)
    } else {
        left.last_words
    };
    if !folder.history().exists() {
        anyhow::bail!(
            "the run ended before anything was recorded: {why}; see {}",
            folder.log().display()
        );
    }
    // If the sandboxed process could not finish the history, seal it so that it is checked as a
    // prefix.
    let reason =
        if left.ended.interrupted { EndReason::Interrupted } else { EndReason::HarnessError };
    seal(&folder.history(), reason, &why).context("cannot finalize the history")?;
    Ok(folder)
}

/// Identifies the system's default program on a background thread during the run.
fn examine_program(plan: &Plan) -> JoinHandle<Result<Program>> {
    let system = plan.system.clone();
    std::thread::spawn(move || Program::usual(&system))
}

/// Adds to `program` the process that it started to serve clients, if a node recorded one.
fn with_what_served(program: Program, folder: &RunFolder, plan: &Plan) -> Program {
    let files = plan.node_names().into_iter().map(|node| folder.node(&node).serving());
    let mut found = files.filter_map(|file| stored::read::<Serving>(&file, SERVING).ok()?);
    match found.next() {
        Some(serving) => program.that_starts(serving),
        None => program,
    }
}

fn keep_program(folder: &RunFolder, program: &Program) -> Result<()> {
    stored::write(&folder.program(), PROGRAM_FORMAT, program)
        .with_context(|| format!("cannot write {}", folder.program().display()))
}

/// Prints the faults that this machine does not support, with one line per reason.
fn say_not_here(left_out: &BTreeMap<String, String>) {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (kind, why) in left_out {
        by_reason.entry(why).or_default().push(kind);
    }
    for (why, kinds) in by_reason {
        let faults = inflect(kinds.len() as u64, "fault");
        stdout::note(&format!("omitted the {faults} {}: {why}", kinds.join(", ")));
    }
}

/// Returns the plan's disk faults, each with `reason`, if Squall's file system cannot be mounted.
fn without_disks(plan: &Plan, refusal: Option<&str>) -> BTreeMap<String, String> {
    let Some(why) = refusal else { return BTreeMap::new() };
    let need_disks =
        |kind: &&str| fault_info(kind).is_ok_and(|info| info.mechanism == Mechanism::Disks);
    plan.kinds()
        .into_iter()
        .filter(need_disks)
        .map(|kind| (kind.to_owned(), why.to_owned()))
        .collect()
}

/// Spawns `squall doctor` to save a machine report with the run. It takes 0.1 s, while the cluster
/// starts.
fn examine_machine(folder: &RunFolder) -> Option<Child> {
    let file = std::fs::File::create(folder.doctor()).ok()?;
    Command::new("/proc/self/exe")
        .args(["doctor", "--json", "--of-run"])
        .stdin(Stdio::null())
        .stdout(file)
        .stderr(Stdio::null())
        .spawn()
        .ok()
}

fn finish_examination(doctor: Option<Child>) {
    if let Some(mut doctor) = doctor {
        // Its own timeouts are far shorter than any run, so it has normally exited by now.
        let _ = doctor.kill();
        let _ = doctor.wait();
    }
}

/// Executes several runs, each in its own process, and stops at the first violation unless
/// `--keep-going` is set. Their verdicts are merged like those of rules.
fn repeat(args: &RunArgs, first_seed: u64) -> Result<u8> {
    let mut runs = Runs::default();
    let mut pool = Pool::new()?;
    for number in 0..args.runs {
        let plan = match &args.plan {
            Some(path) => args.plan_args.adapt(read(path)?)?,
            None => {
                let mut plan = args.plan_args.plan(derived_seed(first_seed, number.into()))?;
                let program = args.program.of(&plan.system)?;
                args.upgrade.add_to(&mut plan, program.as_ref())?;
                plan
            }
        };
        stdout::note(&format!("run {} of {}, seed {}", number + 1, args.runs, plan.seed));
        pool.start_aloud((), args.out.clone(), order(&plan, args))?;
        let Some(ended) = pool.next()? else { break };
        let code = ended.status.code().and_then(|code| u8::try_from(code).ok());
        if ended.interrupted {
            // A second Ctrl-C kills the run, which then has no exit code.
            return Ok(code.filter(|&code| code == exit::INVALID).unwrap_or(exit::INTERRUPTED));
        }
        let verdict = match code {
            Some(exit::VALID) => Verdict::Valid,
            Some(exit::UNKNOWN) => Verdict::Unknown,
            Some(exit::VACUOUS) => Verdict::Vacuous,
            None if ended.was_cut_off_with_violation && !args.keep_going => {
                return Ok(exit::INVALID);
            }
            None if ended.was_cut_off_with_violation => Verdict::Invalid,
            Some(exit::HARNESS_ERROR) | None => Verdict::HarnessError,
            Some(exit::INVALID) if args.keep_going => Verdict::Invalid,
            // Further runs would not change a violation, an interruption or a usage error.
            Some(code) => {
                let left = args.runs - number - 1;
                if left > 0 {
                    stdout::note(&format!("skipped the remaining {left} of {} runs", args.runs));
                }
                return Ok(code);
            }
        };
        runs.take(verdict, plan.seed, &args.out);
    }
    stdout::print(&runs.summary());
    if args.keep_going {
        stdout::print(&runs.rate());
    }
    Ok(exit::of_verdict(runs.worst(), false))
}

/// Builds the arguments and plan for one child run of `--runs`.
fn order(plan: &Plan, args: &RunArgs) -> Order {
    let hold = args
        .stop_on_violation
        .then(|| ["--stop-on-violation".to_owned(), format!("--hold={}ms", args.hold)]);
    let asked = args.plan.is_none().then(|| format!("--asked={}", args.plan_args.faults()));
    let program = args.program.program.as_deref().map(program::word);
    let live = args.live.then(|| "--live".to_owned());
    let verbose = args.verbose.then(|| "--verbose".to_owned());
    let words = hold.into_iter().flatten().chain(live).chain(verbose).chain(asked);
    let words = words.chain(program).chain(args.upgrade.words());
    Order {
        words: words.map(Into::into).collect(),
        plan: Some(plan.to_json()),
        holds: Duration::from_millis(if args.stop_on_violation { args.hold } else { 0 }),
        ..Order::default()
    }
}
