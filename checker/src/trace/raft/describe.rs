//! Describes Raft trace events in text, for evidence lines and diagram labels.

use squall_record::trace::raft::{
    CommitSource, ConfigStage, RaftEvent, ReadBasis, TraceMessageKind,
};

use super::event::{RaftTraceEvent, VoterConfig};

/// Returns the event's kind as one word, which selects its shape in a diagram.
pub(super) fn kind_name(event: &RaftEvent) -> &'static str {
    match event {
        RaftEvent::Start(_) => "start",
        RaftEvent::Hard { .. } => "vote",
        RaftEvent::Role { .. } => "role",
        RaftEvent::Append { .. } => "append",
        RaftEvent::Truncate { .. } => "truncate",
        RaftEvent::Fsync { .. } => "fsync",
        RaftEvent::Commit { .. } => "commit",
        RaftEvent::Apply(_) => "apply",
        RaftEvent::SnapTake { .. } | RaftEvent::SnapInstall { .. } => "snapshot",
        RaftEvent::Config { .. } => "config",
        RaftEvent::Ack(_) => "ack",
        RaftEvent::Read { .. } => "read",
        RaftEvent::Send { .. } => "send",
        RaftEvent::Receive { .. } => "receive",
        RaftEvent::Health { .. } => "health",
        RaftEvent::Other => "event",
    }
}

/// Returns a minimal diagram label: the event's kind, and its index and term if it has them.
pub(super) fn event_label(event: &RaftEvent) -> String {
    match event {
        RaftEvent::Start(start) => format!("start t{}", start.term),
        RaftEvent::Hard { term, vote: None } => format!("no vote t{term}"),
        RaftEvent::Hard { term, vote: Some(vote) } => {
            format!("vote {vote} t{term}")
        }
        RaftEvent::Role { role, term, .. } => format!("{role} t{term}"),
        RaftEvent::Append { index, term, .. } => format!("append {index} t{term}"),
        RaftEvent::Truncate { from, term } => format!("truncate {from} t{term}"),
        RaftEvent::Fsync { upto, term_at, .. } => format!("fsync {upto} t{term_at}"),
        RaftEvent::Commit { to, term_at, .. } => format!("commit {to} t{term_at}"),
        RaftEvent::Apply(apply) => format!("apply {} t{}", apply.index, apply.term_at),
        RaftEvent::SnapTake { index, term_at, .. }
        | RaftEvent::SnapInstall { index, term_at, .. } => {
            format!("snapshot {index} t{term_at}")
        }
        RaftEvent::Config { index, .. } => format!("config {index}"),
        RaftEvent::Ack(ack) => format!("ack {} t{}", ack.index, ack.term_at),
        RaftEvent::Read { index, .. } => format!("read {index}"),
        RaftEvent::Send { m: message, term, .. } | RaftEvent::Receive { m: message, term, .. } => {
            format!("{} t{term}", message_name(*message))
        }
        RaftEvent::Health { .. } | RaftEvent::Other => kind_name(event).to_owned(),
    }
}

