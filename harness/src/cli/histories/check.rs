//! Implements `squall check`, which checks a saved history. Every run ends with the same code, so
//! that both give the same verdict.

use std::borrow::Cow;
use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Result;
use squall_checker::check::Remedy;
use squall_checker::check::{CheckOptions, ModelChoiceSource, NodeTraceAvailability, Rule};
use squall_checker::files::{
    check_transaction_file, check_with_external_model, uses_isolation_checker,
};
use squall_checker::history::History;
use squall_checker::note::Note;
use squall_checker::trace::NodeTraces;
use squall_checker::transactions::IsolationLevel;
use squall_checker::verdict::Verdict;

use super::interrupt::InterruptHandler;
use crate::cli::{page, proof};
use crate::host::memory;
use crate::jobs::checking::history_file::proposal::TrialCheck;
use crate::jobs::checking::history_file::{self, HistoryArgs, HistoryFileContents};
use crate::jobs::checking::model_program::{self, ModelProgram};
use crate::jobs::checking::{
    note_if_server_is_child_process, read_traces, record_trace_violations, write_replay_plan,
};
use crate::plan::options::checking::{CheckDeadline, CheckerArgs};
use crate::report::hints::{self, ReportingSubcommand};
use crate::report::result_summary::SummaryLength;
use crate::report::{Report, ReportSections, TextReportLimits, WitnessLocation};
use crate::results::{CheckInput, RunDirectory, STANDARD_INPUT, history_files, ownership};
use crate::support::command_line::{TypedArguments, shell_quote_path};
use crate::support::console::json_output::{self, JsonArgs};
use crate::support::console::stdout;
use crate::support::exit::usage;

/// Arguments of `squall check`.
#[derive(Debug, clap::Args)]
#[command(after_long_help = [history_file::FORMATS_HELP, model_program::HELP].join("\n\n"))]
pub(in crate::cli) struct CheckArgs {
    /// Run directory or history file to check; `latest` is the most recent run, and `-` reads
    /// standard input
    #[arg(value_name = "RUN|FILE")]
    input: PathBuf,

    /// Further files, which are accepted only to say how to join them
    #[arg(hide = true)]
    further_inputs: Vec<PathBuf>,

    /// Directory that contains the saved runs and `latest`
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,

    /// Print the full report, with all evidence, latencies, faults and node statistics
    #[arg(long, visible_alias = "verbose")]
    numbers: bool,

    #[command(flatten)]
    json: JsonArgs,

    #[command(flatten)]
    wishes: CheckOutputArgs,

    /// Verify a proof written by `--proof` with code of its own. The exit code is 0 if
    /// the proof shows that every key is valid, 1 if it shows that a key is invalid, and 2 if it
    /// leaves keys undecided or the history has another verdict for other reasons
    #[
        arg(
            long, value_name = "PROOF",
            conflicts_with_all = ["numbers", "picture", "report", "proof", "budget", "model"]
        )
    ]
    verify: Option<PathBuf>,

    #[command(flatten)]
    judging: CheckerArgs,

    #[command(flatten)]
    history: HistoryArgs,
}

impl CheckArgs {
    /// Parses a plain `squall check FILE` without clap, whose parser takes as long to build as a
    /// small history takes to check. Returns `None` for any other command line.
    pub(in crate::cli) fn parse_fast_path(argv: &[OsString]) -> Option<CheckArgs> {
        let [_, command, input] = argv else { return None };
        let is_path = input.as_encoded_bytes().first().is_some_and(|first| *first != b'-');
        (command == "check" && is_path).then(|| CheckArgs {
            input: input.into(),
            further_inputs: Vec::new(),
            out: "results".into(),
            numbers: false,
            json: JsonArgs::default(),
            wishes: CheckOutputArgs::default(),
            verify: None,
            judging: CheckerArgs::default(),
            history: HistoryArgs::default(),
        })
    }
}

