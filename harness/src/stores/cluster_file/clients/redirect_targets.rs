//! Resolves the target of a redirect to a node that serves clients.
//!
//! A target is untrusted. It only selects among the known nodes, and is never used as an address.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::stores::cluster_file::ClusterFileAdapter;
use crate::stores::cluster_file::format::CommandVariables;
use crate::stores::{ClientSetup, Member};

/// A node to which a request may be redirected.
#[derive(Clone)]
pub(in crate::stores::cluster_file) struct RedirectTarget {
    pub(in crate::stores::cluster_file) node: String,
    pub(in crate::stores::cluster_file) address: SocketAddr,
    /// The host in `nodes`, for a cluster that Squall did not start.
    pub(in crate::stores::cluster_file) listed_host: Option<String>,
    /// The host names of the node's service. They replace the node's own name, which another
    /// service may have.
    pub(in crate::stores::cluster_file) service_names: Vec<String>,
    pub(in crate::stores::cluster_file) localhost_ports: Vec<u16>,
    pub(in crate::stores::cluster_file) variables: CommandVariables,
}

impl RedirectTarget {
    /// A node that Squall started has its own address, so any port names it. Other nodes may share
    /// their host with unrelated servers.
    fn is_at(&self, host: &str, port: Option<u16>) -> bool {
        if ["localhost", "127.0.0.1", "0.0.0.0", "::1", ""].contains(&host)
            && !self.localhost_ports.is_empty()
        {
            return port.is_some_and(|it| self.localhost_ports.contains(&it));
        }
        let names = match &self.service_names[..] {
            [] => std::slice::from_ref(self.listed_host.as_ref().unwrap_or(&self.node)),
            names => names,
        };
        (names.iter().any(|name| name.eq_ignore_ascii_case(host))
            || host.parse() == Ok(self.address.ip()))
            && (self.listed_host.is_none() || port.is_none_or(|port| port == self.address.port()))
    }
}

/// The nodes that serve clients, shared by all clients of a run.
#[derive(Clone, Default)]
pub(in crate::stores::cluster_file) struct RedirectTargets(Arc<Mutex<Vec<Arc<RedirectTarget>>>>);

impl RedirectTargets {
    fn add(&self, target: RedirectTarget) {
        let mut targets = self.lock();
        targets.retain(|known| known.node != target.node);
        targets.push(Arc::new(target));
    }

    /// Returns the one node that `text` names: `n3`, a host, `HOST:PORT` or a URL.
    pub(in crate::stores::cluster_file) fn resolve(
        &self,
        text: &str,
    ) -> Option<Arc<RedirectTarget>> {
        let ((host, port), targets) = (split_host_and_port(text), self.lock());
        let mut matching = targets.iter().filter(|target| target.is_at(host, port));
        match (matching.next(), matching.next()) {
            (Some(only), None) => Some(Arc::clone(only)),
            (None, _) => targets.iter().find(|target| target.node == text).cloned(),
            _ => None,
        }
    }

    /// Like [`RedirectTargets::resolve`], but a number is a node's `$ID`.
    pub(in crate::stores::cluster_file) fn resolve_hint(
        &self,
        text: &str,
    ) -> Option<Arc<RedirectTarget>> {
        let prefix = if text.trim().parse::<u32>().is_ok() { "n" } else { "" };
        self.resolve(&format!("{prefix}{}", text.trim()))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<RedirectTarget>>> {
        self.0.lock().expect("no holder of this lock panics")
    }
}

fn split_host_and_port(text: &str) -> (&str, Option<u16>) {
    let rest = text.split_once("//").map_or(text, |(_, rest)| rest);
    let authority = rest.split(['/', '?']).next().unwrap_or_default().trim();
    // An IPv6 address has a port only after its closing bracket.
    let split =
        authority.rsplit_once(':').filter(|(host, _)| !host.contains(':') || host.ends_with(']'));
    let split = split.and_then(|(host, port)| Some((host, Some(port.parse().ok()?))));
    let (host, port) = split.unwrap_or((authority, None));
    (host.trim_matches(['[', ']']), port)
}

impl ClusterFileAdapter {
    /// Lets redirects name `member`, if it serves clients.
    pub(in crate::stores::cluster_file) fn allow_redirects_to(&self, member: &Member) {
        if self.serves_clients(member) {
            self.redirect_targets.add(self.to_redirect_target(member));
        }
    }

    pub(in crate::stores::cluster_file) fn to_redirect_target(
        &self,
        member: &Member,
    ) -> RedirectTarget {
        RedirectTarget {
            node: member.id.clone(),
            address: self.client_address(member),
            listed_host: self.find_existing_node(&member.id).map(|node| node.host.clone()),
            service_names: self.service_names(member),
            localhost_ports: self
                .settings
                .cluster
                .ports_by_node()
                .remove(&member.id)
                .unwrap_or_default(),
            variables: self.request_variables(member),
        }
    }

    /// Returns the host names of `member` if it is a service.
    pub(in crate::stores::cluster_file) fn service_names(&self, member: &Member) -> Vec<String> {
        let service = self.role_of(member).service.iter();
        service.flat_map(|it| it.host_names()).map(str::to_owned).collect()
    }
}

#[cfg(test)]
pub(in crate::stores::cluster_file) mod tests {
    use super::*;

    /// Returns the nodes n1, n2, … from their addresses and listed hosts.
    pub(in crate::stores::cluster_file) fn targets(
        nodes: &[(&str, Option<&str>)],
    ) -> RedirectTargets {
        let targets = RedirectTargets::default();
        for (number, (address, host)) in (1..).zip(nodes) {
            targets.add(RedirectTarget {
                service_names: Vec::new(),
                localhost_ports: Vec::new(),
                node: format!("n{number}"),
                address: address.parse().unwrap(),
                listed_host: host.map(str::to_owned),
                variables: CommandVariables::default(),
            });
        }
        targets
    }

    fn assert_resolves(targets: &RedirectTargets, texts: &str, node: Option<&str>) {
        for text in texts.split(' ') {
            assert_eq!(targets.resolve(text).as_ref().map(|it| &*it.node), node, "{text}");
        }
    }

    #[test]
    fn a_started_node_is_found_by_name_or_address_with_any_port() {
        let all = targets(&[("10.0.0.1:80", None), ("10.0.0.2:80", None)]);
        assert_resolves(&all, "n2 n2:80 10.0.0.2 10.0.0.2:7 http://n2/k?a=n1", Some("n2"));
        assert_resolves(&all, " n3 10.0.0.20 /n1 http://other/n1 n1:80@other :80", None);
    }

    #[test]
    fn a_listed_node_needs_its_own_port_and_an_unambiguous_host() {
        let all = targets(&[
            ("127.0.0.1:1", Some("db")),
            ("127.0.0.1:2", Some("db")),
            ("[::1]:3", Some("n1")),
        ]);
        assert_resolves(&all, "n2 db:2 127.0.0.1:2", Some("n2"));
        assert_resolves(&all, "n1 ::1 [::1]:3", Some("n3"));
        assert_resolves(&all, "db db:3 127.0.0.1 [::1]:4", None);
    }
}
