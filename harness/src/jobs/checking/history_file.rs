//! Reads a history file in any supported format, with the options that say how to interpret it.

pub(crate) mod proposal;
mod source;

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use squall_checker::files::TransactionFile;
use squall_checker::formats::{
    self, ChunkOptions, EdnValue, EventOrder, FieldMapping, HistoryFileInterpretations,
    HistoryFormat, HistoryInterpretations, IndependentKeyMode, ReadOptions, ValueEquality,
};
use squall_checker::history::History;
use squall_checker::history::error::{HistoryReadError, ReadErrorKind};
use squall_checker::model::ModelChoice;

use self::source::{BoxedReader, RewindableReader};
use crate::jobs::pack::{self, UnpackedRun};
use crate::plan::options::checking::thread_count;
use crate::results::results_error_to_anyhow;
use crate::results::{self, CheckInput, STANDARD_INPUT};
use crate::support::command_line::shell_quote_path;
use crate::support::console::formatting::plural;
use crate::support::console::stdout;
use crate::support::exit::usage;

/// Description of the history formats, shown at the end of `squall check --help`.
pub(crate) const FORMATS_HELP: &str = r#"History formats (plain or gzip-compressed, in UTF-8 or UTF-16):
  squall        one JSON object per line, two lines per operation (first example below)
  operations    one JSON object per operation (second example below)
  edn           Jepsen's history.edn
  jepsen-log    Jepsen's jepsen.log, console output or history.txt
  porcupine-kv  Porcupine's key-value operations
  etcd          operations.json from etcd's robustness tests, or their report directory
  sqh           Squall's binary history

JSON objects may also be in one array, span several lines, or follow the timestamp of a log line.

In this example, "time" is in nanoseconds. "type" is "invoke" when an operation starts, and then
"ok" (it took effect), "fail" (it did not and never will) or "info" (the outcome is unknown). A
process is identified by a number or a name, and runs one operation at a time. After an "info", the
client may continue under a new process number, which begins a new session.
  {"time":1000,"type":"invoke","process":0,"f":"write","key":"x","value":1}
  {"time":1500,"type":"invoke","process":1,"f":"read","key":"x","value":null}
  {"time":2000,"type":"ok","process":0,"f":"write","key":"x","value":1}
  {"time":2500,"type":"ok","process":1,"f":"read","key":"x","value":1}

The same read with one object per operation:
  {"proc":1,"f":"read","key":"x","arg":null,"res":1,"inv":1500,"ret":2500}"#;

/// How to read a history file.
#[derive(Debug, Clone, Default, PartialEq, clap::Args)]
pub(crate) struct HistoryArgs {
    /// Format of the history file; the end of `squall check --help` describes each format [default:
    /// detected from the file's contents, which also works for other formats, such as CSV]
    #[
        arg(
            long, value_name = "FORMAT",
            value_parser = clap::builder::PossibleValuesParser::new(
                HistoryFormat::ALL.map(HistoryFormat::name)
            ), help_heading = "History file"
        )
    ]
    pub(crate) format: Option<String>,

    #[command(flatten)]
    pub(crate) meaning: HistorySemanticsArgs,

    /// The model that the user named, which decides what ambiguous names mean.
    #[arg(skip)]
    pub(crate) model: Option<ModelChoice>,

    /// Whether functions, values and fields stay as the file has them, for a model program.
    #[arg(skip)]
    pub(crate) is_verbatim: bool,
}

