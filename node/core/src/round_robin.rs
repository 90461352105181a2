//! Round-robin reading of data frames from links (C9).
//!
//! When all workers are busy, a node has room for only an occasional frame ([`crate::NodeProto::can_read_data`]). A fixed order would give all
//! of that room to the first link. So each turn of the shell resumes at the link where the last one stopped.

use ringfleet_proto::peer::LinkId;

use crate::limits::LINK_FRAMES_PER_TURN;

/// The order in which links are read.
#[derive(Debug, Default)]
pub struct RoundRobin {
    /// The link that was read last.
    last: LinkId,
    /// Links that may have more frames, in this turn.
    waiting: Vec<LinkId>,
}

impl RoundRobin {
    /// Begins a turn: these links have frames, in ascending order.
    pub fn begin(&mut self, with_frames: impl Iterator<Item = LinkId>) {
        self.waiting.clear();
        self.waiting.extend(with_frames);
        let next = self.waiting.partition_point(|link| *link <= self.last);
        self.waiting.rotate_left(next);
    }

    /// Calls `read` for each link in rotation. `read` returns whether it took a frame; if not, the link is left for the next turn.
    /// Returns whether any frame was taken.
    pub fn read(&mut self, mut read: impl FnMut(LinkId) -> bool) -> bool {
        let mut progress = false;
        for _ in 0..LINK_FRAMES_PER_TURN {
            self.waiting.retain(|&link| {
                let taken = read(link);
                if taken {
                    (self.last, progress) = (link, true);
                }
                taken
            });
        }
        progress
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_get_equal_shares_of_the_room_for_frames() {
        const TURNS: usize = 100;
        for room in 1..30 {
            let (mut round_robin, mut taken) = (RoundRobin::default(), [0; 3]);
            for _ in 0..TURNS {
                let mut left = room;
                round_robin.begin((0..3).map(LinkId));
                round_robin.read(|link| {
                    let has_room = left > 0;
                    left -= usize::from(has_room);
                    taken[link.0 as usize] += usize::from(has_room);
                    has_room
                });
            }
            assert_eq!(taken.iter().sum::<usize>(), TURNS * room.min(3 * LINK_FRAMES_PER_TURN));
            assert!(taken.iter().all(|of_one| taken[0].abs_diff(*of_one) <= 1), "C9: {taken:?}, room for {room}");
        }
    }
}
