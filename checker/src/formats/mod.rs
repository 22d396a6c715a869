//! Other people's histories: which format a file has, and how each becomes a [`History`].
//!
//! ```text
//! format            file                 looks like Squall            history::read
//! {"time":10,"type":"invoke","process":3,"f":"write","key":"k","value":17} Binary
//! history::binary      the bytes 89 53 51 48 OperationLines    operation_lines
//! {"proc":3,"f":"read","key":"17","arg":null,"res":42,"inv":1000,"ret":2500} Edn
//! edn, assemble        {:process 0, :type :invoke, :f :read, :value nil} PorcupineKv       edn,
//! assemble        {:process 9, :type :invoke, :f :append, :key "0", :value "x 9 0 y"} JepsenLog
//! jepsen_log, assemble INFO  jepsen.util - 3   :invoke   :cas   [3 0] Etcd              etcd
//! {"ClientId":1,"Input":{"Type":"range","Range":{"Start":"k",…}},"Call":1000,"Output":…,"Return":2000}
//! ```
//!
//! [`text`] makes plain lines of whatever a file is packed, encoded or arranged with. [`detect`]
//! looks at the begin of a file, [`read`] reads it, [`export`] writes EDN that Knossos and Elle
//! accept. Files whose fields have other names are read by [`records`]. Compare-and-sets arrive as
//! [`Function::Cas`](crate::history::operation::Function::Cas) with their two values as a
//! [pair](crate::history::values::ValueTable::pair).

mod assemble;
mod detect;
mod edn;
mod entry;
mod etcd;
pub mod export;
mod foreign;
mod header;
mod independent;
pub mod interpret;
mod jepsen_log;
mod keys;
mod normalize;
pub(crate) mod operation_lines;
mod promises;
mod records;
mod rename;
mod route;
#[cfg(test)]
mod tests;
mod text;
mod transactions;

use std::cell::RefCell;
use std::io::{BufReader, Read};

pub use self::detect::detect;
use self::detect::{Notation, has_header};
pub use self::independent::Independent;
use self::interpret::Given;
pub use self::interpret::{Interpretation, Interpretations, Order, Spellings};
pub(crate) use self::normalize::leftovers::listed;
use self::normalize::{functions, leftovers, nested};
pub use self::records::FieldNames;
use self::records::Writing;
pub(crate) use self::records::is_function;
use self::route::Route;
use self::text::{Findings, Open, Text};
pub use self::transactions::{TransactionFile, transactions};
use crate::history::History;
use crate::history::binary;
pub use crate::history::chunks::Chunking;
use crate::history::error::{ReadError, ReadErrorKind};

/// Buffer size for formats that are not read in chunks. All of it is touched even for a short file.
const READ_BYTES: usize = 64 << 10;

/// A supported history file format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// Squall's JSON lines, with two lines per operation.
    Squall,
    /// Squall's binary history (`.sqh`).
    Binary,
    /// One JSON line per operation, as `histgen` writes them.
    OperationLines,
    /// Jepsen's EDN.
    Edn,
    /// Porcupine's key-value histories: EDN with `:key` and the functions get, put and append.
    PorcupineKv,
    /// Jepsen's log, its console, or its `history.txt`.
    JepsenLog,
    /// Operations that etcd's robustness tests save.
    Etcd,
}

impl Format {
    /// All formats.
    pub const ALL: [Format; 7] = [
        Format::Squall,
        Format::Binary,
        Format::OperationLines,
        Format::Edn,
        Format::PorcupineKv,
        Format::JepsenLog,
        Format::Etcd,
    ];

    /// Returns the format's name on the command line, such as `jepsen-log`.
    pub fn name(self) -> &'static str {
        match self {
            Format::Squall => "squall",
            Format::Binary => "sqh",
            Format::OperationLines => "operations",
            Format::Edn => "edn",
            Format::PorcupineKv => "porcupine-kv",
            Format::JepsenLog => "jepsen-log",
            Format::Etcd => "etcd",
        }
    }

    /// Returns a human-readable description of the format.
    pub fn describe(self) -> &'static str {
        match self {
            Format::Squall => "Squall's JSON lines",
            Format::Binary => "Squall's binary history",
            Format::OperationLines => "one operation per JSON line",
            Format::Edn => "Jepsen's EDN",
            Format::PorcupineKv => "Porcupine's key-value operations",
            Format::JepsenLog => "a Jepsen log",
            Format::Etcd => "operations of etcd's robustness tests",
        }
    }
}

