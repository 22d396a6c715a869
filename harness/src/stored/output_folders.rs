//! Recognises Squall's results in a folder that has no list of them. Releases before 0.3 wrote none,
//! and some CI services leave hidden files out of their artifacts.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

use crate::results::output_folder::record::{EntryState, OwnershipRecord};
use crate::results::ownership::{RUNNING, whole_name};
use crate::results::saved_verdict::OUTPUT_FILE;
use crate::support::files::names_in;
use crate::support::hash::sha256;

/// A file that only Squall writes, and the names that come with it. Both patterns are regular
/// expressions.
struct JobMarker {
    file: &'static str,
    contents: &'static str,
    names: &'static str,
}

const MARKERS: [JobMarker; 8] = [
    JobMarker {
        file: "night.json",
        contents: r#""squall_fuzz""#,
        names: concat!(
            r"night\.json|(runs|simulated|shrunk|known)\.jsonl|running|plans(/[0-9-]+\.json)?",
            r"|(failures|smaller)(/(search|again|corpus|fromsimulator|experiment|simulated)-[0-9-]+)?"
        ),
    },
    JobMarker {
        file: "summary.json",
        contents: r#""squall_fuzz""#,
        names: r"summary\.(txt|md|json)|fuzz\.html",
    },
    JobMarker { file: "junit.xml", contents: r#"<testsuites? name="squall"#, names: r"junit\.xml" },
    JobMarker {
        file: "shrink.json",
        contents: r#""squall_shrink""#,
        names: r"shrink\.json|plan\.toml|running|example|steps(/[0-9]+\.toml)?|others(/[0-9]+)?",
    },
    JobMarker {
        file: "compare.json",
        contents: r#""squall_compare""#,
        names: r"compare\.(txt|csv|json|html)",
    },
    JobMarker {
        file: "gate.json",
        contents: r#""squall_check"|(?s-u:^\[.*"outcome": "(passed|failed|unknown)".*"runs")"#,
        names: r"gate\.(txt|md|json|html)",
    },
    JobMarker {
        file: "unfinished.jsonl",
        contents: r#"^\{"seed":[0-9]+,"identity":"#,
        names: r"unfinished\.jsonl",
    },
    JobMarker {
        file: "nights.json",
        contents: r#""squall_nights""#,
        names: r"nights\.(json|html)",
    },
];

/// The directories in which comparisons, gates and shrinking start their runs.
static RUN_HOLDER: LazyLock<Regex> =
    LazyLock::new(|| whole_name(r"(isolation/)?run-[0-9]+|[0-9]+/[0-9]+-(new|old)|running/[0-9]+"));

/// Adds the results in `root` to `record`.
pub(crate) fn adopt_results(record: &mut OwnershipRecord, root: &Path) {
    let top_level = names_in(root);
    for marker in MARKERS.iter().filter(|marker| marker.is_in(root)) {
        let pattern = whole_name(marker.names);
        for name in top_level.iter().filter(|name| pattern.is_match(name)) {
            adopt(record, root, name);
            for inner in names_below(root, name).filter(|inner| pattern.is_match(inner)) {
                adopt(record, root, &inner);
            }
        }
    }
    for name in &top_level {
        let may_hold_runs =
            [RUNNING, "isolation"].contains(&&**name) || name.parse::<u32>().is_ok();
        let inner = if may_hold_runs { names_below(root, name).collect() } else { Vec::new() };
        for holder in inner.iter().chain([name]) {
            if root.join(holder).join(OUTPUT_FILE).is_file() && RUN_HOLDER.is_match(holder) {
                adopt(record, root, name);
                adopt(record, root, holder);
            }
        }
    }
}

impl JobMarker {
    fn is_in(&self, root: &Path) -> bool {
        let path = root.join(self.file);
        path.is_file() && {
            let pattern = regex::bytes::Regex::new(self.contents).expect("the pattern is valid");
            fs::read(path).is_ok_and(|bytes| pattern.is_match(&bytes))
        }
    }
}

fn names_below(root: &Path, dir: &str) -> impl Iterator<Item = String> {
    names_in(&root.join(dir)).into_iter().map(move |name| format!("{dir}/{name}"))
}

/// Adds `name` to `record` as it is now.
pub(crate) fn adopt(record: &mut OwnershipRecord, root: &Path, name: &str) {
    let path = root.join(name);
    let Ok(found) = path.symlink_metadata() else { return };
    if found.is_dir() {
        record.adopt(name, EntryState::Directory);
    } else if found.is_file()
        && let Ok(hash) = sha256(&path)
    {
        record.adopt(name, EntryState::Contents(hash));
    }
}
