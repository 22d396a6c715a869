//! Builds the command that starts a node of a cluster file.

use std::path::PathBuf;

use super::relative_paths::with_fallback_to;
use crate::host::sandbox::launch::{HOST_NAME_VARIABLE, NodeCommandLine};
use crate::host::sandbox::programs::NodeProgramsSpec;
use crate::host::sandbox::user::UserTask;
use crate::stores::cluster_file::{ClusterFileAdapter, OpenRole};
use crate::stores::{Member, NodeFiles, NodeJoinInfo, NodePeers, maelstrom};

/// A shell command that does nothing.
const NO_COMMAND: &str = ":";

impl ClusterFileAdapter {
    pub(in crate::stores::cluster_file) fn node_command(
        &self,
        member: &Member,
        peers: NodePeers<'_>,
        files: &NodeFiles,
    ) -> NodeCommandLine {
        self.founders.get_or_init(|| peers.founders.to_vec());
        let open @ OpenRole { file, image, service, .. } = self.role_of(member);
        let (members, state, marker) = match peers.entry {
            Some(NodeJoinInfo { life, members }) => {
                (&members[..], "existing", format!("begun-{life}"))
            }
            None => (peers.founders, "new", "begun".into()),
        };
        let (marker, tls) =
            (files.data.with_extension(marker), self.ensure_certificate(member, files));
        let mut variables = self.variables(member, members).with("STATE", state.into());
        if let Some(image) = image {
            return combine(
                None,
                self.container_commands((open, image), &variables, (files, marker, tls)),
            );
        }
        let dirs = [("HOME", Some(&files.data)), ("TLS", tls.as_ref())];
        for (name, dir) in dirs.into_iter().filter_map(|(name, dir)| Some((name, dir?))) {
            variables = variables.with(name, dir.display().to_string());
        }
        let mut env = variables.environment(&self.path);
        if let Some(service) = service {
            env.extend(service.environment(&variables));
            env.insert(HOST_NAME_VARIABLE.into(), service.hostname().into());
        }
        let set = file.client.as_deref().and_then(maelstrom::detect_set_workload);
        env.extend(set.map(|set| (maelstrom::SET_VARIABLE.to_owned(), set.to_owned())));
        let command = |run: &str, first: Option<(String, PathBuf)>| {
            let locate = |script: &str| with_fallback_to(script, &self.settings.files, "FILES");
            let first = first.map(|(script, marker)| (locate(&script), marker));
            let task = UserTask { run: locate(run), folder: Some(files.data.clone()), first };
            let (program, args) = task.program_and_args();
            NodeCommandLine { program, args, env: env.clone() }
        };
        let script =
            file.first_start_script(&variables.with("PWD", files.data.display().to_string()));
        // A node that joins a running cluster starts with an empty data directory each time.
        let first =
            script.or_else(|| peers.entry.map(|_| NO_COMMAND.into())).map(|it| (it, marker));
        if file.programs.is_empty() {
            // After a removal, the first node joins like any other.
            return match &file.first_run {
                Some(run) if member.id == "n1" && peers.entry.is_none() => command(run, first),
                _ => command(&file.run, first),
            };
        }
        let programs =
            file.start_commands().into_iter().map(|(name, run)| (name.into(), command(run, None)));
        combine(first.map(|first| command(NO_COMMAND, Some(first))), programs.collect())
    }
}

/// Returns one command for all `programs`. A program without a name is the node's only one.
fn combine(
    prepare: Option<NodeCommandLine>,
    mut programs: Vec<(String, NodeCommandLine)>,
) -> NodeCommandLine {
    match programs.pop_if(|(name, _)| name.is_empty()) {
        Some((_, only)) => only,
        None => NodeProgramsSpec { prepare, programs }.into_command(),
    }
}
