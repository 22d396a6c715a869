//! Tests of the user-space switch: client links, port cuts, resets, held packets, packet captures
//! and seeded, reproducible loss.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "helpers of tests stand outside the tests"
)]

mod support;

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use squall_nemeses::effect::{LinkMeter, ProbeFlowConfig};
use squall_nemeses::link_quality::{CLIENTS, DirectedLink, LinkQuality};
use squall_nemeses::switch::{DropCause, Switch, TcpDataPacket, check_support};
use support::requirements::report_missing;
use support::{StarNetwork, outer_pid, run_isolated, skip};

const TIMEOUT: Duration = Duration::from_secs(10);
const FLOW: ProbeFlowConfig = ProbeFlowConfig {
    n: 200,
    bytes: 100,
    spacing: Duration::from_micros(100),
    patience: Duration::from_millis(200),
};

fn with_switch(test: &str, n: u8, body: impl FnOnce(&StarNetwork, &Switch)) {
    run_isolated(test, || match check_support() {
        Ok(()) => {
            let (star, switch) = StarNetwork::with_switch(n, 7).unwrap();
            body(&star, &switch);
        }
        Err(error) => skip(test, &error.to_string()),
    });
}

fn uniform_qualities(
    links: &[(&str, &str)],
    quality: &LinkQuality,
) -> BTreeMap<DirectedLink, LinkQuality> {
    links.iter().map(|(from, to)| (DirectedLink::new(*from, *to), quality.clone())).collect()
}

/// Opens a TCP connection and returns its client and server sockets, both with a read timeout.
fn open_connection(star: &StarNetwork, from: &str, to: &str, port: u16) -> (TcpStream, TcpStream) {
    let listener = star.on_node(to, || TcpListener::bind((star.address(to), port)).unwrap());
    let client = star.on_node(from, || {
        TcpStream::connect_timeout(&(star.address(to), port).into(), TIMEOUT).unwrap()
    });
    let (server, _) = listener.accept().unwrap();
    for end in [&client, &server] {
        end.set_read_timeout(Some(TIMEOUT)).unwrap();
    }
    (client, server)
}

#[test]
fn clients_are_cut_from_one_node_and_reach_the_other() {
    with_switch("clients_are_cut_from_one_node_and_reach_the_other", 2, |star, switch| {
        switch
            .apply(&uniform_qualities(&[(CLIENTS, "n1"), ("n1", CLIENTS)], &LinkQuality::cut()))
            .unwrap();
        let links = [(CLIENTS, "n1"), ("n1", CLIENTS), (CLIENTS, "n2"), ("n1", "n2")]
            .map(|(from, to)| DirectedLink::new(from, to));
        let measured =
            LinkMeter::open(&star.targets).unwrap().measure(links.clone(), FLOW).unwrap();
        assert_eq!(links.map(|pair| measured[&pair].n_lost()), [200, 200, 0, 0]);
    });
}

