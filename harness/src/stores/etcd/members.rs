//! etcd membership through the gateway's cluster API: listing, adding, promoting and removing
//! members, and transferring leadership.
//!
//! A member is identified by its peer URL, because it reports its name only once it starts. A
//! removed identity never returns (etcd documentation, "Runtime reconfiguration design"), so a node
//! that rejoins is added again and starts with an empty directory. As that documentation
//! recommends, a node joins as a learner: a learner that never starts does not affect the quorum,
//! and it votes only once it has caught up.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use super::super::http::{self, HttpError, HttpResponse};
use super::super::{AdminRequestOutcome, Member, MembershipView, QUERY_TIMEOUT};
use super::refusal::{EtcdErrorClass, classify_error_response, parse_rejection};
use super::{PEER_PORT, endpoint};

/// Time allowed for a membership change.
///
/// etcd rejects changes until members have been connected for 5 s (`HealthInterval`,
/// `server/etcdserver/server.go`). The other 3 s let the new member start and catch up, and allow
/// for an election.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(8);

/// An entry of etcd's member list.
#[derive(Debug, Clone, PartialEq, Eq)]
struct MemberEntry {
    id: String,
    address: String,
    is_learner: bool,
}

fn peer_url(address: Ipv4Addr) -> String {
    format!("http://{address}:{PEER_PORT}")
}

/// Returns the member's own view of leadership, the term and the applied configuration.
pub(super) async fn query_membership(member: &Member) -> Result<MembershipView> {
    let own = super::status::query_status(member).await?;
    let listed = list_members(member).await?;
    let addresses = |is_learner: bool| {
        let some = listed.iter().filter(move |listed| listed.is_learner == is_learner);
        some.map(|listed| listed.address.clone()).collect()
    };
    Ok(MembershipView {
        leads: own.leader == Some(own.member),
        term: own.metrics.get("raft_term").copied().unwrap_or_default(),
        voters: addresses(false),
        learners: addresses(true),
        // The list is applied and hence committed, and etcd changes one member at a time, without
        // joint consensus.
        changing: false,
    })
}

/// Adds `add` as learners, then removes `remove`, with one request each. Stops at the first request
/// that does not succeed.
pub(super) async fn change_membership(
    leader: &Member,
    add: &[Member],
    remove: &[Member],
) -> AdminRequestOutcome {
    for member in add {
        let body = json!({"peerURLs": [peer_url(member.address)], "isLearner": true});
        let result = send_change(leader, "/v3/cluster/member/add", &body).await;
        if result != AdminRequestOutcome::Done {
            return result;
        }
    }
    for member in remove {
        let result = match find_member(leader, member).await {
            Ok(Some(found)) => {
                send_change(leader, "/v3/cluster/member/remove", &json!({"ID": found.id})).await
            }
            Ok(None) => continue,
            Err(result) => result,
        };
        if result != AdminRequestOutcome::Done {
            return result;
        }
    }
    AdminRequestOutcome::Done
}

/// Promotes a learner to a voter.
pub(super) async fn promote(leader: &Member, member: &Member) -> AdminRequestOutcome {
    match find_member(leader, member).await {
        Ok(Some(MemberEntry { is_learner: false, .. })) => AdminRequestOutcome::Done,
        Ok(Some(found)) => {
            send_change(leader, "/v3/cluster/member/promote", &json!({"ID": found.id})).await
        }
        Ok(None) => AdminRequestOutcome::NotYet(format!("{} is not a member", member.id)),
        Err(result) => result,
    }
}

/// Transfers leadership to the member at `address`.
pub(super) async fn transfer_leadership(leader: &Member, address: Ipv4Addr) -> AdminRequestOutcome {
    let address = address.to_string();
    match list_members(leader).await {
        Ok(listed) => match listed.iter().find(|listed| listed.address == address) {
            Some(found) => {
                send_change(
                    leader,
                    "/v3/maintenance/transfer-leadership",
                    &json!({"targetID": found.id}),
                )
                .await
            }
            None => AdminRequestOutcome::NotYet(format!("no member has the address {address}")),
        },
        Err(error) => AdminRequestOutcome::NotYet(format!("{error:#}")),
    }
}

/// Looks up `member` by address. A failure is safe to retry, as no change was requested yet.
async fn find_member(
    leader: &Member,
    member: &Member,
) -> Result<Option<MemberEntry>, AdminRequestOutcome> {
    let address = member.address.to_string();
    let listed = list_members(leader)
        .await
        .map_err(|error| AdminRequestOutcome::NotYet(format!("{error:#}")))?;
    Ok(listed.into_iter().find(|listed| listed.address == address))
}

async fn send_change(leader: &Member, path: &str, body: &Value) -> AdminRequestOutcome {
    to_change_result(
        http::post(endpoint(leader.address), path, &body.to_string(), QUERY_TIMEOUT).await,
    )
}

