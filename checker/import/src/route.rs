//! Chooses the reader for a file from its first bytes: a fast reader for a known format, or the
//! general reader for [records](super::records) with arbitrary names.

use std::io::Read;

use squall_history::error::ReadErrorKind;

use super::detect::{FileSyntax, has_squall_header};
use super::edn::keywords::has_only_standard_keywords;
use super::records::{RecordSample, RecordSyntax};
use super::rename::FieldRenames;
use super::text::{PeekedSource, ReadDiagnostics};
use super::{FieldMapping, HistoryFormat, non_history, open_operations};

/// Number of leading bytes examined to decide whether a file uses a known format's names.
const SAMPLE_BYTES: usize = 8 << 10;

/// The reader chosen for a file, with that reader's input.
pub(crate) enum ReaderChoice<'a> {
    /// The file uses a known format's field names, so that format's own fast reader can parse it.
    FormatSpecific(PeekedSource<'a>),
    /// The file has its own field names. It needs the generic reader, which works out the meaning
    /// of each field from a sample of records.
    Generic(PeekedSource<'a>, RecordSample, HistoryFormat),
}

/// Chooses the reader for a file, given the user's field mapping and requested format. It
/// decides from `whole`, a sample of the whole file, if there is one.
///
/// # Errors
/// Fails if the file cannot be read, or if the mapping renames fields of a format with fixed names.
pub(crate) fn choose_reader<'a>(
    text: PeekedSource<'a>,
    mapping: &FieldMapping,
    requested: Option<HistoryFormat>,
    whole: Option<&RecordSample>,
    diagnostics: &ReadDiagnostics,
) -> Result<ReaderChoice<'a>, ReadErrorKind> {
    let notation = FileSyntax::detect(&text.head);
    let is_fixed = has_fixed_names(&text.head, notation);
    if is_fixed && mapping.assigns_field_roles() {
        let message =
            "this file format has fixed field names; remove the field mappings from `--fields`";
        return Err(ReadErrorKind::Meaning(message.into()));
    }
    let is_named = mapping.rules_out_fast_readers();
    if is_fixed
        || (requested.is_some() && !is_named)
        || non_history::describe_known_file_type(&text.head).is_some()
    {
        return Ok(ReaderChoice::FormatSpecific(text));
    }
    let Some(syntax) = record_syntax(&text.head, notation, mapping) else {
        return Ok(ReaderChoice::FormatSpecific(text));
    };
    let format =
        if syntax == RecordSyntax::Edn { HistoryFormat::Edn } else { HistoryFormat::Squall };
    let start = &text.head[..SAMPLE_BYTES.min(text.head.len())];
    let keeps_names = mapping.keeps_operations_verbatim() && syntax == RecordSyntax::Json;
    let whole = whole.map(|sample| sample.clone().for_mapping(mapping));
    let is_fast = |start: &[u8], mapping: &FieldMapping| {
        can_use_format_specific_reader(&syntax, start, whole.as_ref(), mapping, diagnostics)
    };
    if !is_named && is_fast(start, mapping)? {
        return Ok(ReaderChoice::FormatSpecific(text));
    }
    let sample = whole.clone().map_or_else(|| sample_records(&syntax, &text.head, mapping), Ok)?;
    let renames = mapping
        .to_field_renames()
        .filter(|renames| !keeps_names && whole.is_none() && sample.can_apply_renames(renames));
    if let Some(renames) = renames {
        // Errors are ignored in this trial; they are reported when the whole file is read.
        let trial = apply_renames(
            PeekedSource::from_bytes(start.to_vec()),
            &syntax,
            &renames,
            &ReadDiagnostics::default(),
        )?;
        if !trial.head.is_empty() && is_fast(&trial.head, &mapping.without_field_roles())? {
            return Ok(ReaderChoice::FormatSpecific(apply_renames(
                text,
                &syntax,
                &renames,
                diagnostics,
            )?));
        }
    }
    diagnostics.update_ambiguities(|it| it.sampled_fields = sample.names_with_values());
    let text = match notation {
        FileSyntax::Json => text.into_json_lines_without_adding_times(diagnostics)?,
        FileSyntax::Edn => text.drop_truncated_last_edn_form(diagnostics)?,
        _ => text,
    };
    Ok(ReaderChoice::Generic(text, sample, format))
}

