//! Groups the subcommands by purpose in the output of `squall --help`.

use std::fmt::Write;

use clap::Command;
use clap::builder::Styles;

/// Each heading, with the subcommands listed under it.
const GROUPS: &[(&str, &[&str])] = &[
    ("Test a database", &["run", "init", "demo", "doctor", "list", "plan", "clean"]),
    ("Check and inspect results", &["check", "report", "show", "serve", "export"]),
    ("Reproduce a violation", &["replay", "shrink", "bisect", "pack"]),
    ("Run many tests", &["fuzz", "merge", "triage", "compare", "gate"]),
    ("Squall's built-in stores", &["sim", "zoo", "node", "kv"]),
    ("Other commands", &["maelstrom", "completions", "man"]),
];

/// Sets a help template that lists the subcommands under the headings of [`GROUPS`].
pub(in crate::cli) fn with_grouped_help(program: Command) -> Command {
    let styles = Styles::styled();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(text, "\n{header}{heading}:{header:#}");
        for name in *names {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(text, "  {literal}{name:<11}{literal:#}  {about}");
        }
    }
    let _ = write!(text, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    program.help_template(text)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn each_command_appears_in_one_group_with_its_description() {
        let program = Cli::command();
        let mut shown: Vec<&str> = program
            .get_subcommands()
            .filter(|it| !it.is_hide_set())
            .map(Command::get_name)
            .collect();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        shown.sort_unstable();
        listed.sort_unstable();
        assert_eq!(shown, listed);
        let help = with_grouped_help(program).render_help().to_string();
        for name in listed {
            let line = help.lines().find(|line| line.trim_start().starts_with(&format!("{name} ")));
            assert!(line.is_some_and(|line| line.trim().len() > 20), "{name}: {help}");
        }
    }
}
