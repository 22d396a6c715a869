//! The arguments that the user typed, kept so that a suggested command can repeat them.
//!
//! They are read through clap's description of the command, so a new option is kept without any
//! change here.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use serde::{Deserialize, Serialize};

use super::SquallCommand;
use crate::support::server_url::credentials::process_arguments;

/// The names that `--help` gives to values that may be paths.
const PATH_VALUE_NAMES: [&str; 5] = ["DIR", "FILE", "PATH", "SHAPE", "SYSTEM"];

/// The visible arguments of one subcommand, without those that have their default values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub(crate) struct TypedArguments {
    arguments: Vec<TypedArgument>,
}

/// A flag, an option with its value, or a positional argument.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct TypedArgument {
    /// The long name with its dashes, or [`TypedArguments::POSITIONAL`].
    name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// The absolute form of a value that is a relative path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    path: Option<String>,
}

impl TypedArgument {
    /// Returns the value, in a form that means the same in the current directory.
    fn value_here(&self) -> Option<&str> {
        let typed = self.value.as_deref()?;
        let is_elsewhere = |path: &&str| absolute_path(typed).as_deref() != Some(*path);
        Some(self.path.as_deref().filter(is_elsewhere).unwrap_or(typed))
    }
}

fn absolute_path(path: &str) -> Option<String> {
    std::path::absolute(path).ok()?.into_os_string().into_string().ok()
}

impl TypedArguments {
    /// Stands for the name of an argument that has none.
    pub(crate) const POSITIONAL: &'static str = "";

    /// Returns the arguments of this process, whose subcommand has the arguments `A`.
    pub(crate) fn from_process<A: clap::Args>() -> TypedArguments {
        TypedArguments::parse::<A>(process_arguments().into_iter().skip(1))
    }

    /// Parses `words`, which begin with the subcommand. Invalid words give no arguments.
    pub(crate) fn parse<A: clap::Args>(
        words: impl IntoIterator<Item = impl Into<OsString> + Clone>,
    ) -> TypedArguments {
        let mut command = A::augment_args(clap::Command::new("squall"));
        let Ok(matches) = command.try_get_matches_from_mut(words) else {
            return TypedArguments::default();
        };
        let mut arguments = Vec::new();
        for definition in command.get_arguments().filter(|it| !it.is_hide_set()) {
            let id = definition.get_id().as_str();
            let is_typed = matches.try_contains_id(id).unwrap_or(false)
                && matches.value_source(id) == Some(ValueSource::CommandLine);
            if !is_typed {
                continue;
            }
            let name = definition.get_long().map_or_else(String::new, |long| format!("--{long}"));
            if !definition.get_action().takes_values() {
                arguments.push(TypedArgument { name, value: None, path: None });
                continue;
            }
            let mut value_names = definition.get_value_names().into_iter().flatten();
            let may_be_path = value_names.any(|it| PATH_VALUE_NAMES.contains(&it.as_str()));
            for value in matches.get_raw(id).into_iter().flatten() {
                let is_path =
                    may_be_path && Path::new(value).is_relative() && Path::new(value).exists();
                let value = value.to_string_lossy().into_owned();
                let path = is_path.then(|| absolute_path(&value)).flatten();
                arguments.push(TypedArgument { name: name.clone(), value: Some(value), path });
            }
        }
        TypedArguments { arguments }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.arguments.is_empty()
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.arguments.iter().any(|argument| argument.name == name)
    }

    /// Returns the value of the argument `name`.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.arguments.iter().find(|argument| argument.name == name)?.value_here()
    }

    /// Returns the value of the argument `name` if it is a path that exists.
    pub(crate) fn existing_path(&self, name: &str) -> Option<PathBuf> {
        self.value(name).map(PathBuf::from).filter(|path| path.exists())
    }

    /// Removes the arguments called `names`.
    pub(crate) fn without(mut self, names: &[&str]) -> TypedArguments {
        self.arguments.retain(|argument| !names.contains(&argument.name.as_str()));
        self
    }

    /// Keeps only the arguments called `names`.
    pub(crate) fn only(mut self, names: &[&str]) -> TypedArguments {
        self.arguments.retain(|argument| names.contains(&argument.name.as_str()));
        self
    }

    /// Keeps only the arguments that a subcommand with the arguments `A` has too.
    pub(crate) fn accepted_by<A: clap::Args>(mut self) -> TypedArguments {
        let command = A::augment_args(clap::Command::new("squall"));
        self.arguments.retain(|argument| {
            let long = argument.name.strip_prefix("--");
            command.get_arguments().any(|definition| definition.get_long() == long)
        });
        self
    }

    /// Sets the option `name`, replacing any earlier value.
    pub(crate) fn with(self, name: &str, value: impl Display) -> TypedArguments {
        self.with_argument(name, Some(value.to_string()))
    }

    /// Adds a value to the repeatable option `name`.
    pub(crate) fn with_another(mut self, name: &str, value: String) -> TypedArguments {
        self.arguments.push(TypedArgument { name: name.into(), value: Some(value), path: None });
        self
    }

    fn with_argument(self, name: &str, value: Option<String>) -> TypedArguments {
        let mut typed = self.without(&[name]);
        typed.arguments.push(TypedArgument { name: name.to_owned(), value, path: None });
        typed
    }
}

impl SquallCommand {
    /// Appends the arguments that the user typed.
    pub(crate) fn typed(self, typed: &TypedArguments) -> Self {
        typed.arguments.iter().fold(self, |command, argument| match argument.value_here() {
            None => command.arg(&argument.name),
            Some(value) if argument.name == TypedArguments::POSITIONAL => command.path(value),
            Some(value) => command.option(&argument.name, value),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(clap::Args)]
    struct SampleArgs {
        #[arg(value_name = "SYSTEM")]
        system: Option<String>,
        #[arg(long, default_value_t = 3)]
        nodes: u32,
        #[arg(long, value_name = "DIR")]
        out: Option<PathBuf>,
        #[arg(long)]
        offset: Vec<i64>,
        #[arg(short, long)]
        verbose: bool,
        #[arg(long, hide = true)]
        supervised: bool,
    }

    fn repeated(typed: &TypedArguments) -> String {
        SquallCommand::new("run").typed(typed).to_string()
    }

    #[test]
    fn typed_arguments_are_repeated_without_defaults_and_hidden_flags() {
        let words = ["run", "-v", "--offset=-5", "it's.toml", "--supervised", "--offset", "7"];
        let typed = TypedArguments::parse::<SampleArgs>(words);
        assert_eq!(repeated(&typed), r#"squall run "it's.toml" --offset=-5 --offset 7 --verbose"#);
        let changed = typed.without(&[TypedArguments::POSITIONAL, "--verbose"]).with("--offset", 1);
        assert_eq!(repeated(&changed), "squall run --offset 1");
    }

    #[test]
    fn a_relative_path_becomes_absolute_in_another_directory() {
        let mut typed = TypedArguments::parse::<SampleArgs>(["run", "--out", "src"]);
        assert_eq!(repeated(&typed), "squall run --out src");
        assert!(typed.arguments[0].path.replace("/else where/src".into()).is_some());
        assert_eq!(repeated(&typed), "squall run --out '/else where/src'");
    }
}
