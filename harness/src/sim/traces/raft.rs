//! Converts the trace events of simulated Raft nodes to the checker's types.

use squall_checker::trace::raft::event::{
    AckEvent, AckOutcome, ApplyEvent, CommitSource, ConfigStage, RaftEventHeader, RaftEventKind,
    RaftStartEvent, ReadBasis, TraceCommandId, TraceMessageKind, TraceRole, VoterConfig,
};
use squall_checker::trace::raft::{MessageId, NameId, RaftRules};
use squall_node::members::SharedStr;
use squall_node::sim::SimTraceLog;
use squall_node::trace::{CommandOrigin, NodeTraceEvent, RaftNodeEvent};

/// Feeds all nodes' trace events to a new instance of the Raft rules.
pub(super) fn raft_rules_from_logs(logs: &[SimTraceLog]) -> RaftRules {
    let mut rules = RaftRules::new(logs.iter().map(|log| log.node().as_ref()));
    for log in logs {
        for entry in log.entries() {
            let NodeTraceEvent::Raft(event) = &entry.event else { continue };
            let stamp = RaftEventHeader {
                incarnation: entry.incarnation,
                seq: entry.seq,
                mono_ns: entry.mono_ns,
                lamport: entry.lamport,
            };
            if let Some(converted) = convert_event(event, entry.incarnation, &mut rules) {
                rules.feed_event(log.node(), &stamp, converted);
            }
        }
    }
    rules
}

/// Converts a node's event to the checker's type. Returns `None` if it cannot be interpreted.
fn convert_event(
    event: &RaftNodeEvent,
    incarnation: u64,
    rules: &mut RaftRules,
) -> Option<RaftEventKind> {
    Some(match event {
        RaftNodeEvent::RaftStart { .. } => {
            RaftEventKind::Start(Box::new(convert_node_start_event(event, incarnation, rules)?))
        }
        RaftNodeEvent::Hard { term, vote } => RaftEventKind::Hard {
            term: *term,
            vote: vote.as_ref().map(|vote| rules.intern_name(vote)),
        },
        RaftNodeEvent::Role { role, term, last } => {
            RaftEventKind::Role { role: TraceRole::from_name(role)?, term: *term, last: *last }
        }
        RaftNodeEvent::Append { index, term, digest, entry, replayed, .. } => {
            RaftEventKind::Append {
                index: *index,
                term: *term,
                digest: digest.0,
                is_config: *entry == "config",
                replayed: *replayed,
            }
        }
        RaftNodeEvent::Truncate { from, term } => {
            RaftEventKind::Truncate { from: *from, term: *term }
        }
        RaftNodeEvent::Fsync { upto, term_at, replayed } => {
            RaftEventKind::Fsync { upto: *upto, term_at: *term_at, replayed: *replayed }
        }
        RaftNodeEvent::Commit { to, term_at, by, term } => RaftEventKind::Commit {
            to: *to,
            term_at: *term_at,
            by: CommitSource::from_name(by),
            term: *term,
        },
        RaftNodeEvent::Apply { index, term_at, digest, state_hash, origin, effect } => {
            RaftEventKind::Apply(ApplyEvent {
                index: *index,
                term_at: *term_at,
                digest: digest.0,
                state_hash: state_hash.0,
                command: command_id_from_origin(origin, rules),
                effect: effect.unwrap_or(false),
            })
        }
        RaftNodeEvent::SnapTake { index, term_at, state_hash } => {
            RaftEventKind::SnapTake { index: *index, term_at: *term_at, state_hash: state_hash.0 }
        }
        RaftNodeEvent::SnapInstall { index, term_at, state_hash, .. } => {
            RaftEventKind::SnapInstall {
                index: *index,
                term_at: *term_at,
                state_hash: state_hash.0,
            }
        }
        RaftNodeEvent::Config { index, voters, voters_old, stage, .. } => RaftEventKind::Config {
            index: *index,
            stage: ConfigStage::from_name(stage),
            config: Box::new(convert_config(voters, voters_old.as_deref(), rules)),
        },
        RaftNodeEvent::Ack { client, sequence, session, index, term_at, digest, outcome, f } => {
            RaftEventKind::Ack(AckEvent {
                index: *index,
                term_at: *term_at,
                digest: digest.0,
                command: build_command_id((client.as_ref(), *sequence, *session), rules),
                outcome: AckOutcome::from_name(outcome)?,
                always_takes_effect: matches!(*f, "put" | "append"),
            })
        }
        RaftNodeEvent::Read { index, applied, basis, begun_ns, term, .. } => RaftEventKind::Read {
            index: *index,
            applied: *applied,
            basis: ReadBasis::from_name(basis),
            begun_ns: *begun_ns,
            term: *term,
        },
        RaftNodeEvent::Send { to, id, m, term, ok, .. } => RaftEventKind::Send {
            to: rules.intern_name(to),
            stamp: MessageId::parse(id)?.stamp,
            message: TraceMessageKind::from_name(m),
            term: *term,
            ok: *ok,
        },
        RaftNodeEvent::Receive { id, m, term, .. } => {
            let id = MessageId::parse(id)?;
            RaftEventKind::Receive {
                from: rules.intern_name(id.member),
                incarnation: id.incarnation,
                stamp: id.stamp,
                message: TraceMessageKind::from_name(m),
                term: *term,
            }
        }
        RaftNodeEvent::Health { commit, messages, appends, .. } => {
            RaftEventKind::Health { commit: *commit, messages: *messages, appends: *appends }
        }
    })
}

fn convert_node_start_event(
    event: &RaftNodeEvent,
    incarnation: u64,
    rules: &mut RaftRules,
) -> Option<RaftStartEvent> {
    let RaftNodeEvent::RaftStart {
        member,
        term,
        vote,
        base,
        last,
        commit,
        applied,
        state_hash,
        voters,
        voters_old,
        sessions,
        election_ms,
        heartbeat_ms,
        ..
    } = event
    else {
        return None;
    };
    Some(RaftStartEvent {
        incarnation,
        member: rules.intern_name(member),
        term: *term,
        vote: vote.as_ref().map(|vote| rules.intern_name(vote)),
        base: *base,
        last: *last,
        commit: *commit,
        applied: *applied,
        state_hash: state_hash.0,
        config: convert_config(voters, voters_old.as_deref(), rules),
        sessions: *sessions,
        election_ms: *election_ms,
        heartbeat_ms: *heartbeat_ms,
    })
}

fn convert_config(
    voters: &[SharedStr],
    voters_old: Option<&[SharedStr]>,
    rules: &mut RaftRules,
) -> VoterConfig {
    let mut members = |texts: &[SharedStr]| -> Vec<NameId> {
        let mut ids: Vec<NameId> = texts.iter().map(|text| rules.intern_name(text)).collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    };
    VoterConfig { voters: members(voters), voters_old: voters_old.map(members) }
}

fn command_id_from_origin(origin: &CommandOrigin, rules: &mut RaftRules) -> Option<TraceCommandId> {
    build_command_id((origin.client.as_ref(), origin.sequence, origin.session), rules)
}

fn build_command_id(
    (client, sequence, session): (Option<&SharedStr>, Option<u64>, Option<u64>),
    rules: &mut RaftRules,
) -> Option<TraceCommandId> {
    Some(TraceCommandId { client: rules.intern_name(client?), session, sequence: sequence? })
}
