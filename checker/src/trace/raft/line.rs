//! Parses one line of a Raft trace into an event. Unknown fields and kinds are ignored.
//!
//! `node/tests/golden/raft_trace.jsonl` keeps this parser and the node's writer in agreement.

use std::borrow::Cow;

use super::event::{
    AckEvent, AckOutcome, ApplyEvent, CommitSource, ConfigStage, RaftEventKind, RaftStartEvent,
    ReadBasis, TraceCommandId, TraceMessageKind, TraceRole, TraceTerm, VoterConfig,
};
use super::fields::{LineScanError, ScannedValue, for_each_field, parse_hash, parse_pair};
use super::keywords::MessageId;
use super::names::{NameId, RaftNameInterner};
use crate::trace::envelope::host_time_ns;

/// The `kind` of an incarnation's first event.
pub(super) const START_KIND: &str = "raft_start";

/// The parsed fields of a trace line: the union over all event kinds, each one optional.
#[derive(Default)]
pub(super) struct RaftTraceLine<'a> {
    node: Option<Cow<'a, str>>,
    incarnation: Option<u64>,
    seq: Option<u64>,
    mono_ns: Option<u64>,
    lamport: Option<u64>,
    kind: Option<Cow<'a, str>>,
    index: Option<u64>,
    term: Option<u64>,
    term_at: Option<u64>,
    digest: Option<u64>,
    state_hash: Option<u64>,
    number: EventNumberFields,
    text: StringFields<'a>,
    list: ArrayFields<'a>,
    flag: EventBoolFields,
    /// The first error for a field of the wrong type, such as a string in place of a number. It is
    /// reported only if this version knows the event's kind.
    type_error: Option<LineScanError>,
}

/// The numeric fields that only some event kinds have.
#[derive(Default)]
struct EventNumberFields {
    from: Option<u64>,
    upto: Option<u64>,
    to: Option<u64>,
    commit: Option<u64>,
    applied: Option<u64>,
    begun_ns: Option<u64>,
    sequence: Option<u64>,
    session: Option<u64>,
    messages: Option<u64>,
    appends: Option<u64>,
    election_ms: Option<u64>,
    heartbeat_ms: Option<u64>,
    mono_offset_ns: Option<i64>,
}

/// The string fields that only some event kinds have.
#[derive(Default)]
struct StringFields<'a> {
    member: Option<Cow<'a, str>>,
    vote: Option<Cow<'a, str>>,
    role: Option<Cow<'a, str>>,
    entry: Option<Cow<'a, str>>,
    by: Option<Cow<'a, str>>,
    client: Option<Cow<'a, str>>,
    stage: Option<Cow<'a, str>>,
    outcome: Option<Cow<'a, str>>,
    f: Option<Cow<'a, str>>,
    basis: Option<Cow<'a, str>>,
    to: Option<Cow<'a, str>>,
    from: Option<Cow<'a, str>>,
    id: Option<Cow<'a, str>>,
    m: Option<Cow<'a, str>>,
}

/// The array fields that only some event kinds have, as unparsed JSON.
#[derive(Default)]
struct ArrayFields<'a> {
    base: Option<&'a str>,
    last: Option<&'a str>,
    voters: Option<&'a str>,
    voters_old: Option<&'a str>,
}

/// The boolean fields that only some event kinds have.
#[derive(Default)]
struct EventBoolFields {
    replayed: bool,
    sessions: bool,
    effect: Option<bool>,
    ok: Option<bool>,
}

