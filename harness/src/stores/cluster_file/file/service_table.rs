//! The `[service.NAME]` tables of a cluster file (docs/cluster-file.md).
//!
//! A service with a `role` is one node of that role. A service without one is auxiliary: it has an
//! address and a log, but the plan does not list it, so no fault can target it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::stores::cluster_file::ClusterFileDuration;
use crate::stores::stop::ShutdownSignal;

/// One node, or an auxiliary process, with its own name and settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ServiceTable {
    /// The role of which this service is a node. No fault targets a service without a role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) role: Option<String>,
    /// Whether the service runs once and finishes. The set-up waits until it has exited with 0.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) once: bool,
    /// For a service without a role: whether the run goes on if it fails during the set-up.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) optional: bool,
    /// Whether the service is a store, whose unexpected exit is a violation whatever `restart` says.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) store: bool,
    /// The container image. Defaults to that of the role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) image: Option<String>,
    /// A shell command that starts the service, instead of `entrypoint` and `command`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) run: Option<String>,
    /// Replaces the image's entry point, and discards the image's command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) entrypoint: Option<Vec<String>>,
    /// Replaces the image's command, which follows the entry point.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) command: Option<Vec<String>>,
    /// Replaces the image's user, as `USER` or `USER:GROUP`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    /// Replaces the image's working directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) workdir: Option<String>,
    /// Whether standard input stays open, which keeps a shell without a script running.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) stdin_open: bool,
    /// The host name. Defaults to the service's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hostname: Option<String>,
    /// Further names that resolve to the service's address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) aliases: Vec<String>,
    /// A fixed IPv4 address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<Ipv4Addr>,
    /// The port of this node, if it differs from that of its role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port: Option<u16>,
    /// Environment variables.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) env: BTreeMap<String, String>,
    /// Bind mounts, volumes and tmpfs mounts, by their path in the container.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) mounts: BTreeMap<String, MountTable>,
    /// Templates of configuration files, by their path.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) config: BTreeMap<String, String>,
    /// A command that runs inside the service, and exits with 0 once it is healthy. Defaults to the
    /// image's health check; `[]` turns that off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) health: Option<ServiceCommand>,
    /// The time limit of one health check. Defaults to `30s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) health_timeout: Option<ClusterFileDuration>,
    /// How long the service may take to become ready, or to finish. Defaults to `60s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) start_timeout: Option<ClusterFileDuration>,
    /// The signal that stops a node cleanly in an upgrade. Defaults to the image's `STOPSIGNAL`, or
    /// `SIGTERM`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stop_signal: Option<ShutdownSignal>,
    /// How long a node may take to stop before it is killed. Defaults to `10s` plus `returns`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stop_grace_period: Option<ClusterFileDuration>,
    /// The services that must have started, be healthy or have completed before the first start.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) depends_on: BTreeMap<String, StartCondition>,
    /// Commands that run inside the service after its first start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) post_start: Vec<PostStartHook>,
    /// When to start the service again after it has exited by itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) restart: Option<RestartPolicy>,
    /// Features that the service needs, but Squall lacks. Squall refuses to run such a service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) unsupported: Vec<String>,
}

/// A command that runs inside a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a shell command, or a list of arguments")]
pub(crate) enum ServiceCommand {
    /// A line for the service's `/bin/sh`.
    Shell(String),
    /// A program and its arguments.
    Words(Vec<String>),
}

/// A command that runs inside a service after its first start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PostStartHook {
    /// The command, which must exit with 0.
    pub(crate) command: ServiceCommand,
    /// The user. Defaults to that of the service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
}

/// The state that a service must reach before another one starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum StartCondition {
    /// Its process has started.
    Started,
    /// Its health check has passed or, if it has none, it is ready.
    Healthy,
    /// It has exited with 0.
    Completed,
}

/// When a service is started again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RestartPolicy {
    /// Never.
    No,
    /// After an exit code other than 0.
    OnFailure,
    /// After any exit.
    Always,
}

