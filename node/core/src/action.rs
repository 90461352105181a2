//! The effects that the protocol requests. The shell executes them in order.

use ringfleet_abi::{Control, DeviceIndex, Epoch, Incarnation, NodeId, ShardId};
use ringfleet_control::migration::MigrationReport;
use ringfleet_proto::durable::ShardImage;
use ringfleet_proto::outbound::TrunkRows;
use ringfleet_proto::peer::{CloseReason, Lane, LinkId};

/// An effect, as data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Write one frame. Frames of one lane are written in order; give the buffer back with [`crate::NodeProto::recycle`].
    Send {
        /// The link to send over.
        link: LinkId,
        /// The stream of that link.
        lane: Lane,
        /// The frame, without a length prefix.
        frame: Vec<u8>,
    },
    /// Write the frames of these rows to the data lane, in order with those of [`Action::Send`].
    SendRows {
        /// The link to send over.
        link: LinkId,
        /// Making its frames copies the rows, which another thread may do.
        rows: Box<TrunkRows>,
    },
    /// Open a data connection; report [`crate::NodeProto::link_up`] or [`crate::NodeProto::connect_failed`].
    Connect {
        /// The node to connect to.
        node: NodeId,
        /// The incarnation of that node.
        incarnation: Incarnation,
        /// The node's address, as `host:port`.
        addr: String,
    },
    /// Close a link. It counts as down from now on; no [`crate::NodeProto::link_down`] is needed, though harmless.
    Close {
        /// The link to close.
        link: LinkId,
        /// The reason that the peer is given.
        reason: CloseReason,
    },
    /// Submit a control. Controls of one device are submitted in the order given.
    Device {
        /// The device that gets the command.
        device: DeviceIndex,
        /// The command.
        control: Control,
    },
    /// Give a device an image and submit [`Control::Restore`], in order with other controls.
    Restore {
        /// The device that gets the image.
        device: DeviceIndex,
        /// The shard.
        shard: ShardId,
        /// The epoch of the shard's assignment.
        epoch: Epoch,
        /// The shard's actors and timers.
        image: ShardImage,
        /// How the delays of the timers are to be changed.
        timers: RestoreTimers,
    },
    /// Tell the coordinator about a migration.
    ReportMigration(MigrationReport),
    /// Fetch a view that a peer has seen, and that is newer than this node's.
    NeedView {
        /// An index that would do.
        index: u64,
    },
    /// Tell the coordinator that this shard is flushed and no longer executed.
    ReportReleased {
        /// The released shard.
        shard: ShardId,
        /// The residence that ended.
        epoch: Epoch,
    },
    /// Tell the coordinator that a device was lost, or is back, after everything that was reported before.
    ReportDevice {
        /// The device, as coordinators number it.
        device: DeviceIndex,
        /// The device's generation within this incarnation, from 1: the one that was lost, or the new one.
        generation: u32,
        /// Whether the device is up.
        up: bool,
    },
    /// Tell the coordinator that the view of this index is in effect here.
    ReportApplied {
        /// The placement index.
        index: u64,
    },
    /// Tell the coordinator that no handler here can miss a set up to this one.
    ReportRouted {
        /// The set with the highest such id.
        set: ringfleet_abi::SetId,
    },
    /// A device could not make the shard resident: log it and report it.
    AssignFailed {
        /// The device.
        device: DeviceIndex,
        /// The shard.
        shard: ShardId,
        /// The residence that failed.
        epoch: Epoch,
    },
    /// The view says that this incarnation is dead (C2). Forget everything and join anew; nothing is accepted or sent any more.
    Fenced,
}

/// The treatment of an image's timers in a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreTimers {
    /// The timers occupy their slots and must not fire.
    Parked,
    /// The timers run.
    Running {
        /// Time to subtract from each delay; never more than has passed since the capture.
        elapsed_ms: u32,
    },
}
