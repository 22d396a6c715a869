//! Finds test commands in a container's file system: the files `DIR/TEMPLATE/PREFIX…`, in the layout
//! of Antithesis test templates (docs/drivers.md).

use std::path::Path;

use crate::host::image::rootfs::{ImageRootfs, proc_fd_path};

/// The directory in which images keep their test templates.
pub(crate) const TESTS_DIR: &str = "/opt/antithesis/test/v1";

/// When a test command may run, which the start of its name says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TestCommandKind {
    First,
    Parallel,
    Serial,
    Singleton,
    Anytime,
    Eventually,
    Finally,
}

const PREFIXES: [(&str, TestCommandKind); 7] = [
    ("first_", TestCommandKind::First),
    ("parallel_driver_", TestCommandKind::Parallel),
    ("serial_driver_", TestCommandKind::Serial),
    ("singleton_driver_", TestCommandKind::Singleton),
    ("anytime_", TestCommandKind::Anytime),
    ("eventually_", TestCommandKind::Eventually),
    ("finally_", TestCommandKind::Finally),
];

/// A file in a test template.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TestTemplateFile {
    pub(crate) template: String,
    pub(crate) name: String,
}

impl TestTemplateFile {
    /// Returns `None` if the file is not a command.
    pub(crate) fn kind(&self) -> Option<TestCommandKind> {
        PREFIXES.iter().find(|(prefix, _)| self.name.starts_with(prefix)).map(|it| it.1)
    }

    /// Returns `TEMPLATE/NAME`.
    pub(crate) fn path(&self) -> String {
        format!("{}/{}", self.template, self.name)
    }
}

/// Lists the files of the templates in `dir`, within the file system at `root`. Helpers, hidden
/// files and subdirectories are left out.
pub(crate) fn list_test_files(root: &Path, dir: &Path) -> Vec<TestTemplateFile> {
    let tree = root.is_dir().then(|| ImageRootfs::open(root, false).ok()).flatten();
    let names = |dir: &Path| -> Option<Vec<String>> {
        let dir = tree.as_ref()?.resolve(dir)?;
        let entries = std::fs::read_dir(proc_fd_path(&dir)).ok()?.flatten();
        let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        Some(names.filter(|it| !it.starts_with("helper_") && !it.starts_with('.')).collect())
    };
    let mut files = Vec::new();
    for template in names(dir).unwrap_or_default() {
        let dir = dir.join(&template);
        let own = names(&dir).into_iter().flatten().filter(|it| names(&dir.join(it)).is_none());
        files.extend(own.map(|name| TestTemplateFile { template: template.clone(), name }));
    }
    files.sort();
    files
}
