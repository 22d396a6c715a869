//! Adapts the built-in Raft store to the simulator. Requests and responses are interpreted by the
//! same code as for real clients, in `systems/raft.rs`.

use serde_json::Value;
use squall_node::bugs::PlantedBug;
use squall_node::members::{MemberTable, NodeIndex, SharedStr};
use squall_node::message::{ReplyBody, RequestBody, TransactionMicroOp};
use squall_node::raft::{RaftConfig, RaftCore, RaftReadMode};
use squall_record::trace::raft::TraceRole;
use squall_workloads::{ClientOutcome, RequestResult, StoreRequest};

use super::SimStore;
use crate::plan::node_names;
use crate::stores::raft::{
    RaftSettings, ReadModeOption, send_as_wire_request, to_completion, to_operation_error,
};
use crate::stores::wire::{WireErrorDetails, WireMicroOp, WireReply, WireRequest};

/// The configuration of a simulated Raft cluster.
pub(in crate::run::sim) struct SimRaftStore {
    settings: RaftSettings,
    members: MemberTable,
    planted: PlantedBug,
}

impl SimRaftStore {
    /// # Errors
    /// If a setting is invalid; the message names it.
    pub(in crate::run::sim) fn new(settings: &RaftSettings) -> Result<SimRaftStore, String> {
        let names = node_names(settings.nodes);
        let raft = SimRaftStore {
            settings: settings.clone(),
            planted: PlantedBug::new(settings.bug)?,
            members: MemberTable::new(names.iter().map(String::as_str))?,
        };
        raft.config(NodeIndex(0), 0).check()?;
        Ok(raft)
    }

    /// Returns the configuration of node `me`. `birth`, the ID of its data directory, is derived
    /// from `seed`, because it only needs to be unique within the run.
    fn config(&self, me: NodeIndex, seed: u64) -> RaftConfig {
        RaftConfig {
            nodes: self.members.clone(),
            me,
            member: self.members.name(me).clone(),
            birth: (seed << 16 | u64::from(me.0)) & ((1 << 48) - 1),
            voters: self.members.names().iter().cloned().collect(),
            join: false,
            reads: match self.settings.reads {
                ReadModeOption::ReadIndex => RaftReadMode::ReadIndex,
                ReadModeOption::Lease => RaftReadMode::Lease,
                ReadModeOption::Local => RaftReadMode::Local,
            },
            snapshot_every: u64::from(self.settings.snapshot_every),
            // The defaults of the node's command line; a test checks that they match.
            election_ms: 300,
            heartbeat_ms: 50,
            sessions_max: 1024,
            op_timeout_ms: 1000,
            planted: self.planted,
        }
    }
}

impl SimStore for SimRaftStore {
    type Core = RaftCore;

    fn members(&self) -> &MemberTable {
        &self.members
    }

    fn node_factory(&self, seed: u64) -> Box<dyn Fn(NodeIndex, u64) -> RaftCore> {
        let configs: Vec<RaftConfig> =
            self.members.indices().map(|me| self.config(me, seed)).collect();
        Box::new(move |at, incarnation| {
            RaftCore::new(configs[usize::from(at.0)].clone(), incarnation, seed)
        })
    }

    fn is_leader(&self, core: &RaftCore) -> bool {
        core.traced_role() == TraceRole::Leader
    }

    fn has_sessions(&self) -> bool {
        true
    }

    fn encode_request(&self, request: &StoreRequest) -> RequestBody {
        let mut body = None;
        send_as_wire_request(request, |request| body = Some(to_request_body(request)));
        body.expect("each request is encoded as one message")
    }

    fn decode_response(&self, request: &StoreRequest, response: ReplyBody) -> RequestResult {
        match to_wire_reply(response) {
            WireReply::Unknown(note) => {
                (ClientOutcome::Unknown(to_operation_error(note)), Vec::new())
            }
            reply => to_completion(request, reply),
        }
    }
}

/// Converts a transaction's micro-operation from the client's wire type to the node's.
fn convert_micro_op(micro_op: &WireMicroOp<'_>) -> TransactionMicroOp {
    match micro_op {
        WireMicroOp::Get { key } => TransactionMicroOp::Get { key: (*key).into() },
        WireMicroOp::Put { key, value } => {
            TransactionMicroOp::Put { key: (*key).into(), value: value.as_str().into() }
        }
        WireMicroOp::Append { key, value } => {
            TransactionMicroOp::Append { key: (*key).into(), value: value.as_str().into() }
        }
        WireMicroOp::Add { key, amount, opening } => {
            TransactionMicroOp::Add { key: (*key).into(), amount: *amount, opening: *opening }
        }
    }
}

