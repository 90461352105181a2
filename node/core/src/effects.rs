//! The queue of actions that the shell has yet to execute, and a pool of frame buffers.

use std::collections::VecDeque;

use ringfleet_abi::DeviceIndex;
use ringfleet_proto::peer::{Lane, LinkId};
use ringfleet_proto::wire::streams::{Refusal, Response};

use crate::action::Action;
use crate::limits::SPARE_FRAMES_MAX;

#[derive(Debug, Default)]
pub(crate) struct Effects {
    actions: VecDeque<Action>,
    spare: Vec<Vec<u8>>,
}

impl Effects {
    #[inline]
    pub fn push(&mut self, action: Action) {
        self.actions.push_back(action);
    }

    pub fn extend(&mut self, action: Option<Action>) {
        self.actions.extend(action);
    }

    /// Queues a frame for a link's answer lane.
    pub fn answer(&mut self, link: LinkId, frame: Vec<u8>) {
        self.push(Action::Send { link, lane: Lane::Answers, frame });
    }

    /// Refuses a client's subscription or scan.
    pub fn refuse_request(&mut self, link: LinkId, id: u64, refusal: Refusal) {
        let mut frame = self.spare_frame();
        Response::Refused { id, refusal }.encode(&mut frame);
        self.answer(link, frame);
    }

    #[inline]
    pub fn pop(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    pub fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }

    /// Drops what is queued for a lost device, so that its replacement does not get it.
    pub fn cancel_for(&mut self, lost: DeviceIndex) {
        self.actions.retain(
            |action| !matches!(action, Action::Device { device, .. } | Action::Restore { device, .. } if *device == lost),
        );
    }

    /// An empty buffer, from the pool if it has one.
    pub fn spare_frame(&mut self) -> Vec<u8> {
        self.spare.pop().unwrap_or_default()
    }

    pub fn recycle(&mut self, mut frame: Vec<u8>) {
        if self.spare.len() < SPARE_FRAMES_MAX && frame.capacity() > 0 {
            frame.clear();
            self.spare.push(frame);
        }
    }
}
