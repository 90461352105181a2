//! The messages that the builds of linked types have stopped handling (from [`Rules::V5`] on).
//!
//! A rollout compares a build only with those that run. A timer outlives them, so a set remembers what it has handled before.

use super::Packages;
use crate::placement::Placement;
use crate::rules::Rules;
use ringfleet_control::layouts::{EARLIER_LAYOUTS_MAX, MessageLayout};
use ringfleet_control::{Refusal, RefusalCode, TypeReport};
use std::collections::BTreeMap;

type Retired = BTreeMap<u16, Vec<MessageLayout>>;

impl Packages {
    /// What the sets remember once a node with these types has joined. Refuses one that would misread such a message.
    pub(crate) fn retired_after_join(
        &self,
        types: &[TypeReport],
        rules: Rules,
        placement: &Placement,
    ) -> Result<Retired, Refusal> {
        let mut all = Retired::new();
        for set in placement.sets().all().filter(|_| rules >= Rules::V5) {
            let (name, mut retired) =
                (&set.definition.actor_type, self.retired.get(&set.set).cloned().unwrap_or_default());
            if let Some(new) = types.iter().find(|it| it.name == *name) {
                for own in new.handles.iter().filter(|_| !retired.is_empty()).map(|it| new.layout_of(it)) {
                    if let Some(old) = retired.iter().find(|old| old.is_mistaken_for(&own)) {
                        let message = format!(
                            "this build of `{name}` handles {own}, but set `{0}` may have timers of {old}; give the message another \
                             name, or discard the actors with `ringfleet delete {0}`",
                            set.name()
                        );
                        return Err(Refusal::new(RefusalCode::LayoutChanged, message));
                    }
                }
                for running in placement.members().alive().filter_map(|member| member.actor_type(name)) {
                    let gone = running.handles.iter().filter(|old| new.handles.iter().all(|it| it.kind != old.kind));
                    for layout in gone.map(|it| running.layout_of(it)) {
                        retired.extend((!retired.contains(&layout)).then_some(layout));
                    }
                }
                retired.drain(..retired.len().saturating_sub(EARLIER_LAYOUTS_MAX));
            }
            all.extend((!retired.is_empty()).then_some((set.set, retired)));
        }
        Ok(all)
    }

    pub(crate) fn set_retired(&mut self, retired: Retired) {
        self.retired = retired;
    }
}
