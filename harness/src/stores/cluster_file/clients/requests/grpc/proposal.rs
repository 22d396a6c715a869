//! Proposes the requests of `[grpc]` from the names in a `.proto` file.

use std::path::Path;

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};

use super::super::wording::toml_string;
use super::schema::{GrpcSchema, short_name};

/// A request of the table, and the verbs with which stores name it, the likeliest first.
struct RequestRole {
    field: &'static str,
    verbs: &'static [&'static str],
    has_value: bool,
}

const READ: RequestRole = RequestRole {
    field: "read",
    verbs: &["get", "read", "range", "lookup", "fetch", "retrieve", "query", "find"],
    has_value: false,
};

const WRITE: RequestRole = RequestRole {
    field: "write",
    verbs: &["put", "set", "write", "upsert", "store", "insert", "save", "update"],
    has_value: true,
};

const DELETE: RequestRole =
    RequestRole { field: "delete", verbs: &["delete", "del", "remove"], has_value: false };

/// Parts of the names of services and methods that are meant for other nodes, or for many keys.
const UNLIKELY_PARTS: [&str; 10] = [
    "replica", "internal", "peer", "forward", "local", "admin", "batch", "multi", "hint", "gossip",
];

/// Puts such a method behind all others.
const UNLIKELY_RANK: usize = 100;

/// Parts of the names of services for a store's clients.
const STORE_PARTS: [&str; 4] = ["kv", "keyvalue", "store", "client"];

const EXAMPLES: &str = r#"read  = 'Service/Get {"key": "$KEY"}'
write = 'Service/Put {"key": "$KEY", "value": "$VALUE"}'
"#;

const KEY_NAMES: [&str; 6] = ["key", "k", "keyname", "name", "path", "id"];
const VALUE_NAMES: [&str; 6] = ["value", "val", "v", "data", "payload", "content"];
const OPERATION_NAMES: [&str; 6] = ["op", "operation", "optype", "type", "command", "action"];

/// With one of these, a store recognizes a request that it has seen before.
const IDENTITY_PREFIXES: [&str; 7] =
    ["clientid", "clerkid", "requestid", "reqid", "commandid", "seq", "serial"];

/// A key may be in a message within the request, and within that.
const DEPTH_MAX: usize = 2;

/// The fields of a message that a request needs.
#[derive(Default)]
struct FilledMessage {
    /// Each with its name, as JSON.
    fields: Vec<String>,
    has_key: bool,
    has_integer_key: bool,
    has_value: bool,
    /// Whether a field, and not only the method, says which operation it is.
    names_operation: bool,
}

impl FilledMessage {
    fn add(&mut self, field: &FieldDescriptor, json: &str) {
        self.fields.push(format!("\"{}\": {json}", field.name()));
    }

    fn to_json(&self) -> String {
        format!("{{{}}}", self.fields.join(", "))
    }
}

/// A method that could serve a request of the table.
struct ProposedRequest {
    line: String,
    has_integer_key: bool,
    /// The lower, the likelier.
    rank: usize,
}

/// The requests that one service could serve.
struct ProposedService {
    name: String,
    read: ProposedRequest,
    write: ProposedRequest,
    delete: Option<ProposedRequest>,
}

impl ProposedService {
    fn from_methods(methods: &[MethodDescriptor]) -> Option<ProposedService> {
        Some(ProposedService {
            name: methods.first()?.parent_service().name().to_owned(),
            read: READ.propose(methods)?,
            write: WRITE.propose(methods)?,
            delete: DELETE.propose(methods),
        })
    }

    fn order(&self) -> (usize, bool) {
        let name = plain(&self.name);
        (self.read.rank + self.write.rank, !STORE_PARTS.iter().any(|it| name.contains(it)))
    }
}

/// Returns the table `[grpc]` for the file at `path`, which it names as `shown_path`. If no service
/// seems to read and write keys, the table has examples.
///
/// # Errors
/// If the file does not compile, or has no unary method.
pub(crate) fn propose_grpc_table(path: &Path, shown_path: &str) -> Result<String, String> {
    let methods = GrpcSchema::load(path, &[])?.unary_methods();
    if methods.is_empty() {
        return Err(format!("{shown_path} has no service with a unary method"));
    }
    let mut table = format!("[grpc]\nproto = {}\n", toml_string(shown_path));
    let by_service = methods.chunk_by(|one, other| one.parent_service() == other.parent_service());
    let mut services = Vec::from_iter(by_service.filter_map(ProposedService::from_methods));
    services.sort_by_key(ProposedService::order);
    let Some((best, others)) = services.split_first() else {
        let names = Vec::from_iter(methods.iter().map(short_name)).join(", ");
        return Ok(format!(
            "{table}# Replace these examples. The methods are {names}.\n{EXAMPLES}"
        ));
    };
    table += &format!("{}{}", best.read.line, best.write.line);
    if best.read.has_integer_key {
        table += "integer_keys = true\n";
    }
    if let Some(delete) = &best.delete {
        table += &format!("# With this line, runs also delete keys.\n# {}", delete.line);
    }
    for other in others {
        table += &format!("# If clients use `{}` instead:\n", other.name);
        table += &format!("# {}# {}", other.read.line, other.write.line);
    }
    Ok(table)
}

