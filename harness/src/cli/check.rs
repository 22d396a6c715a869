//! Implements `squall check`, which checks a saved history. Every run ends with the same code, so
//! that both give the same verdict.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::Result;
use squall_checker::history::History;
use squall_checker::judge::{
    Chosen, Traces, has_levels, judge_by_external_model, judge_interpretations_at,
    judge_transactions,
};
use squall_checker::verdict::Verdict;

use super::interrupt::Interrupt;
use super::{page, proof};
use crate::exit::usage;
use crate::judging::{read_traces, store_replay, what_served};
use crate::memory;
use crate::model_program::{self, ModelProgram};
use crate::options::history_file::{self, Contents, HistoryArgs};
use crate::options::judging::{Deadline, JudgeArgs};
use crate::report::hints::{self, Done};
use crate::report::numbers::Numbers;
use crate::report::{Extent, Report, WitnessAt, stdout};
use crate::results::{Input, RunFolder};

/// What `squall check` takes.
#[derive(Debug, clap::Args)]
#[command(after_long_help = [history_file::FORMATS, model_program::HELP].join("\n\n"))]
pub(super) struct CheckArgs {
    /// Run directory or history file to check; `latest` is the most recent run, and `-` reads
    /// standard input
    #[arg(value_name = "RUN|FILE")]
    input: PathBuf,

    /// Directory that contains the saved runs and `latest`
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,

    /// Also print latencies, faults and node statistics
    #[arg(long, visible_alias = "verbose")]
    numbers: bool,

    #[command(flatten)]
    wishes: Wishes,

    /// Verify a proof written by `--proof` instead of running the checker. The exit code is 0 if
    /// the proof shows that every key is valid, 1 if it shows that a key is invalid, and 2 if it
    /// leaves keys undecided
    #[arg(long, value_name = "PROOF", conflicts_with_all = ["numbers", "picture", "report", "proof", "budget", "model"])]
    verify: Option<PathBuf>,

    #[command(flatten)]
    judging: JudgeArgs,

    #[command(flatten)]
    history: HistoryArgs,
}

impl CheckArgs {
    /// Parses a plain `squall check FILE` without clap, whose parser takes as long to build as a
    /// small history takes to check. Returns `None` for any other command line.
    pub(super) fn without_options(words: &[OsString]) -> Option<CheckArgs> {
        let [_, verb, input] = words else { return None };
        let is_path = input.as_encoded_bytes().first().is_some_and(|first| *first != b'-');
        (verb == "check" && is_path).then(|| CheckArgs {
            input: input.into(),
            out: "results".into(),
            numbers: false,
            wishes: Wishes::default(),
            verify: None,
            judging: JudgeArgs::default(),
            history: HistoryArgs::default(),
        })
    }
}

/// Files that the user wants beside the answer.
#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct Wishes {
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
}

/// Checks the run or history file named in `args`, or verifies a proof for it.
pub(super) fn check(args: &CheckArgs) -> Result<u8> {
    memory::explain_refusals();
    args.judging.refuse_contradiction()?;
    let input = history_file::open(&args.input, &args.out)?;
    if args.verify.is_some() || args.wishes.proof.is_some() {
        history_file::refuse_unnamed(&input.history())?;
    }
    if let Some(proof) = &args.verify {
        return proof::verify(proof, &input.history(), &args.history, args.judging.level);
    }
    let wanted = [&args.wishes.picture, &args.wishes.report, &args.wishes.proof];
    for path in wanted.into_iter().flatten() {
        refuse_to_overwrite(path, &input.history())?;
    }
    let done = Done::Check { numbers: args.numbers };
    judge_and_print(&input, &args.input, &args.history, &args.judging, &args.wishes, done)
}