#[test]
fn idle_connections_are_reset_at_both_ends_and_new_ones_work() {
    const NAME: &str = "idle_connections_are_reset_at_both_ends_and_new_ones_work";
    with_switch(NAME, 3, |star, switch| {
        let (mut client, mut server) = open_connection(star, "n1", "n2", 4000);
        let (mut other, mut untouched) = open_connection(star, "n1", "n3", 4000);
        client.write_all(b"hello").unwrap();
        server.read_exact(&mut [0; 5]).unwrap();
        let once = LinkQuality { resets: 1, ..LinkQuality::default() };
        let applied = switch.apply(&uniform_qualities(&[("n1", "n2")], &once)).unwrap();
        assert_eq!(applied.n_reset, 1);
        // Neither end sends anything: the switch injects the RST unprompted.
        for end in [&mut client, &mut server] {
            assert_eq!(end.read(&mut [0; 8]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        }
        let (mut client, mut server) = open_connection(star, "n1", "n2", 4001);
        client.write_all(b"new").unwrap();
        server.read_exact(&mut [0; 3]).unwrap();
        other.write_all(b"other").unwrap();
        untouched.read_exact(&mut [0; 5]).unwrap();
    });
}

#[test]
fn a_connection_under_load_is_reset_too() {
    with_switch("a_connection_under_load_is_reset_too", 2, |star, switch| {
        let (mut client, mut server) = open_connection(star, "n1", "n2", 4000);
        std::thread::scope(|scope| {
            let sending = scope.spawn(move || while client.write_all(&[7; 65_536]).is_ok() {});
            let reading = scope.spawn(move || {
                loop {
                    match server.read(&mut [0; 65_536]) {
                        Ok(0) => break None,
                        Ok(_) => {}
                        Err(error) => break Some(error.kind()),
                    }
                }
            });
            let once = LinkQuality { resets: 1, ..LinkQuality::default() };
            let delivered = || {
                let counts = switch.counts().unwrap();
                counts.get(&DirectedLink::new("n1", "n2")).map_or(0, |counts| counts.delivered)
            };
            while delivered() < 1000 {
                std::thread::yield_now();
            }
            switch.apply(&uniform_qualities(&[("n2", "n1")], &once)).unwrap();
            sending.join().unwrap();
            assert_eq!(reading.join().unwrap(), Some(ErrorKind::ConnectionReset));
        });
    });
}

#[test]
fn a_refusing_link_refuses_new_connections_until_it_is_healed() {
    with_switch("a_refusing_link_refuses_new_connections_until_it_is_healed", 2, |star, switch| {
        let refuse = LinkQuality { refuse: true, ..LinkQuality::default() };
        let _listener =
            star.on_node("n2", || TcpListener::bind((star.address("n2"), 4000)).unwrap());
        let connect = || {
            star.on_node("n1", || {
                TcpStream::connect_timeout(&(star.address("n2"), 4000).into(), TIMEOUT)
            })
        };
        switch.apply(&uniform_qualities(&[("n1", "n2")], &refuse)).unwrap();
        assert_eq!(connect().unwrap_err().kind(), ErrorKind::ConnectionRefused);
        switch.apply(&BTreeMap::new()).unwrap();
        connect().unwrap();
    });
}

#[test]
fn a_port_cut_blocks_its_connections_and_no_others() {
    with_switch("a_port_cut_blocks_its_connections_and_no_others", 2, |star, switch| {
        let (mut cut, mut cut_end) = open_connection(star, "n1", "n2", 4000);
        let (mut kept, mut kept_end) = open_connection(star, "n1", "n2", 4001);
        let ports = LinkQuality { cut_ports: [4000].into(), ..LinkQuality::default() };
        switch.apply(&uniform_qualities(&[("n1", "n2")], &ports)).unwrap();
        cut.write_all(b"cut").unwrap();
        kept.write_all(b"kept").unwrap();
        kept_end.read_exact(&mut [0; 4]).unwrap();
        cut_end.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        assert_eq!(cut_end.read(&mut [0; 8]).unwrap_err().kind(), ErrorKind::WouldBlock);
        let counts = switch.counts().unwrap();
        assert!(counts[&DirectedLink::new("n1", "n2")].lost[&DropCause::Cut] > 0);
    });
}

/// Holds the `nth` packet from n1 to n2 for at most `timeout`.
/// The returned channel receives the packet's number once it is held.
fn hold_nth_packet(switch: &Switch, nth: u64, timeout: Duration) -> Receiver<u64> {
    let (sender, receiver) = std::sync::mpsc::channel();
    let n_seen = AtomicU64::new(0);
    let should_hold = move |packet: &TcpDataPacket<'_>| {
        let fits = (packet.from, packet.to) == ("n1", "n2");
        let is_due = fits && n_seen.fetch_add(1, Ordering::Relaxed) + 1 == nth;
        is_due && sender.send(packet.number).is_ok()
    };
    switch.set_packet_trigger(timeout, should_hold).unwrap();
    receiver
}

#[test]
fn a_held_packet_outlives_its_sender_and_arrives_in_order() {
    const NAME: &str = "a_held_packet_outlives_its_sender_and_arrives_in_order";
    with_switch(NAME, 3, |star, switch| {
        let (mut client, mut server) = open_connection(star, "n1", "n2", 4000);
        let (mut other, mut other_end) = open_connection(star, "n1", "n2", 4001);
        let held = hold_nth_packet(switch, 2, TIMEOUT);
        client.set_nodelay(true).unwrap();
        client.write_all(b"first,").unwrap();
        server.read_exact(&mut [0; 6]).unwrap();
        client.write_all(b"held,").unwrap();
        let number = held.recv_timeout(TIMEOUT).unwrap();
        client.write_all(b"behind").unwrap();
        // The FIN also queues behind the held packet.
        drop(client);
        other.write_all(b"passes").unwrap();
        other_end.read_exact(&mut [0; 6]).unwrap();
        server.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        assert_eq!(server.read(&mut [0; 8]).unwrap_err().kind(), ErrorKind::WouldBlock);
        server.set_read_timeout(Some(TIMEOUT)).unwrap();
        let released = switch.release_held_packet(number).unwrap().unwrap();
        assert!(
            released.lost.is_none() && released.held_us >= 100_000 && released.n_behind > 0,
            "{released:?}"
        );
        let mut rest = String::new();
        server.read_to_string(&mut rest).unwrap();
        assert_eq!(rest, "held,behind");
        assert_eq!(switch.release_held_packet(number).unwrap(), None);
    });
}

#[test]
fn a_held_packet_is_lost_in_a_cut_and_retransmitted_after_the_heal() {
    const NAME: &str = "a_held_packet_is_lost_in_a_cut_and_retransmitted_after_the_heal";
    with_switch(NAME, 2, |star, switch| {
        let (mut client, mut server) = open_connection(star, "n1", "n2", 4000);
        let held = hold_nth_packet(switch, 1, TIMEOUT);
        client.write_all(b"held").unwrap();
        let number = held.recv_timeout(TIMEOUT).unwrap();
        switch.apply(&uniform_qualities(&[("n1", "n2")], &LinkQuality::cut())).unwrap();
        assert_eq!(switch.release_held_packet(number).unwrap().unwrap().lost, Some(DropCause::Cut));
        server.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        assert_eq!(server.read(&mut [0; 8]).unwrap_err().kind(), ErrorKind::WouldBlock);
        switch.apply(&BTreeMap::new()).unwrap();
        server.set_read_timeout(Some(TIMEOUT)).unwrap();
        server.read_exact(&mut [0; 4]).unwrap();
    });
}

#[test]
fn an_unreleased_packet_is_delivered_when_its_hold_times_out() {
    const NAME: &str = "an_unreleased_packet_is_delivered_when_its_hold_times_out";
    with_switch(NAME, 2, |star, switch| {
        let (mut client, mut server) = open_connection(star, "n1", "n2", 4000);
        let held = hold_nth_packet(switch, 1, Duration::from_millis(200));
        let sent = Instant::now();
        client.write_all(b"held").unwrap();
        let number = held.recv_timeout(TIMEOUT).unwrap();
        server.read_exact(&mut [0; 4]).unwrap();
        assert!(sent.elapsed() >= Duration::from_millis(200));
        assert_eq!(switch.release_held_packet(number).unwrap(), None);
    });
}

#[test]
fn the_same_seed_loses_the_same_packets() {
    let lost = |seed: u64| -> Vec<u32> {
        let (star, switch) = StarNetwork::with_switch(2, seed).unwrap();
        let lossy = LinkQuality { loss_ppm: 300_000, ..LinkQuality::default() };
        switch.apply(&uniform_qualities(&[("n1", "n2")], &lossy)).unwrap();
        let pair = DirectedLink::new("n1", "n2");
        let measured =
            LinkMeter::open(&star.targets).unwrap().measure([pair.clone()], FLOW).unwrap();
        let arrived: Vec<u32> =
            measured[&pair].arrivals.iter().map(|arrival| arrival.number).collect();
        (0..FLOW.n).filter(|number| !arrived.contains(number)).collect()
    };
    run_isolated("the_same_seed_loses_the_same_packets", || {
        if let Err(error) = check_support() {
            return skip("the_same_seed_loses_the_same_packets", &error.to_string());
        }
        assert_eq!(lost(1), lost(1));
        assert_ne!(lost(1), lost(2));
    });
}

#[test]
fn the_log_records_the_outcome_of_each_packet() {
    with_switch("the_log_records_the_outcome_of_each_packet", 2, |star, switch| {
        switch.apply(&uniform_qualities(&[("n1", "n2")], &LinkQuality::cut())).unwrap();
        let pairs = [DirectedLink::new("n1", "n2"), DirectedLink::new("n2", "n1")];
        LinkMeter::open(&star.targets).unwrap().measure(pairs, FLOW).unwrap();
        let packets = switch.packets().unwrap();
        let sent_by = |from: &str| {
            packets.iter().filter(|packet| packet.from == star.address(from)).collect::<Vec<_>>()
        };
        assert!(
            sent_by("n1").len() == 200
                && sent_by("n1").iter().all(|packet| packet.lost == Some(DropCause::Cut))
        );
        assert!(
            sent_by("n2").len() == 200
                && sent_by("n2")
                    .iter()
                    .all(|packet| packet.lost.is_none() && packet.due_ns.is_some())
        );
    });
}

#[test]
#[ignore = "needs tcpdump"]
fn writes_packets_that_tcpdump_reads() {
    const NAME: &str = "writes_packets_that_tcpdump_reads";
    // tcpdump insists on dropping privileges, which fails in a user namespace, so it runs outside.
    let dir = std::env::temp_dir().join(format!("squall-pcap-{}", outer_pid(NAME)));
    std::fs::create_dir_all(&dir).unwrap();
    with_switch(NAME, 2, |star, switch| {
        let files = switch.start_capture(&dir, 5_000_000_000).unwrap();
        assert_eq!(files, ["n1", "n2", "clients"].map(|id| dir.join(format!("{id}.pcap"))));
        LinkMeter::open(&star.targets)
            .unwrap()
            .measure([DirectedLink::new("n1", "n2")], FLOW)
            .unwrap();
        let (mut client, mut server) = open_connection(star, "n1", "n2", 4000);
        client.write_all(&[7; 200_000]).unwrap();
        server.read_exact(&mut [0; 200_000]).unwrap();
        assert_eq!(switch.stop_capture().unwrap(), 0, "no packet was missed");
    });
    if outer_pid(NAME) == std::process::id() && dir.join("n1.pcap").exists() {
        check_with_tcpdump(NAME, &dir);
        std::fs::remove_dir_all(&dir).unwrap();
    }
}

fn check_with_tcpdump(test: &str, dir: &Path) {
    let read = |id: &str| {
        let file = dir.join(format!("{id}.pcap"));
        Command::new("tcpdump").args(["-Z", "root", "-nnvvr"]).arg(file).env("TZ", "UTC").output()
    };
    let Ok(output) = read("n1") else {
        return report_missing(test, "tcpdump is not installed");
    };
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(text.matches("UDP, length 72").count(), 200);
    assert!(text.contains("00:00:05.") && text.contains("> 10.9.0.2.4000: Flags [S]"), "{text}");
    assert!(text.contains("(correct)"), "{text}");
    assert!(!text.contains("incorrect") && !text.contains("bad udp cksum"), "{text}");
    let clients = read("clients").unwrap();
    assert_eq!(
        String::from_utf8_lossy(&clients.stdout),
        "",
        "nothing was sent to or from the clients"
    );
}

#[test]
fn an_unknown_endpoint_is_reported_and_changes_nothing() {
    with_switch("an_unknown_endpoint_is_reported_and_changes_nothing", 2, |star, switch| {
        let cuts = uniform_qualities(&[("n1", "n2"), ("n1", "n9")], &LinkQuality::cut());
        let error = switch.apply(&cuts).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the switch has no endpoint named `n9`; its endpoints are n1, n2, clients"
        );
        let pair = DirectedLink::new("n1", "n2");
        let measured =
            LinkMeter::open(&star.targets).unwrap().measure([pair.clone()], FLOW).unwrap();
        assert_eq!(measured[&pair].n_lost(), 0);
    });
}

#[test]
fn leaves_no_interface_behind() {
    const NAME: &str = "leaves_no_interface_behind";
    run_isolated(NAME, || {
        if let Err(error) = check_support() {
            return skip(NAME, &error.to_string());
        }
        let (star, switch) = StarNetwork::with_switch(1, 7).unwrap();
        let has_link = || {
            star.on_node("n1", || {
                std::fs::read_to_string("/proc/thread-self/net/dev").unwrap().contains("eth0")
            })
        };
        assert!(has_link());
        drop(switch);
        assert!(!has_link());
    });
}
