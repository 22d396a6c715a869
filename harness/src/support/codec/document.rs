//! Parses JSON or TOML that may be hand-written, and reports errors with their line and column.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::locate::{
    line_and_column, offset_in_json, offset_in_toml, offset_of_toml_path, offsets_of_toml_keys,
};
use super::tree::{self, TreeError, ValuePathSegment};
use super::unique::UniqueKeysValue;

/// The key that tells editors which schema a file follows.
pub(crate) const SCHEMA: &str = "$schema";

/// The syntax of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DocumentSyntax {
    Json,
    Toml,
}

/// The source text of a JSON or TOML document, with its parsed tree of values.
pub(crate) struct SourceDocument<'a> {
    text: &'a str,
    syntax: DocumentSyntax,
    value: Value,
}

impl<'a> SourceDocument<'a> {
    /// Parses JSON text.
    ///
    /// # Errors
    /// Returns a one-line message with the line and column of the error.
    pub(crate) fn from_json(text: &'a str) -> Result<SourceDocument<'a>, String> {
        let UniqueKeysValue(value) = serde_json::from_str(text).map_err(|error| {
            let message = error.to_string();
            let message = message.split(" at line ").next().unwrap_or(&message);
            format!("line {}, column {}: {message}", error.line(), error.column())
        })?;
        Ok(SourceDocument { text, syntax: DocumentSyntax::Json, value })
    }

    /// Parses TOML text.
    ///
    /// # Errors
    /// Returns a one-line message with the line and column of the error.
    pub(crate) fn from_toml(text: &'a str) -> Result<SourceDocument<'a>, String> {
        let value = toml::from_str(text).map_err(|error: toml::de::Error| {
            let message = error.message().trim().replace('\n', ", ");
            match error.span() {
                Some(span) => prefix_location(line_and_column(text, span.start), &message),
                None => message,
            }
        })?;
        Ok(SourceDocument { text, syntax: DocumentSyntax::Toml, value })
    }

    /// Returns the parsed tree of values.
    pub(crate) fn value(&self) -> &Value {
        &self.value
    }

    /// Removes the top-level fields in `names`. Use it for metadata such as `$schema`, which is not
    /// part of the value to deserialise.
    ///
    /// # Errors
    /// Fails if `$schema` is to be removed but is not a string.
    pub(crate) fn without_fields(mut self, names: &[&str]) -> Result<SourceDocument<'a>, String> {
        let schema = self.value.get(SCHEMA).filter(|_| names.contains(&SCHEMA));
        if let Some(schema) = schema {
            tree::deserialise::<String>(schema)
                .map_err(|error| self.format_error(error.prepend_field_to_path(SCHEMA)))?;
        }
        if let Some(fields) = self.value.as_object_mut() {
            fields.retain(|name, _| !names.contains(&name.as_str()));
        }
        Ok(self)
    }

    /// Deserialises a type from the document.
    ///
    /// # Errors
    /// Returns a one-line message with the line and column of the error.
    pub(crate) fn deserialise<T: DeserializeOwned>(&self) -> Result<T, String> {
        tree::deserialise(&self.value).map_err(|error| self.format_error(error))
    }

    /// Formats a deserialisation error as one line with its location.
    fn format_error(&self, error: TreeError) -> String {
        let found = match self.syntax {
            DocumentSyntax::Json => offset_in_json(self.text, &error),
            DocumentSyntax::Toml => offset_in_toml(self.text, &error),
        };
        let message = match error.path() {
            [ValuePathSegment::Field(table), ValuePathSegment::Field(name), _, ..]
                if table == "role" =>
            {
                format!("`role.{name}`: {}", self.error_message(&error))
            }
            _ => self.error_message(&error),
        };
        match found {
            Some(offset) => prefix_location(line_and_column(self.text, offset), &message),
            None => message,
        }
    }

    /// Returns the message for `error`. If an enum variant was written without its value, the
    /// message shows the correct form in JSON or TOML.
    fn error_message(&self, error: &TreeError) -> String {
        let message = error.message();
        let lacks_value = ["newtype variant", "struct variant"]
            .iter()
            .any(|kind| message == format!("invalid type: unit variant, expected {kind}"));
        let value = error.path().iter().try_fold(&self.value, |value, segment| match segment {
            ValuePathSegment::Field(name) => value.get(name),
            ValuePathSegment::Item(at) => value.get(at),
        });
        let variant = value.and_then(Value::as_str).filter(|_| lacks_value);
        let Some(variant) = variant else { return message.to_owned() };
        let written = match self.syntax {
            DocumentSyntax::Json => format!("{{\"{variant}\": …}}"),
            DocumentSyntax::Toml => format!("{{ {variant} = … }}"),
        };
        format!(
            "`{variant}` needs a value, as in `{written}`; `squall plan --schema` lists the allowed \
             values"
        )
    }

    /// Prefixes `error`, a message from validating the parsed value, with the line and column of
    /// the item that it mentions, if that can be found.
    pub(crate) fn prefix_error_with_location(&self, error: &str) -> String {
        match self.find_item_named_in_error(error) {
            Some(offset) => prefix_location(line_and_column(self.text, offset), error),
            None => error.to_owned(),
        }
    }

    /// Prefixes `error` with the line and column of the TOML field that it starts with, as in
    /// "`role.db`: `port` is missing". For a missing field, this is the location of its table.
    pub(crate) fn prefix_error_with_field_location(&self, error: &str) -> String {
        let (mut path, mut rest) = (Vec::new(), error);
        while let Some((name, after)) = rest.strip_prefix('`').and_then(|it| it.split_once('`')) {
            path.push(name.trim_matches(['[', ']']));
            rest = after.strip_prefix(": ").unwrap_or_default();
        }
        match offset_of_toml_path(self.text, &path.join(".")) {
            Some(offset) => prefix_location(line_and_column(self.text, offset), error),
            None => error.to_owned(),
        }
    }

    /// Returns the byte offset of each key in a top-level TOML table. Each call parses the text.
    pub(crate) fn offsets_of_keys(&self, table: &str) -> BTreeMap<String, usize> {
        offsets_of_toml_keys(self.text, table).unwrap_or_default()
    }

    /// Returns the byte offset in the document of the item that `error` mentions. It looks for an
    /// injection ID, a name in backticks, or the setting that corresponds to a `--flag`.
    fn find_item_named_in_error(&self, error: &str) -> Option<usize> {
        let key = |name: &str| match self.syntax {
            DocumentSyntax::Json => format!("\"{name}\""),
            // Match the key only at the start of a line.
            DocumentSyntax::Toml => format!("\n{name} ="),
        };
        let quoted =
            error.split('`').skip(1).step_by(2).flat_map(|word| [format!("\"{word}\""), key(word)]);
        let flags = error
            .split_whitespace()
            .filter_map(|word| word.strip_prefix("--"))
            .map(|flag| key(&flag.trim_end_matches([':', ',']).replace('-', "_")));
        let injections = error
            .strip_prefix("injection ")
            .and_then(|rest| rest.split(':').next())
            .map(|id| match self.syntax {
                DocumentSyntax::Json => format!("\"id\": {id},"),
                DocumentSyntax::Toml => format!("\nid = {id}\n"),
            });
        injections.into_iter().chain(quoted).chain(flags).find_map(|needle| {
            let at = self.text.find(&needle)?;
            Some(at + usize::from(needle.starts_with('\n')))
        })
    }
}

fn prefix_location((line, column): (usize, usize), message: &str) -> String {
    format!("line {line}, column {column}: {message}")
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields, rename_all = "lowercase")]
    #[allow(dead_code)]
    struct SampleDocument {
        name: Option<String>,
        #[serde(default)]
        list: Vec<SampleAction>,
        #[serde(default)]
        numbers: BTreeMap<u8, bool>,
    }

    #[derive(Debug, Deserialize)]
    #[allow(dead_code)]
    enum SampleAction {
        Idle,
        Moves { by: (i8, i8) },
        Waits(u64),
    }

    #[test]
    fn a_json_error_is_located_at_the_end_of_its_token() {
        for (text, wrong) in [
            ("{\n \"nam\": 1}", "line 2, column 6: unknown field `nam`"),
            ("{\"name\":\n 17}", "line 2, column 3: invalid type: integer `17`, expected a string"),
            ("{\"list\": [\"Idle\",\n \"Idl\"]}", "line 2, column 6: unknown variant `Idl`"),
            ("{\"list\": [{\"Moves\": {\"by\": [1,\n 200]}}]}", "line 2, column 4: invalid value"),
            (
                "{\"list\": [\"Waits\"]}",
                "line 1, column 17: `Waits` needs a value, as in `{\"Waits\"",
            ),
            ("{\"list\": [{}]}", "line 1, column 12: expected exactly one field here, found none"),
            ("{\"numbers\": {\"1\": true, \"a\\\"}\": true}}", "line 1, column 30: invalid type"),
            ("{\"name\": \"a\",\n \"name\": \"b\"}", "line 2, column 7: duplicate field `name`"),
            ("{\"name\": \"a\"", "line 1, column 12: EOF while parsing an object"),
        ] {
            let read = SourceDocument::from_json(text)
                .and_then(|written| written.deserialise::<SampleDocument>());
            let error = read.expect_err(text);
            assert!(error.starts_with(wrong), "{text}: {error}");
        }
    }

    #[test]
    fn a_toml_error_is_located_at_the_start_of_its_token() {
        for (text, wrong) in [
            ("\nnam = 1", "line 2, column 1: unknown field `nam`"),
            ("name = 17", "line 1, column 8: invalid type: integer `17`, expected a string"),
            ("list = [\"Idle\",\n \"Idl\"]", "line 2, column 2: unknown variant `Idl`"),
            ("[[list]]\n[list.Moves]\nby = [1, 200]", "line 3, column 10: invalid value"),
            ("list = [\"Waits\"]", "line 1, column 9: `Waits` needs a value, as in `{ Waits ="),
            ("name = \"a\"\nname = \"b\"", "line 2, column 1: duplicate key"),
        ] {
            let read = SourceDocument::from_toml(text)
                .and_then(|written| written.deserialise::<SampleDocument>());
            let error = read.expect_err(text);
            assert!(error.starts_with(wrong), "{text}: {error}");
        }
    }

    #[test]
    fn metadata_fields_are_ignored() {
        let text = r#"{"$schema": "plan.schema.json", "name": "a"}"#;
        let written =
            SourceDocument::from_json(text).and_then(|written| written.without_fields(&[SCHEMA]));
        let outer: SampleDocument =
            written.and_then(|written| written.deserialise()).expect("the rest is known");
        assert_eq!(outer.name.as_deref(), Some("a"));
        let why = SourceDocument::from_json(r#"{"$schema": 7}"#)
            .and_then(|written| written.without_fields(&[SCHEMA]));
        let why = why.err().expect("a schema is a path");
        assert_eq!(why, "line 1, column 13: invalid type: integer `7`, expected a string");
    }
}
