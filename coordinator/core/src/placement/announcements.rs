//! A new set is *announced* before clients see it, from [`Rules::V5`] on (C7).
//!
//! A worker dead-letters a message to a set that it has no routes to. So nodes get a new set at once, but the directory of clients
//! gets it only when every node that runs shards has reported those routes. Other nodes need not report, because a shard opens only
//! when its device has routes to all sets of the view that has placed it.
//!
//! A restored set acts by itself, through its timers and its journal, and other actors answer it. So it gets no owners until it is shown.

use super::{Constraints, Context, Member, Placement, SetRecord};
use crate::changes::Part;
use crate::rules::Rules;
use ringfleet_abi::{Incarnation, SetId, ShardId};
use ringfleet_control::durability::GroupView;
use ringfleet_control::{MigrationView, NodeView, SetState, ViewChange};
use std::collections::BTreeSet;

impl SetRecord {
    /// Whether the set is still kept from clients, because a node may lack routes to it.
    #[must_use]
    pub const fn is_announced(&self) -> bool {
        self.placement.is_announced
    }

    /// Whether its pending shards must stay so until it is shown.
    pub(super) fn awaits_routes(&self, constraints: &Constraints<'_>) -> bool {
        self.is_announced() && constraints.is_recovering(self)
    }
}

impl Placement {
    pub(crate) fn announced(&self) -> BTreeSet<u16> {
        self.sets.all().filter(|set| set.is_announced()).map(|set| set.set).collect()
    }

    /// The nodes that own or are receiving a shard. Older nodes report no routes, and hold their input back instead.
    pub(crate) fn senders(&self) -> impl Iterator<Item = &Member> {
        let owners = self.shards.all().filter_map(|(_, shard)| shard.owner);
        let targets = self.migrations.active().map(|it| it.plan.target);
        let all: BTreeSet<u64> = owners.chain(targets).map(|it| it.incarnation).collect();
        all.into_iter().filter_map(|it| self.members.live(Incarnation(it))).filter(|it| it.implements(Rules::V5))
    }

    /// Shows clients the announced sets up to this id.
    pub(super) fn show_sets(&mut self, up_to: u16, cx: &mut Context<'_>) {
        self.show_where(|set| set.set <= up_to, cx);
    }

    /// Ends the announcements that wait for nothing: no node is to report, or the set is being deleted.
    pub(crate) fn sweep_announcements(&mut self, cx: &mut Context<'_>) {
        if self.sets.all().any(SetRecord::is_announced) {
            let has_senders = self.senders().next().is_some();
            self.show_where(|set| !has_senders || set.state == SetState::Deleting, cx);
        }
    }

    fn show_where(&mut self, is_due: impl Fn(&SetRecord) -> bool, cx: &mut Context<'_>) {
        let mut can_place = false;
        for set in self.sets.by_id.values_mut().filter(|set| set.is_announced() && is_due(set)) {
            can_place |= set.awaits_routes(cx.constraints);
            set.placement.is_announced = false;
            // A client's delta must have everything that its directory has lacked.
            let shards = self.shards.of(SetId(set.set)).map(|(shard, _)| Part::Shard(ShardId::pack(shard)));
            shards.chain([Part::Set(set.set), Part::Groups, Part::Migrations]).for_each(|part| cx.note(part));
        }
        if can_place {
            self.place_pending(cx);
        }
    }
}

/// Takes the announced sets out of what a client is told.
#[derive(Debug, Default)]
pub struct Announced(pub(crate) BTreeSet<u16>);

impl Announced {
    /// Whether clients see the same sets as nodes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A directory without them.
    #[must_use]
    pub fn hide(&self, mut view: NodeView) -> NodeView {
        view.sets.retain(|it| !self.0.contains(&it.set));
        view.shards.retain(|it| !self.0.contains(&it.set));
        self.hide_migrations(&mut view.migrations);
        self.hide_in_groups(&mut view.groups);
        view
    }

    /// A change of a directory without them.
    #[must_use]
    pub fn hide_in_change(&self, mut change: ViewChange) -> ViewChange {
        change.sets.retain(|it| !self.0.contains(&it.set));
        change.shards.retain(|it| !self.0.contains(&it.set));
        change.migrations.iter_mut().for_each(|migrations| self.hide_migrations(migrations));
        change.groups.iter_mut().for_each(|groups| self.hide_in_groups(groups));
        change
    }

    fn hide_migrations(&self, migrations: &mut Vec<MigrationView>) {
        migrations.retain(|it| !self.0.contains(&it.set));
    }

    fn hide_in_groups(&self, groups: &mut [GroupView]) {
        for group in groups {
            group.sets.retain(|set| !self.0.contains(set));
            group.open.retain(|set| !self.0.contains(set));
        }
    }
}
