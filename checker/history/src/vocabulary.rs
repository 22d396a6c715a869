//! The field names and responses that change the meaning of an operation on a key-value store.
//!
//! `docs/formats.md` has the same table, and a test compares the two. Names are compared ignoring
//! case and punctuation, so `If-Match` and `ifMatch` both match `if_match`.

/// What a field name or a response text in a history means to the checker. For example, a field
/// called `old_value` means [`FieldMeaning::Expected`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldMeaning {
    /// Field: the mutation applies only if the key holds this value.
    Expected,
    /// Field: the mutation applies only if the key has this ETag or version.
    IfMatch,
    /// Field: the mutation applies only if the key has this version, where versions count the key's
    /// writes from 0.
    IfVersion,
    /// Field: the mutation applies only if the key is absent.
    IfAbsent,
    /// Field: the mutation applies only if the key exists.
    IfPresent,
    /// Field: whether a conditional update applied.
    Applied,
    /// Field: set if a conditional update did not apply.
    Refused,
    /// Field: the ETag or version that the store returned.
    Tag,
    /// Field: whether a read or a delete found the key.
    Found,
    /// Field: the result of a delete. It is a boolean, the number of keys removed, or the removed
    /// value.
    Deleted,
    /// Field: a delete's result that only acknowledges the request, and does not say whether the
    /// key existed.
    Ack,
    /// Field: the key may expire after this many seconds.
    Ttl,
    /// Field: the key may expire after this many milliseconds.
    TtlMs,
    /// Field: the key is attached to a lease, so it may expire at any time.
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
    /// Field: a list, such as `["users", 7]`, that names one composite key rather than several
    /// keys.
    OneKey,
    /// Field: an ID that groups operations into transactions.
    Transaction,
    /// Response: a read or a delete did not find the key.
    Absent,
    /// Response: the condition of a mutation did not hold.
    Mismatch,
    /// A placeholder for the expected value, which means that the write has no condition. The user
    /// names it in `--fields`.
    NoCondition,
    /// Setting: the time unit of timestamp fields whose names have no unit suffix such as `_ms`.
    Unit,
    /// Setting: the time unit of the duration field.
    DurationUnit,
    /// Setting: the array with the operations, in a JSON object that has several arrays.
    Array,
}

