//! Defines `--upgrade-from`, which tests an upgrade from an older program.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::run_options::RunOptions;
use crate::plan::RunPlan;
use crate::plan::upgrade::versions::RollingUpgrade;
use crate::plan::upgrade::{StageName, UpgradeVariant};
use crate::stores::SystemPlan;
use crate::stores::program::TestedProgram;
use crate::support::exit::usage;

/// Upgrade options, shared by the commands that support upgrades.
#[derive(Debug, Clone, Default, PartialEq, serde::Serialize, clap::Args)]
pub(crate) struct UpgradeArgs {
    /// Test an upgrade from this older program. The nodes start with it, restart with the program
    /// under test on their data, and are rolled back unless the store does not support that. Each
    /// stage must acknowledge writes and return all data
    #[arg(long, value_name = "PATH")]
    #[serde(serialize_with = "super::run_options::write_path")]
    pub(crate) upgrade_from: Option<PathBuf>,

    /// With `--upgrade-from`: how to upgrade. `squall gate` runs each variant that applies
    /// [default: mixed, or full-stop if the versions cannot be mixed]
    #[arg(long, value_name = "VARIANT")]
    pub(crate) upgrade_variant: Option<UpgradeVariant>,

    /// For the `quorum` store: enable a planted upgrade bug in which the new version writes values
    /// to a field that the old version drops. Requires a debug build, or the Cargo feature `bugs`
    #[arg(long, help_heading = crate::stores::BUILT_IN_HEADING)]
    pub(crate) schema_bug: bool,
}

impl UpgradeArgs {
    /// Returns whether the variant has no other faults, unless the command line names some.
    pub(crate) fn is_undisturbed(&self) -> bool {
        matches!(self.upgrade_variant, Some(UpgradeVariant::Calm | UpgradeVariant::FullStop))
    }

    /// Returns the upgrade, including the old program, if `--upgrade-from` was given.
    ///
    /// # Errors
    /// A usage error if the program cannot be tested as `system`, or `--schema-bug` is unavailable.
    pub(crate) fn resolve_upgrade(
        &self,
        system: &SystemPlan,
        program: Option<&TestedProgram>,
    ) -> Result<Option<RollingUpgrade>> {
        let Some(path) = &self.upgrade_from else { return Ok(None) };
        if self.schema_bug && system.spec().quorums().is_none() {
            return Err(usage("`--schema-bug` only applies to the `quorum` store", ""));
        }
        if self.schema_bug && !squall_node::bugs::COMPILED {
            return Err(usage(
                "--schema-bug: this build has no planted bugs",
                "build Squall with `cargo build --release --features bugs`",
            ));
        }
        let from = TestedProgram::from_user_path(path, system).map_err(|error| {
            usage(format!("{error:#}").replace("--program", "--upgrade-from"), "")
        })?;
        let (path, version) = identify(system, program, &from);
        let names = short_names([(&from.path, &from.version), (&path, &version)]);
        Ok(Some(RollingUpgrade { from, schema_bug: self.schema_bug, names }))
    }

    /// Removes the rollback from `plan` if the store does not support one between these versions.
    ///
    /// # Errors
    /// A usage error if the store does not support the upgrade either.
    pub(crate) fn fit_to_versions(
        &self,
        plan: &mut RunPlan,
        program: Option<&TestedProgram>,
    ) -> Result<()> {
        let Some(upgrade) = self.resolve_upgrade(&plan.system, program)? else { return Ok(()) };
        let new = identify(&plan.system, program, &upgrade.from).1;
        let can_roll_back =
            plan.system.settings().check_upgrade_and_rollback_support(&upgrade.from.version, &new);
        let can_roll_back = can_roll_back.map_err(|why| usage(why, ""))?;
        if let Some(upgrade) = &mut plan.upgrade {
            upgrade.stages.retain(|stage| can_roll_back || stage.name != StageName::RolledBack);
        }
        Ok(())
    }
}

/// Returns the path and the version of the program that replaces `old`. A cluster file may have neither.
fn identify(
    system: &SystemPlan,
    program: Option<&TestedProgram>,
    old: &TestedProgram,
) -> (PathBuf, String) {
    if let Some(program) = program {
        return (program.path.clone(), program.version.clone());
    }
    let Ok(default) = TestedProgram::default_for(system) else { return Default::default() };
    // An upgrade replaces either the script or its interpreter.
    let path = if old.script.is_some() { &default.path } else { default.code_path() };
    if !default.version.is_empty() {
        return (path.to_owned(), default.version);
    }
    // The default program of a cluster file has not been asked for its version.
    let asked = TestedProgram::from_user_path(path, system);
    (path.to_owned(), asked.map(|it| it.version).unwrap_or_default())
}

/// Returns the first words with a digit in which the versions of two programs differ, or else the
/// parts in which their paths do.
fn short_names([old, new]: [(&Path, &str); 2]) -> [String; 2] {
    let numbers = |version: &str| -> Vec<String> {
        let words =
            version.split_whitespace().filter(|it| it.contains(|c: char| c.is_ascii_digit()));
        words.map(|it| it.trim_start_matches("v=").trim_end_matches(',').to_owned()).collect()
    };
    let differing = numbers(old.1).into_iter().zip(numbers(new.1)).find(|(old, new)| old != new);
    let n_shared = old.0.iter().zip(new.0).take_while(|(old, new)| old == new).count();
    let own_part =
        |path: &Path| PathBuf::from_iter(path.iter().skip(n_shared)).display().to_string();
    // The path of an image is its SHA-256 digest, and its version is the name that the user gave.
    let name = |(path, version): (&Path, &str)| match own_part(path) {
        digest if digest.len() == 64 && old.1 != new.1 => version.to_owned(),
        part => part,
    };
    differing.map_or_else(|| [old, new].map(name), Into::into)
}

/// Returns the `squall run` arguments that repeat a saved run's upgrade.
pub(crate) fn upgrade_args_for_replay(upgrade: &RollingUpgrade) -> Vec<String> {
    let (upgrade_from, schema_bug) = (Some(upgrade.from.path.clone()), upgrade.schema_bug);
    let upgrade = UpgradeArgs { upgrade_from, schema_bug, upgrade_variant: None };
    RunOptions { upgrade, ..RunOptions::default() }.to_args()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_named_by_their_numbers_or_else_by_their_paths() {
        let names =
            |old, new| short_names([(Path::new("/a/old/db"), old), (Path::new("/a/new/db"), new)]);
        assert_eq!(names("s3db 1.0", "s3db 2.0"), ["1.0", "2.0"]);
        assert_eq!(names("Redis v=7.2.4 sha=00:1", "Valkey v=8.0.1 sha=00:0"), ["7.2.4", "8.0.1"]);
        assert_eq!(names("db 1.0", "db 1.0"), ["old/db", "new/db"]);
        let [old, new] = ["1", "2"].map(|it| Path::new("/images").join(it.repeat(64)));
        assert_eq!(short_names([(&old, "a.tar"), (&new, "b.tar")]), ["a.tar", "b.tar"]);
        assert_eq!(short_names([(Path::new("/db"), "db 1.0"); 2]), ["", ""]);
    }
}
