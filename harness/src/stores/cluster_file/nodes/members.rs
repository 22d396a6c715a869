//! Membership changes through three commands of a cluster file: `members` runs at the leader and
//! lists the members, one per line, by name or address; `join` adds a node; `leave` removes one.
//!
//! A new node always starts with an empty directory, because most stores never accept an old
//! identity again. A command that fails may have given up on a request that the cluster still
//! applies, so its caller concludes nothing from that.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Result, anyhow};

use super::probe::{self, ProbeError};
use crate::stores::cluster_file::ClusterFileAdapter;
use crate::stores::{AdminRequestOutcome, Member, MembershipView};

/// Timeout of one `join` or `leave` command.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of the `members` command.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// Names and addresses of the nodes that were added but do not serve requests yet.
#[derive(Default)]
pub(in crate::stores::cluster_file) struct JoiningNodes(Mutex<BTreeSet<String>>);

impl JoiningNodes {
    fn update(&self, modify: impl FnOnce(&mut BTreeSet<String>)) {
        modify(&mut self.0.lock().expect("no holder of this lock panics"));
    }

    fn contains(&self, node: &str) -> bool {
        self.0.lock().expect("no holder of this lock panics").contains(node)
    }
}

impl ClusterFileAdapter {
    /// Returns whether `member` is the leader and, if so, the cluster's members. Returns `None` if
    /// the cluster file has no `members` command.
    pub(in crate::stores::cluster_file) async fn query_membership(
        &self,
        member: &Member,
    ) -> Result<Option<MembershipView>> {
        let Some(command) = &self.settings.cluster.members else { return Ok(None) };
        let leads = self.is_leader(member).await;
        if !leads {
            // Only the leader is asked for the member list.
            return Ok(Some(MembershipView {
                leads,
                term: 0,
                voters: Vec::new(),
                learners: Vec::new(),
                changing: false,
            }));
        }
        let location = (&*self.path, &*self.settings.files);
        let output =
            probe::run_command(command, &self.request_variables(member), location, LIST_TIMEOUT)
                .await;
        let output = output.map_err(|why| anyhow!("`members`: {why}"))?;
        let listed = output.lines().filter_map(parse_member);
        let (learners, voters) = listed.partition(|name| self.newcomers.contains(name));
        Ok(Some(MembershipView { leads, term: 0, voters, learners, changing: false }))
    }

    /// Runs `join` for each node in `add`, then `leave` for each in `remove`. Stops at the first
    /// command that does not succeed.
    pub(in crate::stores::cluster_file) async fn run_membership_change(
        &self,
        leader: &Member,
        add: &[Member],
        remove: &[Member],
    ) -> AdminRequestOutcome {
        for node in add {
            let result = self
                .run_membership_command(leader, node, self.settings.cluster.join.as_deref())
                .await;
            self.newcomers.update(|all| all.extend([node.id.clone(), node.address.to_string()]));
            if result != AdminRequestOutcome::Done {
                return result;
            }
        }
        for node in remove {
            let result = self
                .run_membership_command(leader, node, self.settings.cluster.leave.as_deref())
                .await;
            if result != AdminRequestOutcome::Done {
                return result;
            }
        }
        AdminRequestOutcome::Done
    }

    /// Counts a joining node as a full member once it serves requests.
    pub(in crate::stores::cluster_file) async fn finish_join_if_ready(
        &self,
        node: &Member,
    ) -> AdminRequestOutcome {
        let status = crate::stores::System::status(self, node).await;
        match status {
            Ok(status) if status.ready => {
                let address = node.address.to_string();
                self.newcomers.update(|all| all.retain(|it| *it != node.id && *it != address));
                AdminRequestOutcome::Done
            }
            Ok(status) => AdminRequestOutcome::NotYet(format!(
                "{} is not serving requests yet: {}",
                node.id, status.said
            )),
            Err(error) => AdminRequestOutcome::NotYet(format!("{error:#}")),
        }
    }

    async fn run_membership_command(
        &self,
        leader: &Member,
        node: &Member,
        command: Option<&str>,
    ) -> AdminRequestOutcome {
        let Some(command) = command else {
            return AdminRequestOutcome::Refused(
                "the cluster file has no command for this membership change".into(),
            );
        };
        let variables = self.request_variables(node).with("LEADER", leader.id.clone());
        let location = (&*self.path, &*self.settings.files);
        match probe::run_command(command, &variables, location, CHANGE_TIMEOUT).await {
            Ok(_) => AdminRequestOutcome::Done,
            Err(ProbeError::TimedOut(why)) => AdminRequestOutcome::Unknown(why),
            Err(ProbeError::Failed(why)) => AdminRequestOutcome::NotYet(why),
        }
    }

    async fn is_leader(&self, member: &Member) -> bool {
        match (&self.settings.cluster.leader, self.leaders.is_leader(&member.id)) {
            (_, Some(leads)) => leads,
            (Some(leader), None) => self.probe_member(member, leader).await.is_ok(),
            (None, None) => false,
        }
    }
}

/// Extracts a member from a line of output: its IPv4 address, or else a name such as `n2`.
fn parse_member(line: &str) -> Option<String> {
    let words = || line.split(|c: char| !c.is_ascii_alphanumeric() && c != '.');
    let address = words().find(|word| word.parse::<Ipv4Addr>().is_ok());
    let is_name = |word: &&str| {
        let number = word.strip_prefix('n');
        number.is_some_and(|it| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_digit()))
    };
    address.or_else(|| words().find(is_name)).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_names_a_member_by_address_or_by_name() {
        let found = |line: &str| parse_member(line).unwrap_or_default();
        assert_eq!(found("8e9e, started, n1, http://10.77.0.1:2380, false"), "10.77.0.1");
        assert_eq!(found(r#"peerURLs":["http://10.77.0.4:2380"#), "10.77.0.4");
        assert_eq!(found("  voter n12 (leader)"), "n12");
        assert_eq!(found("node n1.domain"), "");
        assert_eq!(found("3 members"), "");
    }
}
