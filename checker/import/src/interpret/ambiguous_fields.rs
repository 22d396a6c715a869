//! Interprets a file once for each resolution of the ambiguities that [normalisation](normalize)
//! reports.

use squall_history::History;
use squall_history::error::HistoryReadError;

use super::{
    HistoryInterpretations, InterpretContext, enumerate_interpretations, leak_option_string,
    normalize,
};
use crate::{FieldMapping, ReadOptions};

/// Maximum number of ambiguous fields per file. Each doubles the number of interpretations.
const AMBIGUITIES_MAX: usize = 6;

/// The interpretations of a history, and notes on the guesses made.
type InterpretationsWithNotes = (HistoryInterpretations, Vec<String>);

/// Returns the possible interpretations of an ambiguous history file. If `include_alternatives` is
/// false, returns only the most likely one.
///
/// # Errors
/// If the history does not fit the user's options. The error gives the line.
pub(crate) fn interpret_history(
    raw: History,
    context: InterpretContext<'_>,
    include_alternatives: bool,
) -> Result<InterpretationsWithNotes, HistoryReadError> {
    let mut result =
        interpret_ambiguous_fields(raw, context, &context.options.fields, include_alternatives, 0)?;
    result.0.fields = context.options.fields.clone();
    Ok(result)
}

/// Interprets a history whose fields may have two meanings each. Tries both meanings of the first
/// such field, and recurses for the others.
///
/// `user_fields` is the user's `--fields` mapping. The mapping in `context` also holds the meanings
/// chosen for the `n_resolved_fields` earlier fields.
fn interpret_ambiguous_fields(
    raw: History,
    context: InterpretContext<'_>,
    user_fields: &FieldMapping,
    include_alternatives: bool,
    n_resolved_fields: usize,
) -> Result<InterpretationsWithNotes, HistoryReadError> {
    let backup = normalize::needs_normalization(&raw, &context.options.fields).then(|| raw.clone());
    let result = enumerate_interpretations(raw, context, include_alternatives);
    let (Some(items), Some(raw)) = (context.ambiguous_field.take(), backup) else { return result };
    if n_resolved_fields == AMBIGUITIES_MAX {
        let message = format!(
            "too many fields are ambiguous; to specify their meaning, type `{}`",
            user_fields.to_fields_option([items[0].clone()])
        );
        return Err(super::error_at_line(
            1,
            squall_history::error::ReadErrorKind::Meaning(message),
        ));
    }
    let resolve_as = |item: &String| -> Result<InterpretationsWithNotes, HistoryReadError> {
        let fields = context.options.fields.clone().merge(FieldMapping::from_option_item(item));
        let options = ReadOptions { fields, ..context.options.clone() };
        let context = InterpretContext { options: &options, ..context };
        let (mut set, notes) = interpret_ambiguous_fields(
            raw.clone(),
            context,
            user_fields,
            include_alternatives,
            n_resolved_fields + 1,
        )?;
        let flag = leak_option_string(user_fields.to_fields_option([item.clone()]));
        std::iter::once(&mut set.main).chain(&mut set.others).for_each(|it| it.flags.push(flag));
        Ok((set, notes))
    };
    let (mut set, notes) = resolve_as(&items[0])?;
    if include_alternatives && let Ok((other, _)) = resolve_as(&items[1]) {
        set.others.extend(std::iter::once(other.main).chain(other.others));
    }
    Ok((set, notes))
}
