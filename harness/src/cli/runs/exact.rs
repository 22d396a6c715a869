//! Implements `--exact`, which records a run in an emulated machine and replays it byte for byte.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use squall_checker::verdict::Verdict;

use crate::jobs::checking;
use crate::jobs::drive::{JobProgress, RunTime};
use crate::jobs::pack;
use crate::jobs::{AttemptOutcome, TargetFailure};
use crate::plan::options::plan::read_plan;
use crate::plan::options::program;
use crate::plan::{FaultInjection, RunPlan, node_names};
use crate::report::result_summary::ResultSummary;
use crate::results::saved_verdict::SavedVerdict;
use crate::results::{RunDirectory, results_error_to_anyhow, versioned_json};
use crate::run::exact::{self, GuestJob, VmInterrupted, VmRecording, WithheldFilesOpened};
use crate::stores::program::{PROGRAM_FORMAT, TestedProgram};
use crate::support::codec;
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::{escape_text, plural};
use crate::support::console::stdout;
use crate::support::exit::{self, UsageError, usage};

/// Default operations per second. The emulated machine is about twenty times slower than a real
/// one.
const DEFAULT_RATE: u32 = 100;

/// Parses a time as the report prints it: `12.4s`, `12.4` or `900ms`.
pub(in crate::cli) fn parse_moment_ms(text: &str) -> Result<u64, String> {
    let (number, factor) = match text.strip_suffix("ms") {
        Some(number) => (number, 1.0),
        None => (text.strip_suffix('s').unwrap_or(text), 1e3),
    };
    let ms = number.trim().parse::<f64>().ok().map(|number| (number * factor).round());
    let ms = ms.filter(|ms| (1.0..=86_400_000.0).contains(ms));
    ms.map(|ms| ms as u64)
        .ok_or_else(|| "expected a time since the start of the workload, such as 12.4s".into())
}

/// Returns the command that replays `run` exactly, or records it if it has no recording.
pub(in crate::cli) fn exact_replay_command(run: &Path, out: &Path) -> SquallCommand {
    let command = SquallCommand::new("replay").path(run).arg("--exact");
    if out == Path::new("results") { command } else { command.path_option("--out", out) }
}

/// Maximum number of nodes that the single emulated CPU can run.
const NODES_MAX: u32 = 9;

/// Number of recordings that may be abandoned for a withheld file before the VM gets all files.
const ABANDONED_RECORDINGS_MAX: u32 = 4;

/// The plan and options of a run to record.
pub(in crate::cli) struct RecordRequest<'a> {
    pub(in crate::cli) plan: RunPlan,
    /// The program under test, if the user named one.
    pub(in crate::cli) program: Option<TestedProgram>,
    /// The user's fault selection, as text; `None` if the plan was not generated from one.
    pub(in crate::cli) faults: Option<&'a str>,
    pub(in crate::cli) out: &'a Path,
}

/// Records a run in the emulated machine and checks its history.
pub(in crate::cli) fn record_and_check(request: RecordRequest<'_>) -> Result<u8> {
    stdout::print_note(&format!("seed {}", request.plan.seed));
    let seed = request.plan.seed;
    record_run(request, seed)?
        .map_or(Ok(exit::INTERRUPTED), super::run::check_run_and_print_verdict)
}

/// Replaces the default rate by one that the emulated machine can sustain.
pub(in crate::cli) fn lower_default_rate(plan: &mut RunPlan) {
    if plan.workload.options().rate == squall_workloads::Options::default().rate {
        plan.workload.set_rate(DEFAULT_RATE);
    }
}

/// Records one execution of a plan, or returns `None` if the user interrupted it. A different
/// `seed` gives a different execution of the same plan.
fn record_run(request: RecordRequest<'_>, seed: u64) -> Result<Option<RunDirectory>> {
    let RecordRequest { plan, program, faults, out } = request;
    let nodes = plan.system.nodes() + plan.spares;
    if nodes > NODES_MAX {
        return Err(usage(
            format!(
                "{nodes} nodes are too many for `--exact`, whose emulated machine has a single CPU"
            ),
            format!("use at most {NODES_MAX} nodes, or remove `--exact`"),
        ));
    }
    if let Some(file) = plan.system.file()
        && let names @ [_, ..] = &file.cluster.outside_secrets()[..]
    {
        return Err(usage(
            format!("a recording holds all memory of its VM, including {}", names.join(", ")),
            "give each entry of `[secrets]` a `value` for tests, or remove `--exact`",
        ));
    }
    // Resolve the image here, since the emulated machine has no container engine.
    let default_program =
        || plan.system.has_image().then(|| TestedProgram::default_for(&plan.system));
    let program = program.map(Ok).or_else(default_program).transpose()?;
    let faults_arg = faults.map(|faults| format!("--asked={faults}"));
    let program_arg = program.as_ref().map(|program| program::program_arg(&program.path));
    let args = ["run", "--plan=-", "--only-record", "--out=results"].map(str::to_owned);
    let orders = GuestJob {
        words: args.into_iter().chain(faults_arg).chain(program_arg).collect(),
        plan: plan.to_json(),
        path: std::env::var("PATH").unwrap_or_default(),
        seed,
    };
    let Some(dir) = record_with_used_files(&plan, program.as_ref(), &orders, out)? else {
        return Ok(None);
    };
    if let Some(program) = program.or_else(|| TestedProgram::default_for(&plan.system).ok()) {
        versioned_json::write(&dir.program_info_file(), PROGRAM_FORMAT, &program)
            .with_context(|| format!("cannot write {}", dir.program_info_file().display()))?;
    }
    Ok(Some(dir))
}

