//! Gives a hint when the user names a real database instead of one of Squall's built-in systems.

use crate::support::command_line::SquallCommand;

/// Databases that have a `squall init` template: the template's name and its aliases.
const INIT_TEMPLATES: [(&str, &[&str]); 11] = [
    ("postgres", &["postgres", "postgresql", "pg"]),
    ("redis", &["redis", "valkey", "keydb"]),
    ("sentinel", &["sentinel", "redis-sentinel"]),
    ("redis-cluster", &["redis-cluster"]),
    ("mysql", &["mysql", "mariadb"]),
    ("galera", &["galera"]),
    ("s3", &["s3", "minio", "garage"]),
    ("zookeeper", &["zookeeper", "zk"]),
    ("nats", &["nats", "jetstream"]),
    ("mongodb", &["mongodb", "mongo", "mongod"]),
    ("rabbitmq", &["rabbitmq", "rabbit"]),
];

/// Stores whose N, R and W settings mean the same as those of `quorum`.
const DYNAMO_STYLE_STORES: [&str; 7] =
    ["cassandra", "scylla", "scylladb", "riak", "dynamo", "dynamodb", "voldemort"];

/// Returns advice on how to test a database that is not a built-in system.
pub(crate) fn unknown_system_hint(name: &str) -> String {
    if name.ends_with(".yaml") || name.ends_with(".yml") {
        let init = SquallCommand::new("init").arg(name);
        return format!("`{init}` creates a cluster file from a Compose file");
    }
    let name = name.to_ascii_lowercase();
    if let Some((size @ ("n" | "r" | "w"), value)) = name.split_once('=') {
        return format!("quorum sizes are options of the store `quorum`, as in `--{size} {value}`");
    }
    let template = INIT_TEMPLATES.iter().find(|(_, names)| names.contains(&name.as_str()));
    if let Some((kind, _)) = template {
        let init = SquallCommand::new("init").arg(kind);
        return format!(
            "`{init}` creates a cluster file for this database; pass that file to `squall run`"
        );
    }
    let any = "to test any other database, create a cluster file with `squall init`";
    if DYNAMO_STYLE_STORES.contains(&name.as_str()) {
        return format!(
            "the built-in `quorum` store has the same N, R and W settings as this database; {any}"
        );
    }
    any.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_is_named_with_the_next_command() {
        assert!(unknown_system_hint("PostgreSQL").starts_with("`squall init postgres`"));
        assert!(
            unknown_system_hint("cassandra")
                .starts_with("the built-in `quorum` store has the same")
        );
        assert!(
            unknown_system_hint("foundationdb")
                .contains("create a cluster file with `squall init`")
        );
    }
}
