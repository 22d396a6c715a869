//! Tests the relay and its probes, which need no privilege.

use std::io::{ErrorKind, Read, Write};
use std::net::Shutdown;
use std::time::Duration;

use super::*;
use crate::TargetNode;
use crate::effect::{LinkProber, LinkQualityChange};
use crate::partition::NodeCuts;

const TIMEOUT: Duration = Duration::from_secs(60);
const BRIEFLY: Duration = Duration::from_millis(50);

fn nodes() -> Vec<String> {
    ["n1", "n2", "n3"].map(String::from).to_vec()
}

fn start() -> LoopbackRelay {
    let config = RelayConfig { nodes: nodes(), is_intercepting: true, ..Default::default() };
    LoopbackRelay::start(config).unwrap()
}

fn only_link(quality: LinkQuality) -> BTreeMap<DirectedLink, LinkQuality> {
    [(DirectedLink::new("n1", "n2"), quality)].into()
}

fn connect(relay: &LoopbackRelay, port: u16, timeout: Duration) -> io::Result<TcpStream> {
    relay.connect_timeout("n1", std::net::SocketAddrV4::new(relay.addresses()["n2"], port), timeout)
}

fn listen(relay: &LoopbackRelay, address: &str) -> TcpListener {
    let listener = relay.listen("n2", address.parse().unwrap()).unwrap();
    listener.set_nonblocking(false).unwrap();
    listener
}

#[test]
fn a_cut_holds_back_bytes_and_the_end_in_one_direction_and_loses_nothing() {
    let relay = start();
    let listener = listen(&relay, "0.0.0.0:80");
    let mut client = connect(&relay, 80, TIMEOUT).unwrap();
    let (mut server, peer) = listener.accept().unwrap();
    assert_eq!(peer.ip(), relay.addresses()["n1"]);
    assert_eq!(listener.local_addr().unwrap().ip(), relay.addresses()["n2"]);

    relay.apply(&only_link(LinkQuality::cut())).unwrap();
    client.write_all(b"first").unwrap();
    server.write_all(b"back").unwrap();
    client.read_exact(&mut [0; 4]).unwrap();
    assert_eq!(connect(&relay, 80, BRIEFLY).unwrap_err().kind(), ErrorKind::TimedOut);
    server.set_nonblocking(true).unwrap();
    assert_eq!(server.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    server.set_nonblocking(false).unwrap();

    let bulk = Vec::from_iter(0..251).repeat(40_000);
    let mut received = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            client.write_all(&bulk).unwrap();
            client.shutdown(Shutdown::Write).unwrap();
        });
        relay.apply(&BTreeMap::new()).unwrap();
        server.read_to_end(&mut received).unwrap();
    });
    assert!(received == [b"first", &bulk[..]].concat());
}

#[test]
fn a_cut_of_both_directions_makes_the_kernels_timeout_fire() {
    let relay = start();
    let listener = listen(&relay, "0.0.0.0:80");
    let mut client = connect(&relay, 80, TIMEOUT).unwrap();
    let (mut server, _) = listener.accept().unwrap();
    server.write_all(b"!").unwrap();
    client.read_exact(&mut [0]).unwrap();
    rustix::net::sockopt::set_tcp_user_timeout(&client, 100).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();

    let links = [DirectedLink::new("n1", "n2"), DirectedLink::new("n2", "n1")];
    relay.apply(&links.map(|link| (link, LinkQuality::cut())).into()).unwrap();
    client.write_all(b"ping").unwrap();
    assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::TimedOut);
}

#[test]
fn a_peer_reaches_neither_a_closed_port_nor_localhost_nor_another_run() {
    let (relay, other) = (start(), start());
    let _listeners = [listen(&relay, "127.0.0.1:8080"), listen(&other, "0.0.0.0:8080")];
    assert_eq!(connect(&relay, 8080, TIMEOUT).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    let localhost = "127.0.0.1:8080".parse().unwrap();
    assert!(relay.connect("n2", localhost).is_ok());
    assert!(relay.connect("n1", localhost).is_err());
    assert!(other.connect("n2", localhost).is_ok());
}

#[test]
fn the_probe_confirms_every_partition_of_three_nodes_and_no_other() {
    let relay = start();
    let pairs = nodes().into_iter().flat_map(|a| nodes().into_iter().map(move |b| (a.clone(), b)));
    let pairs = Vec::from_iter(pairs.filter(|(a, b)| a != b));
    for bits in 0..64 {
        let cuts =
            NodeCuts::from_iter((0..6).filter(|i| bits >> i & 1 == 1).map(|i| pairs[i].clone()));
        let links = cuts.iter().map(|(a, b)| (DirectedLink::new(a, b), LinkQuality::cut()));
        relay.apply(&links.collect()).unwrap();
        let report = relay.verify_partition(&nodes(), &cuts, Duration::ZERO, TIMEOUT).unwrap();
        assert!(report.ok, "{cuts:?}: {report:?}");
    }
    let claimed = NodeCuts::from([pairs[0].clone()]);
    let report = relay.verify_partition(&nodes(), &claimed, Duration::ZERO, BRIEFLY).unwrap();
    assert_eq!(report.dead.len(), 5);
    relay.apply(&BTreeMap::new()).unwrap();
    let report = relay.verify_partition(&nodes(), &claimed, BRIEFLY, TIMEOUT).unwrap();
    assert_eq!(report.leaked, pairs[..1]);
}

#[test]
fn the_probes_confirm_each_link_fault_and_its_heal() {
    let relay = start();
    let targets = Vec::from_iter(relay.addresses().into_iter().map(|(id, address)| TargetNode {
        id,
        address,
        namespace: Default::default(),
        interface: String::new(),
        init_pid: None,
        data: Default::default(),
    }));
    let mut prober = LinkProber::for_relay(&targets, relay.clone());
    for fault in [
        r#"{"delay_us": 50000}"#,
        r#"{"delay_us": 50000, "jitter_us": 10000}"#,
        r#"{"resets": 1}"#,
        r#"{"refuse": true}"#,
        r#"{"cut_ports": [80]}"#,
    ] {
        let faulty: LinkQuality = serde_json::from_str(fault).unwrap();
        let healthy = LinkQuality::default();
        for (before, now) in [(healthy.clone(), faulty.clone()), (faulty, healthy)] {
            let links = only_link(now.clone());
            let changes =
                [(DirectedLink::new("n1", "n2"), LinkQualityChange { before, now })].into();
            let mut prepared = prober.prepare(&changes).unwrap();
            relay.apply(&links).unwrap();
            let report = prober.verify_changes(&changes, &mut prepared, TIMEOUT).unwrap();
            assert!(report.ok, "{changes:?}: {report:?}");
        }
    }
    assert!(relay.apply(&only_link(LinkQuality { loss_ppm: 1, ..Default::default() })).is_err());
}