/// Records `job` in a VM that has only the files that it uses from the cluster file's directory.
fn record_with_used_files(
    plan: &RunPlan,
    program: Option<&TestedProgram>,
    job: &GuestJob,
    out: &Path,
) -> Result<Option<RunDirectory>> {
    let mut used = files_named_by_commands(plan)?;
    let mut n_abandoned = 0;
    loop {
        let selection = (n_abandoned < ABANDONED_RECORDINGS_MAX).then_some(&used);
        let image = exact::build_initramfs(plan, program, selection)?;
        let dir = RunDirectory::create(out, plan.system.name(), plan.seed)
            .map_err(results_error_to_anyhow)?;
        let recorded = exact::record_run_in_vm(image, job, &dir, out);
        let WithheldFilesOpened(opened) = match keep_or_discard_recording(dir, recorded) {
            Ok(dir) => return Ok(dir),
            Err(error) => error.downcast()?,
        };
        let names: Vec<String> = opened.iter().map(|path| path.display().to_string()).collect();
        let names = names.join(", ");
        stdout::print_note(&format!("recording again, because the run also uses {names}"));
        used.extend(opened);
        n_abandoned += 1;
    }
}

/// Returns the canonical paths of the plan's cluster file and of the files that its commands use.
fn files_named_by_commands(plan: &RunPlan) -> Result<BTreeSet<PathBuf>> {
    let Some(settings) = plan.system.file() else { return Ok(BTreeSet::new()) };
    let programs: Vec<PathBuf> = settings.programs.keys().cloned().collect();
    let selection = pack::select_files(
        settings,
        &pack::FileRequest { programs: &programs, ..Default::default() },
    )?;
    let required = selection.omitted.into_iter().filter(|it| it.is_required).map(|it| it.name);
    let names = selection.files.into_keys().chain(required).chain(settings.cluster_file_path());
    Ok(names.filter_map(|name| settings.files.join(name).canonicalize().ok()).collect())
}

/// Returns the directory of a complete recording and discards an incomplete one. Returns `None` if
/// the user interrupted it.
fn keep_or_discard_recording(
    dir: RunDirectory,
    recording_result: Result<()>,
) -> Result<Option<RunDirectory>> {
    if let Err(error) = recording_result {
        dir.discard();
        if error.is::<VmInterrupted>() {
            stdout::print_note(
                "interrupted: the incomplete recording cannot be replayed and was discarded",
            );
            return Ok(None);
        }
        return Err(error);
    }
    if !dir.history().is_file() {
        let output = exact::guest_output(&dir);
        dir.discard();
        anyhow::bail!("the run inside the emulated machine produced no history: {}", output.trim());
    }
    Ok(Some(dir))
}

/// Replays a recording `runs` times, verifies that the files are byte-identical, and checks the
/// history.
pub(in crate::cli) fn replay_recording(
    dir: RunDirectory,
    recording: &VmRecording,
    out: &Path,
    runs: u32,
    at_ms: Option<u64>,
) -> Result<u8> {
    stdout::print_note(&recording.describe());
    let at_ms = at_ms.map(|at_ms| to_vm_time_ms(&dir, at_ms)).transpose()?;
    let progress = JobProgress::start(RunTime::Emulated(read_plan(&dir.plan())?.expected_ms()));
    for number in 1..=runs {
        progress.set_status(format!("replay {number} of {runs}"));
        let replay = match exact::replay(recording, &dir, out, at_ms) {
            Err(error) if error.is::<VmInterrupted>() => return Ok(exit::INTERRUPTED),
            replay => replay?,
        };
        if !replay.differing.is_empty() {
            anyhow::bail!(
                "the replay diverged: {} of {} files differ from the recording: {}",
                replay.differing.len(),
                replay.n_files,
                replay.differing.join(", ")
            );
        }
        if runs > 1 {
            stdout::print_note(&format!("replay {number} of {runs}: identical to the recording"));
        }
    }
    let files = recording.files.len();
    let code = super::run::check_run_and_print_verdict(dir)?;
    let times = if runs > 1 { format!(" {runs} times") } else { String::new() };
    stdout::print(&format!(
        "replayed{times}: all {files} files are byte-identical to the recording\n"
    ));
    Ok(code)
}

