//! Turns the URL of a running database into the cluster file that it stands for.

use std::path::Path;

use serde_json::{Map, Value, json};

use crate::stores::cluster_file::protocol::{ISOLATION, client_setting_names};
use crate::stores::cluster_file::{ClusterFile, ClusterFileSettings};
use crate::stores::protocols::SqlIsolation;
use crate::support::codec;
use crate::support::server_url::{ServerUrl, WireProtocol, credentials};
use crate::support::spelling::suggest_or_list;

/// The parameters of every protocol. Each is the field of the same name in a cluster file.
const PARAMETERS: [&str; 8] =
    ["tls", "ca", "cert", "key", "cleartext_password", "promises", "rate", "region"];

/// Parameters of other clients that have no bearing on a test.
const IGNORED_PARAMETERS: &str = "application_name fallback_application_name client_encoding \
    charset connect_timeout keepalives keepalives_count keepalives_idle keepalives_interval \
    tcp_user_timeout sslcompression sslsni load_balance_hosts";

/// Returns whether a parameter asks for nothing that Squall does not do anyway.
fn is_redundant(name: &str, value: &str) -> bool {
    match name {
        "target_session_attrs" => ["any", "read-write", "primary"].contains(&value),
        "channel_binding" | "gssencmode" => ["disable", "prefer"].contains(&value),
        _ => IGNORED_PARAMETERS.split(' ').any(|it| it == name),
    }
}

/// Returns what replaces a parameter of libpq.
fn replacement_of(name: &str) -> Option<&'static str> {
    Some(match name {
        "host" | "hostaddr" | "port" | "dbname" | "service" => {
            "write the address and the database as in `postgres://USER@HOST:PORT/DATABASE`"
        }
        "options" => "remove it; write `-c NAME=VALUE` as `--set \"session=set NAME = 'VALUE'\"`",
        "target_session_attrs" => "remove it; `replica_reads=on` lets replicas answer reads",
        "passfile" => "remove it, and put the password into `PGPASSWORD`",
        _ => return None,
    })
}

/// Translates the parameters that libpq and MySQL's clients have for TLS.
fn standard_parameter<'a>(name: &'a str, value: &'a str) -> (&'a str, &'a str) {
    match (name, &*value.to_ascii_lowercase()) {
        // Squall never falls back from one kind of connection to another.
        ("sslmode" | "ssl-mode", "disable" | "disabled" | "allow" | "prefer" | "preferred") => {
            ("tls", "off")
        }
        ("sslmode" | "ssl-mode", "verify-ca" | "verify_ca") => ("tls", "verify-ca"),
        ("sslmode" | "ssl-mode", _) | ("tls" | "ssl", "true" | "on") => ("tls", "verify"),
        ("tls" | "ssl", "false") => ("tls", "off"),
        ("channel_binding", "require") => (name, "true"),
        ("sslrootcert" | "ssl-ca", "system") => ("tls", "verify"),
        ("sslrootcert" | "ssl-ca", _) => ("ca", value),
        ("sslcert" | "ssl-cert", _) => ("cert", value),
        ("sslkey" | "ssl-key", _) => ("key", value),
        _ => (name, value),
    }
}

impl ClusterFileSettings {
    /// # Errors
    /// If the URL or one of its parameters is invalid.
    pub(crate) fn from_url(text: &str) -> Result<ClusterFileSettings, String> {
        let url = ServerUrl::parse(text)?;
        let protocol = url.protocol;
        credentials::remember((protocol, url.user.as_deref()), &url.addresses, &url.credentials);
        let (is_s3, mut settings) = (protocol == WireProtocol::S3, Map::new());
        let mut file = json!({ "protocol": protocol.name(), "nodes": url.addresses });
        let mut connection = json!({ "user": url.user });
        connection[if is_s3 { "bucket" } else { "database" }] = url.path.into();
        if url.has_tls_scheme || (is_s3 && url.addresses[0].ends_with(":443")) {
            connection["tls"] = "verify".into();
        }
        for (name, value) in url.parameters.iter().filter(|it| !is_redundant(&it.0, &it.1)) {
            let (name, value) = standard_parameter(name, value);
            let wrong = |expected: &str| format!("`{name}={value}` is invalid; use {expected}");
            match name {
                "ca" | "cert" | "key" => {
                    let path =
                        std::path::absolute(value).map_err(|_| wrong("the path of a file"))?;
                    connection[name] = path.to_string_lossy().into();
                }
                "tls" | "region" => connection[name] = value.into(),
                "cleartext_password" | "channel_binding" => {
                    connection[name] =
                        value.parse::<bool>().map_err(|_| wrong("`true` or `false`"))?.into();
                }
                "promises" => file[name] = value.into(),
                "rate" => file[name] = value.parse::<u32>().map_err(|_| wrong("a number"))?.into(),
                _ if client_setting_names(protocol).contains(&name) => {
                    settings.insert(name.into(), json!([value]));
                }
                _ => {
                    let known = [&PARAMETERS[..], client_setting_names(protocol)].concat();
                    return Err(match replacement_of(name) {
                        Some(fix) => format!("the parameter `{name}` is not supported; {fix}"),
                        None => format!(
                            "remove the unknown parameter `{name}`{}",
                            suggest_or_list(name, &known)
                        ),
                    });
                }
            }
        }
        if protocol.is_sql() {
            settings.entry(ISOLATION).or_insert_with(|| json!(SqlIsolation::NAMES));
        }
        (file["connection"], file["settings"]) = (connection, Value::Object(settings));
        let mut cluster: ClusterFile = codec::from_value(&file).map_err(|it| it.to_string())?;
        cluster.apply_protocol_defaults(false);
        if file.get("promises").is_some() {
            cluster.choose_guarantee(cluster.promises.clone());
        }
        cluster.validate()?;
        Ok(ClusterFileSettings {
            name: format!("{}-live", protocol.name()),
            nodes: u32::try_from(cluster.nodes.len()).unwrap_or(u32::MAX),
            // A URL has no commands, so any directory that always exists will do.
            files: Path::new("/").into(),
            cluster,
            programs: Default::default(),
        })
    }
}
