//! Tests what a `protocol` or a URL means for the plan.

use crate::plan::RunPlan;
use crate::plan::options::plan::plan_from_args;

fn plan(system: &str, options: &str) -> Result<RunPlan, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db.toml");
    std::fs::write(&path, format!("port = 1\n{system}")).unwrap();
    let system = if !system.contains('\n') { system.into() } else { path.display().to_string() };
    let args = std::iter::once(system).chain(options.split_whitespace().map(str::to_owned));
    plan_from_args(&args.collect::<Vec<_>>()).map_err(|error| error.to_string())
}

/// Returns each workload with the guarantee that it is checked against.
fn checked(system: &str, options: &str) -> String {
    let plan = plan(system, options).unwrap();
    let crate::stores::SystemPlan::ClusterFile(file) = &plan.system else { unreachable!() };
    let mut names: Vec<_> =
        plan.workload.component_workloads().iter().map(|it| it.name()).collect();
    names.sort_unstable();
    names.dedup();
    let describe = |name: &&str| format!("{name}={} ", file.cluster.guarantee_word(name));
    names.iter().map(describe).collect()
}

#[test]
fn a_guarantee_follows_from_the_level_as_the_servers_document_it() {
    for (url, expected) in [
        ("postgres://db/x", "bank=ser counter=linearizable list-append=ser long-fork=ser "),
        (
            "postgres://db/x?isolation=repeatable-read",
            "bank=si counter=linearizable list-append=si ",
        ),
        (
            "postgres://db/x?isolation=read-committed",
            "bank=nothing counter=linearizable list-append=pl-2 long-fork=nothing ",
        ),
        (
            "mysql://db/x?isolation=REPEATABLE%20READ",
            "bank=nothing counter=linearizable list-append=pl-2 ",
        ),
        (
            "redis://db",
            "bank=strong-ser counter=linearizable list-append=strong-ser lock=linearizable ",
        ),
        ("s3://db/x", "register=linearizable "),
    ] {
        assert!(checked(url, "").starts_with(expected), "{url}: {}", checked(url, ""));
    }
}

#[test]
fn a_named_guarantee_selects_the_workloads_that_it_covers() {
    let url = "mysql://db1,db2/x";
    assert!(plan(url, "").unwrap_err().contains("across 2 nodes; name the guarantee"));
    let transactions = "bank=si list-append=si long-fork=si rw-register=si write-skew=si ";
    assert_eq!(checked(url, "--promises si"), transactions);
    assert_eq!(checked(url, "--promises durable"), "set=durable ");
    assert_eq!(checked(url, "--promises durable --workload register"), "register=durable ");
    assert_eq!(checked("s3://db/x", "--promises durable"), "register=durable ");
    let objects = "counter=linearizable register=linearizable set=linearizable ";
    assert_eq!(checked(&format!("{url}?promises=linearizable"), ""), objects);
}

#[test]
fn three_lines_are_one_server_unless_a_command_names_other_nodes() {
    let nodes =
        |run| plan(&format!("protocol = 'redis'\nrun = '{run}'"), "").unwrap().system.nodes();
    assert_eq!(
        (
            nodes("redis-server $IP"),
            nodes("redis-server $IP $PEERS"),
            nodes("redis-server --join n1")
        ),
        (1, 3, 3)
    );
}

#[test]
fn all_workloads_of_a_running_server_share_its_rate_limit() {
    for (url, options, limit) in [
        ("redis://db", "", 500),
        ("redis://db", "--rate 0", 500),
        ("redis://db?rate=5", "", 5),
        ("s3://db/x", "--rate 50", 50),
    ] {
        let rate = plan(url, options).unwrap().workload.total_rate();
        assert!((limit * 9 / 10..=limit).contains(&rate), "{url} {options}: {rate}");
    }
}

#[test]
fn the_plan_of_a_running_server_has_no_credentials() {
    let file = "protocol = 's3'\nnodes = ['db']\n[connection]\nbucket = 'x'\n\
                access_key = 'KEY7'\nsecret_key = 'pw7'";
    for system in [file, "s3://KEY7:pw7@db/x", "postgres://app@db/x?password=pw7"] {
        let text = plan(system, "").unwrap().to_json();
        assert!(!text.contains("KEY7") && !text.contains("pw7"), "{text}");
        RunPlan::from_json(&text).unwrap();
    }
}

