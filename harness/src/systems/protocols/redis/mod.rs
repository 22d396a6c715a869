//! A connection to Redis: the login, pipelines, `MULTI`, and the meaning of errors.

mod requests;
mod resp;

use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::mark::REFUSED;
use squall_workloads::{BoxFuture, CONFLICT, StoreRequest, TransactionPurpose};
use tokio::time::Instant;

pub(super) use self::requests::LockTokens;
use self::resp::{RedisReply, encode_command, receive_reply};
use super::error::{ProtocolError, UNSUPPORTED};
use super::transport::BufferedTransport;
use super::{
    ObservedValues, ProtocolSettings, REDIRECT, RequestAttempt, ServerConnection, ServerEndpoint,
    ServerFacts,
};
use crate::server_url::WireProtocol;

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
    ProtocolError::malformed(format!("unexpected reply: {:.100}", format!("{reply:?}")))
}

impl RedisSession {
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
        let login = match (&settings.user, endpoint.credentials.password.as_deref()) {
            (Some(user), password) => Some(command(&["AUTH", user, password.unwrap_or("")])),
            (None, password) => password.map(|password| command(&["AUTH", password])),
        };
        if let Some(login) = login {
            session.call(login).await.map_err(|error| match error.breaks_connection {
                true => error,
                false => error.with_login_fix(WireProtocol::Redis),
            })?;
        }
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

