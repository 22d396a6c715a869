//! The client for `[http]`, `[grpc]`, `[tcp]` and `[command]`: request templates and rules for their
//! responses, over one of four transports (docs/cluster-file.md).

mod basis;
mod client;
mod command;
mod embedded_error;
mod grpc;
mod http;
mod inferred;
mod rules;
mod table;
mod tcp;
#[cfg(test)]
mod tests;
pub(in crate::stores::cluster_file) mod wording;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use squall_workloads::{ClientFunction, ClientOperation, OperationArgument};

pub(in crate::stores::cluster_file) use self::client::{
    RequestClient, add_leader_hint_or_fail_read,
};
use self::command::CommandGate;
pub(crate) use self::grpc::propose_grpc_table;
use self::grpc::{GrpcRequestTemplate, GrpcSchema};
use self::http::HttpRequestTemplate;
pub(in crate::stores::cluster_file) use self::http::encode_path;
pub(crate) use self::inferred::InferredRules;
pub(crate) use self::rules::{ERROR_IN_RESPONSE, UNMATCHED_RESPONSE};
pub(in crate::stores::cluster_file) use self::rules::{ResponseRules, parse_json_value};
pub(crate) use self::table::{RequestTable, RequestTransport, ResponseRule};
use self::tcp::TcpFraming;
use crate::stores::cluster_file::format::{ClusterFile, CommandVariables};

/// The next value of `$REQUEST_ID`, for stores that deduplicate requests.
static NEXT_REQUEST_ID: AtomicU64 = AtomicU64::new(1);

/// A request in the form that its transport needs.
#[derive(Debug)]
enum RequestTemplate {
    Http(HttpRequestTemplate),
    Grpc(GrpcRequestTemplate),
    Line(String),
    Command(String),
}

impl RequestTemplate {
    fn parse(transport: RequestTransport, text: &str) -> Result<RequestTemplate, String> {
        let first_line = text.trim_start().lines().next().unwrap_or_default();
        match transport {
            RequestTransport::Command => Ok(RequestTemplate::Command(text.into())),
            _ if first_line.contains(r"\n") => Err(format!(
                "in single quotes, TOML leaves \\n as two characters; write the request in double \
                 quotes: {}",
                serde_json::Value::from(text.replace(r"\n", "\n").replace(r"\r", "\r"))
            )),
            RequestTransport::Http => HttpRequestTemplate::parse(text).map(RequestTemplate::Http),
            _ => Ok(RequestTemplate::Line(text.into())),
        }
    }
}

/// A store's request templates and the rules for interpreting its responses.
#[derive(Debug)]
pub(in crate::stores::cluster_file) struct RequestProtocol {
    /// By the name of their field.
    templates: BTreeMap<&'static str, RequestTemplate>,
    /// They change only during the opening exchange.
    rules: Mutex<Arc<ResponseRules>>,
    has_integer_keys: bool,
    /// With `integer_keys`, the number of each key that was used.
    key_numbers: Mutex<BTreeMap<String, usize>>,
    framing: TcpFraming,
    commands: CommandGate,
}

impl RequestProtocol {
    /// Parses the table of requests, if the cluster file in `dir` has one.
    ///
    /// # Errors
    /// If a field is invalid; the message names it.
    pub(in crate::stores::cluster_file) fn from_cluster_file(
        file: &ClusterFile,
        dir: &Path,
    ) -> Result<Option<RequestProtocol>, String> {
        let Some((table, transport)) = file.request_table().zip(file.request_transport()) else {
            return Ok(None);
        };
        let schema: Option<GrpcSchema> = table.load_schema(dir)?;
        let mut templates = BTreeMap::new();
        for (field, text) in table.clone().requests_mut() {
            let parsed = match &schema {
                Some(it) => GrpcRequestTemplate::parse(text, it, &table).map(RequestTemplate::Grpc),
                None => RequestTemplate::parse(transport, text),
            };
            let named = |why: String| format!("`{}.{field}`: {why}", transport.name());
            templates.insert(field, parsed.map_err(named)?);
        }
        let rules = ResponseRules::new(transport, &table, &file.inferred_rules)?;
        Ok(Some(RequestProtocol {
            templates,
            rules: Mutex::new(Arc::new(rules)),
            has_integer_keys: table.integer_keys,
            framing: TcpFraming::new(&table),
            key_numbers: Mutex::default(),
            commands: CommandGate::new(),
        }))
    }

