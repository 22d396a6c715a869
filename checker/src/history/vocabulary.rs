//! The field names and responses that change the meaning of an operation on a key-value store.
//!
//! `docs/formats.md` has the same table, and a test compares the two. Names are compared ignoring
//! case and punctuation, so `If-Match` and `ifMatch` both match `if_match`.

/// The meaning of a recognised field name or response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VocabularyTerm {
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
pub(crate) const VOCABULARY: [(VocabularyTerm, &str, &[&str]); 24] = [
    (
        VocabularyTerm::Expected,
        "expected",
        &["expected", "expect", "expected_value", "old", "old_value", "prev_value", "if_value"],
    ),
    (
        VocabularyTerm::IfMatch,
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
    (VocabularyTerm::IfVersion, "if_version", &[]),
    (
        VocabularyTerm::IfAbsent,
        "if_absent",
        &["if_none_match", "nx", "if_absent", "if_not_exists", "create_only"],
    ),
    (VocabularyTerm::IfPresent, "if_present", &["xx", "if_exists", "if_present"]),
    (
        VocabularyTerm::Tag,
        "tag",
        &["etag", "version", "new_version", "generation", "mod_revision", "revision"],
    ),
    (VocabularyTerm::Found, "found", &["found", "exists", "existed", "present"]),
    (VocabularyTerm::Deleted, "deleted", &["deleted", "removed", "deleted_count"]),
    (VocabularyTerm::Ack, "ack", &[]),
    (VocabularyTerm::Ttl, "ttl", &["ttl", "ex", "ttl_s", "ttl_sec", "ttl_seconds", "expires_in"]),
    (VocabularyTerm::TtlMs, "ttl_ms", &["px", "ttl_ms", "ttl_millis"]),
    (
        VocabularyTerm::Lease,
        "lease",
        &["lease", "lease_id", "ephemeral", "expire", "expires", "expiry", "expires_at", "exat"],
    ),
    (VocabularyTerm::RangeStart, "range_start", &["range_start", "start_key", "from_key"]),
    (VocabularyTerm::RangeEnd, "range_end", &["range_end", "end_key", "to_key"]),
    (VocabularyTerm::RangeLast, "range_last", &["range_last", "last_key"]),
    (VocabularyTerm::Prefix, "prefix", &["prefix", "with_prefix"]),
    (VocabularyTerm::Limit, "limit", &["limit", "max_keys"]),
    (VocabularyTerm::Keys, "keys", &["keys"]),
    (VocabularyTerm::OneKey, "one_key", &[]),
    (
        VocabularyTerm::Transaction,
        "transaction",
        &["txn", "txn_id", "tx", "tx_id", "xid", "transaction", "transaction_id"],
    ),
    (
        VocabularyTerm::Absent,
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
        VocabularyTerm::Mismatch,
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
    (VocabularyTerm::NoCondition, "no_condition", &[]),
    (VocabularyTerm::Unit, "unit", &[]),
];

impl VocabularyTerm {
    /// Parses a term's name as written in `--fields`.
    pub(crate) fn from_option_name(name: &str) -> Option<VocabularyTerm> {
        VOCABULARY.iter().find(|(_, option, _)| *option == name).map(|(term, ..)| *term)
    }

    /// Returns the term's name in `--fields`.
    pub(crate) fn option_name(self) -> &'static str {
        VOCABULARY.iter().find(|(term, ..)| *term == self).map_or("", |(_, option, _)| option)
    }

    /// Returns whether the term applies to a field name rather than to a response or a value.
    pub(crate) fn is_field(self) -> bool {
        !matches!(
            self,
            VocabularyTerm::Absent
                | VocabularyTerm::Mismatch
                | VocabularyTerm::NoCondition
                | VocabularyTerm::Unit
        )
    }

    /// Looks up a field name. Only the last path segment counts, so `request.ttl` matches `ttl`.
    pub(crate) fn from_field(name: &str) -> Option<VocabularyTerm> {
        VocabularyTerm::find(name.rsplit('.').next().unwrap_or(name), true)
    }

    /// Looks up a status or error such as `NoSuchKey`, `NoSuchKey: it does not exist` or
    /// `404 Not Found`.
    pub(crate) fn from_response(text: &str) -> Option<VocabularyTerm> {
        response_codes(text).find_map(|word| VocabularyTerm::find(word, false))
    }

    fn find(name: &str, is_field: bool) -> Option<VocabularyTerm> {
        let rows = VOCABULARY.iter().filter(|(term, ..)| term.is_field() == is_field);
        let mut rows = rows.filter(|(_, _, names)| names.iter().any(|it| same_name(it, name)));
        rows.next().map(|(term, ..)| *term)
    }
}

/// Returns the parts of a status or error that may identify it: a leading numeric code, the text
/// before a colon, and the whole text.
pub(crate) fn response_codes(text: &str) -> impl Iterator<Item = &str> {
    let code = text.split_once(' ').map(|(code, _)| code).filter(|it| it.parse::<u16>().is_ok());
    [code, text.split_once(':').map(|(start, _)| start), Some(text)].into_iter().flatten()
}

/// Returns whether two names are equal, ignoring case and punctuation.
pub(crate) fn same_name(one: &str, other: &str) -> bool {
    fn alphanumeric_bytes(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|it| !it.is_ascii() || it.is_ascii_alphanumeric())
    }
    alphanumeric_bytes(one)
        .map(|it| it.to_ascii_lowercase())
        .eq(alphanumeric_bytes(other).map(|it| it.to_ascii_lowercase()))
}

/// Returns whether a field, such as `"found":false`, reports that the key was not found.
pub(crate) fn reports_absence(name: &str, json: &str) -> bool {
    matches!(json, "false" | "0") && VocabularyTerm::from_field(name) == Some(VocabularyTerm::Found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_any_spelling_and_other_names_are_not() {
        assert_eq!(VocabularyTerm::from_field("If-None-Match"), Some(VocabularyTerm::IfAbsent));
        assert_eq!(VocabularyTerm::from_field("request.rangeEnd"), Some(VocabularyTerm::RangeEnd));
        for answer in ["NOT_FOUND", "404 Not Found", "NoSuchKey: gone", "key not found"] {
            assert_eq!(
                VocabularyTerm::from_response(answer),
                Some(VocabularyTerm::Absent),
                "{answer}"
            );
        }
        for other in ["NoSuchBucket", "host not found", "4040", "ttl", ""] {
            assert_eq!(VocabularyTerm::from_response(other), None, "{other}");
        }
        assert_eq!(
            [VocabularyTerm::from_field("latency"), VocabularyTerm::from_field("not_found")],
            [None, None]
        );
    }

    #[test]
    fn the_manual_has_the_same_table() {
        let manual = include_str!("../../../docs/formats.md");
        for (_, option, names) in VOCABULARY {
            let names: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
            let names = if names.is_empty() { "–".to_owned() } else { names.join(", ") };
            let row = format!("| `{option}` | {names} |");
            assert!(manual.contains(&row), "docs/formats.md lacks the row {row}");
        }
    }
}
