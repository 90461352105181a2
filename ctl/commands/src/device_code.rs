//! What `check`, `codegen` and `compile` share: the actor types and GPU architectures to generate code for.

use std::collections::BTreeMap;
use std::path::Path;

use clap::{Args, ValueEnum};
use ringfleet_actor::TypeDescriptor;
use ringfleet_actor::loaded::{Loaded, interpret};
use ringfleet_actor::package::EXTENSION;
use ringfleet_gpu::cuda::types::{device_type, uploaded_device_type};
use ringfleet_kernels::{Arch, DeviceType, Geometry, Unit, Variant};
use serde::Serialize;

use crate::error::{CtlError, CtlResult};

/// A supported GPU architecture.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(into = "String")]
pub(crate) enum Target {
    /// T4, RTX 20
    #[value(name = "sm_75")]
    Sm75,
    /// A100
    #[value(name = "sm_80")]
    Sm80,
    /// A10, RTX 30
    #[value(name = "sm_86")]
    Sm86,
    /// L4, L40S, RTX 40
    #[value(name = "sm_89")]
    Sm89,
    /// H100, H200
    #[value(name = "sm_90")]
    Sm90,
    /// B200
    #[value(name = "sm_100")]
    Sm100,
    /// RTX 50
    #[value(name = "sm_120")]
    Sm120,
}

impl Target {
    /// The compute capability, and the multiprocessors and KiB of shared memory of its largest common GPU.
    fn gpu(self) -> (Arch, u32, u32) {
        let (major, minor, multiprocessors, shared_kib) = match self {
            Self::Sm75 => (7, 5, 40, 64),
            Self::Sm80 => (8, 0, 108, 163),
            Self::Sm86 => (8, 6, 84, 99),
            Self::Sm89 => (8, 9, 142, 99),
            Self::Sm90 => (9, 0, 132, 227),
            Self::Sm100 => (10, 0, 148, 227),
            Self::Sm120 => (12, 0, 188, 99),
        };
        (Arch { major, minor }, multiprocessors, shared_kib)
    }

    pub(crate) fn capability(self) -> (u32, u32) {
        let (Arch { major, minor }, ..) = self.gpu();
        (major, minor)
    }

    pub(crate) fn geometry(self) -> Geometry {
        let (_, multiprocessors, shared_kib) = self.gpu();
        let geometry = Geometry::for_multiprocessors(multiprocessors).fit_shared_memory(shared_kib << 10);
        geometry.expect("a single GPU's kernel fits 64 KiB")
    }

    /// Whether `f64` arithmetic runs at 1/32 of the rate of `f32` or less, and not at half of it.
    pub(crate) fn has_slow_f64(self) -> bool {
        matches!(self, Self::Sm75 | Self::Sm86 | Self::Sm89 | Self::Sm120)
    }

    /// One type's handlers, alone.
    pub(crate) fn handler_unit(self, ty: &DeviceType) -> CtlResult<Unit> {
        Unit::of_handler(&self.geometry(), self.gpu().0, ty)
            .map_err(|error| CtlError::failed(format!("generating {} for {self}", ty.name), error))
    }

    /// The persistent kernel with these types.
    pub(crate) fn kernel_unit(self, types: &[DeviceType]) -> CtlResult<Unit> {
        Unit::new(&self.geometry(), self.gpu().0, Variant::default(), types)
            .map_err(|error| CtlError::failed(format!("generating the kernel for {self}"), error))
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Arch { major, minor }, ..) = self.gpu();
        write!(f, "sm_{major}{minor}")
    }
}

impl From<Target> for String {
    fn from(target: Target) -> Self {
        target.to_string()
    }
}

#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// Actor types of this binary, or files of packages [default: all of this binary].
    #[arg(value_name = "TYPE")]
    types: Vec<String>,
    /// GPU architectures, separated by commas.
    #[arg(long, value_name = "LIST", value_enum, value_delimiter = ',', default_value = "sm_90")]
    arch: Vec<Target>,
}

impl Selection {
    pub(crate) fn of(types: Vec<String>) -> Self {
        Self { types, arch: Vec::new() }
    }

    pub(crate) fn targets(&self) -> Vec<Target> {
        let mut targets = self.arch.clone();
        targets.sort();
        targets.dedup();
        targets
    }

    /// The selected names that are neither linked types nor files of packages.
    pub(crate) fn unknown<'a>(&'a self, linked: &'a [&'static TypeDescriptor]) -> impl Iterator<Item = &'a String> {
        self.not_linked(linked).filter(|name| Path::new(name).extension().is_none_or(|it| it != EXTENSION))
    }

    fn not_linked<'a>(&'a self, linked: &'a [&'static TypeDescriptor]) -> impl Iterator<Item = &'a String> {
        self.types.iter().filter(|name| linked.iter().all(|ty| ty.name != *name))
    }

    /// The device code of the selected types: the linked ones by name, and then packages, of which `uploaded` has those that are not
    /// files. A type written without the macros has none, and is left out unless it is named.
    pub(crate) fn types(
        &self,
        linked: &[&'static TypeDescriptor],
        uploaded: &BTreeMap<String, Vec<u8>>,
    ) -> CtlResult<Vec<DeviceType>> {
        const ATTEMPT: &str = "generating device code";
        let mut linked = linked.to_vec();
        linked.sort_by_key(|ty| ty.name);
        if let Some(unknown) = self.unknown(&linked).find(|name| !uploaded.contains_key(*name)) {
            let known: Vec<&str> = linked.iter().map(|ty| ty.name).collect();
            let cause = format!("actor type {unknown} is not in this build; it has {}", known.join(", "));
            return Err(CtlError::usage(ATTEMPT, cause));
        }
        let packaged = self.not_linked(&linked).map(|name| {
            let bytes = match uploaded.get(name) {
                Some(bytes) => bytes.clone(),
                None => crate::cmd::uploads::read(Path::new(name))?.0,
            };
            let code = Loaded::new(&bytes, interpret).map_err(|cause| CtlError::failed(ATTEMPT, cause))?;
            uploaded_device_type(&code).map_err(|error| CtlError::failed(ATTEMPT, error))
        });
        let packaged = packaged.collect::<CtlResult<Vec<_>>>()?;
        linked.retain(|ty| match self.types.is_empty() {
            true => !ty.code.tree.is_empty(),
            false => self.types.iter().any(|name| name == ty.name),
        });
        if linked.is_empty() && packaged.is_empty() {
            return Err(CtlError::failed(ATTEMPT, "this build has no actor type that runs on GPUs"));
        }
        let linked = linked.iter().map(|ty| device_type(ty).map_err(|error| CtlError::failed(ATTEMPT, error)));
        linked.chain(packaged.into_iter().map(Ok)).collect()
    }
}
