//! The `[settings]` table of a cluster file: the store's own settings, their values, and the choice
//! of one value each for a run.
//!
//! Commands receive a value only as an environment variable. It is never inserted into a command's
//! text, so the shell cannot parse it as syntax.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::format::CommandVariables;
use super::setting_guarantee::ValueGuarantee;
use crate::stores::cluster_file::ClusterFile;
use crate::stores::cluster_file::protocol::{GuaranteeSource, ISOLATION, client_setting_names};
use crate::stores::protocols::SqlIsolation;
use crate::support::spelling::suggest_or_list;

/// The values of settings, by name.
pub(crate) type ChosenSettings = BTreeMap<String, String>;

/// Variables that Squall or the shell sets or interprets.
const RESERVED_NAMES: &str = "BASH BASHOPTS BASHPID CDPATH ENV EUID EXPECTED FILES GLOBIGNORE GROUP \
    GROUPS HOME HOST HOSTNAME ID IFS INDEX IP KEY LANG LEADER LINENO LOGNAME N NODE OLDPWD OPTARG \
    OPTIND PATH PEERS PORT PPID PROGRAM PROMISES PS1 PS2 PS4 PWD PYTHONUNBUFFERED RANDOM ROLE \
    SECONDS SHELL SHELLOPTS SHLVL STATE TLS TMPDIR UID USER VALUE";

/// Prefixes of further such variables, and of those of the dynamic linker.
const RESERVED_PREFIXES: [&str; 6] = ["BASH_", "LC_", "LD_", "N_", "PEERS_", "SQUALL_"];

/// The store's settings by name, each with a list of values. The first value is the default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct SettingTable(
    #[schemars(with = "BTreeMap<String, SettingValues>")] BTreeMap<SettingName, SettingValues>,
);

/// A name that is safe to use for an environment variable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
struct SettingName(String);

/// Returns whether `name` can be a variable, and means nothing to Squall or the shell.
pub(in crate::stores::cluster_file) fn is_free_variable_name(name: &str) -> bool {
    SettingName::try_from(name.to_owned()).is_ok()
}

impl TryFrom<String> for SettingName {
    type Error = String;

    fn try_from(name: String) -> Result<SettingName, String> {
        if !name.starts_with(|it: char| it.is_ascii_alphabetic())
            || !name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
        {
            return Err(format!(
                "the setting `{}` cannot be a variable; start its name with a letter, and use only \
                 letters, digits and `_`",
                name.escape_debug()
            ));
        }
        if RESERVED_NAMES.split(' ').any(|reserved| reserved == name)
            || RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        {
            return Err(format!(
                "the setting `{name}` has a name that is reserved for Squall or the shell; rename \
                 it, for example to `{}`",
                name.to_lowercase()
            ));
        }
        Ok(SettingName(name))
    }
}

/// One value of a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
struct SettingValue {
    text: String,
    promises: Option<ValueGuarantee>,
}

impl SettingValue {
    fn parse(written: &Value) -> Result<SettingValue, String> {
        const FIELDS: [&str; 2] = ["value", "promises"];
        let Some(table) = written.as_object() else {
            return Ok(SettingValue { text: setting_value_text(written)?, promises: None });
        };
        if let Some(field) = table.keys().find(|field| !FIELDS.contains(&field.as_str())) {
            return Err(format!(
                "a value has no field `{field}`{}",
                suggest_or_list(field, &FIELDS)
            ));
        }
        let value = table
            .get("value")
            .ok_or("`value` is missing, as in `{ value = \"off\", promises = \"nothing\" }`")?;
        let promises = table.get("promises").map(ValueGuarantee::parse).transpose()?;
        Ok(SettingValue { text: setting_value_text(value)?, promises })
    }
}

/// Returns the text of a setting's value as written in a file.
///
/// # Errors
/// If it is not a string, integer or boolean, or contains a control character. A line break could
/// end an HTTP header or a line of a configuration file.
pub(crate) fn setting_value_text(written: &Value) -> Result<String, String> {
    match written {
        Value::String(text) if text.contains(char::is_control) => Err(format!(
            "the value {written} contains a line break or another control character; remove it"
        )),
        Value::String(text) => Ok(text.clone()),
        Value::Bool(_) => Ok(written.to_string()),
        Value::Number(number) if !number.is_f64() => Ok(written.to_string()),
        _ => Err(format!(
            "the value {written} is not a string, an integer or a boolean; put it in quotes"
        )),
    }
}

