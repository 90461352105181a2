//! The files that a killed writer leaves in a folder.

use std::fs::{self, File};
use std::time::{Duration, UNIX_EPOCH};

use super::*;

fn leave(env: &Env, root: &Path, key: &str, age_s: u64) {
    let path = root.join(key);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let changed = UNIX_EPOCH + Duration::from_millis(env.wall_ms() - age_s * 1000);
    File::create(path).unwrap().set_modified(changed).unwrap();
}

#[test]
fn a_collection_deletes_old_unfinished_files_and_nothing_else() {
    // Key, age in seconds, whether it stays.
    let files = [
        ("data/other/7/1-0.pack#1", 700, false),
        ("data/other/8/1-0.pack", 700, true),
        ("data/other/8/1-0.pack#12", 700, false),
        ("data/other/9/1-0.pack#1", 500, true),
        ("manifests/other/7#1", 700, false),
        ("tables/digest/upload/0#1", 700, false),
        ("topics/other/a#1", 700, false),
        ("topics/other/a#notes", 700, true),
        ("provenance/cluster/a#1", 700, false),
        ("journal/other/1-2/04#1", 700, false),
        ("journal/other/1-2/05", 700, true),
        ("journal/other/1-2/05#1", 700, false),
        // Its writer and a recovery may still compete for this number.
        ("journal/other/1-2/06#1", 700, true),
        ("journal/other/1-2/notes", 700, true),
        ("journal/other/3-4/00#1", 700, true),
        ("notes/issue#1", 700, true),
    ];
    run(async |env, _, _| {
        for is_prune in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            let (store, root) = (in_folder(&env, folder.path()).await, folder.path());
            files.iter().for_each(|&(key, age_s, _)| leave(&env, root, key, age_s));
            let deleted =
                if is_prune { store.remove_group(PREFIX).await } else { store.collect_below(PREFIX, &[], 1).await };
            assert_eq!(deleted, Ok(0), "they are no objects");
            for (key, _, stays) in files {
                assert_eq!(root.join(key).exists(), stays, "{key}");
            }
            assert!(!root.join("data/other/7").exists() && !root.join("tables/digest").exists());

            leave(&env, root, files[0].0, 700);
            store.collect_below(PREFIX, &[], 1).await.unwrap();
            assert!(root.join(files[0].0).exists(), "not every collection walks the whole store");
        }
    });
}
