//! Records the channels between endpoints that the relay does not carry.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

/// Beyond this many channels, further files are not recorded.
const CHANNELS_MAX: usize = 100_000;

/// A way to communicate other than TCP.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum SideChannel {
    /// A UDP port of localhost, which all endpoints share.
    LocalUdpPort(u16),
    UnixSocket(PathBuf),
    File(PathBuf),
}

impl fmt::Display for SideChannel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SideChannel::LocalUdpPort(port) => write!(formatter, "UDP port {port} of localhost"),
            SideChannel::UnixSocket(path) => {
                write!(formatter, "the Unix socket {}", path.display())
            }
            SideChannel::File(path) => write!(formatter, "the file {}", path.display()),
        }
    }
}

#[derive(Debug, Default)]
struct ChannelEnds {
    /// The endpoints that bound the socket or wrote the file.
    owners: BTreeSet<String>,
    /// The endpoints that sent to the socket or read the file.
    users: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(crate) struct SideChannelTable(BTreeMap<SideChannel, ChannelEnds>);

impl SideChannelTable {
    pub(crate) fn record_owner(&mut self, channel: SideChannel, endpoint: &str) {
        if self.0.len() < CHANNELS_MAX || !matches!(channel, SideChannel::File(_)) {
            self.0.entry(channel).or_default().owners.insert(endpoint.to_owned());
        }
    }

    pub(crate) fn record_user(&mut self, channel: &SideChannel, endpoint: &str) {
        if let Some(ends) = self.0.get_mut(channel) {
            ends.users.insert(endpoint.to_owned());
        }
    }

    /// Returns an endpoint other than `endpoint` that has bound or written `channel`.
    pub(crate) fn other_owner(&self, channel: &SideChannel, endpoint: &str) -> Option<&str> {
        self.0.get(channel)?.owners.iter().map(String::as_str).find(|it| *it != endpoint)
    }

    /// Returns the endpoints that own a channel, or `None` if nobody has mentioned it before.
    pub(crate) fn mention(&mut self, channel: SideChannel) -> Option<&BTreeSet<String>> {
        if self.0.len() >= CHANNELS_MAX || self.0.contains_key(&channel) {
            return self.0.get(&channel).map(|ends| &ends.owners);
        }
        self.0.insert(channel, ChannelEnds::default());
        None
    }

    /// Describes a channel between two endpoints. Replies can use it in the other direction.
    pub(super) fn describe(&self, one: &str, other: &str) -> Option<String> {
        for (channel, ends) in &self.0 {
            for (user, owner) in [(one, other), (other, one)] {
                if ends.owners.contains(owner) && ends.users.contains(user) {
                    return Some(format!("{user} and {owner} share {channel}"));
                }
            }
        }
        None
    }
}
