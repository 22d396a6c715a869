//! Implements `squall replay`, which repeats a saved run or history and measures how often its
//! violation reproduces.

mod session;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use self::session::ReplaySession;
use crate::cli::no_sandbox;
use crate::cli::runs::series::RunSeries;
use crate::cli::{exact, network};
use crate::jobs::checking::history_file::{self, HistoryArgs};
use crate::jobs::drive::{JobDriver, JobKind, JobTerms, RunTime};
use crate::jobs::fuzz::known::{KnownFailure, KnownFailureList};
use crate::jobs::replay::levels::{self, ReplayLevel};
use crate::jobs::replay::location::{ClusterDirArgs, ClusterDirNeeds, current_command_without};
use crate::jobs::replay::original::RunToReplay;
use crate::jobs::replay::rate::{MeasuredRate, RATE_FORMAT_FIELD, RateFile};
use crate::jobs::{Reproducer, TargetArgs, TargetFailure};
use crate::plan::RunPlan;
use crate::plan::options::program::ProgramArgs;
use crate::results::run_outcome::RunViolation;
use crate::results::{CheckInput, RunDirectory, ownership, versioned_json};
use crate::run::exact::VmRecording;
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::plural;
use crate::support::console::json_output::{self, JsonArgs};
use crate::support::console::stdout;
use crate::support::exit::{self, usage};
use crate::support::statistics::{runs_needed_to_rule_out_rate, wilson_interval};

/// Default maximum number of attempts with `--until-fail`.
const DEFAULT_ATTEMPTS: u32 = 1_000;

/// Default number of runs for measuring a reproduction rate.
const DEFAULT_RUNS: u32 = 20;

/// Arguments of `squall replay`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ReplayArgs {
    /// Run directory, run archive, history file, or plan from a fuzzing corpus; `latest` is the
    /// most recent run
    #[arg(value_name = "RUN|FILE")]
    input: PathBuf,

    /// Number of runs; with more than one, the summary reports how often the violation recurred
    /// [default: 1; 20 with `--level best`; 100 with `--level simulator`; at most 1000 with
    /// `--until-fail`]
    #[arg(long, value_name = "NUM", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    runs: Option<u32>,

    /// Stop at the first run that reproduces the violation
    #[arg(long)]
    until_fail: bool,

    /// How to replay the original run's faults: when each fault starts, and which nodes it targets
    /// [default: `events` for a run with episodes, otherwise `recorded`; with `--fixed`, the level
    /// at which the failure rate was measured]
    #[arg(long, value_name = "LEVEL", value_enum, default_value_if("sim", "true", "simulator"))]
    level: Option<ReplayLevel>,

    /// The same as `--level simulator`
    #[arg(long, conflicts_with_all = ["level", "exact"])]
    sim: bool,

    /// Verify a fix: rerun until enough runs have passed to show, with 95 % confidence, that the
    /// failure rate is lower than before the fix. RATE is the rate before the fix as FAILURES/RUNS,
    /// such as 9/20 [default: the rate that `squall replay --runs` last measured for this run]
    #[arg(
        long,
        value_name = "RATE",
        num_args = 0..=1,
        require_equals = true,
        conflicts_with_all = ["runs", "until_fail"]
    )]
    fixed: Option<Option<MeasuredRate>>,

    /// Replay a run recorded with `squall run --exact`, byte for byte. If the run was not recorded
    /// that way, rerun its plan in a QEMU virtual machine and record the new run; add
    /// `--until-fail` to try new seeds until the violation recurs
    #[arg(long, conflicts_with_all = ["level", "fixed", "print_plan"])]
    exact: bool,

    /// With `--exact`: start the replay at this time on the report's timeline, such as `12.4s`
    #[arg(long, value_name = "TIME", value_parser = exact::parse_moment_ms, requires = "exact")]
    at: Option<u64>,

    /// With `--at`: continue the run from that time this many times, each with slightly different
    /// timing, and record and check each continuation
    #[
        arg(
            long, value_name = "NUM", requires = "at",
            value_parser = clap::value_parser!(u32).range(1..=10_000)
        )
    ]
    branch: Option<u32>,

    /// With `--at`: pause the virtual machine at that time, and wait for a debugger on this port of
    /// 127.0.0.1
    #[
        arg(
            long, value_name = "PORT", requires = "at", conflicts_with = "branch",
            value_parser = clap::value_parser!(u16).range(1024..)
        )
    ]
    gdb: Option<u16>,

    /// Replay a run against the already running cluster that it tested: write keys that start with
    /// `squall-`, and inject the faults of its cluster file
    #[arg(long, conflicts_with_all = ["exact", "program"])]
    live: bool,

    #[command(flatten)]
    allow: crate::cli::live::AllowArgs,

    /// With `--live` and a built-in client: name the run's servers, so that they get the password
    /// in this URL or in an environment variable such as `PGPASSWORD`
    #[arg(long, value_name = "URL", requires = "live")]
    server: Option<String>,

    /// Print the plan instead of running it
    #[arg(long, conflicts_with_all = ["runs", "until_fail", "fixed"])]
    print_plan: bool,

    #[command(flatten)]
    program: ProgramArgs,

    #[command(flatten)]
    cluster_dir: ClusterDirArgs,

    #[command(flatten)]
    target: TargetArgs,

    /// Directory to save runs in
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,

    #[command(flatten)]
    history: HistoryArgs,

    /// `squall run` arguments that add to or override the settings recorded in the history: `squall
    /// replay FILE -- etcd --serializable`
    #[arg(last = true, value_name = "OPTIONS")]
    with: Vec<String>,

    /// Print the full report of a single replay, or the result of each of several
    #[arg(long, help_heading = None)]
    verbose: bool,

    #[command(flatten)]
    json: JsonArgs,

    #[command(flatten)]
    sandbox: no_sandbox::NoSandboxArgs,
}

