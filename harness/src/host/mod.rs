//! What Squall needs from this machine: the sandbox, images, downloads, memory and child processes.

pub(crate) mod doctor;
pub(crate) mod download;
pub(crate) mod image;
pub(crate) mod memory;
pub(crate) mod runner;
pub(crate) mod sandbox;
pub(crate) mod supervise;
