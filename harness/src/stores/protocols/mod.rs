//! The built-in clients for PostgreSQL, MySQL, Redis and S3 (docs/protocols.md).
//!
//! Three rules hold for all of them:
//!
//! - A request is sent once. A client connects only in `prepare`, before anything is sent.
//! - A request has failed only if it was not committed yet, or if the server's error is one that
//!   guarantees no effect. Every other error leaves the outcome unknown.
//! - A connection that timed out or broke the protocol is never used again.

mod client;
mod error;
mod identify;
mod redis;
mod s3;
mod side_effects;
mod sql;
#[cfg(test)]
mod tests;
mod tls;
mod transport;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use squall_workloads::{BoxFuture, ObservedValue, StoreRequest};
use tokio::time::Instant;

pub(super) use self::client::ProtocolClient;
pub(super) use self::error::TIMEOUT;
pub(super) use self::error::{ProtocolError, UNSUPPORTED};
pub(super) use self::identify::explain_wrong_protocol;
use self::side_effects::ConnectionLimit;
pub(crate) use self::side_effects::{DroppedKeyCount, LiveTerms, SideEffect};
pub(crate) use self::sql::RowStatements;
pub(super) use self::sql::{SqlIsolation, row_table_name, table_names};
pub(super) use self::tls::{CertificateCheck, TlsFiles, TlsSettings};
pub(super) use self::transport::ByteStream;
use crate::support::server_url::WireProtocol;
use crate::support::server_url::credentials::ServerCredentials;

/// The error kind of a redirect. The message is the target.
pub(super) const REDIRECT: &str = "redirect";

/// The error kind of an SQL write that affected other rows than it found.
pub(crate) const UNKNOWN_ROWS: &str = "unknown-rows";

/// The pauses before the retries of a clean-up, in milliseconds.
const CLEAN_UP_PAUSES_MS: [u64; 5] = [100, 400, 1_000, 2_000, 4_000];

/// The settings that all built-in clients of a run share.
pub(super) struct ProtocolSettings {
    pub(super) protocol: WireProtocol,
    pub(super) user: Option<String>,
    /// The database, or the bucket of S3.
    pub(super) database: Option<String>,
    pub(super) region: String,
    pub(super) tls: Option<TlsSettings>,
    /// Whether a password may be sent in clear text without verified TLS.
    pub(super) allows_cleartext: bool,
    /// Makes the names of tables and keys unique on a running server. `None` if Squall started it.
    pub(super) run_id: Option<String>,
    /// `None` if Squall started the server, which then has no other users.
    pub(super) live: Option<LiveTerms>,
    /// Whether a PostgreSQL login must prove that nobody relays the TLS connection.
    pub(super) binds_channel: bool,
    pub(super) isolation: SqlIsolation,
    /// SQL statements to run on each new connection.
    pub(super) session: Vec<String>,
    /// Whether the cluster has several nodes, of which some may be replicas.
    pub(super) has_several_nodes: bool,
    /// Whether replicas may answer reads.
    pub(super) reads_replicas: bool,
    /// The argument of Redis' `WAIT`: how many replicas must acknowledge a write.
    pub(super) wait: u32,
    /// The arguments of Redis' `WAITAOF`: local and replica copies that must be on disk.
    pub(super) wait_aof: (u32, u32),
    pub(super) lease_ms: Option<u64>,
    pub(super) shared: SharedClientState,
}

/// What one client learns and another one, or the same one at another node, needs.
#[derive(Default)]
pub(super) struct SharedClientState {
    locks: redis::LockTokens,
    objects: s3::ObjectKnowledge,
    has_created_data: AtomicBool,
    /// Whether the server only imitates the product whose documentation defines the errors.
    is_other_product: AtomicBool,
    /// Whether a Redis server has no `ROLE`, and no other sign of replicas.
    has_no_roles: AtomicBool,
    /// Whether the server's `INFO` names a role.
    names_role: AtomicBool,
    /// Whether a Redis server responds with `OK` to commands that it does not know.
    acknowledges_anything: AtomicBool,
    /// Whether a Redis server has answered `SET` with `OK`.
    answers_set_with_ok: AtomicBool,
    /// Whether a Redis server returns an empty string for a missing key.
    has_empty_for_missing: AtomicBool,
    has_unlogged_tables: AtomicBool,
    /// Whether the lone word before the `@` of a Redis URL turned out to be a user.
    logs_in_as_user: AtomicBool,
}

impl ProtocolSettings {
    pub(super) fn take_empty_value_for_missing_key(&self) {
        self.shared.has_empty_for_missing.store(true, Ordering::Relaxed);
    }

    /// Returns the prefix of this run's Redis keys or S3 objects.
    fn key_prefix(&self) -> String {
        self.run_id.as_deref().map(key_prefix).unwrap_or_default()
    }

