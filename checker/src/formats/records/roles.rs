//! Recognises the role of a field in another tool's history by its name.
//!
//! Only unambiguous names are listed. Case and separators are ignored, so `startTime` matches
//! `start_time`.

/// The meaning of a field in a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Role {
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
    /// The expected value of a compare-and-set; `New` is its new value.
    Expected,
    New,
    Ignore,
}

/// The name of each role in `--fields`.
const TYPED: [(&str, Role); 19] = [
    ("time", Role::Time),
    ("type", Role::Type),
    ("process", Role::Process),
    ("f", Role::F),
    ("key", Role::Key),
    ("value", Role::Value),
    ("index", Role::Index),
    ("begin", Role::Begin),
    ("end", Role::End),
    ("duration", Role::Duration),
    ("outcome", Role::Outcome),
    ("error", Role::Error),
    ("id", Role::Id),
    ("node", Role::Node),
    ("argument", Role::Argument),
    ("result", Role::Result),
    ("expected", Role::Expected),
    ("new", Role::New),
    ("ignore", Role::Ignore),
];

/// Unambiguous field names for each role, in lower case and without separators.
const KNOWN: [(Role, &[&str]); 17] = [
    (
        Role::Time,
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
    (Role::Type, &["type", "event", "eventtype", "phase", "stage"]),
    (
        Role::Process,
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
        Role::F,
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
    (Role::Key, &["key", "keys", "register", "object", "objectid", "variable"]),
    (Role::Value, &["value", "values", "val"]),
    (Role::Index, &["index", "idx"]),
    (
        Role::Begin,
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
        Role::End,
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
        Role::Outcome,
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
        Role::Error,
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
        ],
    ),
    (Role::Id, &["id", "opid", "operationid", "requestid", "reqid", "callid", "correlationid"]),
    (Role::Node, &["node", "server", "host", "hostname", "replica", "endpoint"]),
    (Role::Argument, &["arg", "args", "argument", "arguments", "input", "in"]),
    (
        Role::Result,
        &["res", "result", "output", "out", "response", "ret", "returnvalue", "observed"],
    ),
    (Role::Expected, &["expected", "oldvalue", "old"]),
    (Role::New, &["newvalue", "new"]),
];

/// Names of envelope objects that contain a record's fields, with the role of a value inside each.
const HOLDERS: [(&str, Option<Role>); 17] = [
    ("data", None),
    ("op", None),
    ("operation", None),
    ("event", None),
    ("fields", None),
    ("payload", None),
    ("body", None),
    ("record", None),
    ("details", None),
    ("input", Some(Role::Argument)),
    ("request", Some(Role::Argument)),
    ("args", Some(Role::Argument)),
    ("params", Some(Role::Argument)),
    ("output", Some(Role::Result)),
    ("response", Some(Role::Result)),
    ("result", Some(Role::Result)),
    ("reply", Some(Role::Result)),
];

impl Role {
    /// Parses a role name as written in `--fields`.
    pub(super) fn typed(word: &str) -> Option<Role> {
        TYPED.iter().find(|(typed, _)| *typed == word).map(|(_, role)| *role)
    }

    /// Returns the role's name in `--fields`.
    pub(super) fn word(self) -> &'static str {
        TYPED.iter().find(|(_, role)| *role == self).map_or("ignore", |(word, _)| word)
    }

    /// Returns the role that a field name implies. A path such as `input.value` names a nested
    /// field.
    pub(super) fn of_field(name: &str) -> Option<Role> {
        let (holder, inner) = name.rsplit_once('.').unwrap_or(("", name));
        let plain = plain(inner);
        // The body of a request is the argument, and the body of a response is the result.
        if let Some(Some(side)) = holder_side(holder)
            && matches!(plain.as_str(), "body" | "payload" | "content" | "data")
        {
            return Some(side);
        }
        let role = KNOWN.iter().find(|(_, names)| names.contains(&plain.as_str()))?.0;
        let side = holder_side(holder).flatten();
        Some(if role == Role::Value { side.unwrap_or(role) } else { role })
    }

    /// Returns the role's description for error messages.
    pub(super) fn description(self) -> &'static str {
        match self {
            Role::Time => "the timestamp",
            Role::Type => "the event type (invocation or completion)",
            Role::Process => "the process",
            Role::F => "the operation's function",
            Role::Key => "the key",
            Role::Value => "the value",
            Role::Index => "the event index",
            Role::Begin => "the invocation time",
            Role::End => "the completion time",
            Role::Duration => "the operation's duration",
            Role::Outcome => "the operation's outcome",
            Role::Error => "the error",
            Role::Id => "the operation ID",
            Role::Node => "the node",
            Role::Argument => "the operation's argument",
            Role::Result => "the operation's result",
            Role::Expected => "the expected value of a `cas`",
            Role::New => "the new value of a `cas`",
            Role::Ignore => "nothing",
        }
    }
}

/// Returns `None` unless `name` is an envelope object. The inner option is the role of a value in
/// it.
pub(super) fn holder_side(name: &str) -> Option<Option<Role>> {
    let plain = plain(name.rsplit('.').next().unwrap_or(name));
    HOLDERS.iter().find(|(holder, _)| *holder == plain).map(|(_, side)| *side)
}

/// Lowercases a name and drops its separators, so that `startTime` and `START-TIME` compare equal.
pub(super) fn plain(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_means_one_thing_however_it_is_written() {
        for (name, role) in [
            ("startTime", Role::Begin),
            ("START-TIME", Role::Begin),
            ("@timestamp", Role::Time),
            ("t_ns", Role::Time),
            ("ClientId", Role::Process),
            ("Input.Value", Role::Argument),
            ("Output.Value", Role::Result),
            ("data.op", Role::F),
            ("request.body", Role::Argument),
        ] {
            assert_eq!(Role::of_field(name), Some(role), "{name}");
        }
        for name in ["latency", "tsunami", "zone", "at", "from", ""] {
            assert_eq!(Role::of_field(name), None, "{name}");
        }
        for (word, role) in TYPED {
            assert_eq!((Role::typed(word), role.word()), (Some(role), word));
        }
        let mut all: Vec<&str> =
            KNOWN.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count, "a name has two meanings");
    }
}
