//! Detects the format of a history file, including other tools' formats, and imports it as a
//! [`History`].
//!
//! ```text
//! format          module                example
//! Squall          history::read         {"time":10,"type":"invoke","process":3,"f":"write",…}
//! Binary          history::binary       the bytes 89 53 51 48
//! OperationLines  operation_lines       {"proc":3,"f":"read","res":42,"inv":1000,"ret":2500,…}
//! Edn             edn, assemble         {:process 0, :type :invoke, :f :read, :value nil}
//! PorcupineKv     edn, assemble         {:process 9, :type :invoke, :f :append, :key "0", …}
//! JepsenLog       jepsen_log, assemble  INFO  jepsen.util - 3   :invoke   :cas   [3 0]
//! Etcd            etcd                  {"ClientId":1,"Input":{"Type":"range",…},"Call":1000,…}
//! ```
//!
//! `text` undoes compression, encoding and wrapping to yield plain lines. [`mod@detect`] examines
//! the start of a file, [`read`] imports it, and [`export`] writes EDN that Knossos and Elle
//! accept. `records` reads files with other field names. A compare-and-set is imported as
//! [`OpFunction::Cas`](squall_history::operation::OpFunction::Cas) with its two values as a
//! [pair](squall_history::values::ValueTable::pair).

#![forbid(unsafe_code)]

mod assemble;
mod completion;
mod data_types;
mod detect;
mod edn;
mod entry;
mod etcd;
pub mod export;
mod gaps;
mod guarantees;
mod header;
mod independent;
pub mod interpret;
mod interval_fit;
mod jepsen_log;
mod keys;
mod non_history;
mod normalize;
mod omissions;
pub mod operation_lines;
mod readings;
mod records;
mod rename;
mod repairs;
mod route;
mod saved_file;
#[cfg(test)]
mod tests;
mod text;
pub mod transaction_lines;
mod unread_rows;

use std::cell::RefCell;
use std::io::{BufReader, Read};

use squall_history::History;
use squall_history::binary;
pub use squall_history::chunks::ChunkOptions;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::mark::HistoryHeader;
use squall_history::time_mapping::TimeMapping;
use squall_history::vocabulary::FieldMeaning;

pub use self::data_types::split_by_data_type;
pub use self::detect::detect;
use self::detect::{FileSyntax, has_squall_header};
pub use self::gaps::FieldGaps;
pub use self::independent::IndependentKeyMode;
use self::interpret::InterpretContext;
pub use self::interpret::{EventOrder, HistoryInterpretations, ValueEquality};
pub use self::normalize::is_transaction_control;
pub use self::normalize::unrecognized::format_name_list;
use self::normalize::{functions, nested, unrecognized};
use self::omissions::InputOmissions;
pub use self::records::FieldMapping;
use self::records::{RecordSample, RecordSyntax};
pub use self::records::{guess_function, is_known_function};
use self::route::ReaderChoice;
pub use self::saved_file::ReopenFile;
use self::text::{FileOrigin, FileTail, ImportAmbiguities, PeekedSource, ReadDiagnostics};

/// Size of the read buffer for formats that are parsed sequentially. The whole buffer is touched
/// even for a short file, so it is kept small.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// A supported history file format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum HistoryFormat {
    /// Squall's JSON lines, with two lines per operation.
    Squall,
    /// Squall's binary history (`.sqh`).
    Binary,
    /// One JSON line per whole operation, as written by the `histgen` history generator and the
    /// benchmarks.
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

impl HistoryFormat {
    /// All formats.
    pub const ALL: [HistoryFormat; 7] = [
        HistoryFormat::Squall,
        HistoryFormat::Binary,
        HistoryFormat::OperationLines,
        HistoryFormat::Edn,
        HistoryFormat::PorcupineKv,
        HistoryFormat::JepsenLog,
        HistoryFormat::Etcd,
    ];

