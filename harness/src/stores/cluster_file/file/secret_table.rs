//! The `[secrets]` table of a cluster file: variables of which a plan has only the names.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Result;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::format::CommandVariables;
use super::setting_table::is_free_variable_name;
use crate::stores::SystemPlan;
use crate::stores::cluster_file::{ClusterFile, ClusterFileSettings};
use crate::support::exit::usage;
use crate::support::parse::path::normalize;
use crate::support::secrets::{RUN_SECRETS, RunSecrets, SecretMask, SecretValues, env_file};
use crate::support::server_url::credentials::known_passwords;

/// Where a run finds a secret: in `value`, `file`, the environment or `fallback`, in this order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct SecretSource {
    /// The name in the files and in the environment, if it differs from that of the secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    /// A literal value for tests. Every plan stores it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<String>,
    /// An env file that takes precedence over the environment, like Compose's `env_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) file: Option<PathBuf>,
    /// Whether quotes and `$` in `file` are ordinary characters.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) raw: bool,
    /// An env file for the variables that the environment lacks, like Compose's `.env`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fallback: Option<PathBuf>,
}

impl SecretSource {
    /// Returns the variables of `file` and those of `fallback`, for a cluster file in `dir`.
    pub(crate) fn read_files(&self, dir: &Path) -> [BTreeMap<String, String>; 2] {
        let read = |path: &Option<PathBuf>, is_raw, project: &_| {
            path.as_ref()
                .map(|it| env_file::read(&normalize(&dir.join(it)), is_raw, project))
                .unwrap_or_default()
        };
        let fallback = read(&self.fallback, false, &BTreeMap::new());
        [read(&self.file, self.raw, &fallback), fallback]
    }
}

impl ClusterFile {
    pub(in crate::stores::cluster_file) fn validate_secrets(&self) -> Result<(), String> {
        let is_taken = |name: &&String| {
            !is_free_secret_name(name) || self.settings.names().contains(&name.as_str())
        };
        self.secrets.keys().find(is_taken).map_or(Ok(()), |name| {
            Err(format!(
                "`secrets.{name}` is not free as the name of a variable; rename it, as in \
                 `MY_SECRET = {{ name = \"{name}\" }}`"
            ))
        })
    }

    /// Drops the secrets to which `written` refers, but only in the services that it omits.
    pub(in crate::stores::cluster_file) fn drop_omitted_secrets(&mut self, written: &str) {
        let rest = crate::support::codec::to_json(self).replace("${", "$");
        let is_needed = |name: &str| {
            rest.contains(&format!("${name}")) || !written.contains(&format!("${{{name}}}"))
        };
        self.secrets.retain(|name, _| is_needed(name));
    }

    /// Makes the paths of the env files start at `dir`, wherever the cluster file is.
    pub(crate) fn keep_env_files_in(&mut self, dir: &Path) {
        for source in self.secrets.values_mut() {
            source.file.iter_mut().chain(&mut source.fallback).for_each(|it| *it = dir.join(&it));
        }
    }

    /// Substitutes the secrets in a field of `[connection]`, which has no other variables.
    pub(in crate::stores::cluster_file) fn expand_secrets(&self, text: &str) -> String {
        CommandVariables::default().with_secrets(&self.secret_values).expand(text)
    }

    /// Returns the names of the secrets whose values the file does not have.
    pub(crate) fn outside_secrets(&self) -> Vec<&str> {
        let outside = self.secrets.iter().filter(|(_, it)| it.value.is_none());
        outside.map(|(key, it)| it.name.as_deref().unwrap_or(key)).collect()
    }

    /// Returns a mask for the file's literal `env` values and credentials, and for the given ones.
    pub(crate) fn literal_mask(
        &self,
        mut variables: Vec<(String, String)>,
        mut passwords: Vec<String>,
    ) -> SecretMask {
        let known = self.add_setting_variables(Default::default());
        for service in self.services() {
            let own =
                known.clone().with("NODE", service.id.clone()).with("ID", service.id[1..].into());
            variables.extend(service.environment(&own));
        }
        variables.extend(self.request_table().into_iter().flat_map(|it| it.literal_credentials()));
        passwords.extend(self.connection.credentials().password);
        passwords.retain(|it| !self.is_user_name(it));
        SecretMask::new(&variables, &passwords)
    }

    /// Returns whether `text` is the name of the built-in client's user, which is no secret.
    fn is_user_name(&self, text: &str) -> bool {
        self.login().and_then(|(protocol, user)| user.or(protocol.default_user())) == Some(text)
    }
}