/// Optional output files to write in addition to the verdict.
#[derive(Debug, Clone, Default, clap::Args)]
pub(in crate::cli) struct CheckOutputArgs {
    /// Write a diagram of the violation to this file, as an HTML page; if the name ends in `.svg`,
    /// write only the image
    #[arg(long, value_name = "OUT.html")]
    picture: Option<PathBuf>,

    /// Write the full report to this file, as a self-contained HTML page; if the name ends in
    /// `.json`, write it as JSON
    #[arg(long, value_name = "OUT.html")]
    report: Option<PathBuf>,

    /// Write a proof of each key's verdict to this file, as JSON lines that `--verify` can check
    #[arg(long, value_name = "OUT.jsonl")]
    proof: Option<PathBuf>,

    /// The options that the commands in hints and reports repeat.
    #[arg(skip)]
    check_options: TypedArguments,
}

/// The arguments of `squall check` that do not affect the verdict.
const INPUT_AND_OUTPUTS: [&str; 7] = [
    TypedArguments::POSITIONAL,
    "--out",
    "--json",
    "--numbers",
    "--picture",
    "--report",
    "--proof",
];

/// Checks the run or history file named in `args`, or verifies a proof for it.
pub(in crate::cli) fn run_check(args: &CheckArgs) -> Result<u8> {
    args.json.apply()?;
    stdout::set_verbose(args.numbers);
    memory::enable_oom_message();
    args.judging.reject_conflicting_level()?;
    reject_several_files(args)?;
    let input = history_file::resolve_input(&args.input, &args.out)?;
    memory::name_history_in_oom_message(&input.history_path());
    if args.verify.is_some() || args.wishes.proof.is_some() {
        history_file::require_single_file(&input.history_path())?;
    }
    if let Some(proof) = &args.verify {
        return proof::verify_proof(
            proof,
            &input.history_path(),
            &args.history,
            args.judging.level(),
        );
    }
    let outputs = [&args.wishes.picture, &args.wishes.report, &args.wishes.proof];
    for path in outputs.into_iter().flatten() {
        ownership::ensure_not_input(path, &files_to_read(args, &input), input.run_dir())?;
    }
    let done = ReportingSubcommand::Check { numbers: args.numbers };
    let mut outputs = args.wishes.clone();
    // A plain check avoids clap; see `parse_fast_path`.
    if std::env::args_os().len() > 3 {
        outputs.check_options =
            TypedArguments::from_process::<CheckArgs>().without(&INPUT_AND_OUTPUTS);
    }
    check_and_print_verdict(&input, &args.input, &args.history, &args.judging, &outputs, done)
}

fn reject_several_files(args: &CheckArgs) -> Result<()> {
    if args.further_inputs.is_empty() {
        return Ok(());
    }
    let paths = std::iter::once(&args.input).chain(&args.further_inputs);
    if !paths.clone().all(|it| it.is_file()) {
        let second = args.further_inputs[0].display();
        return Err(usage(
            format!("unexpected argument '{second}' found"),
            "`squall check` takes one run or history file",
        ));
    }
    let quoted = Vec::from_iter(paths.map(|it| shell_quote_path(it)));
    Err(usage(
        format!("`squall check` takes one history, but got {} files", quoted.len()),
        format!(
            "if they are parts of one history, type `awk 1 {} | squall check -`. They need the same \
             fields, times from one clock, and a distinct name for each client",
            quoted.join(" ")
        ),
    ))
}

