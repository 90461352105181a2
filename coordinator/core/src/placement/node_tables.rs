//! The shared tables that each node declares and holds. A node gets the shards of a set only once it holds the set's tables.

use super::{Join, Member, Obstacle, Placement, SetRecord, Sets};
use crate::rules::Rules;
use crate::validate;
use ringfleet_abi::SetId;
use ringfleet_control::tables::{TableSchema, TableShape, TypeTables};
use ringfleet_control::tenants::{full_name, local_name};
use std::collections::{BTreeMap, BTreeSet};

record! {
    /// What one incarnation of a node has said about tables.
    #[derive(Default)]
    pub(crate) struct NodeTables {
        pub(crate) declared: Vec<TypeTables>,
        /// Sets and tickets, as in `TableReport`.
        pub(crate) loaded: BTreeSet<(u16, u64)>,
        pub(crate) bound: BTreeSet<(u16, u64)>,
        /// By ticket, until it is reported as loaded. A device that restarts may lose room for one that was.
        pub(crate) failed: BTreeMap<u64, String>,
    }
}

impl NodeTables {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The tables that the node's build of a type reads.
    fn declared(&self, actor_type: &str) -> &[TableSchema] {
        self.declared.iter().find(|ty| ty.actor_type == actor_type).map_or(&[], |ty| &ty.tables)
    }

    /// Replaces the tables of an uploaded type.
    pub(super) fn declare_type(&mut self, actor_type: &str, tables: &[TableSchema]) {
        self.declared.retain(|ty| ty.actor_type != actor_type);
        self.declared.extend(
            (!tables.is_empty()).then(|| TypeTables { actor_type: actor_type.to_owned(), tables: tables.to_vec() }),
        );
    }

    pub(super) fn has_model(&self) -> bool {
        self.declared.iter().flat_map(|ty| &ty.tables).any(|table| matches!(table.shape, TableShape::Model { .. }))
    }

    /// Adds the features and outputs of the models that it has declared under rules 3. Beyond their limit the node goes on without them.
    pub(super) fn complete(&mut self, types: &[TypeTables]) {
        if validate::tables(types, Rules::V4).is_err() {
            return;
        }
        for known in &mut self.declared {
            let given = types.iter().filter(|ty| ty.actor_type == known.actor_type).flat_map(|ty| &ty.tables);
            for full in given {
                if let Some(table) = known.tables.iter_mut().find(|table| table.name == full.name) {
                    (table.features, table.outputs) = (full.features.clone(), full.outputs);
                }
            }
        }
    }

    pub(crate) fn schema_for(&self, set: &SetRecord, name: &str) -> Option<&TableSchema> {
        self.declared(&set.definition.actor_type).iter().find(|table| table.name == local_name(name))
    }
}

impl Placement {
    /// Records what a joining node declares, also for nodes with the same code that have joined before rules 3.
    pub(crate) fn declare_tables(&mut self, join: &Join<'_>, rules: Rules) {
        for mut ty in join.tables.iter().cloned() {
            // Coordinators of earlier rules do not know these fields.
            for table in ty.tables.iter_mut().filter(|_| rules < Rules::V4) {
                (table.features, table.outputs) = (Vec::new(), None);
            }
            let code = join.types.iter().find(|report| report.name == ty.actor_type).map(|report| report.code_hash);
            for member in self.members.by_id.values_mut().filter(|member| member.is_alive()) {
                let is_twin = member.types.iter().any(|it| it.name == ty.actor_type && Some(it.code_hash) == code);
                if is_twin && member.placement.tables.declared(&ty.actor_type).is_empty() {
                    member.placement.tables.declared.push(ty.clone());
                }
            }
        }
    }

    pub(crate) fn node_tables_mut(&mut self, incarnation: u64) -> Option<&mut NodeTables> {
        Some(&mut self.members.live_mut(incarnation)?.placement.tables)
    }
}

/// What a node must load of one table.
pub(crate) struct TableLoad {
    /// The ticket of the current version, if there is one.
    pub(crate) ticket: Option<u64>,
    /// The size of that version and of the one that a switch leads to.
    pub(crate) bytes: u64,
}

/// All tables, by name.
pub(crate) struct TableConstraints<'a>(pub(crate) BTreeMap<&'a str, TableLoad>);

impl TableConstraints<'_> {
    /// The tables that a node holds for a set.
    fn held_on<'a>(
        &'a self,
        node: &'a NodeTables,
        set: &SetRecord,
    ) -> impl Iterator<Item = (&'a &'a str, &'a TableLoad)> {
        let declared = if self.0.is_empty() { &[] } else { node.declared(&set.definition.actor_type) };
        declared.iter().filter_map(|schema| self.0.get_key_value(full_name(set.tenant(), &schema.name).as_str()))
    }

    /// The first current version that a node lacks for a set, with the node's reason if it has given one.
    pub(crate) fn missing<'a>(&'a self, node: &'a NodeTables, set: &SetRecord) -> Option<Obstacle<'a>> {
        self.held_on(node, set).find_map(|(name, table)| {
            let ticket = table.ticket?;
            let failure = node.failed.get(&ticket).map(String::as_str);
            (!node.loaded.contains(&(set.set, ticket))).then_some(Obstacle::NoTable { name, failure })
        })
    }

    /// A node gets shards only once it holds their tables. When a set is new, or all its nodes have restarted, it waits for every node
    /// that is loading, or the first to finish would get all its shards. A failover does not wait.
    pub(super) fn obstacle<'a>(
        &'a self,
        set: &SetRecord,
        member: &'a Member,
        placement: &'a Placement,
    ) -> Option<Obstacle<'a>> {
        self.held_on(&member.placement.tables, set).next()?;
        self.missing(&member.placement.tables, set).or_else(|| {
            if placement.shards.has_run(SetId(set.set), member.incarnation) {
                return None;
            }
            let is_loading = |other: &&Member| {
                matches!(self.missing(&other.placement.tables, set), Some(Obstacle::NoTable { failure: None, .. }))
                    && set.allows(other)
            };
            placement.members().alive().find(is_loading).map(|other| Obstacle::OtherLoads { node: &other.name })
        })
    }

    /// Whether a node holds a table for some set.
    pub(super) fn is_held_on(&self, name: &str, member: &Member, sets: &Sets) -> bool {
        sets.all().flat_map(|set| self.held_on(&member.placement.tables, set)).any(|(held, _)| *held == name)
    }

    /// The memory that tables take on each device of a node.
    pub(super) fn bytes_on(&self, member: &Member, sets: &Sets) -> u64 {
        if self.0.is_empty() {
            return 0;
        }
        let tables: BTreeMap<_, _> = sets.all().flat_map(|set| self.held_on(&member.placement.tables, set)).collect();
        tables.values().map(|table| table.bytes).sum()
    }
}
