//! A Redis server for tests, and a client that uses its Unix socket to bypass network faults.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::program::{ChildGuard, TIMEOUT, find_program, wait_until};

/// A running Redis server, whose socket and log are in a temporary directory.
pub(crate) struct RedisServer {
    pub(crate) server: ChildGuard,
    home: tempfile::TempDir,
}

/// A configured Redis server that has not been started yet.
pub(crate) struct RedisLauncher {
    pub(crate) command: Command,
    home: tempfile::TempDir,
}

/// Configures Redis with the data directory `data` and extra `options`. Fails if it is not
/// installed.
pub(crate) fn configure_redis(data: &Path, options: &[&str]) -> Result<RedisLauncher, String> {
    let home = tempfile::tempdir().unwrap();
    let mut command = Command::new(find_program("redis-server", "redis-server")?);
    // Disable RDB snapshots and TCP unless `options` enables them.
    command.args(["--save", "", "--port", "0", "--daemonize", "no", "--dir"]).arg(data);
    command.arg("--unixsocket").arg(home.path().join("socket")).args(options);
    command.arg("--logfile").arg(home.path().join("log"));
    command.stdin(Stdio::null()).stderr(Stdio::null()).stdout(Stdio::null());
    Ok(RedisLauncher { command, home })
}

impl RedisLauncher {
    /// Starts the server and waits until it responds to `PING`.
    pub(crate) fn start(self) -> RedisServer {
        self.start_with(|command| command.spawn().unwrap())
    }

    /// Starts the server by calling `spawn`, and waits until it responds to `PING`.
    pub(crate) fn start_with(mut self, spawn: impl FnOnce(&mut Command) -> Child) -> RedisServer {
        let server = ChildGuard(spawn(&mut self.command));
        let mut redis = RedisServer { server, home: self.home };
        wait_until("Redis to answer", || {
            let ended = redis.server.0.try_wait().unwrap();
            assert!(ended.is_none(), "Redis ended: {}", redis.log());
            redis.try_client().is_ok_and(|mut client| {
                client.request(&["PING"]).is_ok_and(|answer| answer == "PONG")
            })
        });
        redis
    }
}

impl RedisServer {
    /// Opens a new connection, and panics if that fails.
    pub(crate) fn client(&self) -> RespClient {
        self.try_client().unwrap()
    }

    /// Opens a new connection. Fails if the server has exited.
    pub(crate) fn try_client(&self) -> io::Result<RespClient> {
        let stream = UnixStream::connect(self.home.path().join("socket"))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(RespClient(BufReader::new(stream)))
    }

    /// Returns the contents of the server's log file.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.home.path().join("log")).unwrap()
    }

    /// Kills the server with SIGKILL, as abruptly as a power failure would.
    pub(crate) fn kill(mut self) {
        self.server.0.kill().unwrap();
        self.server.0.wait().unwrap();
    }

    /// Waits until the server exits by itself, and returns its log.
    pub(crate) fn wait_for_exit(mut self) -> String {
        wait_until("Redis to end", || self.server.0.try_wait().unwrap().is_some());
        self.log()
    }
}

/// A connection to Redis that speaks RESP 2 (redis.io/docs/reference/protocol-spec).
pub(crate) struct RespClient(pub(crate) BufReader<UnixStream>);

impl RespClient {
    /// Sends the command `args` and returns the reply as text. Errors keep their `-`, null is
    /// `(nil)`,
    /// and array elements are joined by spaces.
    pub(crate) fn request(&mut self, args: &[&str]) -> io::Result<String> {
        let mut message = format!("*{}\r\n", args.len());
        for arg in args {
            message += &format!("${}\r\n{arg}\r\n", arg.len());
        }
        self.0.get_mut().write_all(message.as_bytes())?;
        self.read_reply()
    }

    /// Sends the space-separated command `line` and returns the reply. Panics on an I/O error.
    pub(crate) fn execute(&mut self, line: &str) -> String {
        let args: Vec<&str> = line.split(' ').collect();
        self.request(&args).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    fn read_reply(&mut self) -> io::Result<String> {
        let mut line = String::new();
        if self.0.read_line(&mut line)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let line = line.trim_end();
        let (kind, rest) = line.split_at(1);
        match kind {
            "$" | "*" if rest == "-1" => Ok("(nil)".into()),
            "$" => {
                let mut bytes = vec![0; rest.parse::<usize>().unwrap() + 2];
                self.0.read_exact(&mut bytes)?;
                bytes.truncate(bytes.len() - 2);
                Ok(String::from_utf8_lossy(&bytes).into_owned())
            }
            "*" => {
                let parts: io::Result<Vec<String>> =
                    (0..rest.parse().unwrap()).map(|_| self.read_reply()).collect();
                Ok(parts?.join(" "))
            }
            "-" => Ok(line.into()),
            _ => Ok(rest.into()),
        }
    }
}
