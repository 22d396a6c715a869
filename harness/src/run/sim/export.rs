//! Writes a simulated run to a run directory, so that all tools for real runs can read it.

use std::fs::{self, File};
use std::io::BufWriter;

use anyhow::{Context, Result};

use super::{Options, simulate_unchecked, without_unsupported_faults};
use crate::plan::RunPlan;
use crate::results::RunDirectory;

/// Simulates `plan` and writes its history, node traces and plan (without the unsupported faults)
/// to `run_dir`.
///
/// # Errors
/// If the plan cannot be simulated or a file cannot be written.
pub(crate) fn write_run(run_dir: &RunDirectory, plan: &RunPlan) -> Result<()> {
    let output = simulate_unchecked(plan, &Options::default(), true).map_err(anyhow::Error::msg)?;
    let write = |path: std::path::PathBuf, bytes: &[u8]| {
        fs::write(&path, bytes).with_context(|| format!("cannot write {}", path.display()))
    };
    write(run_dir.plan(), without_unsupported_faults(plan).to_json().as_bytes())?;
    write(run_dir.history(), &output.lines)?;
    for log in &output.logs {
        let node = run_dir.node(log.node());
        let path = node.trace();
        let written = fs::create_dir_all(node.root())
            .and_then(|()| log.write_lines(&mut BufWriter::new(File::create(&path)?)));
        written.with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}
