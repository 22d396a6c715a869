//! The temporary directory of a test. CI keeps that of a failed test in `results/ci`.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

pub struct TestDir(TempDir);

impl TestDir {
    pub fn new() -> TestDir {
        TestDir(tempfile::tempdir().expect("a temporary folder"))
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        let Some(kept) = std::env::var_os("SQUALL_KEEP_FAILED") else { return };
        if std::thread::panicking() {
            // GitHub uploads no file with a quote or a colon in its name, so this is an archive.
            let name = std::thread::current().name().unwrap_or("test").replace("::", "-");
            let archive = Path::new(&kept).join(format!("{name}-{}.tar.gz", std::process::id()));
            let mut tar = Command::new("tar");
            tar.args(["--exclude=./engine/data", "--exclude=./cache", "--exclude=.exact", "-Sczf"]);
            // The test's own failure matters more than one of `tar`.
            let _ = tar.arg(archive).arg("-C").arg(self.path()).arg(".").status();
        }
    }
}