/// Describes an event in one short line.
pub(super) fn describe_event(event: &RaftTraceEvent) -> String {
    match &event.kind {
        RaftEvent::Start(start) => format!(
            "start of incarnation {} as {} in term {}, log ends with {}",
            event.incarnation,
            start.member,
            start.term,
            format_entry(start.last.0, start.last.1)
        ),
        RaftEvent::Hard { term, vote: None } => format!("term {term} is durable, no vote"),
        RaftEvent::Hard { term, vote: Some(vote) } => {
            format!("term {term} is durable, vote for {vote}")
        }
        RaftEvent::Role { role, term, last } => {
            format!("{role} in term {term}, log ends with {}", format_entry(last.0, last.1))
        }
        RaftEvent::Append { index, term, replayed, .. } => {
            format!(
                "{} {}",
                if *replayed { "recovers" } else { "appends" },
                format_entry(*index, *term)
            )
        }
        RaftEvent::Truncate { from, term } => {
            format!("truncates its log from index {from}, in term {term}")
        }
        RaftEvent::Fsync { upto, term_at, .. } => {
            format!("durable up to {}", format_entry(*upto, *term_at))
        }
        RaftEvent::Commit { to, term_at, by, term } => {
            format!(
                "commits up to {}, {}, in term {term}",
                format_entry(*to, *term_at),
                commit_reason_text(*by)
            )
        }
        RaftEvent::Apply(apply) => format!(
            "applies {}{}; state hash {:016x}",
            format_entry(apply.index, apply.term_at),
            if apply.effect == Some(false) { " without effect" } else { "" },
            apply.state_hash.0
        ),
        RaftEvent::SnapTake { index, term_at, .. } => {
            format!("takes a snapshot at {}", format_entry(*index, *term_at))
        }
        RaftEvent::SnapInstall { index, term_at, .. } => {
            format!("installs a snapshot at {}", format_entry(*index, *term_at))
        }
        RaftEvent::Config { index, voters, voters_old, stage, .. } => {
            let config = VoterConfig::new(voters, voters_old.as_deref());
            let old = config
                .voters_old
                .as_deref()
                .map(|old| format!(" jointly with {}", old.join(" ")))
                .unwrap_or_default();
            format!(
                "configuration {} at index {index}: {}{old}",
                describe_config_stage(*stage),
                config.voters.join(" ")
            )
        }
        RaftEvent::Ack(ack) => {
            format!("responds {} for {}", ack.outcome, format_entry(ack.index, ack.term_at))
        }
        RaftEvent::Read { index, applied, basis, .. } => {
            format!("{} at index {index}, applied index {applied}", describe_read_mode(*basis))
        }
        RaftEvent::Send { to, m: message, term, ok, .. } => {
            format!("{}{} to {to}, term {term}", message_name(*message), format_yes_or_no(*ok))
        }
        RaftEvent::Receive { id, m: message, term, .. } => {
            format!("{} from {}, term {term}", message_name(*message), id.name)
        }
        RaftEvent::Health { commit, messages, .. } => {
            format!("health report: committed up to {commit}, {messages} messages sent")
        }
        RaftEvent::Other => "an event that this version of Squall does not recognize".to_owned(),
    }
}

/// Formats a log entry as `index 7 of term 3`.
pub(super) fn format_entry(index: u64, term: u64) -> String {
    format!("index {index} of term {term}")
}

/// Returns the human-readable name of the message type.
pub(super) fn message_name(message: TraceMessageKind) -> &'static str {
    match message {
        TraceMessageKind::Vote => "vote request",
        TraceMessageKind::VoteReply => "vote reply",
        TraceMessageKind::PreVote => "pre-vote request",
        TraceMessageKind::PreVoteReply => "pre-vote reply",
        TraceMessageKind::Append => "append",
        TraceMessageKind::AppendReply => "append reply",
        TraceMessageKind::Heartbeat => "heartbeat",
        TraceMessageKind::HeartbeatReply => "heartbeat reply",
        TraceMessageKind::Snapshot => "snapshot",
        TraceMessageKind::SnapshotReply => "snapshot reply",
        TraceMessageKind::TimeoutNow => "timeout-now",
        _ => "message",
    }
}

fn commit_reason_text(by: CommitSource) -> &'static str {
    match by {
        CommitSource::Count => "by counting replicas",
        CommitSource::Leader => "as reported by the leader",
        CommitSource::Snapshot => "from a snapshot",
        CommitSource::Start => "known at startup",
        CommitSource::Other => "for a reason that this version of Squall does not recognize",
    }
}

fn describe_config_stage(stage: ConfigStage) -> &'static str {
    match stage {
        ConfigStage::Appended => "appended",
        ConfigStage::Committed => "committed",
        ConfigStage::Truncated => "restored after a truncation",
        ConfigStage::Other => "set",
    }
}

fn describe_read_mode(basis: ReadBasis) -> &'static str {
    match basis {
        ReadBasis::ReadIndex => "a ReadIndex read",
        ReadBasis::Lease => "a lease read",
        ReadBasis::Local => "a local read",
        ReadBasis::Other => "a read",
    }
}

fn format_yes_or_no(ok: Option<bool>) -> &'static str {
    match ok {
        Some(true) => " (yes)",
        Some(false) => " (no)",
        None => "",
    }
}