fn to_change_result(response: Result<HttpResponse, HttpError>) -> AdminRequestOutcome {
    match response {
        Ok(response) if response.status == 200 => AdminRequestOutcome::Done,
        Ok(response) => {
            let message = parse_rejection(&response).1.to_string();
            match classify_error_response(&response) {
                EtcdErrorClass::Temporary => AdminRequestOutcome::NotYet(message),
                EtcdErrorClass::Permanent => AdminRequestOutcome::Refused(message),
                // After a timeout, for example, the change may have been proposed.
                EtcdErrorClass::Indeterminate => AdminRequestOutcome::Unknown(message),
            }
        }
        Err(error) => AdminRequestOutcome::Unknown(error.to_string()),
    }
}

async fn list_members(member: &Member) -> Result<Vec<MemberEntry>> {
    let response =
        http::post(endpoint(member.address), "/v3/cluster/member/list", "{}", QUERY_TIMEOUT)
            .await?;
    if response.status != 200 {
        bail!(
            "{} responded to a member list request with {}",
            member.id,
            parse_rejection(&response).1
        );
    }
    let fields: Value = serde_json::from_slice(&response.body)
        .with_context(|| format!("cannot parse the member list from {}", member.id))?;
    parse_member_list(&fields)
        .with_context(|| format!("the response from {} contains no member list", member.id))
}

/// Parses a member list response. Protobuf's JSON mapping omits false and empty fields.
fn parse_member_list(fields: &Value) -> Option<Vec<MemberEntry>> {
    let members = fields.get("members")?.as_array()?.iter();
    let listed = |member: &Value| {
        let url = member.get("peerURLs")?.get(0)?.as_str()?;
        let address = url.strip_prefix("http://")?.rsplit_once(':')?.0;
        Some(MemberEntry {
            id: member.get("ID")?.as_str()?.to_owned(),
            address: address.to_owned(),
            is_learner: member.get("isLearner").and_then(Value::as_bool).unwrap_or(false),
        })
    };
    members.map(listed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_identified_by_peer_url_before_they_have_a_name() {
        let fields = json!({"header": {}, "members": [
            {"ID": "8211f1d0f64f3269", "name": "n1", "peerURLs": ["http://10.77.0.1:2380"], "clientURLs": ["http://10.77.0.1:2379"]},
            {"ID": "17", "peerURLs": ["http://10.77.0.4:2380"], "isLearner": true},
        ]});
        let listed = parse_member_list(&fields).expect("members");
        let found: Vec<_> = listed
            .iter()
            .map(|listed| (&*listed.id, &*listed.address, listed.is_learner))
            .collect();
        assert_eq!(found, [("8211f1d0f64f3269", "10.77.0.1", false), ("17", "10.77.0.4", true)]);
        assert_eq!(parse_member_list(&json!({"members": [{"ID": "17"}]})), None);
        assert_eq!(parse_member_list(&json!({"error": "no"})), None);
    }

    fn result_for_error(code: u32, message: &str) -> AdminRequestOutcome {
        let body = json!({"error": message, "code": code, "message": message}).to_string();
        to_change_result(Ok(HttpResponse::new(503, body)))
    }

    #[test]
    fn temporary_rejections_are_retried() {
        assert_eq!(to_change_result(Ok(HttpResponse::new(200, "{}"))), AdminRequestOutcome::Done);
        for (code, message) in [
            (14, "etcdserver: unhealthy cluster"),
            (2, "etcdserver: re-configuration failed due to not enough started members"),
            (9, "etcdserver: can only promote a learner member which is in sync with leader"),
            (9, "etcdserver: too many learner members in cluster"),
            (9, "etcdserver: Peer URLs already exists"),
            (5, "etcdserver: member not found"),
        ] {
            assert!(
                matches!(result_for_error(code, message), AdminRequestOutcome::NotYet(why) if why.contains(message)),
                "{message}"
            );
        }
    }

    #[test]
    fn what_may_have_been_proposed_is_neither_refused_nor_done() {
        for (code, message) in [
            (14, "etcdserver: request timed out"),
            (14, "etcdserver: leader changed"),
            (14, "etcdserver: server stopped"),
            (2, "context deadline exceeded"),
            (4, "context deadline exceeded"),
        ] {
            assert!(
                matches!(result_for_error(code, message), AdminRequestOutcome::Unknown(_)),
                "{message}"
            );
        }
        assert!(matches!(
            to_change_result(Err(HttpError::TooLong("head"))),
            AdminRequestOutcome::Unknown(_)
        ));
    }

    #[test]
    fn permanent_rejections_are_not_retried() {
        for (code, message) in [
            (3, "etcdserver: given member URLs are invalid"),
            (7, "etcdserver: permission denied"),
            (12, "Method Not Allowed"),
        ] {
            assert!(
                matches!(result_for_error(code, message), AdminRequestOutcome::Refused(_)),
                "{message}"
            );
        }
    }
}
