//! Which namespaces are tenants.

use ringfleet_link::check_name;
use ringfleet_proto::control::document::TENANT_DEFAULT;

#[derive(Clone, clap::Args)]
pub struct Namespaces {
    /// Further namespaces, separated by commas. Each is the tenant of its name; the own namespace is the tenant `default`.
    #[arg(long, value_delimiter = ',', value_name = "LIST", value_parser = tenant)]
    pub tenants: Vec<String>,
}

fn tenant(name: &str) -> Result<String, String> {
    check_name(name).map_err(|error| error.to_string())?;
    if name == TENANT_DEFAULT {
        return Err(format!("the tenant `{TENANT_DEFAULT}` belongs to the cluster's own namespace"));
    }
    Ok(name.to_owned())
}
