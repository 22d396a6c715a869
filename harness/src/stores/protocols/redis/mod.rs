//! A connection to Redis: the login, pipelines, `MULTI`, and the meaning of errors.

mod requests;
mod resp;
mod server_setup;
mod watch_trial;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use squall_checker::history::mark::REFUSED;
use squall_workloads::{BoxFuture, CONFLICT, StoreRequest, TransactionPurpose};
use tokio::time::Instant;

pub(super) use self::requests::LockTokens;
use self::resp::{RedisReply, encode_command, receive_reply};
use self::server_setup::format_address;
use super::error::{ProtocolError, UNSUPPORTED};
use super::transport::BufferedTransport;
use super::{
    ConnectionLimit, DroppedKeyCount, ObservedValues, ProtocolSettings, REDIRECT, RequestAttempt,
    ServerConnection, ServerEndpoint, ServerFacts,
};
use crate::support::server_url::WireProtocol;
use crate::support::server_url::credentials::ServerCredentials;

/// The redirect for a key whose slot is being moved. The target must first get `ASKING`.
pub(super) const ASK: &str = "ASK";

/// A command and its arguments.
type RedisCommand = Vec<String>;

fn command(words: &[&str]) -> RedisCommand {
    words.iter().map(|word| (*word).to_owned()).collect()
}

pub(super) struct RedisSession {
    transport: BufferedTransport,
    settings: Arc<ProtocolSettings>,
    host: String,
    key_prefix: String,
    /// Whether a `WATCH` may still be in force.
    is_watching: bool,
}

fn unexpected(reply: &RedisReply) -> ProtocolError {
    ProtocolError::malformed(format!("unexpected reply: {:.100}", reply.to_string()))
}

/// Returns whether an error says that the server does not have the command.
fn is_unknown_command(error: &str) -> bool {
    let error = error.to_ascii_lowercase().replace('_', " ");
    let error =
        error.trim_start_matches("error").trim_start_matches("err").trim_start_matches([':', ' ']);
    let words = ["unknown", "unsupported", "unrecognized", "invalid"];
    words.iter().any(|word| error.strip_prefix(word).is_some_and(|it| it.starts_with(" command")))
}

impl RedisSession {
    /// Returns whether reads must ask for the node's role, because it may be a replica.
    fn may_be_replica(&self) -> bool {
        self.settings.has_several_nodes
            && !self.settings.shared.has_no_roles.load(Ordering::Relaxed)
    }

    pub(super) async fn connect(
        settings: Arc<ProtocolSettings>,
        endpoint: &ServerEndpoint,
    ) -> Result<RedisSession, ProtocolError> {
        let mut transport = BufferedTransport::connect(endpoint.address).await?;
        if let Some(tls) = &settings.tls {
            transport = transport.start_tls(tls, &endpoint.host).await?;
        }
        let mut session = RedisSession {
            transport,
            host: endpoint.host.clone(),
            key_prefix: settings.key_prefix(),
            settings: Arc::clone(&settings),
            is_watching: false,
        };
        session.log_in(&endpoint.credentials).await.map_err(|error| {
            match error.breaks_connection {
                true => error,
                false => error.with_login_fix(WireProtocol::Redis),
            }
        })?;
        if let Some(database) = settings.database.as_deref().filter(|number| *number != "0") {
            session.call(command(&["SELECT", database])).await.map_err(|error| {
                match &*error.code {
                    "ERR" => {
                        error.with_fix("name a database number that the server has, such as 0")
                    }
                    _ => error,
                }
            })?;
        }
        if settings.reads_replicas {
            // Only a server in cluster mode knows this command.
            session.pipeline(&[command(&["READONLY"])]).await?;
        }
        Ok(session)
    }

