//! Identifies the program that serves clients on a node. A cluster file's command may start a
//! wrapper, but the verdict is about the program that the wrapper runs.

use std::fs;
use std::path::{Path, PathBuf};

use super::NodeCluster;
use super::sockets::listening_sockets;
use crate::stores::cluster_file::possible_scripts;
use crate::stores::program::{ListeningProcess, TestedScript};
use crate::support::hash::sha256;
use crate::support::secrets::hide_in_file;

impl NodeCluster {
    /// Returns the program that listens on the node's port, or `None` if it cannot be determined.
    pub(crate) fn listening_process(&self, node: &str) -> Option<ListeningProcess> {
        let sockets = listening_sockets(
            node,
            self.target(node).init_pid?,
            self.system.hosting().port_of(self.member(node))?,
        );
        let processes = fs::read_dir("/proc").ok()?.flatten().filter_map(|entry| {
            let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
            Some((pid, entry.path()))
        });
        let owns_socket = |process: &PathBuf| {
            let files = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
            files
                .filter_map(|file| fs::read_link(file.path()).ok())
                .any(|file| sockets.iter().any(|socket| file.as_os_str() == socket.as_str()))
        };
        // Workers inherit their parent's socket, so take the lowest pid.
        let (_, process) = processes.filter(|(_, process)| owns_socket(process)).min()?;
        let args = fs::read(process.join("cmdline")).ok()?;
        let args = args.split(|byte| *byte == 0).filter(|arg| !arg.is_empty());
        let args: Vec<String> = args.map(|arg| String::from_utf8_lossy(arg).into()).collect();
        let exe = process.join("exe");
        Some(ListeningProcess {
            path: fs::read_link(&exe).ok()?,
            // Hash via `/proc/PID/exe`, which is the running binary even if the file was replaced.
            sha256: sha256(&exe).ok()?,
            script: find_script(&process, &args),
            args: args.iter().map(|arg| hide_in_file(arg)).collect(),
        })
    }
}

/// Returns the code that the process with this directory in `/proc` runs, if it is an interpreter.
fn find_script(process: &Path, args: &[String]) -> Option<TestedScript> {
    let current_dir = fs::read_link(process.join("cwd")).ok()?;
    possible_scripts(args).into_iter().find_map(|name| {
        let path: PathBuf = current_dir.join(name).components().collect();
        let in_node = process.join("root").join(path.strip_prefix("/").ok()?);
        if !in_node.is_file() {
            return None;
        }
        Some(TestedScript { path, sha256: sha256(&in_node).ok()? })
    })
}