/// A mount in a service's container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct MountTable {
    /// The kind of the mount.
    #[serde(rename = "type")]
    pub(crate) kind: MountKind,
    /// For `bind`, a path relative to the cluster file. For `volume`, a name by which services
    /// share it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) source: Option<String>,
    /// Whether the service cannot write to the mount.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) read_only: bool,
    /// For `bind`: the size limit of the source, in MB. Defaults to 256.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) limit_mb: Option<u64>,
    /// For `tmpfs`: mount options, such as `size=64m,mode=1777`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) options: Option<String>,
}

/// The kind of a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum MountKind {
    /// A copy of a file or directory of the host.
    Bind,
    /// A directory that starts with the image's files.
    Volume,
    /// Memory, which is empty at each start.
    Tmpfs,
}

impl MountTable {
    pub(crate) fn new(kind: MountKind, source: Option<String>) -> MountTable {
        MountTable { kind, source, read_only: false, limit_mb: None, options: None }
    }
}

impl ServiceCommand {
    /// Reads a health check in Docker's notation, such as `["CMD-SHELL", "…"]`. Returns `None` if
    /// `test` is empty, which leaves the choice to the image.
    pub(crate) fn from_health_test(test: &[String]) -> Option<ServiceCommand> {
        let (kind, words) = test.split_first()?;
        Some(match kind.as_str() {
            "CMD-SHELL" => ServiceCommand::Shell(words.join(" ")),
            "CMD" => ServiceCommand::Words(words.to_vec()),
            _ => ServiceCommand::Words(Vec::new()),
        })
    }

    pub(crate) fn to_words(&self) -> Vec<String> {
        match self {
            ServiceCommand::Shell(line) => vec!["/bin/sh".into(), "-c".into(), line.clone()],
            ServiceCommand::Words(words) => words.clone(),
        }
    }

    fn texts_mut(&mut self) -> &mut [String] {
        match self {
            ServiceCommand::Shell(line) => std::slice::from_mut(line),
            ServiceCommand::Words(words) => words,
        }
    }
}

impl ServiceTable {
    /// Fills in the fields that this table omits from `base`. Tables are merged entry by entry.
    pub(in crate::stores::cluster_file) fn inherit(&mut self, base: ServiceTable) {
        if self.run.is_some() || self.entrypoint.is_some() || self.command.is_some() {
            let own = self.run.is_none();
            self.entrypoint = self.entrypoint.take().or(base.entrypoint.filter(|_| own));
            self.command = self.command.take().or(base.command.filter(|_| own));
        } else {
            (self.run, self.entrypoint, self.command) = (base.run, base.entrypoint, base.command);
        }
        macro_rules! inherit {
            ($($option:ident)*; $($table:ident)*; $($list:ident)*) => {
                $(self.$option = self.$option.take().or(base.$option);)*
                $(self.$table = base.$table.into_iter().chain(self.$table.clone()).collect();)*
                $(self.$list.splice(..0, base.$list);)*
            };
        }
        inherit!(
            image user workdir hostname address port health health_timeout start_timeout restart
                stop_signal stop_grace_period;
            env mounts config depends_on;
            aliases post_start unsupported
        );
        self.once |= base.once;
        self.optional |= base.optional;
        self.store |= base.store;
        self.stdin_open |= base.stdin_open;
    }

    /// Returns each text in which variables are replaced, with the name of its field.
    pub(crate) fn templates_mut(&mut self) -> Vec<(String, &mut String)> {
        let hooks = self.post_start.iter_mut().map(|it| ("post_start", it.command.texts_mut()));
        let lists = [
            ("run", self.run.as_mut_slice()),
            ("entrypoint", self.entrypoint.as_deref_mut().unwrap_or_default()),
            ("command", self.command.as_deref_mut().unwrap_or_default()),
            ("health", self.health.as_mut().map(ServiceCommand::texts_mut).unwrap_or_default()),
        ];
        let mut all = Vec::new();
        for (field, texts) in lists.into_iter().chain(hooks) {
            all.extend(texts.iter_mut().map(|text| (field.to_owned(), text)));
        }
        for (field, table) in [("env", &mut self.env), ("config", &mut self.config)] {
            all.extend(table.iter_mut().map(|(key, text)| (format!("{field}.{key:?}"), text)));
        }
        all
    }
}
