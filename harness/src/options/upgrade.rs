//! Defines `--upgrade-from`, which tests a rolling upgrade during the fault phase.

use std::path::PathBuf;

use anyhow::Result;

use super::run_options::RunOptions;
use crate::exit::usage;
use crate::plan::RunPlan;
use crate::plan::upgrade::{RollingUpgrade, add_rolling_restarts};
use crate::systems::SystemPlan;
use crate::systems::program::TestedProgram;

/// Rolling-upgrade options, shared by the commands that support upgrades.
#[derive(Debug, Clone, Default, PartialEq, serde::Serialize, clap::Args)]
pub(crate) struct UpgradeArgs {
    /// Test a rolling upgrade from this older program. The nodes start with it, and during the
    /// fault phase restart one at a time with the program under test, keeping their data. They are
    /// then rolled back if the store supports a downgrade
    #[arg(long, value_name = "PATH")]
    #[serde(serialize_with = "super::run_options::write_path")]
    pub(crate) upgrade_from: Option<PathBuf>,

    /// For the `quorum` store: enable a planted upgrade bug in which the new version writes values
    /// to a field that the old version drops. Requires a debug build, or the Cargo feature `bugs`
    #[arg(long, help_heading = crate::systems::BUILT_IN_HEADING)]
    pub(crate) schema_bug: bool,
}

impl UpgradeArgs {
    /// Returns the upgrade, including the old program, if `--upgrade-from` was given.
    ///
    /// # Errors
    /// A usage error if the program cannot be tested as `system`, or `--schema-bug` is unavailable.
    pub(crate) fn resolve_upgrade(&self, system: &SystemPlan) -> Result<Option<RollingUpgrade>> {
        let Some(path) = &self.upgrade_from else { return Ok(None) };
        if self.schema_bug && !matches!(system, SystemPlan::Quorum(_)) {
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
        Ok(Some(RollingUpgrade { from, schema_bug: self.schema_bug }))
    }

    /// Adds a rolling upgrade to `plan`, as a series of node restarts. Does nothing without
    /// `--upgrade-from`.
    ///
    /// # Errors
    /// A usage error if the run is too short or the two versions are incompatible.
    pub(crate) fn add_to_plan(
        &self,
        plan: &mut RunPlan,
        program: Option<&TestedProgram>,
    ) -> Result<()> {
        let Some(upgrade) = self.resolve_upgrade(&plan.system)? else { return Ok(()) };
        let new = match program {
            Some(program) => program.version.clone(),
            // A store described by a cluster file may have no program, and hence no version.
            None => plan.system.settings().default_program().map(|it| it.1).unwrap_or_default(),
        };
        let can_downgrade =
            plan.system.settings().check_upgrade_and_rollback_support(&upgrade.from.version, &new);
        let can_downgrade = can_downgrade.map_err(|why| usage(why, ""))?;
        add_rolling_restarts(plan, can_downgrade).map_err(|why| usage(why, ""))
    }
}

/// Returns the `squall run` arguments that repeat a saved run's upgrade.
pub(crate) fn upgrade_args_for_replay(upgrade: &RollingUpgrade) -> Vec<String> {
    let RollingUpgrade { from, schema_bug } = upgrade;
    let upgrade = UpgradeArgs { upgrade_from: Some(from.path.clone()), schema_bug: *schema_bug };
    RunOptions { upgrade, ..RunOptions::default() }.to_args()
}
