//! Queries an etcd member's status: the leader it knows, its Raft progress, and its health.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use serde_json::Value;
use squall_workloads::OperationError;

use super::super::http::{self, HttpError, HttpResponse};
use super::super::{Member, NodeStatus, QUERY_TIMEOUT};
use super::endpoint;
use super::refusal::parse_rejection;

/// The status that an etcd member reports locally, without a quorum.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EtcdMemberStatus {
    pub(super) member: u64,
    pub(super) leader: Option<u64>,
    pub(super) metrics: BTreeMap<String, u64>,
}

pub(super) async fn query_status(member: &Member) -> Result<EtcdMemberStatus> {
    let response =
        http::post(endpoint(member.address), "/v3/maintenance/status", "{}", QUERY_TIMEOUT).await?;
    if response.status != 200 {
        bail!("{} responded to a status request with {}", member.id, parse_rejection(&response).1);
    }
    let fields = serde_json::from_slice(&response.body)
        .with_context(|| format!("cannot parse the status of {}", member.id))?;
    parse_status(&fields).with_context(|| format!("{} did not report its member ID", member.id))
}

pub(super) fn parse_status(fields: &Value) -> Option<EtcdMemberStatus> {
    let number = |pointer| fields.pointer(pointer).and_then(parse_u64);
    let metrics = [
        ("db_size_bytes", "/dbSize"),
        ("raft_applied_index", "/raftAppliedIndex"),
        ("raft_index", "/raftIndex"),
        ("raft_term", "/raftTerm"),
        ("revision", "/header/revision"),
    ];
    Some(EtcdMemberStatus {
        member: number("/header/member_id")?,
        leader: number("/leader").filter(|id| *id != 0),
        metrics: metrics
            .into_iter()
            .filter_map(|(name, pointer)| Some((name.to_owned(), number(pointer)?)))
            .collect(),
    })
}

/// Parses a number. Protobuf's JSON mapping writes 64-bit integers as strings and omits zeros.
fn parse_u64(value: &Value) -> Option<u64> {
    value.as_str().map_or_else(|| value.as_u64(), |text| text.parse().ok())
}

pub(super) fn node_status(
    status: &EtcdMemberStatus,
    health: Result<HttpResponse, HttpError>,
) -> NodeStatus {
    let (healthy, health) = match health {
        Ok(response) if is_healthy(&response) => (true, "healthy".to_owned()),
        // `OperationError` truncates the body, however much the node sent.
        Ok(response) => (
            false,
            OperationError::new("not healthy", String::from_utf8_lossy(&response.body).trim_end())
                .to_string(),
        ),
        Err(error) => (false, format!("health unknown ({error})")),
    };
    let leader = status.leader.map_or("no leader".to_owned(), |id| format!("leader {id:x}"));
    NodeStatus {
        ready: healthy && status.leader.is_some(),
        said: format!("member {:x}, {leader}, {health}", status.member),
        incarnation: None,
        figures: status.metrics.clone(),
    }
}

fn is_healthy(response: &HttpResponse) -> bool {
    let health = serde_json::from_slice::<Value>(&response.body)
        .ok()
        .and_then(|fields| fields.get("health").cloned());
    response.status == 200 && health.is_some_and(|health| health == "true" || health == true)
}