    async fn log_in(&mut self, credentials: &ServerCredentials) -> Result<(), ProtocolError> {
        let settings = Arc::clone(&self.settings);
        let (password, is_user) =
            (credentials.password.as_deref(), &settings.shared.logs_in_as_user);
        let as_user = |user| command(&["AUTH", user, password.unwrap_or("")]);
        match (&settings.user, &credentials.access_key, password) {
            (Some(user), ..) => self.call(as_user(user)).await.map(drop),
            (None, None, Some(password)) => self.call(command(&["AUTH", password])).await.map(drop),
            (None, None, None) => Ok(()),
            // The lone word in `redis://WORD@HOST` is a password to `redis-cli`, and a user to
            // most libraries.
            (None, Some(word), _) => {
                if !is_user.load(Ordering::Relaxed) {
                    match self.call(command(&["AUTH", word])).await {
                        Err(error) if !error.breaks_connection => {}
                        result => return result.map(drop),
                    }
                }
                self.call(as_user(word)).await.map(|_| is_user.store(true, Ordering::Relaxed))
            }
        }
    }

    /// Classifies the error with which the server answered a command. The listed ones are raised by
    /// `processCommand` in Redis' server.c before the command runs or is queued.
    fn classify(&self, text: &str) -> ProtocolError {
        let mut words = text.split(' ');
        let code = words.next().unwrap_or_default();
        let refused = || ProtocolError::rejected(REFUSED, text);
        let error = match code {
            // "Redis cluster specification", "Redirection and resharding". A server without slots
            // names only the address.
            "MOVED" | ASK => {
                let target = format_address(words.take(2).last().unwrap_or_default(), &self.host);
                ProtocolError::rejected(REDIRECT, target)
            }
            // Another product may give these answers after it has run the command.
            "TRYAGAIN" | "CLUSTERDOWN" | "NOREPLICAS" | "OOM" | "MISCONF" | "MASTERDOWN"
            | "BUSY"
                if self.settings.is_other_product() =>
            {
                refused().not_definite()
            }
            // The same specification: the keys are being moved, have no owner, or span slots.
            "TRYAGAIN" | "CLUSTERDOWN" | "CROSSSLOT" => refused(),
            // redis.conf: `replica-read-only`.
            "READONLY" => ProtocolError::replica(text),
            // redis.conf: `min-replicas-to-write`, `maxmemory`, `stop-writes-on-bgsave-error`,
            // `replica-serve-stale-data` and `busy-reply-threshold`; or the data set is being
            // loaded.
            "NOREPLICAS" | "OOM" | "MISCONF" | "MASTERDOWN" | "BUSY" | "LOADING" => refused(),
            // "Transactions": `EXEC` discards a transaction in which a command was refused.
            "EXECABORT" => refused(),
            // "ACL".
            "NOAUTH" | "WRONGPASS" => refused().with_login_fix(WireProtocol::Redis),
            "NOPERM" => ProtocolError::rejected(UNSUPPORTED, text).with_fix(
                "allow this user the commands, and the keys `squall-*`, with `ACL SETUSER`",
            ),
            "DENIED" => refused().with_fix("give the server a password, or `protected-mode no`"),
            // The server closes the connection after this answer.
            _ if text.starts_with("ERR max number of clients") => refused().breaking_connection(),
            _ if is_unknown_command(text) => ProtocolError::rejected(UNSUPPORTED, text),
            _ => ProtocolError::ambiguous(text),
        };
        error.with_code(code)
    }

    fn check(&self, reply: RedisReply) -> Result<RedisReply, ProtocolError> {
        match reply {
            RedisReply::Error(text) => Err(self.classify(&text)),
            reply => Ok(reply),
        }
    }

    /// Sends `commands` together, and returns all replies, including errors.
    async fn pipeline(
        &mut self,
        commands: &[RedisCommand],
    ) -> Result<Vec<RedisReply>, ProtocolError> {
        commands.iter().for_each(|words| encode_command(&mut self.transport, words));
        self.transport.send().await?;
        let mut replies = Vec::with_capacity(commands.len());
        for _ in commands {
            replies.push(receive_reply(&mut self.transport).await?);
        }
        Ok(replies)
    }

    async fn call(&mut self, words: RedisCommand) -> Result<RedisReply, ProtocolError> {
        encode_command(&mut self.transport, &words);
        self.transport.send().await?;
        let reply = receive_reply(&mut self.transport).await?;
        self.check(reply)
    }