    /// Returns the name by which the command line selects this format, such as `jepsen-log`.
    pub fn name(self) -> &'static str {
        match self {
            HistoryFormat::Squall => "squall",
            HistoryFormat::Binary => "sqh",
            HistoryFormat::OperationLines => "operations",
            HistoryFormat::Edn => "edn",
            HistoryFormat::PorcupineKv => "porcupine-kv",
            HistoryFormat::JepsenLog => "jepsen-log",
            HistoryFormat::Etcd => "etcd",
        }
    }

    /// Returns a human-readable description of the format.
    pub fn describe(self) -> &'static str {
        match self {
            HistoryFormat::Squall => "Squall's JSON lines",
            HistoryFormat::Binary => "Squall's binary history",
            HistoryFormat::OperationLines => "one operation per JSON line",
            HistoryFormat::Edn => "Jepsen's EDN",
            HistoryFormat::PorcupineKv => "Porcupine's key-value operations",
            HistoryFormat::JepsenLog => "a Jepsen log",
            HistoryFormat::Etcd => "operations of etcd's robustness tests",
        }
    }
}

/// An EDN value supplied by the user.
#[derive(Debug, Clone, PartialEq)]
pub struct EdnValue(edn::EdnForm);

impl EdnValue {
    /// Parses one EDN form, such as `nil`, `0`, `"a"` or `:empty`.
    pub fn parse(text: &str) -> Option<EdnValue> {
        edn::json::parse_single_form(text).map(EdnValue)
    }
}

/// Options for reading a history, which supply what the file itself does not state.
#[derive(Debug, Clone, Default)]
pub struct ReadOptions {
    /// The file format, or `None` to detect it from the start of the file.
    pub format: Option<HistoryFormat>,
    /// Whether EDN values are `[key value]` tuples, as in `jepsen.independent`.
    pub independent: IndependentKeyMode,
    /// The initial value of registers in EDN and Jepsen log files; `None` means nil. The importer
    /// replaces this value with `null`, which the checkers treat as the initial state. If the value
    /// is not nil, reads of nil are ignored, as in Knossos.
    pub initial: Option<EdnValue>,
    /// User-supplied meanings for the names in the file that Squall does not know.
    pub fields: FieldMapping,
    /// Whether different encodings of a value, such as `1` and `"1"`, count as equal. With `None`,
    /// the history is interpreted both ways.
    pub values: Option<ValueEquality>,
    /// Thread count and chunk size for reading JSON lines. They do not affect the result.
    pub chunking: ChunkOptions,
}

/// An imported history, with notes for the user.
#[derive(Debug, Clone)]
pub struct ImportedHistory {
    /// The history in its most likely interpretation.
    pub history: History,
    /// The format that the file was read as.
    pub format: HistoryFormat,
    /// One-line notes on the guesses made while reading.
    pub notes: Vec<String>,
}

/// An imported file with all of its plausible interpretations.
#[derive(Debug, Clone)]
pub struct HistoryFileInterpretations {
    /// One history for each plausible way to read the file. There are several if the file is
    /// ambiguous.
    pub interpretations: HistoryInterpretations,
    /// The format that the file was read as.
    pub format: HistoryFormat,
    /// One-line notes on the guesses made while reading.
    pub notes: Vec<String>,
}

/// Reads a history file of any format and returns its most likely interpretation.
///
/// # Errors
/// If the source cannot be read, is malformed, or has contradictory operations. The error gives the
/// line, and the column and operation where the format has them.
pub fn read(
    mut source: impl Read + Send,
    options: &ReadOptions,
) -> Result<ImportedHistory, HistoryReadError> {
    let mut file =
        enforce_strict_mode(read_and_interpret(&mut source, options, None, None, false)?)?;
    file.notes.extend(file.interpretations.omissions.notes());
    Ok(ImportedHistory {
        history: file.interpretations.main.history,
        format: file.format,
        notes: file.notes,
    })
}

/// Reads a history file of any format. An ambiguous file can describe several histories, so this
/// returns every plausible interpretation. If `reopen` can open the file again from its start, a
/// file of any size can be read again, to try out what its fields could mean.
///
/// # Errors
/// If the source cannot be read, is malformed, has contradictory operations, or does not support
/// the requested `order`.
pub fn read_interpretations(
    mut source: impl Read + Send,
    reopen: Option<ReopenFile>,
    options: &ReadOptions,
    order: Option<EventOrder>,
) -> Result<HistoryFileInterpretations, HistoryReadError> {
    enforce_strict_mode(saved_file::read_and_keep(&mut source, reopen, options, order)?)
}

