//! Inspects a Redis server before a run, watches it for eviction, and removes the run's keys.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use squall_checker::history::mark::KeyDropCause;
use tokio::time::Instant;

use super::super::error::ProtocolError;
use super::super::{
    ConnectionLimit, DroppedKeyCount, LiveTerms, REDIRECT, ServerFacts, SideEffect,
};
use super::resp::RedisReply;
use super::{RedisCommand, RedisSession, command, unexpected};

/// The server's memory for one connection and for one operation's data: 1.5 to 5 times what Redis
/// 7.0 was seen to use.
const CONNECTION_BYTES: u64 = 64 << 10;
const OPERATION_BYTES: u64 = 128;

/// The products that `INFO` can name. All but the last two only imitate Redis.
const PRODUCTS: [&str; 5] = ["dragonfly", "kvrocks", "garnet", "valkey", "redis"];

/// The answer to `INFO`. It is empty if the server refuses the command.
struct RedisInfo(String);

impl RedisInfo {
    fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|it| it.strip_prefix(name)?.strip_prefix(':'))
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.field(name)?.parse().ok()
    }

    /// Returns what the run's memory would do to the keys of others, if the server is nearly full.
    fn describe_lack_of_memory(&self, terms: &LiveTerms) -> Option<String> {
        let limit = self.number("maxmemory").filter(|limit| *limit > 0)?;
        let free = limit.saturating_sub(self.number("used_memory")?);
        let needed =
            u64::from(terms.connections) * CONNECTION_BYTES + terms.operations * OPERATION_BYTES;
        let harm = match self.field("maxmemory_policy").unwrap_or("unknown") {
            "noeviction" => "the server could refuse the writes of others".to_owned(),
            policy => format!("the policy `{policy}` could evict the keys of others"),
        };
        let [free_mb, needed_mb] = [free, needed].map(|bytes| bytes as f64 / f64::from(1 << 20));
        (free < needed && self.0.contains(":keys=")).then(|| {
            format!("`maxmemory` leaves {free_mb:.1} MiB, and the run may need {needed_mb:.1} MiB, so {harm}")
        })
    }
}

impl RedisSession {
    /// Returns the text that answers a command, or nothing if the server refuses the command.
    async fn ask(&mut self, words: &[&str]) -> Result<String, ProtocolError> {
        match self.call(command(words)).await {
            Err(error) if error.breaks_connection || error.code == "NOAUTH" => Err(error),
            reply => Ok(reply.ok().as_ref().and_then(RedisReply::text).unwrap_or_default().into()),
        }
    }

    pub(super) async fn inspect_server(&mut self) -> Result<ServerFacts, ProtocolError> {
        let settings = Arc::clone(&self.settings);
        let info = self.ask(&["INFO"]).await;
        let info =
            RedisInfo(info.inspect_err(|_| {
                settings.shared.is_other_product.store(true, Ordering::Relaxed)
            })?);
        let has_role = matches!(info.field("role"), Some("master" | "slave"));
        settings.shared.names_role.fetch_or(has_role, Ordering::Relaxed);
        settings.shared.acknowledges_anything.fetch_or(info.0 == "OK", Ordering::Relaxed);
        if info.field("role") == Some("slave") {
            return Err(ProtocolError::replica("the server is a read-only replica"));
        }
        if info.field("redis_mode") == Some("sentinel") {
            let fix = "name the primary that it monitors";
            return Err(ProtocolError::misconfigured("the server is a Sentinel", fix));
        }
        let version = |name| Some(format!("{name} {}", info.field(&format!("{name}_version"))?));
        let is_other =
            PRODUCTS.into_iter().position(|it| version(it).is_some()).is_none_or(|at| at < 3);
        self.settings.shared.is_other_product.store(is_other, Ordering::Relaxed);
        Ok(ServerFacts {
            version: PRODUCTS.into_iter().find_map(version).unwrap_or_default(),
            cluster_primaries: cluster_primaries(&self.ask(&["CLUSTER", "NODES"]).await?),
            refusal: self.refuse_eviction(&info).await,
            not_single_primary: None,
        })
    }

