//! Finds out whether an SQL server is a single PostgreSQL, MySQL or MariaDB primary. Only for those
//! does the documentation say what each isolation level guarantees.

use std::sync::atomic::Ordering;

use super::super::error::{ProtocolError, UNSUPPORTED};
use super::super::{ServerFacts, SideEffect};
use super::{SqlReply, SqlSession};

/// Words in the version of a server that imitates or extends PostgreSQL or MySQL, in lower case.
const OTHER_PRODUCTS: &str = "-yb- cockroach greenplum cloudberry redshift opengauss materialize \
    risingwave cratedb polardb tidb vitess oceanbase dolt proxysql maxscale singlestore memsql \
    -cluster";

const POSTGRES_EXTENSIONS: &str = r"select name from pg_settings where name ~
    '^(yb_|gp_|apg_|aurora|polar_|(citus|neon|alloydb|bdr|spock|pgactive|multimaster)\.)' limit 1";

const MYSQL_PLUGINS: &str = "select lower(plugin_name) from information_schema.plugins \
    where plugin_status = 'ACTIVE'";

const MYSQL_CLUSTER_VARIABLES: &str = "show variables where variable_name = 'aurora_version' \
    or (variable_name = 'wsrep_on' and value = 'ON')";

const MYSQL_REPLICATION_THREADS: &str = "show global status where variable_name in \
    ('Slave_running', 'Slaves_running') and value not in ('OFF', '0')";

fn other_product(description: &str) -> Option<String> {
    let lower = description.to_ascii_lowercase();
    let is_other = OTHER_PRODUCTS.split_whitespace().any(|word| lower.contains(word));
    is_other.then(|| format!("it calls itself `{}`", description.trim()))
}

impl SqlSession {
    /// # Errors
    /// If the server is a replica.
    pub(super) async fn query_server_facts(&mut self) -> Result<ServerFacts, ProtocolError> {
        let version = self.query_text("select version()").await?.unwrap_or_default();
        let mut facts = ServerFacts::default();
        let terms = self.settings.live.clone();
        let is_other_product;
        if self.is_postgres() {
            if self.query_text("select pg_is_in_recovery()").await?.as_deref() == Some("t") {
                return Err(ProtocolError::replica("the server is a read-only standby"));
            }
            facts.version = version.split(' ').take(2).collect::<Vec<_>>().join(" ");
            facts.not_single_primary = self.why_not_postgres(&version).await?;
            // CockroachDB documents 40001 as aborted, and has 40003 for an unknown outcome.
            is_other_product =
                facts.not_single_primary.is_some() && !version.starts_with("CockroachDB");
            if let Some(terms) = terms.filter(|it| !it.allows(SideEffect::Replication)) {
                let is_plain = facts.not_single_primary.is_none();
                facts.refusal = self.avoid_publications(&terms, is_plain).await?;
            }
        } else {
            self.refuse_mysql_replica().await?;
            (facts.not_single_primary, is_other_product) = self.why_not_mysql(&version).await?;
            facts.version = version;
            let may_hide_source =
                terms.is_some() && !is_other_product && !facts.version.contains("MariaDB");
            if self.is_replicating().await? || (may_hide_source && self.has_hidden_source().await?)
            {
                facts.not_single_primary = Some("it is a replica of another server".into());
                let cause = "the server is a replica, and writes that its source lacks can break \
                             its replication or a failover";
                let remedy = "name the source instead";
                facts.refusal =
                    terms.and_then(|it| it.refuse(SideEffect::Replication, cause.into(), remedy));
            }
        }
        self.settings.shared.is_other_product.store(is_other_product, Ordering::Relaxed);
        Ok(facts)
    }

    /// Names the product that refuses the isolation level, as TiDB refuses `SERIALIZABLE`. TiDB's
    /// own message recommends a setting that would only hide the refusal.
    pub(super) async fn explain_refused_isolation(
        &mut self,
        error: ProtocolError,
    ) -> ProtocolError {
        if error.breaks_connection || error.is_definite && error.kind != UNSUPPORTED {
            return error;
        }
        let version = self.query_text("select version()").await.ok().flatten().unwrap_or_default();
        let level = self.settings.isolation.sql();
        ProtocolError::misconfigured(
            format!("`{version}` refuses the isolation level `{level}` with error {}", error.code),
            "choose a level that it has, and name the guarantee; for TiDB, add `--set \
             isolation=repeatable-read --promises si`",
        )
    }

