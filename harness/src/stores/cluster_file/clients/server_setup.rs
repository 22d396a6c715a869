//! Prepares the servers for a built-in client before a run, and cleans up after a live run.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use sha2::{Digest, Sha256};
use squall_nemeses::deadline::AdaptiveDeadline;

use super::exchange::{MissingFeature, OpeningExchange, avoid_keys_of_worker};
use crate::stores::cluster_file::{ClusterFile, ClusterFileAdapter, ClusterFileSettings};
use crate::stores::protocols::{
    ProtocolError, ProtocolSettings, REDIRECT, ServerEndpoint, ServerFacts, TIMEOUT,
    explain_wrong_protocol, key_prefix, row_table_name, table_names,
};
use crate::stores::{LiveTerms, Member, WorkloadRequirements};
use crate::support::exit::usage;
use crate::support::server_url::{S3_FORM, WireProtocol};

/// Timeout for a login, and separately for creating the tables.
const STEP_TIMEOUT: Duration = Duration::from_secs(6);

/// Dropping a table waits for the transactions of connections that the server has not seen close.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// A server that is silent for this long, such as a paused one, does not get that time.
const CLEAN_UP_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long all nodes that Squall started must give an error that has a fix before the run ends. A
/// new user or database may still be on its way to a node.
const CONFIGURATION_GRACE: Duration = Duration::from_secs(5);

/// Follows the server's version in plans and reports, because it limits what the run has tested.
const UNLOGGED: &str = ", unlogged tables";

const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(in crate::stores::cluster_file) const NAME_THE_GUARANTEE: &str = "name the guarantee to check with `--promises` or the \
    field `promises`, such as `ser`, `si`, `pl-2` or `linearizable`";

/// Why the servers cannot be tested, and what the user can change.
struct ServerProblem {
    cause: String,
    fix: Option<String>,
}

impl ClusterFile {
    /// Returns the part of the names that is unique to a run against a running cluster.
    pub(in crate::stores::cluster_file) fn live_run_id(&self) -> Option<&str> {
        self.run_id.as_deref().filter(|_| self.describes_existing_cluster())
    }

    /// Returns the value of `$TABLES`: the run's SQL tables, separated by commas.
    pub(in crate::stores::cluster_file) fn table_list(
        &self,
        has_row_table: bool,
    ) -> Option<String> {
        self.protocol().filter(|it| it.is_sql())?;
        let rows = has_row_table.then(|| row_table_name(self.live_run_id()));
        Some(rows.into_iter().chain(table_names(self.live_run_id())).collect::<Vec<_>>().join(", "))
    }

    /// Returns whether the run's tables are unlogged, to keep them out of a publication.
    pub(crate) fn has_unlogged_tables(&self) -> bool {
        self.server_version.as_ref().is_some_and(|it| it.ends_with(UNLOGGED))
    }

    /// Describes what a built-in client creates on a running server.
    pub(crate) fn describe_live_data(&self) -> Option<String> {
        let run_id = self.live_run_id()?;
        Some(match self.protocol()?.is_sql() {
            true => format!("the tables squall_{run_id}_*"),
            false => format!("the keys {}*", key_prefix(run_id)),
        })
    }
}

impl ClusterFileAdapter {
    fn server_name(&self, member: &Member) -> String {
        self.find_existing_node(&member.id).map_or(&member.id, |node| &node.entry).clone()
    }

    fn endpoint_of(&self, member: &Member) -> (ServerEndpoint, &Arc<ProtocolSettings>) {
        let (settings, cluster) = self.protocol_settings().expect("the file has a protocol");
        (cluster.endpoint(&self.to_redirect_target(member)), settings)
    }

    async fn set_up_server(&self, member: &Member) -> Result<ServerFacts, ProtocolError> {
        let (endpoint, settings) = self.endpoint_of(member);
        let is_redis = self.settings.cluster.protocol() == Some(WireProtocol::Redis);
        let facts = match endpoint.inspect(settings, STEP_TIMEOUT).await {
            // A small server may hang up on `INFO`.
            Err(error) if is_redis && error.suggests_wrong_protocol() => ServerFacts::default(),
            facts => facts?,
        };
        endpoint.set_up(settings, STEP_TIMEOUT).await.map(|()| facts)
    }

    async fn explain(&self, member: &Member, error: &ProtocolError) -> ServerProblem {
        let (settings, _) = self.protocol_settings().expect("the file has a protocol");
        let other_protocol = match error.suggests_wrong_protocol() {
            true => explain_wrong_protocol(settings, self.client_address(member)).await,
            false => None,
        };
        let is_down = error.kind == "unreachable";
        let fix = error
            .fix
            .clone()
            .or(is_down.then(|| "check the address, and that the server runs".into()));
        let (cause, fix) =
            other_protocol.map_or((error.to_string(), fix), |(cause, fix)| (cause, Some(fix)));
        ServerProblem { cause: format!("{}: {cause}", self.server_name(member)), fix }
    }

