//! End-to-end tests that inject faults into clusters of real processes and check the reports. They
//! form a single test binary, so that tests of different modules run in parallel.

#[path = "../common/mod.rs"]
mod common;

mod adapters;
mod balancer;
mod browser;
mod clock;
mod compare;
mod crash_points;
mod disk;
mod distinct_failures;
mod episodes;
mod etcd_members;
mod evidence;
mod exact;
mod feeds;
mod fuzz;
mod fuzz_budget;
mod images;
mod kv;
mod limits;
mod link_faults;
mod live;
mod manual;
mod mixed;
mod old_kernel;
mod online;
mod operations;
mod packs;
mod planted_bugs;
mod printed_commands;
mod protocols;
mod quirky_store;
mod ranges;
mod replay;
mod reported_paths;
mod reproduce;
mod roles;
mod run;
mod run_failures;
mod sandbox;
mod sandbox_fidelity;
mod scale_out;
mod serving;
mod settings;
mod shards;
mod side_effects;
mod spares;
mod sql;
mod topology;
mod transactions;
mod triggers;
mod tutorial;
mod whole_syncs;
mod your_database;