fn enforce_strict_mode(
    (file, ambiguities): (HistoryFileInterpretations, ImportAmbiguities),
) -> Result<HistoryFileInterpretations, HistoryReadError> {
    if file.interpretations.fields.is_strict_mode() {
        unrecognized::enforce_strict_mode(&file.interpretations, &ambiguities)?;
    }
    Ok(file)
}

/// Reads a history file and returns its plausible interpretations. `source` is a trait object so
/// that the parsers are compiled in this crate, at its optimisation level, rather than in the
/// caller's.
fn read_and_interpret(
    source: &mut (dyn Read + Send),
    options: &ReadOptions,
    order: Option<EventOrder>,
    sample: Option<&RecordSample>,
    include_alternatives: bool,
) -> Result<(HistoryFileInterpretations, ImportAmbiguities), HistoryReadError> {
    let UninterpretedHistory { mut history, format, mut notes, mut ambiguities } =
        read_uninterpreted(source, options, sample)?;
    // A format that the user chose is read without a sample.
    ambiguities.has_late_role = (options.format.is_none() || !ambiguities.roles.is_empty())
        && records::has_late_role(&history, &ambiguities, format != HistoryFormat::OperationLines);
    ambiguities.is_untimed = history.moments == TimeMapping::Counted;
    if ambiguities.roles.is_empty() {
        ambiguities.roles = options.fields.roles_of_fixed_format(!history.keys.is_empty());
        ambiguities.has_implicit_outcomes = format == HistoryFormat::OperationLines;
    }
    ambiguities.origin = find_origin(&history, format, &ambiguities);
    if ambiguities.lacks_real_time() {
        history.annotations_mut().lacks_real_time = true;
    }
    history.header.as_ref().map_or(Ok(()), guarantees::validate_header)?;
    let fields = &options.fields;
    let dropped = functions::drop_ignored_operations(&mut history, fields);
    unrecognized::check_fields_option_names_exist(&history, fields, &dropped)?;
    if ambiguities.doubtful_row.is_some() {
        history.annotations_mut().doubtful_row = ambiguities.doubtful_row;
    }
    if ambiguities.rounding.is_some() && order != Some(EventOrder::Time) {
        history.annotations_mut().rounding = ambiguities.rounding;
    }
    for name in ambiguities.fields_with_role("index") {
        history.annotations_mut().applied_fields.insert(name.to_owned());
    }
    let unmatched_items = unrecognized::unmatched_items(&history, fields, &ambiguities);
    let mut words = Vec::new();
    if !history.is_recorded_by_squall() && !fields.keeps_operations_verbatim() {
        functions::standardize_function_names(&mut history, fields, format, &ambiguities);
        nested::flatten_request_options(&mut history, fields);
        let results = ["result", "value"]
            .map(|role| ambiguities.fields_with_role(role).min_by_key(|it| it.len()));
        let native = if format == HistoryFormat::OperationLines { "res" } else { "value" };
        let name = results[0].or(results[1]).unwrap_or(native);
        ambiguities.update_results = records::collect_update_results(&history, name);
        if matches!(
            format,
            HistoryFormat::Squall | HistoryFormat::OperationLines | HistoryFormat::Edn
        ) {
            words = records::find_word_doubts(&history, &ambiguities, options);
        }
    }
    if matches!(format, HistoryFormat::Edn | HistoryFormat::PorcupineKv | HistoryFormat::JepsenLog)
    {
        history.annotations_mut().is_edn = true;
    }
    let question = RefCell::default();
    let context = InterpretContext {
        format,
        options,
        order,
        ambiguities: &ambiguities,
        ambiguous_field: &question,
    };
    let (mut interpretations, guesses) =
        interpret::interpret_history(history, context, include_alternatives)?;
    notes.extend(guesses);
    if include_alternatives {
        interpret::add_sequential_interpretations(&mut interpretations, fields, &ambiguities);
    }
    if !interpretations.main.history.is_recorded_by_squall() {
        interpret::interpret_ties(&mut interpretations, order, &ambiguities);
    }
    interpretations.omissions =
        InputOmissions::from_history(&interpretations.main.history, fields, &ambiguities, dropped);
    if !fields.keeps_operations_verbatim() {
        words
            .extend(records::doubt_unknown_conditions(&interpretations.main.history, &ambiguities));
    }
    interpretations.omissions.word_doubts = words;
    interpretations.omissions.unmatched_items = unmatched_items;
    Ok((HistoryFileInterpretations { interpretations, format, notes }, ambiguities))
}

