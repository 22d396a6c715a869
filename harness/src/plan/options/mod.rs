//! Turns command-line options into a plan, a program or a budget. All commands share this code, as
//! does everything that starts runs from `squall run` arguments.

pub(crate) mod checking;
pub(crate) mod init_template;
pub(crate) mod near_misses;
pub(crate) mod overrides;
pub(crate) mod plan;
pub(crate) mod program;
pub(crate) mod run_mode;
pub(crate) mod run_options;
pub(crate) mod upgrade;
pub(crate) mod usual;