/// Checks a run or history file, prints the verdict, saves it in the run directory if there is one,
/// and returns the exit code. `display_path` is the input's path for use in suggested commands.
pub(in crate::cli) fn check_and_print_verdict(
    input: &CheckInput,
    display_path: &Path,
    history_args: &HistoryArgs,
    check_args: &CheckerArgs,
    outputs: &CheckOutputArgs,
    command_run: ReportingSubcommand,
) -> Result<u8> {
    let command = check_args.model_program.as_deref();
    let path = input.history_path();
    let is_verbatim = command.is_some();
    let reading = HistoryArgs { model: check_args.model, is_verbatim, ..history_args.clone() };
    let contents = read_input(input, &reading, check_args, outputs).map_err(|error| {
        let deadline = check_args.start_timer();
        let stop = || deadline.has_passed();
        let options = &check_args.to_check_options(&stop);
        let trial = TrialCheck { path: &path, args: &reading, options, level: check_args.level() };
        trial.refusal_with_command(display_path, &outputs.check_options).unwrap_or(error)
    })?;
    // A run handles signals itself.
    let interrupt =
        (command_run != ReportingSubcommand::Run).then(InterruptHandler::install).transpose()?;
    if let Some(interrupt) = interrupt.as_ref().filter(|_| contents.may_be_slow_to_check()) {
        interrupt.start_background_threads();
    }
    let interrupted = || interrupt.as_ref().is_some_and(InterruptHandler::poll_stop);
    let deadline = check_args.start_timer();
    let stop = || interrupted() || deadline.has_passed();
    let limits = model_program::ResponseLimits {
        timeout: check_args.model_timeout(),
        is_interrupted: &interrupted,
        is_over_budget: &|| deadline.has_passed(),
    };
    let mut program = command.map(|command| ModelProgram::start(command, limits)).transpose()?;
    let level = check_args.level();
    let is_other_question = level.is_some()
        || check_args.checked_model().is_some()
        || *history_args != HistoryArgs::default();
    let check_args = check_args.to_check_options(&stop);
    let is_stored = input.run_dir().is_some();
    let extent = ReportSections {
        latencies: is_stored
            || outputs.report.is_some()
            || command_run != (ReportingSubcommand::Check { numbers: false }),
        pictures: is_stored || outputs.picture.is_some(),
    };
    let run_checker =
        || check_contents(contents, input, (&check_args, level), program.as_mut(), extent);
    let (mut report, history, node_traces) = match &interrupt {
        Some(interrupt) => interrupt.run_interruptible(run_checker),
        None => run_checker(),
    };
    program.map(ModelProgram::finish).transpose()?;
    if let Some(Remedy::MapFields(fields, assumption @ None)) =
        report.judgement.findings.first_mut().and_then(|it| it.remedy.as_mut())
    {
        let trial = TrialCheck { path: &path, args: &reading, options: &check_args, level };
        *assumption = trial.find_assumption(fields);
    }
    report.objects.check_options = outputs.check_options.clone();
    let history = &history;
    add_budget_note(&mut report, &deadline);
    let ended_early = interrupt.as_ref().is_some_and(InterruptHandler::was_stop_requested)
        && note_undecided_keys(&mut report);
    report.judgement.notes.extend(input.run_dir().and_then(note_if_server_is_child_process));
    input.run_dir().inspect(|dir| report.quote_nodes(history, dir));
    report_inferred_model(history, &report);
    // The run keeps its own verdict if this one is less complete, or answers another question.
    let has_verdict = input.run_dir().is_some_and(|dir| dir.verdict().exists());
    let lacks_traces = report.judgement.findings.iter().any(|it| it.rule == Rule::Traces);
    let is_worse = is_other_question || lacks_traces || deadline.timeout_note().is_some();
    let is_foreign = input.own_run_dir().is_none();
    let is_read_only = is_foreign || ended_early || command.is_some() || has_verdict && is_worse;
    let witness_at =
        if is_read_only { WitnessLocation::Inline } else { save_verdict(input, &report)? };
    if let Some(path) = &outputs.picture {
        save_picture(path, &report)?;
    }
    // Save the replay plan first, since the report refers to it for hitting the same nodes.
    if let (ReportingSubcommand::Run, Some(dir)) = (command_run, input.run_dir()) {
        write_replay_plan(dir, history);
    }
    let dir = input.run_dir().filter(|_| !is_read_only);
    let link = page::save_report(
        &report,
        history,
        node_traces.as_ref(),
        dir,
        display_path,
        &outputs.report,
    )?;
    if let Some(path) = &outputs.proof {
        if report.judgement.has_several_models() {
            return Err(usage(
                "a proof cannot cover keys of different data types",
                "check the keys of each type in a file of their own",
            ));
        }
        proof::write_proof(path, &input.history_path(), history, &report.judgement, &check_args)?;
    }
    json_output::set_document(|| report.verdict_json());
    if stdout::is_verbose() {
        stdout::print(&report.long_text(&witness_at, &TextReportLimits::COMPACT));
        // Timings go to stderr, since stdout must be identical on every machine.
        stdout::print_note(&format!("checked in {:.2} s", deadline.elapsed().as_secs_f64()));
        stdout::print(&hints::format_hints(&report, command_run, display_path, input.run_dir()));
        stdout::print(&link);
    } else {
        let mut summary = report.summary(display_path, input.run_dir());
        if link.is_empty() {
            summary.next.extend(report.offer_page(display_path, input.run_dir()));
        }
        stdout::print(&summary.to_text(SummaryLength::Short));
        stdout::print(link.trim_start());
    }
    if let (ReportingSubcommand::Run, Some(dir)) = (command_run, input.run_dir()) {
        if record_trace_violations(dir, history, &report) {
            save_binary_history(dir, &history_file::read_history(&dir.history(), history_args)?);
        } else {
            save_binary_history(dir, history);
        }
    }
    Ok(report.exit_code())
}