/// Tells a file of a known tool from a home-made one.
fn find_origin(history: &History, format: HistoryFormat, file: &ImportAmbiguities) -> FileOrigin {
    let has_all =
        |names: &[&str]| names.iter().all(|name| file.sampled_fields.iter().any(|it| it == name));
    let has_own_name = |role: &&str| file.fields_with_role(role).all(|name| name == *role);
    let is_jepsen = ["type", "process", "f", "value"].iter().all(has_own_name)
        && (file.sampled_fields.is_empty() || has_all(&["type", "process", "f"]));
    match format {
        _ if history.is_recorded_by_squall() => FileOrigin::Tool,
        HistoryFormat::Edn if !is_jepsen => FileOrigin::HomeMade,
        HistoryFormat::Squall
            if has_all(&["ClientId", "Call", "Return"]) || has_all(&["ClientId", "Id"]) =>
        {
            FileOrigin::Porcupine
        }
        HistoryFormat::Squall | HistoryFormat::OperationLines => FileOrigin::HomeMade,
        _ => FileOrigin::Tool,
    }
}

/// A history file as parsed, before guessing what its function names and values mean.
struct UninterpretedHistory {
    history: History,
    format: HistoryFormat,
    notes: Vec<String>,
    /// Information that is missing or ambiguous in another tool's file, such as invocation times.
    ambiguities: ImportAmbiguities,
}

/// Decodes a file, and returns the text of its operations and any header before them.
fn open_operations<'a>(
    source: impl Read + Send + 'a,
    mapping: &FieldMapping,
    diagnostics: &ReadDiagnostics,
) -> Result<(PeekedSource<'a>, Option<HistoryHeader>), ReadErrorKind> {
    let mut text =
        strip_line_number_prefixes(PeekedSource::open(source, diagnostics)?, diagnostics)?;
    let header = header::extract_custom_header(&mut text);
    let arrays = Vec::from_iter(mapping.names_with_meaning(FieldMeaning::Array));
    Ok((text.unwrap_operation_array(&arrays, diagnostics)?, header))
}

fn read_uninterpreted(
    source: &mut (dyn Read + Send),
    options: &ReadOptions,
    sample: Option<&RecordSample>,
) -> Result<UninterpretedHistory, HistoryReadError> {
    let diagnostics = ReadDiagnostics::default();
    read_with_diagnostics(source, options, sample, diagnostics.clone())
        .map_err(|error| diagnostics.add_encoding_hint(error))
}

fn read_with_diagnostics(
    source: &mut (dyn Read + Send),
    options: &ReadOptions,
    sample: Option<&RecordSample>,
    diagnostics: ReadDiagnostics,
) -> Result<UninterpretedHistory, HistoryReadError> {
    let file_error = |kind| HistoryReadError { line: 1, column: None, operation: None, kind };
    let (text, header) =
        open_operations(source, &options.fields, &diagnostics).map_err(file_error)?;
    let tail = FileTail::default();
    let text = tail.follow(text);
    let route = route::choose_reader(text, &options.fields, options.format, sample, &diagnostics);
    let (read, format) = match route.map_err(file_error)? {
        ReaderChoice::FormatSpecific(text) => {
            let text =
                split_into_records(text, options.format, &diagnostics).map_err(file_error)?;
            let format = options.format.unwrap_or_else(|| detect(&text.head));
            (read_known_format(text, format, options, &diagnostics), format)
        }
        ReaderChoice::Generic(text, mut sample, format) => {
            if options.initial.as_ref().is_some_and(|initial| initial.0 != edn::EdnForm::Nil) {
                sample.keep_zeros();
            }
            let (source, names) = (text.into_source(), &options.fields);
            (records::read(source, &sample, names, &diagnostics, options.chunking), format)
        }
    };
    let ambiguities = diagnostics.take_ambiguities();
    if read.is_err() && !ambiguities.arrays.is_empty() {
        return Err(file_error(ReadErrorKind::Question(repairs::ask_for_array(
            &ambiguities.arrays,
            &options.fields,
        ))));
    }
    let (mut history, notes) = diagnostics.finish_history(read)?;
    history.header = history.header.or(header);
    if let Some(cut) = history.cut_line
        && !history.is_recorded_by_squall()
    {
        let function = records::find_function_in_text(&tail.last_line(cut.bytes), &history);
        history.annotations_mut().cut_function = function;
    }
    Ok(UninterpretedHistory { history, format, notes, ambiguities })
}

