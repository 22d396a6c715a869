//! The `[connection]` table of a cluster file: how a built-in client logs in.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::stores::SystemPlan;
use crate::stores::cluster_file::ClusterFile;
use crate::support::server_url::WireProtocol;
use crate::support::server_url::credentials::{self, ServerCredentials};

/// Whether a built-in client uses TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(in crate::stores::cluster_file) enum TlsMode {
    /// No encryption.
    Off,
    /// TLS, with a check of the server's certificate and name.
    Verify,
    /// TLS, with a check that the authority in `ca` has issued the certificate, for any name.
    VerifyCa,
    /// TLS with any certificate.
    Unverified,
}

/// How the built-in client logs in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConnectionTable {
    /// The user. Defaults to `postgres` for PostgreSQL and `root` for MySQL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) user: Option<String>,
    /// The password.
    #[serde(default, deserialize_with = "text_or_number", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("type" = ["string", "integer", "null"]))]
    pub(in crate::stores::cluster_file) password: Option<String>,
    /// The secret key of S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secret_key: Option<String>,
    /// The access key of S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) access_key: Option<String>,
    /// The database: a name, or a number for Redis.
    #[serde(default, deserialize_with = "text_or_number", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("type" = ["string", "integer", "null"]))]
    pub(in crate::stores::cluster_file) database: Option<String>,
    /// The bucket of S3. Defaults to `squall` on nodes that Squall starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) bucket: Option<String>,
    /// The region of S3. Defaults to `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) region: Option<String>,
    /// Whether to use TLS. Defaults to `verify` if there are certificates, and otherwise to `off`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) tls: Option<TlsMode>,
    /// A PEM file with the certificate authorities to trust instead of the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) ca: Option<PathBuf>,
    /// A PEM file with the client's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) cert: Option<PathBuf>,
    /// A PEM file with the key of the client's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) key: Option<PathBuf>,
    /// Whether the password may be sent in clear text without verified TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::stores::cluster_file) cleartext_password: bool,
    /// Whether a PostgreSQL login must use SCRAM with channel binding.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::stores::cluster_file) channel_binding: bool,
}

/// Reads a string or an integer. The error does not repeat the value, which may be a password.
fn text_or_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        Value::Number(number) if !number.is_f64() => Ok(Some(number.to_string())),
        _ => Err(serde::de::Error::custom("expected a string; put the value in quotes")),
    }
}

impl ConnectionTable {
    pub(in crate::stores::cluster_file) fn is_empty(&self) -> bool {
        *self == ConnectionTable::default()
    }

    pub(crate) fn credentials(&self) -> ServerCredentials {
        let password = self.password.clone().or_else(|| self.secret_key.clone());
        let access_key = self.access_key.clone();
        ServerCredentials { password, access_key, session_token: None }
    }

    fn validate_identity(&self) -> Result<(), String> {
        if self.cert.is_some() != self.key.is_some() {
            return Err("`connection.cert` and `connection.key` must be set together".into());
        }
        Ok(())
    }

    pub(in crate::stores::cluster_file) fn validate_for_grpc(&self) -> Result<(), String> {
        let login = ConnectionTable { tls: None, ca: None, cert: None, key: None, ..self.clone() };
        if !login.is_empty() {
            return Err(
                "with `[grpc]`, `connection` has only `tls`, `ca`, `cert` and `key`; put a \
                        token into `grpc.metadata`"
                    .into(),
            );
        }
        self.validate_identity()
    }

    pub(in crate::stores::cluster_file) fn validate(
        &self,
        protocol: WireProtocol,
        is_live: bool,
    ) -> Result<(), String> {
        let is_s3 = protocol == WireProtocol::S3;
        let misplaced = [
            ("user", is_s3 && self.user.is_some(), "`access_key`"),
            ("database", is_s3 && self.database.is_some(), "`bucket`"),
            ("access_key", !is_s3 && self.access_key.is_some(), "`user`"),
            ("bucket", !is_s3 && self.bucket.is_some(), "`database`"),
            ("region", !is_s3 && self.region.is_some(), "no region"),
            (
                "channel_binding",
                protocol != WireProtocol::Postgres && self.channel_binding,
                "`tls`",
            ),
        ];
        if let Some((field, _, instead)) = misplaced.iter().find(|(_, is_set, _)| *is_set) {
            let name = protocol.name();
            return Err(format!("`connection.{field}` does not apply to {name}; use {instead}"));
        }
        self.validate_identity()?;
        let lacks_name = match protocol {
            WireProtocol::S3 => is_live && self.bucket.is_none(),
            WireProtocol::Mysql => is_live && self.database.is_none(),
            WireProtocol::Postgres | WireProtocol::Redis => false,
        };
        let what = if is_s3 { "bucket" } else { "database" };
        match lacks_name {
            true => Err(format!(
                "no {what} is named; set `connection.{what}`, or use a URL such as \
                 `{}://HOST:PORT/{}`",
                protocol.name(),
                what.to_uppercase()
            )),
            false => Ok(()),
        }
    }
}

impl SystemPlan {
    /// Returns [`ClusterFile::server_url`] if the system is a cluster file.
    pub(crate) fn server_url(&self) -> Option<String> {
        let SystemPlan::ClusterFile(file) = self else { return None };
        file.cluster.server_url()
    }
}

impl ClusterFile {
    /// Returns the protocol and the user, which identify a login together with an address.
    pub(crate) fn login(&self) -> Option<(WireProtocol, Option<&str>)> {
        Some((self.protocol()?, self.connection.user.as_deref()))
    }

    /// Returns each entry of `nodes` as `HOST:PORT`.
    pub(crate) fn server_addresses(&self) -> Vec<String> {
        let format = |(host, port): (&str, u16)| match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        };
        self.parse_hosts().unwrap_or_default().into_iter().map(format).collect()
    }

    /// Takes a running cluster's credentials out of the file, so that they are never stored.
    /// Returns whether there were any.
    pub(crate) fn move_credentials_to_memory(&mut self) -> bool {
        let found = self.connection.credentials();
        let Some(login) = self.login().filter(|_| self.describes_existing_cluster()) else {
            return false;
        };
        credentials::remember(login, &self.server_addresses(), &found);
        let table = &mut self.connection;
        (table.password, table.access_key, table.secret_key) = (None, None, None);
        !found.is_empty()
    }

    /// Returns a URL that names the servers of a running cluster with a built-in client.
    pub(crate) fn server_url(&self) -> Option<String> {
        let (protocol, user) = self.login().filter(|_| self.describes_existing_cluster())?;
        let user = user.unwrap_or_default().replace('%', "%25").replace(':', "%3A");
        let addresses = self.server_addresses().join(",");
        Some(format!("{}://{}{addresses}", protocol.name(), protocol.format_login(&user)))
    }
}
