//! The features that a model was imported for, as three words at its end. Scorers and earlier releases do not read them.

use crate::hash::{fnv1a64, fnv1a64_from};

const MARK: u32 = u32::from_le_bytes(*b"RFN1");

/// The words for features in this order. Each has a name, and categories if a handler does not pass their codes: none for their values,
/// or those whose positions it passes.
pub fn signature<'a, T: AsRef<str> + 'a>(features: impl IntoIterator<Item = (&'a str, Option<&'a [T]>)>) -> [u32; 3] {
    // No text has these bytes.
    let add = |hash, mark: u8, text: &str| fnv1a64_from(fnv1a64_from(hash, &[mark]), text.as_bytes());
    let mut hash = fnv1a64(&[]);
    for (name, categories) in features {
        hash = add(hash, if categories.is_some() { 0xfe } else { 0xff }, name);
        hash = categories.unwrap_or_default().iter().fold(hash, |hash, category| add(hash, 0xfd, category.as_ref()));
    }
    [MARK, hash as u32, (hash >> 32) as u32]
}

/// `None` if the model had no names, or an earlier release has imported it.
#[must_use]
pub fn signature_of(words: &[u32]) -> Option<[u32; 3]> {
    words.last_chunk().copied().filter(|last: &[u32; 3]| last[0] == MARK)
}
