//! Combines the options after `--` with the settings that a history records.

use std::collections::BTreeMap;

use anyhow::Result;
use squall_checker::history::History;

use crate::plan::RunPlan;
use crate::plan::options::run_options::RunOptions;
use crate::stores::SystemPlan;
use crate::stores::cluster_file::ClusterFileSettings;
use crate::support::codec;
use crate::support::exit::usage;

/// Options that shape generated operations.
pub(crate) const LOAD_OPTIONS: [&str; 9] = [
    "--clients",
    "--clients-per-key",
    "--keys-at-once",
    "--ops-per-key",
    "--lasting-keys",
    "--reads",
    "--cas",
    "--deletes",
    "--sql",
];

/// Options that shape generated faults.
pub(crate) const FAULT_OPTIONS: [&str; 4] =
    ["--fault-every", "--fault-for", "--fault-intensity", "--overlap"];

/// Further options that leave the system as it is.
const RUN_OPTIONS: [&str; 8] = [
    "--faults",
    "--seed",
    "--time",
    "--rate",
    "--workload",
    "--operation-timeout",
    "--bind",
    "--program",
];

pub(crate) struct ReplayOverrides {
    pub(crate) given: RunOptions,
    /// The names of the given options, and any system.
    names: Vec<String>,
}

impl ReplayOverrides {
    pub(crate) fn parse(args: &[String]) -> Result<ReplayOverrides> {
        let given = RunOptions::parse_for_job(args)?;
        given.refuse_scenario()?;
        let names = given
            .to_args()
            .iter()
            .filter_map(|it| it.split('=').next())
            .map(str::to_owned)
            .collect();
        Ok(ReplayOverrides { given, names })
    }

    pub(crate) fn has_any(&self, options: &[&str]) -> bool {
        self.names.iter().any(|name| options.contains(&&**name))
    }

    pub(crate) fn keeps_system(&self) -> bool {
        let others = [&LOAD_OPTIONS[..], &FAULT_OPTIONS, &RUN_OPTIONS].concat();
        self.names.iter().all(|name| others.contains(&&**name))
    }

    /// Returns a sentence for each of `options` that was given.
    pub(crate) fn describe_unused(&self, options: &[&str], why: &str) -> Vec<String> {
        let given = options.iter().filter(|it| self.has_any(&[it]));
        given.map(|name| format!("`{name}` has no effect, as {why}")).collect()
    }

    /// Returns the given options with the history's system and seed, and with no faults by default.
    pub(crate) fn merge(&self, history: &History, stored: Option<&RunPlan>) -> Result<RunOptions> {
        let header = history.header.as_ref();
        let mut merged = self.given.clone();
        if let Some(header) = header.filter(|_| merged.test.system.is_none()) {
            let mut args = run_args_from_system_description(&header.system);
            if let Some(file) = stored.and_then(|it| it.system.file()) {
                args = Vec::from_iter(file.cluster_file_path().map(|it| it.display().to_string()));
            }
            merged = merged.or(&RunOptions::parse(&args)?);
        }
        if merged.test.system.is_none() {
            return Err(usage(
                "this history does not specify which system it was recorded from",
                "name the system at the end of the command, for example `-- etcd --serializable`",
            ));
        }
        merged.test.seed.get_or_insert(header.map_or(1, |header| header.seed.max(1)));
        merged.test.faults.get_or_insert("none".into());
        if let Some(file) = stored.and_then(|it| it.system.file()) {
            merged = with_recorded_choices(merged, file)?;
        }
        Ok(merged)
    }
}

/// Adds the settings and the sizes of roles that a run of `recorded` had, where `options` name no
/// others and their cluster file allows them.
fn with_recorded_choices(
    mut options: RunOptions,
    recorded: &ClusterFileSettings,
) -> Result<RunOptions> {
    for (name, value) in recorded.cluster.changed_settings() {
        if options.test.set.iter().all(|it| it.0 != name) {
            options.test.set.push((name, value));
            if options.to_plan().is_err() {
                options.test.set.pop();
            }
        }
    }
    let given = options.to_args();
    for (role, count) in recorded.role_sizes() {
        let resizes = |entry: &str| entry.split_once('=').is_none_or(|(name, _)| name == role);
        if given
            .iter()
            .filter_map(|it| it.strip_prefix("--nodes="))
            .any(|list| list.split(',').any(resizes))
        {
            continue;
        }
        options
            .test
            .nodes
            .extend(RunOptions::parse(&[format!("--nodes={role}={count}")])?.test.nodes);
        if options.to_plan().is_err() {
            options.test.nodes.pop();
        }
    }
    Ok(options)
}

