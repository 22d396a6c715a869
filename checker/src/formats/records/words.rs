//! Lists the synonyms that other recorders use for event types and functions.

use super::roles::plain;
use crate::history::event::EventType;
use crate::history::vocabulary::Term;

/// Whether a record invokes or completes its operation, and with which outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Begun,
    /// A completion whose outcome is given by other fields.
    Returned,
    Ended(EventType),
}

/// Synonyms for each phase, in lower case and without separators. An error does not say whether the
/// operation took effect, so it is an unknown outcome.
const STAGES: [(Stage, &[&str]); 5] = [
    (
        Stage::Begun,
        &[
            "invoke",
            "invoked",
            "invocation",
            "inv",
            "call",
            "called",
            "begin",
            "begun",
            "start",
            "started",
            "request",
            "requested",
            "sent",
            "issued",
        ],
    ),
    (
        Stage::Returned,
        &[
            "return",
            "returned",
            "ret",
            "response",
            "end",
            "ended",
            "finish",
            "finished",
            "complete",
            "completed",
            "completion",
            "done",
            "reply",
            "replied",
            "answered",
            "received",
        ],
    ),
    (
        Stage::Ended(EventType::Ok),
        &["ok", "success", "succeeded", "true", "committed", "commit", "acked", "acknowledged"],
    ),
    (Stage::Ended(EventType::Fail), &["fail", "failed", "rejected", "refused", "aborted", "abort"]),
    (
        Stage::Ended(EventType::Info),
        &[
            "info",
            "unknown",
            "timeout",
            "timedout",
            "indeterminate",
            "cancelled",
            "canceled",
            "maybe",
            "pending",
            "error",
            "false",
            "crashed",
        ],
    ),
];

/// Returns whether a status could mean either a definite failure or an unknown outcome.
pub(super) fn is_vague(word: &str) -> bool {
    matches!(plain(word).as_str(), "error" | "false")
        || class_of_http(word) == Some(4) && Term::from_answer(word).is_none()
}

/// Returns whether the value of an error field means that there was no error.
pub(super) fn is_no_error(word: &str) -> bool {
    matches!(plain(word).as_str(), "" | "null" | "false" | "nil" | "none" | "ok" | "success" | "0")
}

/// Returns the class (2, 4 or 5) of an HTTP success or error status.
fn class_of_http(word: &str) -> Option<u8> {
    match word.as_bytes() {
        [class @ (b'2' | b'4' | b'5'), b'0'..=b'5', b'0'..=b'9'] => Some(class - b'0'),
        _ => None,
    }
}

impl Stage {
    /// Parses an event type, a synonym of one, or an HTTP status.
    pub(super) fn of(word: &str) -> Option<Stage> {
        if let Some(class) = class_of_http(word) {
            let kind = if class == 2 { EventType::Ok } else { EventType::Info };
            return Some(Stage::Ended(kind));
        }
        // Normalisation decides later for which operations such a response is definite.
        if Term::from_answer(word).is_some() {
            return Some(Stage::Ended(EventType::Info));
        }
        let plain = plain(word);
        STAGES.iter().find(|(_, words)| words.contains(&plain.as_str())).map(|(stage, _)| *stage)
    }

    /// Parses one of the four event type names that `--fields` accepts.
    pub(super) fn typed(word: &str) -> Option<Stage> {
        Some(match word {
            "invoke" => Stage::Begun,
            "ok" => Stage::Ended(EventType::Ok),
            "fail" => Stage::Ended(EventType::Fail),
            "info" => Stage::Ended(EventType::Info),
            _ => return None,
        })
    }
}

/// All function names that Squall's models or its normalisation understand.
pub(super) const FUNCTIONS: [&str; 30] = [
    "read",
    "write",
    "cas",
    "get",
    "put",
    "append",
    "txn",
    "add",
    "remove",
    "contains",
    "inc",
    "dec",
    "increment",
    "decrement",
    "enqueue",
    "dequeue",
    "drain",
    "acquire",
    "release",
    "generate",
    "transfer",
    "send",
    "poll",
    "assign",
    "subscribe",
    "crash",
    "debug-topic-partitions",
    "broadcast",
    "delete",
    "upsert",
];

/// Functions that are invoked for their result.
pub(super) const SEE: [&str; 8] =
    ["read", "get", "dequeue", "drain", "generate", "poll", "contains", "txn"];

