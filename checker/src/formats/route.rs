//! Chooses the reader for a file from its first bytes: a fast reader for a known format, or the
//! general reader for [records](super::parse_transactions) with arbitrary names.

use super::detect::{FileSyntax, has_squall_header};
use super::edn::keywords::has_only_common_keywords;
use super::records::{RecordSample, RecordSyntax};
use super::rename::FieldRenames;
use super::text::{PeekedSource, ReadDiagnostics};
use super::{FieldMapping, HistoryFormat, non_history};
use crate::history::error::ReadErrorKind;

/// Number of leading bytes examined to decide whether a file uses a known format's names.
const SAMPLE_BYTES: usize = 8 << 10;

/// The reader chosen for a file, with that reader's input.
pub(super) enum ReaderChoice<'a> {
    /// The file uses the names of a known format, so a fast reader applies.
    Known(PeekedSource<'a>),
    /// The file uses other names and needs the general reader.
    Records(PeekedSource<'a>, RecordSample, HistoryFormat),
}

/// Chooses the reader for a file, given the user's field mapping and requested format.
///
/// # Errors
/// Fails if the file cannot be read, or if the mapping renames fields of a format with fixed names.
pub(super) fn choose_reader<'a>(
    text: PeekedSource<'a>,
    mapping: &FieldMapping,
    requested: Option<HistoryFormat>,
    diagnostics: &ReadDiagnostics,
) -> Result<ReaderChoice<'a>, ReadErrorKind> {
    let notation = FileSyntax::detect(&text.head);
    let is_fixed = has_squall_header(&text.head)
        || matches!(notation, FileSyntax::Binary | FileSyntax::JepsenLog);
    if is_fixed && mapping.maps_core_fields() {
        let message =
            "this file format has fixed field names; remove the field mappings from `--fields`";
        return Err(ReadErrorKind::Meaning(message.into()));
    }
    let is_named = mapping.needs_general_reader();
    if is_fixed
        || (requested.is_some() && !is_named)
        || non_history::identify_file_type(&text.head).is_some()
    {
        return Ok(ReaderChoice::Known(text));
    }
    let (syntax, format) = match notation {
        FileSyntax::Json => (RecordSyntax::Json, HistoryFormat::Squall),
        FileSyntax::Edn => (RecordSyntax::Edn, HistoryFormat::Edn),
        _ => match RecordSyntax::detect(&text.head, !mapping.is_empty()) {
            Some(syntax) => (syntax, HistoryFormat::Squall),
            None => return Ok(ReaderChoice::Known(text)),
        },
    };
    let start = &text.head[..SAMPLE_BYTES.min(text.head.len())];
    let keeps_names = mapping.is_verbatim() && syntax == RecordSyntax::Json;
    if !is_named && has_known_names(&syntax, start, mapping)? {
        return Ok(ReaderChoice::Known(text));
    }
    let sample = sample_records(&syntax, &text.head, mapping)?;
    let renames =
        mapping.renames().filter(|renames| !keeps_names && sample.can_apply_renames(renames));
    if let Some(renames) = renames {
        // Errors are ignored in this trial; they are reported when the whole file is read.
        let trial = apply_renames(
            PeekedSource::from_bytes(start.to_vec()),
            &syntax,
            &renames,
            &ReadDiagnostics::default(),
        )?;
        if !trial.head.is_empty()
            && has_known_names(&syntax, &trial.head, &mapping.without_core_fields())?
        {
            return Ok(ReaderChoice::Known(apply_renames(text, &syntax, &renames, diagnostics)?));
        }
    }
    let text = match notation {
        FileSyntax::Json => text.into_raw_json_lines(diagnostics)?,
        FileSyntax::Edn => text.into_complete_forms(diagnostics)?,
        _ => text,
    };
    Ok(ReaderChoice::Records(text, sample, format))
}

fn apply_renames<'a>(
    text: PeekedSource<'a>,
    syntax: &RecordSyntax,
    renames: &FieldRenames,
    diagnostics: &ReadDiagnostics,
) -> std::io::Result<PeekedSource<'a>> {
    let renames = renames.clone();
    PeekedSource::peek(match syntax {
        RecordSyntax::Json => {
            renames.apply_to_json(text.into_raw_json_lines(diagnostics)?.into_source())
        }
        RecordSyntax::Edn => {
            renames.apply_to_edn(text.into_complete_forms(diagnostics)?.into_source(), diagnostics)
        }
        _ => Box::new(std::io::empty()),
    })
}

/// Returns whether a fast reader knows every name in these first bytes.
fn has_known_names(
    syntax: &RecordSyntax,
    start: &[u8],
    mapping: &FieldMapping,
) -> Result<bool, ReadErrorKind> {
    let has = |piece: &[u8]| memchr::memmem::find(start, piece).is_some();
    let is_standard_edn = *syntax == RecordSyntax::Edn
        && [&b":invoke"[..], b":process"].into_iter().all(has)
        && !has(b":time \"")
        && has_only_common_keywords(start);
    if is_standard_edn {
        return Ok(true);
    }
    let sample = sample_records(syntax, start, mapping)?;
    let keeps_names = mapping.is_verbatim() && *syntax == RecordSyntax::Json;
    Ok(if keeps_names { sample.needs_fast_reader() } else { sample.suits_fast_reader(mapping) })
}

fn sample_records(
    syntax: &RecordSyntax,
    start: &[u8],
    mapping: &FieldMapping,
) -> Result<RecordSample, ReadErrorKind> {
    let objects = match syntax {
        RecordSyntax::Json => Some(
            PeekedSource::from_bytes(start.to_vec())
                .into_raw_json_lines(&ReadDiagnostics::default())?
                .head,
        ),
        _ => None,
    };
    Ok(RecordSample::from_head(syntax.clone(), objects.as_deref().unwrap_or(start), mapping))
}
