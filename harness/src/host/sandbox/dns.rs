//! Serves the names of the services at 127.0.0.11 in each network namespace, as Docker does.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use rand::seq::SliceRandom;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Packet, PacketFlag, QTYPE, RCODE, ResourceRecord, TYPE};
use squall_nemeses::netns;
use squall_nemeses::relay::NAME_SERVER;

use crate::support::seed::generator;

/// The same values as Docker's.
pub(super) const RESOLV_CONF: &str = "nameserver 127.0.0.11\noptions ndots:0\n";
const TTL_SECONDS: u32 = 600;

/// With this many, a response fits into the 512 bytes that every client accepts.
const ADDRESSES_MAX: usize = 24;

/// The addresses of each name, in lower case.
pub(crate) type DnsRecords = BTreeMap<String, Vec<Ipv4Addr>>;

/// Starts a server in each of the `namespaces`, and makes it the sandbox's resolver.
pub(crate) fn serve_names<'a>(
    namespaces: impl Iterator<Item = &'a Path>,
    records: DnsRecords,
) -> Result<()> {
    let records = Arc::new(records);
    for namespace in namespaces {
        let socket = netns::in_namespace(netns::open(namespace)?, || -> std::io::Result<_> {
            let socket =
                socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
            // The service may be a name server itself.
            sockopt::set_socket_reuseaddr(&socket, true)?;
            bind(&socket, &NAME_SERVER)?;
            Ok(UdpSocket::from(socket))
        })??;
        let (records, mut rng) = (Arc::clone(&records), generator(0, "dns"));
        std::thread::Builder::new().name("dns".into()).spawn(move || {
            let mut query = [0; 1_500];
            while let Ok((len, client)) = socket.recv_from(&mut query) {
                let response = respond(&query[..len], &records, &mut rng);
                response.inspect(|response| _ = socket.send_to(response, client));
            }
        })?;
    }
    // The host may have no such file to mount over. Containers always get one.
    if Path::new("/etc/resolv.conf").exists() {
        let dir = Path::new(super::user::ETC_FILES_DIR);
        std::fs::write(dir.join("resolv.conf"), RESOLV_CONF)?;
        let hosts = std::fs::read_to_string(dir.join("hosts"))?;
        std::fs::write(dir.join("hosts"), without_shared_aliases(&hosts))
            .context("cannot write the sandbox's host names")?;
    }
    Ok(())
}

/// Removes the aliases with several addresses from a hosts file, in which the first would always win.
pub(super) fn without_shared_aliases(hosts: &str) -> String {
    let is_shared = |name: &str| hosts.split_whitespace().filter(|it| *it == name).count() > 1;
    let line = |line: &str| {
        let words = line.split(' ').enumerate().filter(|(index, it)| *index < 2 || !is_shared(it));
        Vec::from_iter(words.map(|it| it.1)).join(" ") + "\n"
    };
    hosts.lines().map(line).collect()
}

fn respond(query: &[u8], records: &DnsRecords, rng: &mut impl rand::Rng) -> Option<Vec<u8>> {
    let query = Packet::parse(query).ok()?;
    let (question, mut response) = (query.questions.first()?, Packet::new_reply(query.id()));
    response.set_flags(PacketFlag::RECURSION_DESIRED | PacketFlag::RECURSION_AVAILABLE);
    response.questions.push(question.clone());
    match records.get(&question.qname.to_string().to_lowercase()).cloned() {
        None => *response.rcode_mut() = RCODE::NameError,
        Some(mut addresses) if matches!(question.qtype, QTYPE::TYPE(TYPE::A) | QTYPE::ANY) => {
            addresses.shuffle(rng);
            response.answers.extend(addresses.into_iter().take(ADDRESSES_MAX).map(|it| {
                let name = question.qname.clone();
                ResourceRecord::new(name, CLASS::IN, TTL_SECONDS, RData::A(it.into()))
            }));
        }
        Some(_) => {}
    }
    response.build_bytes_vec_compressed().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_all_its_addresses_and_no_other_records() {
        let records = [("web".to_owned(), vec![[10, 0, 0, 1].into(), [10, 0, 0, 2].into()])].into();
        for (name, kind, code, n_answers) in
            [(b"WEB", 1, 0, 2), (b"web", 28, 0, 0), (b"www", 1, 3, 0)]
        {
            let header = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 3];
            let query = [&header[..], name, &[0, 0, kind, 0, 1]].concat();
            let response = respond(&query, &records, &mut generator(0, "")).unwrap();
            assert_eq!((response[1], response[3] & 0xf, response[7]), (7, code, n_answers));
        }
        let hosts = "127.0.0.1 localhost\n::1 localhost\n10.0.0.1 a web n1\n10.0.0.2 a web n2\n";
        assert_eq!(without_shared_aliases(hosts), hosts.replace(" web", ""));
    }
}
