//! A TCP proxy between one client and one node. It detects requests that contain a given key, and
//! can drop or delay their responses.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::task::JoinHandle;

use crate::host::sandbox::{connect_as_client, listen_as_client};
use crate::support::tasks;

/// A loopback address that only the relay uses in the clients' network namespace.
pub(super) const RELAY_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 77);

/// If the watched key appears again on the same connection within this time, it is counted as part
/// of the same request rather than as a retry.
const SAME_REQUEST_WINDOW: Duration = Duration::from_millis(50);

/// How the proxy treats a node's response. It applies only to requests that contain the key passed
/// to [`TcpRelay::intercept_key`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RelayResponseAction {
    Forward,
    /// Drops the response and keeps the connection open.
    Discard,
    /// Drops the response and closes the connection.
    Disconnect,
    /// Forwards the response after this delay.
    Delay(Duration),
}

/// The key that the relay watches for, and the matching traffic seen so far.
#[derive(Debug)]
struct KeyInterceptionState {
    /// Byte patterns of the key, in plain text and in base64.
    patterns: Vec<Vec<u8>>,
    action: RelayResponseAction,
    /// Time of each request that contained the key.
    request_times: Vec<Instant>,
    /// Time at which the first bytes of a response arrived.
    responded_at: Option<Instant>,
}

/// A TCP proxy in front of one node.
pub(super) struct TcpRelay {
    watch: Arc<Mutex<KeyInterceptionState>>,
    accepting: JoinHandle<()>,
}

impl TcpRelay {
    /// Starts a relay to `node_addr`, listening on `port` at the relay's address.
    pub(super) async fn open(node_addr: SocketAddr, port: u16) -> std::io::Result<TcpRelay> {
        let listener = listen_as_client((RELAY_ADDRESS, port).into()).await?;
        let watch = KeyInterceptionState {
            patterns: Vec::new(),
            action: RelayResponseAction::Forward,
            request_times: Vec::new(),
            responded_at: None,
        };
        let watch = Arc::new(Mutex::new(watch));
        let shared = Arc::clone(&watch);
        let accepting = tasks::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let watch = Arc::clone(&shared);
                tasks::spawn(async move {
                    // If the node is unreachable, dropping the client's connection passes the
                    // failure on.
                    if let Ok(node) = connect_as_client(node_addr).await {
                        relay_connection(client, node, watch).await;
                    }
                });
            }
        });
        Ok(TcpRelay { watch, accepting })
    }

    /// Starts recording the requests that contain `key`, and applies `response_action` to the
    /// responses to them. Forgets the requests recorded so far.
    pub(super) fn intercept_key(&self, key: &str, response_action: RelayResponseAction) {
        // Base64 encodes the key differently at each of three alignments. Keep only the characters
        // that do not depend on neighbouring bytes.
        let shifted = |shift: usize| {
            let encoded = BASE64_STANDARD.encode(format!("{}{key}", " ".repeat(shift)));
            let begin = (shift * 8).div_ceil(6);
            let end = (shift + key.len()) * 8 / 6;
            encoded.as_bytes()[begin..end].to_vec()
        };
        let patterns = (0..3).map(shifted).chain([key.as_bytes().to_vec()]).collect();
        *lock(&self.watch) = KeyInterceptionState {
            patterns,
            action: response_action,
            request_times: Vec::new(),
            responded_at: None,
        };
    }

    /// Returns the number of requests seen that contained the key.
    pub(super) fn n_requests(&self) -> usize {
        lock(&self.watch).request_times.len()
    }

    /// Returns the node's response time for the first request that contained the intercepted key.
    pub(super) fn first_response_latency(&self) -> Option<Duration> {
        let watch = lock(&self.watch);
        Some(watch.responded_at?.duration_since(*watch.request_times.first()?))
    }
}

impl Drop for TcpRelay {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

fn lock(watch: &Mutex<KeyInterceptionState>) -> MutexGuard<'_, KeyInterceptionState> {
    watch.lock().expect("no holder of this lock panics")
}