impl ReplayArgs {
    fn has_new_faults(&self) -> bool {
        self.with.iter().any(|arg| arg == "--faults" || arg.starts_with("--faults="))
    }
}

/// Returns this command as one that measures how often the replay fails.
fn measuring_command() -> SquallCommand {
    current_command_without(
        |word| word.starts_with("--fixed"),
        |it| it.option("--runs", DEFAULT_RUNS),
    )
}

/// Replays a run. Returns 1 if any violation occurred, or 2 if none did but parts of the run could
/// not be replayed.
pub(in crate::cli) fn run_replay(args: &ReplayArgs) -> Result<u8> {
    args.json.apply()?;
    stdout::set_verbose(args.verbose);
    let input = history_file::resolve_input(&args.input, &args.out)?;
    if args.exact
        && !args.until_fail
        && let Some(dir) = input.run_dir()
        && let Some(recording) = VmRecording::load(dir)?
    {
        return replay_exact_recording(args, &input, dir, &recording);
    }
    if args.at.is_some() {
        let record = exact::exact_replay_command(&args.input, &args.out);
        return Err(usage(
            "`--at` requires a run that was recorded with `--exact`",
            format!("record the run with `{record}`, then use `--at` on the new run"),
        ));
    }
    let (original, is_live) = load_original_run(args, &input)?;
    original.omissions.print();
    let rate_file = RateFile::locate(&original, &input, &args.out);
    // A corpus plan belongs to a known failure from an earlier campaign.
    let known = KnownFailureList::find_for_plan(&input.history_path());
    let corpus_rate = || {
        let (_, KnownFailure { hits, runs, .. }) = known.as_ref()?;
        Some(MeasuredRate { hits: *hits, runs: *runs, level: None })
    };
    let before = match args.fixed {
        Some(None) if known.is_some() => corpus_rate(),
        rate => rate
            .map(|rate| failure_rate_before_fix(rate.or_else(|| rate_file.read()), &input, args))
            .transpose()?,
    };
    let level = args.level.or(before.and_then(|rate| rate.level));
    let level = level.unwrap_or_else(|| {
        let has_episodes = !args.has_new_faults()
            && original.may_have_episodes
            && levels::episode_plan(&original.plan, &input, &args.history).is_some();
        if has_episodes { ReplayLevel::Events } else { ReplayLevel::Recorded }
    });
    let is_timed = matches!(level, ReplayLevel::Recorded | ReplayLevel::Simulator);
    if args.has_new_faults() && !is_timed
        || level == ReplayLevel::Seed && !original.is_original && input.run_dir().is_some()
    {
        return Err(usage(
            format!("`--level {level}` would ignore options after `--`"),
            "use `--level recorded`",
        ));
    }
    let plan = levels::plan_for_replay_level(level, &original.plan, &input, &args.history)?;
    if args.print_plan {
        json_output::set_document(|| plan.to_json());
        stdout::print(&plan.to_json());
        return Ok(exit::VALID);
    }
    if plan.system.driver().is_some_and(|driver| driver.n_copies() > 0) {
        stdout::print_note("the drivers get the same seeds, but their requests are not replayed");
    }
    let target = match &known {
        // A plan has no history in which to look up an id, but its corpus knows the failure.
        Some((_, known)) if args.target.has_id() => {
            let violation = RunViolation { key: known.key.clone(), ..RunViolation::default() };
            args.target.select(&[violation], None)?
        }
        _ => TargetFailure::from_run(&input, (&args.history, &args.target))?,
    };
    let target = target.or_else(|| {
        Some(TargetFailure::new(known.as_ref()?.1.key.clone()))
            .filter(|it| !it.key.rule.is_missing())
    });
    if let Some(target) = &target {
        super::job::announce_target(target, &input);
    }
    if level == ReplayLevel::Simulator {
        let code = levels::replay_in_simulator(&plan, target.as_ref(), args.runs.unwrap_or(100))?;
        return Ok(original.omissions.qualify(code));
    }
    if args.exact {
        return Ok(original.omissions.qualify(record_exactly(
            args,
            &original,
            plan,
            target.as_ref(),
        )?));
    }
    let mut run_args = original.select_program_under_test(&args.program, &input)?;
    run_args.extend(original.upgrade_args());
    run_args.extend(args.allow.live_run_args(is_live).into_iter().map(Into::into));
    if args.verbose {
        run_args.push("--verbose".into());
    }
    ownership::ensure_runs_can_be_saved(&args.out)?;
    rate_file.ensure_replaceable()?;
    let driver = JobDriver::new(JobTerms::new(JobKind::Repetition, RunTime::from_plan(&plan)))?;
    let mut replay = ReplaySession {
        args,
        plan,
        run_args,
        level,
        target,
        series: RunSeries::new(),
        rate_file,
        omissions: &original.omissions,
        driver,
    };
    if level == ReplayLevel::Best {
        let target = TargetFailure::from_run_or_usage_error(&input, (&args.history, &args.target))?;
        let cannot_write = || format!("cannot write to {}", args.out.display());
        std::fs::create_dir_all(&args.out).with_context(cannot_write)?;
        let scratch = tempfile::TempDir::with_prefix_in("running-", &args.out)
            .with_context(cannot_write)?
            .keep();
        let mut reproducer =
            Reproducer::new(&mut replay.driver, scratch.clone(), replay.run_args.clone(), target);
        let best =
            levels::find_best_replay_level(&original.plan, &input, &args.history, &mut reproducer);
        reproducer.remove_run_dirs();
        let _ = std::fs::remove_dir(scratch);
        let Some((level, plan)) = best? else { return replay.report_stop() };
        stdout::print_note(&format!(
            "selected `--level {level}`; starting new runs to measure how often it reproduces the \
             violation"
        ));
        replay.level = level;
        replay.plan = plan;
    }
    if let Some(before) = before {
        return verify_fix(&mut replay, before, known.as_ref());
    }
    let is_single = !args.until_fail && args.runs.unwrap_or(1) == 1;
    let is_single = is_single && args.level != Some(ReplayLevel::Best);
    if is_single {
        return replay.run_once();
    }
    let code =
        replay.measure_reproduction_rate(&input).map(|code| original.omissions.qualify(code));
    if is_live {
        crate::cli::clean::mention_kept_data(&args.out);
    }
    code
}