    fn lock_rules(&self) -> MutexGuard<'_, Arc<ResponseRules>> {
        self.rules.lock().expect("no holder of this lock panics")
    }

    pub(in crate::stores::cluster_file) fn rules(&self) -> Arc<ResponseRules> {
        Arc::clone(&self.lock_rules())
    }

    /// Uses `proved` for the fields that the file leaves out. Returns whether a rule has changed.
    pub(in crate::stores::cluster_file) fn add_inferred_rules(
        &self,
        proved: InferredRules,
    ) -> bool {
        self.change_inferred_rules(|older| proved.or(older))
    }

    /// Returns whether there were any.
    pub(in crate::stores::cluster_file) fn forget_inferred_rules(&self) -> bool {
        self.change_inferred_rules(|_| InferredRules::default())
    }

    fn change_inferred_rules(&self, change: impl FnOnce(InferredRules) -> InferredRules) -> bool {
        let mut rules = self.lock_rules();
        match rules.with_inferred(&change(rules.inferred.clone())) {
            Ok(changed) if changed.inferred != rules.inferred => {
                *rules = Arc::new(changed);
                true
            }
            _ => false,
        }
    }

    /// Returns a warning if the commands that have run so far were slow.
    pub(in crate::stores::cluster_file) fn warning(&self) -> Option<String> {
        self.commands.warning()
    }

    /// Returns the template for `operation` and the variables to expand it with, or `None` if the
    /// table has no such request.
    fn template_for(
        &self,
        operation: &ClientOperation,
        variables: CommandVariables,
    ) -> Option<(&RequestTemplate, CommandVariables)> {
        let (field, expected, value) = match (operation.f, operation.argument) {
            (ClientFunction::Read, _) => ("read", None, None),
            (ClientFunction::Write, OperationArgument::Value(it)) => ("write", None, Some(it)),
            (ClientFunction::Write, OperationArgument::None) => ("delete", None, None),
            (ClientFunction::Cas, OperationArgument::Pair(None, it)) => ("create", None, Some(it)),
            (ClientFunction::Cas, OperationArgument::Pair(old, it)) => ("cas", old, Some(it)),
            _ => return None,
        };
        let id = NEXT_REQUEST_ID.fetch_add(1, Ordering::Relaxed).to_string();
        let mut variables =
            variables.with("KEY", self.key_text(&operation.key)).with("REQUEST_ID", id);
        for (name, number) in [("EXPECTED", expected), ("VALUE", value)] {
            variables = number
                .into_iter()
                .fold(variables, |all, it| all.with(name, operation.value_text(it)));
        }
        Some((self.templates.get(field)?, variables))
    }

    /// Returns the value of `$KEY`.
    pub(in crate::stores::cluster_file) fn key_text(&self, key: &str) -> String {
        if !self.has_integer_keys {
            return key.to_owned();
        }
        let mut numbers = self.key_numbers.lock().expect("no holder of this lock panics");
        // The self-test looks for its keys in the traffic, where a small number could be anything.
        let is_of_self_test = key
            .strip_prefix("squall-")
            .is_some_and(|it| !it.starts_with("trial") && !it.starts_with("probe"));
        let next = numbers.len() + if is_of_self_test { 1_234_500_000 } else { 1 };
        numbers.entry(key.to_owned()).or_insert(next).to_string()
    }
}
