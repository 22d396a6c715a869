//! The demos that come with the program: the folders of `harness/demos`.

use std::path::Path;

use crate::campaign::gate::Gate;

/// Name and text of a file.
pub(super) type File = (&'static str, &'static str);

macro_rules! demo {
    ($name:literal: $($file:literal)+) => {
        ($name, &[$(($file, include_str!(concat!("../../../demos/", $name, "/", $file)))),+])
    };
}

/// All of them, the quickest first.
pub(super) const DEMOS: &[(&str, &[File])] = &[
    demo!("postgres-12.3": "gate.toml" "postgres.toml" "client.py" "found.jsonl"),
    demo!("postgres-14.3": "gate.toml" "postgres.toml" "client.py" "found.jsonl"),
    demo!("etcd-3.4.3": "gate.toml" "plan.toml" "found.jsonl"),
    demo!("etcd-3.5.1": "gate.toml" "plan.toml" "found.jsonl"),
    demo!("etcd-3.4.23": "gate.toml" "etcd.toml" "client.py" "found.jsonl"),
];

/// The files of the demo that a user names.
pub(super) fn files(named: &Path) -> Option<&'static [File]> {
    DEMOS.iter().find(|(name, _)| Path::new(name) == named).map(|(_, files)| *files)
}

/// The checks of a demo, without looking for the files that they name.
pub(super) fn gate(files: &[File]) -> Gate {
    let text = files.iter().find(|(name, _)| *name == super::GATE).expect("each has its checks").1;
    Gate::outline(text).expect("the checks can be read")
}
