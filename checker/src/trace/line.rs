//! Parses the JSON lines of a quorum trace, as written by node/src/trace.rs. Unknown fields are
//! ignored.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;

use super::envelope::host_time_ns;
use super::error::TraceErrorKind;
use super::event::{
    InternedName, QuorumCompletion, QuorumEventKind, QuorumFunction, QuorumOperationOutcome,
    QuorumTraceSettings, ReplicaReadReply, TraceVersion, TraceVersionVector,
};
use crate::escape::printable;
use crate::history::names;

/// Maximum number of characters of trace text that an error message quotes.
const ERROR_CHARS_MAX: usize = 200;

/// The fields common to all trace lines.
#[derive(Debug, Deserialize)]
pub(super) struct QuorumLineHeader<'a> {
    #[serde(borrow)]
    pub(super) node: Cow<'a, str>,
    pub(super) incarnation: u64,
    pub(super) seq: u64,
    pub(super) mono_ns: u64,
    pub(super) lamport: u64,
    #[serde(borrow)]
    pub(super) kind: Cow<'a, str>,
}

#[derive(Deserialize)]
struct StartEventJson {
    n: u64,
    r: u64,
    w: u64,
    write_back: bool,
    members: Vec<String>,
    #[serde(default)]
    anti_entropy_ms: Option<u64>,
    #[serde(default)]
    versions: String,
    #[serde(default)]
    reaping: String,
    #[serde(default)]
    mono_offset_ns: i64,
}

#[derive(Deserialize)]
struct AssignEventJson<'a> {
    #[serde(borrow)]
    op: Cow<'a, str>,
    #[serde(borrow)]
    key: Cow<'a, str>,
    version: TraceVersionJson,
    #[serde(borrow)]
    value_id: Cow<'a, str>,
    #[serde(default)]
    vector: Vec<(String, u64, u64)>,
    #[serde(default)]
    begun_ns: Option<u64>,
}

#[derive(Deserialize)]
struct PutEventJson<'a> {
    #[serde(borrow)]
    key: Cow<'a, str>,
    version: TraceVersionJson,
    #[serde(borrow)]
    value_id: Cow<'a, str>,
    durable: bool,
    #[serde(default)]
    replayed: bool,
    #[serde(default)]
    vector: Vec<(String, u64, u64)>,
}

#[derive(Deserialize)]
struct ReapEventJson<'a> {
    #[serde(borrow)]
    key: Cow<'a, str>,
    version: TraceVersionJson,
    #[serde(default)]
    replayed: bool,
}

#[derive(Deserialize)]
struct GetEventJson<'a> {
    #[serde(borrow)]
    op: Cow<'a, str>,
    #[serde(borrow)]
    key: Cow<'a, str>,
    replies: Vec<ReplicaReplyJson>,
}

#[derive(Deserialize)]
struct ReplicaReplyJson {
    node: String,
    version: Option<TraceVersionJson>,
}

#[derive(Deserialize)]
struct WriteBackEventJson<'a> {
    #[serde(borrow)]
    op: Cow<'a, str>,
    needed: bool,
}

#[derive(Deserialize)]
struct DoneEventJson<'a> {
    #[serde(borrow)]
    op: Cow<'a, str>,
    #[serde(borrow)]
    f: Cow<'a, str>,
    #[serde(borrow)]
    key: Cow<'a, str>,
    #[serde(borrow)]
    outcome: Cow<'a, str>,
    version: Option<TraceVersionJson>,
    acks: Vec<String>,
}

/// A version as it appears in a trace: `[counter, node, incarnation, sequence]`.
#[derive(Deserialize)]
struct TraceVersionJson(u64, String, u64, u64);

/// String interner for quorum traces. Never iterated or printed, so hash order does not matter.
#[derive(Default)]
pub(super) struct QuorumNameInterner(names::NameTable);

impl fmt::Debug for QuorumNameInterner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Names")
    }
}

impl QuorumNameInterner {
    pub(super) fn intern(&mut self, text: &str) -> InternedName {
        self.0.intern_shared(text)
    }

    fn intern_version(&mut self, text: &TraceVersionJson) -> TraceVersion {
        TraceVersion {
            counter: text.0,
            node: self.intern(&text.1),
            incarnation: text.2,
            sequence: text.3,
        }
    }

    fn intern_vector(&mut self, counts: &[(String, u64, u64)]) -> TraceVersionVector {
        let counts = counts.iter();
        counts
            .map(|(node, incarnation, count)| ((self.intern(node), *incarnation), *count))
            .collect()
    }

    fn intern_all(&mut self, texts: &[String]) -> Vec<InternedName> {
        texts.iter().map(|text| self.intern(text)).collect()
    }
}

/// Parses the fields common to all trace lines.
pub(super) fn parse_header(line: &[u8]) -> Result<QuorumLineHeader<'_>, TraceErrorKind> {
    if !line.starts_with(b"{") {
        // serde would also accept an array of the field values.
        return Err(TraceErrorKind::Json("expected a JSON object".into()));
    }
    parse(line)
}

