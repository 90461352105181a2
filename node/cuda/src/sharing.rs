//! The settings for how the workers of a GPU share work: stealing, and thread-block clusters.

use ringfleet_kernels::wide::Reach;

use super::error::CudaError;

const STEALING_VARIABLE: &str = "RINGFLEET_GPU_STEALING";
const CLUSTERS_VARIABLE: &str = "RINGFLEET_GPU_CLUSTERS";

fn value_of(variable: &str) -> String {
    super::safe_mode::switch(variable).unwrap_or_default().to_string_lossy().into_owned()
}

/// How far the environment lets the chunks of a parallel loop travel.
pub(crate) fn steal_reach() -> Result<Reach, CudaError> {
    reach_of(&value_of(STEALING_VARIABLE))
}

/// Whether the environment lets any worker steal from another.
///
/// # Errors
/// [`CudaError::Setting`].
pub fn steals() -> Result<bool, CudaError> {
    Ok(steal_reach()? == Reach::Grid || (steal_reach()? == Reach::Cluster && wants_clusters()?))
}

fn reach_of(value: &str) -> Result<Reach, CudaError> {
    match value {
        "block" => Ok(Reach::Block),
        "cluster" => Ok(Reach::Cluster),
        "" | "grid" => Ok(Reach::Grid),
        _ => Err(CudaError::Setting {
            variable: STEALING_VARIABLE,
            value: value.into(),
            allowed: "block, cluster or grid",
        }),
    }
}

/// Whether the environment asks for kernels with thread-block clusters.
///
/// # Errors
/// [`CudaError::Setting`].
pub fn wants_clusters() -> Result<bool, CudaError> {
    clusters_of(&value_of(CLUSTERS_VARIABLE))
}

fn clusters_of(value: &str) -> Result<bool, CudaError> {
    match value {
        "on" => Ok(true),
        "" | "off" => Ok(false),
        _ => Err(CudaError::Setting { variable: CLUSTERS_VARIABLE, value: value.into(), allowed: "on or off" }),
    }
}

/// Whether the kernels of a GPU with this compute capability get clusters.
pub(crate) fn has_clusters((major, minor): (u32, u32)) -> Result<bool, CudaError> {
    match wants_clusters()? {
        true if major < 9 => Err(CudaError::unsupported(format!(
            "{CLUSTERS_VARIABLE}=on needs compute capability 9.0, and this GPU has {major}.{minor}"
        ))),
        wanted => Ok(wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stealing_reaches_the_grid_without_clusters_by_default_and_a_wrong_value_names_the_right_ones() {
        assert_eq!((reach_of(""), clusters_of("")), (Ok(Reach::Grid), Ok(false)));
        assert_eq!((reach_of("block"), clusters_of("on")), (Ok(Reach::Block), Ok(true)));
        let error = reach_of("on").expect_err("no reach").to_string();
        assert_eq!(error, "RINGFLEET_GPU_STEALING is `on`; it can be block, cluster or grid");
        assert!(clusters_of("2").is_err());
    }
}
