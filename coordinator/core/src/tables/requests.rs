//! Uploads, rollbacks and deletions.

use super::readers::{declared_tables, readers, table_schema};
use super::{Context, Switch, Tables, Ticketed};
use crate::changes::Part;
use crate::names::{list, list_beside};
use crate::outcome::{bad, refuse};
use crate::placement::Placement;
use crate::validate;
use ringfleet_control::tables::{SwitchPhase, TABLE_BYTES_MAX, TABLES_MAX, TableVerb, TableVersion};
use ringfleet_control::tenants::local_name;
use ringfleet_control::{Refusal, RefusalCode};
use std::collections::BTreeSet;

impl Tables {
    pub(crate) fn requested(&mut self, verb: &TableVerb, cx: &mut Context<'_>) -> Result<(), Refusal> {
        match verb {
            TableVerb::List { .. } => Ok(()),
            TableVerb::Begin { name, version } => self.begin_upload(name, version, cx),
            TableVerb::Publish { name, upload, store } => self.publish(name, *upload, store, cx),
            TableVerb::Rollback { name, version } => self.roll_back(name, *version, cx),
            TableVerb::Delete { name } => self.delete(name, cx),
        }
    }

    fn no_table<T>(&self, name: &str, placement: &Placement) -> Result<T, Refusal> {
        if declared_tables(placement, ringfleet_control::tenants::tenant_of(name))
            .any(|(_, schema)| schema.name == local_name(name))
        {
            return bad(format!("table `{name}` has no version yet"));
        }
        let known = list_beside(name, self.names());
        let name: String = name.escape_debug().take(100).collect();
        bad(format!("there is no table `{name}`; known tables: {known}"))
    }

    fn begin_upload(&mut self, name: &str, version: &TableVersion, cx: &mut Context<'_>) -> Result<(), Refusal> {
        version.check().or_else(|problem| bad(problem.to_owned()))?;
        let Some(schema) = table_schema(cx.placement, name) else {
            let name: String = name.escape_debug().take(100).collect();
            return bad(format!("no actor type of a live node reads a table `{name}`"));
        };
        if schema.layout_hash != version.layout_hash {
            return bad(format!("the data has another type than table `{name}`, which holds {}", schema.shape));
        }
        let (bytes, row_bytes) = (version.bytes, schema.row_bytes());
        if !bytes.is_multiple_of(row_bytes) {
            return bad(format!("{bytes} bytes are not a whole number of the {row_bytes}-byte rows of table `{name}`"));
        }
        if bytes > TABLE_BYTES_MAX {
            let message = format!("{bytes} bytes are too many for a table; the limit is {} GiB", TABLE_BYTES_MAX >> 30);
            return refuse(RefusalCode::LimitExceeded, message);
        }
        validate::full_name("table name", name)?;
        cx.tenants.check_table_quota(name, bytes, cx.placement, &self.sizes())?;
        if self.by_name.len() >= TABLES_MAX && !self.by_name.contains_key(name) {
            let message = format!("the cluster has reached its limit of {TABLES_MAX} tables; delete one first");
            return refuse(RefusalCode::LimitExceeded, message);
        }
        let abandoned = self.by_name.entry(name.to_owned()).or_default().upload.replace((cx.index, version.clone()));
        self.discard(abandoned.map(|(_, version)| version));
        Ok(())
    }

    fn publish(&mut self, name: &str, upload: u64, store: &str, cx: &mut Context<'_>) -> Result<(), Refusal> {
        validate::name("store identity", store)?;
        let Some(table) = self.by_name.get_mut(name) else { return self.no_table(name, cx.placement) };
        let Some((_, mut version)) = table.upload.take_if(|(number, _)| *number == upload) else {
            return bad(format!("another upload of table `{name}` has begun since this one"));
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
            self.discard([version]);
            self.begin_switch(name, wanted, false, cx);
            return Ok(());
        }
        if !(1..=u32::MAX / 2).contains(&version.version) || table.version(version.version).is_some() {
            version.version = table.last_version.saturating_add(1);
        }
        let number = version.version;
        table.last_version = table.last_version.max(number);
        table.versions.push(version);
        self.begin_switch(name, number, true, cx);
        Ok(())
    }

    fn roll_back(&mut self, name: &str, wanted: Option<u32>, cx: &mut Context<'_>) -> Result<(), Refusal> {
        let Some(table) = self.by_name.get(name) else { return self.no_table(name, cx.placement) };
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
            return bad(format!("table `{name}` has no {what}; retained versions: {retained}"));
        };
        self.begin_switch(name, number, false, cx);
        Ok(())
    }

    /// Takes the place of a switch in progress.
    fn begin_switch(&mut self, name: &str, version: u32, is_new: bool, cx: &mut Context<'_>) {
        self.abandon_switch(name, version);
        if let Some(table) = self.by_name.get_mut(name) {
            let to = Ticketed { ticket: cx.index, version };
            table.switch = Some(Switch { to, phase: SwitchPhase::Loading, since: cx.index, is_new });
        }
        cx.changes.note(cx.index, Part::Tables);
    }

    /// Ends the switch. A new version that no handler has seen goes too, unless it is `kept`.
    pub(super) fn abandon_switch(&mut self, name: &str, kept: u32) {
        let Some(table) = self.by_name.get_mut(name) else { return };
        let staged = table.staged();
        let unseen =
            table.switch.take().filter(|switch| switch.is_new && staged.is_some()).map_or(kept, |it| it.to.version);
        let dropped: Vec<_> = table.versions.extract_if(.., |it| it.version == unseen && unseen != kept).collect();
        self.discard(dropped);
    }

    fn delete(&mut self, name: &str, cx: &mut Context<'_>) -> Result<(), Refusal> {
        let Some(table) = self.by_name.get(name) else { return self.no_table(name, cx.placement) };
        let readers: BTreeSet<&str> = readers(cx.placement, name).map(|set| set.name()).collect();
        if !readers.is_empty() && !table.versions.is_empty() {
            return bad(format!("table `{name}` is read by {}; delete those sets first", list(readers)));
        }
        if let Some((group, _)) = cx.groups.pins(name).next() {
            return bad(format!(
                "retained checkpoints of group `{group}` pin table `{name}`; wait until they have expired"
            ));
        }
        let table = self.by_name.remove(name).unwrap_or_default();
        self.discard(table.versions.into_iter().chain(table.upload.map(|(_, version)| version)));
        cx.changes.note(cx.index, Part::Tables);
        Ok(())
    }
}