#[test]
fn mistakes_name_the_field_and_the_fix() {
    for (system, options, expected) in [
        ("protocol = 'redis'\nrun = 'x'\nclient = 'y'", "", "`protocol` replaces `client`"),
        ("protocol = 'postgress'\nrun = 'x'", "", "did you mean `postgres`?"),
        ("run = 'x'\nclient = 'y'\n[connection]\nuser = 'a'", "", "`connection` needs `protocol`"),
        ("protocol = 's3'\nrun = 'x'\n[connection]\nuser = 'a'", "", "use `access_key`"),
        (
            "protocol = 'mysql'\nrun = 'x'\n[settings]\nisolation = ['serializable', 'x']",
            "",
            "invalid value `x`",
        ),
        ("protocol = 'redis'\nrun = 'x'\noperations = ['list']", "", "needs a client program"),
        ("postgres://db", "--workload queue", "no queues or locks"),
        ("s3://db/x", "--workload set", "only the workload `register`"),
        ("mysql://db/x?session=set statement a = 1 for delete from t", "", "only `SET` statements"),
        ("s3://db/x", "--promises ser", "applies to no workload"),
        ("protocol = 'redis'\nnodes = ['redis://:pw@db']", "", "an entry of `nodes` is a URL"),
        ("redis://db", "--set wait=all", "a number of replicas"),
        ("redis://db", "--set isolation=serializable", "no setting `isolation`"),
        ("mysql://db/x?session=set @@global.x = 1", "", "only `SET` statements for the session"),
        ("postgres://db?session=set a = 1; alter system reset all", "", "only `SET` statements"),
    ] {
        let error = plan(system, options).unwrap_err();
        assert!(error.contains(expected), "{system}: {error}");
    }
}

#[test]
fn the_sql_workload_runs_only_on_request_and_gets_statement_snapshots() {
    let file = |rest: &str| format!("protocol = 'postgres'\nrun = 'x'\n{rest}");
    let settings = "promises = { bank = 'ser' }\n[settings]\nisolation = [{ value = \
        'read-committed', promises = { list-append = 'pl-2', bank = 'nothing' } }]";
    for (system, options, expected) in [
        ("postgres://db/x?isolation=read-committed", "--workload sql", "sql=statement "),
        ("mysql://db/x?isolation=repeatable-read", "--sql keys=3", "sql=statement "),
        ("postgres://db/x?isolation=repeatable-read", "--workload sql", "sql=si "),
        (
            &file("promises = 'strong-statement'"),
            "--workload write-skew",
            "write-skew=strong-pl-2 ",
        ),
        (&file("promises = { bank = 'si', sql = 'ser' }"), "--sql keys=3", "bank=si sql=ser "),
        (&file("promises = { bank = 'si', write-skew = 'ser' }"), "--workload sql", "sql=si "),
        (&file("promises = { bank = 'si', write-skew = 'rr' }"), "--workload sql", "sql=pl-2 "),
        (&file(settings), "--workload sql", "sql=pl-2 "),
    ] {
        assert_eq!(checked(system, options), expected, "{system}");
    }
    let usual = file("[usual.sql]\nkeys = 2\nvalues = 2");
    let shape = plan(&usual, "--sql values=4").unwrap().workload.sql_shape().cloned().unwrap();
    assert_eq!((shape.keys, shape.values), (2, 4));
    for system in ["postgres://db/x", &file("promises = 'strong-ser'"), &usual] {
        assert!(!checked(system, "").contains("sql"), "{system}");
        assert!(!checked(system, "--workload mixed").contains("sql"), "{system}");
    }
    for (system, options, why) in [
        ("redis://db", "--workload sql", "no SQL"),
        ("raft", "--workload sql", "no SQL"),
        ("postgres://db/x", "--workload bank --sql keys=3", "only to the workload `sql`"),
    ] {
        assert!(plan(system, options).unwrap_err().contains(why), "{system}");
    }
}

#[test]
fn a_plan_records_the_shape() {
    let plan = plan("postgres://db/x", "--workload sql --seed 9").unwrap();
    assert_eq!(plan.workload.sql_shape(), Some(&squall_workloads::SqlShape::draw(9)));
    assert_eq!(RunPlan::from_toml(&plan.to_toml()).as_ref(), Ok(&plan));
}

#[test]
fn durable_means_the_same_for_a_client_program() {
    let file = "run = 'x $PEERS'\nclient = 'c'\n";
    let of_value = "settings.reads = [{ value = 'local', promises = 'durable' }]";
    for guarantee in ["promises = 'durable'", of_value] {
        let file = format!("{file}{guarantee}");
        assert_eq!(checked(&file, ""), "register=durable ");
        assert_eq!(checked(&file, "--workload set"), "set=durable ");
    }
}
