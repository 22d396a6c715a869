//! Validates the guarantees that a history's header declares. An unknown guarantee is an error,
//! because ignoring it would silently change the verdict.

use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::escape::printable;
use squall_history::mark::{HistoryHeader, WorkloadSettings};
use squall_history::models::RegisterGuarantees;
use squall_history::models::feed_guarantees as guarantees;
use squall_history::models::level::IsolationLevel;

/// Maximum length of a header value quoted in a message.
const WORD_CHARS_MAX: usize = 60;

/// Checks that every guarantee in the header is known.
///
/// # Errors
/// Names the first unknown guarantee.
pub(crate) fn validate_header(header: &HistoryHeader) -> Result<(), HistoryReadError> {
    let of_parts = header.workload_parts().unwrap_or_default();
    let mut all =
        std::iter::once(&header.settings).chain(of_parts.iter().map(|part| &part.settings));
    let Some(message) =
        describe_unknown_feed_guarantee(header).or_else(|| all.find_map(isolation_level_error))
    else {
        return Ok(());
    };
    Err(HistoryReadError {
        line: 1,
        column: None,
        operation: None,
        kind: ReadErrorKind::Meaning(message),
    })
}

fn describe_unknown_feed_guarantee(header: &HistoryHeader) -> Option<String> {
    let mut words = guarantees::declared_guarantees(header).into_iter();
    let word = words.find(|word| !guarantees::GUARANTEE_NAMES.contains(&word.as_str()))?;
    Some(format!(
        "the header field `feeds` has the unknown value `{}`; in this field, type `{}`, or one \
         or more of `{}` separated by spaces",
        printable(&word, WORD_CHARS_MAX),
        guarantees::GUARANTEE_NAMES[0],
        guarantees::GUARANTEE_NAMES[1..].join("`, `")
    ))
}

fn isolation_level_error(settings: &WorkloadSettings) -> Option<String> {
    let word = settings.promises.as_ref()?;
    let error = word.parse::<IsolationLevel>().err()?;
    RegisterGuarantees::from_name(word).is_none().then_some(())?;
    let remedy = match guarantees::GUARANTEE_NAMES.contains(&word.as_str()) {
        true => format!(
            "to declare this change feed guarantee, type `\"feeds\":\"{word}\"` in the header \
             instead"
        ),
        false => "if the history has no transactions, type `linearizable` instead".to_owned(),
    };
    Some(format!("invalid header field `promises`: {error}; {remedy}"))
}

#[cfg(test)]
mod tests {
    use crate::{ReadOptions, read};

    fn header_error(fields: &str) -> Option<String> {
        let text = format!(
            r#"{{"squall_history":1,{fields}}}
{{"time":1,"type":"invoke","process":0,"f":"read","value":null}}
{{"time":2,"type":"ok","process":0,"f":"read","value":null}}
"#
        );
        read(text.as_bytes(), &ReadOptions::default()).err().map(|error| error.to_string())
    }

    #[test]
    fn an_unknown_word_is_an_error_that_names_it() {
        for (fields, word) in [
            (r#""feeds":"per-key at_least_once""#, "`at_least_once`"),
            (r#""feeds":["coalesced","ordered"],"nodes":["n1"]"#, "`ordered`"),
            (r#""feeds":true"#, "`true`"),
            (r#""promises":"snapshots""#, "`snapshots`"),
            (r#""promises":"at-least-once""#, r#"`"feeds":"at-least-once"`"#),
            (r#""promises":{"feed":"per-key"}"#, "per-key"),
            (r#""parts":[{"workload":"bank","seats":[[0,1]],"promises":"sii"}]"#, "`sii`"),
        ] {
            assert!(
                header_error(fields).is_some_and(|error| error.contains(word)),
                "{:?}",
                header_error(fields)
            );
        }
    }

    #[test]
    fn every_word_that_a_run_writes_is_known() {
        let levels = ["ser", "si", "rr", "rc", "pl-2", "causal", "prefix", "ra", "pl-1"];
        let levels =
            levels.iter().flat_map(|it| ["", "session-", "strong-"].map(|of| format!("{of}{it}")));
        for level in levels.chain(["linearizable".into(), "transitive".into()]) {
            assert_eq!(header_error(&format!(r#""promises":"{level}""#)), None);
        }
        for words in ["", "exactly-once", "at-least-once coalesced per-key", "per-key, coalesced"] {
            assert_eq!(header_error(&format!(r#""feeds":"{words}""#)), None);
        }
    }
}
