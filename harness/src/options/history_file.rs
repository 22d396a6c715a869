//! Reads a history file in any supported format, with the options that say how to interpret it.

mod source;

use std::io;
use std::path::Path;

use anyhow::Result;
use squall_checker::formats::{
    self, Chunking, EdnValue, FieldNames, Format, Independent, Interpretations, Order, ReadOptions,
    Spellings, TransactionFile,
};
use squall_checker::history::History;
use squall_checker::model::ModelChoice;

use self::source::{Bytes, Source};
use crate::exit::usage;
use crate::options::judging::threads;
use crate::pack::{self, Unpacked};
use crate::report::stdout;
use crate::results::results_error;
use crate::results::{self, Input, STANDARD_INPUT};

/// Description of the history formats, shown at the end of `squall check --help`.
pub(crate) const FORMATS: &str = r#"History formats (plain or gzip-compressed, in UTF-8 or UTF-16):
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
client must continue under a new process number.
  {"time":1000,"type":"invoke","process":0,"f":"write","key":"x","value":1}
  {"time":1500,"type":"invoke","process":1,"f":"read","key":"x","value":null}
  {"time":2000,"type":"ok","process":0,"f":"write","key":"x","value":1}
  {"time":2500,"type":"ok","process":1,"f":"read","key":"x","value":1}

The same read with one object per operation:
  {"proc":1,"f":"read","key":"x","arg":null,"res":1,"inv":1500,"ret":2500}"#;

/// How to read a history file.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct HistoryArgs {
    /// Format of the history file; the end of `squall check --help` describes each format [default:
    /// detected from the file's contents, which also works for other formats, such as CSV]
    #[arg(long, value_name = "FORMAT", value_parser = clap::builder::PossibleValuesParser::new(Format::ALL.map(Format::name)), help_heading = "History file")]
    pub(crate) format: Option<String>,

    #[command(flatten)]
    pub(crate) meaning: MeaningArgs,

    /// The model that the user named, which decides what ambiguous names mean.
    #[arg(skip)]
    pub(crate) model: Option<ModelChoice>,

    /// Whether functions, values and fields stay as the file has them, for a model program.
    #[arg(skip)]
    pub(crate) is_verbatim: bool,
}