/// Returns whether a secret may have this name, which commands also get in their environment.
pub(crate) fn is_free_secret_name(name: &str) -> bool {
    let is_own =
        ["BLOCK", "DRIVER", "HISTORY", "OTHER", "SEED", "SHARED", "TABLES"].contains(&name);
    is_free_variable_name(name)
        && !is_own
        && !name.starts_with("PYTHON")
        && !name.starts_with("OTHER_PEERS")
}

impl ClusterFileSettings {
    /// Returns the absolute paths of the env files that the secrets name.
    pub(crate) fn env_files(&self) -> BTreeSet<PathBuf> {
        let sources = self.cluster.secrets.values();
        let paths = sources.flat_map(|it| it.file.iter().chain(&it.fallback));
        paths.map(|path| normalize(&self.files.join(path))).collect()
    }

    /// Returns the values that this run read at its start, or reads them now.
    pub(in crate::stores::cluster_file) fn secret_values(&self) -> Result<SecretValues> {
        RUN_SECRETS
            .get()
            .map_or_else(|| Ok(self.read_secrets()?.values), |it| Ok(it.values.clone()))
    }

    /// Reads the secrets, or returns a usage error that names those which are missing.
    pub(crate) fn read_secrets(&self) -> Result<RunSecrets> {
        let (secrets, missing) = self.read_available_secrets();
        if missing.is_empty() {
            return Ok(secrets);
        }
        let hint = format!(
            "set them in the environment, or in their UTF-8 files; the paths start at `{}`",
            self.files.display()
        );
        Err(usage(format!("no value for the secrets {}", missing.join(", ")), hint))
    }

    /// Reads the secrets that have a value, and names the others.
    pub(crate) fn read_available_secrets(&self) -> (RunSecrets, Vec<String>) {
        let (mut values, mut missing, mut files) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
        for (key, source) in &self.cluster.secrets {
            let SecretSource { name, value, file, raw, fallback } = source;
            let [first, last] = files
                .entry((file, raw, fallback))
                .or_insert_with(|| source.read_files(&self.files));
            let name = name.as_ref().unwrap_or(key);
            let found = value.as_ref().or(first.get(name)).cloned().or(std::env::var(name).ok());
            match (found.or(last.get(name).cloned()), file.as_ref().or(fallback.as_ref())) {
                (Some(value), _) if value.contains(char::REPLACEMENT_CHARACTER) => {
                    missing.push(format!("{name} (it is not UTF-8)"))
                }
                (Some(value), _) => drop(values.insert(key.clone(), value)),
                (None, Some(file)) => missing.push(format!("{name} (from {})", file.display())),
                (None, None) => missing.push(name.clone()),
            }
        }
        // A script or a bind mount can bring along the other variables of these files.
        let beside = Some(self.files.join(".env")).filter(|path| path.is_file());
        let beside = beside.map(|path| env_file::read(&path, false, &BTreeMap::new()));
        let others = files.into_values().flatten().chain(beside).flatten();
        let mut variables = Vec::from_iter(values.clone().into_iter().chain(others));
        let mounts = self.cluster.services().into_iter().flat_map(|service| service.table.mounts);
        let mounted = Vec::from_iter(mounts.filter_map(|(target, mount)| {
            let name = format!("secrets/{}", target.strip_prefix("/run/secrets/")?);
            Some((name, crate::support::codec::read_file(self.files.join(mount.source?)).ok()?))
        }));
        variables.extend(mounted.clone());
        let declared = Vec::from_iter(values.clone().into_iter().chain(mounted));
        let mut cluster = self.cluster.clone();
        cluster.secret_values = values.into();
        let password = cluster.connection.credentials().password;
        let password = password.filter(|it| cluster.expand_secrets(it) != *it);
        let passwords = Vec::from_iter(
            known_passwords()
                .iter()
                .chain(&password)
                .map(|it| cluster.expand_secrets(it))
                .filter(|it| !cluster.is_user_name(it)),
        );
        let secrets = RunSecrets {
            declared: SecretMask::new(&declared, &passwords),
            in_files: SecretMask::new(&variables, &passwords),
            in_quotes: cluster.literal_mask(variables, passwords),
            values: cluster.secret_values,
        };
        (secrets, missing)
    }
}

impl SystemPlan {
    /// Returns [`ClusterFileSettings::read_secrets`], or `None` for a built-in system.
    pub(crate) fn read_secrets(&self) -> Result<Option<RunSecrets>> {
        let SystemPlan::ClusterFile(settings) = self else { return Ok(None) };
        settings.read_secrets().map(Some)
    }

    /// Reads the secrets for the run that this process executes, and hides them from now on.
    pub(crate) fn install_secrets(&self) -> Result<()> {
        if let Some(secrets) = self.read_secrets()? {
            RUN_SECRETS.get_or_init(|| secrets);
        }
        Ok(())
    }
}