    /// Checks that the server is what the plan assumes.
    fn check_facts(&self, member: &Member, facts: &ServerFacts) -> Result<(), ServerProblem> {
        let (name, cluster) = (self.server_name(member), &self.settings.cluster);
        if let Some(why) =
            facts.not_single_primary.as_ref().filter(|_| cluster.assumes_single_primary())
        {
            return Err(ServerProblem {
                cause: format!(
                    "{name}: cannot infer what its isolation level guarantees, because {why}"
                ),
                fix: Some(NAME_THE_GUARANTEE.into()),
            });
        }
        let mut unlisted = facts.cluster_primaries.clone();
        unlisted.retain(|address| self.redirect_targets.resolve(address).is_none());
        match unlisted.is_empty() || !cluster.describes_existing_cluster() {
            true => Ok(()),
            false => Err(ServerProblem {
                cause: format!(
                    "{name} is part of a Redis Cluster, and Squall contacts only the servers \
                     that you name"
                ),
                fix: Some(format!(
                    "list all primaries, as in `redis://{},{}`",
                    cluster.server_addresses().join(","),
                    unlisted.join(",")
                )),
            }),
        }
    }

    /// Inspects a running server. The inner error is that of a replica.
    async fn inspect_running_server(
        &self,
        member: &Member,
        looks_for_side_effects: bool,
    ) -> Result<Result<String, ServerProblem>, ServerProblem> {
        let (endpoint, settings) = self.endpoint_of(member);
        let (outcome, mut refusal) = match endpoint.inspect(settings, STEP_TIMEOUT).await {
            Ok(facts) => {
                self.check_facts(member, &facts)?;
                (Ok(facts.version), facts.refusal)
            }
            Err(error) if error.is_from_replica => (Err(self.explain(member, &error).await), None),
            Err(error) => return Err(self.explain(member, &error).await),
        };
        if looks_for_side_effects && refusal.is_none() {
            refusal = endpoint.check_connections(settings, STEP_TIMEOUT).await.err();
        }
        match refusal.filter(|_| looks_for_side_effects) {
            Some(error) => Err(self.explain(member, &error).await),
            None => Ok(outcome),
        }
    }

    /// Sets up every server of a running cluster, except replicas, once all have been inspected.
    /// Returns the version of one.
    async fn set_up_running_servers(
        &self,
        members: &[Member],
        looks_for_side_effects: bool,
    ) -> Result<String, ServerProblem> {
        members.iter().for_each(|member| self.allow_redirects_to(member));
        let mut outcomes = Vec::new();
        for member in members {
            outcomes.push(self.inspect_running_server(member, looks_for_side_effects).await?);
        }
        for (member, outcome) in members.iter().zip(&mut outcomes).filter(|it| it.1.is_ok()) {
            let (endpoint, settings) = self.endpoint_of(member);
            match endpoint.set_up(settings, STEP_TIMEOUT).await {
                Ok(()) => {}
                Err(it) if it.is_from_replica => *outcome = Err(self.explain(member, &it).await),
                Err(error) => return Err(self.explain(member, &error).await),
            }
        }
        outcomes.into_iter().reduce(Result::or).expect("a cluster has a node")
    }

    /// Sets up the servers of a live run, and tries its first workload, which it cannot skip.
    async fn prepare_live_run(
        &self,
        members: &[Member],
        workload: &WorkloadRequirements,
    ) -> Result<String, ServerProblem> {
        let version = self.set_up_running_servers(members, true).await?;
        avoid_keys_of_worker();
        let exchange = OpeningExchange::first(self, members, workload);
        exchange.for_further_workload(usize::MAX).run().await.map_err(|error| {
            let lacks = if error.is::<MissingFeature>() { "lacks a feature of" } else { "failed" };
            ServerProblem {
                cause: format!("the server {lacks} the workload: {error:#}"),
                fix: Some(
                    "choose another workload with `--workload`; see docs/protocols.md".into(),
                ),
            }
        })?;
        Ok(version)
    }

