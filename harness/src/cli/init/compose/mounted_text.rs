//! Reads the configuration files and scripts that a service mounts.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

const FILE_BYTES_MAX: u64 = 128 << 10;
const ENTRIES_MAX: usize = 200;

/// A word that may be a host name: by what surrounds it, or because it is no ordinary word.
static HOST_NAME: LazyLock<Regex> = LazyLock::new(|| {
    let before = r#"(?://|@|(?i:host\w*|replicaof|slaveof|monitor \S+|server|-h)[ ='":]+)"#;
    let pattern = format!(r"{before}([\w.-]+)|([\w.-]+):\d|([a-z][\w.]*[\d_-][\w.-]*)");
    Regex::new(&pattern).expect("the pattern is valid")
});

/// The text of some files without their comments, and the host names that it may have.
#[derive(Debug, Clone, Default)]
pub(super) struct MountedText {
    pub(super) text: String,
    pub(super) hosts: BTreeSet<String>,
}

impl MountedText {
    /// Reads the small text files at `paths`, and the first of those below them.
    pub(super) fn read<'a>(paths: impl Iterator<Item = &'a Path>) -> MountedText {
        let (mut queue, mut text) = (Vec::from_iter(paths.map(Path::to_owned)), String::new());
        for index in 0..ENTRIES_MAX {
            let Some(path) = queue.get(index).cloned() else { break };
            let entries = path.read_dir().into_iter().flatten().flatten().map(|it| it.file_name());
            let is_own = |name: &std::ffi::OsString| {
                !name.to_string_lossy().starts_with('.') && name != "results"
            };
            queue
                .extend(BTreeSet::from_iter(entries.filter(is_own)).iter().map(|it| path.join(it)));
            if path.metadata().is_ok_and(|it| it.is_file() && it.len() <= FILE_BYTES_MAX) {
                let contents = std::fs::read_to_string(path).unwrap_or_default();
                let lines = contents.lines().filter(|line| !line.trim_start().starts_with('#'));
                text.extend(lines.flat_map(|line| [line, "\n"]));
            }
        }
        let hosts = HOST_NAME.captures_iter(&text).filter_map(|it| it.iter().flatten().last());
        MountedText { hosts: hosts.map(|it| it.as_str().to_owned()).collect(), text }
    }
}