/// Converts a time from the report to the clock of the emulated machine.
fn to_vm_time_ms(dir: &RunDirectory, report_time_ms: u64) -> Result<u64> {
    crate::cli::show::ensure_time_is_within_run(dir, report_time_ms)?;
    let path = dir.history();
    let file = File::open(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let mut line = String::new();
    BufReader::new(file)
        .read_line(&mut line)
        .with_context(|| format!("cannot read {}", path.display()))?;
    let header: Value =
        codec::from_json(&line).context("cannot parse the first line of the history")?;
    let origin_ns = header["clock"]["origin_ns"].as_u64();
    Ok(report_time_ms + origin_ns.context("the history's header has no start time")? / 1_000_000)
}

/// Records and checks `count` alternative continuations of a recorded run from `at_ms`. Returns the
/// exit code of the worst verdict.
pub(in crate::cli) fn run_alternative_continuations(
    run: &RunDirectory,
    recording: &VmRecording,
    out: &Path,
    at_ms: u64,
    count: u32,
) -> Result<u8> {
    let clock_ms = to_vm_time_ms(run, at_ms)?;
    let plan = read_plan(&run.plan())?;
    let mut n_invalid = 0;
    let mut worst = Verdict::Valid;
    let progress = JobProgress::start(RunTime::Emulated(plan.expected_ms()));
    for number in 1..=count {
        progress.set_status(format!("branch {number} of {count}"));
        let dir = RunDirectory::create(out, plan.system.name(), plan.seed)
            .map_err(results_error_to_anyhow)?;
        let recorded = exact::record_divergent_run(recording, run, out, clock_ms, number, &dir);
        let Some(dir) = keep_or_discard_recording(dir, recorded)? else {
            return Ok(exit::INTERRUPTED);
        };
        if let Some(program) = TestedProgram::from_run_directory(run) {
            versioned_json::write(&dir.program_info_file(), PROGRAM_FORMAT, &program)
                .with_context(|| format!("cannot write {}", dir.program_info_file().display()))?;
        }
        checking::check_and_store(&dir)?;
        let stored = SavedVerdict::from_run_dir(&dir).context("cannot read the verdict")?;
        let rules: Vec<&str> = stored.violations().map(|finding| finding.rule.as_str()).collect();
        n_invalid += u32::from(!rules.is_empty());
        worst = Verdict::merge([worst, stored.verdict]);
        stdout::print(&format!(
            "branch {number}: {} {}  {}\n",
            stored.verdict,
            rules.join(", "),
            dir.display_path().display()
        ));
    }
    let branches = if count == 1 { "branch" } else { "branches" };
    let headline = format!("{n_invalid} of {count} {branches} had a violation");
    Ok(ResultSummary::verbatim(worst, "", headline).conclude())
}

/// Pauses a recorded run at `at_ms`, so that a debugger can attach on `port`.
pub(in crate::cli) fn pause_replay_for_debugger(
    run: &RunDirectory,
    recording: &VmRecording,
    out: &Path,
    at_ms: u64,
    port: u16,
) -> Result<u8> {
    match exact::replay_and_serve_gdb(recording, run, out, to_vm_time_ms(run, at_ms)?, port) {
        Err(error) if !error.is::<VmInterrupted>() => Err(error),
        _ => Ok(exit::VALID),
    }
}

/// Number of lines printed from the end of each node's log.
const LOG_TAIL_LINES: usize = 5;

/// Extracts the nodes' files as of `at_ms` into the run directory, and lists them with the end of
/// each log.
pub(in crate::cli) fn extract_node_files_at(
    run: &RunDirectory,
    out: &Path,
    at_ms: u64,
) -> Result<u8> {
    let Some(recording) = VmRecording::load(run)? else {
        return Err(usage(
            "`--at` requires a run that was recorded with `--exact`",
            format!("record the run with `{}`", exact_replay_command(&run.display_path(), out)),
        ));
    };
    let files = match exact::replay_and_collect_files_at(
        &recording,
        run,
        out,
        to_vm_time_ms(run, at_ms)?,
    ) {
        Err(error) if error.is::<VmInterrupted>() => return Ok(exit::INTERRUPTED),
        files => files?,
    };
    let to = run.replay_recording_dir().join(format!("at-{at_ms}ms"));
    let mut text = String::new();
    for (name, bytes) in files {
        let Ok(name) = name.strip_prefix("run/nodes") else { continue };
        let path = to.join(name);
        let parent = path.parent().unwrap_or(&to);
        fs::create_dir_all(parent)
            .with_context(|| format!("cannot create {}", parent.display()))?;
        fs::write(&path, &bytes).with_context(|| format!("cannot write {}", path.display()))?;
        text.push_str(&format!("{:>12}  {}\n", bytes.len(), name.display()));
        if name.ends_with("log.txt") {
            let log = String::from_utf8_lossy(&bytes);
            let lines: Vec<&str> = log.lines().collect();
            for line in &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..] {
                text.push_str(&format!("              {}\n", escape_text(line)));
            }
        }
    }
    stdout::print(&format!(
        "{text}these files were saved in {}\n",
        run.display_path_of(&to).display()
    ));
    Ok(exit::VALID)
}

