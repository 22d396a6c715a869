//! Chooses the reader for a file from its first bytes: a fast reader for a known format, or the
//! general reader for [records](super::records) with arbitrary names.

use super::detect::{Notation, has_header};
use super::edn::keywords::has_usual_keywords;
use super::records::{Sample, Writing};
use super::rename::Renames;
use super::text::{Findings, Text};
use super::{FieldNames, Format, foreign};
use crate::history::error::ReadErrorKind;

/// Number of leading bytes examined to decide whether a file uses a known format's names.
const SAMPLE_BYTES: usize = 8 << 10;

/// The reader chosen for a file, with that reader's input.
pub(super) enum Route<'a> {
    /// The file uses the names of a known format, so a fast reader applies.
    Known(Text<'a>),
    /// The file uses other names and needs the general reader.
    Records(Text<'a>, Sample, Format),
}

/// Chooses the reader for a file, given the user's field mapping and requested format.
///
/// # Errors
/// Fails if the file cannot be read, or if the mapping renames fields of a format with fixed names.
pub(super) fn choose<'a>(
    text: Text<'a>,
    given: &FieldNames,
    asked: Option<Format>,
    findings: &Findings,
) -> Result<Route<'a>, ReadErrorKind> {
    let notation = Notation::of(&text.head);
    let is_fixed =
        has_header(&text.head) || matches!(notation, Notation::Binary | Notation::JepsenLog);
    if is_fixed && given.names_columns() {
        let message =
            "this file format has fixed field names; remove the field mappings from `--fields`";
        return Err(ReadErrorKind::Meaning(message.into()));
    }
    let is_named = given.needs_records();
    if is_fixed || (asked.is_some() && !is_named) || foreign::named(&text.head).is_some() {
        return Ok(Route::Known(text));
    }
    let (writing, format) = match notation {
        Notation::Json => (Writing::Json, Format::Squall),
        Notation::Edn => (Writing::Edn, Format::Edn),
        _ => match Writing::of_text(&text.head, !given.is_empty()) {
            Some(writing) => (writing, Format::Squall),
            None => return Ok(Route::Known(text)),
        },
    };
    let start = &text.head[..SAMPLE_BYTES.min(text.head.len())];
    let keeps_names = given.is_verbatim() && writing == Writing::Json;
    if !is_named && is_known(&writing, start, given)? {
        return Ok(Route::Known(text));
    }
    let sample = sample(&writing, &text.head, given)?;
    let renames = given.renames().filter(|renames| !keeps_names && sample.can_take(renames));
    if let Some(renames) = renames {
        // Errors are ignored in this trial; they are reported when the whole file is read.
        let trial = renamed(Text::of(start.to_vec()), &writing, &renames, &Findings::default())?;
        if !trial.head.is_empty() && is_known(&writing, &trial.head, &given.without_columns())? {
            return Ok(Route::Known(renamed(text, &writing, &renames, findings)?));
        }
    }
    let text = match notation {
        Notation::Json => text.objects_unchanged(findings)?,
        Notation::Edn => text.forms(findings)?,
        _ => text,
    };
    Ok(Route::Records(text, sample, format))
}

fn renamed<'a>(
    text: Text<'a>,
    writing: &Writing,
    renames: &Renames,
    findings: &Findings,
) -> std::io::Result<Text<'a>> {
    let renames = renames.clone();
    Text::peek(match writing {
        Writing::Json => renames.json(text.objects_unchanged(findings)?.into_source()),
        Writing::Edn => renames.edn(text.forms(findings)?.into_source(), findings),
        _ => Box::new(std::io::empty()),
    })
}

/// Returns whether a fast reader knows every name in these first bytes.
fn is_known(writing: &Writing, start: &[u8], given: &FieldNames) -> Result<bool, ReadErrorKind> {
    let has = |piece: &[u8]| memchr::memmem::find(start, piece).is_some();
    let is_usual_edn = *writing == Writing::Edn
        && [&b":invoke"[..], b":process"].into_iter().all(has)
        && !has(b":time \"")
        && has_usual_keywords(start);
    if is_usual_edn {
        return Ok(true);
    }
    let sample = sample(writing, start, given)?;
    let keeps_names = given.is_verbatim() && *writing == Writing::Json;
    Ok(if keeps_names { sample.needs_own_reader() } else { sample.is_own(given) })
}

fn sample(writing: &Writing, start: &[u8], given: &FieldNames) -> Result<Sample, ReadErrorKind> {
    let objects = match writing {
        Writing::Json => {
            Some(Text::of(start.to_vec()).objects_unchanged(&Findings::default())?.head)
        }
        _ => None,
    };
    Ok(Sample::of(writing.clone(), objects.as_deref().unwrap_or(start), given))
}
