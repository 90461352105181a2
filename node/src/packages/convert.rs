//! Converts images from one version of an uploaded type to another.

use ringfleet_actor::loaded::{Converter, Loaded, explain};
use ringfleet_gpu::image::Image;
use ringfleet_ir::package::{Options, Package, Plan};
use ringfleet_proto::control::packages::{ChangeOptions, PackageBytes, StoredPackage, Succession};

use super::catalog::Current;

/// What an operator's options mean for a [`Plan`].
#[must_use]
pub fn plan_options(options: &ChangeOptions, is_rollback: bool) -> Options {
    Options { renames: options.renames.clone(), may_drop: options.allow_drop, is_rollback }
}

/// The plan from a package to a loaded version, unless it is refused.
pub(super) fn plan(old: &PackageBytes, new: &Loaded, succession: &Succession) -> Result<Plan, String> {
    let old = Package::from_bytes(&old.0).map_err(|error| explain(&error))?;
    let plan = Plan::between(&old, new.package(), &plan_options(&succession.options, succession.is_rollback));
    plan.problem.as_ref().map(ToString::to_string).map_or(Ok(plan), Err)
}

/// The plan from a checkpoint's version to the one that runs. What the operator has said counts only for the change that it was said of.
pub(crate) fn plan_from_stored(stored: &StoredPackage, current: &Current) -> Result<Plan, String> {
    let said = current.succession.clone().filter(|it| it.from == stored.version.digest);
    plan(&stored.package, &current.code, &said.unwrap_or_default())
}

pub(crate) fn convert(image: &Image, plan: &Plan, new: &Loaded) -> Result<Image, String> {
    let (ty, mut converter) = (new.descriptor(), Converter::new(plan, new));
    let mut failure = "its image is corrupt".to_owned();
    let converted = image.with_states(ty.layout_hash, ty.state_bytes, |key, old, state| {
        converter.convert(key, old, state).map_err(|cause| failure = cause).ok()
    });
    converted.ok_or(failure)
}