    async fn refuse_eviction(&mut self, info: &RedisInfo) -> Option<ProtocolError> {
        let terms = self.settings.live.clone()?;
        if !info.0.is_empty() {
            let remedy = "use a server with more free memory";
            return terms.refuse(
                SideEffect::Eviction,
                info.describe_lack_of_memory(&terms)?,
                remedy,
            );
        }
        let cause = "the server refuses `INFO`, so Squall cannot tell whether the run would evict \
                     the keys of others";
        let refusal = terms.refuse(SideEffect::Eviction, cause.into(), "allow this user `INFO`")?;
        let is_empty = self.are_all_databases_empty().await;
        let own = self.settings.database.clone().unwrap_or("0".into());
        // This fails only where no other database could be selected.
        let _ = self.call(command(&["SELECT", &own])).await;
        (!is_empty).then_some(refusal)
    }

    /// Eviction takes keys from every database, so this checks all of them.
    async fn are_all_databases_empty(&mut self) -> bool {
        for next in 0..1_024 {
            if self.call(command(&["DBSIZE"])).await.ok() != Some(RedisReply::Integer(0)) {
                return false;
            }
            if let Err(error) = self.call(command(&["SELECT", &next.to_string()])).await {
                // Any other refusal, such as NOPERM, may hide a database.
                let why = error.to_string();
                return why.contains("DB index") || why.contains("cluster mode");
            }
        }
        false
    }

    pub(super) async fn query_connection_limit(
        &mut self,
    ) -> Result<Vec<ConnectionLimit>, ProtocolError> {
        let info = RedisInfo(self.ask(&["INFO"]).await?);
        let limit = info.number("maxclients").zip(info.number("connected_clients"));
        let name = "`maxclients`".into();
        Ok(Vec::from_iter(limit.map(|(limit, n_open)| ConnectionLimit { name, limit, n_open })))
    }

    pub(super) async fn count_evicted_keys(
        &mut self,
    ) -> Result<Option<DroppedKeyCount>, ProtocolError> {
        let info = RedisInfo(self.ask(&["INFO"]).await?);
        if info.0.is_empty() && self.settings.live.is_some() {
            return Ok(Some(DroppedKeyCount::new(KeyDropCause::Unobserved, None)));
        }
        let policy = info.field("maxmemory_policy").unwrap_or("noeviction");
        let cause = if policy.starts_with("volatile") {
            KeyDropCause::VolatileEviction
        } else {
            KeyDropCause::Eviction
        };
        let limit = info.number("maxmemory").filter(|limit| *limit > 0 && policy != "noeviction");
        Ok(info.number("evicted_keys").map(|total| DroppedKeyCount {
            is_nearly_full: limit.is_some_and(|it| info.number("used_memory_peak") >= Some(it / 2)),
            statistics: info
                .field("run_id")
                .map(str::to_owned)
                .zip(info.number("total_connections_received")),
            ..DroppedKeyCount::new(cause, Some(total))
        }))
    }

    pub(super) async fn try_writes(&mut self) -> Result<(), ProtocolError> {
        let is_live = self.settings.run_id.is_some();
        let key = format!("{}probe", if is_live { &self.key_prefix } else { "squall-" });
        // The commands of the clean-up come first, so that no key is written that cannot be
        // removed.
        if is_live {
            self.call(command(&["SCAN", "0", "COUNT", "1"])).await?;
        }
        let all = [&["DEL", &key][..], &["SET", &key, "0"], &["GET", &key], &["DEL", &key]];
        for words in all.into_iter().filter(|words| is_live || words[0] != "DEL") {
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
            let fix = "Squall needs `ROLE` to recognize replicas; allow it, or let replicas serve \
                       reads with `--set replica_reads=on`";
            let (role, shared) = (self.call(command(&["ROLE"])).await, &self.settings.shared);
            match role {
                Ok(RedisReply::Array(_)) => {}
                Err(it) if it.code == "NOPERM" || shared.names_role.load(Ordering::Relaxed) => {
                    return Err(it.with_fix(fix));
                }
                // Any node that answers a read is held to the store's guarantee.
                _ => shared.has_no_roles.store(true, Ordering::Relaxed),
            }
        }
        Ok(())
    }

    pub(super) async fn delete_keys_of_run(&mut self) -> Result<(), ProtocolError> {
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

/// Adds the brackets that Redis omits around an IPv6 address. An empty host means `own_host`.
pub(super) fn format_address(address: &str, own_host: &str) -> String {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    match if host.is_empty() { own_host } else { host } {
        host if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    }
}

/// Returns the addresses of the other nodes that own slots, given the output of `CLUSTER NODES`.
fn cluster_primaries(nodes: &str) -> Vec<String> {
    let address = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, address, "master", _, _, _, _, _, _, ..] => {
            address.split('@').next().map(|it| format_address(it, ""))
        }
        _ => None,
    };
    nodes.lines().filter_map(address).collect()
}