/// The values of one setting: at least one, and all distinct.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "Value")]
struct SettingValues(Vec<SettingValue>);

impl TryFrom<Value> for SettingValues {
    type Error = String;

    fn try_from(written: Value) -> Result<SettingValues, String> {
        let list = written.as_array().filter(|list| !list.is_empty()).ok_or(
            "a setting needs a list of values with the default first, such as `[\"on\", \"off\"]`; \
             fields that are not settings belong above the first table",
        )?;
        let mut values: Vec<SettingValue> = Vec::new();
        let mut seen = BTreeSet::new();
        for value in list.iter().map(SettingValue::parse) {
            let value = value?;
            if !seen.insert(value.text.clone()) {
                return Err(format!("the value `{}` is listed twice; remove one", value.text));
            }
            values.push(value);
        }
        Ok(SettingValues(values))
    }
}

impl From<SettingValues> for Value {
    fn from(values: SettingValues) -> Value {
        let write = |SettingValue { text, promises }| match promises {
            Some(promises) => json!({ "value": text, "promises": promises.to_value() }),
            None => Value::String(text),
        };
        values.0.into_iter().map(write).collect()
    }
}

impl JsonSchema for SettingValues {
    fn schema_name() -> Cow<'static, str> {
        "SettingValues".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let value = json!({ "type": ["string", "integer", "boolean"] });
        let guarantee = generator.subschema_for::<crate::stores::cluster_file::StoreGuarantee>();
        json_schema!({ "type": "array", "minItems": 1, "items": { "anyOf": [value, {
            "type": "object", "required": ["value"], "additionalProperties": false,
            "properties": {
                "value": value,
                "promises": { "anyOf": [guarantee, { "const": "nothing" }] },
            },
        }] } })
    }
}

impl SettingTable {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the names of the settings in alphabetical order.
    pub(crate) fn names(&self) -> Vec<&str> {
        self.0.keys().map(|name| name.0.as_str()).collect()
    }

    /// Returns the values of a setting, with the default first.
    ///
    /// # Errors
    /// If there is no such setting.
    pub(crate) fn values_of(&self, name: &str) -> Result<Vec<&str>, String> {
        match self.0.get(&SettingName(name.to_owned())) {
            Some(values) => Ok(values.0.iter().map(|value| value.text.as_str()).collect()),
            None if self.is_empty() => Err(format!(
                "the cluster file has no setting `{name}`; list its values in a table `[settings]`"
            )),
            None => Err(format!(
                "the cluster file has no setting `{name}`{}",
                suggest_or_list(name, &self.names())
            )),
        }
    }

    /// Checks that the table lists `value` for the setting `name`.
    pub(crate) fn check_value(&self, name: &str, value: &str) -> Result<(), String> {
        let values = self.values_of(name)?;
        if values.contains(&value) {
            return Ok(());
        }
        Err(format!(
            "the setting `{name}` has no value `{}`; choose one of `{}`, or add the value to \
             `[settings]`",
            value.escape_debug(),
            values.join("`, `")
        ))
    }
}

impl ClusterFile {
    /// Returns each setting's name and its chosen value, or else its default.
    fn current_values(&self) -> impl Iterator<Item = (&String, &SettingValue)> {
        self.settings.0.iter().map(|(SettingName(name), values)| {
            let chosen = self.chosen_settings.get(name);
            let chosen = values.0.iter().find(|it| Some(&it.text) == chosen);
            (name, chosen.unwrap_or_else(|| self.default_value(name, values)))
        })
    }

