//! The bridge process that runs a Maelstrom node and forwards its messages over TCP.
//!
//! A message to an unreachable node is dropped, as on any network; the sender has to retransmit it.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream, ToSocketAddrs};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};

use super::MaelstromMessage;
use super::client::MaelstromSetProtocol;
use super::services::{MaelstromServices, is_service};

/// Timeout for connecting to another node, and for each write to it.
const PEER_TIMEOUT: Duration = Duration::from_millis(500);

/// Capacity of the send queue for each peer; further messages are dropped.
const SEND_QUEUE_CAPACITY: usize = 10_000;

/// Runs a node's program until it exits, and returns its exit status.
///
/// # Errors
/// If the program cannot start or does not acknowledge the initialisation messages.
pub(crate) fn run(
    program: &[String],
    port: u16,
    set_workload: MaelstromSetProtocol,
) -> Result<i32> {
    let env_var = |name: &str| {
        std::env::var(name).with_context(|| {
            format!(
                "the environment variable {name} is not set; Squall sets it when it starts a \
                 node, so use this command only in the `run` command of a cluster file"
            )
        })
    };
    let (me, ip) = (env_var("NODE")?, env_var("IP")?);
    let count: u32 =
        env_var("N")?.parse().context("the environment variable N must be the number of nodes")?;
    let nodes: Vec<String> = (1..=count).map(|number| format!("n{number}")).collect();
    let (name, arguments) =
        program.split_first().context("specify the program that the node runs")?;
    let mut child = Command::new(name)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start `{name}`"))?;
    let mut input =
        child.stdin.take().context("cannot open the standard input of the node's program")?;
    let mut lines = BufReader::new(
        child.stdout.take().context("cannot open the standard output of the node's program")?,
    )
    .lines();
    let mut early = Vec::new();
    for body in init_messages(&me, &nodes, set_workload) {
        early.extend(send_init_message(&mut input, &mut lines, &me, body)?);
    }
    let is_first = nodes.first() == Some(&me);
    let bridge = Arc::new(MaelstromBridge {
        peers: nodes
            .iter()
            .filter(|node| **node != me)
            .map(|node| spawn_peer_sender(node, port))
            .collect(),
        services: is_first.then(MaelstromServices::open).transpose()?.map(Mutex::new),
        service_host: nodes[0].clone(),
        input: Mutex::new(input),
        clients: Mutex::default(),
        me,
    });
    listen(&bridge, TcpListener::bind((ip.as_str(), port)).context("cannot listen for messages")?);
    early.into_iter().try_for_each(|message| bridge.route(&message))?;
    for line in lines {
        bridge.route(&parse_message(&line?)?)?;
    }
    Ok(child.wait()?.code().unwrap_or(1))
}

/// Returns the messages that Maelstrom sends before any client request: `init`, and for the
/// `broadcast` workload `topology` (`setup!` and `topology!` in `workload/broadcast.clj`).
///
/// The topology is a full mesh, so that no node depends on intermediate nodes that may be down.
fn init_messages(
    node_id: &str,
    all_nodes: &[String],
    set_workload: MaelstromSetProtocol,
) -> Vec<Value> {
    let init = json!({ "type": "init", "msg_id": 1, "node_id": node_id, "node_ids": all_nodes });
    let others =
        |node: &String| all_nodes.iter().filter(|other| *other != node).collect::<Vec<_>>();
    let topology: HashMap<_, _> = all_nodes.iter().map(|node| (node, others(node))).collect();
    let topology = json!({ "type": "topology", "msg_id": 2, "topology": topology });
    match set_workload {
        MaelstromSetProtocol::GSet => vec![init],
        MaelstromSetProtocol::Broadcast => vec![init, topology],
    }
}

/// Sends an initialisation message and waits for the node's acknowledgement. Returns the messages
/// that the node sent to others in the meantime.
fn send_init_message(
    input: &mut impl Write,
    lines: &mut impl Iterator<Item = std::io::Result<String>>,
    me: &str,
    body: Value,
) -> Result<Vec<MaelstromMessage>> {
    let message_type = body["type"].as_str().unwrap_or_default().to_owned();
    let message = MaelstromMessage { src: "c0".into(), dest: me.to_owned(), body };
    input
        .write_all(message.to_line().as_bytes())
        .with_context(|| format!("cannot send `{message_type}` to the node"))?;
    let mut early = Vec::new();
    loop {
        let line = lines
            .next()
            .ok_or_else(|| anyhow!("the node exited without sending `{message_type}_ok`"))??;
        let message = parse_message(&line)?;
        if message.dest == "c0" {
            let is_acknowledged = message.body["type"] == format!("{message_type}_ok").as_str();
            ensure!(is_acknowledged, "the node responded to `{message_type}` with {line}");
            return Ok(early);
        }
        early.push(message);
    }
}

fn parse_message(line: &str) -> Result<MaelstromMessage> {
    serde_json::from_str(line).with_context(|| {
        format!(
            "the node printed a line that is not a Maelstrom message (write logs to standard \
             error): {line}"
        )
    })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of this lock panics")
}

