//! Keeps the cache of cubins within its size, by removing the files that were used least recently (C9).

use std::fs::DirEntry;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};

/// Room for the optimised kernels of some hundred edits. What is removed is compiled again if it is needed.
pub(super) const CACHE_BYTES_MAX: u64 = 512 << 20;

/// Notes that a file was used, in its modification time: many file systems keep no access times.
pub(super) fn touch(file: &Path) {
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    let _ = utimensat(CWD, file, &Timestamps { last_access: now, last_modification: now }, AtFlags::empty());
}

/// Whether this is a cubin, or what a killed process has left of one. The folder is the user's choice, and may have other files.
fn is_ours(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    name.to_str().and_then(|name| name.split_once('-')).is_some_and(|(key, rest)| {
        let is_key = key.len() == 16 && key.bytes().all(|digit| digit.is_ascii_hexdigit());
        is_key && (rest.ends_with(".cubin") || rest.ends_with(".part"))
    })
}

/// Removes the oldest files until the rest takes at most `bytes_max`. `newest` stays in any case.
pub(super) fn evict(newest: &Path, bytes_max: u64) {
    let entries = newest.parent().and_then(|folder| std::fs::read_dir(folder).ok()).into_iter().flatten().flatten();
    let describe = |entry: DirEntry| {
        let metadata = entry.metadata().ok()?;
        Some((metadata.modified().ok()?, metadata.len(), entry.path()))
    };
    let mut files: Vec<_> = entries.filter(is_ours).filter_map(describe).collect();
    files.sort();
    let mut total: u64 = files.iter().map(|(_, bytes, _)| bytes).sum();
    for (_, bytes, file) in files.iter().filter(|(.., file)| file != newest) {
        if total <= bytes_max {
            break;
        }
        // Another process may have removed it already.
        let _ = std::fs::remove_file(file);
        total -= bytes;
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn the_least_recently_used_cubins_go_and_other_files_stay() {
        let folder = std::env::temp_dir().join(format!("ringfleet-eviction-test-{}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("a folder");
        let names = ["notes-1.cubin", "0-13.0.cubin", "1-13.0.77.part", "2-13.0.cubin", "3-12.9.cubin", "4-13.0.cubin"];
        let files = names.map(|name| folder.join(format!("{:0>15}{name}", "")));
        for (age, file) in (1..).zip(&files) {
            std::fs::write(file, [0; 100]).expect("written");
            let opened = std::fs::File::options().write(true).open(file).expect("there");
            opened.set_modified(UNIX_EPOCH + Duration::from_secs(age)).expect("ours");
        }
        let left_after = |bytes_max| {
            evict(&files[5], bytes_max);
            files.each_ref().map(|file| file.exists())
        };
        super::super::cached(&files[1], &Default::default(), || Ok::<_, ()>(b"\x7fELF".to_vec())).expect("replaced");
        let opened = std::fs::File::options().write(true).open(&files[1]).expect("there");
        opened.set_modified(UNIX_EPOCH).expect("ours");
        assert!(super::super::kept(&files[1]).is_some(), "a use makes the oldest file the newest");
        assert_eq!(left_after(420), [true; 6]);
        assert_eq!(left_after(220), [true, true, false, false, true, true]);
        assert_eq!(left_after(0), [true, false, false, false, false, true]);
        std::fs::remove_dir_all(&folder).expect("removed");
    }
}
