//! Tests cheaply whether an EDN history has only common keywords, so that its first forms need not
//! be parsed twice.

/// Returns whether `keyword` is a known field name or a common value.
fn is_usual(word: &[u8]) -> bool {
    match word.len() {
        1 => word == b"f",
        2 => word == b"ok",
        3 => matches!(word, b"key" | b"cas" | b"get" | b"put" | b"add" | b"txn"),
        4 => matches!(word, b"type" | b"time" | b"node" | b"fail" | b"read"),
        5 => matches!(word, b"value" | b"index" | b"error" | b"write"),
        _ => matches!(word, b"process" | b"invoke" | b"append" | b"enqueue" | b"dequeue"),
    }
}

/// No common keyword is longer than this.
const USUAL_BYTES_MAX: usize = 10;

/// Returns whether every keyword in `head` is common, which implies that no field is unknown.
pub(crate) fn has_usual_keywords(head: &[u8]) -> bool {
    memchr::memchr_iter(b':', head).all(|place| {
        let rest = &head[place + 1..];
        let ends =
            |byte: &u8| matches!(byte, b' ' | b',' | b'\t' | b'\r' | b'\n' | b'}' | b')' | b']');
        let Some(end) = rest.iter().take(USUAL_BYTES_MAX + 1).position(ends) else {
            // The last keyword may be truncated.
            return rest.len() <= USUAL_BYTES_MAX;
        };
        is_usual(&rest[..end])
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::line::EVENT_FIELDS;

    #[test]
    fn known_fields_are_usual_keywords() {
        assert!(EVENT_FIELDS.iter().all(|name| is_usual(name.as_bytes())));
        assert!(has_usual_keywords(b"{:process 0, :type :invoke, :f :dequeue, :value nil}"));
        assert!(!has_usual_keywords(b"{:process 0, :type :invoke, :f :read, :latency 5}"));
    }
}
