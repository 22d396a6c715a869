//! Tests the `sql` workload: with a client program on SQLite, and with the built-in clients.

use std::fs;

use serde_json::Value;

use crate::common::servers::{ServerKind, TestServer, path_with_servers};
use crate::common::{
    CapturedOutput, Squall, check_installed, cluster_or_skip, exit_code, require_python,
    wait_for_output,
};

/// With `hides`, a tenth of the commits have an unknown outcome, and half of those roll back. With
/// `loses`, the acknowledged transactions of some groups roll back. With
/// `index`, final reads by value miss a row. With `swaps`, an update returns no rows.
pub(crate) const CLIENT: &str = r#"
import fcntl, json, random, sqlite3, sys
random.seed(1)
flaw, lock = sys.argv[1], open("lock", "a")
db = sqlite3.connect("db", isolation_level=None)

def run(g, s):
    column, low, high = s.get("where", ("k", 0, 0))
    where = f"where g = '{g}' and {column} between {low} and {high}"
    insert = f"insert into t values ('{g}', {s.get('k')}, {s.get('v')}, '{s.get('w')}') on conflict"
    change = f"set v = {s.get('v')}, trail = trail || ' {s.get('w')}'"
    sql = {
        "select": f"select k, v, trail from t {where}", "count": f"select count(*) from t {where}",
        "keys": f"select k from t {where}", "insert": f"{insert} do nothing",
        "upsert": f"{insert} do update {change}", "update": f"update t {change} {where}",
        "delete": f"delete from t {where}",
    }[s["f"]]
    db.execute("savepoint s")
    rows = db.execute(sql + " returning k, v, trail" * ("w" in s)).fetchall()
    if s.get("undone"):
        db.execute("rollback to s")
    if "index" in flaw and s.get("final") and column == "v" or flaw == "swaps" and s["f"] == "update":
        rows = rows[1:]
    return rows[0][0] if s["f"] == "count" else [r[0] for r in rows] if s["f"] == "keys" else rows

def execute(request):
    db.execute("pragma synchronous = off")
    if request["f"] == "setup":
        db.execute("create table if not exists t (g text, k int, v int, trail text, primary key (g, k))")
        return {"ok": None}
    db.execute("begin")
    answers = [run(request["key"], s) for s in request["value"]]
    is_load = "trial" not in request["key"] and any("w" in s for s in request["value"])
    hidden = flaw == "hides" and is_load and random.random() < 0.1
    lost = "loses" in flaw and is_load and request["key"][-1] in "048"
    db.execute("rollback" if lost or hidden and random.random() < 0.5 else "commit")
    return {"unknown": answers, "keep": True} if hidden else {"ok": answers}

for line in sys.stdin:
    fcntl.flock(lock, fcntl.LOCK_EX)
    response = execute(json.loads(line))
    fcntl.flock(lock, fcntl.LOCK_UN)
    print(json.dumps(response), flush=True)
"#;

fn words(text: &str) -> Vec<&str> {
    text.split_whitespace().collect()
}

fn run_program(squall: &Squall, flaw: &str) -> CapturedOutput {
    require_python();
    // Squall only checks that the port is open.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("a free port");
    let file =
        format!("nodes = ['{address}']\nclient = 'python3 -S client.py {flaw}'\npromises = 'ser'");
    fs::write(squall.dir().join("db.toml"), file).expect("the directory is ours");
    fs::write(squall.dir().join("client.py"), CLIENT).expect("the directory is ours");
    let run =
        "run db.toml --live --time 2s --operation-timeout 5s --clients 5 --sql shape=standard";
    squall.run(&words(run))
}

fn read(squall: &Squall, file: &str) -> String {
    fs::read_to_string(squall.latest().join(file)).expect("the run has this file")
}

