//! Parses JSON or TOML that may be hand-written, and reports errors with their line and column.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::place::{in_json, in_toml, position};
use super::tree::{self, Mistake, Step};
use super::unique::Unique;

/// The key that tells editors which schema a file follows.
pub(crate) const SCHEMA: &str = "$schema";

/// The syntax of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Json,
    Toml,
}

/// The source text of a JSON or TOML document, with its parsed tree of values.
pub(crate) struct Written<'a> {
    text: &'a str,
    form: Form,
    value: Value,
}

impl<'a> Written<'a> {
    /// Parses JSON text.
    ///
    /// # Errors
    /// Returns a one-line message with the line and column of the error.
    pub(crate) fn json(text: &'a str) -> Result<Written<'a>, String> {
        let Unique(value) = serde_json::from_str(text).map_err(|error| {
            let what = error.to_string();
            let what = what.split(" at line ").next().unwrap_or(&what);
            format!("line {}, column {}: {what}", error.line(), error.column())
        })?;
        Ok(Written { text, form: Form::Json, value })
    }

    /// Parses TOML text.
    ///
    /// # Errors
    /// Fails like [`SourceDocument::from_json`].
    pub(crate) fn toml(text: &'a str) -> Result<Written<'a>, String> {
        let value = toml::from_str(text).map_err(|error: toml::de::Error| {
            let what = error.message().trim().replace('\n', ", ");
            match error.span() {
                Some(span) => at(position(text, span.start), &what),
                None => what,
            }
        })?;
        Ok(Written { text, form: Form::Toml, value })
    }

    /// Returns the parsed tree of values.
    pub(crate) fn value(&self) -> &Value {
        &self.value
    }

    /// Removes top-level metadata fields, which describe the file rather than its contents.
    ///
    /// # Errors
    /// Fails if `$schema` is among them and is not a string.
    pub(crate) fn without(mut self, beside: &[&str]) -> Result<Written<'a>, String> {
        let schema = self.value.get(SCHEMA).filter(|_| beside.contains(&SCHEMA));
        if let Some(schema) = schema {
            tree::read::<String>(schema).map_err(|mistake| self.explain(mistake.below(SCHEMA)))?;
        }
        if let Some(fields) = self.value.as_object_mut() {
            fields.retain(|name, _| !beside.contains(&name.as_str()));
        }
        Ok(self)
    }

    /// Deserialises a type from the document.
    ///
    /// # Errors
    /// Returns a one-line message with the line and column of the error.
    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, String> {
        tree::read(&self.value).map_err(|mistake| self.explain(mistake))
    }

    /// Formats a deserialisation error as one line with its location.
    fn explain(&self, mistake: Mistake) -> String {
        let found = match self.form {
            Form::Json => in_json(self.text, &mistake),
            Form::Toml => in_toml(self.text, &mistake),
        };
        let what = self.explained(&mistake);
        match found {
            Some(place) => at(position(self.text, place), &what),
            None => what,
        }
    }

    /// Returns the error's message. For a variant that lacks its value, shows how to write it in
    /// this syntax.
    fn explained(&self, mistake: &Mistake) -> String {
        let what = mistake.what();
        let lacks_value = ["newtype variant", "struct variant"]
            .iter()
            .any(|kind| what == format!("invalid type: unit variant, expected {kind}"));
        let value = mistake.steps().iter().try_fold(&self.value, |value, step| match step {
            Step::Field(name) => value.get(name),
            Step::Item(at) => value.get(at),
        });
        let word = value.and_then(Value::as_str).filter(|_| lacks_value);
        let Some(word) = word else { return what.to_owned() };
        let written = match self.form {
            Form::Json => format!("{{\"{word}\": …}}"),
            Form::Toml => format!("{{ {word} = … }}"),
        };
        format!(
            "`{word}` needs a value, as in `{written}`; `squall plan --schema` lists the allowed \
             values"
        )
    }

    /// Prefixes the message of a later validation error with its location, if that can be found.
    pub(crate) fn placed(&self, error: &str) -> String {
        match self.place_of(error) {
            Some(place) => at(position(self.text, place), error),
            None => error.to_owned(),
        }
    }

    /// Finds the offset of the item that an error message mentions: an injection ID, the first
    /// backticked name that occurs in the text, or the setting behind a flag.
    fn place_of(&self, error: &str) -> Option<usize> {
        let key = |name: &str| match self.form {
            Form::Json => format!("\"{name}\""),
            // Match the key only at the start of a line.
            Form::Toml => format!("\n{name} ="),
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
            .map(|id| match self.form {
                Form::Json => format!("\"id\": {id},"),
                Form::Toml => format!("\nid = {id}\n"),
            });
        injections.into_iter().chain(quoted).chain(flags).find_map(|needle| {
            let at = self.text.find(&needle)?;
            Some(at + usize::from(needle.starts_with('\n')))
        })
    }
}

fn at((line, column): (usize, usize), what: &str) -> String {
    format!("line {line}, column {column}: {what}")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields, rename_all = "lowercase")]
    #[allow(dead_code)]
    struct Outer {
        name: Option<String>,
        #[serde(default)]
        list: Vec<Inner>,
        #[serde(default)]
        numbers: BTreeMap<u8, bool>,
    }

    #[derive(Debug, Deserialize)]
    #[allow(dead_code)]
    enum Inner {
        Idle,
        Moves { by: (i8, i8) },
        Waits(u64),
    }

    #[test]
    fn a_mistake_in_json_is_found_at_the_end_of_its_word() {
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
            let read = Written::json(text).and_then(|written| written.read::<Outer>());
            let error = read.expect_err(text);
            assert!(error.starts_with(wrong), "{text}: {error}");
        }
    }

    #[test]
    fn a_mistake_in_toml_is_found_at_the_begin_of_its_word() {
        for (text, wrong) in [
            ("\nnam = 1", "line 2, column 1: unknown field `nam`"),
            ("name = 17", "line 1, column 8: invalid type: integer `17`, expected a string"),
            ("list = [\"Idle\",\n \"Idl\"]", "line 2, column 2: unknown variant `Idl`"),
            ("[[list]]\n[list.Moves]\nby = [1, 200]", "line 3, column 10: invalid value"),
            ("list = [\"Waits\"]", "line 1, column 9: `Waits` needs a value, as in `{ Waits ="),
            ("name = \"a\"\nname = \"b\"", "line 2, column 1: duplicate key"),
        ] {
            let read = Written::toml(text).and_then(|written| written.read::<Outer>());
            let error = read.expect_err(text);
            assert!(error.starts_with(wrong), "{text}: {error}");
        }
    }

    #[test]
    fn what_stands_beside_the_fields_is_passed_over() {
        let text = r#"{"$schema": "plan.schema.json", "name": "a"}"#;
        let written = Written::json(text).and_then(|written| written.without(&[SCHEMA]));
        let outer: Outer = written.and_then(|written| written.read()).expect("the rest is known");
        assert_eq!(outer.name.as_deref(), Some("a"));
        let why = Written::json(r#"{"$schema": 7}"#).and_then(|written| written.without(&[SCHEMA]));
        let why = why.err().expect("a schema is a path");
        assert_eq!(why, "line 1, column 13: invalid type: integer `7`, expected a string");
    }
}