/// Options for interpreting another tool's history, where the file itself is ambiguous.
#[derive(Debug, Clone, Default, PartialEq, clap::Args)]
pub(crate) struct HistorySemanticsArgs {
    /// Whether each value in the history is a `[key value]` tuple, as with `jepsen.independent`
    #[arg(
        long,
        value_name = "yes|no|auto",
        value_enum,
        default_value = "auto",
        help_heading = "History file"
    )]
    independent: IndependentKeysArg,

    /// Initial value of every register, in EDN: 0, nil, '"a"'
    #[
        arg(
            long, value_name = "VALUE", value_parser = parse_edn_value,
            help_heading = "History file"
        )
    ]
    init: Option<EdnValue>,

    /// Whether to order events by their timestamps or by their position in the file [default:
    /// whichever the file provides; if the two orders disagree, Squall checks both, and reports
    /// unknown if the verdicts differ]
    #[arg(long, value_name = "time|lines", value_enum, help_heading = "History file")]
    order: Option<EventOrderArg>,

    /// Names of fields and operations that Squall does not recognize, as comma-separated pairs of
    /// Squall's name and the file's name, such as `time=t_ns,process=worker,write=set`.
    /// `ignore=note` ignores the field `note`; in a home-made file, a field that is neither
    /// recognized, harmless nor ignored makes the verdict unknown
    #[arg(long, value_name = "NAME=NAME_IN_FILE,…", help_heading = "History file")]
    fields: Vec<FieldMapping>,

    /// Whether `1`, `1.0`, `"1"` and `[1]` count as the same value or key [default: Squall checks both
    /// interpretations, and reports unknown if the verdicts differ]
    #[arg(long, value_name = "exact|alike", value_enum, help_heading = "History file")]
    values: Option<ValueEqualityArg>,

    /// Reject a file that is ambiguous, or that contains anything Squall does not recognize, except
    /// for fields listed in `--fields ignore=…`
    #[arg(long, help_heading = "History file")]
    strict: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, clap::ValueEnum)]
enum ValueEqualityArg {
    /// Treat them as different values
    Exact,
    /// Treat them as the same value
    Alike,
}

#[derive(Debug, Clone, Copy, PartialEq, clap::ValueEnum)]
enum EventOrderArg {
    /// Use the timestamps
    Time,
    /// Use the order of the lines, or their index fields
    Lines,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, clap::ValueEnum)]
enum IndependentKeysArg {
    /// Values are tuples, and each key is checked separately
    Yes,
    /// All operations act on one object
    No,
    /// Detect tuples automatically, and print the choice
    #[default]
    Auto,
}

impl HistoryArgs {
    /// Returns true if all options have their defaults; `--init nil` also counts as a default.
    pub(crate) fn is_default(&self) -> bool {
        let HistorySemanticsArgs { independent, init, order, fields, values, strict } =
            &self.meaning;
        self.format.is_none()
            && !strict
            && fields.iter().all(FieldMapping::is_empty)
            && values.is_none()
            && order.is_none()
            && matches!(independent, IndependentKeysArg::Auto)
            && (init.is_none() || self.is_initial_value_nil())
    }

    /// Returns the mapping from the file's field names to Squall's. It merges all `--fields`
    /// options, and also reflects `--model` and `--strict`.
    fn field_mapping(&self) -> FieldMapping {
        // Merge repeated options, since a user may append a suggested `--fields` to earlier ones.
        let names =
            self.meaning.fields.iter().cloned().fold(FieldMapping::default(), FieldMapping::merge);
        let names = self.model.into_iter().fold(names, FieldMapping::for_model);
        let names = if self.is_verbatim { names.verbatim() } else { names };
        if self.meaning.strict { names.strict() } else { names }
    }

    /// Returns true if the user passed `--init nil`.
    pub(crate) fn is_initial_value_nil(&self) -> bool {
        self.meaning.init.is_some() && self.meaning.init == EdnValue::parse("nil")
    }
}

/// Parses a command-line argument as a single EDN value.
pub(crate) fn parse_edn_value(text: &str) -> Result<EdnValue, String> {
    EdnValue::parse(text)
        .ok_or_else(|| "expected one EDN value: nil, 0, \"a\", :empty, …".to_owned())
}

/// Finds the run directory or history file that `location` refers to. A run archive is first
/// unpacked into `out_dir`. For a results directory of another tool, prints which history file was
/// chosen.
pub(crate) fn resolve_input(location: &Path, out_dir: &Path) -> Result<CheckInput> {
    let input = results::open(location, out_dir).map_err(results_error_to_anyhow)?;
    if let CheckInput::File(path) = &input
        && pack::is_packed(path)
    {
        return unpack_run(path, out_dir);
    }
    if let CheckInput::File(path) = &input
        && path.file_name() != location.file_name()
    {
        let mut note =
            format!("using the history file found in the directory: `{}`", path.display());
        let n_others = results::count_jepsen_runs(location).saturating_sub(1);
        if n_others > 0 {
            note += &format!(
                "; choosing the latest run leaves out {}",
                plural(n_others as u64, "other run")
            );
        }
        stdout::print_note(&note);
    }
    Ok(input)
}

