//! Reads a checkpoint's [shadow](ringfleet_abi::shadow) from the devices as its upload asks for each image, so host memory holds only a few.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::{DeviceIndex, ShadowStep, ShardId, Status};
use ringfleet_env::{BoxFuture, Instant};
use ringfleet_gpu::image::shadow::Deferred;
use ringfleet_gpu::image::{Image, Images};
use ringfleet_node_core::NodeProto;
use ringfleet_node_core::jobs::ShadowCut;
use ringfleet_proto::durable::ShardImage;
use ringfleet_proto::durable::{Part, ShardCut};
use ringfleet_store::{ImageSource, StoreError};
use tokio::sync::oneshot;

use super::Outcome;
use super::context::Context;

/// How long a device may take for one image.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A ticket, a device, and a shard or the messages.
type ReadId = (u64, DeviceIndex, Option<ShardId>);

/// What an upload asks of the agent's loop.
pub(super) enum Request {
    /// The sender is dropped if the read fails.
    Read(ReadId, oneshot::Sender<Deferred>),
    Drop(u64),
}

/// The loop's side: the reads that devices have not answered.
#[derive(Default)]
pub(super) struct Reads(BTreeMap<ReadId, oneshot::Sender<Deferred>>);

impl Reads {
    pub(super) fn handle_request(&mut self, request: Request, proto: &mut NodeProto) {
        match request {
            Request::Read(id @ (ticket, device, shard), answer) => {
                self.0.extend(proto.read_shadow(ticket, device, shard).then_some((id, answer)));
            }
            Request::Drop(ticket) => {
                self.0.retain(|id, _| id.0 != ticket);
                proto.drop_shadow(ticket);
            }
        }
    }

    /// Returns false if the status answers no read.
    pub(super) fn handle_status(&mut self, device: DeviceIndex, images: &Images, status: Status) -> bool {
        let Status::Shadow { ticket, step: ShadowStep::Read(shard), is_done } = status else { return false };
        let read = images.take_read(ticket, shard).filter(|_| is_done);
        if let (Some(answer), Some(read)) = (self.0.remove(&(ticket, device, shard)), read) {
            // The upload may have been cancelled.
            let _ = answer.send(read);
        }
        true
    }
}

/// The upload's side. Dropping it frees the shadow.
pub(super) struct ShadowReader {
    context: Arc<Context>,
    cut: Arc<ShadowCut>,
    began: Instant,
}

impl ShadowReader {
    pub(super) fn new(context: &Arc<Context>, cut: ShadowCut) -> Self {
        Self { context: context.clone(), cut: Arc::new(cut), began: context.common.env.now() }
    }

    /// Adds the messages that were in the devices to the part. Call it before any image is read: a GPU of a group that is lost earlier
    /// gives no messages, which only its missing images show.
    pub(super) async fn add_messages(&self, mut part: Part) -> Result<Part, StoreError> {
        for device in BTreeSet::from_iter(self.cut.homes.values().copied()) {
            let (read, cut) = (self.read(device, None).await?, self.cut.clone());
            let channels = self.context.common.env.run_blocking(move || cut.channels_of(read.finish().bytes())).await;
            part.channels.extend(channels.ok_or_else(|| failure(None, "they are malformed"))?);
        }
        Ok(part)
    }

    async fn read(&self, device: DeviceIndex, shard: Option<ShardId>) -> Result<Deferred, StoreError> {
        let (answer, answered) = oneshot::channel();
        self.context.finish(Outcome::Shadow(Request::Read((self.cut.ticket, device, shard), answer)));
        match self.context.common.env.timeout(READ_TIMEOUT, answered).await {
            Ok(Ok(read)) => Ok(read),
            Ok(Err(_)) => Err(failure(shard, "the device was lost, or its actors needed the memory")),
            Err(_) => Err(failure(shard, "the device did not answer")),
        }
    }
}

impl ImageSource for ShadowReader {
    fn image<'a>(&'a self, cut: &'a ShardCut) -> BoxFuture<'a, Result<ShardImage, StoreError>> {
        Box::pin(async move {
            let (env, shard) = (&self.context.common.env, Some(cut.shard));
            let read = self.read(self.cut.homes[&cut.shard], shard).await?;
            let image: Image = env.run_blocking(move || read.finish()).await;
            if image.bytes().is_empty() {
                return Err(failure(shard, "its GPU was lost"));
            }
            let ((actors, timers), elapsed) = (image.counts(), env.now().saturating_since(self.began));
            self.context.count(|metrics| metrics.read_out_ns = elapsed.as_nanos() as u64);
            Ok(ShardImage { bytes: image.into_shared(), actors, timers })
        })
    }
}

impl Drop for ShadowReader {
    fn drop(&mut self) {
        self.context.finish(Outcome::Shadow(Request::Drop(self.cut.ticket)));
    }
}

fn failure(shard: Option<ShardId>, reason: &str) -> StoreError {
    let what = shard.map_or_else(|| "the messages in flight".to_owned(), |shard| format!("shard {shard}"));
    StoreError::Unusable(format!("cannot read the device's copy of {what}: {reason}"))
}
