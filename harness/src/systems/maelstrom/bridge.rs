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

use super::Message;
use super::client::SetKind;
use super::services::{Services, is_service};

/// Timeout for connecting to another node, and for each write to it.
const PEER_BOUND: Duration = Duration::from_millis(500);

/// Capacity of the send queue for each peer; further messages are dropped.
const WAITING_MAX: usize = 10_000;

/// Runs a node's program until it exits, and returns its exit status.
///
/// # Errors
/// If the program cannot start or does not acknowledge the initialisation messages.
pub(crate) fn run(program: &[String], port: u16, set: SetKind) -> Result<i32> {
    let named = |name: &str| {
        std::env::var(name).with_context(|| {
            format!(
                "the environment variable {name} is not set; Squall sets it when it starts a \
                 node, so use this command only in the `run` command of a cluster file"
            )
        })
    };
    let (me, ip) = (named("NODE")?, named("IP")?);
    let count: u32 =
        named("N")?.parse().context("the environment variable N must be the number of nodes")?;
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
    for body in first_words(&me, &nodes, set) {
        early.extend(greet(&mut input, &mut lines, &me, body)?);
    }
    let is_first = nodes.first() == Some(&me);
    let bridge = Arc::new(Bridge {
        peers: nodes.iter().filter(|node| **node != me).map(|node| peer(node, port)).collect(),
        services: is_first.then(Services::open).transpose()?.map(Mutex::new),
        first: nodes[0].clone(),
        input: Mutex::new(input),
        clients: Mutex::default(),
        me,
    });
    listen(&bridge, TcpListener::bind((ip.as_str(), port)).context("cannot listen for messages")?);
    early.into_iter().try_for_each(|message| bridge.send(&message))?;
    for line in lines {
        bridge.send(&parse(&line?)?)?;
    }
    Ok(child.wait()?.code().unwrap_or(1))
}

/// Returns the messages that Maelstrom sends before any client request: `init`, and for the
/// `broadcast` workload `topology` (`setup!` and `topology!` in `workload/broadcast.clj`).
///
/// The topology is a full mesh, so that no node depends on intermediate nodes that may be down.
fn first_words(me: &str, nodes: &[String], set: SetKind) -> Vec<Value> {
    let init = json!({ "type": "init", "msg_id": 1, "node_id": me, "node_ids": nodes });
    let others = |node: &String| nodes.iter().filter(|other| *other != node).collect::<Vec<_>>();
    let topology: HashMap<_, _> = nodes.iter().map(|node| (node, others(node))).collect();
    let topology = json!({ "type": "topology", "msg_id": 2, "topology": topology });
    match set {
        SetKind::GSet => vec![init],
        SetKind::Broadcast => vec![init, topology],
    }
}

/// Sends an initialisation message and waits for the node's acknowledgement. Returns the messages
/// that the node sent to others in the meantime.
fn greet(
    input: &mut impl Write,
    lines: &mut impl Iterator<Item = std::io::Result<String>>,
    me: &str,
    body: Value,
) -> Result<Vec<Message>> {
    let told = body["type"].as_str().unwrap_or_default().to_owned();
    let message = Message { src: "c0".into(), dest: me.to_owned(), body };
    input
        .write_all(message.line().as_bytes())
        .with_context(|| format!("cannot send `{told}` to the node"))?;
    let mut early = Vec::new();
    loop {
        let line = lines
            .next()
            .ok_or_else(|| anyhow!("the node exited without sending `{told}_ok`"))??;
        let message = parse(&line)?;
        if message.dest == "c0" {
            let is_agreed = message.body["type"] == format!("{told}_ok").as_str();
            ensure!(is_agreed, "the node responded to `{told}` with {line}");
            return Ok(early);
        }
        early.push(message);
    }
}

fn parse(line: &str) -> Result<Message> {
    serde_json::from_str(line).with_context(|| {
        format!(
            "the node printed a line that is not a Maelstrom message (write logs to standard \
             error): {line}"
        )
    })
}

fn lock<T>(what: &Mutex<T>) -> MutexGuard<'_, T> {
    what.lock().expect("no holder of this lock panics")
}

struct Bridge {
    me: String,
    /// Name of the node whose bridge hosts the services.
    first: String,
    input: Mutex<ChildStdin>,
    peers: HashMap<String, SyncSender<String>>,
    /// The connection on which each client last sent a request.
    clients: Mutex<HashMap<String, TcpStream>>,
    services: Option<Mutex<Services>>,
}