/// Unambiguous synonyms of each function.
const SAME: [(&str, &[&str]); 13] = [
    ("read", &["r", "rd", "load", "readvalue", "readregister"]),
    ("write", &["w", "wr", "set", "store", "writevalue", "writeregister"]),
    (
        "cas",
        &["compareandset", "compareandswap", "compareexchange", "compareandexchange", "cmpxchg"],
    ),
    ("enqueue", &["enq"]),
    ("dequeue", &["deq"]),
    ("acquire", &["lock", "trylock", "acquirelock", "tryacquire"]),
    ("release", &["unlock", "releaselock"]),
    ("inc", &["incr"]),
    ("dec", &["decr"]),
    ("txn", &["transaction", "tx"]),
    ("generate", &["generateid", "nextid"]),
    ("contains", &["ismember", "has"]),
    ("transfer", &["transfermoney"]),
];

/// A function name whose meaning depends on the data type, with a `(data type, function)` pair for
/// each meaning.
pub(super) struct Vague {
    pub(super) name: &'static str,
    pub(super) meanings: &'static [(&'static str, &'static str)],
}

const VAGUE: [Vague; 16] = [
    Vague { name: "push", meanings: &[("a queue", "enqueue")] },
    Vague { name: "pop", meanings: &[("a queue", "dequeue")] },
    Vague { name: "publish", meanings: &[("a queue", "enqueue"), ("a log with offsets", "send")] },
    Vague { name: "produce", meanings: &[("a queue", "enqueue"), ("a log with offsets", "send")] },
    Vague { name: "fetch", meanings: &[("a queue", "dequeue"), ("a register", "read")] },
    Vague { name: "consume", meanings: &[("a queue", "dequeue"), ("a log with offsets", "poll")] },
    Vague { name: "deliver", meanings: &[("a queue", "dequeue"), ("a log with offsets", "poll")] },
    Vague { name: "receive", meanings: &[("a queue", "dequeue"), ("a log with offsets", "poll")] },
    Vague { name: "take", meanings: &[("a queue", "dequeue"), ("a lock", "acquire")] },
    Vague { name: "offer", meanings: &[("a queue", "enqueue")] },
    Vague { name: "insert", meanings: &[("a set", "add"), ("a register", "write")] },
    Vague { name: "del", meanings: &[("a register", "delete"), ("a set", "remove")] },
    Vague { name: "erase", meanings: &[("a register", "delete"), ("a set", "remove")] },
    Vague { name: "update", meanings: &[("a register", "write"), ("a counter", "add")] },
    Vague { name: "swap", meanings: &[("a register", "cas")] },
    Vague { name: "subtract", meanings: &[("a counter", "dec"), ("a set", "remove")] },
];

/// The result of looking up a function name.
pub(super) enum Meaning {
    /// The name denotes exactly this function.
    Is(&'static str),
    /// The meaning depends on the data type.
    Vague(&'static Vague),
    Unknown,
}

impl Meaning {
    pub(super) fn of(word: &str) -> Meaning {
        if let Some(known) = FUNCTIONS.into_iter().find(|known| *known == word) {
            return Meaning::Is(known);
        }
        let plain = plain(word);
        let is_known = |known: &&str| *known == plain;
        if let Some(known) = FUNCTIONS.into_iter().find(is_known) {
            return Meaning::Is(known);
        }
        if let Some((known, _)) = SAME.iter().find(|(_, names)| names.iter().any(&is_known)) {
            return Meaning::Is(known);
        }
        VAGUE.iter().find(|vague| vague.name == plain).map_or(Meaning::Unknown, Meaning::Vague)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_known_only_if_it_means_one_thing() {
        for (word, meant) in [("WRITE", "write"), ("compareAndSet", "cas"), ("Lock", "acquire")] {
            assert!(matches!(Meaning::of(word), Meaning::Is(known) if known == meant), "{word}");
        }
        for word in ["push", "POP", "publish", "insert"] {
            assert!(matches!(Meaning::of(word), Meaning::Vague(_)), "{word}");
        }
        for word in ["coin", "1", "", "writes"] {
            assert!(matches!(Meaning::of(word), Meaning::Unknown), "{word}");
        }
        assert_eq!(Stage::of("Ok"), Some(Stage::Ended(EventType::Ok)));
        assert_eq!(Stage::of("INVOKE"), Some(Stage::Begun));
        assert_eq!(Stage::of("Done"), Some(Stage::Returned));
        assert_eq!(Stage::of("204"), Some(Stage::Ended(EventType::Ok)));
        assert_eq!(Stage::of("503"), Some(Stage::Ended(EventType::Info)));
        assert!(is_vague("409") && !is_vague("503"));
        for word in ["half", "0", "302", "2000"] {
            assert_eq!(Stage::of(word), None, "{word}");
        }
    }
}
