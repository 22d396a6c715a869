//! Tests everything that is derived from the help text: `docs/commands.md`, the man pages and
//! the shorter help.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use crate::common::{Squall, exit_code, wait_for_output};

const UPDATE_COMMAND: &str = "INSTA_UPDATE=always cargo test --test commands reference";

/// Returns the output of `squall COMMAND FLAG` on a terminal that is `columns` wide.
fn help(squall: &Squall, command: &str, flag: &str, columns: usize) -> String {
    let args: Vec<&str> = command.split_whitespace().chain([flag]).collect();
    let output =
        wait_for_output(squall.spawn_with_env(&args, &[("COLUMNS", &columns.to_string())]));
    assert_eq!(exit_code(&output), 0, "{args:?}: {}", output.text());
    output.stdout.lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

/// Splits a help text before each heading, and before every other paragraph that is not indented.
fn sections(help: &str) -> Vec<String> {
    let mut sections: Vec<String> = Vec::new();
    for paragraph in help.trim_end().split("\n\n") {
        match sections.last_mut() {
            Some(last) if paragraph.starts_with(' ') => last.extend(["\n\n", paragraph]),
            _ => sections.push(paragraph.to_owned()),
        }
    }
    sections
}

fn heading(section: &str) -> &str {
    section.lines().next().unwrap_or_default().trim_end_matches(':')
}

/// Returns the names and descriptions in a help section that lists commands.
fn listed_commands(section: &str) -> impl Iterator<Item = (&str, &str)> {
    let rows = section.lines().filter_map(|line| line.strip_prefix("  ")?.split_once("  "));
    rows.filter(|(name, _)| name.starts_with(char::is_alphabetic))
        .map(|(name, about)| (name, about.trim_start()))
}

/// Returns every visible command with its long help, including subcommands such as `kv get`.
fn visible_commands(squall: &Squall) -> Vec<(String, String)> {
    let mut all = Vec::new();
    for (name, _) in listed_commands(&help(squall, "", "--help-all", 100)) {
        let text = help(squall, name, "--help-all", 100);
        all.push((name.to_owned(), text.clone()));
        for section in sections(&text).iter().filter(|section| heading(section) == "Commands") {
            for (inner, _) in listed_commands(section) {
                let name = format!("{name} {inner}");
                let text = help(squall, &name, "--help-all", 100);
                all.push((name, text));
            }
        }
    }
    all
}

fn markdown_link(command: &str) -> String {
    format!("[`squall {command}`](#squall-{})", command.replace(' ', "-"))
}

/// Generates the text of `docs/commands.md`.
fn render_reference(squall: &Squall) -> String {
    let mut page = format!(
        "<!-- Generated from `squall --help`; do not edit. To update it, run:\n     {UPDATE_COMMAND} -->\n\n\
         # Command reference\n\n\
         This page lists every command with its options. `squall COMMAND --help-all` and\n\
         `man squall-COMMAND` show the same text.\n"
    );
    let overview = sections(&help(squall, "", "--help-all", 100));
    for group in overview.iter().filter(|section| listed_commands(section).next().is_some()) {
        let _ = write!(page, "\n**{}**\n\n| Command | Description |\n|---|---|\n", heading(group));
        for (name, about) in listed_commands(group) {
            let _ = writeln!(page, "| {} | {about} |", markdown_link(name));
        }
    }
    let _ = writeln!(page, "\n{}", overview.last().expect("the help ends with the exit codes"));

    // A group of options that several commands share is printed under the first of them only.
    let mut printed: Vec<(String, String)> = Vec::new();
    for (name, text) in visible_commands(squall) {
        let level = if name.contains(' ') { "###" } else { "##" };
        let (about, rest) = text.split_once("\n\nExamples:").expect("help has examples");
        let (mut own, mut shared) = (Vec::new(), String::new());
        for section in sections(&format!("Examples:{rest}")) {
            let is_group = !["Examples", "Arguments", "Options"].contains(&heading(&section));
            match printed.iter().find(|(_, earlier)| is_group && *earlier == section) {
                Some((first, _)) => {
                    let _ =
                        writeln!(shared, "- \"{}\" of {}", heading(&section), markdown_link(first));
                }
                None => own.push(section),
            }
        }
        let stop = if about.ends_with('.') { "" } else { "." };
        let about = about.replacen("\n\n", ".\n\n", 1);
        let _ = write!(page, "\n{level} squall {name}\n\n{about}{stop}\n");
        let _ = write!(page, "\n```text\n{}\n```\n", own.join("\n\n"));
        if !shared.is_empty() {
            let _ = write!(page, "\nThis command also takes the options listed under:\n\n{shared}");
        }
        printed.extend(own.into_iter().map(|section| (name.clone(), section)));
    }
    page
}

#[test]
fn the_command_reference_matches_the_help() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/commands.md");
    let expected = render_reference(&Squall::new());
    if std::env::var("INSTA_UPDATE").is_ok_and(|value| value == "always") {
        fs::write(&path, &expected).expect("the page can be written");
    }
    let page = fs::read_to_string(&path).unwrap_or_default();
    let difference = page.lines().zip(expected.lines()).find(|(old, new)| old != new);
    assert!(
        page == expected,
        "docs/commands.md is out of date; run `{UPDATE_COMMAND}`\nfirst difference: {difference:#?}"
    );
}

#[test]
fn every_visible_command_has_a_man_page() {
    let squall = Squall::new();
    let output = squall.run(&["man", "share/man1"]);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    let directory = squall.dir().join("share/man1");
    let read = |file: &str| {
        fs::read_to_string(directory.join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
    };

    let commands = visible_commands(&squall);
    for (name, _) in &commands {
        let title = format!("squall-{}", name.replace(' ', "-"));
        assert!(read(&format!("{title}.1")).contains(&format!(".TH {title} 1 ")), "{title}");
    }
    let n_pages = fs::read_dir(&directory).expect("the directory exists").count();
    assert_eq!(n_pages, commands.len() + 1, "hidden commands have no page");
    assert!(read("squall.1").contains(r"squall\-run(1)"));
    assert!(read("squall-run.1").contains(r"\-\-fault\-intensity"), "the page has all options");
}

#[test]
fn man_rejects_a_directory_that_cannot_be_created() {
    let output = Squall::new().run(&["man", "/dev/null/man1"]);
    assert_eq!(exit_code(&output), 254, "{}", output.text());
    assert!(output.stderr.contains("/dev/null/man1"), "{}", output.text());
}

#[test]
fn the_help_fits_the_screen_and_begins_with_examples() {
    let squall = Squall::new();
    let check = |command: &str, flag, lines_max| {
        let text = help(&squall, command, flag, 80);
        assert!(text.lines().count() <= lines_max, "{text}");
        assert!(
            text.lines().all(|it| it.starts_with("Usage") || it.chars().count() <= 80),
            "{text}"
        );
        assert_eq!(heading(&sections(&text)[1]), "Examples", "{text}");
        text
    };
    check("", "--help", 23);
    for (name, _) in visible_commands(&squall) {
        check(&name, "-h", 42);
    }
    for text in [check("run raft", "-h", 42), check("run", "--help", 105)] {
        assert!(
            ["--faults", "--set", "--live", "--help-all"].iter().all(|it| text.contains(it)),
            "{text}"
        );
        assert!(!text.contains("--fault-intensity"), "{text}");
    }
    assert!(check("check", "-h", 42).contains("--model-program"));
    for text in
        [help(&squall, "run", "--help-all", 80), squall.run(&["completions", "bash"]).stdout]
    {
        assert!(text.contains("--fault-intensity") && text.contains("--spines"));
    }
}
