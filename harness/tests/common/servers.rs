//! Starts real database servers on loopback, for the tests of the built-in clients.
//!
//! Every server has the user [`USER`] with [`PASSWORD`], a database or bucket called `test`, and,
//! except for S3, a certificate from the authority in `ca.pem`.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, geteuid};
use tempfile::TempDir;

use super::requirements::report_missing_package;

pub const USER: &str = "appuser";
pub const PASSWORD: &str = "tangerine-47";

/// The port of every server. Each server has its own loopback address.
const PORT: u16 = 17_000;
pub const REDIS_TLS_PORT: u16 = PORT + 1;

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

const CERTIFICATES: &str = "
    new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2'
    $new -keyout ca.key -out ca.pem -subj /CN=ca
    $new -keyout key.pem -out cert.pem -subj /CN=db -CA ca.pem -CAkey ca.key \
        -addext subjectAltName=IP:$IP -addext basicConstraints=CA:false
    chmod 600 key.pem";

const POSTGRES: &str = "
    echo $PASSWORD > password
    initdb -D data -U $USER --pwfile password -A scram-sha-256 --no-locale --no-sync
    echo 'create database test' | postgres --single -D data postgres
    sed -i '1i host all cleartext all password' data/pg_hba.conf
    exec postgres -D data -h $IP -p $PORT -k '' -c fsync=off -c wal_level=logical -c ssl=on \
        -c ssl_cert_file=$PWD/cert.pem -c ssl_key_file=$PWD/key.pem";

const MYSQL_USERS: &str = r#"
    echo "create database test;
        create user $USER@'%' identified by '$PASSWORD';
        grant all on *.* to $USER@'%' with grant option;" > start.sql
    options="--no-defaults --user=$(id -un) --datadir=$PWD/data --innodb-buffer-pool-size=32M"
    serve="--socket=$PWD/socket --bind-address=$IP --port=$PORT --init-file=$PWD/start.sql
        --skip-name-resolve --ssl-cert=$PWD/cert.pem --ssl-key=$PWD/key.pem
        --innodb-flush-log-at-trx-commit=2"
    "#;

const MARIADB: &str = "mariadb-install-db $options --skip-test-db; exec mariadbd $options $serve";

const MYSQL: &str =
    "mysqld $options --initialize-insecure; exec mysqld $options $serve --mysqlx=OFF";

const REDIS: &str = "
    exec redis-server --bind $IP --port $PORT --save '' --user default off \
        --user $USER on \">$PASSWORD\" '~*' +@all --tls-port $((PORT + 1)) --tls-auth-clients no \
        --tls-cert-file cert.pem --tls-key-file key.pem";

const MINIO: &str = "
    mkdir -p data/test
    export MINIO_ROOT_USER=$USER MINIO_ROOT_PASSWORD=$PASSWORD MINIO_UPDATE=off MINIO_BROWSER=off
    exec minio server --certs-dir certs data --address $IP:$PORT";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerKind {
    Postgres,
    Mariadb,
    Mysql,
    Redis,
    Minio,
}

pub struct TestServer {
    pub kind: ServerKind,
    pub address: SocketAddr,
    process: Child,
    dir: TempDir,
}

/// Returns `PATH` with the directories in which Debian and `.ci/install` put the servers.
pub fn path_with_servers() -> String {
    let stores = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("target/stores");
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut dirs: Vec<PathBuf> = versions.map(|entry| entry.path().join("bin")).collect();
    dirs.extend(["/usr/sbin".into(), stores.join("minio/bin")]);
    let dirs: Vec<String> = dirs.iter().map(|dir| dir.display().to_string()).collect();
    format!("{}:{}", super::requirements::search_path(), dirs.join(":"))
}

