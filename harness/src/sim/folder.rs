//! Writes a simulated run to a run directory, so that all tools for real runs can read it.

use std::fs::{self, File};
use std::io::BufWriter;

use anyhow::{Context, Result};

use super::{Options, played, simulated};
use crate::plan::Plan;
use crate::results::RunFolder;

/// Simulates `plan` and writes its history, node traces and plan (without the unsupported faults)
/// to `run_dir`.
///
/// # Errors
/// If the plan cannot be simulated or a file cannot be written.
pub(crate) fn fill(folder: &RunFolder, plan: &Plan) -> Result<()> {
    let played = played(plan, &Options::default(), true).map_err(anyhow::Error::msg)?;
    let write = |path: std::path::PathBuf, bytes: &[u8]| {
        fs::write(&path, bytes).with_context(|| format!("cannot write {}", path.display()))
    };
    write(folder.plan(), simulated(plan).to_json().as_bytes())?;
    write(folder.history(), &played.lines)?;
    for log in &played.logs {
        let node = folder.node(log.node());
        let path = node.trace();
        let written = fs::create_dir_all(node.root())
            .and_then(|()| log.write_lines(&mut BufWriter::new(File::create(&path)?)));
        written.with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}