    /// Fails on a MySQL replica, which answers reads, and often accepts writes too. Among several
    /// nodes, such a write could stop its replication.
    pub(super) async fn refuse_mysql_replica(&mut self) -> Result<(), ProtocolError> {
        if self
            .query_text("select @@global.read_only")
            .await?
            .is_some_and(|it| it != "0" && it != "OFF")
        {
            return Err(ProtocolError::replica("the server is a read-only replica"));
        }
        if self.settings.has_several_nodes && !self.is_known_source && self.is_replicating().await?
        {
            return Err(ProtocolError::replica("the server is a replica"));
        }
        self.is_known_source = true;
        Ok(())
    }

    /// Asks in several ways, because each needs another version or privilege.
    async fn is_replicating(&mut self) -> Result<bool, ProtocolError> {
        for query in ["show replica status", "show slave status"] {
            if let Some(status) = self.try_query(query).await? {
                // The first 13 columns include whether the I/O and SQL threads run.
                let mut values = status.rows.iter().flat_map(|row| row.iter().take(13)).flatten();
                return Ok(values.any(|it| it == "Yes" || it == "Connecting"));
            }
        }
        Ok(self.query_text(MYSQL_REPLICATION_THREADS).await?.is_some())
    }

    /// Returns whether a MySQL server has a replication source, even a stopped one, that this user
    /// may not list. Anyone may wait for a position of the source. The wait fails at once for an
    /// unknown file, but the session's profile shows that it began.
    async fn has_hidden_source(&mut self) -> Result<bool, ProtocolError> {
        const SEVERAL_CHANNELS: &str = "3079";
        if self.try_query("show replica status").await?.is_some() {
            return Ok(false);
        }
        self.try_query("set profiling = 1").await?;
        let waited = self.query("select master_pos_wait('squall.1', 0, 0.01)").await;
        let stages = self.try_query("show profile").await?.unwrap_or_default();
        self.try_query("set profiling = 0").await?;
        let has_waited = stages.rows.iter().flatten().flatten().any(|it| it.contains(" SQL th"));
        Ok(has_waited || waited.is_err_and(|error| error.code == SEVERAL_CHANNELS))
    }

    pub(super) async fn query_text(&mut self, sql: &str) -> Result<Option<String>, ProtocolError> {
        Ok(self.try_query(sql).await?.as_ref().and_then(SqlReply::value).map(str::to_owned))
    }

    async fn why_not_postgres(&mut self, version: &str) -> Result<Option<String>, ProtocolError> {
        if !version.starts_with("PostgreSQL ") || !version.contains("compiled by") {
            return Ok(Some(format!("it calls itself `{version}`")));
        }
        if self.query_text("show pool_version").await?.is_some() {
            return Ok(Some("it is Pgpool-II, which may send reads to replicas".into()));
        }
        let extension = self.query_text(POSTGRES_EXTENSIONS).await?;
        Ok(other_product(version).or(extension.map(|name| format!("it has the setting `{name}`"))))
    }

    /// Also returns whether the server is not MySQL or MariaDB at all.
    async fn why_not_mysql(
        &mut self,
        version: &str,
    ) -> Result<(Option<String>, bool), ProtocolError> {
        // Proxies answer exactly this query themselves.
        let comment =
            self.query_text("select @@version_comment limit 1").await?.unwrap_or_default();
        let plugins = self.try_query(MYSQL_PLUGINS).await?.unwrap_or_default();
        let has = |name: &str| plugins.rows.iter().flatten().flatten().any(|it| it == name);
        let reason = match self.query_text(MYSQL_CLUSTER_VARIABLES).await?.as_deref() {
            Some("wsrep_on") => Some("it is a node of a Galera cluster"),
            Some(_) => Some("it is Amazon Aurora"),
            None if has("group_replication") => Some("it has the plugin for Group Replication"),
            None if has("ndbcluster") => Some("it is a node of an NDB cluster"),
            None if !has("innodb") => Some("it has no InnoDB"),
            None => None,
        };
        let other = other_product(&format!("{version} {comment}"));
        let is_other = other.is_some() || !has("innodb");
        Ok((other.or(reason.map(str::to_owned)), is_other))
    }
}
