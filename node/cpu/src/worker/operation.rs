//! Operations on an actor that the worker answers itself: inspection and restart (see [`ringfleet_abi::operation`]).
#![allow(unsafe_code)]

use ringfleet_abi::limits::{PAYLOAD_BYTES_MAX, STATE_ALIGN};
use ringfleet_abi::operation::{ActorReport, OPERATION_INSPECT};
use ringfleet_abi::{Envelope, Failure, Flags};

use super::Core;
use super::answer::Origin;
use super::execute::{failure_of, state_of};

impl Core {
    #[cold]
    pub(super) fn operate(&mut self, request: &Envelope, origin: Origin) {
        let ty = match self.sets.open_shard(request) {
            Ok((_, _, ty)) => ty,
            Err(reason) => return self.reject(request, origin, reason, Failure::default()),
        };
        self.accept(request, origin);
        self.out.counters.handled += 1;
        let found = self.find_live(request);
        // SAFETY: a slot of a resident shard, see `SlotRef`.
        let stamp = found.map_or(0, |slot| unsafe { slot.header.as_ref() }.hlc());
        let hlc = stamp.max(request.hlc).max(self.now_hlc) + 1;
        let failure = found.and_then(failure_of);
        let mut state = Vec::new();
        match found {
            Some(slot) if request.kind == OPERATION_INSPECT => {
                // SAFETY: the slot is laid out for `ty`, and no handler runs.
                state.extend_from_slice(unsafe { state_of(slot, ty) });
                state.resize(ty.state_bytes.max(1).next_multiple_of(STATE_ALIGN), 0);
            }
            Some(slot) if failure.is_some() => {
                // SAFETY: as above.
                unsafe {
                    (*slot.header.as_ptr()).set_hlc(hlc);
                    (*slot.keep.as_ptr()).window = 0;
                }
                self.restart(request, slot, ty);
            }
            _ => {}
        }
        let report = ActorReport {
            stamp,
            failure: failure.unwrap_or_default().pack(),
            failed: failure.is_some().into(),
            state_bytes: state.len() as u32,
        };
        let parts = state.chunks(PAYLOAD_BYTES_MAX).map(|part| (Flags::PARTIAL_REPLY, part));
        for (flags, payload) in parts.chain([(Flags::REPLY, bytemuck::bytes_of(&report))]) {
            let reply = Envelope::new(request.to(), request.from(), request.kind, flags, payload);
            self.out.counters.sent += 1;
            self.out.send(&self.sets, &Envelope { hlc, ..reply.expect("parts and the report fit one slot") });
        }
    }
}
