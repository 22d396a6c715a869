//! The capability of a store whose user supplies its commands and files.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use super::Member;
use super::capabilities::Lacking;
use super::cluster_file::{ChangeFeedCommand, CustomFaultRunner, DriverTable, MountLayout};
use super::program::TestedProgram;

/// The commands and files that come with a store. Each default is the answer of one that has none.
pub(crate) trait OwnCommands {
    /// Returns the directory of the commands' files.
    fn directory(&self) -> &Path {
        Path::new("")
    }

    /// Returns the hashes of the programs and scripts in that directory. An interpreter is left out,
    /// because it does not change when its script does.
    fn program_hashes(&self) -> Option<Vec<&str>> {
        None
    }

    /// Returns why the commands can start only a single server, if that is so.
    fn single_server_reason(&self) -> Option<&'static str> {
        None
    }

    /// Returns the volumes and bind mounts of the store's services.
    fn mounts(&self) -> MountLayout {
        MountLayout::default()
    }

    /// Returns the commands that send requests of their own.
    fn driver(&self) -> Option<&DriverTable> {
        None
    }

    /// Prepares the command that reads a change feed, and writes its errors to `log`.
    ///
    /// # Errors
    /// If the store has none, or its program is not installed.
    fn change_feed(
        &self,
        _members: &[Member],
        _program: Option<&TestedProgram>,
        _log: PathBuf,
    ) -> Result<ChangeFeedCommand> {
        bail!("this store has no change feeds")
    }

    /// Prepares the commands of the store's own faults.
    ///
    /// # Errors
    /// If the store has none, or its program is not installed.
    fn fault_runner(
        &self,
        _members: &[Member],
        _program: Option<&TestedProgram>,
        _has_row_table: bool,
    ) -> Result<CustomFaultRunner> {
        bail!("this store has no faults of its own")
    }
}

impl OwnCommands for Lacking {}
