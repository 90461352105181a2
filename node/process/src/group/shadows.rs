//! Shadows in a group (C5): every member gets each step, and the group answers when all that got it have.
//!
//! A member that is lost is not waited for. The images of its shards then read as empty, which fails the checkpoint.

use ringfleet_abi::{Control, ShadowStep, Status};
use ringfleet_device::image::Image;
use ringfleet_device::image::shadow::Deferred;

use super::{GroupDevice, Member};

/// A step that has not been answered.
#[derive(Debug)]
struct Request {
    ticket: u64,
    step: ShadowStep,
    /// By member.
    is_awaited: Vec<bool>,
    has_failed: bool,
    /// What members have read, if anything.
    parts: Vec<Image>,
}

#[derive(Debug, Default)]
pub(super) struct GroupShadows {
    requests: Vec<Request>,
}

impl GroupShadows {
    /// A control is about to be given to the members that are there.
    pub(super) fn note(&mut self, control: Control, is_there: impl Iterator<Item = bool>) {
        match control {
            Control::Shadow { ticket, step: step @ (ShadowStep::Halt | ShadowStep::Copy | ShadowStep::Read(_)) } => {
                let is_awaited = is_there.collect();
                self.requests.push(Request { ticket, step, is_awaited, has_failed: false, parts: Vec::new() });
            }
            Control::Shadow { step: ShadowStep::Proceed, .. } => {
                self.requests.retain(|request| matches!(request.step, ShadowStep::Read(_)));
            }
            _ => {}
        }
    }

    pub(super) fn forget_member(&mut self, member: usize) {
        for request in &mut self.requests {
            request.has_failed |= std::mem::take(&mut request.is_awaited[member]);
        }
    }
}

impl<M: Member + ?Sized> GroupDevice<M> {
    pub(super) fn note_shadow_answer(&mut self, member: usize, ticket: u64, step: ShadowStep, is_done: bool) {
        let read = match step {
            ShadowStep::Read(shard) => self.member(member).and_then(|it| it.images().take_read(ticket, shard)),
            _ => None,
        };
        let is_answered = |it: &&mut Request| (it.ticket, it.step) == (ticket, step) && it.is_awaited[member];
        let Some(request) = self.shadows.requests.iter_mut().find(is_answered) else { return };
        request.is_awaited[member] = false;
        request.has_failed |= !is_done;
        request.parts.extend(read.map(|read| read.finish()).filter(|part| !part.bytes().is_empty()));
    }

    /// The next step that all members have answered.
    pub(super) fn poll_shadow_answer(&mut self) -> Option<Status> {
        let at = self.shadows.requests.iter().position(|request| !request.is_awaited.contains(&true))?;
        let Request { ticket, step, has_failed, parts, .. } = self.shadows.requests.remove(at);
        if let ShadowStep::Read(shard) = step {
            // One member has a shard. Each has the messages that its own actors sent.
            let join = move || match &parts[..] {
                [only] => only.clone(),
                _ => Vec::from_iter(parts.iter().map(Image::bytes)).concat().into(),
            };
            self.images.put_read(ticket, shard, Deferred::new(join));
        }
        Some(Status::Shadow { ticket, step, is_done: !has_failed })
    }
}
