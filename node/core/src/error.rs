//! The errors for which a node closes a link.

use ringfleet_proto::wire::WireError;

/// The reason why a link must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The bytes are no valid frame.
    #[error("malformed frame")]
    Wire(#[from] WireError),
    /// The link is not known, or was closed.
    #[error("a frame on a link that is not up")]
    UnknownLink,
    /// The frame is about another source than the link's (C11).
    #[error("the frame's sender does not match the link's identity")]
    WrongSource,
    /// The frame may not travel on this lane or between these peers.
    #[error("unexpected frame kind on this stream")]
    WrongLane,
    /// The shell went on reading data although it was told not to.
    #[error("too many frames are waiting for the directory or the lease")]
    TooManyHeld,
}
