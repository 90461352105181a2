//! Passes on the orders by which a group's workers give unread messages back (C3). They overtake held controls, which may be waiting
//! for a flush behind those messages.

use ringfleet_abi::Control;

use super::{GroupDevice, Member};

impl<M: Member + ?Sized> GroupDevice<M> {
    pub(super) fn submit_hand_back(&mut self, control: Control) {
        if let Control::SkipIngress { worker, until } = control {
            let (member, worker) = self.place(worker);
            self.hand_backs.push((member, Control::SkipIngress { worker, until }));
        } else {
            self.hand_backs.extend((0..self.members.len()).map(|member| (member, control)));
        }
        self.give_hand_backs();
    }

    /// Gives each member its orders in their sequence. Returns whether none is left, because no later control may overtake one.
    pub(super) fn give_hand_backs(&mut self) -> bool {
        let mut full = Vec::new();
        self.hand_backs.retain(|&(member, control)| {
            let Some(Some(device)) = self.members.get_mut(member) else { return false };
            let is_left = full.contains(&member) || device.submit(control).is_err();
            full.extend(is_left.then_some(member));
            is_left
        });
        self.hand_backs.is_empty()
    }
}
