//! Tracks the leaders with the cluster file's `leader` or `leads` probe. One task per node polls
//! continuously and shares the result, because each probe may cost a process.

use std::iter::repeat;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use litemap::LiteMap;
use squall_checker::escape::printable;
use squall_nemeses::deadline::AdaptiveDeadline;

use super::probe::{self, LEADER_TIMEOUT, NodeProbeResult, ProbeError};
use crate::stores::Member;
use crate::stores::cluster_file::format::NodeProbe;
use crate::stores::cluster_file::{ClusterFileAdapter, OpenRole};
use crate::support::secrets::hide;
use crate::support::tasks;

/// Minimum delay between two probes of a node.
const POLL_DELAY_MIN: Duration = Duration::from_millis(200);

/// Maximum delay between probes, so that a fault that targets the leader soon learns of a new one.
const POLL_DELAY_MAX: Duration = Duration::from_secs(1);

/// The delay between two leader probes, as a multiple of the time that the last probe took. This
/// limits the probes' CPU use.
const POLL_DELAY_FACTOR: u32 = 5;

/// Time for which a leader probe's result stays valid. It is long enough for the delay until the
/// next probe, plus a slow probe.
const RESULT_TTL: Duration = Duration::from_secs(4);

/// Timeout for the first probe result from any node.
const FIRST_RESULT_TIMEOUT: Duration = Duration::from_secs(20);

/// Limits on the output of `leads`, which is copied into the history.
const GROUPS_MAX: usize = 4_096;
const GROUP_CHARS_MAX: usize = 120;

/// The latest leader probe result of each node.
#[derive(Debug, Clone, Default)]
pub(in crate::stores::cluster_file) struct LeaderTracker {
    known: Arc<Mutex<LiteMap<String, (Instant, bool)>>>,
    /// The latest output of `leads` on each node. A node that does not answer leads nothing.
    groups: Arc<Mutex<LiteMap<String, Vec<String>>>>,
    /// Whether any probe has finished within its timeout.
    is_answered: Arc<AtomicBool>,
    /// The members that serve clients, for resolving redirect addresses to nodes.
    members: Arc<OnceLock<Vec<Member>>>,
    /// The node of each host name of a service.
    service_nodes: Arc<OnceLock<LiteMap<String, String>>>,
    /// The nodes whose role serves no clients.
    without_clients: Arc<OnceLock<Vec<String>>>,
}

impl LeaderTracker {
    /// Returns whether `node` is the leader, or `None` if there is no recent result.
    pub(in crate::stores::cluster_file) fn is_leader(&self, node: &str) -> Option<bool> {
        let known = self.known.lock().expect("no holder of this lock panics");
        known.get(node).filter(|(at, _)| at.elapsed() < RESULT_TTL).map(|(_, leads)| *leads)
    }

    /// Returns the groups that `node` leads, according to `leads`.
    pub(in crate::stores::cluster_file) fn groups(&self, node: &str) -> Vec<String> {
        self.groups
            .lock()
            .expect("no holder of this lock panics")
            .get(node)
            .cloned()
            .unwrap_or_default()
    }

    fn record_groups(&self, node: &str, output: &str) {
        let lines = output.lines().map(str::trim).filter(|line| !line.is_empty());
        let groups = lines
            .take(GROUPS_MAX)
            .map(|line| printable(&hide(line), GROUP_CHARS_MAX).to_string())
            .collect();
        self.groups.lock().expect("no holder of this lock panics").insert(node.to_owned(), groups);
    }

    /// Returns whether clients may be sent to `node` because it leads. The leader of some groups may
    /// not have their keys.
    fn can_take_all_clients(&self, node: &str) -> bool {
        self.without_clients.get().is_none_or(|nodes| nodes.iter().all(|it| it != node))
            && self.groups(node).is_empty()
    }

