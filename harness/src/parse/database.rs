//! Names of databases that people type where Squall has a system of its own.

/// Databases for which `squall init` writes a cluster file, by its word for them.
const DESCRIBED: [(&str, &[&str]); 8] = [
    ("postgres", &["postgres", "postgresql", "pg"]),
    ("redis", &["redis", "valkey", "keydb"]),
    ("sentinel", &["sentinel", "redis-sentinel"]),
    ("galera", &["galera", "mariadb", "mysql"]),
    ("zookeeper", &["zookeeper", "zk"]),
    ("nats", &["nats", "jetstream"]),
    ("mongodb", &["mongodb", "mongo", "mongod"]),
    ("rabbitmq", &["rabbitmq", "rabbit"]),
];

/// Stores whose N, R and W mean what those of `quorum` do.
const QUORUMS: [&str; 7] =
    ["cassandra", "scylla", "scylladb", "riak", "dynamo", "dynamodb", "voldemort"];

/// What to do about a name that is not a system of Squall's.
pub(crate) fn hint(name: &str) -> String {
    let name = name.to_ascii_lowercase();
    let described = DESCRIBED.iter().find(|(_, names)| names.contains(&name.as_str()));
    if let Some((kind, _)) = described {
        return format!(
            "`squall init {kind}` creates a cluster file for this database; pass that file to \
             `squall run`"
        );
    }
    let any = "to test any other database, create a cluster file with `squall init`";
    if QUORUMS.contains(&name.as_str()) {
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
        assert!(hint("PostgreSQL").starts_with("`squall init postgres`"));
        assert!(hint("cassandra").starts_with("the built-in `quorum` store has the same"));
        assert!(hint("foundationdb").contains("create a cluster file with `squall init`"));
    }
}
