//! Connects the cluster file adapter to the built-in clients of `protocol`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use squall_workloads::{
    BoxFuture, ClientOutcome, IdempotencyKey, OperationError, RequestResult, StoreRequest,
};

use super::redirect_targets::RedirectTarget;
use super::redirects::redirect_to;
use super::requests::add_leader_hint_or_fail_read;
use crate::stores::client::StoreClient;
use crate::stores::cluster_file::connection_table::TlsMode;
use crate::stores::cluster_file::leaders::LeaderTracker;
use crate::stores::cluster_file::{ClusterFile, ClusterFileAdapter};
use crate::stores::protocols::{
    CertificateCheck, ProtocolClient, ProtocolSettings, ServerEndpoint, TlsFiles, TlsSettings,
};
use crate::support::server_url::credentials;

/// A built-in client that knows the cluster's leader.
pub(in crate::stores::cluster_file) struct BuiltInClient {
    client: ProtocolClient,
    cluster: Arc<ClusterFile>,
    leaders: LeaderTracker,
}

impl BuiltInClient {
    pub(in crate::stores::cluster_file) fn move_to(&mut self, target: &RedirectTarget) {
        if self.client.node() != target.node {
            self.client.move_to(&target.node, self.cluster.endpoint(target));
        }
    }
}

impl StoreClient for BuiltInClient {
    fn prepare<'a>(
        &'a mut self,
        _request: &'a StoreRequest,
        _stamp: IdempotencyKey,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(self.client.connect(deadline))
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        Box::pin(async move {
            let (outcome, seen) = self.client.perform(request, deadline).await;
            let outcome = match add_leader_hint_or_fail_read(request, outcome, &self.leaders) {
                // The client stays at its replica for reads, and sends only this write elsewhere.
                ClientOutcome::Failed(OperationError { leader: Some(leader), .. })
                    if self.client.needs_primary && leader != self.client.node() =>
                {
                    redirect_to(leader)
                }
                outcome => outcome,
            };
            (outcome, seen)
        })
    }

    fn node(&self) -> &str {
        self.client.node()
    }

    fn abandon(&mut self) {
        self.client.disconnect();
    }
}

impl ClusterFile {
    /// Returns the address and the credentials of a node. A node that Squall starts gets only the
    /// credentials in the cluster file.
    pub(in crate::stores::cluster_file) fn endpoint(
        &self,
        target: &RedirectTarget,
    ) -> ServerEndpoint {
        let address = target.address;
        let (host, mut credentials) = match (&target.listed_host, self.login()) {
            (Some(host), Some(login)) => {
                (host.clone(), credentials::look_up(login, &format!("{host}:{}", address.port())))
            }
            _ => (address.ip().to_string(), self.connection.credentials()),
        };
        for text in credentials.password.iter_mut().chain(&mut credentials.access_key) {
            *text = self.expand_secrets(text);
        }
        ServerEndpoint { address, host, credentials }
    }
}

impl ClusterFileAdapter {
    /// Returns the settings of the built-in client, if the file has one. They are created on first
    /// use, when the certificates of `tls = true` exist.
    pub(in crate::stores::cluster_file) fn protocol_settings(
        &self,
    ) -> Option<&(Arc<ProtocolSettings>, Arc<ClusterFile>)> {
        let cluster = &self.settings.cluster;
        let protocol = cluster.protocol()?;
        Some(self.built_in.get_or_init(|| {
            let table = &cluster.connection;
            let values = cluster.client_settings().expect("the settings were validated");
            let expand = |text: &String| cluster.expand_secrets(text);
            let settings = ProtocolSettings {
                protocol,
                user: table.user.as_ref().map(expand),
                database: table.database.as_ref().or(table.bucket.as_ref()).map(expand),
                region: table.region.clone().unwrap_or_else(|| "us-east-1".into()),
                tls: self.tls_settings(),
                allows_cleartext: table.cleartext_password,
                run_id: cluster.live_run_id().map(str::to_owned),
                live: cluster.live_run_id().and(cluster.live_terms.clone()),
                binds_channel: table.channel_binding,
                isolation: values.isolation,
                session: values.session,
                has_several_nodes: self.settings.nodes > 1,
                reads_replicas: values.reads_replicas,
                wait: values.wait,
                wait_aof: values.wait_aof,
                lease_ms: cluster.lease.map(|lease| lease.as_ms()),
                shared: Default::default(),
            };
            (Arc::new(settings), Arc::new(cluster.clone()))
        }))
    }

    pub(super) fn tls_settings(&self) -> Option<TlsSettings> {
        let table = &self.settings.cluster.connection;
        let issued = self.certificates.get().and_then(|it| Some(it.as_ref().ok()?.client_dir()));
        let path = |named: &Option<PathBuf>, default: &str| {
            let named = named.as_ref().map(|path| self.settings.files.join(path));
            named.or_else(|| Some(issued.as_ref()?.join(default)))
        };
        let identity = path(&table.cert, "cert.pem").zip(path(&table.key, "key.pem"));
        let files = TlsFiles { ca: path(&table.ca, "ca.pem"), identity };
        let has_files = files.ca.is_some() || files.identity.is_some();
        let mode = table.tls.unwrap_or(if has_files { TlsMode::Verify } else { TlsMode::Off });
        let check = match mode {
            TlsMode::Off => return None,
            TlsMode::Unverified => CertificateCheck::Nothing,
            // Anyone can get a certificate from the system's authorities, for some name.
            TlsMode::VerifyCa if files.ca.is_some() => CertificateCheck::Chain,
            TlsMode::VerifyCa | TlsMode::Verify => CertificateCheck::ChainAndName,
        };
        Some(TlsSettings::new(files, check))
    }

    pub(in crate::stores::cluster_file) fn new_built_in_client(
        &self,
        home: &RedirectTarget,
        name: &str,
    ) -> Option<BuiltInClient> {
        let (settings, cluster) = self.protocol_settings()?;
        let client =
            ProtocolClient::new(Arc::clone(settings), name, (&home.node, cluster.endpoint(home)));
        Some(BuiltInClient { client, cluster: Arc::clone(cluster), leaders: self.leaders.clone() })
    }
}
