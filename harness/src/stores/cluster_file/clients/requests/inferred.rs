//! The response rules that the opening exchange has proved, for the fields that the file leaves out.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::table::{RequestTable, RequestTransport, ResponseRule};
use super::wording::{format_rules, toml_string};

/// Rules like those of a table of requests. They count only for the forms that an exchange has seen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct InferredRules {
    /// The responses that mean that an update succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ok: Option<Vec<ResponseRule>>,
    /// Where a response has the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<String>,
    /// The responses that mean that the key has no value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) absent: Option<Vec<ResponseRule>>,
    /// The end of a response over TCP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) response_end: Option<String>,
}

impl InferredRules {
    pub(crate) fn is_empty(&self) -> bool {
        *self == InferredRules::default()
    }

    /// Takes the rules of `older` for the fields that have none.
    pub(in crate::stores::cluster_file) fn or(self, older: InferredRules) -> InferredRules {
        InferredRules {
            ok: self.ok.or(older.ok),
            value: self.value.or(older.value),
            absent: self.absent.or(older.absent),
            response_end: self.response_end.or(older.response_end),
        }
    }

    /// Drops the rules of the fields that the file sets.
    pub(super) fn yielding_to(mut self, table: &RequestTable) -> InferredRules {
        if table.ok.is_some() {
            self.ok = None;
        }
        if table.value.is_some() {
            self.value = None;
        }
        if table.absent.is_some() {
            self.absent = None;
        }
        if table.response_end.is_some() {
            self.response_end = None;
        }
        self
    }

    /// Returns `table` with these rules in its empty fields.
    pub(super) fn fill(&self, mut table: RequestTable) -> RequestTable {
        table.ok = table.ok.or_else(|| self.ok.clone());
        table.value = table.value.or_else(|| self.value.clone());
        table.absent = table.absent.or_else(|| self.absent.clone());
        table.response_end = table.response_end.or_else(|| self.response_end.clone());
        table
    }

    /// Returns the rules as lines of a cluster file.
    pub(in crate::stores::cluster_file) fn lines(&self) -> Vec<String> {
        let ok = self.ok.as_ref().map(|rules| format_rules("ok", rules));
        let value = self.value.as_ref().map(|place| format!("value = {}", toml_string(place)));
        let absent = self.absent.as_ref().map(|rules| format_rules("absent", rules));
        let end =
            self.response_end.as_ref().map(|it| format!("response_end = {}", toml_string(it)));
        [ok, value, absent, end].into_iter().flatten().collect()
    }

    /// Returns the lines that tell the user about these rules.
    pub(crate) fn announcement(&self, transport: RequestTransport) -> Vec<String> {
        let table = transport.name();
        let head =
            format!("inferred from the store's responses; to keep them, add to `[{table}]`:");
        let lines = self.lines().into_iter().map(|line| format!("  {line}"));
        std::iter::once(head).chain(lines).collect()
    }
}
