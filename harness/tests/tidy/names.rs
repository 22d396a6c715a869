//! Checks the naming rules of CONTRIBUTING.md that a program can check.

use std::collections::BTreeMap;

use super::{find_files, read, relative_path, workspace_root};

/// Type names that Rust code conventionally repeats in several modules.
const CONVENTIONAL_TYPE_NAMES: &[&str] = &["Args", "Builder", "Error", "Options", "Result"];

/// Defines the same items as `clock/redirect` for other architectures. Only one is ever compiled.
const ARCHITECTURE_STUB: &str = "nemeses/src/clock/unsupported.rs";

/// Words that must not appear in the name of a type or function, each with the usual term.
const DISCOURAGED_WORDS: &[(&str, &str)] = &[
    ("breach", "violation"),
    ("dice", "rng"),
    ("judge", "check"),
    ("ruling", "result"),
    ("scene", "context"),
    ("sight", "event reference, or visibility"),
];

/// Returns the keyword and name of each type and function that `source` defines. Associated types
/// are skipped, because their trait chooses the name.
fn definitions(source: &str) -> impl Iterator<Item = (&str, &str)> {
    source.lines().filter_map(|line| {
        let mut words = line.split_whitespace().skip_while(|word| {
            word.starts_with("pub")
                || word.starts_with("crate::")
                || ["async", "const", "unsafe"].contains(word)
        });
        let keyword = words.next()?;
        let name = words.next()?.split(|c: char| !c.is_alphanumeric() && c != '_').next()?;
        let is_definition = ["enum", "fn", "struct", "trait"].contains(&keyword)
            || (keyword == "type" && !line.starts_with(' '));
        (is_definition && !name.is_empty()).then_some((keyword, name))
    })
}

/// Splits a name in snake case or camel case into lower-case words.
fn words(name: &str) -> Vec<String> {
    let separated =
        name.chars().flat_map(|c| c.is_uppercase().then_some('_').into_iter().chain([c]));
    separated.collect::<String>().to_lowercase().split('_').map(str::to_owned).collect()
}

/// Returns one message for each name in `sources` (path and text) that breaks a rule.
fn naming_problems(sources: &[(String, String)]) -> Vec<String> {
    let mut problems = Vec::new();
    let mut type_files: BTreeMap<&str, &str> = BTreeMap::new();
    for (file, source) in sources {
        for (keyword, name) in definitions(source) {
            if name == "of" || name.starts_with("of_") {
                problems.push(format!("{file}: `{name}`: call a constructor `new` or `from_*`"));
            }
            for (word, term) in DISCOURAGED_WORDS {
                if words(name).iter().any(|it| it == word) {
                    problems.push(format!("{file}: `{name}`: for \"{word}\", say \"{term}\""));
                }
            }
            if keyword != "fn"
                && !CONVENTIONAL_TYPE_NAMES.contains(&name)
                && let Some(other) = type_files.insert(name, file)
            {
                problems.push(format!("{file}: `{name}`: {other} has a type of the same name"));
            }
        }
    }
    problems
}

#[test]
fn names_follow_the_rules_for_contributors() {
    let sources: Vec<(String, String)> = find_files(&workspace_root(), "rs")
        .iter()
        .map(|path| (relative_path(path), read(path)))
        .filter(|(file, _)| file != ARCHITECTURE_STUB)
        .filter(|(file, _)| !file.starts_with("docs/"))
        .collect();
    let n_definitions = sources.iter().flat_map(|(_, source)| definitions(source)).count();
    assert!(n_definitions > 10_000, "the test must see the definitions: {n_definitions}");
    let problems = naming_problems(&sources);
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn finds_shared_type_names_and_discouraged_words() {
    let first = "pub(in crate::run) struct Step<'a>;\nenum Error {}\n    pub const fn of(x: u8) {}";
    let second =
        "type Step = u8;\nenum Error {}\n    type Item = u8;\nstruct RuleBreach;\nfn off()";
    let sources =
        [("a.rs", first), ("b.rs", second)].map(|(file, text)| (file.into(), text.into()));
    assert_eq!(
        naming_problems(&sources),
        [
            "a.rs: `of`: call a constructor `new` or `from_*`",
            "b.rs: `Step`: a.rs has a type of the same name",
            "b.rs: `RuleBreach`: for \"breach\", say \"violation\"",
        ]
    );
}
