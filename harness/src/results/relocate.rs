//! Moves run directories and rewrites the paths in their reports, so that the suggested commands
//! still work.

use std::fs;
use std::io;
use std::path::Path;

use super::RunDirectory;
use crate::support::codec;
use crate::support::files;

impl RunDirectory {
    /// Moves the directory to `to`, where other files may be, and updates the paths in its reports.
    ///
    /// # Errors
    /// If the rename fails.
    pub(crate) fn move_to(&self, to: &Path) -> io::Result<RunDirectory> {
        let old_path = self.display_path();
        fs::create_dir_all(to)?;
        for name in files::names_in(&self.root) {
            fs::rename(self.root.join(&name), to.join(&name))?;
        }
        fs::remove_dir(&self.root)?;
        let moved = RunDirectory::from_path(to);
        moved.rewrite_report_paths(&old_path);
        Ok(moved)
    }

    /// Replaces `old_path` with the directory's current path in the run's reports.
    pub(crate) fn rewrite_report_paths(&self, old_path: &Path) {
        let (old_path, new_path) =
            (old_path.display().to_string(), self.display_path().display().to_string());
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
            let own_escape = match path.extension().and_then(|extension| extension.to_str()) {
                Some("html") => escape_html,
                Some("json") => escape_json,
                _ => str::to_owned,
            };
            let escapes = [own_escape, str::to_owned, escape_html, escape_json];
            let renamed = replace_all(&text, &escapes.map(|it| (it(&old_path), it(&new_path))));
            if renamed != text
                && let Err(error) = files::replace(&path, &renamed)
            {
                tracing::warn!(
                    %error, "cannot update the paths in a report after moving its run directory"
                );
            }
        }
    }
}

/// Replaces the first string of each pair with the second, in one pass: a new path often contains
/// the old one. Where several pairs match, the first one applies.
fn replace_all(text: &str, pairs: &[(String, String)]) -> String {
    let Some(((old, new), others)) = pairs.split_first() else { return text.to_owned() };
    text.split(old.as_str()).map(|part| replace_all(part, others)).collect::<Vec<_>>().join(new)
}

fn escape_html(text: &str) -> String {
    let escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    escaped.replace('"', "&quot;")
}

fn escape_json(text: &str) -> String {
    let quoted = codec::to_json(text);
    quoted.trim_matches('"').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moving_a_run_updates_the_paths_in_its_reports() {
        let out = tempfile::tempdir().unwrap();
        for name in ["plain", "R&D \"2\""] {
            let run = RunDirectory::create(&out.path().join(name), "raft", 7).unwrap();
            let here = run.display_path().display().to_string();
            fs::write(run.report(), format!("`squall replay '{here}'`")).unwrap();
            fs::write(run.report_page(), format!("<code>{}</code>", escape_html(&here))).unwrap();
            fs::write(run.report_data(), format!("{{\"at\":\"{}\"}}", escape_json(&here))).unwrap();
            // The new path contains the old one, and needs escaping even if the old one does not.
            let to = std::path::PathBuf::from(format!("{here}-<kept>"));
            let moved = run.move_to(&to).unwrap();
            let there = to.display().to_string();
            let read = |path| fs::read_to_string(path).unwrap();
            assert_eq!(read(moved.report()), format!("`squall replay '{there}'`"));
            assert_eq!(read(moved.report_page()), format!("<code>{}</code>", escape_html(&there)));
            assert_eq!(
                read(moved.report_data()),
                format!("{{\"at\":\"{}\"}}", escape_json(&there))
            );
        }
    }
}