impl<'a> RaftTraceLine<'a> {
    pub(super) fn parse(line: &'a [u8]) -> Result<RaftTraceLine<'a>, LineScanError> {
        let mut parsed = RaftTraceLine::default();
        for_each_field(line, |name, value| {
            if let Err(error) = parsed.set_field(name, value) {
                parsed.type_error.get_or_insert(error);
            }
        })?;
        Ok(parsed)
    }

    fn set_field(&mut self, name: &str, value: ScannedValue<'a>) -> Result<(), LineScanError> {
        match name {
            "node" => self.node = expect_string(value)?,
            "incarnation" => self.incarnation = expect_u64(value)?,
            "seq" => self.seq = expect_u64(value)?,
            "mono_ns" => self.mono_ns = expect_u64(value)?,
            "lamport" => self.lamport = expect_u64(value)?,
            "kind" => self.kind = expect_string(value)?,
            "index" => self.index = expect_u64(value)?,
            "term" => self.term = expect_u64(value)?,
            "term_at" => self.term_at = expect_u64(value)?,
            "digest" => self.digest = expect_hash(value)?,
            "state_hash" => self.state_hash = expect_hash(value)?,
            // These are the only fields that are a number in one event kind and a string in
            // another.
            "to" | "from" => self.set_member_or_index_field(name, value)?,
            "upto" => self.number.upto = expect_u64(value)?,
            "commit" => self.number.commit = expect_u64(value)?,
            "applied" => self.number.applied = expect_u64(value)?,
            "begun_ns" => self.number.begun_ns = expect_u64(value)?,
            "sequence" => self.number.sequence = expect_u64(value)?,
            "session" => self.number.session = expect_u64(value)?,
            "messages" => self.number.messages = expect_u64(value)?,
            "appends" => self.number.appends = expect_u64(value)?,
            "election_ms" => self.number.election_ms = expect_u64(value)?,
            "heartbeat_ms" => self.number.heartbeat_ms = expect_u64(value)?,
            "mono_offset_ns" => self.number.mono_offset_ns = Some(expect_clock_offset(value)?),
            "member" => self.text.member = expect_string(value)?,
            "vote" => self.text.vote = expect_string(value)?,
            "role" => self.text.role = expect_string(value)?,
            "entry" => self.text.entry = expect_string(value)?,
            "by" => self.text.by = expect_string(value)?,
            "client" => self.text.client = expect_string(value)?,
            "stage" => self.text.stage = expect_string(value)?,
            "outcome" => self.text.outcome = expect_string(value)?,
            "f" => self.text.f = expect_string(value)?,
            "basis" => self.text.basis = expect_string(value)?,
            "id" => self.text.id = expect_string(value)?,
            "m" => self.text.m = expect_string(value)?,
            "base" => self.list.base = expect_array(value)?,
            "last" => self.list.last = expect_array(value)?,
            "voters" => self.list.voters = expect_array(value)?,
            "voters_old" => self.list.voters_old = expect_array(value)?,
            "replayed" => self.flag.replayed = expect_bool(value)?.unwrap_or(false),
            "sessions" => self.flag.sessions = expect_bool(value)?.unwrap_or(false),
            "effect" => self.flag.effect = expect_bool(value)?,
            "ok" => self.flag.ok = expect_bool(value)?,
            _ => {}
        }
        Ok(())
    }

    /// Sets the `to` or `from` field, which holds a member name in some events and a log index in
    /// others.
    fn set_member_or_index_field(
        &mut self,
        name: &str,
        value: ScannedValue<'a>,
    ) -> Result<(), LineScanError> {
        let is_text = matches!(value, ScannedValue::Text(_));
        match (name, is_text) {
            ("to", true) => self.text.to = expect_string(value)?,
            ("to", false) => self.number.to = expect_u64(value)?,
            (_, true) => self.text.from = expect_string(value)?,
            (_, false) => self.number.from = expect_u64(value)?,
        }
        Ok(())
    }

    /// Returns the name of the node that wrote the line.
    pub(super) fn node(&self) -> Result<&str, LineScanError> {
        self.node.as_deref().ok_or("the field `node` is missing")
    }

    pub(super) fn incarnation(&self) -> Result<u64, LineScanError> {
        self.incarnation.ok_or("the field `incarnation` is missing")
    }

    /// Returns the event's 0-based sequence number within its incarnation.
    pub(super) fn seq(&self) -> Result<u64, LineScanError> {
        self.seq.ok_or("the field `seq` is missing")
    }

    /// Returns the time on the node's own monotonic clock. Its offset from the host's clock is not
    /// subtracted.
    pub(super) fn mono_ns(&self) -> Result<u64, LineScanError> {
        self.mono_ns.ok_or("the field `mono_ns` is missing")
    }

    /// Returns the offset of the node's monotonic clock from the host's; 0 if absent.
    pub(super) fn mono_offset_ns(&self) -> i64 {
        self.number.mono_offset_ns.unwrap_or(0)
    }

    pub(super) fn lamport(&self) -> Result<u64, LineScanError> {
        self.lamport.ok_or("the field `lamport` is missing")
    }

    pub(super) fn kind(&self) -> Result<&str, LineScanError> {
        self.kind.as_deref().ok_or("the field `kind` is missing")
    }

    /// Returns the event's payload, or `None` for an unknown kind. `mono_offset_ns` is the current
    /// incarnation's clock offset.
    pub(super) fn to_event_kind(
        &self,
        names: &mut RaftNameInterner,
        mono_offset_ns: i64,
    ) -> Result<Option<RaftEventKind>, LineScanError> {
        let event = self.build_event(names, mono_offset_ns);
        match (self.type_error, &event) {
            (None, _) | (_, Ok(None)) => event,
            // Report the type error rather than the missing field that it causes.
            (Some(error), _) => Err(error),
        }
    }

    fn build_event(
        &self,
        names: &mut RaftNameInterner,
        mono_offset_ns: i64,
    ) -> Result<Option<RaftEventKind>, LineScanError> {
        Ok(Some(match self.kind()? {
            START_KIND => RaftEventKind::Start(Box::new(self.start_event(names)?)),
            "hard" => RaftEventKind::Hard { term: self.term()?, vote: self.voted_for(names) },
            "role" => {
                match TraceRole::from_name(
                    self.text.role.as_deref().ok_or("the field `role` is missing")?,
                ) {
                    None => return Ok(None),
                    Some(role) => RaftEventKind::Role {
                        role,
                        term: self.term()?,
                        last: self.parse_u64_pair_or_error(
                            self.list.last,
                            "the field `last` is not a pair of numbers",
                        )?,
                    },
                }
            }
            "append" => RaftEventKind::Append {
                index: self.index()?,
                term: self.term()?,
                digest: self.digest()?,
                is_config: self.text.entry.as_deref() == Some("config"),
                replayed: self.flag.replayed,
            },
            "truncate" => RaftEventKind::Truncate {
                from: self
                    .number
                    .from
                    .filter(|from| *from > 0)
                    .ok_or("the field `from` is not a valid log index")?,
                term: self.term()?,
            },
            "fsync" => RaftEventKind::Fsync {
                upto: self.number.upto.ok_or("the field `upto` is missing")?,
                term_at: self.entry_term()?,
                replayed: self.flag.replayed,
            },
            "commit" => RaftEventKind::Commit {
                to: self.number.to.ok_or("the field `to` is missing")?,
                term_at: self.entry_term()?,
                by: CommitSource::from_name(
                    self.text.by.as_deref().ok_or("the field `by` is missing")?,
                ),
                term: self.term()?,
            },
            "apply" => RaftEventKind::Apply(ApplyEvent {
                index: self.index()?,
                term_at: self.entry_term()?,
                digest: self.digest()?,
                state_hash: self.state_hash()?,
                command: self.command(names),
                effect: self.flag.effect.unwrap_or(false),
            }),
            "snap_take" => RaftEventKind::SnapTake {
                index: self.index()?,
                term_at: self.entry_term()?,
                state_hash: self.state_hash()?,
            },
            "snap_install" => RaftEventKind::SnapInstall {
                index: self.index()?,
                term_at: self.entry_term()?,
                state_hash: self.state_hash()?,
            },
            "config" => RaftEventKind::Config {
                index: self.index.ok_or("the field `index` is missing")?,
                stage: ConfigStage::from_name(
                    self.text.stage.as_deref().ok_or("the field `stage` is missing")?,
                ),
                config: Box::new(self.config(names)?),
            },
            "ack" => match AckOutcome::from_name(
                self.text.outcome.as_deref().ok_or("the field `outcome` is missing")?,
            ) {
                None => return Ok(None),
                Some(outcome) => RaftEventKind::Ack(AckEvent {
                    index: self.index.unwrap_or(0),
                    term_at: self.term_at.unwrap_or(0),
                    digest: self.digest.unwrap_or(0),
                    command: self.command(names),
                    outcome,
                    always_takes_effect: matches!(self.text.f.as_deref(), Some("put" | "append")),
                }),
            },
            "read" => RaftEventKind::Read {
                index: self.index.ok_or("the field `index` is missing")?,
                applied: self.number.applied.ok_or("the field `applied` is missing")?,
                basis: ReadBasis::from_name(
                    self.text.basis.as_deref().ok_or("the field `basis` is missing")?,
                ),
                begun_ns: host_time_ns(
                    self.number.begun_ns.ok_or("the field `begun_ns` is missing")?,
                    mono_offset_ns,
                ),
                term: self.term()?,
            },
            "send" => RaftEventKind::Send {
                to: names.intern(self.text.to.as_deref().ok_or("the field `to` is missing")?),
                stamp: self.message_id()?.stamp,
                message: self.message_kind()?,
                term: self.term()?,
                ok: self.flag.ok,
            },
            "receive" => {
                let id = self.message_id()?;
                RaftEventKind::Receive {
                    from: names.intern(id.member),
                    incarnation: id.incarnation,
                    stamp: id.stamp,
                    message: self.message_kind()?,
                    term: self.term()?,
                }
            }
            "health" => RaftEventKind::Health {
                commit: self.number.commit.unwrap_or(0),
                messages: self.number.messages.ok_or("the field `messages` is missing")?,
                appends: self.number.appends.ok_or("the field `appends` is missing")?,
            },
            _ => return Ok(None),
        }))
    }

    fn start_event(&self, names: &mut RaftNameInterner) -> Result<RaftStartEvent, LineScanError> {
        Ok(RaftStartEvent {
            incarnation: self.incarnation()?,
            member: names
                .intern(self.text.member.as_deref().ok_or("the field `member` is missing")?),
            term: self.term()?,
            vote: self.voted_for(names),
            base: self.parse_u64_pair_or_error(
                self.list.base,
                "the field `base` is not a pair of numbers",
            )?,
            last: self.parse_u64_pair_or_error(
                self.list.last,
                "the field `last` is not a pair of numbers",
            )?,
            commit: self.number.commit.ok_or("the field `commit` is missing")?,
            applied: self.number.applied.ok_or("the field `applied` is missing")?,
            state_hash: self.state_hash()?,
            config: self.config(names)?,
            sessions: self.flag.sessions,
            election_ms: self.number.election_ms.ok_or("the field `election_ms` is missing")?,
            heartbeat_ms: self.number.heartbeat_ms.ok_or("the field `heartbeat_ms` is missing")?,
        })
    }

    fn config(&self, names: &mut RaftNameInterner) -> Result<VoterConfig, LineScanError> {
        let mut members = |list: &str| -> Result<Vec<NameId>, LineScanError> {
            let texts: Vec<Cow<'_, str>> = serde_json::from_str(list)
                .map_err(|_| "a member list contains an invalid entry")?;
            let mut ids: Vec<NameId> = texts.iter().map(|text| names.intern(text)).collect();
            ids.sort_unstable();
            ids.dedup();
            Ok(ids)
        };
        Ok(VoterConfig {
            voters: members(self.list.voters.ok_or("the field `voters` is missing")?)?,
            voters_old: self.list.voters_old.map(members).transpose()?,
        })
    }

    fn command(&self, names: &mut RaftNameInterner) -> Option<TraceCommandId> {
        Some(TraceCommandId {
            client: names.intern(self.text.client.as_deref()?),
            session: self.number.session,
            sequence: self.number.sequence?,
        })
    }

    fn voted_for(&self, names: &mut RaftNameInterner) -> Option<NameId> {
        self.text.vote.as_deref().map(|vote| names.intern(vote))
    }

    fn index(&self) -> Result<u64, LineScanError> {
        self.index.filter(|index| *index > 0).ok_or("the field `index` is not a valid log index")
    }

    fn term(&self) -> Result<TraceTerm, LineScanError> {
        self.term.ok_or("the field `term` is missing")
    }

    fn entry_term(&self) -> Result<TraceTerm, LineScanError> {
        self.term_at.ok_or("the field `term_at` is missing")
    }

    fn digest(&self) -> Result<u64, LineScanError> {
        self.digest.ok_or("the field `digest` is missing")
    }

    fn state_hash(&self) -> Result<u64, LineScanError> {
        self.state_hash.ok_or("the field `state_hash` is missing")
    }

    fn parse_u64_pair_or_error(
        &self,
        json_array: Option<&str>,
        error: LineScanError,
    ) -> Result<(u64, u64), LineScanError> {
        json_array.and_then(parse_pair).ok_or(error)
    }

    fn message_kind(&self) -> Result<TraceMessageKind, LineScanError> {
        Ok(TraceMessageKind::from_name(self.text.m.as_deref().ok_or("the field `m` is missing")?))
    }

    fn message_id(&self) -> Result<MessageId<'_>, LineScanError> {
        MessageId::parse(self.text.id.as_deref().ok_or("the field `id` is missing")?)
            .ok_or("the field `id` is not a valid message id")
    }
}