/// Unpacks a run archive into `out_dir`. If it lacks the history or the plan, prints how that
/// limits checking or replaying.
fn unpack_run(file: &Path, out_dir: &Path) -> Result<CheckInput> {
    let UnpackedRun { run_dir: folder, problems } = pack::unpack(file, out_dir)?;
    stdout::print_note(&format!("unpacked to {}", folder.root().display()));
    problems.iter().for_each(|problem| stdout::print_note(problem));
    let has_plan = [folder.replay_plan_file(), folder.plan()].iter().any(|path| path.is_file());
    if !folder.history().is_file() {
        stdout::print_note(
            "the archive has no history, so the run can be replayed but not checked",
        );
    } else if !has_plan {
        stdout::print_note(
            "the archive has no plan, so a replay will reconstruct the plan from the history",
        );
    }
    Ok(CheckInput::Folder(folder))
}

/// Fails if `path` is standard input or a directory. `--proof` and `--verify` need a single file,
/// because they read the history twice.
pub(crate) fn require_single_file(path: &Path) -> Result<()> {
    if path == Path::new(STANDARD_INPUT) || path.is_dir() {
        return Err(usage(
            "`--proof` and `--verify` read the history twice, so it must be a single file, not \
             standard input or a directory",
            "save the history to a file first",
        ));
    }
    Ok(())
}

/// Reads the history at `path` in its most likely interpretation.
pub(crate) fn read_history(path: &Path, args: &HistoryArgs) -> Result<History> {
    Ok(read_history_interpretations(path, args)?.main.history)
}

/// Fails if the history has a field that an export or a proof file cannot represent. `output_name`
/// names that output in the error message.
pub(crate) fn ensure_history_is_exportable(history: &History, output_name: &str) -> Result<()> {
    history.unexportable_field().map_or(Ok(()), |field| {
        Err(usage(
            format!(
                "{output_name} cannot represent the field `{}` of this history",
                field.escape_debug()
            ),
            "run `squall check` on the original file, without `--proof` or `--verify`",
        ))
    })
}

/// Returns the note that tells the user which format was detected.
pub(crate) fn detected_format_note(format: HistoryFormat) -> String {
    format!("read as {} (`--format {}`)", format.describe(), format.name())
}

/// The parsed content of a history file.
pub(crate) enum HistoryFileContents {
    /// A file of transactions only. It is checked as it is, which avoids converting it to a
    /// [`History`].
    Transactions(Box<TransactionFile>),
    /// A parsed history. If the file can be read in several ways, this holds one history for each.
    History(Box<HistoryInterpretations>),
}

/// Up to this many operations, a check is practically instant unless it needs a search.
const SMALL_HISTORY_OPERATIONS: usize = 10_000;

impl HistoryFileContents {
    /// Returns true if the input is so large that even an easy check may take a while.
    pub(crate) fn may_be_slow_to_check(&self) -> bool {
        let n_operations = match self {
            HistoryFileContents::Transactions(file) => file.len(),
            HistoryFileContents::History(history) => history.main.history.operations.len(),
        };
        n_operations > SMALL_HISTORY_OPERATIONS
    }
}

/// Reads the history file at `path`, and prints the detected format if it is another tool's.
///
/// A file of transactions is not converted to a history if `can_check_directly` returns true for
/// it.
pub(crate) fn read_history_or_transactions(
    path: &Path,
    args: &HistoryArgs,
    can_check_directly: impl FnOnce(&TransactionFile) -> bool,
) -> Result<HistoryFileContents> {
    let mut source = RewindableReader::open(path).map_err(|error| read_error(path, &error))?;
    if args.is_default()
        && let Some(file) =
            squall_checker::files::read_transactions(&mut source, args.is_initial_value_nil())
                .filter(can_check_directly)
    {
        print_import_notes(file.format, &file.notes);
        return Ok(HistoryFileContents::Transactions(Box::new(file)));
    }
    let source = source.rewind().map_err(|error| read_error(path, &error))?;
    Ok(HistoryFileContents::History(Box::new(parse_history_interpretations(source, path, args)?)))
}

