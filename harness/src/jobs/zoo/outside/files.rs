//! Writes the cluster file for each planted bug and each control, and the programs that the files
//! refer to. Embeds `harness/zoo/minikv` in the binary.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::super::subject::CLIENT_OPTIONS;
use super::catalogue::{ZooBug, ZooStore};

macro_rules! minikv_files {
    ($($file:literal)+) => {
        &[$(($file, include_str!(concat!("../../../../zoo/minikv/", $file)))),+]
    };
}

/// The names and contents of minikv's source files.
const MINIKV_SOURCES: &[(&str, &str)] = minikv_files!(
    "bugs.py" "client.py" "disk.py" "follower.py" "leader.py" "machine.py" "network.py" "raft.py"
    "service.py" "storage.py" "store.py" "wal.py"
);

const MINIKV_CLUSTER_FILE: &str = include_str!("../../../../zoo/minikv/squall.toml");

/// The fields that only the Raft store's cluster file has.
const RAFT_FIELDS: &str = r#"leader = '"$PROGRAM" __store-client --leader $IP'
takes_over = "1s"
operations = ["cas", "delete", "pad"]

[promises]
register = "linearizable"
list-append = "strong-ser"
"#;

/// The fields that only the quorum store's cluster file has.
const QUORUM_FIELDS: &str = r#"operations = ["delete"]
every_node_serves = true

[usual]
nodes = 5
"#;

/// Writes the programs of `store` to `dir`.
pub(super) fn write_programs(dir: &Path, store: ZooStore) -> Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    if store == ZooStore::Minikv {
        return MINIKV_SOURCES.iter().try_for_each(|(name, text)| write(&dir.join(name), text));
    }
    // The running binary may have another name, or be in a directory that the nodes cannot see.
    let program = dir.join("squall");
    std::env::current_exe()
        .and_then(|own| fs::hard_link(own, &program))
        .or_else(|_| fs::copy("/proc/self/exe", &program).map(drop))
        .with_context(|| format!("cannot write {}", program.display()))
}

