//! Compares the shorter help with the real options, and parses every command that users are shown.

use std::fs;
use std::path::Path;

use clap::error::ErrorKind;

use super::*;
use crate::plan::options::run_options::RunOptions;

#[test]
fn every_command_has_examples_and_its_summaries_name_real_options() {
    let (mut program, screens) = (Cli::command(), load_screens());
    program.build();
    for command in program.get_subcommands().filter(|it| !it.is_hide_set()) {
        let (name, screen) = (command.get_name(), &screens[command.get_name()]);
        assert!(OVERVIEW.split([' ', ',', '\n']).any(|word| word == name), "{name}");
        assert!(screen.examples.starts_with(&format!("  squall {name}")), "{name}");
        let arguments = || command.get_subcommands().next().unwrap_or(command).get_arguments();
        for line in screen.common.lines().chain(screen.further.lines()) {
            assert!(
                arguments().any(|it| argument_name(it) == line.split(' ').next()),
                "{name}: {line}"
            );
        }
        for heading in &screen.rare {
            assert!(
                arguments().any(|it| it.get_help_heading() == Some(heading)),
                "{name}: {heading}"
            );
        }
    }
}

/// Returns why the `squall` commands in a line of shell do not parse. Running text may mention a
/// command without its required arguments.
fn find_mistakes(line: &str, is_mention: bool, n_commands: &mut usize) -> Vec<String> {
    let Some(words) = shlex::split(line) else { return vec![format!("open quote: {line}")] };
    let commands = words.split(|it| ["$", "|", "&&", ">"].contains(&it.as_str()));
    let mistakes = commands.filter(|it| it.len() > 1 && it[0] == "squall").filter_map(|words| {
        *n_commands += 1;
        let Err(error) = Cli::command().try_get_matches_from(words) else {
            let of_run = &words[words.iter().position(|it| it == "--")? + 1..];
            return RunOptions::parse(of_run).err().map(|error| format!("{line}: {error}"));
        };
        let is_incomplete = error.to_string().contains("a value is required")
            || matches!(
                error.kind(),
                ErrorKind::MissingRequiredArgument
                    | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            );
        (error.use_stderr() && !(is_mention && is_incomplete)).then(|| format!("{line}: {error}"))
    });
    mistakes.collect()
}

#[test]
fn every_command_in_the_help_the_readme_and_the_manual_parses() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let pages = fs::read_dir(root.join("docs")).unwrap().map(|it| it.unwrap().path());
    let pages =
        pages.filter(|it| it.extension() == Some("md".as_ref()) && !it.ends_with("commands.md"));
    let pages = pages.chain([root.join("README.md")]).map(|it| fs::read_to_string(it).unwrap());
    let examples = load_screens().into_values().map(|it| it.examples).chain([OVERVIEW.into()]);
    let (mut mistakes, mut n_commands) = (Vec::new(), 0);
    for page in pages.chain(examples.map(|it| format!("```sh\n{it}\n```"))) {
        for (index, part) in page.replace("\\\n", " ").replace("\\|", "|").split("```").enumerate()
        {
            let lines: Vec<&str> = match part.lines().next() {
                _ if index % 2 == 0 => part.split('`').skip(1).step_by(2).collect(),
                Some("sh") => part.lines().collect(),
                _ => part
                    .lines()
                    .filter_map(|it| it.strip_prefix("$ ").or(it.trim().strip_prefix("- run: ")))
                    .collect(),
            };
            for line in lines.into_iter().filter(|it| it.contains("squall ")) {
                mistakes.extend(find_mistakes(line, index % 2 == 0, &mut n_commands));
            }
        }
    }
    assert!(mistakes.is_empty() && n_commands > 200, "{n_commands}:\n{}", mistakes.join("\n"));
    assert_eq!(find_mistakes("squall gate && squall fuzz -- --nods 3", false, &mut 0).len(), 2);
}