/// Reads as much of the history as the check and its outputs need.
fn read_input(
    input: &CheckInput,
    history_args: &HistoryArgs,
    check_args: &CheckerArgs,
    outputs: &CheckOutputArgs,
) -> Result<HistoryFileContents> {
    // Only an HTML report, a proof and a model program need the operations' full contents.
    let is_outlined = input.run_dir().is_none()
        && outputs.report.is_none()
        && outputs.proof.is_none()
        && !history_args.is_verbatim;
    let path = input.history_path();
    let contents = if is_outlined {
        history_file::read_history_or_transactions(&path, history_args, |file| {
            uses_isolation_checker(file, check_args.checked_model())
        })?
    } else {
        let interpretations = history_file::read_history_interpretations(&path, history_args)?;
        HistoryFileContents::History(Box::new(interpretations))
    };
    if let (HistoryFileContents::History(read), Some(_)) = (&contents, &outputs.proof) {
        history_file::ensure_history_is_exportable(&read.main.history, "a proof")?;
    }
    Ok(contents)
}

/// Runs the checker. Also returns the history and the nodes' traces, for the pages and proofs.
fn check_contents(
    contents: HistoryFileContents,
    input: &CheckInput,
    (check_args, level): (&CheckOptions<'_>, Option<IsolationLevel>),
    program: Option<&mut ModelProgram<'_>>,
    extent: ReportSections,
) -> (Report, History, Option<NodeTraces>) {
    match contents {
        HistoryFileContents::Transactions(file) => {
            let (result, history) = check_transaction_file(*file, check_args, level);
            let check = || (result, Cow::Borrowed(&history));
            (
                Report::from_chosen_history(&history, extent, (check_args, level, true), check),
                history,
                None,
            )
        }
        HistoryFileContents::History(interpretations) => {
            let history = &interpretations.main.history;
            let node_traces = input.run_dir().map(|dir| read_traces(dir, history));
            let traces = node_traces
                .as_ref()
                .map_or(NodeTraceAvailability::Missing, NodeTraceAvailability::AtHand);
            let report = match program {
                Some(model) => Report::from_check(history, extent, || {
                    check_with_external_model(&interpretations, traces, model, &check_args.options)
                }),
                None => Report::from_file(&interpretations, traces, (check_args, level), extent),
            };
            let report = report.with_ignored_fields(interpretations.ignored_fields());
            (report, interpretations.main.history, node_traces)
        }
    }
}

/// Notes the keys that an interruption left undecided, and returns whether there are any.
fn note_undecided_keys(report: &mut Report) -> bool {
    let judgement = &mut report.judgement;
    let has_any = judgement.examination.objects.iter().any(|it| it.verdict() == Verdict::Unknown);
    if has_any {
        judgement.interrupted |= judgement.verdict == Verdict::Unknown;
        judgement.notes.push(Note::CheckInterrupted);
    }
    has_any
}

/// Adds a note to the report if the check ran out of time. The note is omitted if every isolation
/// level got a verdict anyway.
fn add_budget_note(report: &mut Report, deadline: &CheckDeadline) {
    let levels = report.judgement.levels.as_ref();
    if levels.is_none_or(|levels| !levels.undecided.is_empty()) {
        report.judgement.notes.extend(deadline.timeout_note());
    }
}

/// Returns the files that the check reads, apart from those of a run.
fn files_to_read(args: &CheckArgs, input: &CheckInput) -> Vec<PathBuf> {
    let mut paths = history_files(&input.history_path());
    paths.push(args.input.clone());
    if args.input == Path::new(STANDARD_INPUT) {
        paths.push("/dev/stdin".into());
    }
    let model_words = args.judging.model_program.as_deref().and_then(shlex::split);
    paths.extend(model_words.into_iter().flatten().map(PathBuf::from));
    paths
}

/// Prints which model was used, if it was inferred from the operation names.
fn report_inferred_model(history: &History, report: &Report) {
    let checked = &report.judgement.examination;
    let is_inferred = checked.chosen == ModelChoiceSource::Guessed
        && !report.asks_for_model()
        && !report.judgement.has_several_models();
    if is_inferred && !history.operations.is_empty() {
        let name = checked.model.name();
        stdout::print_note(&format!(
            "inferred the model from the operation names: checked as {name} (`--model {name}`)"
        ));
    }
}

/// Saves the verdict in the run directory. A write failure only prints a note, so that read-only
/// runs can be checked.
fn save_verdict(input: &CheckInput, report: &Report) -> Result<WitnessLocation> {
    let Some(dir) = input.run_dir() else {
        return Ok(WitnessLocation::Inline);
    };
    match report.save(dir) {
        Ok(()) => Ok(WitnessLocation::in_run_dir(dir)),
        Err(error) => {
            stdout::print_note(&format!("cannot save the verdict: {error}"));
            Ok(WitnessLocation::Inline)
        }
    }
}

/// Also saves the history in binary format. The copy is a convenience, so errors are only logged.
fn save_binary_history(dir: &RunDirectory, history: &History) {
    if let Err(error) = dir.write_binary_history(history) {
        tracing::warn!(%error, "cannot write the binary history");
    }
}

/// Writes the diagram of the violation to `path`, or explains why there is none.
fn save_picture(path: &Path, report: &Report) -> Result<()> {
    let Some(picture) = &report.picture else {
        stdout::print_note("no picture written: there is no safety violation to draw");
        return Ok(());
    };
    let is_svg = path.extension().is_some_and(|extension| extension == "svg");
    let text = if is_svg { &picture.svg } else { &picture.html };
    page::write_chosen_file(path, &mut |file| file.write_all(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::{Cli, CliCommand};

    #[test]
    fn the_shortcut_for_a_plain_check_agrees_with_clap() {
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        let plain = words("squall check h.jsonl");
        let CliCommand::Check(parsed) = Cli::parse_from(&plain).verb else { panic!("no check") };
        let shortcut = CheckArgs::parse_fast_path(&plain).unwrap();
        assert_eq!(format!("{shortcut:?}"), format!("{:?}", *parsed));
        for other in ["squall check -h", "squall check ", "squall check a b", "squall show a"] {
            assert!(CheckArgs::parse_fast_path(&words(other)).is_none(), "{other}");
        }
    }
}
