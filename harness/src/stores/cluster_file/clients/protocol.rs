//! The `protocol` field of a cluster file: the workloads, settings and guarantees that a built-in
//! client brings with it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_workloads::TransactionWorkloadKind;

use super::session_guard::changes_only_session;
use crate::stores::cluster_file::format::CommandVariables;
use crate::stores::cluster_file::guarantee::{SQL, is_valid_guarantee, workload_names};
use crate::stores::cluster_file::setting_guarantee::guarantee_implies;
use crate::stores::cluster_file::setting_table::setting_value_text;
use crate::stores::cluster_file::{ClusterFile, LockLease, StoreGuarantee};
use crate::stores::protocols::SqlIsolation;
use crate::support::server_url::WireProtocol;

pub(in crate::stores::cluster_file) const ISOLATION: &str = "isolation";
/// The values of the setting `isolation`.
pub(crate) const SQL_ISOLATION_VALUES: [&str; 3] = SqlIsolation::NAMES;
const SESSION: &str = "session";
const REPLICA_READS: &str = "replica_reads";
const WAIT: &str = "wait";
const WAIT_AOF: &str = "waitaof";

/// Without a lease, a lock whose acquisition has an unknown outcome would never be free again.
const REDIS_LEASE: &str = "2s";

/// Where `promises` came from, if not from the cluster file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum GuaranteeSource {
    /// Nobody named a guarantee. It follows from the isolation level.
    Inferred,
    /// `--promises` or a URL, which also overrides the guarantees of settings.
    CommandLine,
}

/// The values of the settings that a built-in client reads.
pub(in crate::stores::cluster_file) struct ClientSettingValues {
    pub(in crate::stores::cluster_file) isolation: SqlIsolation,
    pub(in crate::stores::cluster_file) session: Vec<String>,
    pub(in crate::stores::cluster_file) reads_replicas: bool,
    pub(in crate::stores::cluster_file) wait: u32,
    pub(in crate::stores::cluster_file) wait_aof: (u32, u32),
}

/// Returns the names of the settings that the client for `protocol` reads.
pub(in crate::stores::cluster_file) fn client_setting_names(
    protocol: WireProtocol,
) -> &'static [&'static str] {
    match protocol {
        WireProtocol::Postgres | WireProtocol::Mysql => &[ISOLATION, REPLICA_READS, SESSION],
        WireProtocol::Redis => &[REPLICA_READS, WAIT, WAIT_AOF],
        WireProtocol::S3 => &[],
    }
}

fn is_transactional(workload: &str) -> bool {
    TransactionWorkloadKind::from_name(workload).is_some_and(|kind| !kind.is_single_op())
}

impl ClusterFile {
    pub(crate) fn protocol(&self) -> Option<WireProtocol> {
        self.protocol
    }

    /// Returns the command of the program that serves change feeds.
    pub(crate) fn feed_command(&self) -> Option<&String> {
        self.client.as_ref().or(self.feed_client.as_ref())
    }

    /// Fills in what a file with `protocol` may leave out.
    pub(in crate::stores::cluster_file) fn apply_protocol_defaults(&mut self, has_promises: bool) {
        match self.protocol() {
            Some(WireProtocol::Redis) if self.lease.is_none() => {
                self.lease = LockLease::try_from(REDIS_LEASE.to_owned()).ok();
            }
            Some(protocol) if protocol.is_sql() && !has_promises => {
                self.promises_source = Some(GuaranteeSource::Inferred);
            }
            _ => {}
        }
    }

    pub(in crate::stores::cluster_file) fn validate_protocol(&self) -> Result<(), String> {
        let Some(protocol) = self.protocol() else {
            if self.grpc.is_some() {
                self.connection.validate_for_grpc()?;
            }
            let fields = [
                ("connection", !self.connection.is_empty() && self.grpc.is_none()),
                ("feed_client", self.feed_client.is_some()),
            ];
            return match fields.iter().find(|(_, is_set)| *is_set) {
                Some((field, _)) => Err(format!("`{field}` needs `protocol`; add that field")),
                None => Ok(()),
            };
        };
        self.connection.validate(protocol, self.describes_existing_cluster())?;
        let is_in_name = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '_';
        if self.run_id.as_ref().is_some_and(|id| !id.chars().all(is_in_name)) {
            return Err("`run_id` is written by Squall; remove the field".into());
        }
        for name in client_setting_names(protocol) {
            for value in self.settings.values_of(name).unwrap_or_default() {
                self.client_settings_with(Some((name, value)))?;
            }
        }
        if self.promises.workloads_in_table().is_none() && self.protocol_workloads().is_empty() {
            return Err(format!(
                "`promises` is `{}`, which applies to no workload of the {} client; choose another \
                 guarantee, such as `linearizable`, or name the workload, as in \
                 `{{ register = \"durable\" }}`",
                self.promises.name(),
                protocol.name()
            ));
        }
        let listed = self.promises.workloads_in_table().unwrap_or_default();
        listed.into_iter().try_for_each(|workload| {
            self.check_protocol_has(workload).map_err(|why| format!("`promises.{workload}`: {why}"))
        })
    }

