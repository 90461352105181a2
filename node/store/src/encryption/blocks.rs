//! The format of an encrypted object: blocks of 16 KiB, of which the last is shorter and may be empty.
//!
//! ```text
//!   magic and version (8) | key id (8) | salt (16) | AES-256-GCM ciphertext | tag (16)
//! ```
//!
//! The cipher's key is an HMAC of the head and the object's name, and the nonce is the block's number. The salt is random for each write.
//! Every block repeats the head, so a range takes one request, and is consistent even while the object is rewritten under another key.

use std::ops::Range;

use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;

use super::keyring::{Key, KeyId};

const MAGIC: [u8; 7] = *b"\x89RFENC\n";
pub(super) const VERSION: u8 = 1;
pub(super) const SALT_BYTES: usize = 16;
pub(super) const HEAD_BYTES: usize = 32;
const TAG_BYTES: usize = 16;
/// A read of a range fetches up to this much too many at each end.
pub(crate) const PLAIN_BYTES: usize = 16 << 10;
pub(crate) const STORED_BYTES: usize = HEAD_BYTES + PLAIN_BYTES + TAG_BYTES;

/// The version and the key of the block that `stored` begins with, if it does.
pub(super) fn head(stored: &[u8]) -> Option<(u8, KeyId)> {
    let (&version, rest) = stored.strip_prefix(&MAGIC)?.split_first()?;
    Some((version, KeyId(*rest.first_chunk()?)))
}

/// The number of the first block with bytes of `range`, and where all such blocks are.
pub(super) fn span(range: &Range<u64>) -> (u64, Range<u64>) {
    let (first, end) = (range.start / PLAIN_BYTES as u64, range.end.div_ceil(PLAIN_BYTES as u64));
    (first, first * STORED_BYTES as u64..end * STORED_BYTES as u64)
}

/// Whether an object of this size ends with a short block. One that is cut between two blocks does not.
pub(super) fn is_whole(stored_bytes: usize) -> bool {
    !stored_bytes.is_multiple_of(STORED_BYTES)
}

fn cipher(key: &Key, head: &[u8], name: &str) -> LessSafeKey {
    let mut derived = hmac::Context::with_key(&key.secret);
    derived.update(head);
    derived.update(name.as_bytes());
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, derived.sign().as_ref()).expect("SHA-256 has 32 bytes"))
}

fn nonce(block: u64) -> Nonce {
    let mut bytes = [0; 12];
    bytes[..8].copy_from_slice(&block.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

/// The object `name` with the bytes of `parts`, one after another.
pub(super) fn encrypt(key: &Key, salt: [u8; SALT_BYTES], name: &str, parts: &[Bytes]) -> Bytes {
    let head = [&MAGIC[..], &[VERSION], &key.id.0, &salt].concat();
    let (cipher, bytes) = (cipher(key, &head, name), parts.iter().map(Bytes::len).sum::<usize>());
    let blocks = bytes / PLAIN_BYTES + 1;
    let mut stored = Vec::with_capacity(bytes + blocks * (HEAD_BYTES + TAG_BYTES));
    let (mut parts, mut rest) = (parts.iter(), &[][..]);
    for block in 0..blocks as u64 {
        stored.extend_from_slice(&head);
        let start = stored.len();
        while stored.len() < start + PLAIN_BYTES {
            if rest.is_empty() {
                let Some(part) = parts.next() else { break };
                rest = part;
            }
            let (piece, after) = rest.split_at(rest.len().min(start + PLAIN_BYTES - stored.len()));
            stored.extend_from_slice(piece);
            rest = after;
        }
        let tag = cipher.seal_in_place_separate_tag(nonce(block), Aad::empty(), &mut stored[start..]);
        stored.extend_from_slice(tag.expect("a block is far below the limit of GCM").as_ref());
    }
    assert_eq!(stored.len(), bytes + blocks * (HEAD_BYTES + TAG_BYTES), "C5: each byte is encrypted once");
    assert!(is_whole(stored.len()), "C5: a reader would take the object for truncated");
    stored.into()
}

/// The bytes in the blocks from number `first` on. `None` unless they were written as those of the object `name`, all at once.
pub(super) fn decrypt(key: &Key, name: &str, first: u64, stored: &[u8]) -> Option<Bytes> {
    let head = stored.get(..HEAD_BYTES)?;
    let (cipher, mut plain) = (cipher(key, head, name), Vec::with_capacity(stored.len()));
    for (number, block) in (first..).zip(stored.chunks(STORED_BYTES)) {
        let start = plain.len();
        plain.extend_from_slice(block.strip_prefix(head)?);
        let bytes = cipher.open_in_place(nonce(number), Aad::empty(), &mut plain[start..]).ok()?.len();
        plain.truncate(start + bytes);
    }
    Some(plain.into())
}
