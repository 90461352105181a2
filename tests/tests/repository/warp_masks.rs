//! A mask of active lanes is used before anything can branch.
//!
//! After a branch the lanes may have parted, and a collective that waits for them hangs an H200. The emulator does not show that.

use crate::text::{Source, files};

#[test]
fn a_mask_of_active_lanes_goes_straight_to_its_collective() {
    let mut masks = 0;
    for Source { path, text } in files(".cuh") {
        let code: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.starts_with("//")).collect();
        for pair in code.windows(2) {
            let Some((before, _)) = pair[0].split_once(" = __activemask()") else { continue };
            let mask = before.rsplit(' ').next().unwrap_or(before);
            let (until, uses) = pair[1].split_once(&format!("_sync({mask},")).unzip();
            let branches = until.is_some_and(|until| ["if ", "?", "&&", "||"].iter().any(|it| until.contains(it)));
            assert!(uses.is_some() && !branches, "{path}: `{}` must use `{mask}` at once", pair[1]);
            masks += 1;
        }
    }
    assert!(masks > 0, "the kernel keeps no mask of active lanes, so this test can go");
}
