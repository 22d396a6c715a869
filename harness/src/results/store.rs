//! Writes the files that are derived from a run's history, replacing each one atomically.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;

use squall_checker::history::History;
use squall_checker::history::binary::write_binary;

use super::{ResultsError, RunFolder};
use crate::results::{Page, Picture};

/// Buffer size for writing the binary history.
const WRITE_BYTES: usize = 1 << 20;

/// The contents of the check result files, as [`crate::report`] renders them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JudgementFiles {
    /// Contents of `verdict.json`.
    pub verdict: String,
    /// Contents of `report.txt`.
    pub report: String,
    /// Contents of `witness.txt` and `witness.jsonl`, if there is a counterexample.
    pub witness: Option<(String, String)>,
    /// Contents of `witness.svg` and `witness.html`, if there is a counterexample diagram.
    pub picture: Option<Picture>,
    /// Contents of `spacetime.svg` and `spacetime.html`, if a trace rule is violated.
    pub spacetime: Option<Picture>,
}

impl RunFolder {
    /// Writes the check result files atomically, and removes stale ones from an earlier check.
    ///
    /// # Errors
    /// [`ResultsError::NotWritable`] for a read-only directory; `squall check` reports it and
    /// continues.
    pub fn write_judgement(&self, files: &JudgementFiles) -> Result<(), ResultsError> {
        match &files.witness {
            Some((text, history)) => {
                replace(&self.witness_text(), text)?;
                replace(&self.witness_history(), history)?;
            }
            None => {
                remove(&self.witness_text())?;
                remove(&self.witness_history())?;
            }
        }
        keep_picture(&self.witness_picture(), &self.witness_page(), files.picture.as_ref())?;
        keep_picture(&self.spacetime_picture(), &self.spacetime_page(), files.spacetime.as_ref())?;
        replace(&self.report(), &files.report)?;
        // Write the verdict last, so that a reader who sees it also finds the witness.
        replace(&self.verdict(), &files.verdict)
    }

    /// Writes `report.html` and `report.json`.
    ///
    /// # Errors
    /// As for [`RunDirectory::write_check_result`].
    pub fn write_page(&self, page: &Page) -> Result<(), ResultsError> {
        replace(&self.report_data(), &page.json)?;
        replace(&self.report_page(), &page.html)
    }

    /// Writes the binary form of the history atomically.
    ///
    /// # Errors
    /// As for [`RunDirectory::write_check_result`].
    pub fn write_binary_history(&self, history: &History) -> Result<(), ResultsError> {
        replace_by(&self.binary_history(), |file| {
            let mut out = BufWriter::with_capacity(WRITE_BYTES, file);
            write_binary(history, &mut out)?;
            out.flush()
        })
    }
}

/// Writes a diagram's two files, or removes stale ones if there is no diagram.
fn keep_picture(svg: &Path, html: &Path, picture: Option<&Picture>) -> Result<(), ResultsError> {
    match picture {
        Some(picture) => {
            replace(svg, &picture.svg)?;
            replace(html, &picture.html)
        }
        None => {
            remove(svg)?;
            remove(html)
        }
    }
}

pub(super) fn replace(path: &Path, text: &str) -> Result<(), ResultsError> {
    replace_by(path, |mut file| file.write_all(text.as_bytes()))
}

/// Writes a temporary file and renames it to `path`, so that readers never see a partial file.
fn replace_by(path: &Path, write: impl FnOnce(File) -> io::Result<()>) -> Result<(), ResultsError> {
    let beside = path.with_extension("new");
    let written = File::create(&beside).and_then(write).and_then(|()| fs::rename(&beside, path));
    written.map_err(|cause| {
        // Best effort: only the original error matters.
        let _ = fs::remove_file(&beside);
        ResultsError::new(path, cause)
    })
}

fn remove(path: &Path) -> Result<(), ResultsError> {
    match fs::remove_file(path) {
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => {
            Err(ResultsError::new(path, cause))
        }
        _ => Ok(()),
    }
}
