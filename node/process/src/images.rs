//! Images between an agent and its device process, through a ring each way (C8, C9).
//!
//! ```text
//!   the word that the image belongs to (`Restore`, `Captured`) | its length | its bytes, 64 a slot
//! ```
//!
//! The word is handed out when all of the image is there. Controls and statuses have their own rings and do not wait for that, and neither
//! side copies more than [`SLOTS_AT_ONCE`] before it looks after its other work.

use std::collections::VecDeque;
use std::sync::Arc;

use super::rings::{Broken, Receiver, Ring, Sender, Word};
use ringfleet_device::image::Image;
use ringfleet_runs::image_buffers;

const SLOT_BYTES: usize = size_of::<Word>();
/// 256 KiB.
const SLOTS_AT_ONCE: usize = 4096;

/// The sending end.
#[derive(Debug)]
pub(super) struct ImageSender {
    ring: Sender,
    pub(super) waiting: VecDeque<(Word, Image)>,
    /// Slots of the first that have been sent.
    sent: usize,
}

impl ImageSender {
    pub(super) fn new(ring: Ring) -> Self {
        Self { ring: Sender::new(ring), waiting: VecDeque::new(), sent: 0 }
    }

    /// Sends some of what waits; says whether anything moved.
    pub(super) fn poll(&mut self) -> Result<bool, Broken> {
        for moved in 0..SLOTS_AT_ONCE {
            let Some((word, image)) = self.waiting.front() else { return Ok(moved > 0) };
            let (mut slot, bytes) = (Word::default(), image.bytes());
            match self.sent {
                0 => slot = *word,
                1 => slot[0] = bytes.len() as u64,
                sent => {
                    let rest = &bytes[(sent - 2) * SLOT_BYTES..];
                    let count = rest.len().min(SLOT_BYTES);
                    bytemuck::bytes_of_mut(&mut slot)[..count].copy_from_slice(&rest[..count]);
                }
            }
            if !self.ring.push(&slot)? {
                return Ok(moved > 0);
            }
            self.sent += 1;
            if self.sent == 2 + bytes.len().div_ceil(SLOT_BYTES) {
                let sent = self.waiting.pop_front().and_then(|(_, image)| Arc::into_inner(image.into_shared()));
                sent.into_iter().for_each(image_buffers::give);
                self.sent = 0;
            }
        }
        Ok(true)
    }
}

/// The receiving end.
#[derive(Debug)]
pub(super) struct ImageReceiver {
    ring: Receiver,
    word: Option<Word>,
    length: Option<usize>,
    bytes: Vec<u8>,
}

impl ImageReceiver {
    pub(super) fn new(ring: Ring) -> Self {
        Self { ring: Receiver::new(ring), word: None, length: None, bytes: Vec::new() }
    }

    /// Bytes that have come of the image that is under way.
    pub(super) fn received(&self) -> usize {
        self.bytes.len()
    }

    /// Takes some of what has come; gives an image when it is whole. A length that there is no memory for is [`Broken`].
    pub(super) fn poll(&mut self) -> Result<Option<(Word, Image)>, Broken> {
        for _ in 0..SLOTS_AT_ONCE {
            let Some(slot) = self.ring.pop()? else { break };
            match (self.word, self.length) {
                (None, _) => self.word = Some(slot),
                (_, None) => {
                    let length = usize::try_from(slot[0]).map_err(|_| Broken)?;
                    self.bytes = image_buffers::take(length);
                    self.bytes.try_reserve_exact(length).map_err(|_| Broken)?;
                    self.length = Some(length);
                }
                (_, Some(length)) => {
                    let count = SLOT_BYTES.min(length - self.bytes.len());
                    self.bytes.extend_from_slice(&bytemuck::bytes_of(&slot)[..count]);
                }
            }
            if self.length.take_if(|length| *length == self.bytes.len()).is_some() {
                return Ok(self.word.take().map(|word| (word, std::mem::take(&mut self.bytes).into())));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shape::Shape;
    use crate::shared::SharedMap;
    use ringfleet_device::CpuDeviceConfig;

    fn memory() -> SharedMap {
        SharedMap::create(Shape::of_cpu(&CpuDeviceConfig::DEFAULT)).expect("memory")
    }

    #[test]
    fn images_of_any_length_come_whole_and_in_order_through_a_ring_that_fills() {
        let map = memory();
        let (mut sender, mut receiver) = (ImageSender::new(map.captured()), ImageReceiver::new(map.captured()));
        let of_length = |length: u64| ([length; 8], (0..length).map(|at| (at % 251) as u8).collect::<Vec<_>>().into());
        let sent = [0, 1, 63, 64, 3_000_001, 65].map(of_length);
        sender.waiting.extend(sent.clone());
        let mut came = Vec::new();
        for _ in 0..100 {
            while sender.poll().expect("whole") {}
            came.extend(receiver.poll().expect("whole"));
        }
        assert_eq!(came, sent);
    }

    #[test]
    fn a_length_that_cannot_be_ends_no_agent() {
        let map = memory();
        let mut ring = Sender::new(map.captured());
        assert_eq!([[1; 8], [1 << 62; 8]].map(|slot| ring.push(&slot)), [Ok(true); 2]);
        assert_eq!(ImageReceiver::new(map.captured()).poll(), Err(Broken));
    }
}
