//! Describes Raft trace events in text, for evidence lines and diagram labels.

use super::event::{AckOutcome, CommitSource, ConfigStage, RaftEventKind, ReadBasis, TraceRole};
use super::names::RaftNameInterner;

/// Returns the event's kind as one word, which selects its shape in a diagram.
pub(super) fn kind_name(event: &RaftEventKind) -> &'static str {
    match event {
        RaftEventKind::Start(_) => "start",
        RaftEventKind::Hard { .. } => "vote",
        RaftEventKind::Role { .. } => "role",
        RaftEventKind::Append { .. } => "append",
        RaftEventKind::Truncate { .. } => "truncate",
        RaftEventKind::Fsync { .. } => "fsync",
        RaftEventKind::Commit { .. } => "commit",
        RaftEventKind::Apply(_) => "apply",
        RaftEventKind::SnapTake { .. } | RaftEventKind::SnapInstall { .. } => "snapshot",
        RaftEventKind::Config { .. } => "config",
        RaftEventKind::Ack(_) => "ack",
        RaftEventKind::Read { .. } => "read",
        RaftEventKind::Send { .. } => "send",
        RaftEventKind::Receive { .. } => "receive",
        RaftEventKind::Health { .. } => "health",
    }
}

/// Returns a minimal diagram label: the event's kind, and its index and term if it has them.
pub(super) fn event_label(event: &RaftEventKind, names: &RaftNameInterner) -> String {
    match event {
        RaftEventKind::Start(start) => format!("start t{}", start.term),
        RaftEventKind::Hard { term, vote: None } => format!("no vote t{term}"),
        RaftEventKind::Hard { term, vote: Some(vote) } => {
            format!("vote {} t{term}", names.resolve(*vote))
        }
        RaftEventKind::Role { role, term, .. } => format!("{} t{term}", role_name(*role)),
        RaftEventKind::Append { index, term, .. } => format!("append {index} t{term}"),
        RaftEventKind::Truncate { from, term } => format!("truncate {from} t{term}"),
        RaftEventKind::Fsync { upto, term_at, .. } => format!("fsync {upto} t{term_at}"),
        RaftEventKind::Commit { to, term_at, .. } => format!("commit {to} t{term_at}"),
        RaftEventKind::Apply(apply) => format!("apply {} t{}", apply.index, apply.term_at),
        RaftEventKind::SnapTake { index, term_at, .. }
        | RaftEventKind::SnapInstall { index, term_at, .. } => {
            format!("snapshot {index} t{term_at}")
        }
        RaftEventKind::Config { index, .. } => format!("config {index}"),
        RaftEventKind::Ack(ack) => format!("ack {} t{}", ack.index, ack.term_at),
        RaftEventKind::Read { index, .. } => format!("read {index}"),
        RaftEventKind::Send { message, term, .. }
        | RaftEventKind::Receive { message, term, .. } => {
            format!("{} t{term}", message.display_name())
        }
        RaftEventKind::Health { .. } => "health".to_owned(),
    }
}

/// Describes an event in one short line.
pub(super) fn describe_event(event: &RaftEventKind, names: &RaftNameInterner) -> String {
    match event {
        RaftEventKind::Start(start) => format!(
            "start of incarnation {} as {} in term {}, log ends with {}",
            start.incarnation,
            names.resolve(start.member),
            start.term,
            format_entry(start.last.0, start.last.1)
        ),
        RaftEventKind::Hard { term, vote: None } => format!("term {term} is durable, no vote"),
        RaftEventKind::Hard { term, vote: Some(vote) } => {
            format!("term {term} is durable, vote for {}", names.resolve(*vote))
        }
        RaftEventKind::Role { role, term, last } => {
            format!(
                "{} in term {term}, log ends with {}",
                role_name(*role),
                format_entry(last.0, last.1)
            )
        }
        RaftEventKind::Append { index, term, replayed, .. } => {
            format!(
                "{} {}",
                if *replayed { "recovers" } else { "appends" },
                format_entry(*index, *term)
            )
        }
        RaftEventKind::Truncate { from, term } => {
            format!("truncates its log from index {from}, in term {term}")
        }
        RaftEventKind::Fsync { upto, term_at, .. } => {
            format!("durable up to {}", format_entry(*upto, *term_at))
        }
        RaftEventKind::Commit { to, term_at, by, term } => {
            format!(
                "commits up to {}, {}, in term {term}",
                format_entry(*to, *term_at),
                commit_reason_text(*by)
            )
        }
        RaftEventKind::Apply(apply) => format!(
            "applies {}{}; state hash {:016x}",
            format_entry(apply.index, apply.term_at),
            if apply.command.is_some() && !apply.effect { " without effect" } else { "" },
            apply.state_hash
        ),
        RaftEventKind::SnapTake { index, term_at, .. } => {
            format!("takes a snapshot at {}", format_entry(*index, *term_at))
        }
        RaftEventKind::SnapInstall { index, term_at, .. } => {
            format!("installs a snapshot at {}", format_entry(*index, *term_at))
        }
        RaftEventKind::Config { index, stage, config } => {
            let set = |members: &[_]| {
                members.iter().map(|member| names.resolve(*member)).collect::<Vec<_>>().join(" ")
            };
            let old = config
                .voters_old
                .as_deref()
                .map(|old| format!(" jointly with {}", set(old)))
                .unwrap_or_default();
            format!(
                "configuration {} at index {index}: {}{old}",
                describe_config_stage(*stage),
                set(&config.voters)
            )
        }
        RaftEventKind::Ack(ack) => {
            format!(
                "responds {} for {}",
                outcome_name(ack.outcome),
                format_entry(ack.index, ack.term_at)
            )
        }
        RaftEventKind::Read { index, applied, basis, .. } => {
            format!("{} at index {index}, applied index {applied}", describe_read_mode(*basis))
        }
        RaftEventKind::Send { to, message, term, ok, .. } => {
            format!(
                "{}{} to {}, term {term}",
                message.display_name(),
                format_yes_or_no(*ok),
                names.resolve(*to)
            )
        }
        RaftEventKind::Receive { from, message, term, .. } => {
            format!("{} from {}, term {term}", message.display_name(), names.resolve(*from))
        }
        RaftEventKind::Health { commit, messages, .. } => {
            format!("health report: committed up to {commit}, {messages} messages sent")
        }
    }
}

/// Formats a log entry as `index 7 of term 3`.
pub(super) fn format_entry(index: u64, term: u64) -> String {
    format!("index {index} of term {term}")
}

fn role_name(role: TraceRole) -> &'static str {
    match role {
        TraceRole::Follower => "follower",
        TraceRole::PreCandidate => "pre-candidate",
        TraceRole::Candidate => "candidate",
        TraceRole::Leader => "leader",
        TraceRole::Learner => "learner",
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

fn outcome_name(outcome: AckOutcome) -> &'static str {
    match outcome {
        AckOutcome::Ok => "ok",
        AckOutcome::Failed => "failed",
        AckOutcome::Unknown => "unknown",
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
