//! Embeds the demos from `harness/demos` in the binary.

use std::path::Path;

use crate::jobs::gate::GateFile;

/// The name and contents of an embedded demo file.
pub(super) type DemoFile = (&'static str, &'static str);

macro_rules! demo {
    ($name:literal: $($file:literal)+) => {
        ($name, &[$(($file, include_str!(concat!("../../../../demos/", $name, "/", $file)))),+])
    };
}

/// The names and files of the built-in demos, quickest first.
pub(super) const DEMOS: &[(&str, &[DemoFile])] = &[
    demo!("postgres-12.3": "gate.toml" "postgres.toml" "client.py" "found.jsonl"),
    demo!("postgres-14.3": "gate.toml" "postgres.toml" "client.py" "found.jsonl"),
    demo!("postgres-15.18": "gate.toml" "postgres.toml" "found.jsonl"),
    demo!("postgres-17.4": "gate.toml" "postgres.toml" "found.jsonl"),
    demo!("seaweedfs-4.09": "gate.toml" "s3.toml" "found.jsonl"),
    demo!("etcd-3.4.3": "gate.toml" "plan.toml" "found.jsonl"),
    demo!("etcd-3.5.1": "gate.toml" "plan.toml" "found.jsonl"),
    demo!("etcd-3.4.23": "gate.toml" "etcd.toml" "client.py" "found.jsonl"),
];

/// Returns the files of the built-in demo with this name, if there is one.
pub(super) fn demo_files(demo_name: &Path) -> Option<&'static [DemoFile]> {
    DEMOS.iter().find(|(name, _)| Path::new(name) == demo_name).map(|(_, files)| *files)
}

/// Parses a demo's `gate.toml`, which lists the checks to run. Does not verify that the files it
/// refers to exist.
pub(super) fn parse_gate_file(files: &[DemoFile]) -> GateFile {
    let text = files
        .iter()
        .find(|(name, _)| *name == super::GATE_FILE)
        .expect("every built-in demo has a gate file")
        .1;
    GateFile::parse_unvalidated(text).expect("built-in gate files are valid")
}