/// Replays a run that was recorded with `--exact`.
fn replay_exact_recording(
    args: &ReplayArgs,
    input: &CheckInput,
    dir: &RunDirectory,
    recording: &VmRecording,
) -> Result<u8> {
    if !args.with.is_empty() || args.program.program.is_some() || args.cluster_dir.files.is_some() {
        return Err(usage(
            "an exact recording cannot be replayed with different options or a different \
                 program",
            "remove `--exact` to start a new run with these options",
        ));
    }
    if let Ok(original) = RunToReplay::load(input, &args.history, &[]) {
        original.show_commands(input, &args.program);
    }
    let out = &args.out;
    match (args.at, args.branch, args.gdb) {
        (Some(at_ms), Some(count), _) => {
            exact::run_alternative_continuations(dir, recording, out, at_ms, count)
        }
        (Some(at_ms), _, Some(port)) => {
            exact::pause_replay_for_debugger(dir, recording, out, at_ms, port)
        }
        (at_ms, _, _) => {
            exact::replay_recording(dir.clone(), recording, out, args.runs.unwrap_or(1), at_ms)
        }
    }
}

/// Reruns `plan` in a virtual machine, and records it.
fn record_exactly(
    args: &ReplayArgs,
    original: &RunToReplay,
    mut plan: RunPlan,
    target: Option<&TargetFailure>,
) -> Result<u8> {
    let program = original.program_to_test(&args.program)?;
    exact::lower_default_rate(&mut plan);
    let request = exact::RecordRequest { plan, program, faults: None, out: &args.out };
    if !args.until_fail {
        if args.runs.is_some() {
            let record = exact::exact_replay_command(&args.input, &args.out);
            return Err(usage(
                "`--exact --runs` requires a run that was recorded with `--exact`",
                format!("record the run with `{record}`, or add `--until-fail`"),
            ));
        }
        return exact::record_and_check(request);
    }
    let max_runs = args.runs.unwrap_or(DEFAULT_ATTEMPTS);
    exact::record_until_violation(request, target, max_runs)
}