/// What a foreign history cannot say about itself.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct MeaningArgs {
    /// Whether each value in the history is a `[key value]` tuple, as with `jepsen.independent`
    #[arg(
        long,
        value_name = "yes|no|auto",
        value_enum,
        default_value = "auto",
        help_heading = "History file"
    )]
    independent: Tuples,

    /// Initial value of every register, in EDN: 0, nil, '"a"'
    #[arg(long, value_name = "VALUE", value_parser = edn_value, help_heading = "History file")]
    init: Option<EdnValue>,

    /// Whether to order events by their timestamps or by their position in the file [default:
    /// whichever the file provides; if the two orders disagree, Squall checks both, and reports
    /// unknown if the verdicts differ]
    #[arg(long, value_name = "time|lines", value_enum, help_heading = "History file")]
    order: Option<By>,

    /// Names of fields and operations that Squall does not recognize, as comma-separated pairs of
    /// Squall's name and the file's name, such as `time=t_ns,process=worker,write=set`.
    /// `ignore=trace_id` ignores the field `trace_id`
    #[arg(long, value_name = "NAME=NAME_IN_FILE,…", help_heading = "History file")]
    fields: Vec<FieldNames>,

    /// Whether `1`, `1.0`, `"1"` and `[1]` count as the same value [default: Squall checks both
    /// interpretations, and reports unknown if the verdicts differ]
    #[arg(long, value_name = "exact|alike", value_enum, help_heading = "History file")]
    values: Option<Numbers>,

    /// Reject a file that is ambiguous, or that contains anything Squall does not recognize, except
    /// for fields listed in `--fields ignore=…`
    #[arg(long, help_heading = "History file")]
    strict: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Numbers {
    /// Treat them as different values
    Exact,
    /// Treat them as the same value
    Alike,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum By {
    /// Use the timestamps
    Time,
    /// Use the order of the lines, or their index fields
    Lines,
}

#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
enum Tuples {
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
    pub(crate) fn is_usual(&self) -> bool {
        let MeaningArgs { independent, init, order, fields, values, strict } = &self.meaning;
        self.format.is_none()
            && !strict
            && fields.iter().all(FieldNames::is_empty)
            && values.is_none()
            && order.is_none()
            && matches!(independent, Tuples::Auto)
            && (init.is_none() || self.begins_empty())
    }

    /// Returns the field name mapping from all `--fields` options, the model and the strictness.
    fn field_names(&self) -> FieldNames {
        // Merge repeated options, since a user may append a suggested `--fields` to earlier ones.
        let names =
            self.meaning.fields.iter().cloned().fold(FieldNames::default(), FieldNames::and);
        let names = self.model.into_iter().fold(names, FieldNames::for_model);
        let names = if self.is_verbatim { names.verbatim() } else { names };
        if self.meaning.strict { names.strict() } else { names }
    }

    /// Returns true if the user passed `--init nil`.
    pub(crate) fn begins_empty(&self) -> bool {
        self.meaning.init.is_some() && self.meaning.init == EdnValue::parse("nil")
    }
}

/// Parses a command-line argument as a single EDN value.
pub(crate) fn edn_value(text: &str) -> Result<EdnValue, String> {
    EdnValue::parse(text)
        .ok_or_else(|| "expected one EDN value: nil, 0, \"a\", :empty, …".to_owned())
}

/// Resolves `location` to a run directory or a history file, unpacking a packed run. If it is
/// another tool's directory, prints which file is used.
pub(crate) fn open(named: &Path, out_dir: &Path) -> Result<Input> {
    let input = results::open(named, out_dir).map_err(results_error)?;
    if let Input::File(path) = &input
        && pack::is_packed(path)
    {
        return unpack(path, out_dir);
    }
    if let Input::File(path) = &input
        && path.file_name() != named.file_name()
    {
        stdout::note(&format!(
            "using the history file found in the directory: `{}`",
            path.display()
        ));
    }
    Ok(input)
}

/// Unpacks a packed run, and prints which parts are missing and what remains possible.
fn unpack(file: &Path, out_dir: &Path) -> Result<Input> {
    let Unpacked { folder, faults } = pack::unpack(file, out_dir)?;
    stdout::note(&format!("unpacked to {}", folder.root().display()));
    faults.iter().for_each(|fault| stdout::note(fault));
    let has_plan = [folder.replay(), folder.plan()].iter().any(|path| path.is_file());
    if !folder.history().is_file() {
        stdout::note("the archive has no history, so the run can be replayed but not checked");
    } else if !has_plan {
        stdout::note(
            "the archive has no plan, so a replay will reconstruct the plan from the history",
        );
    }
    Ok(Input::Folder(folder))
}

/// Rejects standard input and directories, because a proof must read the history twice.
pub(crate) fn refuse_unnamed(path: &Path) -> Result<()> {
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
pub(crate) fn read(path: &Path, args: &HistoryArgs) -> Result<History> {
    Ok(understand(path, args)?.main.history)
}

/// Rejects a history with a field that `output_kind` (an export or a proof) cannot represent.
pub(crate) fn refuse_unportable(history: &History, what: &str) -> Result<()> {
    history.unportable_field().map_or(Ok(()), |field| {
        Err(usage(
            format!("{what} cannot represent the field `{}` of this history", field.escape_debug()),
            "run `squall check` on the original file, without `--proof` or `--verify`",
        ))
    })
}

/// Returns the note that tells the user which format was detected.
pub(crate) fn read_as(format: Format) -> String {
    format!("read as {} (`--format {}`)", format.describe(), format.name())
}

/// The parsed content of a history file.
pub(crate) enum Contents {
    /// Transactions that are checked directly, without building a general history.
    Transactions(Box<TransactionFile>),
    /// A general history, in each of its possible interpretations.
    History(Box<Interpretations>),
}

/// Up to this many operations, a check is practically instant unless it needs a search.
const OPERATIONS_FEW: usize = 10_000;

impl Contents {
    /// Returns true if the input is so large that even an easy check may take a while.
    pub(crate) fn is_large(&self) -> bool {
        let n_operations = match self {
            Contents::Transactions(file) => file.len(),
            Contents::History(history) => history.main.history.operations.len(),
        };
        n_operations > OPERATIONS_FEW
    }
}

/// Reads the file at `path` and prints its format unless it is Squall's. `can_check_directly`
/// decides whether a file of transactions can be checked without building a history.
pub(crate) fn contents(
    path: &Path,
    args: &HistoryArgs,
    fits: impl FnOnce(&TransactionFile) -> bool,
) -> Result<Contents> {
    let mut source = Source::open(path).map_err(|error| unreadable(path, &error))?;
    if args.is_usual()
        && let Some(file) = formats::transactions(&mut source, args.begins_empty()).filter(fits)
    {
        say_what_was_read(file.format, &file.notes);
        return Ok(Contents::Transactions(Box::new(file)));
    }
    let source = source.again().map_err(|error| unreadable(path, &error))?;
    Ok(Contents::History(Box::new(understand_bytes(source, path, args)?)))
}

fn unreadable(path: &Path, error: &io::Error) -> anyhow::Error {
    usage(format!("cannot read `{}`: {error}", path.display()), "")
}

fn say_what_was_read(format: Format, notes: &[String]) {
    if !matches!(format, Format::Squall | Format::Binary) {
        stdout::note(&read_as(format));
    }
    notes.iter().for_each(|note| stdout::note(note));
}

/// Reads the history at `path` in every plausible interpretation, and prints its format unless it
/// is Squall's.
pub(crate) fn understand(path: &Path, args: &HistoryArgs) -> Result<Interpretations> {
    let source = Source::open(path).and_then(Source::again);
    understand_bytes(source.map_err(|error| unreadable(path, &error))?, path, args)
}

fn understand_bytes(source: Bytes, path: &Path, args: &HistoryArgs) -> Result<Interpretations> {
    let options = ReadOptions {
        format: Format::ALL
            .into_iter()
            .find(|format| Some(format.name()) == args.format.as_deref()),
        independent: match args.meaning.independent {
            Tuples::Yes => Independent::Yes,
            Tuples::No => Independent::No,
            // A model program is written for one shape of values.
            Tuples::Auto if args.is_verbatim => Independent::No,
            Tuples::Auto => Independent::Auto,
        },
        initial: args.meaning.init.clone(),
        fields: args.field_names(),
        values: args.meaning.values.map(|values| match values {
            Numbers::Exact => Spellings::Exact,
            Numbers::Alike => Spellings::Alike,
        }),
        chunking: Chunking::on_threads(threads()),
    };
    let order = args.meaning.order.map(|by| match by {
        By::Time => Order::Time,
        By::Lines => Order::Lines,
    });
    let import = formats::understand(source, &options, order).map_err(|error| {
        // An error that already suggests an option needs no further hint.
        let says_it = error.to_string().contains("type `");
        let hint = "`squall check --help` lists the formats; choose one with `--format`";
        let hint = if says_it { "" } else { hint };
        usage(format!("{}: {error}", path.display()), hint)
    })?;
    // Do not announce a format that the user specified.
    say_what_was_read(options.format.map_or(import.format, |_| Format::Squall), &import.notes);
    Ok(import.interpretations)
}
