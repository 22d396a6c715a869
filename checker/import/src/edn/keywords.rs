//! Tests cheaply whether an EDN history has only common keywords, so that its first forms need not
//! be parsed twice.

/// Returns whether `keyword` is one that most Jepsen histories use: a field name such as
/// `:process`, or a value such as `:invoke`.
fn is_standard_keyword(keyword: &[u8]) -> bool {
    match keyword.len() {
        1 => keyword == b"f",
        2 => keyword == b"ok",
        3 => matches!(keyword, b"key" | b"cas" | b"get" | b"put" | b"add" | b"txn"),
        4 => matches!(keyword, b"type" | b"time" | b"node" | b"fail" | b"read"),
        5 => matches!(keyword, b"value" | b"index" | b"error" | b"write"),
        _ => matches!(keyword, b"process" | b"invoke" | b"append" | b"enqueue" | b"dequeue"),
    }
}

/// Length in bytes of the longest keyword that `is_standard_keyword` accepts.
const KEYWORD_BYTES_MAX: usize = 10;

/// Returns whether every keyword in `head`, the start of a file, is one that most Jepsen histories
/// use, such as `:process` or `:ok`. If so, `head` has no unknown fields.
pub(crate) fn has_only_standard_keywords(head: &[u8]) -> bool {
    memchr::memchr_iter(b':', head).all(|colon| {
        let rest = &head[colon + 1..];
        let is_delimiter =
            |byte: &u8| matches!(byte, b' ' | b',' | b'\t' | b'\r' | b'\n' | b'}' | b')' | b']');
        let Some(end) = rest.iter().take(KEYWORD_BYTES_MAX + 1).position(is_delimiter) else {
            // The last keyword may be truncated.
            return rest.len() <= KEYWORD_BYTES_MAX;
        };
        is_standard_keyword(&rest[..end])
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use squall_history::line::EVENT_FIELDS;

    #[test]
    fn known_fields_are_common_keywords() {
        assert!(EVENT_FIELDS.iter().all(|name| is_standard_keyword(name.as_bytes())));
        assert!(has_only_standard_keywords(
            b"{:process 0, :type :invoke, :f :dequeue, :value nil}"
        ));
        assert!(!has_only_standard_keywords(b"{:process 0, :type :invoke, :f :read, :latency 5}"));
    }
}
