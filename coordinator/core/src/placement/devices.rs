//! Devices that are lost and come back while their node lives (C2, C10).
//!
//! ```text
//!   Join --> up, generation 1 --lost 1--> down --back 2--> up, generation 2 --lost 2--> ...
//!                              |              '--lost or back of an older generation: passed over
//!                              '--back 2 (the loss was not heard)--> as lost 1, back 2
//! ```
//! What lived on a lost device is vacated and placed anew like what lived on a lost node: at the next epoch, empty, on any device
//! that is up; on this one only after it is back. The node keeps its incarnation, and its other devices keep their shards.
//!
//! No residence outlives its device: whoever marks a device as lost vacates its shards in the same record, and shards are only settled
//! on devices that are up. So a residence began after its device's [`DeviceState::since_index`].

use super::{Context, Placement};
use crate::changes::Part;
use crate::outcome::bad;
use ringfleet_control::Refusal;

record! {
    /// One device of a live member.
    #[derive(Copy)]
    pub struct DeviceState {
        /// Its start within the incarnation, from 1.
        pub generation: u32,
        /// Whether that one is up.
        pub up: bool,
        /// The record that made it so.
        pub since_index: u64,
    }
}

impl DeviceState {
    /// A device that came with its node's join.
    #[must_use]
    pub(super) const fn joined(index: u64) -> Self {
        Self { generation: 1, up: true, since_index: index }
    }
}

impl Placement {
    /// A device's loss or return, by its node's word. What is older than what is known is passed over, as is everything of an incarnation
    /// that is gone. Returns whether the device has changed; its shards are then pending.
    pub(crate) fn device_changed(
        &mut self,
        incarnation: u64,
        device: u16,
        generation: u32,
        up: bool,
        cx: &mut Context<'_>,
    ) -> Result<bool, Refusal> {
        let Some(member) = self.members.live_mut(incarnation) else {
            return Ok(false);
        };
        let (node, name, count) = (member.node, member.name.clone(), member.device_states.len());
        let Some(state) = member.device_states.get_mut(usize::from(device)) else {
            return bad(format!("node `{name}` has {count} devices and reports device {device}"));
        };
        let before = *state;
        if generation < before.generation || (generation == before.generation && up == before.up) {
            return Ok(false);
        }
        if generation == before.generation && up {
            return bad(format!(
                "generation {generation} of device {device} of node `{name}` is lost; a device that is back has a new generation"
            ));
        }
        *state = DeviceState { generation, up, since_index: cx.index };
        cx.note(Part::Member(node));
        if before.up {
            self.orphan_shards(|owner| owner.incarnation == incarnation && owner.device == device, cx);
        }
        if up {
            self.capacity_added(cx.index);
        }
        Ok(true)
    }
}
