//! Gives a hint when the user names a real database instead of one of Squall's built-in systems.

/// Databases that have a `squall init` template: the template's name and its aliases.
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

/// Stores whose N, R and W settings mean the same as those of `quorum`.
const QUORUMS: [&str; 7] =
    ["cassandra", "scylla", "scylladb", "riak", "dynamo", "dynamodb", "voldemort"];

/// Returns advice on how to test a database that is not a built-in system.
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