/// An EDN value supplied by the user.
#[derive(Debug, Clone, PartialEq)]
pub struct EdnValue(edn::Form);

impl EdnValue {
    /// Parses one EDN form, such as `nil`, `0`, `"a"` or `:empty`.
    pub fn parse(text: &str) -> Option<EdnValue> {
        edn::json::reread(text).map(EdnValue)
    }
}

/// Converts a history value from JSON text to EDN text.
pub(crate) fn edn_text(json: &str) -> String {
    edn::json::form_of(json).to_string()
}

/// Options for reading a history, which supply what the file itself does not state.
#[derive(Debug, Clone, Default)]
pub struct ReadOptions {
    /// The file format, or `None` to detect it from the start of the file.
    pub format: Option<Format>,
    /// Whether EDN values are `[key value]` tuples, as in `jepsen.independent`.
    pub independent: Independent,
    /// Initial register value in EDN and log files; nil if `None`. It is imported as `null`, the
    /// checkers' initial state. If it is not nil, a read of nil is ignored, as in Knossos.
    pub initial: Option<EdnValue>,
    /// User-supplied meanings for the names in the file that Squall does not know.
    pub fields: FieldNames,
    /// Whether different representations of a value are equal. With `None`, both are tried.
    pub values: Option<Spellings>,
    /// Thread count and chunk size for reading JSON lines. They do not affect the result.
    pub chunking: Chunking,
}

/// An imported history, with notes for the user.
#[derive(Debug, Clone)]
pub struct Import {
    /// The history in its most likely interpretation.
    pub history: History,
    /// The format that the file was read as.
    pub format: Format,
    /// One-line notes on the guesses made while reading.
    pub notes: Vec<String>,
}

/// An imported file with all of its plausible interpretations.
#[derive(Debug, Clone)]
pub struct Understood {
    /// The histories that the file may describe.
    pub interpretations: Interpretations,
    /// The format that the file was read as.
    pub format: Format,
    /// One-line notes on the guesses made while reading.
    pub notes: Vec<String>,
}

/// Reads a history file of any format and returns its most likely interpretation.
///
/// # Errors
/// If the source cannot be read, is malformed, or has contradictory operations. The error gives the
/// line, and the column and operation where the format has them.
pub fn read(mut source: impl Read + Send, options: &ReadOptions) -> Result<Import, ReadError> {
    let mut understood = understand_as(&mut source, options, None, false)?;
    understood.notes.extend(understood.interpretations.omissions());
    Ok(Import {
        history: understood.interpretations.main.history,
        format: understood.format,
        notes: understood.notes,
    })
}

/// Reads a history file of any format and returns every plausible interpretation.
///
/// # Errors
/// As for [`read()`], and if the history does not support the requested `order`.
pub fn understand(
    mut source: impl Read + Send,
    options: &ReadOptions,
    order: Option<Order>,
) -> Result<Understood, ReadError> {
    understand_as(&mut source, options, order, true)
}

/// Reads and interprets a file. Not generic, so that the readers are compiled in this crate, at its
/// optimisation level.
fn understand_as(
    source: &mut (dyn Read + Send),
    options: &ReadOptions,
    order: Option<Order>,
    all: bool,
) -> Result<Understood, ReadError> {
    let Raw { mut history, format, mut notes, open } = read_raw(source, options)?;
    history.header.as_ref().map_or(Ok(()), promises::check)?;
    let fields = &options.fields;
    let dropped = functions::drop_ignored(&mut history, fields);
    leftovers::check_given_names(&history, fields, &dropped)?;
    if !history.is_recorded() && !fields.is_verbatim() {
        functions::translate(&mut history, fields, format, &open);
        nested::open_objects(&mut history, fields);
    }
    if matches!(format, Format::Edn | Format::PorcupineKv | Format::JepsenLog) {
        history.annotations_mut().is_edn = true;
    }
    let question = RefCell::default();
    let given = Given { format, options, order, open: &open, question: &question };
    let (mut interpretations, guessed) = interpret::with_all_answers(history, given, all)?;
    notes.extend(guessed);
    if all {
        interpret::add_turns(&mut interpretations, fields, &open);
    }
    interpretations.lacks_real_time = open.lacks_begins || open.lacks_ends;
    interpretations.doubted.clone_from(&open.doubted);
    interpretations.dropped_functions = dropped;
    let ignored = leftovers::ignored_fields(&interpretations.main.history, fields);
    interpretations.ignored_fields.splice(..0, ignored);
    if fields.is_strict() {
        leftovers::check_strictly(&interpretations, &open)?;
    }
    Ok(Understood { interpretations, format, notes })
}

