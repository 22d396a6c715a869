//! End-to-end tests that inject faults into clusters of real processes and check the reports. They
//! form a single test binary, so that tests of different modules run in parallel.

#[path = "../common/mod.rs"]
mod common;

mod adapters;
mod bad_moments;
mod balancer;
mod browser;
mod clock;
mod compare;
mod crash_points;
mod disk;
mod earned;
mod etcd_members;
mod exact;
mod feeds;
mod fuzz;
mod images;
mod kv;
mod limits;
mod links;
mod live;
mod machine;
mod manual;
mod mixed;
mod old_kernel;
mod online;
mod places;
mod planted_bugs;
mod quirky;
mod replay;
mod reproduce;
mod run;
mod sandbox;
mod spares;
mod topology;
mod transactions;
mod triggers;
mod tutorial;
mod whole_syncs;
mod your_database;
