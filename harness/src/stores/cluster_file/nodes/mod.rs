//! Starts and probes the nodes that a cluster file describes.

pub(super) mod argv;
pub(super) mod certificates;
pub(super) mod container;
pub(super) mod leaders;
pub(super) mod members;
pub(super) mod node_command;
pub(super) mod peer_lists;
pub(super) mod probe;
pub(super) mod program_under_test;
pub(super) mod readiness;
pub(crate) mod relative_paths;
pub(super) mod service_commands;
pub(super) mod service_mounts;
pub(super) mod services;
pub(super) mod single_server;
pub(super) mod version;