/// The recognised names. Each row has a meaning, its keyword in the `--fields` option, and the
/// names in a history that have this meaning by default.
pub(crate) const VOCABULARY: [(FieldMeaning, &str, &[&str]); 28] = [
    (
        FieldMeaning::Expected,
        "expected",
        &["expected", "expect", "expected_value", "old", "old_value", "prev_value", "if_value"],
    ),
    (
        FieldMeaning::IfMatch,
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
    (FieldMeaning::IfVersion, "if_version", &[]),
    (
        FieldMeaning::IfAbsent,
        "if_absent",
        &["if_none_match", "nx", "if_absent", "if_not_exists", "create_only"],
    ),
    (FieldMeaning::IfPresent, "if_present", &["xx", "if_exists", "if_present"]),
    (FieldMeaning::Applied, "applied", &[]),
    (FieldMeaning::Refused, "refused", &[]),
    (
        FieldMeaning::Tag,
        "tag",
        &["etag", "version", "new_version", "generation", "mod_revision", "revision"],
    ),
    (FieldMeaning::Found, "found", &["found", "exists", "existed", "present"]),
    (FieldMeaning::Deleted, "deleted", &["deleted", "removed", "deleted_count"]),
    (FieldMeaning::Ack, "ack", &[]),
    (FieldMeaning::Ttl, "ttl", &["ttl", "ex", "ttl_s", "ttl_sec", "ttl_seconds", "expires_in"]),
    (FieldMeaning::TtlMs, "ttl_ms", &["px", "ttl_ms", "ttl_millis"]),
    (
        FieldMeaning::Lease,
        "lease",
        &["lease", "lease_id", "ephemeral", "expire", "expires", "expiry", "expires_at", "exat"],
    ),
    (FieldMeaning::RangeStart, "range_start", &["range_start", "start_key", "from_key"]),
    (FieldMeaning::RangeEnd, "range_end", &["range_end", "end_key", "to_key"]),
    (FieldMeaning::RangeLast, "range_last", &["range_last", "last_key"]),
    (FieldMeaning::Prefix, "prefix", &["prefix", "with_prefix"]),
    (FieldMeaning::Limit, "limit", &["limit", "max_keys"]),
    (FieldMeaning::Keys, "keys", &["keys"]),
    (FieldMeaning::OneKey, "one_key", &[]),
    (
        FieldMeaning::Transaction,
        "transaction",
        &["txn", "txn_id", "tx", "tx_id", "xid", "transaction", "transaction_id"],
    ),
    (
        FieldMeaning::Absent,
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
        FieldMeaning::Mismatch,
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
    (FieldMeaning::NoCondition, "no_condition", &[]),
    (FieldMeaning::Unit, "unit", &[]),
    (FieldMeaning::DurationUnit, "duration_unit", &[]),
    (FieldMeaning::Array, "array", &[]),
];

impl FieldMeaning {
    /// Parses a keyword of the `--fields` option, such as `if_match`.
    pub fn from_option_name(name: &str) -> Option<FieldMeaning> {
        VOCABULARY.iter().find(|(_, option, _)| *option == name).map(|(term, ..)| *term)
    }

    /// Returns the keyword for this meaning in the `--fields` option, such as `if_match`.
    pub fn option_name(self) -> &'static str {
        VOCABULARY.iter().find(|(term, ..)| *term == self).map_or("", |(_, option, _)| option)
    }

    /// Returns whether this meaning is conveyed by a field's name (such as `ttl`), rather than by a
    /// response text or a value (such as `NoSuchKey`).
    pub fn is_for_field_name(self) -> bool {
        !matches!(
            self,
            FieldMeaning::Absent
                | FieldMeaning::Mismatch
                | FieldMeaning::NoCondition
                | FieldMeaning::Unit
                | FieldMeaning::DurationUnit
                | FieldMeaning::Array
        )
    }

    /// Looks up a field name. Only the last path segment counts, so `request.ttl` matches `ttl`.
    pub fn from_field(name: &str) -> Option<FieldMeaning> {
        FieldMeaning::from_default_name(name.rsplit('.').next().unwrap_or(name), true)
    }

    /// Looks up a status or error such as `NoSuchKey`, `NoSuchKey: it does not exist` or
    /// `404 Not Found`.
    pub fn from_response_text(text: &str) -> Option<FieldMeaning> {
        response_codes(text).find_map(|word| FieldMeaning::from_default_name(word, false))
    }

    fn from_default_name(name: &str, is_field_name: bool) -> Option<FieldMeaning> {
        let rows = VOCABULARY.iter().filter(|(term, ..)| term.is_for_field_name() == is_field_name);
        let mut rows = rows.filter(|(_, _, names)| names.iter().any(|it| same_name(it, name)));
        rows.next().map(|(term, ..)| *term)
    }
}

/// Returns the parts of a status or error that may identify it: a leading numeric code, the text
/// before a colon, and the whole text.
pub fn response_codes(text: &str) -> impl Iterator<Item = &str> {
    let code = text.split_once(' ').map(|(code, _)| code).filter(|it| it.parse::<u16>().is_ok());
    [code, text.split_once(':').map(|(start, _)| start), Some(text)].into_iter().flatten()
}

/// Returns whether two names are equal, ignoring case and punctuation.
pub fn same_name(one: &str, other: &str) -> bool {
    fn alphanumeric_bytes(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|it| !it.is_ascii() || it.is_ascii_alphanumeric())
    }
    alphanumeric_bytes(one)
        .map(|it| it.to_ascii_lowercase())
        .eq(alphanumeric_bytes(other).map(|it| it.to_ascii_lowercase()))
}

/// Returns whether a field, such as `"found":false`, reports that the key was not found.
pub fn field_reports_missing_key(name: &str, value_json: &str) -> bool {
    matches!(value_json, "false" | "0")
        && FieldMeaning::from_field(name) == Some(FieldMeaning::Found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_any_spelling_and_other_names_are_not() {
        assert_eq!(FieldMeaning::from_field("If-None-Match"), Some(FieldMeaning::IfAbsent));
        assert_eq!(FieldMeaning::from_field("request.rangeEnd"), Some(FieldMeaning::RangeEnd));
        for answer in ["NOT_FOUND", "404 Not Found", "NoSuchKey: gone", "key not found"] {
            assert_eq!(
                FieldMeaning::from_response_text(answer),
                Some(FieldMeaning::Absent),
                "{answer}"
            );
        }
        for other in ["NoSuchBucket", "host not found", "4040", "ttl", ""] {
            assert_eq!(FieldMeaning::from_response_text(other), None, "{other}");
        }
        assert_eq!(
            [FieldMeaning::from_field("latency"), FieldMeaning::from_field("not_found")],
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