/// Converts a request from the client's wire type to the node's.
fn to_request_body(request: &WireRequest<'_>) -> RequestBody {
    match *request {
        WireRequest::Get { key } => RequestBody::Get { key: key.into() },
        WireRequest::Put { key, value } => {
            RequestBody::Put { key: key.into(), value: value.into() }
        }
        WireRequest::Cas { key, expect, value } => RequestBody::Cas {
            key: key.into(),
            expect: expect.map(Into::into),
            value: value.into(),
        },
        WireRequest::Delete { key } => RequestBody::Delete { key: key.into() },
        WireRequest::Append { key, value } => {
            RequestBody::Append { key: key.into(), value: value.into() }
        }
        WireRequest::Transaction { parts } => {
            RequestBody::Transaction { parts: parts.iter().map(convert_micro_op).collect() }
        }
        WireRequest::Session {} => RequestBody::Session {},
        WireRequest::Change { add, remove } => RequestBody::Change {
            add: add.iter().map(|name| name.as_str().into()).collect(),
            remove: remove.iter().map(|name| name.as_str().into()).collect(),
        },
        WireRequest::Transfer { to } => RequestBody::Transfer { to: to.into() },
        WireRequest::Status {} => RequestBody::Status {},
        WireRequest::Replicas { key } => RequestBody::Replicas { key: key.into() },
    }
}

/// Converts a node's response to the client's wire type. Covers only replies to workload requests.
fn to_wire_reply(response: ReplyBody) -> WireReply {
    let note = |kind: &str, message: &str, leader: Option<String>| WireErrorDetails {
        kind: kind.to_owned(),
        message: message.to_owned(),
        leader,
    };
    match response {
        ReplyBody::Value { value, .. } => {
            WireReply::Value { value: value.map(|value| value.to_string()), version: Value::Null }
        }
        ReplyBody::Stored { .. } => WireReply::Stored { version: Value::Null },
        ReplyBody::Cas { swapped, seen, .. } => {
            WireReply::Cas { swapped, seen: seen.map(|seen| seen.to_string()) }
        }
        ReplyBody::Transaction { committed, seen, .. } => {
            let text = |seen: Option<SharedStr>| seen.map(|seen| seen.to_string());
            WireReply::Transaction { committed, seen: seen.into_iter().map(text).collect() }
        }
        ReplyBody::Session { id } => WireReply::Session { id },
        ReplyBody::Failed { kind, message, leader } => {
            WireReply::Failed(note(&kind, &message, leader.map(|leader| leader.to_string())))
        }
        ReplyBody::Unknown { kind, message } => WireReply::Unknown(note(&kind, &message, None)),
        other => WireReply::Unknown(note("wrong-reply", &format!("{other:?}"), None)),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use clap::Parser;
    use squall_node::cli::{RunNodeCommand, StoreSubcommand};

    use super::*;
    use crate::stores::{Member, NodeFiles, NodePeers, SystemPlan};

    #[derive(Parser)]
    struct RaftNodeCli {
        #[command(flatten)]
        node: RunNodeCommand,
    }

    #[test]
    fn a_simulated_node_has_the_parameters_of_a_started_one() {
        let settings =
            RaftSettings { nodes: 3, reads: ReadModeOption::Lease, snapshot_every: 77, bug: None };
        let member = |number: u8| Member {
            id: format!("n{number}"),
            address: Ipv4Addr::new(10, 77, 0, number),
        };
        let members: Vec<Member> = (1..=3).map(member).collect();
        let files = NodeFiles { data: "data".into(), trace: "trace".into(), gate: None };
        let system = SystemPlan::Raft(settings.clone()).open().unwrap();
        let command = system.command(&members[1], NodePeers::from(&members[..]), &files);
        let StoreSubcommand::Raft(args) =
            RaftNodeCli::try_parse_from(&command.args).unwrap().node.store
        else {
            panic!("a Raft node was asked for");
        };
        let config = SimRaftStore::new(&settings).unwrap().config(NodeIndex(1), 7);
        assert_eq!((config.member.as_ref(), config.join), (args.node.id.as_str(), args.join));
        assert!(args.voters.is_empty() && config.voters.len() == 3);
        assert_eq!((config.reads, config.snapshot_every), (args.reads, args.snapshot_every));
        assert_eq!(
            (config.election_ms, config.heartbeat_ms),
            (args.election_ms, args.heartbeat_ms)
        );
        assert_eq!(
            (config.sessions_max, config.op_timeout_ms),
            (args.sessions_max, args.op_timeout_ms)
        );
    }
}