fn record_syntax(
    head: &[u8],
    notation: FileSyntax,
    mapping: &FieldMapping,
) -> Option<RecordSyntax> {
    match notation {
        FileSyntax::Json => Some(RecordSyntax::Json),
        FileSyntax::Edn => Some(RecordSyntax::Edn),
        _ => RecordSyntax::detect(head, !mapping.is_empty()),
    }
}

/// Opens a file of records, to look at them without reading a history.
fn open_records<'a>(
    file: impl Read + Send + 'a,
    mapping: &FieldMapping,
) -> Option<(RecordSyntax, PeekedSource<'a>)> {
    let diagnostics = ReadDiagnostics::default();
    let (text, _) = open_operations(file, mapping, &diagnostics).ok()?;
    let notation = FileSyntax::detect(&text.head);
    (!has_fixed_names(&text.head, notation)).then_some(())?;
    Some((record_syntax(&text.head, notation, mapping)?, text))
}

fn has_fixed_names(head: &[u8], notation: FileSyntax) -> bool {
    has_squall_header(head) || matches!(notation, FileSyntax::Binary | FileSyntax::JepsenLog)
}

/// Samples the first records of `file`.
pub(crate) fn sample_start(file: impl Read + Send, mapping: &FieldMapping) -> Option<RecordSample> {
    let (syntax, text) = open_records(file, mapping)?;
    sample_records(&syntax, &text.head, mapping).ok()
}

/// Samples all of `file`. Returns `None` if it has no records, or if the usual sample has them all.
pub(crate) fn sample_whole_file(
    file: impl Read + Send,
    mapping: &FieldMapping,
) -> Option<RecordSample> {
    let (syntax, text) = open_records(file, mapping).filter(|it| it.1.head.len() > SAMPLE_BYTES)?;
    let text = match syntax {
        RecordSyntax::Json => {
            text.into_json_lines_without_adding_times(&ReadDiagnostics::default()).ok()?
        }
        _ => text,
    };
    Some(RecordSample::from_whole_file(syntax, text.into_source()))
}

fn apply_renames<'a>(
    text: PeekedSource<'a>,
    syntax: &RecordSyntax,
    renames: &FieldRenames,
    diagnostics: &ReadDiagnostics,
) -> std::io::Result<PeekedSource<'a>> {
    let renames = renames.clone();
    PeekedSource::peek(match syntax {
        RecordSyntax::Json => renames
            .apply_to_json(text.into_json_lines_without_adding_times(diagnostics)?.into_source()),
        RecordSyntax::Edn => renames.apply_to_edn(
            text.drop_truncated_last_edn_form(diagnostics)?.into_source(),
            diagnostics,
        ),
        _ => Box::new(std::io::empty()),
    })
}

/// Returns whether the fast reader of a known format, such as Jepsen's EDN, can parse the file.
/// Decides from the field names in `whole`, or else in `file_start`.
fn can_use_format_specific_reader(
    syntax: &RecordSyntax,
    file_start: &[u8],
    whole: Option<&RecordSample>,
    mapping: &FieldMapping,
    diagnostics: &ReadDiagnostics,
) -> Result<bool, ReadErrorKind> {
    let has = |piece: &[u8]| memchr::memmem::find(file_start, piece).is_some();
    let is_standard_edn = *syntax == RecordSyntax::Edn
        && [&b":invoke"[..], b":process"].into_iter().all(has)
        && !has(b":time \"")
        && has_only_standard_keywords(file_start);
    if is_standard_edn && whole.is_none() {
        return Ok(true);
    }
    let sample = whole.cloned().map_or_else(|| sample_records(syntax, file_start, mapping), Ok)?;
    diagnostics.update_ambiguities(|it| it.sampled_fields = sample.names_with_values());
    let keeps_names = mapping.keeps_operations_verbatim() && *syntax == RecordSyntax::Json;
    Ok(if keeps_names {
        sample.is_empty_or_from_etcd()
    } else {
        sample.can_use_fast_reader(mapping)
    })
}

fn sample_records(
    syntax: &RecordSyntax,
    start: &[u8],
    mapping: &FieldMapping,
) -> Result<RecordSample, ReadErrorKind> {
    let objects = match syntax {
        RecordSyntax::Json => Some(
            PeekedSource::from_bytes(start.to_vec())
                .into_json_lines_without_adding_times(&ReadDiagnostics::default())?
                .head,
        ),
        _ => None,
    };
    Ok(RecordSample::from_file_prefix(syntax.clone(), objects.as_deref().unwrap_or(start), mapping))
}
