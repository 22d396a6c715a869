//! Recognises the role of a field in another tool's history by its name.
//!
//! Only unambiguous names are listed. Case and separators are ignored, so `startTime` matches
//! `start_time`.

/// The meaning of a field in a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum FieldRole {
    Time,
    Type,
    Process,
    F,
    Key,
    Value,
    Index,
    Begin,
    End,
    /// Duration of the operation, used if the completion time is missing.
    Duration,
    Outcome,
    Error,
    /// Operation ID that pairs an invocation with its completion.
    Id,
    Node,
    /// The operation's argument, in files with a separate result field.
    Argument,
    Result,
    /// The value that a compare-and-set expects to find.
    Expected,
    New,
    Ignore,
}

/// The name of each role in `--fields`.
const OPTION_NAMES: [(&str, FieldRole); 19] = [
    ("time", FieldRole::Time),
    ("type", FieldRole::Type),
    ("process", FieldRole::Process),
    ("f", FieldRole::F),
    ("key", FieldRole::Key),
    ("value", FieldRole::Value),
    ("index", FieldRole::Index),
    ("begin", FieldRole::Begin),
    ("end", FieldRole::End),
    ("duration", FieldRole::Duration),
    ("outcome", FieldRole::Outcome),
    ("error", FieldRole::Error),
    ("id", FieldRole::Id),
    ("node", FieldRole::Node),
    ("argument", FieldRole::Argument),
    ("result", FieldRole::Result),
    ("expected", FieldRole::Expected),
    ("new", FieldRole::New),
    ("ignore", FieldRole::Ignore),
];

/// Unambiguous field names for each role, in lower case and without separators.
const KNOWN_FIELD_NAMES: [(FieldRole, &[&str]); 17] = [
    (
        FieldRole::Time,
        &[
            "time",
            "timens",
            "timeus",
            "timems",
            "times",
            "timestamp",
            "timestampns",
            "timestampus",
            "timestampms",
            "ts",
            "tsns",
            "tsus",
            "tsms",
            "t",
            "tns",
            "tus",
            "tms",
            "datetime",
            "eventtime",
            "nanos",
            "nanoseconds",
            "unixnano",
            "walltime",
            "clocktime",
            "monotonicns",
        ],
    ),
    (FieldRole::Type, &["type", "event", "eventtype", "phase", "stage"]),
    (
        FieldRole::Process,
        &[
            "process",
            "processid",
            "proc",
            "procid",
            "client",
            "clientid",
            "clientname",
            "worker",
            "workerid",
            "thread",
            "threadid",
            "threadname",
            "tid",
            "session",
            "sessionid",
            "goroutine",
        ],
    ),
    (
        FieldRole::F,
        &[
            "f",
            "op",
            "operation",
            "optype",
            "opname",
            "operationtype",
            "operationname",
            "func",
            "function",
            "fn",
            "method",
            "command",
            "cmd",
            "verb",
        ],
    ),
    (FieldRole::Key, &["key", "keys", "register", "object", "objectid", "variable"]),
    (FieldRole::Value, &["value", "values", "val"]),
    (FieldRole::Index, &["index", "idx"]),
    (
        FieldRole::Begin,
        &[
            "begin",
            "begintime",
            "beginns",
            "began",
            "start",
            "starttime",
            "startns",
            "startus",
            "startms",
            "started",
            "startedat",
            "inv",
            "invoke",
            "invoked",
            "invokedat",
            "invoketime",
            "invokens",
            "invocation",
            "invocationtime",
            "call",
            "calltime",
            "calledat",
        ],
    ),
    (
        FieldRole::End,
        &[
            "end",
            "endtime",
            "endns",
            "endus",
            "endms",
            "ended",
            "endedat",
            "finish",
            "finishtime",
            "finished",
            "finishedat",
            "return",
            "returned",
            "returnedat",
            "returntime",
            "returnns",
            "complete",
            "completed",
            "completedat",
            "completetime",
            "completiontime",
            "responsetime",
        ],
    ),
    (
        FieldRole::Outcome,
        &[
            "outcome",
            "status",
            "statuscode",
            "httpstatus",
            "httpcode",
            "code",
            "returncode",
            "success",
            "successful",
            "succeeded",
            "ok",
            "ack",
            "acked",
            "acknowledged",
            "accepted",
            "applied",
        ],
    ),
    (
        FieldRole::Error,
        &[
            "error",
            "err",
            "errmsg",
            "errormsg",
            "errormessage",
            "errorkind",
            "errortype",
            "errorcode",
            "exception",
            "failure",
            "failurereason",
            "errno",
            "errcode",
            "rc",
            "retcode",
            "exitcode",
            "exitstatus",
        ],
    ),
    (
        FieldRole::Id,
        &["id", "opid", "operationid", "requestid", "reqid", "callid", "correlationid"],
    ),
    (FieldRole::Node, &["node", "server", "host", "hostname", "replica", "endpoint"]),
    (FieldRole::Argument, &["arg", "args", "argument", "arguments", "input", "in"]),
    (
        FieldRole::Result,
        &["res", "result", "output", "out", "response", "ret", "returnvalue", "observed"],
    ),
    (FieldRole::Expected, &["expected", "oldvalue", "old"]),
    (FieldRole::New, &["newvalue", "new"]),
];