impl Bridge {
    /// Delivers a message to the local node, a peer, a client or a service.
    fn send(&self, message: &Message) -> Result<()> {
        let dest = message.dest.as_str();
        if dest == self.me {
            lock(&self.input)
                .write_all(message.line().as_bytes())
                .context("the node has exited")?;
        } else if let Some(peer) = self.peers.get(dest) {
            // Drop the message if the queue is full.
            let _ = peer.try_send(message.line());
        } else if !is_service(dest) {
            if let Some(client) = lock(&self.clients).get_mut(dest) {
                // Ignore errors: a disconnected client no longer waits for the reply.
                let _ = client.write_all(message.line().as_bytes());
            }
        } else if let Some(services) = &self.services {
            let answer = lock(services).ask(dest, &message.body)?;
            return self.send(&message.answer(answer));
        } else if let Some(peer) = self.peers.get(&self.first) {
            let _ = peer.try_send(message.line());
        }
        Ok(())
    }

    /// Routes the messages that arrive on one connection, until it closes.
    fn take(&self, stream: &TcpStream) -> Result<()> {
        stream.set_nodelay(true)?;
        for line in BufReader::new(stream).lines() {
            let message: Message = serde_json::from_str(&line?)?;
            if message.src != self.me && !self.peers.contains_key(&message.src) {
                lock(&self.clients).insert(message.src.clone(), stream.try_clone()?);
            }
            self.send(&message)?;
        }
        Ok(())
    }
}

fn listen(bridge: &Arc<Bridge>, listener: TcpListener) {
    let bridge = Arc::clone(bridge);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let bridge = Arc::clone(&bridge);
            thread::spawn(move || {
                // Broken connections are expected under network faults.
                let _ = bridge.take(&stream);
            });
        }
    });
}

/// Starts the thread that sends to `node`, and returns the node's name and send queue.
fn peer(node: &str, port: u16) -> (String, SyncSender<String>) {
    let (sender, lines) = sync_channel(WAITING_MAX);
    let name = node.to_owned();
    thread::spawn(move || send_all(&name, port, &lines));
    (node.to_owned(), sender)
}

fn send_all(node: &str, port: u16, lines: &Receiver<String>) {
    let mut connection = None;
    for line in lines {
        if connection.is_none() {
            connection = connect(node, port, PEER_BOUND).ok();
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
pub(super) fn connect(node: &str, port: u16, bound: Duration) -> std::io::Result<TcpStream> {
    let unknown = || std::io::Error::other(format!("{node} does not resolve to any address"));
    let address = (node, port).to_socket_addrs()?.next().ok_or_else(unknown)?;
    let stream = TcpStream::connect_timeout(&address, bound)?;
    stream.set_nodelay(true)?;
    stream.set_write_timeout(Some(bound))?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_of_broadcast_is_told_its_neighbours_and_others_are_not() {
        let nodes = ["n1", "n2", "n3"].map(str::to_owned);
        let types = |set| {
            let words = first_words("n2", &nodes, set);
            words.iter().map(|body| body["type"].clone()).collect::<Vec<_>>()
        };
        assert_eq!(types(SetKind::GSet), ["init"]);
        assert_eq!(types(SetKind::Broadcast), ["init", "topology"]);
        let topology = first_words("n2", &nodes, SetKind::Broadcast).remove(1);
        assert_eq!(topology["topology"]["n1"], json!(["n2", "n3"]));
        assert_eq!(topology["topology"]["n2"], json!(["n1", "n3"]));
    }

    #[test]
    fn a_node_has_to_agree_and_may_talk_to_others_first() {
        let to = |dest: &str, kind: &str| {
            let body = json!({ "type": kind });
            Ok(Message { src: "n1".into(), dest: dest.into(), body }.line())
        };
        let told = || json!({ "type": "topology", "msg_id": 2 });
        let mut said = Vec::new();
        let mut lines = [to("n2", "gossip"), to("c0", "topology_ok")].into_iter();
        let early = greet(&mut said, &mut lines, "n1", told()).unwrap();
        assert_eq!(early.len(), 1);
        assert!(String::from_utf8(said).unwrap().contains("\"dest\":\"n1\""));
        let mut lines = [to("c0", "error")].into_iter();
        let refused = greet(&mut Vec::new(), &mut lines, "n1", told()).unwrap_err();
        assert!(
            refused.to_string().starts_with("the node responded to `topology` with"),
            "{refused}"
        );
    }
}
