//! The tables `[http]`, `[grpc]`, `[tcp]` and `[command]` of a cluster file, which have the same
//! fields.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::bytes::Regex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::history::responses::ResponseMeaning;

use super::grpc::GrpcSchema;
use crate::stores::cluster_file::claims::OptionalOperation;
use crate::stores::cluster_file::format::ClusterFile;
use crate::stores::cluster_file::log_table::compile_regex;

/// A credential in a request: a header, a parameter, a JSON field or an option, with its value.
static CREDENTIAL: LazyLock<Regex> = LazyLock::new(|| {
    let name = r"(?:pass(?:word|wd)?|pwd|secret|token|auth(?:orization)?|cookie|api.?key)";
    let value = r#"["']?(?:(?:bearer|basic|token) )?([^\s"'&$]{4,})"#;
    compile_regex(&format!(r#"(?i)({name})["']?[:= ] *{value}"#)).expect("it is valid")
});

/// How the requests of a [`RequestTable`] reach a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestTransport {
    Http,
    Grpc,
    Tcp,
    Command,
}

impl RequestTransport {
    /// Returns the name of the table.
    pub(crate) fn name(self) -> &'static str {
        match self {
            RequestTransport::Http => "http",
            RequestTransport::Grpc => "grpc",
            RequestTransport::Tcp => "tcp",
            RequestTransport::Command => "command",
        }
    }
}

/// Selects responses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, deny_unknown_fields, expecting = "expected a number, a text or { regex = '…' }")]
#[schemars(rename = "Refusal")]
pub(crate) enum ResponseRule {
    /// A status code of HTTP or gRPC, or the exit code of a command.
    Status(u16),
    /// Text that the response contains. The empty text matches only an empty response.
    Text(String),
    /// A regular expression that matches part of the response.
    Regex {
        /// The expression, in which `^` and `$` match at each line.
        regex: String,
    },
}

/// Templates of requests, and rules for their responses. `$KEY` and `$VALUE` are replaced by the key
/// and the value. An HTTP request has a method and a path, then headers, an empty line and the body.
/// A gRPC request has a method and a message as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "HttpTable", expecting = "a table of requests", deny_unknown_fields)]
pub(crate) struct RequestTable {
    /// The request that reads the value of a key.
    pub(crate) read: String,
    /// The request that writes the value of a key.
    pub(crate) write: String,
    /// Where a response has the value: a JSON pointer, or a regular expression with one group. By
    /// default, the whole response is the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<String>,
    /// The responses that mean that the operation definitely failed and will never take effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) failed: Vec<ResponseRule>,
    /// The responses after which the operation may or may not take effect. This overrides every
    /// other rule.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) unknown: Vec<ResponseRule>,
    /// Whether `$KEY` is a positive integer instead of a name such as `k3`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) integer_keys: bool,
    /// The request that deletes a key. If it is set, default runs use deletes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) delete: Option<String>,
    /// The request that writes `$VALUE` only if the key holds `$EXPECTED`. If it is set, default
    /// runs use compare-and-set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cas: Option<String>,
    /// The request that writes `$VALUE` only if the key has no value. Without it, a client that
    /// expects no value sends a plain write instead of a compare-and-set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) create: Option<String>,
    /// The responses that mean that `cas` or `create` found another value and changed nothing. For
    /// HTTP, the default is 409 and 412.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mismatch: Option<Vec<ResponseRule>>,
    /// The responses that mean that an update succeeded. For HTTP, the default is any 2xx status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ok: Option<Vec<ResponseRule>>,
    /// The responses to a read or a delete that mean that the key has no value. For HTTP, the
    /// default is 404 and a response without a value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) absent: Option<Vec<ResponseRule>>,
    /// Where a response names the leader: a JSON pointer, or a regular expression with one group. A
    /// request that matches `failed` is sent again to that node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) leader_hint: Option<String>,
    /// For `[tcp]`: the text that follows each request. Defaults to a line feed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) request_end: Option<String>,
    /// For `[tcp]`: a regular expression for the end of a response. Defaults to a line feed. If it
    /// is empty, the first data that arrives is the response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) response_end: Option<String>,
    /// For `[grpc]`: the store's `.proto` file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) proto: Option<PathBuf>,
    /// For `[grpc]`: further directories in which to search the imports of `proto`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) import_paths: Vec<PathBuf>,
    /// For `[grpc]`: the metadata of each request, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) metadata: BTreeMap<String, String>,
}

impl RequestTable {
    /// Compiles `proto`, if the table has it. `dir` is the directory of the cluster file.
    pub(super) fn load_schema(&self, dir: &Path) -> Result<Option<GrpcSchema>, String> {
        let Some(proto) = &self.proto else { return Ok(None) };
        let import_paths = Vec::from_iter(self.import_paths.iter().map(|it| dir.join(it)));
        let schema = GrpcSchema::load(&dir.join(proto), &import_paths);
        schema.map(Some).map_err(|why| format!("`grpc.proto`: {why}"))
    }