    /// Classifies the error with which the server answered a command. The listed ones are raised by
    /// `processCommand` in Redis' server.c before the command runs or is queued.
    fn classify(&self, text: &str) -> ProtocolError {
        let mut words = text.split(' ');
        let code = words.next().unwrap_or_default();
        let refused = || ProtocolError::rejected(REFUSED, text);
        let error = match code {
            // "Redis cluster specification", "Redirection and resharding". An empty host means the
            // one that answered.
            "MOVED" | ASK => match words.nth(1).unwrap_or_default() {
                port if port.starts_with(':') => {
                    ProtocolError::rejected(REDIRECT, format!("{}{port}", self.host))
                }
                target => ProtocolError::rejected(REDIRECT, target),
            },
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
            _ if text.to_ascii_lowercase().starts_with("err unknown command") => {
                ProtocolError::rejected(UNSUPPORTED, text)
            }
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
    /// `ROLE`, in the same transaction.
    async fn execute(
        &mut self,
        mut commands: Vec<RedisCommand>,
        attempt: &mut RequestAttempt<'_>,
        writes: bool,
    ) -> Result<Vec<RedisReply>, ProtocolError> {
        let may_use_replica = self.settings.reads_replicas && attempt.request.is_read_only();
        let checks_role = !writes && self.settings.has_several_nodes && !may_use_replica;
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
        commands.insert(0, command(&["MULTI"]));
        commands.push(command(&["EXEC"]));
        let mut replies = self.pipeline(&commands).await?;
        let result = replies.pop().unwrap_or(RedisReply::Null);
        let mut queued = replies.into_iter();
        if let Some(Err(error)) = queued.next().map(|reply| self.check(reply)) {
            // Without `MULTI`, the server has run the commands one by one.
            return Err(error.not_definite().breaking_connection());
        }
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

    /// Returns the text that answers a command, or nothing if the server refuses the command.
    async fn ask(&mut self, words: &[&str]) -> Result<String, ProtocolError> {
        let replies = self.pipeline(&[command(words)]).await?;
        Ok(replies.first().and_then(RedisReply::text).unwrap_or_default().to_owned())
    }

    async fn check_server(&mut self) -> Result<ServerFacts, ProtocolError> {
        let info = self.ask(&["INFO"]).await?;
        let field =
            |name: &str| info.lines().find_map(|it| it.strip_prefix(name)?.strip_prefix(':'));
        if field("role") == Some("slave") {
            return Err(ProtocolError::replica("the server is a read-only replica"));
        }
        if field("redis_mode") == Some("sentinel") {
            let fix = "name the primary that it monitors";
            return Err(ProtocolError::misconfigured("the server is a Sentinel", fix));
        }
        let key = format!("{}probe", self.key_prefix);
        // The commands of the clean-up come first, so that no key is written that cannot be
        // removed.
        if self.settings.run_id.is_some() {
            self.call(command(&["SCAN", "0", "COUNT", "1"])).await?;
        }
        for words in [&["DEL", &key][..], &["SET", &key, "0"], &["GET", &key], &["DEL", &key]] {
            match self.call(command(words)).await {
                Err(error) if error.kind != REDIRECT => return Err(error),
                _ => self.settings.record_created_data(),
            }
        }
        if self.settings.wait > 0 {
            let deadline = Instant::now() + Duration::from_secs(4);
            let waited = self.wait_for_copies("WAIT", &[self.settings.wait], deadline).await;
            // The replicas of nodes that Squall has just started may still be connecting.
            waited.map_err(|error| match self.settings.run_id {
                Some(_) => error.with_fix("lower the setting `wait` to the number of replicas"),
                None => error,
            })?;
        }
        if self.settings.wait_aof != (0, 0) {
            let local = self.settings.wait_aof.0.to_string();
            let fix = "`waitaof` needs Redis 7.2 or later, with `appendonly yes`";
            self.call(command(&["WAITAOF", &local, "0", "1"]))
                .await
                .map_err(|it| it.with_fix(fix))?;
        }
        if self.settings.has_several_nodes && !self.settings.reads_replicas {
            let fix =
                "Squall needs `ROLE` to recognize replicas; allow it, or set `replica_reads=on`";
            self.call(command(&["ROLE"])).await.map_err(|error| error.with_fix(fix))?;
        }
        let products = ["valkey", "dragonfly", "kvrocks", "garnet", "redis"].into_iter();
        let mut versions = products
            .filter_map(|name| Some(format!("{name} {}", field(&format!("{name}_version"))?)));
        let version = versions.next().unwrap_or_default();
        let cluster_primaries = cluster_primaries(&self.ask(&["CLUSTER", "NODES"]).await?);
        Ok(ServerFacts { version, cluster_primaries, ..ServerFacts::default() })
    }

    async fn delete_keys_of_run(&mut self) -> Result<(), ProtocolError> {
        let (pattern, mut cursor) = (format!("{}*", self.key_prefix), "0".to_owned());
        loop {
            let page =
                self.call(command(&["SCAN", &cursor, "MATCH", &pattern, "COUNT", "1000"])).await?;
            let RedisReply::Array(parts) = &page else { return Err(unexpected(&page)) };
            let [RedisReply::Text(next), RedisReply::Array(keys)] = &parts[..] else {
                return Err(unexpected(&page));
            };
            let keys = keys.iter().filter_map(RedisReply::text);
            // One key per command, because the keys of a cluster are in different slots.
            let own = keys.filter(|key| key.starts_with(&self.key_prefix));
            let deletes: Vec<RedisCommand> = own.map(|key| command(&["DEL", key])).collect();
            for reply in self.pipeline(&deletes).await? {
                self.check(reply)?;
            }
            if next == "0" {
                return Ok(());
            }
            cursor.clone_from(next);
        }
    }
}

/// Returns the addresses of the other nodes that own slots, given the output of `CLUSTER NODES`.
fn cluster_primaries(nodes: &str) -> Vec<String> {
    let address = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, address, "master", _, _, _, _, _, _, ..] => {
            address.split('@').next().map(str::to_owned)
        }
        _ => None,
    };
    nodes.lines().filter_map(address).collect()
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

    fn set_up(&mut self) -> BoxFuture<'_, Result<ServerFacts, ProtocolError>> {
        Box::pin(self.check_server())
    }

    fn clean_up(&mut self) -> BoxFuture<'_, Result<(), ProtocolError>> {
        Box::pin(self.delete_keys_of_run())
    }
}
