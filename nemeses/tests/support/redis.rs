//! A Redis server for tests, and a client that uses its Unix socket to bypass network faults.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::program::{BOUND, Running, find, until};

/// A running Redis server, whose socket and log are in a temporary directory.
pub(crate) struct Redis {
    pub(crate) server: Running,
    home: tempfile::TempDir,
}

/// A configured Redis server that has not been started yet.
pub(crate) struct Prepared {
    pub(crate) command: Command,
    home: tempfile::TempDir,
}

/// Configures Redis with the data directory `data` and extra `options`. Fails if it is not
/// installed.
pub(crate) fn prepare(data: &Path, options: &[&str]) -> Result<Prepared, String> {
    let home = tempfile::tempdir().unwrap();
    let mut command = Command::new(find("redis-server", "redis-server")?);
    // Disable RDB snapshots and TCP unless `options` enables them.
    command.args(["--save", "", "--port", "0", "--daemonize", "no", "--dir"]).arg(data);
    command.arg("--unixsocket").arg(home.path().join("socket")).args(options);
    command.arg("--logfile").arg(home.path().join("log"));
    command.stdin(Stdio::null()).stderr(Stdio::null()).stdout(Stdio::null());
    Ok(Prepared { command, home })
}

impl Prepared {
    /// Starts the server and waits until it responds to `PING`.
    pub(crate) fn start(self) -> Redis {
        self.start_by(|command| command.spawn().unwrap())
    }

    /// Starts the server by calling `spawn`, and waits until it responds to `PING`.
    pub(crate) fn start_by(mut self, spawn: impl FnOnce(&mut Command) -> Child) -> Redis {
        let server = Running(spawn(&mut self.command));
        let mut redis = Redis { server, home: self.home };
        until("Redis to answer", || {
            let ended = redis.server.0.try_wait().unwrap();
            assert!(ended.is_none(), "Redis ended: {}", redis.log());
            redis
                .try_client()
                .is_ok_and(|mut client| client.ask(&["PING"]).is_ok_and(|answer| answer == "PONG"))
        });
        redis
    }
}

impl Redis {
    /// Opens a new connection, and panics if that fails.
    pub(crate) fn client(&self) -> Client {
        self.try_client().unwrap()
    }

    /// Opens a new connection. Fails if the server has exited.
    pub(crate) fn try_client(&self) -> io::Result<Client> {
        let stream = UnixStream::connect(self.home.path().join("socket"))?;
        stream.set_read_timeout(Some(BOUND))?;
        Ok(Client(BufReader::new(stream)))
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
    pub(crate) fn ended(mut self) -> String {
        until("Redis to end", || self.server.0.try_wait().unwrap().is_some());
        self.log()
    }
}

/// A connection to Redis that speaks RESP 2 (redis.io/docs/reference/protocol-spec).
pub(crate) struct Client(pub(crate) BufReader<UnixStream>);

impl Client {
    /// Sends the command `args` and returns the reply as text. Errors keep their `-`, null is
    /// `(nil)`,
    /// and array elements are joined by spaces.
    pub(crate) fn ask(&mut self, words: &[&str]) -> io::Result<String> {
        let mut request = format!("*{}\r\n", words.len());
        for word in words {
            request += &format!("${}\r\n{word}\r\n", word.len());
        }
        self.0.get_mut().write_all(request.as_bytes())?;
        self.answer()
    }

    /// Sends the space-separated command `line` and returns the reply. Panics on an I/O error.
    pub(crate) fn say(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split(' ').collect();
        self.ask(&words).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    fn answer(&mut self) -> io::Result<String> {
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
                    (0..rest.parse().unwrap()).map(|_| self.answer()).collect();
                Ok(parts?.join(" "))
            }
            "-" => Ok(line.into()),
            _ => Ok(rest.into()),
        }
    }
}