    /// Returns the node for clients that most recently claimed leadership, ignoring stale results.
    pub(in crate::stores::cluster_file) fn latest_leader(&self) -> Option<String> {
        let known = self.known.lock().expect("no holder of this lock panics");
        let leading = known.iter().filter(|(_, (at, leads))| *leads && at.elapsed() < RESULT_TTL);
        leading
            .filter(|(node, _)| self.can_take_all_clients(node))
            .max_by_key(|(_, (at, _))| *at)
            .map(|(node, _)| node.clone())
    }

    pub(in crate::stores::cluster_file) fn record(&self, node: &str, leads: bool) {
        let mut known = self.known.lock().expect("no holder of this lock panics");
        known.insert(node.to_owned(), (Instant::now(), leads));
    }

    /// Records that `node` is not the leader.
    pub(in crate::stores::cluster_file) fn record_follower(&self, node: &str) {
        // A node that leads some groups redirects the requests for all others.
        self.record(node, !self.groups(node).is_empty());
    }

    /// Returns the node to which `node` redirected a request, given the response's `Location`
    /// header. A redirect to another node also shows that `node` is a follower, which is recorded.
    pub(in crate::stores::cluster_file) fn resolve_redirect(
        &self,
        node: &str,
        location: Option<&str>,
    ) -> Option<String> {
        let (_, rest) = location?.split_once("://")?;
        let host = rest.split(['/', ':', '?']).next()?;
        let host = self.service_nodes.get().and_then(|it| it.get(host)).map_or(host, |it| it);
        let is_meant = |member: &&Member| {
            member.id != node && (member.id == host || member.address.to_string() == host)
        };
        let named = self.members.get()?.iter().find(is_meant)?;
        self.record_follower(node);
        Some(named.id.clone())
    }

    /// Probes `node` forever and records the results.
    pub(in crate::stores::cluster_file) async fn poll_node<F: Future<Output = NodeProbeResult>>(
        self,
        node: String,
        probe: impl Fn() -> F,
    ) {
        loop {
            let began = Instant::now();
            let result = probe().await;
            self.record(&node, result.is_ok());
            if !matches!(result, Err(ProbeError::TimedOut(_))) {
                self.is_answered.store(true, Ordering::Relaxed);
            }
            let pause = began.elapsed() * POLL_DELAY_FACTOR;
            tokio::time::sleep(pause.clamp(POLL_DELAY_MIN, POLL_DELAY_MAX)).await;
        }
    }
}

impl ClusterFileAdapter {
    /// Spawns a task per member that polls the leader probe of its role, if that has one.
    pub(in crate::stores::cluster_file) fn watch_leaders(&self, members: &[Member]) {
        let (serving, others): (Vec<Member>, Vec<Member>) =
            members.iter().cloned().partition(|it| self.role_of(it).role.serves_clients);
        let names = |it: &Member| self.service_names(it).into_iter().zip(repeat(it.id.clone()));
        self.leaders.service_nodes.get_or_init(|| serving.iter().flat_map(names).collect());
        self.leaders.members.get_or_init(|| serving);
        self.leaders.without_clients.get_or_init(|| others.into_iter().map(|it| it.id).collect());
        for member in members {
            let OpenRole { file, .. } = self.role_of(member);
            if let Some(command) = &file.leads {
                self.watch_groups(member, command);
                continue;
            }
            let Some(leader) = &file.leader else { continue };
            let (probe, variables) = (NodeProbe::parse(leader), self.node_variables(member));
            let (path, files) = (self.path.clone(), self.settings.files.clone());
            let (prober, node) = (Arc::clone(&self.prober), member.id.clone());
            tasks::spawn(self.leaders.clone().poll_node(member.id.clone(), move || {
                let (probe, variables) = (probe.clone(), variables.clone());
                let (path, files) = (path.clone(), files.clone());
                let (prober, node) = (Arc::clone(&prober), node.clone());
                async move {
                    let paths = (&*path, &*files);
                    prober.probe(&node, &probe, &variables, paths, LEADER_TIMEOUT).await
                }
            }));
        }
    }