    /// Sends `ASKING` if the request was redirected by `ASK`. It covers one command or transaction.
    async fn announce_asking(&mut self, attempt: &RequestAttempt<'_>) -> Result<(), ProtocolError> {
        if attempt.follows_ask {
            self.call(command(&["ASKING"])).await?;
        }
        Ok(())
    }

    /// Runs `commands` atomically, and returns their replies.
    ///
    /// A replica answers reads, so a read in a cluster of several nodes also asks for the node's
    /// `ROLE`. A single read stays a plain command, as a server may treat a transaction as a write.
    async fn execute(
        &mut self,
        mut commands: Vec<RedisCommand>,
        attempt: &mut RequestAttempt<'_>,
        writes: bool,
    ) -> Result<Vec<RedisReply>, ProtocolError> {
        let may_use_replica = self.settings.reads_replicas && attempt.request.is_read_only();
        let checks_role = !writes && self.may_be_replica() && !may_use_replica;
        if !writes && commands.len() == 1 && !self.is_watching {
            attempt.is_committing = false;
            return Ok(vec![self.read_plainly(commands, attempt, checks_role).await?]);
        }
        commands.extend(checks_role.then(|| command(&["ROLE"])));
        self.announce_asking(attempt).await?;
        attempt.is_committing = writes;
        let is_transaction = match attempt.request {
            StoreRequest::Transaction(steps) => *steps.purpose() != TransactionPurpose::Alone,
            StoreRequest::Operation(_) => false,
        };
        let is_single = commands.len() == 1 && !self.is_watching && !is_transaction;
        let mut replies = match commands.pop_if(|_| is_single) {
            Some(only) => vec![self.call(only).await?],
            None => self.run_multi(commands).await?,
        };
        replies.pop_if(|_| checks_role).map_or(Ok(()), |role| self.check_role(role))?;
        Ok(replies)
    }

    /// Sends `reads` outside a transaction, and returns the last reply. With `checks_role`, the node
    /// must be a primary before and after them.
    async fn read_plainly(
        &mut self,
        reads: Vec<RedisCommand>,
        attempt: &RequestAttempt<'_>,
        checks_role: bool,
    ) -> Result<RedisReply, ProtocolError> {
        let role = || checks_role.then(|| command(&["ROLE"]));
        let mut commands = Vec::from_iter(role());
        for read in reads {
            commands.extend(attempt.follows_ask.then(|| command(&["ASKING"])));
            commands.push(read);
        }
        commands.extend(role());
        let replies = self.pipeline(&commands).await?.into_iter().map(|reply| self.check(reply));
        let mut replies = replies.collect::<Result<Vec<_>, _>>()?;
        // The connection is inside a transaction that this client did not begin.
        if let Some(queued) = replies.iter().find(|it| it.text() == Some("QUEUED")) {
            return Err(unexpected(queued));
        }
        if checks_role {
            self.check_role(replies.remove(0))?;
            replies.pop().map_or(Ok(()), |role| self.check_role(role))?;
        }
        Ok(replies.pop().unwrap_or(RedisReply::Null))
    }

    fn check_role(&self, role: RedisReply) -> Result<(), ProtocolError> {
        match self.check(role)? {
            RedisReply::Array(items)
                if items.first().and_then(RedisReply::text) == Some("master") =>
            {
                Ok(())
            }
            _ => Err(ProtocolError::replica("this node is a replica")),
        }
    }

