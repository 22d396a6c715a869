//! Builds the `squall` commands that hints, summaries and pages suggest.
//!
//! A suggested command is a list of arguments, never a formatted string, so that it survives being
//! pasted into a shell whatever the paths and values in it are.

mod typed;

use std::borrow::Cow;
use std::fmt::{self, Display};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) use self::typed::TypedArguments;

/// A `squall` command line. `Display` writes it as a POSIX shell would read it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub(crate) struct SquallCommand {
    /// The arguments after the program name, unquoted.
    arguments: Vec<String>,
}

impl SquallCommand {
    /// Starts `squall SUBCOMMAND`.
    pub(crate) fn new(subcommand: &str) -> Self {
        Self { arguments: vec![subcommand.to_owned()] }
    }

    /// Appends one argument, such as a flag or the name of a store.
    pub(crate) fn arg(mut self, argument: impl Display) -> Self {
        self.arguments.push(argument.to_string());
        self
    }

    /// Appends several arguments.
    pub(crate) fn args(self, arguments: impl IntoIterator<Item = impl Display>) -> Self {
        arguments.into_iter().fold(self, Self::arg)
    }

    /// Appends a path, in a form that cannot be taken for an option.
    pub(crate) fn path(self, path: impl AsRef<Path>) -> Self {
        self.arg(path_argument(path.as_ref()))
    }

    /// Appends an option and its value. `name` includes the dashes.
    pub(crate) fn option(self, name: &str, value: impl Display) -> Self {
        let value = value.to_string();
        if value.starts_with('-') {
            self.arg(format_args!("{name}={value}"))
        } else {
            self.arg(name).arg(value)
        }
    }

    /// Appends an option whose value is a path.
    pub(crate) fn path_option(self, name: &str, path: impl AsRef<Path>) -> Self {
        self.arg(name).path(path)
    }

    /// Appends the flag `name` if `is_set`.
    pub(crate) fn flag_if(self, name: &str, is_set: bool) -> Self {
        if is_set { self.arg(name) } else { self }
    }
}

impl Display for SquallCommand {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("squall")?;
        let mut words = Vec::from_iter(self.arguments.iter().map(String::as_str));
        if REPEATS_NO_SANDBOX.load(Ordering::Relaxed)
            && NODE_SUBCOMMANDS.contains(&words[0])
            && !words.contains(&NO_SANDBOX)
        {
            let end = words.iter().position(|word| *word == "--").unwrap_or(words.len());
            words.insert(end, NO_SANDBOX);
        }
        words.iter().try_for_each(|word| write!(formatter, " {}", shell_quote(word)))
    }
}

const NO_SANDBOX: &str = "--no-sandbox";

/// The subcommands that have that flag.
const NODE_SUBCOMMANDS: [&str; 10] =
    ["run", "replay", "shrink", "bisect", "fuzz", "compare", "gate", "demo", "zoo", "doctor"];

static REPEATS_NO_SANDBOX: AtomicBool = AtomicBool::new(false);

/// Adds `--no-sandbox` to all suggested commands that start nodes.
pub(crate) fn repeat_no_sandbox_flag() {
    REPEATS_NO_SANDBOX.store(true, Ordering::Relaxed);
}

/// Quotes `word` for a POSIX shell, only if necessary.
pub(crate) fn shell_quote(word: &str) -> Cow<'_, str> {
    let is_safe = |char: char| char.is_ascii_alphanumeric() || "_./-=:+@,%".contains(char);
    if !word.is_empty() && word.chars().all(is_safe) {
        Cow::Borrowed(word)
    } else {
        shlex::Quoter::new().allow_nul(true).quote(word).expect("only a NUL could be refused")
    }
}

/// Formats a path as an argument of any shell command.
pub(crate) fn shell_quote_path(path: &Path) -> String {
    shell_quote(&path_argument(path)).into_owned()
}

/// An empty path is the current directory, and `-` alone is standard input.
fn path_argument(path: &Path) -> String {
    match path.to_string_lossy() {
        text if text.is_empty() => ".".to_owned(),
        text if text.starts_with('-') && text != "-" => format!("./{text}"),
        text => text.into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_quoted_only_where_a_shell_needs_it() {
        assert_eq!(shell_quote_path(Path::new("results/latest")), "results/latest");
        assert_eq!(shell_quote_path(Path::new("")), ".");
        assert_eq!(shell_quote_path(Path::new("my runs/it's")), r#""my runs/it's""#);
    }

    #[test]
    fn a_value_is_never_taken_for_an_option() {
        let command = SquallCommand::new("replay")
            .path("-old")
            .option("--offset", -5)
            .path_option("--results", "my runs")
            .flag_if("--live", true)
            .flag_if("--exact", false)
            .args(["a", ""]);
        assert_eq!(
            command.to_string(),
            "squall replay ./-old --offset=-5 --results 'my runs' --live a ''"
        );
    }
}