fn plain(name: &str) -> String {
    name.to_lowercase().replace('_', "")
}

fn is_scalar(field: &FieldDescriptor) -> bool {
    match field.kind() {
        Kind::Message(message) => message.package_name() == "google.protobuf",
        Kind::Bool | Kind::Enum(_) => false,
        _ => true,
    }
}

impl RequestRole {
    /// Returns the likeliest of `methods`. Any method that takes a key and a value could be a write.
    fn propose(&self, methods: &[MethodDescriptor]) -> Option<ProposedRequest> {
        let mut candidates = Vec::new();
        for method in methods {
            let message = self.fill(&method.input(), 0);
            let fits = message.has_key && message.has_value == self.has_value;
            let mut rank = match self.rank(method.name()) {
                _ if !fits => continue,
                Some(rank) => rank,
                None if message.names_operation => self.verbs.len(),
                None if self.has_value => 2 * self.verbs.len(),
                None => continue,
            };
            let name = plain(&short_name(method));
            if UNLIKELY_PARTS.iter().any(|it| name.contains(it)) {
                rank += UNLIKELY_RANK;
            }
            let request = toml_string(&format!("{} {}", short_name(method), message.to_json()));
            let line = format!("{:5} = {request}\n", self.field);
            candidates.push(ProposedRequest {
                line,
                has_integer_key: message.has_integer_key,
                rank,
            });
        }
        candidates.into_iter().min_by_key(|it| (it.rank, it.line.len()))
    }

    /// Returns the position of the first verb that `name` has.
    fn rank(&self, name: &str) -> Option<usize> {
        let name = plain(name);
        let is_of_delete = DELETE.verbs.iter().any(|verb| name.starts_with(verb));
        if is_of_delete && self.field != DELETE.field {
            return None;
        }
        self.verbs.iter().position(|verb| name.contains(verb))
    }

    fn fill(&self, message: &MessageDescriptor, depth: usize) -> FilledMessage {
        let fields = Vec::from_iter(message.fields().filter(|it| !it.is_list() && !it.is_map()));
        let named = |names: &[&str]| {
            let find = |name: &&str| fields.iter().find(|it| plain(it.name()) == *name);
            names.iter().filter_map(find).find(|it| is_scalar(it)).cloned()
        };
        let mut filled = FilledMessage::default();
        let only_text = match &fields[..] {
            [only] if depth == 0 && only.kind() == Kind::String => Some(only.clone()),
            _ => None,
        };
        if let Some(key) = named(&KEY_NAMES).or(only_text) {
            filled.add(&key, "\"$KEY\"");
            filled.has_key = true;
            filled.has_integer_key =
                !matches!(key.kind(), Kind::String | Kind::Bytes | Kind::Message(_));
        }
        if self.has_value
            && let Some(value) = named(&VALUE_NAMES)
        {
            filled.add(&value, "\"$VALUE\"");
            filled.has_value = true;
        }
        for field in &fields {
            let name = plain(field.name());
            match field.kind() {
                _ if is_scalar(field)
                    && IDENTITY_PREFIXES.iter().any(|it| name.starts_with(it)) =>
                {
                    filled.add(field, "\"$REQUEST_ID\"");
                }
                Kind::Enum(choices) if OPERATION_NAMES.contains(&&*name) => {
                    let ranked =
                        choices.values().filter_map(|it| Some((self.rank(it.name())?, it)));
                    if let Some((_, choice)) = ranked.min_by_key(|(rank, _)| *rank) {
                        filled.add(field, &format!("\"{}\"", choice.name()));
                        filled.names_operation = true;
                    }
                }
                Kind::String if OPERATION_NAMES.contains(&&*name) => {
                    let (first, rest) = self.verbs[0].split_at(1);
                    filled.add(field, &format!("\"{}{rest}\"", first.to_uppercase()));
                    filled.names_operation = true;
                }
                Kind::Message(inner) if depth < DEPTH_MAX && !is_scalar(field) => {
                    self.fill_inner(&mut filled, field, &self.fill(&inner, depth + 1));
                }
                _ => {}
            }
        }
        filled
    }

    /// Adds the `inner` message of `field` if it has the key or the value that `outer` lacks.
    fn fill_inner(
        &self,
        outer: &mut FilledMessage,
        field: &FieldDescriptor,
        inner: &FilledMessage,
    ) {
        let is_choice = field.containing_oneof().is_some_and(|it| it.fields().len() > 1);
        let is_needed = (inner.has_key && !outer.has_key) || (inner.has_value && !outer.has_value);
        if !is_needed || (is_choice && self.rank(field.name()).is_none()) {
            return;
        }
        outer.add(field, &inner.to_json());
        outer.has_key |= inner.has_key;
        outer.has_integer_key |= inner.has_integer_key;
        outer.has_value |= inner.has_value;
        outer.names_operation |= inner.names_operation || is_choice;
    }
}
