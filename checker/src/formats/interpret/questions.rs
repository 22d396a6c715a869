//! Interprets a file once for each resolution of the ambiguities that [normalisation](normalize)
//! reports.

use super::possible_key::with_possible_key;
use super::{Given, Interpretations, interpretations, lasting, normalize};
use crate::formats::{FieldNames, ReadOptions};
use crate::history::History;
use crate::history::error::ReadError;

/// Maximum number of ambiguous fields per file. Each doubles the number of interpretations.
const QUESTIONS_MAX: usize = 6;

/// The interpretations of a history, and notes on the guesses made.
type Readings = (Interpretations, Vec<String>);

/// Returns every interpretation of a history, or only the most likely unless `wants_all`.
///
/// # Errors
/// If the history does not fit the user's options. The error gives the line.
pub(in crate::formats) fn with_all_answers(
    raw: History,
    given: Given<'_>,
    all: bool,
) -> Result<Readings, ReadError> {
    let mut readings = explore(raw, given, &given.options.fields, all, 0)?;
    readings.0.fields = given.options.fields.clone();
    Ok(readings)
}

/// Recursively tries both resolutions of the next ambiguous field. `user_fields` is the user's
/// mapping, and `context` also has the `depth` resolutions chosen so far.
fn explore(
    raw: History,
    given: Given<'_>,
    typed: &FieldNames,
    all: bool,
    depth: usize,
) -> Result<Readings, ReadError> {
    let spare = normalize::is_needed(&raw, &given.options.fields).then(|| raw.clone());
    let readings = match &given.open.possible_key {
        Some(field) => with_possible_key(raw, field, given, all),
        None => interpretations(raw, given, all),
    };
    let (Some(items), Some(raw)) = (given.question.take(), spare) else { return readings };
    if depth == QUESTIONS_MAX {
        let message = format!(
            "too many fields are ambiguous; to specify their meaning, type `{}`",
            typed.option_with([items[0].clone()])
        );
        return Err(super::at_line(1, crate::history::error::ReadErrorKind::Meaning(message)));
    }
    let answered = |item: &String| -> Result<Readings, ReadError> {
        let fields = given.options.fields.clone().and(FieldNames::from_item(item));
        let options = ReadOptions { fields, ..given.options.clone() };
        let given = Given { options: &options, ..given };
        let (mut read, notes) = explore(raw.clone(), given, typed, all, depth + 1)?;
        let flag = lasting(typed.option_with([item.clone()]));
        std::iter::once(&mut read.main).chain(&mut read.others).for_each(|it| it.flags.push(flag));
        Ok((read, notes))
    };
    let (mut read, notes) = answered(&items[0])?;
    if all && let Ok((other, _)) = answered(&items[1]) {
        read.others.extend(std::iter::once(other.main).chain(other.others));
    }
    Ok((read, notes))
}
