//! A TCP proxy between one client and one node. It detects requests that contain a given key, and
//! can drop or delay their responses.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::tasks;

/// A loopback address that only the relay uses in the clients' network namespace.
pub(super) const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 77);

/// Occurrences of the key on one connection within this time count as a single request.
const SAME_REQUEST: Duration = Duration::from_millis(50);

/// What the relay does with the response to a request that contains the watched key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Passes,
    /// Drops the response and keeps the connection open.
    IsLost,
    /// Drops the response and closes the connection.
    IsCutOff,
    /// Forwards the response after this delay.
    IsLate(Duration),
}

/// The key that the relay watches for, and the matching traffic seen so far.
#[derive(Debug)]
struct Watch {
    /// Byte patterns of the key, in plain text and in base64.
    words: Vec<Vec<u8>>,
    answer: Answer,
    /// Time of each request that contained the key.
    passed: Vec<Instant>,
    /// Time at which the first bytes of a response arrived.
    answered: Option<Instant>,
}

/// A TCP proxy in front of one node.
pub(super) struct Relay {
    watch: Arc<Mutex<Watch>>,
    accepting: JoinHandle<()>,
}

impl Relay {
    /// Starts a relay to `node_addr`, listening on the same port at the relay's address.
    pub(super) async fn open(to: SocketAddr) -> std::io::Result<Relay> {
        let listener = TcpListener::bind((ADDRESS, to.port())).await?;
        let watch =
            Watch { words: Vec::new(), answer: Answer::Passes, passed: Vec::new(), answered: None };
        let watch = Arc::new(Mutex::new(watch));
        let shared = Arc::clone(&watch);
        let accepting = tasks::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let watch = Arc::clone(&shared);
                tasks::spawn(async move {
                    // If the node is unreachable, dropping the client's connection passes the
                    // failure on.
                    if let Ok(node) = TcpStream::connect(to).await {
                        relay(client, node, watch).await;
                    }
                });
            }
        });
        Ok(Relay { watch, accepting })
    }

    /// Starts watching for `key` and applying `action` to its responses. Resets earlier
    /// observations.
    pub(super) fn watch_for(&self, key: &str, answer: Answer) {
        // Base64 encodes the key differently at each of three alignments. Keep only the characters
        // that do not depend on neighbouring bytes.
        let shifted = |shift: usize| {
            let encoded = BASE64_STANDARD.encode(format!("{}{key}", " ".repeat(shift)));
            let begin = (shift * 8).div_ceil(6);
            let end = (shift + key.len()) * 8 / 6;
            encoded.as_bytes()[begin..end].to_vec()
        };
        let words = (0..3).map(shifted).chain([key.as_bytes().to_vec()]).collect();
        *lock(&self.watch) = Watch { words, answer, passed: Vec::new(), answered: None };
    }

    /// Returns the number of requests seen that contained the key.
    pub(super) fn n_passed(&self) -> usize {
        lock(&self.watch).passed.len()
    }

    /// Returns how long the node took to respond to the first request with the key.
    pub(super) fn node_took(&self) -> Option<Duration> {
        let watch = lock(&self.watch);
        Some(watch.answered?.duration_since(*watch.passed.first()?))
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

fn lock(watch: &Mutex<Watch>) -> MutexGuard<'_, Watch> {
    watch.lock().expect("no holder of this lock panics")
}

async fn relay(client: TcpStream, node: TcpStream, watch: Arc<Mutex<Watch>>) {
    let _ = (client.set_nodelay(true), node.set_nodelay(true));
    let ((from_client, to_client), (from_node, to_node)) = (client.into_split(), node.into_split());
    // Whether a request with the key was sent on this connection.
    let carries = Arc::new(Mutex::new(false));
    let requests = requests(from_client, to_node, Arc::clone(&watch), Arc::clone(&carries));
    tokio::select! {
        () = requests => {}
        () = answers(from_node, to_client, watch, carries) => {}
    }
}

async fn requests(
    mut client: OwnedReadHalf,
    mut node: OwnedWriteHalf,
    watch: Arc<Mutex<Watch>>,
    carries: Arc<Mutex<bool>>,
) {
    let (mut piece, mut tail) = (vec![0; 1 << 16], Vec::new());
    let mut last: Option<Instant> = None;
    while let Ok(read @ 1..) = client.read(&mut piece).await {
        tail.extend_from_slice(&piece[..read]);
        let longest = {
            let mut watch = lock(&watch);
            let has_key = watch.words.iter().any(|word| contains(&tail, word));
            if has_key {
                let now = Instant::now();
                let is_same = last.is_some_and(|last| now.duration_since(last) < SAME_REQUEST);
                last = Some(now);
                if !is_same {
                    watch.passed.push(now);
                }
                *carries.lock().expect("no holder of this lock panics") = true;
                tail.clear();
            }
            watch.words.iter().map(Vec::len).max().unwrap_or(0)
        };
        let keep = tail.len().min(longest);
        tail.drain(..tail.len() - keep);
        if node.write_all(&piece[..read]).await.is_err() {
            return;
        }
    }
    let _ = node.shutdown().await;
    // Keep the connection open, because the response may still be on its way.
    std::future::pending().await
}

async fn answers(
    mut node: OwnedReadHalf,
    mut client: OwnedWriteHalf,
    watch: Arc<Mutex<Watch>>,
    carries: Arc<Mutex<bool>>,
) {
    let mut piece = vec![0; 1 << 16];
    while let Ok(read @ 1..) = node.read(&mut piece).await {
        let answer = {
            let mut watch = lock(&watch);
            let carries = *carries.lock().expect("no holder of this lock panics");
            if carries {
                watch.answered.get_or_insert_with(Instant::now);
            }
            if carries { watch.answer } else { Answer::Passes }
        };
        match answer {
            Answer::Passes => {}
            Answer::IsLost => continue,
            Answer::IsCutOff => return,
            Answer::IsLate(by) => tokio::time::sleep(by).await,
        }
        if client.write_all(&piece[..read]).await.is_err() {
            return;
        }
    }
}

fn contains(text: &[u8], word: &[u8]) -> bool {
    !word.is_empty() && text.windows(word.len()).any(|part| part == word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_seen_in_plain_text_and_in_base64_wherever_it_begins() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let node = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
            let to = node.local_addr().expect("it has an address");
            let relay = Relay::open(to).await.expect("the port is free there, too");
            let key = "squall-lost-7";
            for (shift, plain) in [(0, true), (0, false), (1, false), (2, false)] {
                relay.watch_for(key, Answer::IsCutOff);
                let text = format!("{}{key}/more", "x".repeat(shift));
                let text = if plain { text } else { BASE64_STANDARD.encode(text) };
                let mut client =
                    TcpStream::connect((ADDRESS, to.port())).await.expect("it listens");
                let (mut served, _) = node.accept().await.expect("it connects");
                // Send the request in two pieces, as a network might deliver it.
                let (first, rest) = text.as_bytes().split_at(text.len() / 2);
                for part in [first, rest] {
                    client.write_all(part).await.expect("it takes a request");
                    client.flush().await.expect("it takes a request");
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                let mut heard = vec![0; text.len()];
                served.read_exact(&mut heard).await.expect("all of it arrives");
                assert_eq!(heard, text.as_bytes());
                served.write_all(b"done").await.expect("it answers");
                assert_eq!(client.read(&mut [0; 8]).await.expect("an end"), 0, "no answer");
                assert_eq!(relay.n_passed(), 1, "{text}");
            }
        });
    }
}
