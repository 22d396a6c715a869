//! The JSON that `docker compose config --format json` prints. Compose has expanded all short forms.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::Deserialize;
use serde_json::{Map, Value};

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ComposeProject {
    pub(super) name: String,
    pub(super) services: BTreeMap<String, ComposeService>,
    pub(super) volumes: BTreeMap<String, Value>,
    pub(super) networks: BTreeMap<String, Value>,
    pub(super) secrets: BTreeMap<String, Value>,
    pub(super) configs: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ComposeService {
    pub(super) image: Option<String>,
    pub(super) build: Option<Value>,
    pub(super) entrypoint: Option<Vec<String>>,
    pub(super) command: Option<Vec<String>>,
    pub(super) user: Option<String>,
    pub(super) working_dir: Option<String>,
    pub(super) stdin_open: bool,
    pub(super) tty: bool,
    pub(super) hostname: Option<String>,
    pub(super) domainname: Option<String>,
    pub(super) container_name: Option<String>,
    pub(super) networks: BTreeMap<String, Option<ComposeAttachment>>,
    pub(super) links: Vec<String>,
    pub(super) extra_hosts: Value,
    /// A variable without a value is one that the caller's environment lacks.
    pub(super) environment: BTreeMap<String, Option<String>>,
    pub(super) volumes: Vec<ComposeMount>,
    pub(super) tmpfs: Vec<String>,
    pub(super) secrets: Vec<ComposeFileGrant>,
    pub(super) configs: Vec<ComposeFileGrant>,
    pub(super) healthcheck: Option<ComposeHealthCheck>,
    pub(super) depends_on: BTreeMap<String, ComposeDependency>,
    pub(super) post_start: Vec<Map<String, Value>>,
    pub(super) restart: Option<String>,
    pub(super) stop_signal: Option<String>,
    pub(super) stop_grace_period: Value,
    pub(super) scale: Option<u32>,
    pub(super) deploy: Map<String, Value>,
    pub(super) ports: Vec<Map<String, Value>>,
    pub(super) expose: Vec<Value>,
    pub(super) labels: BTreeMap<String, String>,
    /// All other keys, each of which is either ignored or refused.
    #[serde(flatten)]
    pub(super) other: Map<String, Value>,
}

/// The settings of a service in one network.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ComposeAttachment {
    pub(super) aliases: Vec<String>,
    pub(super) ipv4_address: Option<Ipv4Addr>,
    #[serde(flatten)]
    pub(super) other: Map<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ComposeMount {
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) source: Option<String>,
    pub(super) target: String,
    pub(super) read_only: bool,
    pub(super) volume: Map<String, Value>,
    pub(super) tmpfs: Value,
}

/// A secret or a config that a service gets as a file.
#[derive(Debug, Deserialize)]
pub(super) struct ComposeFileGrant {
    pub(super) source: String,
    pub(super) target: Option<String>,
    /// The owner and the mode.
    #[serde(flatten)]
    pub(super) other: Map<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ComposeHealthCheck {
    pub(super) test: Vec<String>,
    pub(super) disable: bool,
    pub(super) timeout: Value,
    pub(super) interval: Value,
    pub(super) start_period: Value,
    pub(super) retries: Option<u64>,
}

#[derive(Debug, Deserialize)]
pub(super) struct ComposeDependency {
    pub(super) condition: String,
    pub(super) required: Option<bool>,
}

/// Returns the text that a string in the JSON stands for. Compose prints `$` as `$$`.
pub(super) fn literal(text: &str) -> String {
    text.replace("$$", "$")
}

/// Returns a string of the JSON as a template of a cluster file, in which no variable is replaced.
pub(super) fn template(text: &str) -> String {
    literal(text).replace('$', "$$")
}

/// Reads a duration as Go prints it, such as `1m30s`, or a number of nanoseconds.
pub(super) fn duration_ms(value: &Value) -> Option<u64> {
    let Some(mut rest) = value.as_str() else { return value.as_u64().map(|ns| ns / 1_000_000) };
    let mut total = 0.0;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, tail) =
            tail.split_at(tail.find(|it: char| it.is_ascii_digit()).unwrap_or(tail.len()));
        let units = [("h", 3.6e6), ("m", 6e4), ("s", 1e3), ("ms", 1.0)];
        total += number.parse::<f64>().ok()?
            * units.iter().find(|it| it.0 == unit).map_or(0.0, |it| it.1);
        rest = tail;
    }
    Some(total as u64)
}