/// Writes a proof for the latest run, and returns the output of its verification.
fn prove(squall: &Squall) -> String {
    squall.run(&words("check latest --proof proof.jsonl"));
    squall.run(&words("check latest --verify proof.jsonl")).stdout
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_serial_store_is_valid_although_commits_are_unknown() {
    let squall = Squall::new();
    let run = run_program(&squall, "hides");
    assert!(exit_code(&run) == 0 && run.text().contains("0 undecided"), "{}", run.text());
    let has_answers = |line: &str| line.contains(r#""type":"info""#) && line.contains(r#""rows":"#);
    assert!(read(&squall, "history.jsonl").lines().any(has_answers));
    assert!(prove(&squall).starts_with("PROVED VALID"));
    assert!(!squall.latest().join("witness.sql").exists());
    let again = run_program(&squall, "none");
    assert_eq!(exit_code(&again), 0, "the rows of the first run must not count: {}", again.text());
}

#[test]
fn lost_commits_give_a_counterexample_a_script_and_a_proof() {
    let squall = Squall::new();
    let run = run_program(&squall, "loses");
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    let script = read(&squall, "witness.sql");
    assert!(script.contains("create table") && script.contains("-- result: ("), "{script}");
    assert!(read(&squall, "witness.svg").contains("INSERT INTO t"));
    assert!(prove(&squall).starts_with("PROVED INVALID"));
    let witness = squall.latest().join("witness.jsonl").display().to_string();
    assert_eq!(exit_code(&squall.run(&["check", &witness, "--level", "ser"])), 1);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn an_index_that_lacks_rows_is_named() {
    let squall = Squall::new();
    let run = run_program(&squall, "index");
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    assert!(read(&squall, "witness.txt").contains("index disagrees with table"), "{}", run.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_program_that_misreports_a_statement_fails_before_the_load() {
    let run = run_program(&Squall::new(), "swaps");
    assert!(exit_code(&run) == 255 && run.text().contains("opening exchange"), "{}", run.text());
}

/// Compares the isolation levels of a server, and returns the isolation of the strongest models.
fn strongest_models(server: &TestServer, options: &str) -> Vec<String> {
    let (squall, before) = (Squall::new(), server.contents());
    let configuration = format!("{} --operation-timeout 5s", server.url());
    let options = format!("--live --time 4s --repetitions 1 --out out --workload sql {options}");
    let run = squall.run(&[&["compare", &configuration], &words(&options)[..]].concat());
    assert!(run.stdout.contains("predicate write skew (G2)"), "{}", run.text());
    assert_eq!(server.contents(), before);
    let json = fs::read_to_string(squall.dir().join("out/compare.json")).expect("a comparison");
    let json: Value = serde_json::from_str(&json).expect("a comparison");
    let rows = json["isolation"].as_array().expect("an isolation table").iter();
    rows.map(|row| row["strongest"][0].as_str().unwrap_or("none").replace("strong-", "")).collect()
}

#[test]
#[ignore = "nightly: needs PostgreSQL"]
fn each_level_of_postgres_gives_its_model() {
    let Some(server) = TestServer::start(ServerKind::Postgres) else { return };
    let models = strongest_models(&server, "--sql shape=standard --sql fresh_keys=on");
    assert_eq!(models, ["ser", "si", "statement"]);
}

#[test]
#[ignore = "nightly: needs MariaDB"]
fn each_level_of_mariadb_gives_its_model() {
    let Some(server) = TestServer::start(ServerKind::Mariadb) else { return };
    assert_eq!(
        strongest_models(&server, "--sql shape=standard"),
        ["ser", "statement", "statement"]
    );
}

#[test]
#[ignore = "nightly: needs PostgreSQL"]
fn postgres_with_fresh_keys_is_valid_under_kills_and_vacuums() {
    let Some(squall) = cluster_or_skip() else { return };
    if !check_installed("psql", "postgresql") {
        return;
    }
    assert_eq!(exit_code(&squall.run(&["init", "postgres"])), 0);
    let run = "run postgres.toml --nodes 1 --sql fresh_keys=on --faults kill,vacuum,cleanup \
        --time 12s --rate 200 --seed 5";
    let run =
        wait_for_output(squall.spawn_with_env(&words(run), &[("PATH", &path_with_servers())]));
    assert_eq!(exit_code(&run), 0, "{}", run.text());
}
