//! The transport of `[grpc]`: unary calls, whose messages the cluster file writes as JSON.
//!
//! - [`schema`]: the `.proto` file and its imports
//! - [`message`]: between JSON and the wire format
//! - [`connection`]: one call at a time over HTTP/2
//! - [`proposal`]: the table that `squall init` writes

mod connection;
mod message;
mod proposal;
mod schema;
#[cfg(test)]
mod tests;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use hyper::HeaderMap;
use hyper::header::HeaderName;
use prost_reflect::MethodDescriptor;

use self::connection::GrpcCall;
pub(super) use self::connection::GrpcConnection;
pub(crate) use self::proposal::propose_grpc_table;
pub(super) use self::schema::GrpcSchema;
use super::table::RequestTable;
use crate::stores::cluster_file::format::CommandVariables;

/// A method, with templates of its message and its metadata.
#[derive(Debug)]
pub(super) struct GrpcRequestTemplate {
    method: MethodDescriptor,
    path: String,
    message: String,
    metadata: Vec<(HeaderName, String)>,
}

impl GrpcRequestTemplate {
    /// Parses a method's name and the JSON after it.
    ///
    /// # Errors
    /// If `schema` has no such method, or the message does not fit it.
    pub(super) fn parse(
        text: &str,
        schema: &GrpcSchema,
        table: &RequestTable,
    ) -> Result<GrpcRequestTemplate, String> {
        let text = text.trim();
        let Some(start) = text.find(['{', '[', '"']) else {
            return Err(r#"expected a method and a message, such as 'Get {"key": "$KEY"}'"#.into());
        };
        let method = schema.find_method(text[..start].trim())?;
        let mut metadata = Vec::new();
        for (name, value) in &table.metadata {
            let name = name.parse().map_err(|_| format!("`{name}` is not a name for metadata"))?;
            metadata.push((name, value.clone()));
        }
        let template = GrpcRequestTemplate {
            path: format!("/{}/{}", method.parent_service().full_name(), method.name()),
            method,
            message: text[start..].to_owned(),
            metadata,
        };
        match template.try_key(if table.integer_keys { "1" } else { "k1" }) {
            Ok(()) => Ok(template),
            Err(_) if template.try_key("1").is_ok() => {
                Err("the key's field is a number; add `integer_keys = true`".into())
            }
            Err(why) => Err(why),
        }
    }

    /// Encodes a sample of the message, unless it has variables that only a run knows.
    fn try_key(&self, key: &str) -> Result<(), String> {
        let mut variables = CommandVariables::default().with("KEY", key.into());
        for name in ["VALUE", "EXPECTED", "REQUEST_ID", "ID"] {
            variables = variables.with(name, "1".into());
        }
        let json = variables.expand(&self.message);
        if json.contains('$') {
            return Ok(());
        }
        message::encode(&json, &self.method.input()).map(drop)
    }

    /// Prepares the call on `connection`, and returns it as text, without its metadata.
    pub(super) fn encode(
        &self,
        connection: &mut GrpcConnection,
        variables: &CommandVariables,
    ) -> Result<String, String> {
        let json = variables.expand_with(&self.message, message::escape_for_string);
        let mut metadata = HeaderMap::new();
        for (name, template) in &self.metadata {
            let mut text = variables.expand(template);
            if name.as_str().ends_with("-bin") {
                text = STANDARD_NO_PAD.encode(text);
            }
            let wrong = |_| format!("the metadata `{name}` has a character that HTTP/2 forbids");
            metadata.insert(name, text.parse().map_err(wrong)?);
        }
        connection.prepare(GrpcCall {
            path: self.path.clone(),
            metadata,
            message: message::encode(&json, &self.method.input())?,
            response_type: self.method.output(),
        });
        Ok(format!("{} {json}", &self.path[1..]))
    }
}

/// Returns a JSON pointer with the names that fields have in JSON, such as `/leaderId` for
/// `/leader_id`.
pub(super) fn pointer_with_json_names(pointer: &str) -> String {
    let mut words = pointer.split('_');
    let mut converted = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        converted.extend(letters.next().map(|it| it.to_ascii_uppercase()));
        converted.extend(letters);
    }
    converted
}