/// Checks a run or history file, prints the verdict, saves it in the run directory if there is one,
/// and returns the exit code. `display_path` is the input's path for use in suggested commands.
pub(super) fn judge_and_print(
    input: &Input,
    typed: &Path,
    reading: &HistoryArgs,
    judging: &JudgeArgs,
    wishes: &Wishes,
    done: Done,
) -> Result<u8> {
    let command = judging.model_program.as_deref();
    // Only an HTML report, a proof and a model program need the operations' full contents.
    let is_outlined = input.folder().is_none()
        && wishes.report.is_none()
        && wishes.proof.is_none()
        && command.is_none();
    let is_verbatim = command.is_some();
    let reading = &HistoryArgs { model: judging.model, is_verbatim, ..reading.clone() };
    let contents = history_file::contents(&input.history(), reading, |file| {
        is_outlined && has_levels(file, judging.model)
    })?;
    if let (Contents::History(read), Some(_)) = (&contents, &wishes.proof) {
        history_file::refuse_unportable(&read.main.history, "a proof")?;
    }
    // A run handles signals itself.
    let interrupt = (done != Done::Run).then(Interrupt::watch).transpose()?;
    if let Some(interrupt) = interrupt.as_ref().filter(|_| contents.is_large()) {
        interrupt.start();
    }
    let interrupted = || interrupt.as_ref().is_some_and(Interrupt::asked);
    let deadline = judging.deadline();
    let stop = || interrupted() || deadline.passed();
    let limits = model_program::Limits {
        timeout: judging.model_timeout(),
        is_interrupted: &interrupted,
        is_over_budget: &|| deadline.passed(),
    };
    let mut program = command.map(|command| ModelProgram::start(command, limits)).transpose()?;
    let level = judging.level;
    let judging = judging.judging(&stop);
    let is_stored = input.folder().is_some();
    let extent = Extent {
        latencies: is_stored || wishes.report.is_some() || done != (Done::Check { numbers: false }),
        pictures: is_stored || wishes.picture.is_some(),
    };
    let judge = || match contents {
        Contents::Transactions(file) => {
            let (judgement, history) = judge_transactions(*file, &judging, level);
            let numbers = Numbers::of(&history, extent.latencies);
            (Report::on(&history, extent, judgement, numbers), history, None)
        }
        Contents::History(interpretations) => {
            let history = &interpretations.main.history;
            let of_nodes = input.folder().map(|folder| read_traces(folder, history));
            let traces = of_nodes.as_ref().map_or(Traces::Missing, Traces::AtHand);
            let report = Report::by(history, extent, || match &mut program {
                Some(model) => {
                    judge_by_external_model(&interpretations, traces, model, &judging.options)
                }
                None => judge_interpretations_at(&interpretations, traces, &judging, level),
            });
            let report = report.with_ignored_fields(interpretations.ignored_fields());
            (report, interpretations.main.history, of_nodes)
        }
    };
    let (mut report, history, of_nodes) = match &interrupt {
        Some(interrupt) => interrupt.during(judge),
        None => judge(),
    };
    program.map(ModelProgram::finish).transpose()?;
    report.objects.model_program = command.map(str::to_owned);
    let history = &history;
    say_what_ended(&mut report, &deadline);
    let ended_early = interrupt.as_ref().is_some_and(Interrupt::was_asked)
        && report
            .judgement
            .examination
            .objects
            .iter()
            .any(|object| object.verdict() == Verdict::Unknown);
    if ended_early {
        report.judgement.interrupted |= report.judgement.verdict == Verdict::Unknown;
        report.judgement.notes.push(
            "the check was interrupted; keys that were still undecided are reported as unknown"
                .into(),
        );
    }
    report.judgement.notes.extend(input.folder().and_then(what_served));
    say_what_was_guessed(history, &report);
    // Keep the stored verdict: it may be more complete, and it depends on no external model
    // program.
    let keeps_folder = ended_early || command.is_some();
    let witness_at = if keeps_folder { WitnessAt::Inline } else { store(input, &report)? };
    if let Some(path) = &wishes.picture {
        store_picture(path, &report)?;
    }
    // Save the replay plan first, since the report refers to it for hitting the same nodes.
    if let (Done::Run, Some(folder)) = (done, input.folder()) {
        store_replay(folder, history);
    }
    let folder = input.folder().filter(|_| !keeps_folder);
    let link = page::store(&report, history, of_nodes.as_ref(), folder, typed, &wishes.report)?;
    if let Some(path) = &wishes.proof {
        proof::store(path, &input.history(), history, &report.judgement, &judging)?;
    }
    if let Some(folder) = input.folder().filter(|_| stdout::is_brief()) {
        stdout::print(&report.brief_text(&witness_at, folder, &link));
    } else {
        stdout::print(&report.verdict_text(&witness_at));
        if done != (Done::Check { numbers: false }) {
            stdout::print(&report.numbers_text());
            // Timings go to stderr, since stdout must be identical on every machine.
            stdout::note(&format!("checked in {:.2} s", deadline.elapsed().as_secs_f64()));
        }
        stdout::print(&hints::text(&report, done, typed, input.folder()));
        stdout::print(&link);
    }
    if let (Done::Run, Some(folder)) = (done, input.folder()) {
        store_binary(folder, history);
    }
    Ok(report.exit_code())
}

