//! Checkpoints and journals in object storage.