/// Records runs with successive seeds until one violates `target_rule`, or any rule if that is
/// `None`, with `symptom`.
///
/// The VM has a single CPU, which rarely produces the interleavings that expose bugs. So from the
/// second attempt on, one node is also paused repeatedly for a few milliseconds.
pub(in crate::cli) fn record_until_violation(
    request: RecordRequest<'_>,
    target: Option<&TargetFailure>,
    max_attempts: u32,
) -> Result<u8> {
    let began = Instant::now();
    let progress = JobProgress::start(RunTime::Emulated(request.plan.expected_ms()));
    for number in 0..max_attempts {
        progress.set_status(format!("attempt {} of {max_attempts}", number + 1));
        let mut plan = request.plan.clone();
        if number > 0 {
            plan.schedule.push(build_stutter_fault(&plan, number)?);
        }
        let next = RecordRequest { plan, program: request.program.clone(), ..request };
        let seed = request.plan.seed.wrapping_add(number.into());
        let Some(dir) = record_run(next, seed)? else { return Ok(exit::INTERRUPTED) };
        checking::check_and_store(&dir)?;
        let run =
            SavedVerdict::from_run_dir(&dir).map(SavedVerdict::into_outcome).unwrap_or_default();
        let names: Vec<String> =
            run.violations.iter().map(|it| it.key.without_needs().to_string()).collect();
        let seen = if names.is_empty() { "no violation".into() } else { names.join(", ") };
        let took_s = began.elapsed().as_secs();
        stdout::print_note(&format!(
            "attempt {} of {max_attempts}: {seen}, after {took_s} s",
            number + 1
        ));
        if AttemptOutcome::new(&run, target) == AttemptOutcome::Hit {
            let run = dir.display_path();
            let code = super::run::check_run_and_print_verdict(dir)?;
            stdout::print(&format!(
                "reproduced the violation in attempt {}, after {took_s} s; replay it \
                 deterministically with `{}`\n",
                number + 1,
                exact_replay_command(&run, request.out)
            ));
            return Ok(code);
        }
    }
    let attempts = plural(max_attempts.into(), "attempt");
    stdout::print(&format!("the violation was not reproduced in {attempts}\n"));
    Ok(exit::UNKNOWN)
}

/// Returns a fault that repeatedly pauses one node for a few milliseconds, throughout the fault
/// phase. The node and the pause and run times vary with `attempt`.
fn build_stutter_fault(plan: &RunPlan, attempt: u32) -> Result<FaultInjection> {
    let mut nodes = node_names(plan.system.nodes());
    let index = attempt as usize % nodes.len();
    nodes.rotate_left(index);
    let target = json!({ "any": { "order": nodes } });
    let (stop_ms, run_ms) = (3 << (attempt % 4), 20 + 15 * (attempt % 5));
    let timing = &plan.timing;
    let id = plan.schedule.iter().map(|injection| injection.id + 1).max().unwrap_or_default();
    let injection = json!({
        "id": id,
        "at_ms": timing.warm_up_ms,
        "for_ms": timing.storm_ms,
        "fault": { "stutter": { "target": target, "stop_ms": stop_ms, "run_ms": run_ms } },
    });
    codec::from_value(&injection)
        .context("cannot add the `stutter` fault (repeated short pauses) to the plan")
}

/// Describes for `squall doctor` whether exact replay is available.
pub(in crate::cli) fn describe_replay_support() -> String {
    match exact::check_prerequisites() {
        Ok(with) => format!("\nexact replay (`--exact`): available, with {with}\n"),
        Err(error) => {
            let hint = error.downcast_ref::<UsageError>().map(UsageError::hint).unwrap_or_default();
            format!("\nexact replay (`--exact`): not available: {error:#}\n    {hint}\n")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_written_as_the_report_has_it() {
        for (text, ms) in [("12.4s", 12_400), ("12.4", 12_400), ("900ms", 900), ("0.0004s", 0)] {
            assert_eq!(parse_moment_ms(text).unwrap_or_default(), ms, "{text}");
        }
        for wrong in ["", "s", "-1s", "NaN", "1h", "1e99"] {
            assert!(parse_moment_ms(wrong).is_err(), "{wrong}");
        }
    }
}