impl TestServer {
    /// Returns `None`, having reported it, if the server is not installed.
    pub fn start(kind: ServerKind) -> Option<TestServer> {
        static N_STARTED: AtomicU8 = AtomicU8::new(1);
        let (program, package, script) = match kind {
            ServerKind::Postgres => ("initdb", "postgresql", POSTGRES.to_owned()),
            ServerKind::Mariadb => ("mariadbd", "mariadb-server", [MYSQL_USERS, MARIADB].concat()),
            ServerKind::Mysql => ("mysqld", "mysql-server", [MYSQL_USERS, MYSQL].concat()),
            ServerKind::Redis => ("redis-server", "redis-server", REDIS.to_owned()),
            ServerKind::Minio => ("minio", "minio-server", MINIO.to_owned()),
        };
        let path = match kind {
            // Debian's `mysqld` is MariaDB.
            ServerKind::Mysql => std::env::var("SQUALL_MYSQL_BIN").unwrap_or_default(),
            _ => path_with_servers(),
        };
        if !std::env::split_paths(&path).any(|dir| dir.join(program).is_file()) {
            report_missing_package(package);
            return None;
        }
        let [.., high, low] = std::process::id().to_be_bytes();
        let ip = Ipv4Addr::new(127, high | 0x80, low, N_STARTED.fetch_add(1, Ordering::Relaxed));
        let dir = tempfile::tempdir().expect("a directory");
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o777)).expect("it is ours");
        let log = File::create(dir.path().join("log")).expect("a log");
        let mut command = Command::new("sh");
        command.args(["-ec", &format!("{CERTIFICATES}\n{script}")]).current_dir(dir.path());
        command.envs([("USER", USER), ("PASSWORD", PASSWORD), ("IP", &ip.to_string())]);
        command.env("PORT", PORT.to_string()).env("PATH", format!("{path}:/usr/bin:/bin"));
        command.env("HOME", dir.path()).stdout(log.try_clone().expect("a log")).stderr(log);
        if geteuid().is_root() && kind == ServerKind::Postgres {
            command.uid(NOBODY).gid(NOBODY);
        }
        let process = command.stdin(Stdio::null()).spawn().expect("a shell");
        let mut server = TestServer { kind, address: (ip, PORT).into(), process, dir };
        server.wait_until_ready();
        Some(server)
    }

    fn wait_until_ready(&mut self) {
        let deadline = Instant::now() + Duration::from_secs(240);
        let is_ready = |server: &TestServer| match server.kind {
            ServerKind::Minio => server.log().contains("API:"),
            ServerKind::Redis => server.run_client("ping").stdout.starts_with(b"PONG"),
            ServerKind::Mysql => server.log().contains("ready for connections"),
            _ => server.run_client("select 1").status.success(),
        };
        while TcpStream::connect(self.address).is_err() || !is_ready(self) {
            let is_running = self.process.try_wait().expect("a child").is_none();
            assert!(is_running && Instant::now() < deadline, "no server: {}", self.log());
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir().join("log")).unwrap_or_default()
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn scheme(&self) -> &'static str {
        match self.kind {
            ServerKind::Postgres => "postgres",
            ServerKind::Mariadb | ServerKind::Mysql => "mysql",
            ServerKind::Redis => "redis",
            ServerKind::Minio => "s3",
        }
    }

    pub fn url(&self) -> String {
        let path = if self.kind == ServerKind::Redis { "" } else { "/test" };
        format!("{}://{USER}:{PASSWORD}@{}{path}", self.scheme(), self.address)
    }

    fn run_client(&self, request: &str) -> Output {
        let script = match self.kind {
            ServerKind::Postgres => r#"PGPASSWORD=$4 psql -XAt -h $1 -p $2 -U $3 -c "$5" test"#,
            ServerKind::Mariadb | ServerKind::Mysql => {
                r#"mariadb --no-defaults --skip-ssl -N -h $1 -P $2 -u $3 -p$4 -e "$5" test"#
            }
            ServerKind::Redis => "set -f; REDISCLI_AUTH=$4 redis-cli -h $1 -p $2 --user $3 $5",
            ServerKind::Minio => "cd data/test; $5",
        };
        let (ip, port) = (self.address.ip().to_string(), self.address.port().to_string());
        let mut command = Command::new("sh");
        command.args(["-c", script, "sh", &ip, &port, USER, PASSWORD, request]);
        command.current_dir(self.dir()).output().expect("a shell")
    }

    /// Sends `request` through the server's own client, and returns the output.
    pub fn ask(&self, request: &str) -> String {
        let output = self.run_client(request);
        assert!(output.status.success(), "{request}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Returns the names of all tables, keys or objects, one per line.
    pub fn contents(&self) -> String {
        self.ask(match self.kind {
            ServerKind::Postgres => "select tablename from pg_tables where schemaname = 'public'",
            ServerKind::Mariadb | ServerKind::Mysql => "show tables",
            ServerKind::Redis => "keys *",
            ServerKind::Minio => "ls",
        })
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        // After SIGKILL, PostgreSQL's other processes and its shared memory would stay.
        let signal =
            if self.kind == ServerKind::Postgres { Signal::SIGQUIT } else { Signal::SIGKILL };
        let _ = kill(Pid::from_raw(self.process.id().cast_signed()), signal);
        let _ = self.process.wait();
    }
}
