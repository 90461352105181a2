//! Adapts the image of an arriving shard to this build's state layout.

use ringfleet_abi::SetId;
use ringfleet_actor::TypeRegistry;
use ringfleet_actor::loaded::ActorType;
use ringfleet_gpu::image::Image;
use ringfleet_proto::control::TypeReport;

use super::Agent;
use crate::packages::Catalog;
use crate::report::report_of;

impl Agent {
    /// Lets the agent accept shards from builds with an older layout of these types.
    pub(crate) fn with_types(mut self, types: TypeRegistry) -> Self {
        self.types = Catalog::new(types);
        self.packages.set_catalog(self.types.clone());
        self
    }

    /// The image in this build's layout. `None` if it has that already or cannot be converted. The device rejects a foreign layout,
    /// which aborts the migration before its commit.
    pub(super) fn converted(&self, set: SetId, image: &Image) -> Option<Image> {
        let set = self.view.as_ref()?.sets.iter().find(|known| known.set == set.0)?;
        let source = set.source_layouts.iter().find(|source| Some(source.layout_hash) == image.layout_hash())?;
        let ty = self.types.by_name(&set.actor_type).filter(|ty| ty.descriptor().layout_hash != source.layout_hash)?;
        convert_image(image, source, &ty).ok()
    }
}

/// Converts an image from the layout of `source` to that of `ty`, or says why that is impossible.
pub(crate) fn convert_image(image: &Image, source: &TypeReport, ty: &ActorType) -> Result<Image, String> {
    let fields = source.state_mapping(&report_of(ty))?;
    let converted = image.converted(ty.descriptor().layout_hash, &ty.initial(), &fields);
    converted.ok_or_else(|| "its image is corrupt".to_owned())
}
