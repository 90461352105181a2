//! Uploaded types in the agent's loop.

use super::Agent;

impl Agent {
    /// Returns whether the protocol may have an action now.
    pub(super) fn turn_packages(&mut self) -> bool {
        let Some(view) = self.view.as_deref().filter(|_| self.packages.is_busy()) else { return false };
        let mut progress = self.packages.turn(self.devices.pumps(), view, &mut self.proto);
        let mut waiting = self.packages.changing_sets(view);
        waiting.retain(|&set| self.proto.open_retyped(set, false));
        if progress || !waiting.is_empty() {
            // The types may read other tables now.
            self.tables.follow_again(view, &mut self.proto);
            self.shared.update(|snapshot| snapshot.telemetry.forget_handlers());
        }
        for set in waiting.into_iter().filter(|&set| self.tables.has_loaded(set)) {
            progress |= self.proto.open_retyped(set, true);
        }
        progress
    }
}
