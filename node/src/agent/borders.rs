//! The agent's part of the border between tenants (C11).

use super::Agent;

impl Agent {
    /// Brings the protocol's refusals on their way to the audit log.
    pub(super) fn report_trespasses(&mut self) {
        for trespass in self.proto.take_trespasses() {
            if let Some(link) = self.links.get(&trespass.link) {
                self.shared.gate.note_trespass(&self.env, &link.credential(), trespass.action, &trespass.set);
            }
        }
    }
}
