//! Tracks the leader with the cluster file's `leader` probe. One task per node polls continuously
//! and shares the result, because each probe may cost a process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use litemap::LiteMap;
use squall_nemeses::patience::Patience;

use super::Described;
use super::asker::{Answer, LEADER_BOUND, No};
use super::format::Question;
use crate::systems::Member;
use crate::tasks;

/// Minimum delay between two probes of a node.
const PAUSE: Duration = Duration::from_millis(200);

/// Maximum delay between probes, so that a fault that targets the leader soon learns of a new one.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The delay is this multiple of a probe's duration, which limits the probes' CPU use.
const PAUSE_FACTOR: u32 = 5;

/// Maximum age of a usable result; covers one delay and a slow probe.
const FRESH: Duration = Duration::from_secs(4);

/// Timeout for the first probe result from any node.
const FIRST_BOUND: Duration = Duration::from_secs(20);

/// The latest leader probe result of each node.
#[derive(Debug, Clone, Default)]
pub(super) struct Leaders {
    known: Arc<Mutex<LiteMap<String, (Instant, bool)>>>,
    /// Whether any probe has finished within its timeout.
    is_answered: Arc<AtomicBool>,
    /// The members, for resolving redirect addresses to nodes.
    members: Arc<OnceLock<Vec<Member>>>,
}

impl Leaders {
    /// Returns whether `node` is the leader, or `None` if there is no recent result.
    pub(super) fn leads(&self, node: &str) -> Option<bool> {
        let known = self.known.lock().expect("no holder of this lock panics");
        known.get(node).filter(|(at, _)| at.elapsed() < FRESH).map(|(_, leads)| *leads)
    }

    /// Returns the node that most recently claimed leadership, ignoring stale results.
    pub(super) fn newest(&self) -> Option<String> {
        let known = self.known.lock().expect("no holder of this lock panics");
        let leading = known.iter().filter(|(_, (at, leads))| *leads && at.elapsed() < FRESH);
        leading.max_by_key(|(_, (at, _))| *at).map(|(node, _)| node.clone())
    }

    fn take(&self, node: &str, leads: bool) {
        let mut known = self.known.lock().expect("no holder of this lock panics");
        known.insert(node.to_owned(), (Instant::now(), leads));
    }

    /// Records that `node` is not the leader.
    pub(super) fn follows(&self, node: &str) {
        self.take(node, false);
    }

    /// Returns the other node that a `Location` header points to, and if there is one records
    /// `node` as a follower.
    pub(super) fn redirected(&self, node: &str, location: Option<&str>) -> Option<String> {
        let (_, rest) = location?.split_once("://")?;
        let host = rest.split(['/', ':', '?']).next()?;
        let is_meant = |member: &&Member| {
            member.id != node && (member.id == host || member.address.to_string() == host)
        };
        let named = self.members.get()?.iter().find(is_meant)?;
        self.follows(node);
        Some(named.id.clone())
    }

    /// Probes `node` forever and records the results.
    pub(super) async fn watch<F: Future<Output = Answer>>(self, node: String, ask: impl Fn() -> F) {
        loop {
            let began = Instant::now();
            let answer = ask().await;
            self.take(&node, answer.is_ok());
            if !matches!(answer, Err(No::Late(_))) {
                self.is_answered.store(true, Ordering::Relaxed);
            }
            let pause = began.elapsed() * PAUSE_FACTOR;
            tokio::time::sleep(pause.clamp(PAUSE, PAUSE_MAX)).await;
        }
    }
}

impl Described {
    /// Spawns a task per member that polls the `leader` probe, if the file has one.
    pub(super) fn watch_leaders(&self, members: &[Member]) {
        // A second call has the same members, so ignore the error.
        let _ = self.leaders.members.set(members.to_vec());
        let Some(leader) = &self.settings.cluster.leader else { return };
        for member in members {
            let (question, variables) = (Question::of(leader), self.of_node(member));
            let (path, files) = (self.path.clone(), self.settings.files.clone());
            let (asker, node) = (Arc::clone(&self.asker), member.id.clone());
            tasks::spawn(self.leaders.clone().watch(member.id.clone(), move || {
                let (question, variables) = (question.clone(), variables.clone());
                let (path, files) = (path.clone(), files.clone());
                let (asker, node) = (Arc::clone(&asker), node.clone());
                async move {
                    let place = (&*path, &*files);
                    asker.ask(&node, &question, &variables, place, LEADER_BOUND).await
                }
            }));
        }
    }

    /// Waits until the `leader` probe has finished on some node.
    ///
    /// # Errors
    /// If the probe always times out, in which case no leader would ever be detected.
    pub(super) async fn hear_of_leaders(&self) -> Result<()> {
        let limit = Patience::of_all(FIRST_BOUND);
        while self.settings.cluster.leader.is_some()
            && !self.leaders.is_answered.load(Ordering::Relaxed)
        {
            if limit.is_over() {
                bail!(
                    "the `leader` check did not finish within {} s on any node; make it faster, \
                     or remove `leader` from the cluster file",
                    LEADER_BOUND.as_secs()
                );
            }
            tokio::time::sleep(PAUSE / 10).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_leader_is_the_one_that_said_so_last() {
        let leaders = Leaders::default();
        assert_eq!((leaders.newest(), leaders.leads("n1")), (None, None));
        leaders.take("n2", true);
        std::thread::sleep(Duration::from_millis(2));
        leaders.take("n1", true);
        leaders.take("n3", false);
        assert_eq!(leaders.newest().as_deref(), Some("n1"), "both may say so for a while");
        assert_eq!((leaders.leads("n3"), leaders.leads("n2")), (Some(false), Some(true)));
    }

    #[test]
    fn a_redirect_names_another_node_by_its_name_or_its_address() {
        let leaders = Leaders::default();
        let member = |number: u8| Member {
            id: format!("n{number}"),
            address: std::net::Ipv4Addr::new(10, 0, 0, number),
        };
        let to = |location| leaders.redirected("n2", Some(location));
        assert_eq!(to("http://10.0.0.1:8080/k"), None, "the members are not known yet");
        leaders.members.set(vec![member(1), member(2)]).expect("it is set once");
        for location in ["http://10.0.0.1:8080/k", "http://n1/k", "https://n1:8080"] {
            assert_eq!(to(location).as_deref(), Some("n1"), "{location}");
        }
        assert_eq!(leaders.leads("n2"), Some(false));
        for location in ["/k", "http://n2:8080/k", "http://10.0.0.10/k", "http://example.org/n1"] {
            assert_eq!(to(location), None, "{location}");
        }
    }
}
