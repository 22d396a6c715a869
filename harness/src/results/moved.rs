//! Moves run directories and rewrites the paths in their reports, so that the suggested commands
//! still work.

use std::fs;
use std::io;
use std::path::Path;

use super::RunFolder;
use crate::codec;

impl RunFolder {
    /// Moves the directory to `to` and updates the paths in its reports.
    ///
    /// # Errors
    /// If the rename fails.
    pub(crate) fn move_to(&self, to: &Path) -> io::Result<RunFolder> {
        let before = self.typed();
        fs::rename(&self.root, to)?;
        let moved = RunFolder::at(to);
        moved.name_place(&before);
        Ok(moved)
    }

    /// Replaces `old_path` with the directory's current path in the run's reports.
    pub(crate) fn name_place(&self, before: &Path) {
        let (before, now) = (before.display().to_string(), self.typed().display().to_string());
        let texts = [
            self.report(),
            self.report_page(),
            self.report_data(),
            self.verdict(),
            self.witness_text(),
            self.witness_page(),
            self.spacetime_page(),
        ];
        for path in texts {
            let Ok(text) = fs::read_to_string(&path) else { continue };
            let mut renamed = text.replace(&before, &now);
            for escape in [in_html, in_json] {
                renamed = renamed.replace(&escape(&before), &escape(&now));
            }
            if renamed != text
                && let Err(error) = super::store::replace(&path, &renamed)
            {
                tracing::warn!(%error, "cannot update the paths in a report after moving its run directory");
            }
        }
    }
}

fn in_html(text: &str) -> String {
    let escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    escaped.replace('"', "&quot;")
}

fn in_json(text: &str) -> String {
    let quoted = codec::json(text);
    quoted.trim_matches('"').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_name_the_place_to_which_a_run_was_moved() {
        let out = tempfile::tempdir().unwrap();
        for name in ["plain", "R&D \"2\""] {
            let run = RunFolder::create(&out.path().join(name), "raft", 7).unwrap();
            let here = run.typed().display().to_string();
            fs::write(run.report(), format!("`squall replay '{here}'`")).unwrap();
            fs::write(run.report_page(), format!("<code>{}</code>", in_html(&here))).unwrap();
            fs::write(run.report_data(), format!("{{\"at\":\"{}\"}}", in_json(&here))).unwrap();
            let to = out.path().join(format!("{name} kept"));
            let moved = run.move_to(&to).unwrap();
            let there = to.display().to_string();
            let read = |path| fs::read_to_string(path).unwrap();
            assert_eq!(read(moved.report()), format!("`squall replay '{there}'`"));
            assert_eq!(read(moved.report_page()), format!("<code>{}</code>", in_html(&there)));
            assert_eq!(read(moved.report_data()), format!("{{\"at\":\"{}\"}}", in_json(&there)));
        }
    }
}