    /// Returns whether a set-up got far enough to create something.
    pub(super) fn has_created_data(&self) -> bool {
        self.shared.has_created_data.load(Ordering::Relaxed)
    }

    fn record_created_data(&self) {
        self.shared.has_created_data.store(true, Ordering::Relaxed);
    }

    /// Returns whether the tables are unlogged, which keeps them out of publications.
    pub(super) fn has_unlogged_tables(&self) -> bool {
        self.shared.has_unlogged_tables.load(Ordering::Relaxed)
    }

    pub(super) fn may_drop_keys(&self) -> bool {
        self.protocol == WireProtocol::Redis || self.has_unlogged_tables()
    }

    fn is_other_product(&self) -> bool {
        self.shared.is_other_product.load(Ordering::Relaxed)
    }

    fn may_send_cleartext(&self) -> bool {
        self.allows_cleartext
            || self.tls.as_ref().is_some_and(|tls| tls.check != CertificateCheck::Nothing)
    }

    /// Returns why the server cannot list keys, if its set-up showed that it cannot.
    pub(super) fn missing_listings(&self) -> Option<String> {
        self.shared.objects.missing_listings()
    }
}

/// Returns the prefix of the Redis keys or S3 objects of the live run `run_id`.
pub(super) fn key_prefix(run_id: &str) -> String {
    format!("squall-{run_id}-")
}

/// One server, and the credentials for it.
#[derive(Debug, Clone)]
pub(super) struct ServerEndpoint {
    pub(super) address: SocketAddr,
    /// The name that the server's certificate must have.
    pub(super) host: String,
    pub(super) credentials: ServerCredentials,
}

/// What a server says about itself before a run.
#[derive(Debug, Default)]
pub(super) struct ServerFacts {
    pub(super) version: String,
    /// Why the documented isolation levels of PostgreSQL or InnoDB may not hold, if there is a
    /// reason.
    pub(super) not_single_primary: Option<String>,
    /// The addresses of the primaries of a Redis Cluster.
    pub(super) cluster_primaries: Vec<String>,
    /// Why a live run must not write to this server.
    pub(super) refusal: Option<ProtocolError>,
}

/// One attempt at a request.
struct RequestAttempt<'a> {
    request: &'a StoreRequest,
    /// The name of the client, which is the same at every node.
    client: &'a str,
    timeout: Duration,
    deadline: Instant,
    /// Whether the previous node answered with Redis' `ASK`.
    follows_ask: bool,
    /// Set just before the message that makes the request take effect is sent.
    is_committing: bool,
    /// The answers of SQL statements, which the checker needs even if the commit has no outcome.
    answers: Vec<ObservedValue>,
}

/// The value that an operation read, or one value for each step of a transaction.
type ObservedValues = Result<Vec<ObservedValue>, ProtocolError>;

/// A connection on which the client has logged in.
trait ServerConnection: Send {
    /// Returns false if the server has closed the connection or sent something unasked.
    fn is_idle(&mut self) -> bool;

    fn perform<'a>(
        &'a mut self,
        attempt: &'a mut RequestAttempt<'_>,
    ) -> BoxFuture<'a, ObservedValues>;

    /// Finds out what the server is, and what a live run would do to its other users. Changes
    /// nothing on the server. A replica gives an error.
    fn inspect(&mut self) -> BoxFuture<'_, Result<ServerFacts, ProtocolError>>;

    /// Returns the limits on connections that the server reveals.
    fn connection_limits(&mut self) -> BoxFuture<'_, Result<Vec<ConnectionLimit>, ProtocolError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Checks that the server accepts writes, and creates what the run needs. It follows
    /// [`ServerConnection::inspect`], and may be repeated.
    fn set_up(&mut self) -> BoxFuture<'_, Result<(), ProtocolError>>;

    /// Returns `None` if the server drops no keys by design.
    fn count_dropped_keys(
        &mut self,
    ) -> BoxFuture<'_, Result<Option<DroppedKeyCount>, ProtocolError>> {
        Box::pin(async { Ok(None) })
    }

    /// Removes the tables or keys of this run.
    fn clean_up(&mut self) -> BoxFuture<'_, Result<(), ProtocolError>>;
}

impl ServerEndpoint {
    async fn connect(
        &self,
        settings: &Arc<ProtocolSettings>,
    ) -> Result<Box<dyn ServerConnection>, ProtocolError> {
        let settings = Arc::clone(settings);
        Ok(match settings.protocol {
            WireProtocol::Postgres | WireProtocol::Mysql => {
                Box::new(sql::SqlSession::connect(settings, self).await?)
            }
            WireProtocol::Redis => Box::new(redis::RedisSession::connect(settings, self).await?),
            WireProtocol::S3 => Box::new(s3::S3Session::connect(settings, self).await?),
        })
    }