/// Reruns until a fix is confirmed or refuted, and tells the corpus of a `known` failure.
fn verify_fix(
    replay: &mut ReplaySession<'_>,
    before: MeasuredRate,
    known: Option<&(KnownFailureList, KnownFailure)>,
) -> Result<u8> {
    let (least, _) = wilson_interval(before.hits, before.runs);
    if let Some((_, known)) = known.filter(|(_, known)| known.clean > 0) {
        stdout::print_note(&format!(
            "the corpus has already counted {}",
            plural(known.clean.into(), "valid run")
        ));
    }
    let needed = known.map(|(_, known)| known.clean_runs_remaining().max(1));
    let code = replay.confirm_bug_is_fixed(
        before,
        needed.unwrap_or_else(|| runs_needed_to_rule_out_rate(least)),
        known.map_or(0, |(_, known)| known.clean),
    )?;
    if let (exit::VALID, Some((list, known))) = (code, known) {
        list.mark_fixed(&known.key)?;
        stdout::print_note("this failure is now marked as fixed in the corpus");
    }
    Ok(code)
}

/// Loads the run and finds its files. Also returns whether it is replayed against a running cluster.
fn load_original_run(args: &ReplayArgs, input: &CheckInput) -> Result<(RunToReplay, bool)> {
    // `--live` is also an option of `squall run`, so it may come after `--`.
    let with: Vec<String> = args.with.iter().filter(|arg| *arg != "--live").cloned().collect();
    let is_live = args.live || with.len() < args.with.len();
    let mut original = RunToReplay::load(input, &args.history, &with)?;
    let runs_nothing = args.print_plan || args.level == Some(ReplayLevel::Simulator);
    let needs = ClusterDirNeeds {
        has_own_program: args.program.program.is_some(),
        tests_fix: args.fixed.is_some(),
        runs_nothing,
    };
    original.locate_cluster_dir(&args.cluster_dir, input, needs)?;
    original.choose_cluster_file_version(args.fixed.is_some())?;
    original.show_commands(input, &args.program);
    if args.exact && original.plan.system.spec().is_existing_cluster {
        let message = "`--exact` cannot record a cluster that is already running";
        return Err(usage(message, "use `--live` instead of `--exact`"));
    }
    if args.level == Some(ReplayLevel::Simulator) {
        original.adapt_to_simulator().map_err(|why| usage(why, "use `--level recorded`"))?;
    }
    if !runs_nothing {
        original.check_live_flag(is_live)?;
        crate::cli::live::confirm_servers(&original.plan, args.server.as_deref())?;
    }
    if !runs_nothing && !args.exact {
        let lacking = network::adapt_replay_to_host(&mut original, args.program.program.is_some())?;
        if args.fixed.is_some()
            && !RateFile::locate(&original, input, &args.out).is_known_to_fail(true)
            && let Some((kind, why)) = lacking.first_key_value()
        {
            return Err(usage(
                format!("`--fixed` cannot confirm a fix without the fault `{kind}`"),
                why.as_str(),
            ));
        }
    }
    Ok((original, is_live))
}