    /// Sets up one of the nodes that Squall started, as soon as one accepts writes.
    async fn set_up_started_servers(
        &self,
        members: &[Member],
        timeout: Duration,
    ) -> Result<(), ServerProblem> {
        let (limit, mut last_transient) =
            (AdaptiveDeadline::for_process_tree(timeout), Instant::now());
        loop {
            let mut errors = Vec::new();
            for member in members {
                match self.set_up_server(member).await {
                    Ok(facts) => return self.check_facts(member, &facts),
                    Err(error) => errors.push((member, error)),
                }
            }
            let are_replicas = errors.iter().all(|(_, error)| error.is_from_replica);
            if are_replicas || errors.iter().any(|(_, error)| error.fix.is_none()) {
                last_transient = Instant::now();
            }
            if limit.is_over() || last_transient.elapsed() > CONFIGURATION_GRACE {
                let first = errors.iter().min_by_key(|(_, error)| error.is_from_replica);
                let (member, error) = first.expect("a cluster has a node");
                return Err(self.explain(member, error).await);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Creates the tables or the bucket of a built-in client, if the file has one.
    pub(in crate::stores::cluster_file) async fn set_up_servers(
        &self,
        members: &[Member],
        timeout: Duration,
    ) -> Result<()> {
        let result = match (self.settings.cluster.protocol(), self.existing_nodes.is_empty()) {
            (None, _) => Ok(()),
            (_, true) => self.set_up_started_servers(members, timeout).await,
            (_, false) => {
                // Without `setup`, the servers were checked before the run began.
                let is_unchecked = self.settings.cluster.setup.is_some();
                self.set_up_running_servers(members, is_unchecked).await.map(drop)
            }
        };
        result.map_err(|ServerProblem { cause, fix }| match fix {
            Some(fix) => anyhow!("{cause}; {fix}"),
            None => anyhow!("{cause}"),
        })
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> Result<T> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(Box::pin(work)))
}

/// Returns a name that no other run has, on any machine.
fn new_run_id() -> String {
    let now = chrono::Utc::now();
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/uuid").unwrap_or_default();
    let hash = Sha256::digest(format!("{boot} {} {now}", std::process::id()));
    format!("{}_{:02x}{:02x}{:02x}", now.format("%Y%m%d_%H%M%S"), hash[0], hash[1], hash[2])
}

impl ClusterFileSettings {
    /// Gives a live run with a built-in client its own names, and checks that the servers can be
    /// tested with `workload`. The ID and the terms of an earlier run are never kept, so the
    /// clean-up removes only new data, and a saved run permits nothing.
    ///
    /// # Errors
    /// A usage error with the cause and the fix.
    pub(crate) fn prepare_running_servers(
        &mut self,
        terms: LiveTerms,
        workload: &WorkloadRequirements,
    ) -> Result<()> {
        if self.cluster.protocol().is_none() {
            return Ok(());
        }
        self.cluster.run_id = Some(new_run_id());
        self.cluster.live_terms = Some(terms);
        // `setup` may create the database, and runs only once the run has begun.
        if self.cluster.setup.is_some() {
            return Ok(());
        }
        // AWS's tools write `s3://BUCKET/PREFIX`, so the host may be a bucket.
        let may_be_bucket = self.cluster.protocol() == Some(WireProtocol::S3)
            && self.cluster.nodes[0].ends_with(":443");
        let host_fix = if may_be_bucket { S3_FORM } else { "check the host name" };
        let as_usage = |error: anyhow::Error| usage(format!("{error:#}"), host_fix);
        let members = self.resolve_existing_cluster_nodes().map_err(as_usage)?;
        let adapter = self.build_system_under_test(None)?;
        let prepared = block_on(adapter.prepare_live_run(&members, workload))?;
        let (settings, _) = adapter.protocol_settings().expect("the file has a protocol");
        match prepared {
            Ok(version) => {
                let mut version = squall_checker::escape::printable(&version, 80).to_string();
                version += if settings.has_unlogged_tables() { UNLOGGED } else { "" };
                self.cluster.server_version = Some(version).filter(|it| !it.is_empty());
                Ok(())
            }
            Err(ServerProblem { mut cause, fix }) => {
                if settings.has_created_data() && self.clean_up_running_servers().is_err() {
                    let data = self.cluster.describe_live_data().unwrap_or_default();
                    cause += &format!(" (some of {data} may remain)");
                }
                let form = (may_be_bucket && !settings.has_created_data()).then(|| S3_FORM.into());
                Err(usage(cause, Vec::from_iter(fix.into_iter().chain(form)).join("; ")))
            }
        }
    }

    /// Removes the tables or keys of a live run with a built-in client.
    ///
    /// # Errors
    /// The first error of a server that is not a replica, with its fix.
    pub(crate) fn clean_up_running_servers(&self) -> Result<()> {
        let adapter = self.build_system_under_test(None)?;
        let Some((settings, cluster)) = adapter.protocol_settings() else { return Ok(()) };
        let mut result = Ok(());
        for member in self.resolve_existing_cluster_nodes()? {
            let endpoint = cluster.endpoint(&adapter.to_redirect_target(&member));
            let removal = async {
                match endpoint.inspect(settings, CLEAN_UP_ANSWER_TIMEOUT).await {
                    Err(error) if error.kind == TIMEOUT => Err(error),
                    _ => endpoint.clean_up(settings, CLEAN_UP_TIMEOUT).await,
                }
            };
            match block_on(removal)? {
                Err(error) if !error.is_from_replica && error.kind != REDIRECT => {
                    let cause = format!("{}: {error}", adapter.server_name(&member));
                    result = result.and(Err(usage(cause, error.fix.clone().unwrap_or_default())));
                }
                _ => {}
            }
        }
        result
    }
}