struct MaelstromBridge {
    me: String,
    /// Name of the node whose bridge hosts the services.
    service_host: String,
    input: Mutex<ChildStdin>,
    peers: HashMap<String, SyncSender<String>>,
    /// The connection on which each client last sent a request.
    clients: Mutex<HashMap<String, TcpStream>>,
    services: Option<Mutex<MaelstromServices>>,
}

impl MaelstromBridge {
    /// Delivers a message to the local node, a peer, a client or a service.
    fn route(&self, message: &MaelstromMessage) -> Result<()> {
        let dest = message.dest.as_str();
        if dest == self.me {
            lock(&self.input)
                .write_all(message.to_line().as_bytes())
                .context("the node has exited")?;
        } else if let Some(peer) = self.peers.get(dest) {
            // Drop the message if the queue is full.
            let _ = peer.try_send(message.to_line());
        } else if !is_service(dest) {
            if let Some(client) = lock(&self.clients).get_mut(dest) {
                // Ignore errors: a disconnected client no longer waits for the reply.
                let _ = client.write_all(message.to_line().as_bytes());
            }
        } else if let Some(services) = &self.services {
            let answer = lock(services).handle_request(dest, &message.body)?;
            return self.route(&message.reply(answer));
        } else if let Some(peer) = self.peers.get(&self.service_host) {
            let _ = peer.try_send(message.to_line());
        }
        Ok(())
    }

    /// Routes the messages that arrive on one connection, until it closes.
    fn serve_connection(&self, stream: &TcpStream) -> Result<()> {
        stream.set_nodelay(true)?;
        for line in BufReader::new(stream).lines() {
            let mut message: MaelstromMessage = serde_json::from_str(&line?)?;
            if message.src != self.me && !self.peers.contains_key(&message.src) {
                // A client that goes through a proxy or a load balancer knows only that address.
                message.dest.clone_from(&self.me);
                lock(&self.clients).insert(message.src.clone(), stream.try_clone()?);
            }
            self.route(&message)?;
        }
        Ok(())
    }
}

fn listen(bridge: &Arc<MaelstromBridge>, listener: TcpListener) {
    let bridge = Arc::clone(bridge);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let bridge = Arc::clone(&bridge);
            thread::spawn(move || {
                // Broken connections are expected under network faults.
                let _ = bridge.serve_connection(&stream);
            });
        }
    });
}

/// Starts the thread that sends to `node`, and returns the node's name and send queue.
fn spawn_peer_sender(node: &str, port: u16) -> (String, SyncSender<String>) {
    let (sender, lines) = sync_channel(SEND_QUEUE_CAPACITY);
    let name = node.to_owned();
    thread::spawn(move || forward_to_peer(&name, port, &lines));
    (node.to_owned(), sender)
}

fn forward_to_peer(node: &str, port: u16, lines: &Receiver<String>) {
    let mut connection = None;
    for line in lines {
        if connection.is_none() {
            connection = connect(node, port, PEER_TIMEOUT).ok();
        }
        let is_sent = connection
            .as_mut()
            .is_some_and(|stream: &mut TcpStream| stream.write_all(line.as_bytes()).is_ok());
        if !is_sent {
            connection = None;
        }
    }
}

/// Connects to the bridge of `node`.
pub(super) fn connect(node: &str, port: u16, timeout: Duration) -> std::io::Result<TcpStream> {
    let unknown = || std::io::Error::other(format!("{node} does not resolve to any address"));
    let address = (node, port).to_socket_addrs()?.next().ok_or_else(unknown)?;
    let stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_nodelay(true)?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_of_broadcast_is_told_its_neighbours_and_others_are_not() {
        let nodes = ["n1", "n2", "n3"].map(str::to_owned);
        let types = |set| {
            let messages = init_messages("n2", &nodes, set);
            messages.iter().map(|body| body["type"].clone()).collect::<Vec<_>>()
        };
        assert_eq!(types(MaelstromSetProtocol::GSet), ["init"]);
        assert_eq!(types(MaelstromSetProtocol::Broadcast), ["init", "topology"]);
        let topology = init_messages("n2", &nodes, MaelstromSetProtocol::Broadcast).remove(1);
        assert_eq!(topology["topology"]["n1"], json!(["n2", "n3"]));
        assert_eq!(topology["topology"]["n2"], json!(["n1", "n3"]));
    }

    #[test]
    fn a_node_has_to_agree_and_may_talk_to_others_first() {
        let to = |dest: &str, kind: &str| {
            let body = json!({ "type": kind });
            Ok(MaelstromMessage { src: "n1".into(), dest: dest.into(), body }.to_line())
        };
        let topology = || json!({ "type": "topology", "msg_id": 2 });
        let mut sent = Vec::new();
        let mut lines = [to("n2", "gossip"), to("c0", "topology_ok")].into_iter();
        let early = send_init_message(&mut sent, &mut lines, "n1", topology()).unwrap();
        assert_eq!(early.len(), 1);
        assert!(String::from_utf8(sent).unwrap().contains("\"dest\":\"n1\""));
        let mut lines = [to("c0", "error")].into_iter();
        let refused = send_init_message(&mut Vec::new(), &mut lines, "n1", topology()).unwrap_err();
        assert!(
            refused.to_string().starts_with("the node responded to `topology` with"),
            "{refused}"
        );
    }
}
