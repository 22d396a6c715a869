//! The field names and responses that change the meaning of an operation on a key-value store.
//!
//! `docs/formats.md` has the same table, and a test compares the two. Names are compared ignoring
//! case and punctuation, so `If-Match` and `ifMatch` both match `if_match`.

/// The meaning of a recognised field name or response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Term {
    /// Field: the mutation applies only if the key holds this value.
    Expected,
    /// Field: the mutation applies only if the key has this ETag or version.
    IfMatch,
    /// Field: like `IfMatch`, for versions that count the writes to a key from 0.
    IfVersion,
    /// Field: the mutation applies only if the key is absent.
    IfAbsent,
    /// Field: the mutation applies only if the key exists.
    IfPresent,
    /// Field: the ETag or version that the store returned.
    Tag,
    /// Field: whether a read or a delete found the key.
    Found,
    /// Field: whether a delete removed something, how many keys, or the value that it removed.
    Deleted,
    /// Field: the result of a delete, which is only an acknowledgement.
    Ack,
    /// Field: the key may expire after this many seconds.
    Ttl,
    /// Field: the key may expire after this many milliseconds.
    TtlMs,
    /// Field: the key may expire at any time.
    Lease,
    /// Field: the first key of a range, if it is not the operation's key.
    RangeStart,
    /// Field: the exclusive upper bound of a range.
    RangeEnd,
    /// Field: the inclusive upper bound of a range.
    RangeLast,
    /// Field: the prefix of a range, or `true` if the operation's key is the prefix.
    Prefix,
    /// Field: the maximum number of keys that a range read returns.
    Limit,
    /// Field: the list of keys of a multi-key operation.
    Keys,
    /// Field: a list that is a single composite key.
    OneKey,
    /// Field: an ID that groups operations into transactions.
    Transaction,
    /// Response: a read or a delete did not find the key.
    Absent,
    /// Response: the condition of a mutation did not hold.
    Mismatch,
    /// A value of an `Expected` field that means "no condition".
    NoCondition,
    /// The unit of timestamps whose field name has no unit suffix.
    Unit,
}

/// Each term with its name in `--fields` and the names that are recognised by default.
pub(crate) const TABLE: [(Term, &str, &[&str]); 24] = [
    (
        Term::Expected,
        "expected",
        &["expected", "expect", "expected_value", "old", "old_value", "prev_value", "if_value"],
    ),
    (
        Term::IfMatch,
        "if_match",
        &[
            "if_match",
            "if_generation_match",
            "if_version",
            "if_revision",
            "expected_etag",
            "expected_version",
            "expected_revision",
            "prev_version",
            "prev_revision",
            "prev_index",
        ],
    ),
    (Term::IfVersion, "if_version", &[]),
    (
        Term::IfAbsent,
        "if_absent",
        &["if_none_match", "nx", "if_absent", "if_not_exists", "create_only"],
    ),
    (Term::IfPresent, "if_present", &["xx", "if_exists", "if_present"]),
    (
        Term::Tag,
        "tag",
        &["etag", "version", "new_version", "generation", "mod_revision", "revision"],
    ),
    (Term::Found, "found", &["found", "exists", "existed", "present"]),
    (Term::Deleted, "deleted", &["deleted", "removed", "deleted_count"]),
    (Term::Ack, "ack", &[]),
    (Term::Ttl, "ttl", &["ttl", "ex", "ttl_s", "ttl_sec", "ttl_seconds", "expires_in"]),
    (Term::TtlMs, "ttl_ms", &["px", "ttl_ms", "ttl_millis"]),
    (
        Term::Lease,
        "lease",
        &["lease", "lease_id", "ephemeral", "expire", "expires", "expiry", "expires_at", "exat"],
    ),
    (Term::RangeStart, "range_start", &["range_start", "start_key", "from_key"]),
    (Term::RangeEnd, "range_end", &["range_end", "end_key", "to_key"]),
    (Term::RangeLast, "range_last", &["range_last", "last_key"]),
    (Term::Prefix, "prefix", &["prefix", "with_prefix"]),
    (Term::Limit, "limit", &["limit", "max_keys"]),
    (Term::Keys, "keys", &["keys"]),
    (Term::OneKey, "one_key", &[]),
    (
        Term::Transaction,
        "transaction",
        &["txn", "txn_id", "tx", "tx_id", "xid", "transaction", "transaction_id"],
    ),
    (
        Term::Absent,
        "absent",
        &[
            "404",
            "not_found",
            "NoSuchKey",
            "ErrNoKey",
            "ErrNotFound",
            "key_not_found",
            "ErrKeyNotFound",
            "key_does_not_exist",
            "BlobNotFound",
            "NoNode",
            "ENOENT",
        ],
    ),
    (
        Term::Mismatch,
        "mismatch",
        &[
            "412",
            "mismatch",
            "PreconditionFailed",
            "ConditionNotMet",
            "ConditionalCheckFailed",
            "ConditionalCheckFailedException",
            "ErrVersion",
            "BadVersion",
            "version_mismatch",
            "AlreadyExists",
            "KeyExists",
            "NodeExists",
        ],
    ),
    (Term::NoCondition, "no_condition", &[]),
    (Term::Unit, "unit", &[]),
];

