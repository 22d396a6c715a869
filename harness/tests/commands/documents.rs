//! Checks that the pages under `docs/` list exactly the faults, profiles, systems and workloads
//! that the program has, and that their links point to existing files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::common::{Squall, exit_code};

pub(super) fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

pub(super) fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn is_name(word: &str) -> bool {
    word.starts_with(|first: char| first.is_ascii_lowercase())
        && word.chars().all(|c| c.is_ascii_lowercase() || c == '-')
}

/// Returns the names that `squall list` prints, each the first word of an unindented line.
fn listed_names(category: &str) -> BTreeSet<String> {
    let squall = Squall::new();
    let list = squall.run(&["list", category]);
    assert_eq!(exit_code(&list), 0, "{}", list.text());
    let is_heading = |line: &str| line.trim_end().ends_with(':');
    let at_the_margin =
        list.stdout.lines().filter(|line| !line.starts_with(' ') && !is_heading(line));
    at_the_margin
        .filter_map(|line| line.split_whitespace().next())
        .filter(|word| is_name(word))
        .map(str::to_owned)
        .collect()
}

/// Returns the backticked names that stand alone in the first column of a Markdown table.
fn table_names(text: &str) -> BTreeSet<String> {
    text.lines()
        .filter_map(|line| line.strip_prefix("| `")?.split_once("` |"))
        .map(|(name, _)| name)
        .filter(|name| is_name(name))
        .map(str::to_owned)
        .collect()
}

fn assert_page_matches_list(category: &str, page: &str) {
    let (listed, documented) =
        (listed_names(category), table_names(&read(&workspace_root().join(page))));
    assert!(!listed.is_empty(), "`squall list {category}` must name something");
    let missing: Vec<_> = listed.difference(&documented).collect();
    assert!(missing.is_empty(), "{page} has no row for {missing:?}");
    let unknown: Vec<_> = documented.difference(&listed).collect();
    assert!(unknown.is_empty(), "{page} has rows that `squall list {category}` lacks: {unknown:?}");
}

#[test]
fn the_page_on_faults_has_every_fault_and_profile() {
    assert_page_matches_list("faults", "docs/faults.md");
}

#[test]
fn the_page_on_systems_has_every_system() {
    assert_page_matches_list("systems", "node/docs/systems.md");
}

#[test]
fn the_page_on_clients_has_every_workload() {
    assert_page_matches_list("workloads", "docs/clients.md");
}

/// Returns the targets of Markdown links to local files, without their `#` fragments.
fn link_targets(text: &str) -> Vec<&str> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets
        .filter(|target| !target.contains("://"))
        .filter_map(|target| target.split('#').next())
        .filter(|path| !path.is_empty())
        .collect()
}

pub(super) fn markdown_files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("the folder can be read") {
        let path = entry.expect("entries can be read").path();
        if path.is_dir() {
            found.extend(markdown_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
    found
}

#[test]
fn links_between_documents_lead_to_files() {
    let mut documents = markdown_files(&workspace_root().join("docs"));
    assert!(documents.len() > 5, "the test must see the pages: {documents:?}");
    documents.extend(["README.md", "ARCHITECTURE.md"].map(|name| workspace_root().join(name)));
    let mut wrong = Vec::new();
    for document in documents {
        let dir = document.parent().expect("files have folders");
        for link in link_targets(&read(&document)) {
            if !dir.join(link).exists() {
                wrong.push(format!("{}: {link}", document.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "links that lead nowhere: {wrong:#?}");
}

#[test]
fn pages_that_released_messages_name_are_on_the_site() {
    let docs = workspace_root().join("docs");
    let book: serde_json::Value = toml::from_str(&read(&docs.join("book.toml"))).unwrap();
    let released = "client-program cluster-file compose demos drivers feeds formats hosts models protocols \
                    release roles secrets settings sql test-commands your-database";
    for name in released.split(' ') {
        let target = book["output"]["html"]["redirect"][format!("/{name}.html")].as_str();
        let page = target.and_then(|it| it.split('.').next()).unwrap_or(name);
        assert!(read(&docs.join("SUMMARY.md")).contains(&format!("({page}.md)")), "{name}");
    }
}