async fn relay_connection(
    client: TcpStream,
    node: TcpStream,
    watch: Arc<Mutex<KeyInterceptionState>>,
) {
    let _ = (client.set_nodelay(true), node.set_nodelay(true));
    let ((from_client, to_client), (from_node, to_node)) = (client.into_split(), node.into_split());
    // Whether a request with the key was sent on this connection.
    let saw_key = Arc::new(Mutex::new(false));
    let requests = forward_requests(from_client, to_node, Arc::clone(&watch), Arc::clone(&saw_key));
    tokio::select! {
        () = requests => {}
        () = forward_responses(from_node, to_client, watch, saw_key) => {}
    }
}

async fn forward_requests(
    mut client: OwnedReadHalf,
    mut node: OwnedWriteHalf,
    watch: Arc<Mutex<KeyInterceptionState>>,
    saw_key: Arc<Mutex<bool>>,
) {
    let (mut buffer, mut tail) = (vec![0; 1 << 16], Vec::new());
    let mut last: Option<Instant> = None;
    while let Ok(read @ 1..) = client.read(&mut buffer).await {
        tail.extend_from_slice(&buffer[..read]);
        let longest = {
            let mut watch = lock(&watch);
            let has_key = watch.patterns.iter().any(|pattern| contains(&tail, pattern));
            if has_key {
                let now = Instant::now();
                let is_same =
                    last.is_some_and(|last| now.duration_since(last) < SAME_REQUEST_WINDOW);
                last = Some(now);
                if !is_same {
                    watch.request_times.push(now);
                }
                *saw_key.lock().expect("no holder of this lock panics") = true;
                tail.clear();
            }
            watch.patterns.iter().map(Vec::len).max().unwrap_or(0)
        };
        let keep = tail.len().min(longest);
        tail.drain(..tail.len() - keep);
        if node.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
    let _ = node.shutdown().await;
    // Keep the connection open, because the response may still be on its way.
    std::future::pending().await
}

async fn forward_responses(
    mut node: OwnedReadHalf,
    mut client: OwnedWriteHalf,
    watch: Arc<Mutex<KeyInterceptionState>>,
    saw_key: Arc<Mutex<bool>>,
) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(read @ 1..) = node.read(&mut buffer).await {
        let action = {
            let mut watch = lock(&watch);
            let saw_key = *saw_key.lock().expect("no holder of this lock panics");
            if saw_key {
                watch.responded_at.get_or_insert_with(Instant::now);
            }
            if saw_key { watch.action } else { RelayResponseAction::Forward }
        };
        match action {
            RelayResponseAction::Forward => {}
            RelayResponseAction::Discard => continue,
            RelayResponseAction::Disconnect => return,
            RelayResponseAction::Delay(by) => tokio::time::sleep(by).await,
        }
        if client.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
}

fn contains(text: &[u8], pattern: &[u8]) -> bool {
    !pattern.is_empty() && text.windows(pattern.len()).any(|part| part == pattern)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_seen_in_plain_text_and_in_base64_wherever_it_begins() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let node = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
            let to = node.local_addr().expect("it has an address");
            let relay = TcpRelay::open(to, to.port()).await.expect("the port is free there, too");
            let key = "squall-lost-7";
            for (shift, plain) in [(0, true), (0, false), (1, false), (2, false)] {
                relay.intercept_key(key, RelayResponseAction::Disconnect);
                let text = format!("{}{key}/more", "x".repeat(shift));
                let text = if plain { text } else { BASE64_STANDARD.encode(text) };
                let mut client =
                    TcpStream::connect((RELAY_ADDRESS, to.port())).await.expect("it listens");
                let (mut served, _) = node.accept().await.expect("it connects");
                // Send the request in two pieces, as a network might deliver it.
                let (first, rest) = text.as_bytes().split_at(text.len() / 2);
                for part in [first, rest] {
                    client.write_all(part).await.expect("it takes a request");
                    client.flush().await.expect("it takes a request");
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                let mut received = vec![0; text.len()];
                served.read_exact(&mut received).await.expect("all of it arrives");
                assert_eq!(received, text.as_bytes());
                served.write_all(b"done").await.expect("it answers");
                assert_eq!(client.read(&mut [0; 8]).await.expect("an end"), 0, "no answer");
                assert_eq!(relay.n_requests(), 1, "{text}");
            }
        });
    }
}
