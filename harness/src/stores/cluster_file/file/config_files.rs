//! The `[config]` table of a cluster file: templates of the nodes' configuration files.
//!
//! The files are written once, before a node's first start, because some stores keep state in them.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use super::format::CommandVariables;
use crate::stores::cluster_file::ClusterFile;

/// The files reach a node in a command-line argument, which Linux limits to 128 KiB, after several
/// rounds of escaping.
const BYTES_MAX: usize = 32 << 10;

impl ClusterFile {
    pub(in crate::stores::cluster_file) fn validate_config_files(&self) -> Result<(), String> {
        let files = &self.config;
        for (path, text) in files {
            let is_allowed = |part| {
                matches!(part, Component::Normal(_) | Component::CurDir)
                    || (part == Component::RootDir && self.image.is_some())
            };
            if Path::new(path).file_name().is_none()
                || path.ends_with('/')
                || !Path::new(path).components().all(is_allowed)
            {
                return Err(format!(
                    "`config`: `{path}` is not a file in the node's directory; use a relative path \
                     without `..`"
                ));
            }
            if path.contains('\0') || text.contains('\0') {
                return Err(format!("`config`: {path:?} contains a NUL character; remove it"));
            }
        }
        if files.values().map(String::len).sum::<usize>() > BYTES_MAX {
            return Err(format!(
                "`config` is larger than {BYTES_MAX} bytes; keep the parts without variables in `$FILES`"
            ));
        }
        Ok(())
    }

    /// Returns the configuration files with their variables filled in. `$$` stands for `$`.
    pub(in crate::stores::cluster_file) fn render_config_files(
        &self,
        variables: &CommandVariables,
    ) -> BTreeMap<String, String> {
        let files = self.config.iter();
        files.map(|(path, text)| (path.clone(), variables.render(text))).collect()
    }

    /// Returns a shell script that writes the configuration files and then runs `init`, or `None` if
    /// there is nothing to do.
    pub(in crate::stores::cluster_file) fn first_start_script(
        &self,
        variables: &CommandVariables,
    ) -> Option<String> {
        let quote = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
        let write = |(path, text): (String, String)| {
            let path = format!("./{path}");
            let dir = path.rsplit_once('/').unwrap_or_default().0;
            format!(
                "mkdir -p {} && printf %s {} >{} || exit\n",
                quote(dir),
                quote(&text),
                quote(&path)
            )
        };
        let steps = self.render_config_files(variables).into_iter().map(write);
        steps.chain(self.init.clone()).reduce(|script, step| script + &step)
    }
}
