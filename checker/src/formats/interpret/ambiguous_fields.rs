//! Interprets a file once for each resolution of the ambiguities that [normalisation](normalize)
//! reports.

use super::possible_key::interpret_with_possible_key;
use super::{InterpretContext, InterpretationSet, enumerate_interpretations, leak_flag, normalize};
use crate::formats::{FieldMapping, ReadOptions};
use crate::history::History;
use crate::history::error::HistoryReadError;

/// Maximum number of ambiguous fields per file. Each doubles the number of interpretations.
const AMBIGUITIES_MAX: usize = 6;

/// The interpretations of a history, and notes on the guesses made.
type InterpretationsWithNotes = (InterpretationSet, Vec<String>);

/// Returns every interpretation of a history, or only the most likely unless `wants_all`.
///
/// # Errors
/// If the history does not fit the user's options. The error gives the line.
pub(in crate::formats) fn interpret_history(
    raw: History,
    context: InterpretContext<'_>,
    wants_all: bool,
) -> Result<InterpretationsWithNotes, HistoryReadError> {
    let mut result = explore_ambiguities(raw, context, &context.options.fields, wants_all, 0)?;
    result.0.fields = context.options.fields.clone();
    Ok(result)
}

/// Recursively tries both resolutions of the next ambiguous field. `user_fields` is the user's
/// mapping, and `context` also has the `depth` resolutions chosen so far.
fn explore_ambiguities(
    raw: History,
    context: InterpretContext<'_>,
    user_fields: &FieldMapping,
    wants_all: bool,
    depth: usize,
) -> Result<InterpretationsWithNotes, HistoryReadError> {
    let backup = normalize::is_needed(&raw, &context.options.fields).then(|| raw.clone());
    let result = match &context.ambiguities.possible_key {
        Some(field) => interpret_with_possible_key(raw, field, context, wants_all),
        None => enumerate_interpretations(raw, context, wants_all),
    };
    let (Some(items), Some(raw)) = (context.question.take(), backup) else { return result };
    if depth == AMBIGUITIES_MAX {
        let message = format!(
            "too many fields are ambiguous; to specify their meaning, type `{}`",
            user_fields.format_option_with([items[0].clone()])
        );
        return Err(super::error_at_line(
            1,
            crate::history::error::ReadErrorKind::Meaning(message),
        ));
    }
    let resolve_as = |item: &String| -> Result<InterpretationsWithNotes, HistoryReadError> {
        let fields = context.options.fields.clone().and(FieldMapping::from_item(item));
        let options = ReadOptions { fields, ..context.options.clone() };
        let context = InterpretContext { options: &options, ..context };
        let (mut set, notes) =
            explore_ambiguities(raw.clone(), context, user_fields, wants_all, depth + 1)?;
        let flag = leak_flag(user_fields.format_option_with([item.clone()]));
        std::iter::once(&mut set.main).chain(&mut set.others).for_each(|it| it.flags.push(flag));
        Ok((set, notes))
    };
    let (mut set, notes) = resolve_as(&items[0])?;
    if wants_all && let Ok((other, _)) = resolve_as(&items[1]) {
        set.others.extend(std::iter::once(other.main).chain(other.others));
    }
    Ok((set, notes))
}
