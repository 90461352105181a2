//! The names of objects. Numbers are padded so that listings sort by them.

use ringfleet_proto::control::durability::StreamRef;

pub(crate) const IDENTITY: &str = "store.json";
pub(crate) const MANIFESTS: &str = "manifests";
pub(crate) const DATA: &str = "data";
pub(crate) const JOURNAL: &str = "journal";

pub(crate) fn manifest(prefix: &str, checkpoint: u64) -> String {
    format!("{MANIFESTS}/{prefix}/{checkpoint:020}")
}

pub(crate) fn index(prefix: &str, checkpoint: u64, incarnation: u64) -> String {
    format!("{DATA}/{prefix}/{checkpoint:020}/{incarnation}.index")
}

pub(crate) fn pack(prefix: &str, checkpoint: u64, incarnation: u64, number: u32) -> String {
    format!("{DATA}/{prefix}/{checkpoint:020}/{incarnation}-{number}.pack")
}

pub(crate) fn stream(stream: &StreamRef) -> String {
    format!("{JOURNAL}/{}/{:020}-{}", stream.prefix, stream.id, stream.incarnation)
}

pub(crate) fn segment(of: &StreamRef, number: u64) -> String {
    format!("{}/{number:020}", stream(of))
}

/// A key between the streams below `id` and the others.
pub(crate) fn before_streams(prefix: &str, id: u64) -> String {
    format!("{JOURNAL}/{prefix}/{id:020}")
}

/// A key between a stream's segments below `number` and the others.
pub(crate) fn before_segment(of: &StreamRef, number: u64) -> String {
    number.checked_sub(1).map(|previous| segment(of, previous)).unwrap_or_default()
}

fn number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| text.len() == 20)
}

/// The prefix and checkpoint of a manifest's key.
pub(crate) fn parse_manifest(key: &str) -> Option<(&str, u64)> {
    let (prefix, checkpoint) = key.strip_prefix(MANIFESTS)?.strip_prefix('/')?.rsplit_once('/')?;
    Some((prefix, number(checkpoint)?))
}

/// The prefix, folder and name of a key below `top`.
fn split<'a>(top: &str, key: &'a str) -> Option<(&'a str, &'a str, &'a str)> {
    let (rest, name) = key.strip_prefix(top)?.strip_prefix('/')?.rsplit_once('/')?;
    let (prefix, folder) = rest.rsplit_once('/')?;
    Some((prefix, folder, name))
}

/// The prefix and checkpoint of the key of an index or a pack.
pub(crate) fn parse_data(key: &str) -> Option<(&str, u64)> {
    let (prefix, checkpoint, _) = split(DATA, key)?;
    Some((prefix, number(checkpoint)?))
}

/// The whole stream and the number of a segment's key.
pub(crate) fn parse_segment(key: &str) -> Option<(StreamRef, u64)> {
    let (prefix, folder, name) = split(JOURNAL, key)?;
    let (id, incarnation) = folder.split_once('-')?;
    let stream =
        StreamRef { prefix: prefix.to_owned(), id: number(id)?, incarnation: incarnation.parse().ok()?, from: 0 };
    Some((stream, number(name)?))
}