/// Returns the failure rate before a fix: the one given, or else the last one measured.
fn failure_rate_before_fix(
    user_rate: Option<MeasuredRate>,
    input: &CheckInput,
    args: &ReplayArgs,
) -> Result<MeasuredRate> {
    let saved_rate = |run: &RunDirectory| {
        versioned_json::read::<MeasuredRate>(&run.reproduction_rate_file(), RATE_FORMAT_FIELD)
            .ok()?
    };
    let rate = user_rate.or_else(|| saved_rate(input.run_dir()?));
    rate.filter(|rate| rate.hits > 0).ok_or_else(|| {
        // `latest` changes with every replay, so suggest the newest run that has a rate.
        let is_measured = |run: &RunDirectory| saved_rate(run).is_some_and(|rate| rate.hits > 0);
        let replay = |run: &Path| {
            let mut command = SquallCommand::new("replay").path(run).flag_if("--live", args.live);
            command = args.server.iter().fold(command, |it, url| it.option("--server", url));
            if args.out != Path::new("results") {
                command = command.path_option("--out", &args.out);
            }
            args.cluster_dir.files.iter().fold(command, |it, dir| it.path_option("--files", dir))
        };
        let hint = match RunDirectory::find_newest(&args.out, is_measured) {
            _ if !args.with.is_empty() => {
                format!("measure the rate on the unfixed version with `{}`", measuring_command())
            }
            Some(run) => format!(
                "a failure rate was measured for a different run; if you meant that run, use `{}`",
                (args.program.program.iter())
                    .fold(replay(run.root()).arg("--fixed"), |it, path| it
                        .path_option("--program", path))
            ),
            None => format!(
                "measure the rate on the unfixed version with `{}`, or specify it, such as \
                 `--fixed=9/20`",
                replay(
                    &input.run_dir().map_or_else(|| args.input.clone(), RunDirectory::display_path)
                )
                .option("--runs", DEFAULT_RUNS)
            ),
        };
        usage(
            "`--fixed` needs the failure rate before the fix, but none is known for this run",
            hint,
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_rate_has_hits() {
        let rate = |text: &str| text.parse::<MeasuredRate>();
        assert_eq!(rate("9/20"), Ok(MeasuredRate { hits: 9, runs: 20, level: None }));
        for wrong in ["", "9", "0/20", "21/20", "a/b"] {
            assert!(rate(wrong).is_err(), "{wrong}");
        }
    }
}
