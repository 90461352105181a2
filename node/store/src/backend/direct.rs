//! Writes large files past the page cache (`O_DIRECT`).
//!
//! A pack or a journal segment is read again only by a recovery. Caching it costs more CPU time than the copy, because the kernel allocates
//! and clears a page for each one written, and a container is charged for those pages.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

/// Direct writes need addresses and lengths that are multiples of the disk's block, which is at most this.
const BLOCK_BYTES: usize = 4096;
const BUFFER_BYTES: usize = 1 << 20;
/// A smaller file goes through the page cache.
pub(super) const FILE_BYTES_MIN: usize = 128 << 10;

/// Replaces the file `key` below `root` with `parts`, atomically and durably. Fails on a file system without direct writes.
pub(super) fn replace(root: &Path, key: &str, parts: &[Bytes]) -> io::Result<()> {
    let path = root.join(key);
    let folders: Vec<_> = path.ancestors().skip(1).take_while(|folder| folder.starts_with(root)).collect();
    // Not the root, which must not come back if it was unmounted.
    for folder in folders.iter().rev().skip(1) {
        match fs::create_dir(folder) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    let staged = stage(&path)?;
    if let Err(error) = write(&staged, parts).and_then(|()| fs::rename(&staged, &path)) {
        _ = fs::remove_file(&staged);
        return Err(error);
    }
    // Another writer may have created one of them, and not synced its parent yet.
    folders.iter().try_for_each(|folder| File::open(folder)?.sync_all())
}

/// Creates the file `key` below `root`, atomically and durably. Fails if the file exists or its folder does not, and on a file system
/// without direct writes. After a failure the file may exist.
pub(super) fn create(root: &Path, key: &str, parts: &[Bytes]) -> io::Result<()> {
    let path = root.join(key);
    let staged = stage(&path)?;
    // C5: unlike a rename, a link never replaces the seal that a recovery has put there.
    let linked = write(&staged, parts).and_then(|()| fs::hard_link(&staged, &path));
    _ = fs::remove_file(&staged);
    linked?;
    File::open(path.parent().unwrap_or(root))?.sync_all()
}

/// Creates an empty file beside `path`, with a name that `object_store` leaves out of listings.
fn stage(path: &Path) -> io::Result<PathBuf> {
    let mut number = 1;
    loop {
        let mut staged = path.as_os_str().to_owned();
        staged.push(format!("#{number}"));
        match File::create_new(&staged) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            created => return created.map(|_| staged.into()),
        }
    }
}

fn write(path: &Path, parts: &[Bytes]) -> io::Result<()> {
    let mut file = File::options().write(true).custom_flags(libc::O_DIRECT).open(path)?;
    let bytes: usize = parts.iter().map(Bytes::len).sum();
    let capacity = bytes.next_multiple_of(BLOCK_BYTES).min(BUFFER_BYTES);
    let mut memory = vec![0; capacity + BLOCK_BYTES];
    let start = memory.as_ptr().align_offset(BLOCK_BYTES);
    let (buffer, mut filled) = (&mut memory[start..][..capacity], 0);
    for mut rest in parts.iter().map(|part| &part[..]) {
        while !rest.is_empty() {
            let (piece, after) = rest.split_at(rest.len().min(capacity - filled));
            buffer[filled..][..piece.len()].copy_from_slice(piece);
            (rest, filled) = (after, filled + piece.len());
            if filled == capacity {
                file.write_all(buffer)?;
                filled = 0;
            }
        }
    }
    file.write_all(&buffer[..filled.next_multiple_of(BLOCK_BYTES)])?;
    file.set_len(bytes as u64)?;
    file.sync_all()
}