    /// Returns the list that declares `meaning`, unless a default takes its place.
    pub(crate) fn rules_of(&self, meaning: ResponseMeaning) -> Option<Vec<ResponseRule>> {
        match meaning {
            ResponseMeaning::Ok => self.ok.clone(),
            ResponseMeaning::Absent => self.absent.clone(),
            ResponseMeaning::Mismatch => self.mismatch.clone(),
            ResponseMeaning::Failed => Some(self.failed.clone()),
            _ => None,
        }
    }

    /// Returns the requests with their names.
    pub(crate) fn requests_mut(&mut self) -> impl Iterator<Item = (&'static str, &mut String)> {
        let optional =
            [("delete", &mut self.delete), ("cas", &mut self.cas), ("create", &mut self.create)];
        let optional = optional.into_iter().filter_map(|(name, it)| Some((name, it.as_mut()?)));
        [("read", &mut self.read), ("write", &mut self.write)].into_iter().chain(optional)
    }

    /// Returns whether the table has a request for `operation`.
    pub(crate) fn has_template_for(&self, operation: OptionalOperation) -> bool {
        match operation {
            OptionalOperation::Cas => self.cas.is_some(),
            OptionalOperation::Delete => self.delete.is_some(),
        }
    }

    /// Returns the credentials that the requests spell out, each with its name.
    pub(in crate::stores::cluster_file) fn literal_credentials(mut self) -> Vec<(String, String)> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let metadata =
            Vec::from_iter(self.metadata.iter().map(|(name, it)| format!("{name}: {it}")));
        let requests = self.requests_mut().map(|(_, request)| &*request).chain(&metadata);
        let found = requests.flat_map(|it| CREDENTIAL.captures_iter(it.as_bytes()));
        found.map(|it| (text(&it[1]), text(&it[2]))).collect()
    }
}

impl ClusterFile {
    /// Returns the transport of each table of requests. A valid file has at most one.
    pub(crate) fn request_transports(&self) -> impl Iterator<Item = RequestTransport> + use<> {
        let all = [
            self.http.as_ref().map(|_| RequestTransport::Http),
            self.grpc.as_ref().map(|_| RequestTransport::Grpc),
            self.tcp.as_ref().map(|_| RequestTransport::Tcp),
            self.command.as_ref().map(|_| RequestTransport::Command),
        ];
        all.into_iter().flatten()
    }

    pub(crate) fn request_transport(&self) -> Option<RequestTransport> {
        self.request_transports().next()
    }

    /// Returns `[http]`, `[grpc]`, `[tcp]` or `[command]`.
    pub(crate) fn request_table(&self) -> Option<RequestTable> {
        [&self.http, &self.grpc, &self.tcp, &self.command].into_iter().flatten().next().cloned()
    }

    /// Returns the `.proto` file of `[grpc]` and its imports, for a cluster file in `dir`.
    pub(crate) fn proto_files(&self, dir: &Path) -> Vec<PathBuf> {
        match self.grpc.as_ref().map(|table| table.load_schema(dir)) {
            Some(Ok(Some(schema))) => schema.files,
            _ => Vec::new(),
        }
    }

    /// Checks the table of requests, if there is one.
    pub(in crate::stores::cluster_file) fn validate_request_table(&self) -> Result<(), String> {
        let Some((mut table, transport)) = self.request_table().zip(self.request_transport())
        else {
            return Ok(());
        };
        let name = transport.name();
        for (field, text) in table.requests_mut() {
            let variables = match field {
                "read" | "delete" => &["KEY"][..],
                "cas" => &["KEY", "VALUE", "EXPECTED"],
                _ => &["KEY", "VALUE"],
            };
            let text = text.replace("${", "$");
            if let Some(missing) = variables.iter().find(|it| !text.contains(&format!("${it}"))) {
                return Err(format!("`{name}.{field}` must contain `${missing}`"));
            }
        }
        if table.cas.is_none() && (table.create.is_some() || table.mismatch.is_some()) {
            return Err(format!("`{name}.create` and `{name}.mismatch` require `{name}.cas`"));
        }
        if table.integer_keys && self.describes_existing_cluster() {
            return Err(format!(
                "`{name}.integer_keys` cannot be used with `nodes`: only a prefix keeps the keys of a run apart from your data"
            ));
        }
        let has_ends = table.request_end.is_some() || table.response_end.is_some();
        if has_ends && transport != RequestTransport::Tcp {
            return Err(format!(
                "`request_end` and `response_end` are for `[tcp]`, not `[{name}]`"
            ));
        }
        let has_grpc_fields =
            table.proto.is_some() || !table.import_paths.is_empty() || !table.metadata.is_empty();
        if transport == RequestTransport::Grpc && table.proto.is_none() {
            return Err("`grpc` needs `proto`, the path of the store's `.proto` file".into());
        }
        if transport != RequestTransport::Grpc && has_grpc_fields {
            return Err(format!(
                "`proto`, `import_paths` and `metadata` are for `[grpc]`, not `[{name}]`"
            ));
        }
        let mut updates = self.operations.iter().flatten().filter_map(|it| it.as_update());
        if let Some(operation) = updates.find(|it| !table.has_template_for(*it)) {
            return Err(format!(
                "`operations` lists `{0}`, but `[{name}]` has no request for it; add `{name}.{0}`",
                operation.name()
            ));
        }
        super::ResponseRules::new(transport, &table, &self.inferred_rules).map(drop)
    }
}
