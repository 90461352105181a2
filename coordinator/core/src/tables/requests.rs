//! Uploads, rollbacks and deletions.

use super::{Switch, Ticketed};
use crate::changes::Part;
use crate::sets::list;
use crate::state::ClusterState;
use ringfleet_control::tables::{SwitchPhase, TABLE_BYTES_MAX, TABLES_MAX, TableVerb, TableVersion};
use ringfleet_control::tenants::local_name;
use ringfleet_control::{Refusal, RefusalCode};

fn refuse<T>(message: String) -> Result<T, Refusal> {
    Err(Refusal::new(RefusalCode::BadRequest, message))
}

impl ClusterState {
    pub(super) fn table_requested(&mut self, index: u64, verb: &TableVerb) -> Result<(), Refusal> {
        match verb {
            TableVerb::List { .. } => Ok(()),
            TableVerb::Begin { name, version } => self.begin_upload(index, name, version),
            TableVerb::Publish { name, upload, store } => self.publish(index, name, *upload, store),
            TableVerb::Rollback { name, version } => self.roll_table_back(index, name, *version),
            TableVerb::Delete { name } => self.delete_table(index, name),
        }
    }

    fn no_table<T>(&self, name: &str) -> Result<T, Refusal> {
        if self.declared_tables().any(|(_, schema)| schema.name == local_name(name)) {
            return refuse(format!("table `{name}` has no version yet"));
        }
        let known = crate::tenants::list_beside(name, self.tables.names());
        let name: String = name.escape_debug().take(100).collect();
        refuse(format!("there is no table `{name}`; known tables: {known}"))
    }

    fn begin_upload(&mut self, index: u64, name: &str, version: &TableVersion) -> Result<(), Refusal> {
        version.check().or_else(|problem| refuse(problem.to_owned()))?;
        let Some(schema) = self.table_schema(name) else {
            let name: String = name.escape_debug().take(100).collect();
            return refuse(format!("no actor type of a live node reads a table `{name}`"));
        };
        if schema.layout_hash != version.layout_hash {
            return refuse(format!("the data has another type than table `{name}`, which holds {}", schema.shape));
        }
        let (bytes, row_bytes) = (version.bytes, schema.row_bytes());
        if !bytes.is_multiple_of(row_bytes) {
            return refuse(format!(
                "{bytes} bytes are not a whole number of the {row_bytes}-byte rows of table `{name}`"
            ));
        }
        if bytes > TABLE_BYTES_MAX {
            let message = format!("{bytes} bytes are too many for a table; the limit is {} GiB", TABLE_BYTES_MAX >> 30);
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        }
        crate::validate::full_name("table name", name)?;
        self.check_table_quota(name, bytes)?;
        if self.tables.by_name.len() >= TABLES_MAX && !self.tables.by_name.contains_key(name) {
            let message = format!("the cluster has reached its limit of {TABLES_MAX} tables; delete one first");
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        }
        let abandoned =
            self.tables.by_name.entry(name.to_owned()).or_default().upload.replace((index, version.clone()));
        self.tables.discard(abandoned.map(|(_, version)| version));
        Ok(())
    }

    fn publish(&mut self, index: u64, name: &str, upload: u64, store: &str) -> Result<(), Refusal> {
        crate::validate::name("store identity", store)?;
        let Some(table) = self.tables.by_name.get_mut(name) else { return self.no_table(name) };
        let Some((_, mut version)) = table.upload.take_if(|(number, _)| *number == upload) else {
            return refuse(format!("another upload of table `{name}` has begun since this one"));
        };
        version.store = store.to_owned();
        // The same bytes again keep their number and only move, which repairs a version whose objects are lost.
        let wanted =
            if version.version == 0 { table.current.map_or(0, |current| current.version) } else { version.version };
        let is_same = |old: &&mut TableVersion| {
            (old.version, &old.digest, old.layout_hash) == (wanted, &version.digest, version.layout_hash)
        };
        if let Some(old) = table.versions.iter_mut().find(is_same) {
            std::mem::swap(&mut old.store, &mut version.store);
            std::mem::swap(&mut old.folder, &mut version.folder);
            self.tables.discard([version]);
            self.begin_switch(index, name, wanted, false);
            return Ok(());
        }
        if !(1..=u32::MAX / 2).contains(&version.version) || table.version(version.version).is_some() {
            version.version = table.last_version.saturating_add(1);
        }
        let number = version.version;
        table.last_version = table.last_version.max(number);
        table.versions.push(version);
        self.begin_switch(index, name, number, true);
        Ok(())
    }

    fn roll_table_back(&mut self, index: u64, name: &str, wanted: Option<u32>) -> Result<(), Refusal> {
        let Some(table) = self.tables.by_name.get(name) else { return self.no_table(name) };
        let current = table.current.map_or(0, |current| current.version);
        let numbers = || table.versions.iter().map(|version| version.version);
        let found = match wanted {
            Some(wanted) => numbers().find(|number| *number == wanted),
            None => numbers().filter(|number| *number < current).max(),
        };
        let Some(number) = found else {
            let what = wanted.map_or(format!("version before {current}"), |wanted| format!("version {wanted}"));
            let retained: Vec<String> = numbers().map(|number| number.to_string()).collect();
            let retained = if retained.is_empty() { "none".to_owned() } else { retained.join(", ") };
            return refuse(format!("table `{name}` has no {what}; retained versions: {retained}"));
        };
        self.begin_switch(index, name, number, false);
        Ok(())
    }

    /// Takes the place of a switch in progress.
    fn begin_switch(&mut self, index: u64, name: &str, version: u32, is_new: bool) {
        self.abandon_switch(name, version);
        if let Some(table) = self.tables.by_name.get_mut(name) {
            let to = Ticketed { ticket: index, version };
            table.switch = Some(Switch { to, phase: SwitchPhase::Loading, since: index, is_new });
        }
        self.note(index, Part::Tables);
    }

    /// Ends the switch. A new version that no handler has seen goes too, unless it is `kept`.
    pub(super) fn abandon_switch(&mut self, name: &str, kept: u32) {
        let Some(table) = self.tables.by_name.get_mut(name) else { return };
        let staged = table.staged();
        let unseen =
            table.switch.take().filter(|switch| switch.is_new && staged.is_some()).map_or(kept, |it| it.to.version);
        let dropped: Vec<_> = table.versions.extract_if(.., |it| it.version == unseen && unseen != kept).collect();
        self.tables.discard(dropped);
    }

    fn delete_table(&mut self, index: u64, name: &str) -> Result<(), Refusal> {
        let Some(table) = self.tables.by_name.get(name) else { return self.no_table(name) };
        let readers: std::collections::BTreeSet<&str> = self.readers(name).map(|set| set.name()).collect();
        if !readers.is_empty() && !table.versions.is_empty() {
            return refuse(format!("table `{name}` is read by {}; delete those sets first", list(readers)));
        }
        if let Some((group, _)) = self.groups.iter().find(|(_, group)| group.pinned(name).next().is_some()) {
            return refuse(format!(
                "retained checkpoints of group `{group}` pin table `{name}`; wait until they have expired"
            ));
        }
        let table = self.tables.by_name.remove(name).unwrap_or_default();
        self.tables.discard(table.versions.into_iter().chain(table.upload.map(|(_, version)| version)));
        self.note(index, Part::Tables);
        Ok(())
    }
}
