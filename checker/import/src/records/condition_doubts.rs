//! Doubts what the status of a conditional update says about its condition.

use rustc_hash::FxHashMap;
use squall_history::History;
use squall_history::operation::{OpFunction, Outcome, UNSPECIFIED_ERROR};
use squall_history::values::ValueId;
use squall_history::vocabulary::FieldMeaning;

use super::columns::is_conditional;
use super::field_roles::CONDITION_RESULT;
use super::mapping::FieldMapping;
use super::result_words::WordDoubt;
use crate::format_name_list;
use crate::interpret::Relevance;
use crate::text::ImportAmbiguities;
use crate::unread_rows::RowDoubt;

/// Doubts that the success of a write "if absent" means that it applied, if the file has no refusal
/// and a read shows that such a write left an older value. Some stores answer `OK` in either case.
pub(crate) fn doubt_conditional_successes(
    history: &History,
    file: &ImportAmbiguities,
    mapping: &FieldMapping,
) -> Option<RowDoubt> {
    let is_explicit = file.fields_with_role("result").next().is_some()
        || mapping.words().any(|(meaning, _)| meaning == "ok")
        || [FieldMeaning::Applied, FieldMeaning::Refused]
            .iter()
            .any(|it| mapping.name_with_meaning(*it).is_some());
    let conditional = history.operations.iter().filter(|it| it.f == OpFunction::Cas);
    if is_explicit
        || !history.annotations()?.has_converted_conditional_write
        || conditional.clone().any(|it| it.outcome == Outcome::Fail)
    {
        return None;
    }
    let mut last_reads_ns = FxHashMap::default();
    for read in history.operations.iter().filter(|it| it.f == OpFunction::Read) {
        let Some(value) = read.observed() else { continue };
        let last_ns = last_reads_ns.entry((read.key, value)).or_insert(0);
        *last_ns = read.invoked_ns.max(*last_ns);
    }
    let mut stored_values = FxHashMap::default();
    for write in history.operations.iter().filter(|it| it.outcome == Outcome::Ok) {
        if write.f == OpFunction::Write {
            stored_values.insert(write.key, write.argument);
        }
        let (OpFunction::Cas, Some((ValueId::NULL, value))) =
            (write.f, history.values.pair(write.argument))
        else {
            continue;
        };
        let older = *stored_values.entry(write.key).or_insert(value);
        let outlasts = older != ValueId::NULL
            && last_reads_ns.get(&(write.key, older)).is_some_and(|ns| *ns > write.returned_ns);
        if outlasts && !last_reads_ns.contains_key(&(write.key, value)) {
            let line = write.invoke_line();
            return Some(RowDoubt {
                reason: format!(
                    "the store may report a success for a conditional write that it skips, as on line {line}"
                ),
                remedy: "record whether each write applied, or confirm that the status WORD says so \
                         with `--fields ok=WORD`",
                relevance: Relevance::IfInvalid,
            });
        }
    }
    None
}

/// Doubts that `false` is an unknown outcome if only conditional updates have it without an error,
/// as with etcd's `"succeeded":false`. `history` must be normalised.
pub(crate) fn doubt_unknown_conditions(
    history: &History,
    file: &ImportAmbiguities,
) -> Option<WordDoubt> {
    file.ambiguous_status.as_ref().filter(|word| *word == "false")?;
    let field = file.fields_with_role("outcome").next()?;
    let unknown = history.operations.iter().filter(|it| it.outcome == Outcome::Unknown);
    let mut unexplained = unknown.filter(|it| {
        it.complete_line().is_some()
            && history.error_kind(it).is_none_or(|it| it == UNSPECIFIED_ERROR)
    });
    unexplained.clone().next()?;
    unexplained.all(|it| is_conditional(history, it)).then(|| WordDoubt {
        reason: format!("the field {} could be {CONDITION_RESULT}", format_name_list(&[field])),
        items: vec![format!("applied={field}")],
        denial: vec!["info=false".to_owned()],
        relevance: Relevance::IfValid,
    })
}
