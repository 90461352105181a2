//! Sends a captured shard to its target in acknowledged chunks (C8, C9). After a reconnect it resumes at the last acknowledgement.

use std::sync::Arc;

use ringfleet_abi::Incarnation;

use super::{Migration, ShardImage, Step};
use crate::action::Action;
use crate::limits::{TRANSFER_CHUNK_BYTES, TRANSFER_WINDOW_BYTES};
use crate::node::NodeProto;
use crate::peer::{Lane, LinkId};
use crate::wire::transfer::{TRANSFER_SINCE, Trailer, Transfer};

/// An unfinished transfer at the source.
#[derive(Debug)]
pub(super) struct Upload {
    image: Arc<Vec<u8>>,
    trailer: Vec<u8>,
    /// The link that carries the unacknowledged chunks.
    link: Option<LinkId>,
    sent: usize,
    acknowledged: usize,
}

impl Upload {
    fn total(&self) -> usize {
        self.image.len() + self.trailer.len()
    }

    fn next_chunk(&self) -> &[u8] {
        let rest = match self.sent.checked_sub(self.image.len()) {
            Some(offset) => &self.trailer[offset..],
            None => &self.image[self.sent..],
        };
        &rest[..rest.len().min(TRANSFER_CHUNK_BYTES)]
    }
}

impl NodeProto {
    pub(super) fn begin_upload(&self, migration: &mut Migration) {
        let Some(ShardImage { bytes: image, actors, timers }) = migration.image.clone() else { return };
        let (filters, messages) = (self.inbound.export(migration.shard()), migration.messages.clone().into());
        let trailer = Trailer { filters, messages, actors, timers }.encode();
        migration.upload = Some(Upload { image, trailer, link: None, sent: 0, acknowledged: 0 });
    }

    /// Uploads share one window, which bounds how long acknowledgements of messages wait behind chunks. Each may always send one chunk.
    pub(super) fn send_chunks(&mut self, migrations: &mut [Migration]) {
        let uploads = migrations.iter().filter(|migration| migration.upload.is_some()).count();
        for migration in migrations {
            migration.upload.take_if(|_| migration.failed || migration.view.phase.is_decided());
            let Some(upload) = &mut migration.upload else { continue };
            let link = self.nodes.get(&migration.view.target.incarnation).copied();
            let Some(link) = link.filter(|&link| self.version_of(link) >= TRANSFER_SINCE) else { continue };
            if upload.link.replace(link) != Some(link) {
                upload.sent = upload.acknowledged;
            }
            while upload.sent < upload.total().min(upload.acknowledged + TRANSFER_WINDOW_BYTES / uploads) {
                let (offset, total, bytes) = (upload.sent as u64, upload.total() as u64, upload.next_chunk());
                self.send_transfer(link, Transfer::Chunk { id: migration.view.id, offset, total, bytes });
                upload.sent += bytes.len();
            }
        }
    }

    fn send_transfer(&mut self, link: LinkId, transfer: Transfer<'_>) {
        let mut frame = self.spare_frame();
        transfer.encode(&mut frame);
        self.actions.push_back(Action::Send { link, lane: Lane::Answers, frame });
    }

    /// Frames of a migration that has ended, or from a node that is not its other end (C11), are ignored.
    pub(in crate::node) fn handle_transfer(&mut self, link: LinkId, peer: Incarnation, transfer: Transfer<'_>) {
        let (Transfer::Chunk { id, .. } | Transfer::Received { id, .. }) = transfer;
        let mut migrations = std::mem::take(&mut self.migrations);
        let migration = migrations.iter_mut().find(|migration| migration.view.id == id);
        match (migration.filter(|migration| !migration.failed && !migration.view.phase.is_decided()), transfer) {
            (Some(migration), Transfer::Chunk { offset, total, bytes, .. })
                if migration.view.source.incarnation == peer.0 =>
            {
                let is_next = migration.image.is_none() && offset == migration.download.len() as u64;
                if is_next && migration.step == Step::Empty {
                    let failure = self.receive_chunk(migration, total as usize, bytes).err();
                    self.actions.extend(failure.and_then(|(reason, no_room)| migration.fail(reason, no_room)));
                }
                let bytes = if migration.image.is_some() { total } else { migration.download.len() as u64 };
                self.send_transfer(link, Transfer::Received { id, bytes });
            }
            (Some(migration), Transfer::Received { bytes, .. }) if migration.view.target.incarnation == peer.0 => {
                if let Some(upload) = &mut migration.upload {
                    upload.acknowledged = (bytes as usize).clamp(upload.acknowledged, upload.total());
                    upload.sent = upload.sent.max(upload.acknowledged);
                    migration.progress_ns = self.now.mono_ns;
                }
                if migration.upload.take_if(|upload| upload.acknowledged == upload.total()).is_some() {
                    migration.times.sent = Some(self.now.mono_ns);
                }
            }
            _ => {}
        }
        self.migrations = migrations;
    }

    /// The error is the reason to abort, and whether it is a lack of room.
    fn receive_chunk(&mut self, migration: &mut Migration, total: usize, chunk: &[u8]) -> Result<(), (String, bool)> {
        let reserved = migration.download.try_reserve_exact(total - migration.download.len());
        reserved.map_err(|_| (format!("the target has no host memory for an image of {total} bytes"), true))?;
        migration.download.extend_from_slice(chunk);
        if migration.download.len() < total {
            return Ok(());
        }
        let mut bytes = std::mem::take(&mut migration.download);
        let (Trailer { filters, messages, actors, timers }, image_len) =
            Trailer::decode(&bytes).map_err(|error| (format!("the transfer is corrupt: {error}"), false))?;
        // Before the commit, so that even the first refusal tells a sender exactly what was handled.
        if !self.inbound.import(migration.shard(), &filters, self.now.mono_ns) {
            return Err(("the target tracks too many sessions to take the shard's".to_owned(), true));
        }
        bytes.truncate(image_len);
        migration.image = Some(ShardImage { bytes: Arc::new(bytes), actors, timers });
        migration.messages = messages.into();
        migration.times.received = Some(self.now.mono_ns);
        Ok(())
    }
}