/// Parses a `start` line into the settings and the node's monotonic clock offset in nanoseconds.
pub(super) fn parse_start(
    line: &[u8],
    names: &mut QuorumNameInterner,
) -> Result<(QuorumTraceSettings, i64), TraceErrorKind> {
    let start: StartEventJson = parse(line)?;
    let settings = QuorumTraceSettings {
        n: start.n,
        r: start.r,
        w: start.w,
        write_back: start.write_back,
        anti_entropy_ms: start.anti_entropy_ms.filter(|interval_ms| *interval_ms > 0),
        reaps_safely: QuorumTraceSettings::reaps_safely(&start.versions, &start.reaping),
        counts_on: QuorumTraceSettings::has_monotonic_versions(&start.versions, &start.reaping),
        members: names.intern_all(&start.members).into_iter().collect(),
    };
    Ok((settings, start.mono_offset_ns))
}

/// Parses the event on a trace line. Returns `None` for lines that the checker ignores: puts that
/// are not durable, and events from a newer format that it does not know.
///
/// `mono_offset_ns` is the offset of the node's monotonic clock from the host's.
pub(super) fn parse_event(
    line: &[u8],
    header: &QuorumLineHeader<'_>,
    mono_offset_ns: i64,
    names: &mut QuorumNameInterner,
) -> Result<Option<QuorumEventKind>, TraceErrorKind> {
    let kind = match header.kind.as_ref() {
        "assign" => {
            let assign: AssignEventJson<'_> = parse(line)?;
            QuorumEventKind::Assign {
                op: parse_operation_number(&assign.op, header)?,
                key: names.intern(&assign.key),
                version: names.intern_version(&assign.version),
                value: names.intern(&assign.value_id),
                vector: names.intern_vector(&assign.vector),
                begun_ns: assign.begun_ns.map(|begun_ns| host_time_ns(begun_ns, mono_offset_ns)),
            }
        }
        "put" => {
            let put: PutEventJson<'_> = parse(line)?;
            if !put.durable {
                return Ok(None);
            }
            QuorumEventKind::Put {
                key: names.intern(&put.key),
                version: names.intern_version(&put.version),
                value: names.intern(&put.value_id),
                replayed: put.replayed,
                vector: names.intern_vector(&put.vector),
            }
        }
        "reap" => {
            let reap: ReapEventJson<'_> = parse(line)?;
            QuorumEventKind::Reap {
                key: names.intern(&reap.key),
                version: names.intern_version(&reap.version),
                replayed: reap.replayed,
            }
        }
        "get" => {
            let get: GetEventJson<'_> = parse(line)?;
            let reply = |reply: ReplicaReplyJson| ReplicaReadReply {
                node: names.intern(&reply.node),
                version: reply.version.map(|version| names.intern_version(&version)),
            };
            QuorumEventKind::Get {
                replies: get.replies.into_iter().map(reply).collect(),
                op: parse_operation_number(&get.op, header)?,
                key: names.intern(&get.key),
            }
        }
        "write_back" => {
            let write_back: WriteBackEventJson<'_> = parse(line)?;
            QuorumEventKind::WriteBack {
                op: parse_operation_number(&write_back.op, header)?,
                needed: write_back.needed,
            }
        }
        "done" => {
            let done: DoneEventJson<'_> = parse(line)?;
            let (Some(f), Some(outcome)) = (
                QuorumFunction::from_name(&done.f),
                QuorumOperationOutcome::from_name(&done.outcome),
            ) else {
                return Ok(None);
            };
            QuorumEventKind::Done(QuorumCompletion {
                op: parse_operation_number(&done.op, header)?,
                f,
                key: names.intern(&done.key),
                outcome,
                version: done.version.map(|version| names.intern_version(&version)),
                acks: names.intern_all(&done.acks),
            })
        }
        _ => return Ok(None),
    };
    Ok(Some(kind))
}

/// Parses `<node>/<incarnation>/<number>`, which must match `header`, and returns the number.
fn parse_operation_number(op: &str, header: &QuorumLineHeader<'_>) -> Result<u64, TraceErrorKind> {
    let number = || {
        let rest = op.strip_prefix(header.node.as_ref())?.strip_prefix('/')?;
        let (incarnation, number) = rest.split_once('/')?;
        let number = number.parse().ok()?;
        (incarnation.parse() == Ok(header.incarnation)).then_some(number)
    };
    number().ok_or_else(|| TraceErrorKind::OtherOperation { op: printable(op, ERROR_CHARS_MAX) })
}

fn parse<'a, T: Deserialize<'a>>(line: &'a [u8]) -> Result<T, TraceErrorKind> {
    serde_json::from_slice(line).map_err(|error| {
        // Drop serde's position, which is always line 1. The enclosing error has the real line
        // number.
        let message = error.to_string();
        let reason =
            message.rsplit_once(" at line ").map_or(message.as_str(), |(reason, _)| reason);
        TraceErrorKind::Json(printable(reason, ERROR_CHARS_MAX))
    })
}
