//! Utilities that know nothing about runs, stores or the host.

pub(crate) mod bounded_tar;
pub(crate) mod build;
pub(crate) mod cache_dir;
pub(crate) mod codec;
pub(crate) mod command_line;
pub(crate) mod console;
pub(crate) mod deadline;
pub(crate) mod exit;
pub(crate) mod files;
pub(crate) mod hash;
pub(crate) mod log;
pub(crate) mod parse;
pub(crate) mod secrets;
pub(crate) mod seed;
pub(crate) mod server_url;
pub(crate) mod spelling;
pub(crate) mod statistics;
pub(crate) mod tasks;
pub(crate) mod text_form;
