//! The `[http]` table of a cluster file. The released [`HttpTable`] cannot gain fields, so the
//! newer ones are kept in [`HttpExtensions`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::claims::OptionalOperation;
use super::format::{ClusterFile, HttpFailure, HttpTable};

/// The fields of `[http]` that [`HttpTable`] lacks; see [`HttpTableDocument`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HttpExtensions {
    pub(super) delete: Option<String>,
    pub(super) cas: Option<String>,
    pub(super) create: Option<String>,
    pub(super) mismatch: Option<Vec<HttpFailure>>,
}

/// Templates of HTTP requests. Each has a method and a path, then headers, an empty line and the
/// body. `$KEY` and `$VALUE` are replaced by the key and the value.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename = "HttpTable", expecting = "struct HttpTable", deny_unknown_fields)]
pub(super) struct HttpTableDocument {
    /// The request that reads the value of a key.
    read: String,
    /// The request that writes the value of a key.
    write: String,
    /// A JSON pointer to the value in the response. By default, the whole body is the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// Status codes and response texts that mean that the operation definitely failed and will
    /// never take effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    failed: Vec<HttpFailure>,
    /// The request that deletes a key. If it is set, default runs use deletes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    delete: Option<String>,
    /// The request that writes `$VALUE` only if the key holds `$EXPECTED`. If it is set, default
    /// runs use compare-and-set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cas: Option<String>,
    /// The request that writes `$VALUE` only if the key has no value. Without it, a client that
    /// expects no value sends a plain write instead of a compare-and-set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    create: Option<String>,
    /// Status codes and response texts that mean that `cas` or `create` found another value and
    /// changed nothing. Defaults to 409 and 412.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mismatch: Option<Vec<HttpFailure>>,
}

impl HttpTableDocument {
    pub(super) fn from_parts(table: HttpTable, extensions: HttpExtensions) -> HttpTableDocument {
        let HttpTable { read, write, value, failed } = table;
        let HttpExtensions { delete, cas, create, mismatch } = extensions;
        HttpTableDocument { read, write, value, failed, delete, cas, create, mismatch }
    }

    pub(super) fn into_parts(self) -> (HttpTable, HttpExtensions) {
        let HttpTableDocument { read, write, value, failed, delete, cas, create, mismatch } = self;
        (HttpTable { read, write, value, failed }, HttpExtensions { delete, cas, create, mismatch })
    }
}

impl HttpExtensions {
    /// Returns whether the table has a request for `operation`.
    pub(super) fn has_template_for(&self, operation: OptionalOperation) -> bool {
        match operation {
            OptionalOperation::Cas => self.cas.is_some(),
            OptionalOperation::Delete => self.delete.is_some(),
        }
    }
}

impl ClusterFile {
    /// Checks the `[http]` table, if there is one.
    pub(super) fn validate_http_table(&self) -> Result<(), String> {
        let Some(http) = &self.http else { return Ok(()) };
        let more = &self.extensions().http;
        let templates: [(&str, Option<&String>, &[&str]); 5] = [
            ("read", Some(&http.read), &["KEY"]),
            ("write", Some(&http.write), &["KEY", "VALUE"]),
            ("delete", more.delete.as_ref(), &["KEY"]),
            ("cas", more.cas.as_ref(), &["KEY", "VALUE", "EXPECTED"]),
            ("create", more.create.as_ref(), &["KEY", "VALUE"]),
        ];
        for (name, text, variables) in templates {
            let Some(text) = text.map(|text| text.replace("${", "$")) else { continue };
            if let Some(missing) = variables.iter().find(|it| !text.contains(&format!("${it}"))) {
                return Err(format!("`http.{name}` must contain `${missing}`"));
            }
        }
        if let Some(pointer) = http.value.as_ref().filter(|value| !value.starts_with('/')) {
            return Err(format!(
                "`http.value` is `{pointer}`, but must be a JSON pointer, which starts with `/`"
            ));
        }
        if more.cas.is_none() && (more.create.is_some() || more.mismatch.is_some()) {
            return Err("`http.create` and `http.mismatch` require `http.cas`".into());
        }
        let mut updates = self.extensions().operations.iter().filter_map(|it| it.as_update());
        match updates.find(|it| !more.has_template_for(*it)) {
            Some(operation) => Err(format!(
                "`operations` lists `{0}`, but `[http]` has no request for it; add `http.{0}`",
                operation.name()
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    fn parse(fields: &str, requests: &str) -> Result<ClusterFile, String> {
        ClusterFile::from_toml(&format!(
            "port = 1\nrun = 'x'\n{fields}\n[http]\nread = 'GET /$KEY'\n\
             write = 'PUT /$KEY/$VALUE'\n{requests}"
        ))
    }

    #[test]
    fn a_request_declares_its_operation_and_is_stored_with_the_plan() {
        assert_eq!(parse("", "").unwrap().declared_operations(), []);
        let requests = "delete = 'DELETE /$KEY'\ncas = 'PUT /$KEY/$VALUE?if=${EXPECTED}'\n\
            create = 'POST /$KEY/$VALUE'\nmismatch = [404, 'differs']";
        let file = parse("", requests).unwrap();
        assert_eq!(file.declared_operations(), OptionalOperation::ALL);
        assert_eq!(codec::from_json::<ClusterFile>(&codec::to_json(&file)).unwrap(), file);
    }

    #[test]
    fn an_incomplete_request_is_rejected() {
        for (fields, requests, expected) in [
            ("", "cas = 'PUT /$KEY/$VALUE'", "`http.cas` must contain `$EXPECTED`"),
            ("", "delete = 'DELETE /'", "`http.delete` must contain `$KEY`"),
            ("", "create = 'POST /$KEY/$VALUE'", "require `http.cas`"),
            ("operations = ['delete']", "", "add `http.delete`"),
        ] {
            let error = parse(fields, requests).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
