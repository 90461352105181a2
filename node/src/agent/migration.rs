//! The agent's part of migration: it passes images between devices and the protocol.

use std::sync::atomic::Ordering;

use ringfleet_abi::limits::TIMER_DELAY_MS_MAX;
use ringfleet_abi::{Control, DeviceIndex, Epoch, ShardId, Status};
use ringfleet_gpu::image::Image;
use ringfleet_node_core::NodeProto;
use ringfleet_node_core::RestoreTimers;
use ringfleet_proto::durable::ShardImage;

use super::Agent;
use crate::pump::Pump;

/// Takes the image that a status refers to away from the device, and gives a captured one to the protocol.
pub(super) fn collect_image(proto: &mut NodeProto, pump: &Pump, status: Status) {
    match status {
        Status::Captured { shard, .. } => {
            let image = pump.images().take(shard).unwrap_or_default();
            let (actors, timers) = image.counts();
            let is_last = image.piece().is_last;
            let image = ShardImage { bytes: image.into_shared(), actors, timers };
            if is_last {
                proto.handle_captured(pump.index(), shard, image);
            } else {
                proto.handle_captured_piece(shard, image);
            }
        }
        Status::Restored { shard, .. } | Status::TransferFailed { shard, .. } => drop(pump.images().take(shard)),
        _ => {}
    }
}

/// Takes the time that has passed off the delays of an image's timers.
pub(crate) fn age_image(image: ShardImage, elapsed_ms: u32) -> ShardImage {
    let aged = Image::from_shared(image.bytes).with_timer_delays(|delay_ms| delay_ms.saturating_sub(elapsed_ms));
    ShardImage { bytes: aged.into_shared(), ..image }
}

impl Agent {
    pub(super) fn restore(
        &self,
        device: DeviceIndex,
        shard: ShardId,
        epoch: Epoch,
        image: ShardImage,
        timers: RestoreTimers,
    ) {
        let Some(pump) = self.devices.pump(device) else { return };
        let image = Image::from_shared(image.bytes);
        let image = self.converted(shard.set, &image).unwrap_or(image).with_timer_delays(|delay_ms| match timers {
            RestoreTimers::Parked => TIMER_DELAY_MS_MAX,
            RestoreTimers::Running { elapsed_ms } => delay_ms.saturating_sub(elapsed_ms),
        });
        let digest = image.digest();
        pump.images().put(shard, image);
        pump.submit(Control::Restore { shard, epoch, digest });
    }

    /// A node that is stopping loses what has not left in time, so its migrations take no rests.
    pub(super) fn pace_migrations(&mut self) {
        if self.shared.stopping.load(Ordering::Relaxed) {
            self.proto.hurry_migrations();
        }
    }
}
