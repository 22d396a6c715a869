//! The templates of `squall init`, and the advice for a file that has not been written yet.

use std::path::Path;

use clap::ValueEnum;

use crate::support::command_line::SquallCommand;

/// The template from which `squall init` creates its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum InitTemplate {
    /// etcd
    Etcd,
    /// Redis with replicas
    Redis,
    /// Redis with Sentinel for failover
    Sentinel,
    /// Redis Cluster with three shards
    RedisCluster,
    /// PostgreSQL with replicas
    Postgres,
    /// PostgreSQL with failover to a standby
    Standby,
    /// PostgreSQL with Patroni and etcd: several programs on each node
    Patroni,
    /// SeaweedFS: masters, volume servers and a filer
    Seaweedfs,
    /// An S3 store, with SeaweedFS as the example
    S3,
    /// One MySQL or MariaDB server
    Mysql,
    /// MariaDB with Galera
    Galera,
    /// ZooKeeper
    Zookeeper,
    /// NATS with JetStream
    Nats,
    /// NATS with JetStream, with power failures on all nodes
    NatsPower,
    /// MongoDB as a replica set
    Mongodb,
    /// MongoDB with two shards, and chunks that move between them
    MongodbSharded,
    /// RabbitMQ with quorum queues
    Rabbitmq,
    /// An example gRPC store with deadlines, retries and idempotency keys
    Grpc,
    /// An example store with two-phase commit
    TwoPhase,
    /// A node written for Jepsen's Maelstrom
    Maelstrom,
    /// Your own workload and assertions, with a buggy bank on PostgreSQL as the example
    Driver,
    /// A running cluster on several machines, with faults over SSH and etcd as the example
    Ssh,
    /// Any store with an HTTP API
    Http,
    /// Any store that takes a line of text over TCP
    Tcp,
    /// Any store with a command-line client
    Command,
    /// Any store, with a client written in Python
    Python,
    /// Any store, with a client written as a shell script
    Sh,
    /// A release gate for the `squall.toml` beside it, or else for the built-in stores
    Gate,
}

/// Returns the `squall init` that writes the template `name`, or else the example, beside `path`.
pub(crate) fn init_command(name: Option<&str>, path: &Path) -> SquallCommand {
    let command = SquallCommand::new("init").args(name);
    match path.parent() {
        Some(dir) if dir != Path::new("") && dir != Path::new(".") => {
            command.path_option("--out", dir)
        }
        _ => command,
    }
}

/// Says how to get the cluster file at `path`, which does not exist.
pub(crate) fn advise_on_missing_cluster_file(path: &Path) -> String {
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    if InitTemplate::from_str(&name, false).is_ok() {
        return format!("`{}` writes {name}.toml", init_command(Some(&name), path));
    }
    format!(
        "`{}` writes a squall.toml with an example store, and `squall init --help` lists the other templates",
        init_command(None, path)
    )
}
