//! Measures how long a partition and a heal take to have an effect. Run it with
//! `cargo bench -p squall-nemeses`.
//!
//! One of five nodes is isolated while it sends a timestamped datagram every 50 us. The partition
//! takes effect at the last datagram that gets through, and the heal at the first that arrives
//! afterwards. The target is a median of 10 ms (issue 2).

#[path = "../tests/support/mod.rs"]
mod support;

use std::net::UdpSocket;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use squall_nemeses::link_control::{BackEnd, BlockedAddressPairs, LinkController};
use squall_nemeses::partition;
use squall_nemeses::probe::PartitionProber;
use squall_nemeses::program_directories;
use support::StarNetwork;

const IN_NAMESPACES_VAR: &str = "SQUALL_NEMESES_BENCH";
const ROUNDS: usize = 51;
const SPACING: Duration = Duration::from_micros(50);
/// Wait that exceeds the transit time of any datagram.
const SETTLE_TIME: Duration = Duration::from_millis(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

fn main() {
    if std::env::var_os(IN_NAMESPACES_VAR).is_none() {
        let mut again = Command::new(std::env::current_exe().expect("this program has a path"));
        let status = support::unshare_before_exec(again.env(IN_NAMESPACES_VAR, "1"))
            .status()
            .expect("namespaces can be made");
        std::process::exit(status.code().unwrap_or(1));
    }
    for back_end in BackEnd::OF_ROUTER {
        let star = StarNetwork::new(5);
        match LinkController::open(&star.router, Some(back_end), &program_directories()) {
            Ok(links) => measure(&star, &links),
            Err(error) => print_line(&error.to_string()),
        }
    }
}

fn measure(star: &StarNetwork, links: &LinkController) {
    let cuts = partition::isolate("n1", &star.ids());
    let pairs: BlockedAddressPairs =
        cuts.iter().map(|(from, to)| (star.address(from), star.address(to))).collect();
    let mut prober = PartitionProber::open(&star.targets).expect("the star is there");
    let flow = TimestampedFlow::new(star);
    let [mut command, mut effect, mut proof, mut heal] = [const { Vec::new() }; 4];
    std::thread::scope(|scope| {
        scope.spawn(|| flow.send());
        scope.spawn(|| flow.receive());
        for _ in 0..ROUNDS {
            flow.wait_for_arrival(flow.now_us());
            flow.arrivals().clear();
            let requested_us = flow.now_us();
            links.apply(&pairs).expect("the back end was tried out");
            command.push(flow.now_us() - requested_us);
            let report =
                prober.verify_partition(&cuts, PROBE_TIMEOUT).expect("the nodes are there");
            assert!(report.ok, "{report:?}");
            proof.push(report.took_us);
            let settled = Instant::now() + SETTLE_TIME;
            while Instant::now() < settled {
                std::thread::sleep(SPACING);
            }
            effect.push(flow.last_sent_us().saturating_sub(requested_us));
            let requested_us = flow.now_us();
            links.apply(&BlockedAddressPairs::new()).expect("the back end was tried out");
            heal.push(flow.wait_for_arrival(requested_us) - requested_us);
        }
        flow.stop.store(true, Ordering::Relaxed);
    });
    let figures = [("command", command), ("effect", effect), ("proof", proof), ("heal", heal)];
    let text: Vec<String> = figures
        .into_iter()
        .map(|(name, values)| format!("{name} {}", median_and_max(values)))
        .collect();
    print_line(&format!("{:<16}{}", links.back_end().name(), text.join("   ")));
}

/// A stream of datagrams from n1 to n2, each carrying its send time.
struct TimestampedFlow {
    sender: UdpSocket,
    receiver: UdpSocket,
    start: Instant,
    /// Send time and arrival time of each datagram that arrived.
    arrived_us: Mutex<Vec<(u64, u64)>>,
    stop: AtomicBool,
}

impl TimestampedFlow {
    fn new(star: &StarNetwork) -> TimestampedFlow {
        let receiver = star.on_node("n2", || {
            UdpSocket::bind((star.address("n2"), 4000)).expect("the port is free")
        });
        receiver.set_read_timeout(Some(SETTLE_TIME)).expect("a timeout can be set");
        let sender = star
            .on_node("n1", || UdpSocket::bind((star.address("n1"), 0)).expect("a port is free"));
        sender.connect((star.address("n2"), 4000)).expect("UDP connects to anything");
        TimestampedFlow {
            sender,
            receiver,
            start: Instant::now(),
            arrived_us: Mutex::default(),
            stop: AtomicBool::new(false),
        }
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros())
            .expect("a benchmark ends before 584 542 years")
    }

    fn send(&self) {
        while !self.stop.load(Ordering::Relaxed) {
            // A send that fails on a full buffer counts as a lost datagram.
            let _ = self.sender.send(&self.now_us().to_be_bytes());
            std::thread::sleep(SPACING);
        }
    }

    fn receive(&self) {
        let mut stamp = [0; 8];
        while !self.stop.load(Ordering::Relaxed) {
            if self.receiver.recv(&mut stamp).is_ok() {
                self.arrivals().push((u64::from_be_bytes(stamp), self.now_us()));
            }
        }
    }

    fn arrivals(&self) -> MutexGuard<'_, Vec<(u64, u64)>> {
        self.arrived_us.lock().expect("no holder of this lock panics")
    }

    /// Returns the send time of the last datagram that arrived.
    fn last_sent_us(&self) -> u64 {
        self.arrivals().last().map_or(0, |(sent_us, _)| *sent_us)
    }

    /// Waits for a datagram that was sent after `moment_us`, and returns its arrival time.
    fn wait_for_arrival(&self, moment_us: u64) -> u64 {
        loop {
            if let Some((_, arrived_us)) =
                self.arrivals().iter().find(|(sent_us, _)| *sent_us > moment_us)
            {
                return *arrived_us;
            }
            std::thread::sleep(SPACING);
        }
    }
}

fn median_and_max(mut values: Vec<u64>) -> String {
    values.sort_unstable();
    format!("{:>5} us (max {:>6})", values[values.len() / 2], values[values.len() - 1])
}

#[allow(clippy::print_stdout, reason = "the result of a benchmark")]
fn print_line(line: &str) {
    println!("{line}");
}