/// A parsed file whose values have not been interpreted yet.
struct Raw {
    history: History,
    format: Format,
    notes: Vec<String>,
    /// Ambiguities caused by field names that are not Squall's own.
    open: Open,
}

fn read_raw(source: &mut (dyn Read + Send), options: &ReadOptions) -> Result<Raw, ReadError> {
    let findings = Findings::default();
    let refused = |kind| ReadError { line: 1, column: None, operation: None, kind };
    let text = Text::open(source, &findings).map_err(|error| refused(error.into()))?;
    let mut text = without_line_numbers(text, &findings).map_err(|error| refused(error.into()))?;
    let header = header::take_foreign(&mut text);
    let text = text.unwrapped(&findings).map_err(|error| refused(error.into()))?;
    let route = route::choose(text, &options.fields, options.format, &findings);
    let (read, format) = match route.map_err(refused)? {
        Route::Known(text) => {
            let text = prepared(text, options.format, &findings).map_err(refused)?;
            let format = options.format.unwrap_or_else(|| detect(&text.head));
            (read_known(text, format, options, &findings), format)
        }
        Route::Records(text, sample, format) => {
            let (source, given) = (text.into_source(), &options.fields);
            (records::read(source, &sample, given, &findings, options.chunking), format)
        }
    };
    let open = findings.take_open();
    let (mut history, notes) = findings.conclude(read)?;
    history.header = history.header.or(header);
    Ok(Raw { history, format, notes, open })
}

/// Parses a text whose field names are those of a known format.
fn read_known(
    text: Text<'_>,
    format: Format,
    options: &ReadOptions,
    findings: &Findings,
) -> Result<History, ReadError> {
    let source = text.into_source();
    let buffered = |source| BufReader::with_capacity(READ_BYTES, source);
    match format {
        Format::Squall => History::read_raw(source, options.chunking),
        Format::Binary => binary::read(source, options.chunking.threads),
        Format::OperationLines => operation_lines::read(source, options.chunking),
        Format::Edn | Format::PorcupineKv => edn::operations::read(buffered(source), format),
        Format::Etcd => etcd::read(buffered(source), findings),
        Format::JepsenLog => jepsen_log::read(buffered(source), findings)
            .and_then(|log| assemble::history(log.entries, log.lines, log.rules)),
    }
}

/// Strips leading line numbers from `text` if that makes its format recognisable.
fn without_line_numbers<'a>(text: Text<'a>, findings: &Findings) -> std::io::Result<Text<'a>> {
    if !matches!(Notation::of(&text.head), Notation::Unknown | Notation::Edn) {
        return Ok(text);
    }
    let is_known = |head: &Vec<u8>| {
        Notation::of(head) != Notation::Unknown || Writing::of_text(head, false).is_some()
    };
    if text::without_numbers(&text.head).filter(is_known).is_none() {
        return Ok(text);
    }
    findings.note("the line numbers at the start of each line were ignored");
    text.unnumbered()
}

/// Rearranges `text` into the lines or forms that its parser expects. Rejects non-history files.
fn prepared<'a>(
    text: Text<'a>,
    asked: Option<Format>,
    findings: &Findings,
) -> Result<Text<'a>, ReadErrorKind> {
    let notation = asked.map_or_else(|| Notation::of(&text.head), Notation::of_format);
    if asked.is_none() && notation != Notation::Binary {
        let what = foreign::named(&text.head);
        let guessed = || foreign::guessed(&text.head).filter(|_| notation == Notation::Unknown);
        if let Some(what) = what.or_else(guessed) {
            return Err(ReadErrorKind::Foreign(what));
        }
    }
    Ok(match notation {
        Notation::Json if !has_header(&text.head) => text.objects(findings)?,
        Notation::Edn => text.forms(findings)?,
        Notation::Json | Notation::Binary | Notation::JepsenLog | Notation::Unknown => text,
    })
}