/// Returns a sentence for each setting of the `recorded` system that has another value in `replayed`.
pub(crate) fn describe_changed_settings(
    recorded: &SystemPlan,
    replayed: &SystemPlan,
) -> Vec<String> {
    if std::mem::discriminant(recorded) != std::mem::discriminant(replayed) {
        return Vec::new();
    }
    let now = settings_by_name(replayed);
    let mut changes = Vec::new();
    for (name, was) in settings_by_name(recorded) {
        match now.get(&name) {
            Some(value) if *value == was => {}
            Some(value) => changes.push(format!("`{name}` is {value} instead of {was}")),
            None => changes.push(format!("`{name}` is no longer {was}")),
        }
    }
    changes
}

fn settings_by_name(system: &SystemPlan) -> BTreeMap<String, String> {
    if let Some(file) = system.file() {
        let mut settings = file.cluster.current_settings();
        if let Some(guarantee) = codec::to_value(&file.cluster).get("promises") {
            settings.insert("promises".into(), guarantee.to_string());
        }
        return settings;
    }
    let value = codec::to_value(system);
    let fields = value[system.name()].as_object().into_iter().flatten();
    fields
        .filter(|it| it.0 != "nodes")
        .map(|(name, value)| (name.clone(), value.to_string()))
        .collect()
}

/// Returns `options` with one more, if the system allows it.
pub(crate) fn with_option_if_possible(options: RunOptions, option: &str) -> RunOptions {
    let extended = RunOptions::parse(&[option]).map(|more| options.or(&more));
    extended.ok().filter(|it| it.to_plan().is_ok()).unwrap_or(options)
}

/// Converts a header's system description, such as `quorum N=3 R=1 W=1 no write-back, 5
/// nodes`, to arguments of `squall run`.
fn run_args_from_system_description(system: &str) -> Vec<String> {
    let Some(name) = system.split([' ', ',']).next().filter(|name| !name.is_empty()) else {
        return Vec::new();
    };
    let mut args = vec![name.to_owned()];
    let numbers = ["N", "R", "W"].map(|name| (name, name.to_lowercase()));
    for part in system.split([' ', ',']) {
        if let Some((_, flag, value)) = numbers.iter().find_map(|(name, flag)| {
            let value = part.strip_prefix(name)?.strip_prefix('=')?;
            Some((name, flag, value))
        }) {
            args.push(format!("--{flag}={value}"));
        }
    }
    let before = |word: &str| {
        let (before, _) = system.split_once(word)?;
        before.trim_end().rsplit([' ', ',']).next().map(str::to_owned)
    };
    args.extend(before(" nodes").map(|nodes| format!("--nodes={nodes}")));
    args.extend(system.contains("no write-back").then(|| "--no-write-back".into()));
    args.extend(system.contains("serializable").then(|| "--serializable".into()));
    if name == "quorum" {
        args.extend(before(" versions").map(|scheme| format!("--versions={scheme}")));
    }
    if name == "raft" {
        args.extend(before(" reads").map(|mode| format!("--read-mode={mode}")));
    }
    args
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_description_converts_to_the_original_arguments() {
        let args = |system: &str| run_args_from_system_description(system).join(" ");
        assert_eq!(
            args("quorum N=3 R=1 W=1 no write-back hlc versions, 5 nodes, network switch"),
            "quorum --n=3 --r=1 --w=1 --nodes=5 --no-write-back --versions=hlc"
        );
        assert_eq!(args("raft, local reads, 3 nodes"), "raft --nodes=3 --read-mode=local");
        assert_eq!(
            args("etcd 3.4.23, serializable reads, 3 nodes"),
            "etcd --nodes=3 --serializable"
        );
        assert_eq!(args("etcd 3.4.23, linearizable reads, 3 nodes"), "etcd --nodes=3");
        assert_eq!(args(""), "");
    }
}