fn expect_string(value: ScannedValue<'_>) -> Result<Option<Cow<'_, str>>, LineScanError> {
    match value {
        ScannedValue::Text(text) => Ok(Some(text)),
        ScannedValue::Null => Ok(None),
        _ => Err("expected a string"),
    }
}

fn expect_u64(value: ScannedValue<'_>) -> Result<Option<u64>, LineScanError> {
    match value {
        ScannedValue::Number(number) => Ok(Some(number)),
        ScannedValue::Null => Ok(None),
        _ => Err("expected an integer"),
    }
}

fn expect_clock_offset(value: ScannedValue<'_>) -> Result<i64, LineScanError> {
    let text = match value {
        ScannedValue::Number(number) => {
            return i64::try_from(number).map_err(|_| "the field `mono_offset_ns` is too large");
        }
        ScannedValue::OtherNumber(text) => text,
        _ => return Err("the field `mono_offset_ns` is not a number"),
    };
    text.parse().map_err(|_| "the field `mono_offset_ns` is not an integer")
}

fn expect_hash(value: ScannedValue<'_>) -> Result<Option<u64>, LineScanError> {
    match value {
        ScannedValue::Text(text) => {
            parse_hash(&text).map(Some).ok_or("expected a hash of 16 lowercase hex digits")
        }
        ScannedValue::Null => Ok(None),
        _ => Err("expected a hash of 16 lowercase hex digits"),
    }
}

fn expect_array(value: ScannedValue<'_>) -> Result<Option<&str>, LineScanError> {
    match value {
        ScannedValue::Nested(text) => Ok(Some(text)),
        ScannedValue::Null => Ok(None),
        _ => Err("expected a list"),
    }
}

fn expect_bool(value: ScannedValue<'_>) -> Result<Option<bool>, LineScanError> {
    match value {
        ScannedValue::Bool(flag) => Ok(Some(flag)),
        ScannedValue::Null => Ok(None),
        _ => Err("expected true or false"),
    }
}