/// Writes the cluster file of `store` with `bug`, or without a bug, to `dir` and returns its path.
/// Returns `None` if a cluster file cannot describe the store with the settings that `bug` needs.
pub(super) fn write_cluster_file(
    dir: &Path,
    store: ZooStore,
    bug: Option<&ZooBug>,
) -> Result<Option<PathBuf>> {
    let Some(text) = cluster_file_text(store, bug) else { return Ok(None) };
    let suffix = bug.map(|bug| format!("-{}", bug.id)).unwrap_or_default();
    let path = dir.join(format!("{}{suffix}.toml", store.name()));
    write(&path, &text)?;
    Ok(Some(path))
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

fn cluster_file_text(store: ZooStore, bug: Option<&ZooBug>) -> Option<String> {
    let own_fields = match store {
        ZooStore::Raft => RAFT_FIELDS,
        ZooStore::Quorum => QUORUM_FIELDS,
        ZooStore::Minikv => {
            let id = bug.map_or("none", |bug| &bug.id);
            return Some(MINIKV_CLUSTER_FILE.replace("--bug none", &format!("--bug {id}")));
        }
    };
    let settings = bug.map_or(&[][..], |bug| bug.settings);
    // Reads would return several values, for which a cluster file has no consistency model.
    if settings.contains(&"vector") {
        return None;
    }
    let fault_claims = match settings.contains(&"lease") {
        true => "survives = [\"power\", \"torn\", \"fsync\"]\ndisclaims = [\"clock\"]",
        false => "survives = [\"power\", \"torn\", \"fsync\", \"clock\"]",
    };
    let name = store.name();
    let options = bug.map(node_options).unwrap_or_default();
    Some(format!(
        r#"# Squall's built-in {name} store, described like any other database.
program = "squall"
run = '''
IFS=,
exec "$PROGRAM" node {name} --id $NODE --listen $IP:7000 $PEERS --data "$HOME" \
  --trace /dev/null{options}
'''
peers = "--peer=$NODE=$IP:7000"
port = 7000
client = 'exec "$PROGRAM" __store-client'
ready = '"$PROGRAM" __store-client --ready $IP'
{fault_claims}
disk_rules = "posix-strict"
returns = "1s"
{own_fields}"#
    ))
}

/// Returns the options of `squall node` that enable `bug` and make its code reachable, each after a
/// space. Options for the clients are left out.
fn node_options(bug: &ZooBug) -> String {
    let mut options = format!(" --bug {}", bug.id);
    let mut clock_offsets = String::new();
    for option in bug.settings.chunk_by(|_, next| !next.starts_with("--")) {
        match option {
            [flag, ..] if CLIENT_OPTIONS.contains(flag) => {}
            ["--read-mode", mode] => options.push_str(&format!(" --reads {mode}")),
            ["--clock-offset", offset] => {
                clock_offsets.push_str(&format!("({};; ", offset.replace('=', ") echo ")));
            }
            _ => options.push_str(&format!(" {}", option.join(" "))),
        }
    }
    if !clock_offsets.is_empty() {
        options.push_str(&format!(
            " --clock-offset-ms=$(case $NODE in {clock_offsets}(*) echo 0;; esac)"
        ));
    }
    options
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use squall_node::cli::RunNodeCommand;

    use super::*;
    use crate::stores::cluster_file::ClusterFile;
    use crate::support::codec::SourceDocument;

    #[derive(Parser)]
    struct ZooNodeCommandLine {
        #[command(flatten)]
        node: RunNodeCommand,
    }

    fn cluster_file(store: ZooStore, id: &str) -> Option<ClusterFile> {
        let bug = store.bugs().into_iter().find(|bug| bug.id == id);
        let text = cluster_file_text(store, bug.as_ref())?;
        Some(SourceDocument::from_toml(&text).and_then(|it| it.deserialise()).expect("it parses"))
    }

    #[test]
    fn every_run_command_starts_a_node_with_its_bug() {
        for store in [ZooStore::Raft, ZooStore::Quorum] {
            for bug in store.bugs() {
                let Some(file) = cluster_file(store, &bug.id) else {
                    assert_eq!(bug.id, "Q16");
                    continue;
                };
                let peers = "--peer=n1=10.0.0.1:7000,--peer=n2=10.0.0.2:7000";
                let output = std::process::Command::new("sh")
                    .args(["-c", &file.run])
                    .envs([("PROGRAM", "echo"), ("NODE", "n2"), ("IP", "10.0.0.2")])
                    .envs([("PEERS", peers), ("HOME", "/data")])
                    .output();
                let line = String::from_utf8(output.unwrap().stdout).unwrap();
                let parsed = ZooNodeCommandLine::try_parse_from(line.split_whitespace());
                assert!(parsed.is_ok() && line.contains(&format!("--bug {}", bug.id)), "{line}");
                assert_eq!(line.contains("--clock-offset-ms=-200"), bug.id == "Q17", "{line}");
            }
        }
        assert!(cluster_file(ZooStore::Minikv, "M01").unwrap().run.ends_with("--bug M01"));
    }

    #[test]
    fn a_store_with_lease_reads_does_not_claim_to_survive_clock_faults() {
        let lease = cluster_file(ZooStore::Raft, "R17").unwrap();
        assert!(!lease.claims_to_survive("clock") && lease.disclaims == ["clock"]);
        assert!(cluster_file(ZooStore::Raft, "R09").unwrap().claims_to_survive("clock"));
    }

    #[test]
    fn every_source_file_of_minikv_is_embedded() {
        for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/zoo/minikv")).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let is_embedded = MINIKV_SOURCES.iter().any(|(embedded, _)| *embedded == name);
            assert_eq!(is_embedded, name.ends_with(".py"), "{name}");
        }
    }
}