    /// Checks that the built-in client, if the file has one, implements `workload`.
    pub(crate) fn check_protocol_has(&self, workload: &str) -> Result<(), String> {
        match self.protocol() {
            Some(WireProtocol::S3) if workload != "register" => {
                Err("the s3 client has only the workload `register`".into())
            }
            Some(WireProtocol::Redis) if workload == SQL => Err("Redis has no SQL".into()),
            Some(protocol) if protocol.is_sql() && ["queue", "lock"].contains(&workload) => {
                Err(format!("the {} client has no queues or locks", protocol.name()))
            }
            _ => Ok(()),
        }
    }

    /// Returns the workloads of a built-in client that the guarantee `promises` says something
    /// about.
    ///
    /// An isolation level without real-time order allows stale reads, so it selects only the
    /// transactional workloads. Only a table selects the workload `sql`.
    pub(in crate::stores::cluster_file) fn protocol_workloads(&self) -> Vec<&'static str> {
        let is_sql = self.protocol().is_some_and(WireProtocol::is_sql);
        let is_covered = |workload: &&str| match &self.promises {
            StoreGuarantee::Each(each) if *workload == SQL => each.contains_key(SQL),
            _ if *workload == SQL => false,
            _ if self.promises_source == Some(GuaranteeSource::Inferred) => true,
            StoreGuarantee::Each(each) => each.contains_key(*workload),
            StoreGuarantee::Linearizable => !(is_sql && is_transactional(workload)),
            StoreGuarantee::Isolated(level) => {
                level.starts_with("strong-") || is_transactional(workload)
            }
            StoreGuarantee::Objects(word) => {
                is_valid_guarantee(workload, word) && !self.prefers_sets_to(workload)
            }
        };
        let supported = workload_names().filter(|name| self.check_protocol_has(name).is_ok());
        supported.filter(is_covered).collect()
    }

    /// Returns what a single PostgreSQL or InnoDB primary is documented to give at the current
    /// isolation level, if no guarantee is named. InnoDB's REPEATABLE READ allows lost updates.
    pub(in crate::stores::cluster_file) fn inferred_guarantee(&self) -> Option<StoreGuarantee> {
        self.promises_source.filter(|it| *it == GuaranteeSource::Inferred)?;
        let level = match (self.protocol()?, self.client_settings().ok()?.isolation) {
            (_, SqlIsolation::Serializable) => "ser",
            (WireProtocol::Postgres, SqlIsolation::RepeatableRead) => "si",
            _ => "statement",
        };
        Some(StoreGuarantee::Isolated(level.into()))
    }

    /// Returns whether the run's guarantee holds only for a single primary.
    pub(in crate::stores::cluster_file) fn assumes_single_primary(&self) -> bool {
        self.inferred_guarantee().is_some() && self.value_guarantees().next().is_none()
    }

    /// Replaces the file's guarantees with the one that `--promises` names.
    pub(crate) fn choose_guarantee(&mut self, guarantee: StoreGuarantee) {
        self.promises = guarantee;
        self.promises_source = Some(GuaranteeSource::CommandLine);
    }

    /// Keeps the guarantee that the command line chose for an `earlier` run, and that run's names.
    pub(in crate::stores::cluster_file) fn keep_protocol_choices_of(
        &mut self,
        earlier: &ClusterFile,
    ) {
        let is_chosen =
            |file: &ClusterFile| file.promises_source == Some(GuaranteeSource::CommandLine);
        if is_chosen(earlier) && !is_chosen(self) {
            self.choose_guarantee(earlier.promises.clone());
        }
        self.skippable_operations.clone_from(&earlier.skippable_operations);
        self.run_id.clone_from(&earlier.run_id);
        self.live_terms.clone_from(&earlier.live_terms);
        self.server_version.clone_from(&earlier.server_version);
    }

    /// Returns whether "linearizable" covers the transactions of `workload`, which makes them
    /// strictly serializable.
    pub(in crate::stores::cluster_file) fn has_linearizable_transactions(
        &self,
        workload: &str,
    ) -> bool {
        let is_covered = self.protocol() == Some(WireProtocol::Redis)
            || (self.reads_ranges() && workload == "long-fork");
        is_covered
            && is_transactional(workload)
            && self.current_guarantee(workload) == StoreGuarantee::Linearizable
    }

    /// Returns whether a built-in client sends its reads to replicas.
    pub(crate) fn reads_replicas(&self) -> bool {
        self.client_settings().is_ok_and(|it| it.reads_replicas)
    }

    /// Names a current setting that declares a weaker guarantee than `--promises` asks for.
    pub(crate) fn describe_overruled_setting(&self) -> Option<String> {
        if self.promises_source != Some(GuaranteeSource::CommandLine) {
            return None;
        }
        let table = crate::support::codec::to_value(&self.settings);
        self.current_settings().into_iter().find_map(|(name, value)| {
            let mut entries = table[&name].as_array()?.iter();
            let entry =
                entries.find(|it| setting_value_text(&it["value"]).as_ref() == Ok(&value))?;
            let declared = entry["promises"].as_str()?;
            let is_weaker = !guarantee_implies(declared, self.promises.name());
            is_weaker
                .then(|| format!("the cluster file says that {name}={value} promises `{declared}`"))
        })
    }

    /// Returns the statements that give a new SQL session the settings of the built-in client.
    pub(crate) fn sql_session_statements(&self) -> Option<Vec<String>> {
        let scope = match self.protocol()? {
            WireProtocol::Postgres => "session characteristics as",
            WireProtocol::Mysql => "session",
            _ => return None,
        };
        let ClientSettingValues { isolation, mut session, .. } = self.client_settings().ok()?;
        session.push(format!("set {scope} transaction isolation level {}", isolation.sql()));
        Some(session)
    }

    pub(in crate::stores::cluster_file) fn client_settings(
        &self,
    ) -> Result<ClientSettingValues, String> {
        self.client_settings_with(None)
    }

    /// Parses the current settings, with one of them replaced by `other`. A value may use other
    /// settings as variables.
    fn client_settings_with(
        &self,
        other: Option<(&str, &str)>,
    ) -> Result<ClientSettingValues, String> {
        let mut settings = self.current_settings();
        settings.extend(other.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let add = |all: CommandVariables, (name, value): (&String, &String)| {
            all.with(name, value.clone())
        };
        let variables = settings.iter().fold(CommandVariables::default(), add);
        let names = self.protocol().map(client_setting_names).unwrap_or_default();
        let text = |name| {
            settings.get(name).filter(|_| names.contains(&name)).map(|it| variables.expand(it))
        };
        let wrong = |name: &'static str, expected: &str| {
            let value = text(name).unwrap_or_default();
            format!("`settings.{name}` has the invalid value `{value}`; use {expected}")
        };
        let isolation = match text(ISOLATION) {
            Some(level) => SqlIsolation::parse(&level)
                .ok_or_else(|| wrong(ISOLATION, &SqlIsolation::NAMES.join(", ")))?,
            None => SqlIsolation::Serializable,
        };
        let reads_replicas = match text(REPLICA_READS).as_deref() {
            None | Some("off" | "false") => false,
            Some("on" | "true") => true,
            Some(_) => return Err(wrong(REPLICA_READS, "`on` or `off`")),
        };
        let wait = text(WAIT).map_or(Ok(0), |it| it.parse());
        let counts = text(WAIT_AOF).unwrap_or_else(|| "0".into());
        let (local, replicas) = counts.split_once([' ', ',']).unwrap_or((&counts, "0"));
        let wait_aof = local.parse().ok().filter(|local| *local <= 1).zip(replicas.parse().ok());
        let session = text(SESSION).unwrap_or_default();
        let session = session.split(';').map(str::trim).filter(|it| !it.is_empty());
        let session: Vec<String> = session.map(str::to_owned).collect();
        if self.describes_existing_cluster() && !session.iter().all(|it| changes_only_session(it)) {
            return Err(wrong(
                SESSION,
                "only `SET` statements for the session on a running server, without parentheses \
                 or a `;` inside quotes",
            ));
        }
        Ok(ClientSettingValues {
            isolation,
            session,
            reads_replicas,
            wait: wait.map_err(|_| wrong(WAIT, "a number of replicas"))?,
            wait_aof: wait_aof.ok_or_else(|| {
                wrong(WAIT_AOF, "`1` for the primary's disk, or `1,2` for two replicas' disks too")
            })?,
        })
    }
}

#[cfg(test)]
mod tests;