/// Common names of JSON objects that wrap an operation's fields, as in `{"data": {"op": …}}`. The
/// role says what a nested `value` field means: `request.value` is the argument, and
/// `response.value` is the result. It is `None` if the name implies neither.
const WRAPPER_OBJECTS: [(&str, Option<FieldRole>); 17] = [
    ("data", None),
    ("op", None),
    ("operation", None),
    ("event", None),
    ("fields", None),
    ("payload", None),
    ("body", None),
    ("record", None),
    ("details", None),
    ("input", Some(FieldRole::Argument)),
    ("request", Some(FieldRole::Argument)),
    ("args", Some(FieldRole::Argument)),
    ("params", Some(FieldRole::Argument)),
    ("output", Some(FieldRole::Result)),
    ("response", Some(FieldRole::Result)),
    ("result", Some(FieldRole::Result)),
    ("reply", Some(FieldRole::Result)),
];

impl FieldRole {
    /// Parses a role name as written in `--fields`.
    pub(super) fn from_option_name(name: &str) -> Option<FieldRole> {
        OPTION_NAMES.iter().find(|(typed, _)| *typed == name).map(|(_, role)| *role)
    }

    /// Returns the role's name in `--fields`.
    pub(super) fn option_name(self) -> &'static str {
        OPTION_NAMES.iter().find(|(_, role)| *role == self).map_or("ignore", |(word, _)| word)
    }

    /// Returns the role that a field name implies. A path such as `input.value` names a nested
    /// field.
    pub(super) fn from_field_name(name: &str) -> Option<FieldRole> {
        let (envelope, inner) = name.rsplit_once('.').unwrap_or(("", name));
        let plain = normalize_name(inner);
        // The body of a request is the argument, and the body of a response is the result.
        if let Some(Some(side)) = value_role_in_wrapper(envelope)
            && matches!(plain.as_str(), "body" | "payload" | "content" | "data")
        {
            return Some(side);
        }
        let role = KNOWN_FIELD_NAMES.iter().find(|(_, names)| names.contains(&plain.as_str()))?.0;
        let side = value_role_in_wrapper(envelope).flatten();
        Some(if role == FieldRole::Value { side.unwrap_or(role) } else { role })
    }

    /// Returns whether recorders may leave the field out of most lines, as they do an error.
    pub(super) fn is_optional(self) -> bool {
        use FieldRole::{Argument, Error, Expected, Key, New, Node, Outcome, Result, Value};
        matches!(self, Key | Value | Outcome | Error | Node | Argument | Result | Expected | New)
    }

    /// Returns the role's description for error messages.
    pub(super) fn description(self) -> &'static str {
        match self {
            FieldRole::Time => "the timestamp",
            FieldRole::Type => "the event type (invocation or completion)",
            FieldRole::Process => "the process",
            FieldRole::F => "the operation's function",
            FieldRole::Key => "the key",
            FieldRole::Value => "the value",
            FieldRole::Index => "the event index",
            FieldRole::Begin => "the invocation time",
            FieldRole::End => "the completion time",
            FieldRole::Duration => "the operation's duration",
            FieldRole::Outcome => "the operation's outcome",
            FieldRole::Error => "the error",
            FieldRole::Id => "the operation ID",
            FieldRole::Node => "the node",
            FieldRole::Argument => "the operation's argument",
            FieldRole::Result => "the operation's result",
            FieldRole::Expected => "the expected value of a `cas`",
            FieldRole::New => "the new value of a `cas`",
            FieldRole::Ignore => "nothing",
        }
    }
}

/// Returns what a `value` field means inside the object `name`. For example, `request` gives
/// `Some(Some(Argument))`, and `data`, which implies no role, gives `Some(None)`. Returns `None` if
/// `name` is not in [`WRAPPER_OBJECTS`].
pub(super) fn value_role_in_wrapper(name: &str) -> Option<Option<FieldRole>> {
    let plain = normalize_name(name.rsplit('.').next().unwrap_or(name));
    WRAPPER_OBJECTS.iter().find(|(envelope, _)| *envelope == plain).map(|(_, side)| *side)
}

/// Returns whether the object `name` holds the arguments of an operation, as `Input` does.
pub(crate) fn is_request_wrapper(name: &str) -> bool {
    value_role_in_wrapper(name) == Some(Some(FieldRole::Argument))
}

/// Lowercases a name and drops its separators, so that `startTime` and `START-TIME` compare equal.
pub(super) fn normalize_name(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_means_one_thing_however_it_is_written() {
        for (name, role) in [
            ("startTime", FieldRole::Begin),
            ("START-TIME", FieldRole::Begin),
            ("@timestamp", FieldRole::Time),
            ("t_ns", FieldRole::Time),
            ("ClientId", FieldRole::Process),
            ("Input.Value", FieldRole::Argument),
            ("Output.Value", FieldRole::Result),
            ("data.op", FieldRole::F),
            ("request.body", FieldRole::Argument),
        ] {
            assert_eq!(FieldRole::from_field_name(name), Some(role), "{name}");
        }
        for name in ["latency", "tsunami", "zone", "at", "from", ""] {
            assert_eq!(FieldRole::from_field_name(name), None, "{name}");
        }
        for (word, role) in OPTION_NAMES {
            assert_eq!((FieldRole::from_option_name(word), role.option_name()), (Some(role), word));
        }
        let mut all: Vec<&str> =
            KNOWN_FIELD_NAMES.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count, "a name has two meanings");
    }
}
