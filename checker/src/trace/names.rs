//! Lets equal strings in quorum traces share one allocation, because all events stay in memory.

use std::fmt;

use squall_record::trace::SharedStr;
use squall_record::trace::quorum::QuorumEvent;

use crate::history::names::NameTable;

/// String interner for quorum traces. Never iterated or printed, so hash order does not matter.
#[derive(Default)]
pub(super) struct QuorumNameInterner(NameTable);

impl fmt::Debug for QuorumNameInterner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Names")
    }
}

impl QuorumNameInterner {
    /// Replaces the keys, node names and value IDs of a frequent event by the shared copies.
    pub(super) fn share_names(&mut self, event: &mut QuorumEvent) {
        match event {
            QuorumEvent::Assign { op, key, version, value_id, .. } => {
                self.share([&mut op.name, key, &mut version.node, value_id]);
            }
            QuorumEvent::Put { key, version, value_id, .. } => {
                self.share([key, &mut version.node, value_id]);
            }
            QuorumEvent::Get { op, key, replies } => {
                self.share([&mut op.name, key]);
                for reply in replies {
                    self.share([&mut reply.node]);
                    self.share(reply.version.as_mut().map(|version| &mut version.node));
                }
            }
            QuorumEvent::WriteBack { op, key, version, .. } => {
                self.share([&mut op.name, key, &mut version.node]);
            }
            QuorumEvent::Done(done) => {
                self.share([&mut done.op.name, &mut done.key]);
                self.share(done.version.as_mut().map(|version| &mut version.node));
                self.share(&mut done.acks);
            }
            _ => {}
        }
    }

    fn share<'a>(&mut self, names: impl IntoIterator<Item = &'a mut SharedStr>) {
        for name in names {
            *name = self.0.intern_shared(name);
        }
    }
}