/// Parses `text` with the parser for `format`, without translating any field names.
fn read_known_format(
    text: PeekedSource<'_>,
    format: HistoryFormat,
    options: &ReadOptions,
    diagnostics: &ReadDiagnostics,
) -> Result<History, HistoryReadError> {
    let source = text.into_source();
    let buffered = |source| BufReader::with_capacity(READ_BUFFER_BYTES, source);
    match format {
        HistoryFormat::Squall => History::read_with_raw_values(source, options.chunking),
        HistoryFormat::Binary => binary::read_binary(source, options.chunking.threads),
        HistoryFormat::OperationLines => operation_lines::read(source, options.chunking),
        HistoryFormat::Edn | HistoryFormat::PorcupineKv => {
            edn::operations::read_edn(buffered(source), format)
        }
        HistoryFormat::Etcd => etcd::read_etcd(buffered(source), diagnostics),
        HistoryFormat::JepsenLog => jepsen_log::read(buffered(source), diagnostics)
            .and_then(|log| assemble::assemble_history(log.entries, log.lines, log.conventions)),
    }
}

/// Removes the line number from the start of each line, if the text then looks like a known history
/// format. Otherwise returns `text` unchanged.
fn strip_line_number_prefixes<'a>(
    text: PeekedSource<'a>,
    diagnostics: &ReadDiagnostics,
) -> std::io::Result<PeekedSource<'a>> {
    if !matches!(FileSyntax::detect(&text.head), FileSyntax::Unknown | FileSyntax::Edn) {
        return Ok(text);
    }
    let is_known = |head: &Vec<u8>| {
        FileSyntax::detect(head) != FileSyntax::Unknown
            || RecordSyntax::detect(head, false).is_some()
    };
    if text::strip_line_numbers(&text.head).filter(is_known).is_none() {
        return Ok(text);
    }
    diagnostics.add_note("the line numbers at the start of each line were ignored");
    text.without_line_numbers()
}

/// Prepares `text` for its parser: JSON is split into one record per line, and a truncated last EDN
/// form is dropped. Unless a format was `requested`, rejects files that are clearly not histories.
fn split_into_records<'a>(
    text: PeekedSource<'a>,
    requested: Option<HistoryFormat>,
    diagnostics: &ReadDiagnostics,
) -> Result<PeekedSource<'a>, ReadErrorKind> {
    let notation =
        requested.map_or_else(|| FileSyntax::detect(&text.head), FileSyntax::from_format);
    if requested.is_none() && notation != FileSyntax::Binary {
        let description = non_history::describe_known_file_type(&text.head);
        let guessed =
            || non_history::guess_file_type(&text.head).filter(|_| notation == FileSyntax::Unknown);
        if let Some(description) = description.or_else(guessed) {
            return Err(ReadErrorKind::Foreign(description));
        }
    }
    Ok(match notation {
        FileSyntax::Json if !has_squall_header(&text.head) => text.into_json_lines(diagnostics)?,
        FileSyntax::Edn => text.drop_truncated_last_edn_form(diagnostics)?,
        FileSyntax::Json | FileSyntax::Binary | FileSyntax::JepsenLog | FileSyntax::Unknown => text,
    })
}

/// Removes a byte order mark, and converts `file` from UTF-16 if it has that mark. Other bytes stay.
pub fn to_utf8(file: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(file.len());
    text::decoder(file).read_to_end(&mut bytes).expect("memory is readable");
    bytes
}