/// Adds a note if the time budget cut the check short, unless all isolation levels were decided.
fn say_what_ended(report: &mut Report, deadline: &Deadline) {
    let levels = report.judgement.levels.as_ref();
    if levels.is_none_or(|levels| !levels.undecided.is_empty()) {
        report.judgement.notes.extend(deadline.note());
    }
}

/// Returns a usage error if the output `path` is the history file being checked.
fn refuse_to_overwrite(path: &Path, history: &Path) -> Result<()> {
    match (path.canonicalize(), history.canonicalize()) {
        (Ok(path), Ok(history)) if path == history => Err(usage(
            format!(
                "cannot write to `{}`: it is the history file that is being checked",
                path.display()
            ),
            "choose a different output file",
        )),
        _ => Ok(()),
    }
}

/// Prints which model was used, if it was inferred from the operation names.
fn say_what_was_guessed(history: &History, report: &Report) {
    let examination = &report.judgement.examination;
    if examination.chosen == Chosen::Guessed && !history.operations.is_empty() {
        let name = examination.model.name();
        stdout::note(&format!(
            "inferred the model from the operation names: checked as {name} (`--model {name}`)"
        ));
    }
}

/// Saves the verdict in the run directory. A write failure only prints a note, so that read-only
/// runs can be checked.
fn store(input: &Input, report: &Report) -> Result<WitnessAt> {
    let Some(folder) = input.folder() else {
        return Ok(WitnessAt::Inline);
    };
    match folder.write_judgement(&report.files()) {
        Ok(()) => Ok(WitnessAt::folder(folder)),
        Err(error) => {
            stdout::note(&format!("cannot save the verdict: {error}"));
            Ok(WitnessAt::Inline)
        }
    }
}

/// Also saves the history in binary format. The copy is a convenience, so errors are only logged.
fn store_binary(folder: &RunFolder, history: &History) {
    if let Err(error) = folder.write_binary_history(history) {
        tracing::warn!(%error, "cannot write the binary history");
    }
}

/// Writes the diagram of the violation to `path`, or explains why there is none.
fn store_picture(path: &Path, report: &Report) -> Result<()> {
    let Some(picture) = &report.picture else {
        stdout::note("no picture written: there is no safety violation to draw");
        return Ok(());
    };
    let is_svg = path.extension().is_some_and(|extension| extension == "svg");
    std::fs::write(path, if is_svg { &picture.svg } else { &picture.html }).map_err(|error| {
        usage(format!("cannot write `{}`: {error}", path.display()), "choose a writable path")
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::{Cli, Verb};

    #[test]
    fn the_shortcut_for_a_plain_check_agrees_with_clap() {
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        let plain = words("squall check h.jsonl");
        let Verb::Check(parsed) = Cli::parse_from(&plain).verb else { panic!("no check") };
        let shortcut = CheckArgs::without_options(&plain).unwrap();
        assert_eq!(format!("{shortcut:?}"), format!("{:?}", *parsed));
        for other in ["squall check -h", "squall check ", "squall check a b", "squall show a"] {
            assert!(CheckArgs::without_options(&words(other)).is_none(), "{other}");
        }
    }
}