    /// Returns the value that `[usual]` chooses, or else the first.
    fn default_value<'a>(&self, name: &str, values: &'a SettingValues) -> &'a SettingValue {
        let usual = crate::stores::cluster_file::option_values(self.usual.options.get("set"))
            .unwrap_or_default();
        let is_usual = |value: &&SettingValue| usual.contains(&format!("{name}={}", value.text));
        values.0.iter().find(is_usual).unwrap_or(&values.0[0])
    }

    /// Returns the settings that do not have their default value.
    pub(crate) fn changed_settings(&self) -> ChosenSettings {
        let mut settings = self.current_settings();
        for (SettingName(name), values) in &self.settings.0 {
            if settings[name] == self.default_value(name, values).text {
                settings.remove(name);
            }
        }
        settings
    }

    /// Changes the settings in `chosen`, and records the values of all.
    ///
    /// # Errors
    /// If `[settings]` does not list one of the values.
    pub(crate) fn choose_settings(&mut self, chosen: ChosenSettings) -> Result<(), String> {
        chosen.iter().try_for_each(|(name, value)| self.allow_client_setting(name, value))?;
        self.chosen_settings = self.current_settings().into_iter().chain(chosen).collect();
        self.validate_settings()
    }

    /// Returns whether the built-in client reads the setting `name`.
    pub(in crate::stores::cluster_file) fn is_client_setting(&self, name: &str) -> bool {
        self.protocol().is_some_and(|protocol| client_setting_names(protocol).contains(&name))
    }

    /// Adds `value` to the table if `name` is a setting of the built-in client. The values of those
    /// settings need not be listed, because Squall can check them.
    ///
    /// # Errors
    /// If the client does not accept the value.
    pub(crate) fn allow_client_setting(&mut self, name: &str, value: &str) -> Result<(), String> {
        if !self.is_client_setting(name) || self.settings.check_value(name, value).is_ok() {
            return Ok(());
        }
        let text = setting_value_text(&value.into())?;
        let table = &mut self.settings.0;
        let values =
            &mut table.entry(SettingName(name.into())).or_insert(SettingValues(Vec::new())).0;
        // Another spelling of a listed isolation level keeps that level's guarantee.
        let level = SqlIsolation::parse(value).filter(|_| name == ISOLATION);
        let same =
            values.iter().find(|it| level.is_some() && SqlIsolation::parse(&it.text) == level);
        values.push(SettingValue { text, promises: same.and_then(|it| it.promises.clone()) });
        self.validate_protocol()
    }

    /// Returns the value of every setting.
    pub(crate) fn current_settings(&self) -> ChosenSettings {
        self.current_values().map(|(name, value)| (name.clone(), value.text.clone())).collect()
    }

    /// Returns the guarantees that the current values declare.
    pub(in crate::stores::cluster_file) fn value_guarantees(
        &self,
    ) -> impl Iterator<Item = &ValueGuarantee> {
        let is_overridden = self.promises_source == Some(GuaranteeSource::CommandLine);
        let guarantees = self.current_values().filter_map(|(_, value)| value.promises.as_ref());
        guarantees.filter(move |_| !is_overridden)
    }

    /// Checks that `[settings]` lists every chosen value.
    pub(in crate::stores::cluster_file) fn validate_settings(&self) -> Result<(), String> {
        let table = &self.settings;
        let mut chosen = self.chosen_settings.iter();
        chosen.try_for_each(|(name, value)| table.check_value(name, value))
    }

    /// Adds a variable for each setting, and fills the settings into the lists of peers.
    pub(in crate::stores::cluster_file) fn add_setting_variables(
        &self,
        variables: CommandVariables,
    ) -> CommandVariables {
        let variables = variables.with_secrets(&self.secret_values);
        let add = |all: CommandVariables, (name, value): (String, String)| all.with(&name, value);
        let settings = self.current_settings().into_iter().fold(CommandVariables::default(), add);
        let peers = variables
            .iter()
            .filter(|(name, _)| name.trim_start_matches("OTHER_").starts_with("PEERS"));
        let peers =
            peers.map(|(name, list)| (name.clone(), self.expand_secrets(&settings.expand(list))));
        peers.chain(self.current_settings()).fold(variables.clone(), add)
    }

    /// Appends the settings, if there are any, to the description of a system.
    pub(in crate::stores::cluster_file) fn describe_with_settings(&self, system: String) -> String {
        match self.current_settings() {
            settings if settings.is_empty() => system,
            settings => format!("{system} with {}", format_settings(&settings)),
        }
    }
}

/// Formats settings as `NAME=VALUE`, separated by spaces.
pub(crate) fn format_settings(settings: &ChosenSettings) -> String {
    let format = |(name, value): (&String, &String)| match value.is_empty() || value.contains(' ') {
        true => format!("{name}={value:?}"),
        false => format!("{name}={value}"),
    };
    settings.iter().map(format).collect::<Vec<_>>().join(" ")
}
