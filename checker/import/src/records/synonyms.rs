//! Lists the synonyms that other recorders use for event types and functions.

use squall_history::event::EventType;
use squall_history::vocabulary::FieldMeaning;

use super::roles::normalize_name;

/// Whether a record invokes or completes its operation, and with which outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EventPhase {
    Invoked,
    /// The operation completed, but the event type does not say whether it succeeded. Other fields,
    /// such as an error field, do.
    Returned,
    Completed(EventType),
}

/// Names that other tools use for each event type, in lower case and without separators. Words such
/// as `error` count as an unknown outcome, because they do not say whether the operation took
/// effect.
const PHASE_SYNONYMS: [(EventPhase, &[&str]); 5] = [
    (
        EventPhase::Invoked,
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
        EventPhase::Returned,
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
        EventPhase::Completed(EventType::Ok),
        &[
            "ok",
            "success",
            "succeeded",
            "true",
            "committed",
            "commit",
            "ack",
            "acked",
            "acknowledged",
        ],
    ),
    (
        EventPhase::Completed(EventType::Fail),
        &["fail", "failed", "rejected", "refused", "aborted", "abort"],
    ),
    (
        EventPhase::Completed(EventType::Info),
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
pub(super) fn is_ambiguous_status(word: &str) -> bool {
    matches!(normalize_name(word).as_str(), "error" | "false")
        || http_status_class(word) == Some(4) && FieldMeaning::from_response_text(word).is_none()
}

/// Returns whether the value of an error field means that there was no error. Go and JavaScript write
/// an ordinary error as `{}`.
pub(super) fn means_no_error(error_value: &str) -> bool {
    !error_value.starts_with('{')
        && matches!(
            normalize_name(error_value).as_str(),
            "" | "null"
                | "false"
                | "nil"
                | "none"
                | "ok"
                | "success"
                | "0"
                | "undefined"
                | "noerror"
        )
}

/// Parses the spellings of yes and no.
pub(crate) fn parse_flag(word: &str) -> Option<bool> {
    match normalize_name(word).as_str() {
        "true" | "t" | "yes" | "y" | "1" => Some(true),
        "false" | "f" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}

/// Returns the class (2, 4 or 5) of an HTTP success or error status.
pub(super) fn http_status_class(word: &str) -> Option<u8> {
    match word.as_bytes() {
        [class @ (b'2' | b'4' | b'5'), b'0'..=b'5', b'0'..=b'9'] => Some(class - b'0'),
        _ => None,
    }
}

impl EventPhase {
    /// Parses an event type, a synonym of one, or an HTTP status.
    pub(super) fn from_synonym(word: &str) -> Option<EventPhase> {
        if let Some(class) = http_status_class(word) {
            let kind = if class == 2 { EventType::Ok } else { EventType::Info };
            return Some(EventPhase::Completed(kind));
        }
        // Normalisation decides later for which operations such a response is definite.
        if FieldMeaning::from_response_text(word).is_some() {
            return Some(EventPhase::Completed(EventType::Info));
        }
        let plain = normalize_name(word);
        PHASE_SYNONYMS
            .iter()
            .find(|(_, synonyms)| synonyms.contains(&plain.as_str()))
            .map(|(stage, _)| *stage)
    }

    /// Parses one of the four event type names that `--fields` accepts.
    pub(super) fn from_option_name(word: &str) -> Option<EventPhase> {
        Some(match word {
            "invoke" => EventPhase::Invoked,
            "ok" => EventPhase::Completed(EventType::Ok),
            "fail" => EventPhase::Completed(EventType::Fail),
            "info" => EventPhase::Completed(EventType::Info),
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

/// Functions, such as `read`, for which a record's value is what the operation returned, not its
/// argument.
pub(super) const RESULT_FUNCTIONS: [&str; 8] =
    ["read", "get", "dequeue", "drain", "generate", "poll", "contains", "txn"];

/// Unambiguous synonyms of each function.
const FUNCTION_SYNONYMS: [(&str, &[&str]); 14] = [
    ("read", &["r", "rd", "load", "readvalue", "readregister"]),
    ("write", &["w", "wr", "set", "store", "writevalue", "writeregister"]),
    (
        "cas",
        &["compareandset", "compareandswap", "compareexchange", "compareandexchange", "cmpxchg"],
    ),
    ("get", &["tryget", "trygetvalue"]),
    ("enqueue", &["enq", "tryenqueue"]),
    ("dequeue", &["deq", "trydequeue"]),
    ("acquire", &["lock", "trylock", "acquirelock", "tryacquire"]),
    ("release", &["unlock", "releaselock"]),
    ("inc", &["incr"]),
    ("dec", &["decr"]),
    ("txn", &["transaction", "tx"]),
    ("generate", &["generateid", "nextid"]),
    ("contains", &["ismember", "has"]),
    ("transfer", &["transfermoney"]),
];

/// A function name that means different operations for different data types. `meanings` lists them
/// as `(data type, Squall's function name)` pairs.
pub(super) struct OverloadedFunctionName {
    pub(super) name: &'static str,
    pub(super) meanings: &'static [(&'static str, &'static str)],
}

const AMBIGUOUS_FUNCTIONS: [OverloadedFunctionName; 18] = [
    OverloadedFunctionName { name: "push", meanings: &[("a queue", "enqueue")] },
    OverloadedFunctionName { name: "shift", meanings: &[("a queue", "dequeue")] },
    OverloadedFunctionName { name: "pop", meanings: &[("a queue", "dequeue")] },
    OverloadedFunctionName {
        name: "publish",
        meanings: &[("a queue", "enqueue"), ("a log with offsets", "send")],
    },
    OverloadedFunctionName {
        name: "produce",
        meanings: &[("a queue", "enqueue"), ("a log with offsets", "send")],
    },
    OverloadedFunctionName {
        name: "fetch",
        meanings: &[("a queue", "dequeue"), ("a register", "read")],
    },
    OverloadedFunctionName {
        name: "consume",
        meanings: &[("a queue", "dequeue"), ("a log with offsets", "poll")],
    },
    OverloadedFunctionName {
        name: "deliver",
        meanings: &[("a queue", "dequeue"), ("a log with offsets", "poll")],
    },
    OverloadedFunctionName {
        name: "receive",
        meanings: &[("a queue", "dequeue"), ("a log with offsets", "poll")],
    },
    OverloadedFunctionName {
        name: "take",
        meanings: &[("a queue", "dequeue"), ("a lock", "acquire")],
    },
    OverloadedFunctionName { name: "offer", meanings: &[("a queue", "enqueue")] },
    OverloadedFunctionName {
        name: "insert",
        meanings: &[("a set", "add"), ("a register", "write")],
    },
    OverloadedFunctionName {
        name: "del",
        meanings: &[("a register", "delete"), ("a set", "remove")],
    },
    OverloadedFunctionName {
        name: "erase",
        meanings: &[("a register", "delete"), ("a set", "remove")],
    },
    OverloadedFunctionName {
        name: "update",
        meanings: &[("a register", "write"), ("a counter", "add")],
    },
    OverloadedFunctionName { name: "select", meanings: &[("a register", "read")] },
    OverloadedFunctionName { name: "swap", meanings: &[("a register", "cas")] },
    OverloadedFunctionName {
        name: "subtract",
        meanings: &[("a counter", "dec"), ("a set", "remove")],
    },
];

/// The result of looking up a function name.
pub(super) enum FunctionMeaning {
    /// The name denotes exactly this function.
    Known(&'static str),
    /// The meaning depends on the data type.
    Ambiguous(&'static OverloadedFunctionName),
    Unknown,
}

impl FunctionMeaning {
    pub(super) fn from_name(name: &str) -> FunctionMeaning {
        if let Some(known) = FUNCTIONS.into_iter().find(|known| *known == name) {
            return FunctionMeaning::Known(known);
        }
        let plain = normalize_name(name);
        let is_known = |known: &&str| *known == plain;
        if let Some(known) = FUNCTIONS.into_iter().find(is_known) {
            return FunctionMeaning::Known(known);
        }
        if let Some((known, _)) =
            FUNCTION_SYNONYMS.iter().find(|(_, names)| names.iter().any(&is_known))
        {
            return FunctionMeaning::Known(known);
        }
        AMBIGUOUS_FUNCTIONS
            .iter()
            .find(|vague| vague.name == plain)
            .map_or(FunctionMeaning::Unknown, FunctionMeaning::Ambiguous)
    }
}

/// Returns whether `function` needs an argument to be checked, as `write` and `cas` do.
pub(super) fn requires_argument(function: &str) -> bool {
    let meaning = FunctionMeaning::from_name(function);
    matches!(meaning, FunctionMeaning::Known("write" | "put" | "cas" | "append" | "enqueue"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_known_only_if_it_means_one_thing() {
        for (word, meant) in [("WRITE", "write"), ("compareAndSet", "cas"), ("Lock", "acquire")] {
            assert!(
                matches!(FunctionMeaning::from_name(word), FunctionMeaning::Known(known) if known == meant),
                "{word}"
            );
        }
        for word in ["push", "POP", "publish", "insert"] {
            assert!(
                matches!(FunctionMeaning::from_name(word), FunctionMeaning::Ambiguous(_)),
                "{word}"
            );
        }
        for word in ["coin", "1", "", "writes"] {
            assert!(matches!(FunctionMeaning::from_name(word), FunctionMeaning::Unknown), "{word}");
        }
        assert_eq!(EventPhase::from_synonym("Ok"), Some(EventPhase::Completed(EventType::Ok)));
        assert_eq!(EventPhase::from_synonym("INVOKE"), Some(EventPhase::Invoked));
        assert_eq!(EventPhase::from_synonym("Done"), Some(EventPhase::Returned));
        assert_eq!(EventPhase::from_synonym("204"), Some(EventPhase::Completed(EventType::Ok)));
        assert_eq!(EventPhase::from_synonym("503"), Some(EventPhase::Completed(EventType::Info)));
        assert!(is_ambiguous_status("409") && !is_ambiguous_status("503"));
        for word in ["half", "0", "302", "2000"] {
            assert_eq!(EventPhase::from_synonym(word), None, "{word}");
        }
    }
}
