//! Writes the files that are derived from a run's history, replacing each one atomically.

use std::fs;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use squall_checker::history::History;
use squall_checker::history::binary::write_binary;

use super::{ResultsError, RunDirectory};
use crate::results::{DiagramFiles, RenderedReport};
use crate::support::files;
use crate::support::secrets::RunSecrets;

/// Buffer size for writing the binary history.
const WRITE_BYTES: usize = 1 << 20;

/// The contents of the check result files, as [`crate::report`] renders them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CheckResultFiles {
    /// Contents of `verdict.json`.
    pub verdict: String,
    /// Contents of `report.txt`.
    pub report: String,
    /// Contents of `witness.txt` and `witness.jsonl`, if a rule is violated. The second string is
    /// empty if no operations prove the violation by themselves, as after a crash.
    pub witness: Option<(String, String)>,
    /// Contents of `witness.svg` and `witness.html`, if there is a counterexample diagram.
    pub picture: Option<DiagramFiles>,
    /// Contents of `spacetime.svg` and `spacetime.html`, if a trace rule is violated.
    pub spacetime: Option<DiagramFiles>,
}

impl RunDirectory {
    /// Masks the text files that the nodes and drivers of a finished run have left.
    pub(crate) fn hide_secrets(&self, secrets: Option<RunSecrets>) {
        for dir in [self.root().join("nodes"), self.shared(), self.driver_logs()] {
            secrets.iter().for_each(|it| it.in_files.apply_to_files(&dir));
        }
    }

    /// Writes `witness.sql`, or removes that of an earlier check.
    pub(crate) fn write_witness_sql(&self, script: Option<&str>) -> Result<(), ResultsError> {
        match script {
            Some(script) => write(&self.witness_sql(), script),
            None => remove_if_exists(&self.witness_sql()),
        }
    }

    /// Writes the check result files atomically, and removes stale ones from an earlier check.
    ///
    /// # Errors
    /// [`ResultsError::NotWritable`] for a read-only directory; `squall check` reports it and
    /// continues.
    pub(crate) fn write_check_result(&self, files: &CheckResultFiles) -> Result<(), ResultsError> {
        match &files.witness {
            Some((text, history)) => {
                write(&self.witness_text(), text)?;
                if history.is_empty() {
                    remove_if_exists(&self.witness_history())?;
                } else {
                    write(&self.witness_history(), history)?;
                }
            }
            None => {
                remove_if_exists(&self.witness_text())?;
                remove_if_exists(&self.witness_history())?;
            }
        }
        write_or_remove_diagram(
            &self.witness_picture(),
            &self.witness_page(),
            files.picture.as_ref(),
        )?;
        write_or_remove_diagram(
            &self.spacetime_picture(),
            &self.spacetime_page(),
            files.spacetime.as_ref(),
        )?;
        write(&self.report(), &files.report)?;
        // Write the verdict last, so that a reader who sees it also finds the witness.
        write(&self.verdict(), &files.verdict)
    }

    /// Writes `report.html` and `report.json`.
    ///
    /// # Errors
    /// As for [`RunDirectory::write_check_result`].
    pub(crate) fn write_html_and_json_report(
        &self,
        report: &RenderedReport,
    ) -> Result<(), ResultsError> {
        write(&self.report_data(), &report.json)?;
        write(&self.report_page(), &report.html)
    }

    /// Writes the binary form of the history atomically.
    ///
    /// # Errors
    /// As for [`RunDirectory::write_check_result`].
    pub(crate) fn write_binary_history(&self, history: &History) -> Result<(), ResultsError> {
        let path = self.binary_history();
        let written = files::replace_with(&path, &mut |file| {
            let mut out = BufWriter::with_capacity(WRITE_BYTES, file);
            write_binary(history, &mut out)?;
            out.flush()
        });
        written.map_err(|cause| ResultsError::new(&path, cause))
    }
}

/// Writes a diagram's two files, or removes stale ones if there is no diagram.
fn write_or_remove_diagram(
    svg: &Path,
    html: &Path,
    diagram: Option<&DiagramFiles>,
) -> Result<(), ResultsError> {
    match diagram {
        Some(diagram) => {
            write(svg, &diagram.svg)?;
            write(html, &diagram.html)
        }
        None => {
            remove_if_exists(svg)?;
            remove_if_exists(html)
        }
    }
}

fn write(path: &Path, text: &str) -> Result<(), ResultsError> {
    files::replace(path, text).map_err(|cause| ResultsError::new(path, cause))
}

fn remove_if_exists(path: &Path) -> Result<(), ResultsError> {
    match fs::remove_file(path) {
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => {
            Err(ResultsError::new(path, cause))
        }
        _ => Ok(()),
    }
}