    async fn run_multi(
        &mut self,
        mut commands: Vec<RedisCommand>,
    ) -> Result<Vec<RedisReply>, ProtocolError> {
        let n_commands = commands.len();
        // Behind a refused `MULTI`, the server would run the commands one by one.
        let begun =
            self.call(command(&["MULTI"])).await.map_err(ProtocolError::breaking_connection)?;
        if begun.text() != Some("OK") {
            return Err(unexpected(&begun));
        }
        commands.push(command(&["EXEC"]));
        let mut replies = self.pipeline(&commands).await?;
        let result = replies.pop().unwrap_or(RedisReply::Null);
        let mut queued = replies.into_iter();
        match result {
            RedisReply::Array(results) if results.len() == n_commands => {
                self.is_watching = false;
                // "Transactions": a command that fails inside `EXEC` does not stop the others.
                let check = |reply| self.check(reply).map_err(ProtocolError::not_definite);
                results.into_iter().map(check).collect()
            }
            // "Transactions": `EXEC` does nothing if a watched key has changed.
            RedisReply::Null => {
                self.is_watching = false;
                Err(ProtocolError::rejected(CONFLICT, "a watched key has changed"))
            }
            RedisReply::Error(text) => {
                let error = self.classify(&text);
                let cause = queued.find_map(|reply| self.check(reply).err());
                Err(match cause {
                    Some(cause) if error.is_definite && cause.is_definite => cause,
                    _ if error.code == "EXECABORT" => error,
                    // The server may still be inside the transaction.
                    _ => error.breaking_connection(),
                })
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Runs writing `commands` atomically, and then waits for the copies that the settings demand.
    async fn write(
        &mut self,
        commands: Vec<RedisCommand>,
        attempt: &mut RequestAttempt<'_>,
    ) -> Result<Vec<RedisReply>, ProtocolError> {
        let replies = self.execute(commands, attempt, true).await?;
        let ProtocolSettings { wait, wait_aof: (local, replicas), .. } = *self.settings;
        // The write has happened on this node, whatever follows.
        for (name, wanted) in [("WAIT", &[wait][..]), ("WAITAOF", &[local, replicas])] {
            if wanted.iter().any(|count| *count > 0) {
                let waited = self.wait_for_copies(name, wanted, attempt.deadline).await;
                waited.map_err(|it| ProtocolError::ambiguous(format!("{name}: {}", it.message)))?;
            }
        }
        Ok(replies)
    }

    async fn wait_for_copies(
        &mut self,
        name: &str,
        wanted: &[u32],
        deadline: Instant,
    ) -> Result<(), ProtocolError> {
        let limit = deadline.saturating_duration_since(Instant::now()) * 3 / 4;
        let mut words = command(&[name]);
        words.extend(wanted.iter().map(u32::to_string));
        words.push(limit.as_millis().max(1).to_string());
        let counts = match self.call(words).await? {
            RedisReply::Array(counts) => counts,
            count => vec![count],
        };
        let is_reached = |(count, wanted): (&RedisReply, &u32)| match count {
            RedisReply::Integer(count) => *count >= i64::from(*wanted),
            _ => false,
        };
        match counts.len() == wanted.len() && counts.iter().zip(wanted).all(is_reached) {
            true => Ok(()),
            false => Err(ProtocolError::ambiguous("too few copies acknowledged the write")),
        }
    }
}

impl ServerConnection for RedisSession {
    /// A `WATCH` that outlived its request would abort the next transaction.
    fn is_idle(&mut self) -> bool {
        !self.is_watching && self.transport.is_idle()
    }

    fn perform<'a>(
        &'a mut self,
        attempt: &'a mut RequestAttempt<'_>,
    ) -> BoxFuture<'a, ObservedValues> {
        Box::pin(async move {
            let result = self.perform_request(attempt).await;
            if self.is_watching && result.as_ref().is_err_and(|it| !it.breaks_connection) {
                self.is_watching = self.call(command(&["UNWATCH"])).await.is_err();
            }
            result
        })
    }

    fn inspect(&mut self) -> BoxFuture<'_, Result<ServerFacts, ProtocolError>> {
        Box::pin(self.inspect_server())
    }

    fn connection_limits(&mut self) -> BoxFuture<'_, Result<Vec<ConnectionLimit>, ProtocolError>> {
        Box::pin(self.query_connection_limit())
    }

    fn set_up(&mut self) -> BoxFuture<'_, Result<(), ProtocolError>> {
        Box::pin(self.try_writes())
    }

    fn count_dropped_keys(
        &mut self,
    ) -> BoxFuture<'_, Result<Option<DroppedKeyCount>, ProtocolError>> {
        Box::pin(self.count_evicted_keys())
    }

    fn clean_up(&mut self) -> BoxFuture<'_, Result<(), ProtocolError>> {
        Box::pin(self.delete_keys_of_run())
    }
}