impl Term {
    /// Parses a term's name as written in `--fields`.
    pub(crate) fn from_option(word: &str) -> Option<Term> {
        TABLE.iter().find(|(_, option, _)| *option == word).map(|(term, ..)| *term)
    }

    /// Returns the term's name in `--fields`.
    pub(crate) fn option(self) -> &'static str {
        TABLE.iter().find(|(term, ..)| *term == self).map_or("", |(_, option, _)| option)
    }

    /// Returns whether the term applies to a field name rather than to a response or a value.
    pub(crate) fn is_field(self) -> bool {
        !matches!(self, Term::Absent | Term::Mismatch | Term::NoCondition | Term::Unit)
    }

    /// Looks up a field name. Only the last path segment counts, so `request.ttl` matches `ttl`.
    pub(crate) fn from_field(name: &str) -> Option<Term> {
        Term::find(name.rsplit('.').next().unwrap_or(name), true)
    }

    /// Looks up a status or error such as `NoSuchKey`, `NoSuchKey: it does not exist` or
    /// `404 Not Found`.
    pub(crate) fn from_answer(text: &str) -> Option<Term> {
        answer_words(text).find_map(|word| Term::find(word, false))
    }

    fn find(name: &str, is_field: bool) -> Option<Term> {
        let rows = TABLE.iter().filter(|(term, ..)| term.is_field() == is_field);
        let mut rows = rows.filter(|(_, _, names)| names.iter().any(|it| same_name(it, name)));
        rows.next().map(|(term, ..)| *term)
    }
}

/// Returns the parts of a status or error that may identify it: a leading numeric code, the text
/// before a colon, and the whole text.
pub(crate) fn answer_words(text: &str) -> impl Iterator<Item = &str> {
    let code = text.split_once(' ').map(|(code, _)| code).filter(|it| it.parse::<u16>().is_ok());
    [code, text.split_once(':').map(|(start, _)| start), Some(text)].into_iter().flatten()
}

/// Returns whether two names are equal, ignoring case and punctuation.
pub(crate) fn same_name(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|it| !it.is_ascii() || it.is_ascii_alphanumeric())
    }
    letters(one)
        .map(|it| it.to_ascii_lowercase())
        .eq(letters(other).map(|it| it.to_ascii_lowercase()))
}

/// Returns whether a field, such as `"found":false`, reports that the key was not found.
pub(crate) fn reports_absence(name: &str, json: &str) -> bool {
    matches!(json, "false" | "0") && Term::from_field(name) == Some(Term::Found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_any_spelling_and_other_names_are_not() {
        assert_eq!(Term::from_field("If-None-Match"), Some(Term::IfAbsent));
        assert_eq!(Term::from_field("request.rangeEnd"), Some(Term::RangeEnd));
        for answer in ["NOT_FOUND", "404 Not Found", "NoSuchKey: gone", "key not found"] {
            assert_eq!(Term::from_answer(answer), Some(Term::Absent), "{answer}");
        }
        for other in ["NoSuchBucket", "host not found", "4040", "ttl", ""] {
            assert_eq!(Term::from_answer(other), None, "{other}");
        }
        assert_eq!([Term::from_field("latency"), Term::from_field("not_found")], [None, None]);
    }

    #[test]
    fn the_manual_has_the_same_table() {
        let manual = include_str!("../../../docs/formats.md");
        for (_, option, names) in TABLE {
            let names: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
            let names = if names.is_empty() { "–".to_owned() } else { names.join(", ") };
            let row = format!("| `{option}` | {names} |");
            assert!(manual.contains(&row), "docs/formats.md lacks the row {row}");
        }
    }
}
