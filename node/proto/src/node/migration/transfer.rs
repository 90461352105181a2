//! Sends a captured shard to its target in acknowledged chunks (C8, C9). After a reconnect it resumes at the last acknowledgement.

use std::sync::Arc;

use ringfleet_abi::{Epoch, Incarnation};

use super::{Context, Migration, Migrations, ShardImage, Step};
use crate::dictionary::Dictionary;
use crate::limits::{TRANSFER_CHUNK_BYTES, TRANSFER_WINDOW_BYTES};
use crate::node::effects::Effects;
use crate::node::links::Links;
use crate::peer::LinkId;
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

impl Migration {
    /// The link to the target, if it is up and can carry a transfer.
    pub(super) fn link_to_target(&self, links: &Links) -> Option<LinkId> {
        links.to_node(self.view.target.incarnation).filter(|&link| links.version_of(link) >= TRANSFER_SINCE)
    }

    pub(super) fn begin_upload(&mut self, cx: &Context<'_>) {
        let Some(ShardImage { bytes: image, actors, timers }) = self.image.clone() else { return };
        let (filters, messages) = (cx.inbound.export(self.shard()), self.messages.clone().into());
        let key_texts = cx.dictionaries.list(self.shard()).to_vec();
        let logged_bytes = cx.dictionaries.of(self.shard()).map_or(0, Dictionary::logged_bytes);
        let trailer = Trailer { filters, messages, actors, timers, key_texts, logged_bytes }.encode();
        self.upload = Some(Upload { image, trailer, link: None, sent: 0, acknowledged: 0 });
    }

    /// The error is the reason to abort, and whether it is a lack of room.
    fn receive_chunk(&mut self, total: usize, chunk: &[u8], cx: &mut Context<'_>) -> Result<(), (String, bool)> {
        let reserved = self.download.try_reserve_exact(total - self.download.len());
        reserved.map_err(|_| (format!("the target has no host memory for an image of {total} bytes"), true))?;
        self.download.extend_from_slice(chunk);
        if self.download.len() < total {
            return Ok(());
        }
        let mut bytes = std::mem::take(&mut self.download);
        let (Trailer { filters, messages, actors, timers, key_texts, logged_bytes }, image_len) =
            Trailer::decode(&bytes).map_err(|error| (format!("the transfer is corrupt: {error}"), false))?;
        // Before the commit, so that even the first refusal tells a sender exactly what was handled.
        if !cx.inbound.import(self.shard(), &filters, cx.now.mono_ns) {
            return Err(("the target tracks too many sessions to take the shard's".to_owned(), true));
        }
        let dictionary = Dictionary::from_list(key_texts, logged_bytes);
        cx.dictionaries.replace(self.shard(), Epoch(self.view.epoch), dictionary, cx.now.mono_ns);
        bytes.truncate(image_len);
        self.image = Some(ShardImage { bytes: Arc::new(bytes), actors, timers });
        self.messages = messages.into();
        self.times.received = Some(cx.now.mono_ns);
        Ok(())
    }
}

impl Migrations {
    /// Uploads share one window, which bounds how long acknowledgements of messages wait behind chunks. Each may always send one chunk.
    pub(super) fn send_chunks(&mut self, cx: &mut Context<'_>) {
        let uploads = self.all.iter().filter(|migration| migration.upload.is_some()).count();
        for migration in &mut self.all {
            migration.upload.take_if(|_| migration.failed || migration.view.phase.is_decided());
            let (Some(link), Some(upload)) = (migration.link_to_target(cx.links), &mut migration.upload) else {
                continue;
            };
            if upload.link.replace(link) != Some(link) {
                upload.sent = upload.acknowledged;
            }
            while upload.sent < upload.total().min(upload.acknowledged + TRANSFER_WINDOW_BYTES / uploads) {
                let (offset, total, bytes) = (upload.sent as u64, upload.total() as u64, upload.next_chunk());
                send(link, Transfer::Chunk { id: migration.view.id, offset, total, bytes }, cx.effects);
                upload.sent += bytes.len();
            }
        }
    }

    /// Frames of a migration that has ended, or from a node that is not its other end (C11), are ignored.
    pub fn handle_transfer(&mut self, link: LinkId, peer: Incarnation, transfer: Transfer<'_>, cx: &mut Context<'_>) {
        let (Transfer::Chunk { id, .. } | Transfer::Received { id, .. }) = transfer;
        let migration = self.all.iter_mut().find(|migration| migration.view.id == id);
        match (migration.filter(|migration| !migration.failed && !migration.view.phase.is_decided()), transfer) {
            (Some(migration), Transfer::Chunk { offset, total, bytes, .. })
                if migration.view.source.incarnation == peer.0 =>
            {
                let is_next = migration.image.is_none() && offset == migration.download.len() as u64;
                if is_next && migration.step == Step::Empty {
                    let failure = migration.receive_chunk(total as usize, bytes, cx).err();
                    cx.effects.extend(failure.and_then(|(reason, no_room)| migration.fail(reason, no_room)));
                }
                let bytes = if migration.image.is_some() { total } else { migration.download.len() as u64 };
                send(link, Transfer::Received { id, bytes }, cx.effects);
            }
            (Some(migration), Transfer::Received { bytes, .. }) if migration.view.target.incarnation == peer.0 => {
                if let Some(upload) = &mut migration.upload {
                    upload.acknowledged = (bytes as usize).clamp(upload.acknowledged, upload.total());
                    upload.sent = upload.sent.max(upload.acknowledged);
                    migration.progress_ns = cx.now.mono_ns;
                }
                if migration.upload.take_if(|upload| upload.acknowledged == upload.total()).is_some() {
                    migration.times.sent = Some(cx.now.mono_ns);
                }
            }
            _ => {}
        }
    }
}

fn send(link: LinkId, transfer: Transfer<'_>, effects: &mut Effects) {
    let mut frame = effects.spare_frame();
    transfer.encode(&mut frame);
    effects.answer(link, frame);
}
