//! Runs a sample of the jobs on each kind of cluster file, in a directory whose name needs quotes.
//! `src/cli/jobs/job_tests.rs` checks the plans of all combinations.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::common::{Squall, check_installed, cluster_or_skip, exit_code, require_python};

const DIR: &str = "it's a b";

/// A correct store: the node named by the second argument keeps the data in a synced log, and the
/// other nodes forward to it.
const STORE: &str = r#"
import http.client, http.server, os, sys, threading
me, first, data, lock = sys.argv[1], sys.argv[2].split(",")[0], {}, threading.Lock()
log = open("log", "a+b", buffering=0)
log.seek(0)
data.update(line.split() for line in log.read().split(b"\n") if line.count(b" ") == 2 and line.endswith(b" "))
log.write(b"?\n")
os.fsync(log.fileno())
os.fsync(os.open(".", os.O_RDONLY))
class Node(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    def do_GET(self, body=None):
        if me != first:
            there = http.client.HTTPConnection(first, 8080, timeout=2)
            there.request(self.command, self.path, body)
            text = there.getresponse().read()
        else:
            with lock:
                if body:
                    log.write(b"%s %s \n" % (self.path.encode(), body))
                    os.fsync(log.fileno())
                    data[self.path.encode()] = body
                text = data.get(self.path.encode(), b"null")
                if "FORGET" in globals() and len(data) > 1: data.clear()
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)
    def do_PUT(self): self.do_GET(self.rfile.read(int(self.headers["Content-Length"])))
    log_message = lambda *_: None
class Server(http.server.ThreadingHTTPServer): request_queue_size = 128
Server((me, 8080), Node).serve_forever()
"#;

const EQUAL: &str = "port = 8080\nrun = 'exec python3 $FILES/store.py $IP $PEERS'\n";
const HTTP: &str = "\n[http]\nread = 'GET /$KEY'\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\n";

/// Writes `cluster_file` and the store into [`DIR`], and returns the file's relative path.
fn write_files(squall: &Squall, cluster_file: &str) -> String {
    require_python();
    let dir = squall.dir().join(DIR);
    fs::create_dir_all(&dir).expect("a file of the test");
    fs::write(dir.join("store.py"), STORE).expect("a file of the test");
    fs::write(dir.join("my store.toml"), cluster_file).expect("a file of the test");
    format!("{DIR}/my store.toml")
}

fn assert_exits(squall: &Squall, code: i32, args: &[&str]) -> String {
    let output = squall.run(args);
    assert_eq!(exit_code(&output), code, "{args:?}: {}", output.text());
    output.text()
}

fn run_job(squall: &Squall, job: &str, file: &str) -> String {
    let passes = |args: &[&str]| assert_exits(squall, 0, args);
    let out = format!("{DIR}/results");
    let line = format!("\"{file}\" --rate 200");
    match job {
        "fuzz" => passes(&[
            "fuzz",
            file,
            "--seed=3",
            "--runs=3",
            "--to",
            &out,
            "--faults=kill",
            "--",
            "--time=3s",
            "--rate=200",
        ]),
        "compare" => {
            let text =
                passes(&["compare", &line, "--runs=1", "--time=3s", "--faults=kill", "--to", &out]);
            assert!(text.contains(": valid") && !text.contains("violation found"), "{text}");
            text
        }
        "gate" => {
            let check = format!(
                "name = 'c'\nrun = '''{line} --time 5s'''\nruns = 1\nmax_outage_ms = 60000"
            );
            fs::write(
                squall.dir().join("gate.toml"),
                format!("squall_gate = 1\n[[check]]\n{check}"),
            )
            .expect("the test can write files and run git");
            passes(&["gate", "gate.toml", "--seed=1", "--to", &out])
        }
        _ => {
            passes(&[
                "run",
                file,
                "--seed=1",
                "--time=4s",
                "--rate=200",
                "--fault-for=300ms",
                "--to",
                &out,
            ]);
            assert_exits(squall, 0, &["pack", "latest", "--out", &out, "--to", "a b.tar.gz"]);
            passes(&["replay", "a b.tar.gz", "--out", "else where"])
        }
    }
}

#[test]
#[ignore = "slow: runs real clusters"]
fn no_job_finds_a_violation_in_a_correct_store() {
    let roles = "[role.data]\ncount = 1\nport = 8080\nrun = 'exec python3 $FILES/store.py $IP $IP'\n\
        [role.proxy]\ncount = 2\nport = 8080\nclients = true\n\
        run = 'exec python3 $FILES/store.py $IP $PEERS_DATA'";
    let redis = "protocol = 'redis'\nport = 6379\ninit = 'ls -N'\n\
        run = 'redis-server --protected-mode no --appendonly yes --appendfsync always'";
    let mut rows = vec![
        (format!("{EQUAL}{HTTP}"), "run, pack and replay", "VALID"),
        (format!("{roles}{HTTP}"), "fuzz", "3 runs"),
        (format!("{EQUAL}{HTTP}[settings]\nmode = ['a b', 'c']"), "compare", "mode=c"),
        (format!("{EQUAL}survives = ['power']{HTTP}"), "gate", "left out of `survives`: power"),
    ];
    rows.extend(
        check_installed("redis-server", "redis-server").then(|| (redis.into(), "fuzz", "3 runs")),
    );
    for (cluster_file, job, expected) in rows {
        let Some(squall) = cluster_or_skip() else { return };
        let text = run_job(&squall, job, &write_files(&squall, &cluster_file));
        assert!(text.contains(expected) && !text.contains("INVALID"), "{cluster_file}\n{text}");
    }
}

fn commit(dir: &Path, subject: &str) {
    let script = "git init -q && git add store.py && \
        git -c user.name=a -c user.email=a@b.c commit -q --allow-empty -m \"$0\"";
    let status = Command::new("sh").args(["-c", script, subject]).current_dir(dir).status();
    assert!(status.expect("the test can write files and run git").success());
}

#[test]
#[ignore = "nightly: runs real clusters"]
fn a_script_in_the_repository_is_shrunk_and_bisected() {
    let Some(squall) = cluster_or_skip() else { return };
    let (file, dir) = (write_files(&squall, &format!("{EQUAL}{HTTP}")), squall.dir().join(DIR));
    commit(&dir, "first");
    commit(&dir, "harmless");
    fs::write(dir.join("store.py"), format!("FORGET = 1{STORE}")).unwrap();
    commit(&dir, "forget");
    assert_exits(
        &squall,
        1,
        &["run", &file, "--seed=1", "--time=1s", "--rate=200", "--faults=none"],
    );
    let run = squall.latest().display().to_string();
    let shrunk = assert_exits(&squall, 1, &["shrink", &run, "--runs=3", "--symptom=any"]);
    assert!(shrunk.contains("plan: `squall run --plan"), "{shrunk}");
    let found = assert_exits(
        &squall,
        0,
        &["bisect", &run, "--repository", DIR, "--good=HEAD~2", "--symptom=any"],
    );
    assert!(
        found.lines().any(|it| it.contains("introduced by") && it.ends_with("(forget)")),
        "{found}"
    );
}