fn read_error(path: &Path, error: &io::Error) -> anyhow::Error {
    usage(format!("cannot read `{}`: {error}", path.display()), "")
}

/// A replay reads its history several times.
fn is_first_reading(path: &Path) -> bool {
    thread_local!(static LAST: Cell<PathBuf> = Cell::default());
    LAST.replace(path.to_owned()) != path
}

fn print_import_notes(format: HistoryFormat, notes: &[String]) {
    if !matches!(format, HistoryFormat::Squall | HistoryFormat::Binary) {
        stdout::print_note(&detected_format_note(format));
    }
    notes.iter().for_each(|note| stdout::print_note(note));
}

/// Reads the history at `path`. If the file is ambiguous, returns one history for each plausible
/// reading. Prints the detected format if it is another tool's.
pub(crate) fn read_history_interpretations(
    path: &Path,
    args: &HistoryArgs,
) -> Result<HistoryInterpretations> {
    let source = RewindableReader::open(path).and_then(RewindableReader::rewind);
    parse_history_interpretations(source.map_err(|error| read_error(path, &error))?, path, args)
}

fn import_file(
    source: BoxedReader,
    path: &Path,
    args: &HistoryArgs,
) -> Result<HistoryFileInterpretations, HistoryReadError> {
    let options = ReadOptions {
        format: HistoryFormat::ALL
            .into_iter()
            .find(|format| Some(format.name()) == args.format.as_deref()),
        independent: match args.meaning.independent {
            IndependentKeysArg::Yes => IndependentKeyMode::Yes,
            IndependentKeysArg::No => IndependentKeyMode::No,
            // A model program is written for one shape of values.
            IndependentKeysArg::Auto if args.is_verbatim => IndependentKeyMode::No,
            IndependentKeysArg::Auto => IndependentKeyMode::Auto,
        },
        initial: args.meaning.init.clone(),
        fields: args.field_mapping(),
        values: args.meaning.values.map(|values| match values {
            ValueEqualityArg::Exact => ValueEquality::Exact,
            ValueEqualityArg::Alike => ValueEquality::Alike,
        }),
        chunking: ChunkOptions::with_threads(thread_count()),
    };
    let order = args.meaning.order.map(|by| match by {
        EventOrderArg::Time => EventOrder::Time,
        EventOrderArg::Lines => EventOrder::Lines,
    });
    let reopen = (path != Path::new(STANDARD_INPUT) && path.is_file()).then(|| {
        let path = path.to_owned();
        Arc::new(move || Ok(Box::new(File::open(&path)?) as BoxedReader)) as formats::ReopenFile
    });
    formats::read_interpretations(source, reopen, &options, order)
}

fn parse_history_interpretations(
    source: BoxedReader,
    path: &Path,
    args: &HistoryArgs,
) -> Result<HistoryInterpretations> {
    let import = import_file(source, path, args).map_err(|error| {
        // An error that already names an option needs no further hint.
        let has_own_hint = ["type `", "`--"].iter().any(|it| error.to_string().contains(it));
        let hint = match error.kind {
            // The format was recognised, so another one would not help.
            ReadErrorKind::Row(_) | ReadErrorKind::OfClient(_) => "see docs/formats.md",
            _ => "`squall check --help` lists the formats; choose one with `--format`",
        };
        let hint = if has_own_hint { "" } else { hint };
        let message =
            format!("{}: {}", path.display(), name_file_in_command(&error.to_string(), path));
        usage(message, hint)
    })?;
    // Do not announce a format that the user specified.
    if is_first_reading(path) {
        let format = if args.format.is_some() { HistoryFormat::Squall } else { import.format };
        print_import_notes(format, &import.notes);
    }
    Ok(import.interpretations)
}

/// Replaces `FILE` in the command that `error` suggests with `path`, which the checker does not know.
fn name_file_in_command(error: &str, path: &Path) -> String {
    match error.rsplit_once("type `").filter(|_| path.is_file()) {
        Some((before, command)) => {
            let file = format!(" {}", shell_quote_path(path));
            format!("{before}type `{}", command.replacen(" FILE", &file, 1))
        }
        None => error.to_owned(),
    }
}