    fn watch_groups(&self, member: &Member, command: &str) {
        let context = Arc::new((
            command.to_owned(),
            self.node_variables(member),
            self.path.clone(),
            self.settings.files.clone(),
        ));
        let (leaders, node) = (self.leaders.clone(), member.id.clone());
        tasks::spawn(self.leaders.clone().poll_node(member.id.clone(), move || {
            let (context, leaders, node) = (Arc::clone(&context), leaders.clone(), node.clone());
            async move {
                let (command, variables, path, files) = &*context;
                let output =
                    probe::run_command(command, variables, (path, files), LEADER_TIMEOUT).await;
                leaders.record_groups(&node, output.as_deref().unwrap_or_default());
                match output?.trim() {
                    "" => Err(ProbeError::Failed("the node leads no group".into())),
                    _ => Ok(()),
                }
            }
        }));
    }

    /// Runs `leads` on `member` now, and returns whether the node leads a group.
    pub(in crate::stores::cluster_file) async fn refresh_groups(
        &self,
        member: &Member,
        command: &str,
    ) -> bool {
        let (variables, paths) =
            (self.node_variables(member), (&*self.path, &*self.settings.files));
        let output = probe::run_command(command, &variables, paths, LEADER_TIMEOUT).await;
        self.leaders.record_groups(&member.id, output.as_deref().unwrap_or_default());
        !self.leaders.groups(&member.id).is_empty()
    }

    /// Waits until the `leader` probe has finished on some node.
    ///
    /// # Errors
    /// If the probe always times out, in which case no leader would ever be detected.
    pub(in crate::stores::cluster_file) async fn wait_for_leader_probe(&self) -> Result<()> {
        let limit = AdaptiveDeadline::for_process_tree(FIRST_RESULT_TIMEOUT);
        while self.roles.iter().any(|open| open.role.has_leader)
            && !self.leaders.is_answered.load(Ordering::Relaxed)
        {
            if limit.is_over() {
                let field =
                    if self.roles.iter().any(|it| it.role.has_groups) { "leads" } else { "leader" };
                bail!(
                    "the `{field}` check did not finish within {} s on any node; make it faster, \
                     or remove `{field}` from the cluster file",
                    LEADER_TIMEOUT.as_secs()
                );
            }
            tokio::time::sleep(POLL_DELAY_MIN / 10).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_leader_is_the_most_recent_claimant() {
        let leaders = LeaderTracker::default();
        assert_eq!((leaders.latest_leader(), leaders.is_leader("n1")), (None, None));
        leaders.record("n2", true);
        std::thread::sleep(Duration::from_millis(2));
        leaders.record("n1", true);
        leaders.record("n3", false);
        assert_eq!(leaders.latest_leader().as_deref(), Some("n1"), "both may say so for a while");
        assert_eq!((leaders.is_leader("n3"), leaders.is_leader("n2")), (Some(false), Some(true)));
    }

    #[test]
    fn a_redirect_names_another_node_by_its_name_or_its_address() {
        let leaders = LeaderTracker::default();
        let member = |number: u8| Member {
            id: format!("n{number}"),
            address: std::net::Ipv4Addr::new(10, 0, 0, number),
        };
        let to = |location| leaders.resolve_redirect("n2", Some(location));
        assert_eq!(to("http://10.0.0.1:8080/k"), None, "the members are not known yet");
        leaders.members.set(vec![member(1), member(2)]).expect("it is set once");
        for location in ["http://10.0.0.1:8080/k", "http://n1/k", "https://n1:8080"] {
            assert_eq!(to(location).as_deref(), Some("n1"), "{location}");
        }
        assert_eq!(leaders.is_leader("n2"), Some(false));
        for location in ["/k", "http://n2:8080/k", "http://10.0.0.10/k", "http://example.org/n1"] {
            assert_eq!(to(location), None, "{location}");
        }
    }
}
