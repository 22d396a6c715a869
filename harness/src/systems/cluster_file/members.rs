//! Membership changes through three commands of a cluster file: `members` runs at the leader and
//! lists the members, one per line, by name or address; `join` adds a node; `leave` removes one.
//!
//! A new node is added before it starts, and always starts with an empty directory, because most
//! stores never accept an old identity again. A refusal may be temporary, so the command is
//! retried.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Result, anyhow};

use super::Described;
use super::asker::{self, No};
use crate::systems::{Asked, Member, Standing};

/// Timeout of one `join` or `leave` command.
const CHANGE_BOUND: Duration = Duration::from_secs(5);

/// Timeout of the `members` command.
const LIST_BOUND: Duration = Duration::from_secs(2);

/// Names and addresses of the nodes that were added but do not serve requests yet.
#[derive(Default)]
pub(super) struct Newcomers(Mutex<BTreeSet<String>>);

impl Newcomers {
    fn change(&self, act: impl FnOnce(&mut BTreeSet<String>)) {
        act(&mut self.0.lock().expect("no holder of this lock panics"));
    }

    fn has(&self, node: &str) -> bool {
        self.0.lock().expect("no holder of this lock panics").contains(node)
    }
}

impl Described {
    /// Returns whether `member` leads and, if so, its member list; `None` without `members`.
    pub(super) async fn standing_of(&self, member: &Member) -> Result<Option<Standing>> {
        let Some(command) = &self.settings.cluster.members else { return Ok(None) };
        let leads = self.leads(member).await;
        if !leads {
            // Only the leader is asked for the member list.
            return Ok(Some(Standing {
                leads,
                term: 0,
                voters: Vec::new(),
                learners: Vec::new(),
                changing: false,
            }));
        }
        let place = (&*self.path, &*self.settings.files);
        let said = asker::run(command, &self.of_node(member), place, LIST_BOUND).await;
        let said = said.map_err(|why| anyhow!("`members`: {why}"))?;
        let listed = said.lines().filter_map(member_in);
        let (learners, voters) = listed.partition(|name| self.newcomers.has(name));
        Ok(Some(Standing { leads, term: 0, voters, learners, changing: false }))
    }

    /// Runs `join` for each node in `add`, then `leave` for each in `remove`. Stops at the first
    /// command that does not succeed.
    pub(super) async fn change(&self, leader: &Member, add: &[Member], remove: &[Member]) -> Asked {
        for node in add {
            let asked = self.tell(leader, node, self.settings.cluster.join.as_deref()).await;
            if matches!(asked, Asked::Done | Asked::Unknown(_)) {
                self.newcomers
                    .change(|all| all.extend([node.id.clone(), node.address.to_string()]));
            }
            if asked != Asked::Done {
                return asked;
            }
        }
        for node in remove {
            let asked = self.tell(leader, node, self.settings.cluster.leave.as_deref()).await;
            if asked != Asked::Done {
                return asked;
            }
        }
        Asked::Done
    }

    /// Counts a joining node as a full member once it serves requests.
    pub(super) async fn accept(&self, node: &Member) -> Asked {
        let status = crate::systems::System::status(self, node).await;
        match status {
            Ok(status) if status.ready => {
                let address = node.address.to_string();
                self.newcomers.change(|all| all.retain(|it| *it != node.id && *it != address));
                Asked::Done
            }
            Ok(status) => {
                Asked::NotYet(format!("{} is not serving requests yet: {}", node.id, status.said))
            }
            Err(error) => Asked::NotYet(format!("{error:#}")),
        }
    }

    async fn tell(&self, leader: &Member, node: &Member, command: Option<&str>) -> Asked {
        let Some(command) = command else {
            return Asked::Refused(
                "the cluster file has no command for this membership change".into(),
            );
        };
        let variables = self.of_node(node).with("LEADER", leader.id.clone());
        let place = (&*self.path, &*self.settings.files);
        match asker::run(command, &variables, place, CHANGE_BOUND).await {
            Ok(_) => Asked::Done,
            Err(No::Late(why)) => Asked::Unknown(why),
            Err(No::Said(why)) => Asked::NotYet(why),
        }
    }

    async fn leads(&self, member: &Member) -> bool {
        match (&self.settings.cluster.leader, self.leaders.leads(&member.id)) {
            (_, Some(leads)) => leads,
            (Some(leader), None) => self.ask(member, leader).await.is_ok(),
            (None, None) => false,
        }
    }
}

/// Extracts a member from a line of output: its IPv4 address, or else a name such as `n2`.
fn member_in(line: &str) -> Option<String> {
    let words = || line.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '.');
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
        let found = |line: &str| member_in(line).unwrap_or_default();
        assert_eq!(found("8e9e, started, n1, http://10.77.0.1:2380, false"), "10.77.0.1");
        assert_eq!(found(r#"peerURLs":["http://10.77.0.4:2380"#), "10.77.0.4");
        assert_eq!(found("  voter n12 (leader)"), "n12");
        assert_eq!(found("node n1.domain"), "");
        assert_eq!(found("3 members"), "");
    }
}
