//! Which store has which version.

use super::Tables;
use crate::changes::{Changes, Part};
use ringfleet_control::tables::TableVersion;

impl Tables {
    /// Every retained version, after its table's name, and whether it is current.
    pub(crate) fn versions(&self) -> impl Iterator<Item = (&str, &TableVersion, bool)> {
        self.by_name.iter().flat_map(|(name, table)| {
            let current = table.current.map(|current| current.version);
            table.versions.iter().map(move |version| (name.as_str(), version, current == Some(version.version)))
        })
    }

    /// These folders were copied from one store to another. The originals stay for the checkpoints there.
    pub(crate) fn relocate(&mut self, folders: &[String], (from, to): (&str, &str), index: u64, changes: &mut Changes) {
        for folder in folders {
            let mut versions = self.by_name.values_mut().flat_map(|table| &mut table.versions);
            match versions.find(|version| version.folder == *folder) {
                Some(version) if version.store == from => {
                    to.clone_into(&mut version.store);
                    changes.note(index, Part::Tables);
                }
                Some(_) => {}
                // It has expired during the copy.
                None => {
                    let mut copy = TableVersion::default();
                    (copy.digest, copy.folder) = (folder.split('/').next().unwrap_or_default().into(), folder.clone());
                    if copy.check().is_ok() {
                        to.clone_into(&mut copy.store);
                        self.discard([copy]);
                    }
                }
            }
        }
    }
}
