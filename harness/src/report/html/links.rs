//! Builds links from an HTML page to nearby files. The links are relative, so they work wherever
//! the directories are kept together: on disk, in a CI artifact or under `squall serve`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path};

use maud::{Html, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use squall_checker::sorting::LightSort as _;

use crate::host::sandbox::programs::ProgramFiles;
use crate::results::RunDirectory;

/// Maximum number of nodes whose logs are linked.
const NODES_MAX: usize = 20;

/// Returns the URL of `to` relative to the directory `from`, or `None` if either does not exist.
/// Symbolic links such as `latest` are resolved.
pub(crate) fn relative_url(from: &Path, to: &Path) -> Option<String> {
    let from = if from.as_os_str().is_empty() { Path::new(".") } else { from };
    let (from, to) = (fs::canonicalize(from).ok()?, fs::canonicalize(to).ok()?);
    let n_same = from.components().zip(to.components()).take_while(|(one, other)| one == other);
    let n_same = n_same.count();
    let up = from.components().skip(n_same).map(|_| "..".to_owned());
    let down =
        to.components().skip(n_same).map(|part: Component<'_>| percent_encode(part.as_os_str()));
    Some(up.chain(down).collect::<Vec<_>>().join("/"))
}

/// Returns the URL path at which `squall serve` shows the directory `name`, such as `/nights/7/`.
pub(in crate::report) fn served_dir_url(name: &str) -> String {
    let parts = Path::new(name).iter().map(|part| percent_encode(part) + "/");
    format!("/{}", parts.collect::<String>())
}

fn percent_encode(name: &std::ffi::OsStr) -> String {
    const ENCODED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'=');
    percent_encoding::percent_encode(name.as_encoded_bytes(), ENCODED).to_string()
}

/// Returns the programs of `node` that have a log, each with the log's URL in the run directory.
pub(in crate::report) fn program_logs(
    run_dir: &RunDirectory,
    node: &str,
) -> BTreeMap<String, String> {
    let files = ProgramFiles::in_node_dir(run_dir.node(node).root());
    let logs = fs::read_dir(files.dir()).into_iter().flatten().flatten().filter_map(|entry| {
        let program = entry.file_name().to_str()?.strip_suffix(".log")?.to_owned();
        Some((program, relative_url(run_dir.root(), &entry.path())?))
    });
    logs.collect()
}

/// Renders links to a run's report page and node logs, omitting those that do not exist.
pub(crate) fn run_links(from: &Path, run: &Path) -> Html {
    let run_dir = RunDirectory::from_path(run.to_owned());
    let page = relative_url(from, &run_dir.report_page());
    let names = fs::read_dir(run_dir.nodes()).into_iter().flatten().flatten();
    let names = names.filter_map(|entry| entry.file_name().into_string().ok());
    let mut logs: Vec<(String, String)> = names
        .filter_map(|node| Some((relative_url(from, &run_dir.node(&node).log())?, node)))
        .collect();
    logs.light_sort_by(|one, other| one.1.cmp(&other.1));
    html! {
        @if let Some(page) = page { a href=(page) { "the run" } }
        @if !logs.is_empty() {
            span {
                "logs:"
                @for (url, node) in logs.iter().take(NODES_MAX) { " " a href=(url) { (node) } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_relative_to_the_page_and_percent_encoded() {
        let root = tempfile::tempdir().unwrap();
        let (campaign, run) = (root.path().join("night"), root.path().join("part 0/a%\"<b>"));
        fs::create_dir_all(&campaign).unwrap();
        fs::create_dir_all(&run).unwrap();
        std::os::unix::fs::symlink(&run, root.path().join("latest")).unwrap();
        let url = "../part%200/a%25%22%3Cb%3E";
        assert_eq!(relative_url(&campaign, &run).as_deref(), Some(url));
        assert_eq!(relative_url(&campaign, &root.path().join("latest")).as_deref(), Some(url));
        assert_eq!(relative_url(&campaign, &root.path().join("missing")), None);
        assert!(
            run_links(&campaign, &run).into_string().is_empty(),
            "it left neither a page nor logs"
        );
    }
}