    /// Logs in and does `work`. Each of the two may take `timeout`.
    async fn on_new_connection<T>(
        &self,
        (settings, timeout): (&Arc<ProtocolSettings>, Duration),
        work: fn(&mut dyn ServerConnection) -> BoxFuture<'_, Result<T, ProtocolError>>,
    ) -> Result<T, ProtocolError> {
        let result = match within(timeout, Box::pin(self.connect(settings))).await {
            Ok(mut connection) => within(timeout, work(&mut *connection)).await,
            Err(error) => Err(error),
        };
        result.map_err(|error| error.redacted(&self.credentials, settings))
    }

    /// See [`ServerConnection::inspect`].
    pub(super) async fn inspect(
        &self,
        settings: &Arc<ProtocolSettings>,
        timeout: Duration,
    ) -> Result<ServerFacts, ProtocolError> {
        self.on_new_connection((settings, timeout), |it| it.inspect()).await
    }

    /// See [`ServerConnection::set_up`].
    pub(super) async fn set_up(
        &self,
        settings: &Arc<ProtocolSettings>,
        timeout: Duration,
    ) -> Result<(), ProtocolError> {
        self.on_new_connection((settings, timeout), |it| it.set_up()).await
    }

    /// Returns `None` if the server does not answer, or drops no keys by design.
    pub(super) async fn count_dropped_keys(
        &self,
        settings: &Arc<ProtocolSettings>,
    ) -> Option<DroppedKeyCount> {
        let timeout = Duration::from_secs(2);
        self.on_new_connection((settings, timeout), |it| it.count_dropped_keys()).await.ok()?
    }

    /// Checks that a live run leaves connections for others. The server's own figures come first,
    /// because a trial takes every free connection for a moment. Only a trial finds a pooler's limit.
    pub(super) async fn check_connections(
        &self,
        settings: &Arc<ProtocolSettings>,
        timeout: Duration,
    ) -> Result<(), ProtocolError> {
        let terms = settings.live.as_ref().filter(|it| !it.allows(SideEffect::Connections));
        let Some(terms) = terms.filter(|_| settings.protocol != WireProtocol::S3) else {
            return Ok(());
        };
        let limits = self.on_new_connection((settings, timeout), |it| it.connection_limits());
        limits.await?.iter().try_for_each(|limit| limit.check(terms))?;
        let mut open = Vec::new();
        for n_open in 0..terms.connections {
            let connect = async {
                let mut connection = self.connect(settings).await?;
                // Redis accepts a connection before it refuses it.
                connection.count_dropped_keys().await.map(|_| connection)
            };
            open.push(within(timeout, Box::pin(connect)).await.map_err(|error| {
                let error = error.redacted(&self.credentials, settings);
                let but = format!("the server accepted only {n_open}: {error}");
                terms.refuse_connections(&but).unwrap_or(error)
            })?);
        }
        Ok(())
    }

    /// Removes the tables or keys of a live run from this server. Removing is idempotent, so it is
    /// retried within `timeout`, unless the user must first change something.
    pub(super) async fn clean_up(
        &self,
        settings: &Arc<ProtocolSettings>,
        timeout: Duration,
    ) -> Result<(), ProtocolError> {
        assert!(settings.run_id.is_some(), "without a run ID, every key would have the prefix");
        let (deadline, mut pauses) = (Instant::now() + timeout, CLEAN_UP_PAUSES_MS.into_iter());
        loop {
            let result = self.on_new_connection((settings, timeout), |it| it.clean_up()).await;
            let is_transient = |it: &ProtocolError| it.fix.is_none() && it.kind != REDIRECT;
            match (&result, pauses.next()) {
                (Err(error), Some(ms)) if is_transient(error) && Instant::now() < deadline => {
                    tokio::time::sleep(Duration::from_millis(ms)).await;
                }
                _ => return result,
            }
        }
    }
}

async fn within<T>(
    timeout: Duration,
    work: BoxFuture<'_, Result<T, ProtocolError>>,
) -> Result<T, ProtocolError> {
    let result = tokio::time::timeout(timeout, work).await;
    result.unwrap_or_else(|_| Err(ProtocolError::timeout(timeout)))
}

/// Converts the elements of a list or a set, which a server keeps as decimal text.
fn observe_elements<'a>(items: impl Iterator<Item = &'a str>) -> ObservedValue {
    let parse = |item| match ObservedValue::from_text(Some(item)) {
        ObservedValue::Number(number) => Ok(number),
        foreign => Err(foreign),
    };
    items.map(parse).collect::<Result<_, _>>().map_or_else(|foreign| foreign, ObservedValue::List)
}
