//! The name of a process in its certificate.

use std::{fmt, str::FromStr};

use rustls_pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::{CertificateFault, Role, Tenancy};

/// The longest name of a cluster or process; a longer one is refused when it is made and when it
/// is read. Names appear in metrics, file names and Kubernetes objects, whose limit this is.
pub const NAME_BYTES_MAX: usize = 63;

/// What every identity begins with.
const SPIFFE_PREFIX: &str = "spiffe://ringfleet/";

/// Who a process is: `spiffe://ringfleet/<cluster>/<role>/<name>` and its [`Tenancy`], the only URI
/// among the alternative names of its certificate.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PeerId {
    cluster: String,
    role: Role,
    name: String,
    tenancy: Box<Tenancy>,
}

/// A name that cannot stand in an identity.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "name {name:?} is not 1 to {NAME_BYTES_MAX} lower-case letters, digits, '-', '_' or '.' \
     that begin with a letter or digit"
)]
pub struct BadName {
    /// The name as it was given, shortened.
    pub name: String,
}

/// Checks the name of a cluster or process.
pub fn check_name(name: &str) -> Result<(), BadName> {
    let alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let begins_well = name.bytes().next().is_some_and(alphanumeric);
    if begins_well
        && name.len() <= NAME_BYTES_MAX
        && name.bytes().all(|byte| alphanumeric(byte) || matches!(byte, b'-' | b'_' | b'.'))
    {
        return Ok(());
    }
    Err(BadName { name: name.chars().take(NAME_BYTES_MAX + 1).collect() })
}

impl PeerId {
    /// An identity of these parts.
    pub fn new(cluster: &str, role: Role, name: &str) -> Result<Self, BadName> {
        check_name(cluster)?;
        check_name(name)?;
        Ok(Self { cluster: cluster.to_owned(), role, name: name.to_owned(), tenancy: Box::default() })
    }

    pub(crate) fn with_tenancy(self, tenancy: Tenancy) -> Result<Self, String> {
        tenancy.check(self.role)?;
        Ok(Self { tenancy: Box::new(tenancy), ..self })
    }

    /// Its tenant, and what it may reach there.
    #[doc(hidden)]
    pub fn tenancy(&self) -> &Tenancy {
        &self.tenancy
    }

    /// `TENANT/NAME`, or its name in the tenant `default`.
    #[doc(hidden)]
    pub fn full_name(&self) -> String {
        self.tenancy.tenant.as_ref().map_or_else(|| self.name.clone(), |tenant| format!("{tenant}/{}", self.name))
    }

    /// The cluster it belongs to.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Its role.
    pub fn role(&self) -> Role {
        self.role
    }

    /// Its name, unique within cluster, tenant and role.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The identity in a certificate. Says nothing about whether the certificate is genuine.
    pub fn of_certificate(certificate: &CertificateDer<'_>) -> Result<Self, CertificateFault> {
        let bad = |what: String| CertificateFault::BadIdentity(what);
        let (rest, certificate) =
            X509Certificate::from_der(certificate).map_err(|e| bad(format!("cannot be parsed: {e}")))?;
        if !rest.is_empty() {
            return Err(bad("has trailing bytes".to_owned()));
        }
        let names = certificate
            .subject_alternative_name()
            .map_err(|e| bad(format!("has unreadable alternative names: {e}")))?
            .ok_or_else(|| bad("has no alternative names".to_owned()))?;
        let mut uris = names.value.general_names.iter().filter_map(|name| match name {
            GeneralName::URI(uri) => Some(*uri),
            _ => None,
        });
        // With two of them, two readers could each believe in another one.
        match (uris.next(), uris.next()) {
            (Some(uri), None) => uri.parse().map_err(bad),
            (None, _) => Err(bad("has no uri".to_owned())),
            (Some(_), Some(_)) => Err(bad("has more than one uri".to_owned())),
        }
    }
}

/// The SHA-256 of a certificate's `SubjectPublicKeyInfo`, in hex, by which it is revoked. `None` if it cannot be parsed.
#[doc(hidden)]
pub fn key_digest(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let digest = ring::digest::digest(&ring::digest::SHA256, certificate.public_key().raw);
    Some(digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
}

/// The attribute `description` of a subject.
pub(crate) const DESCRIPTION: [u64; 4] = [2, 5, 4, 13];
/// In that attribute, it precedes the time of issue.
pub(crate) const ISSUED_PREFIX: &str = "issued_ms=";

/// When a certificate was issued at the earliest, in milliseconds since 1970: as its subject says, or else when it became valid. 0 if it
/// cannot be parsed.
#[doc(hidden)]
pub fn issued_ms(certificate: &CertificateDer<'_>) -> u64 {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return 0 };
    let attributes = certificate.subject().iter_attributes();
    let mut descriptions = attributes.filter(|it| it.attr_type().iter().is_some_and(|arcs| arcs.eq(DESCRIPTION)));
    let stated = descriptions.find_map(|it| it.as_str().ok()?.strip_prefix(ISSUED_PREFIX)?.parse().ok());
    let valid_s = u64::try_from(certificate.validity().not_before.timestamp()).unwrap_or(0);
    stated.unwrap_or(valid_s.saturating_mul(1000))
}

impl fmt::Display for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SPIFFE_PREFIX}{}/{}/{}{}", self.cluster, self.role, self.name, self.tenancy)
    }
}

impl FromStr for PeerId {
    /// One line that follows "certificate".
    type Err = String;

    fn from_str(uri: &str) -> Result<Self, String> {
        // Text from outside goes into logs: quoted and bounded.
        let shown = || uri.chars().take(200).collect::<String>();
        let path = uri.strip_prefix(SPIFFE_PREFIX).ok_or_else(|| format!("is of a foreign kind: {:?}", shown()))?;
        let mut parts = path.split('/');
        let (Some(cluster), Some(role), Some(name)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(format!("is not <cluster>/<role>/<name>: {:?}", shown()));
        };
        let role = Role::parse(role).ok_or_else(|| format!("has an unknown role: {:?}", shown()))?;
        let tenancy = Tenancy::parse(parts).ok_or_else(|| format!("is not <cluster>/<role>/<name>: {:?}", shown()))?;
        let peer = Self::new(cluster, role, name).map_err(|e| format!("has a bad name: {e}"))?;
        peer.with_tenancy(tenancy).map_err(|cause| format!("has a bad tenant or limit: {cause}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_the_parse_of_its_text() {
        let id = PeerId::new("prod-1", Role::Node, "n1.rack_2").unwrap();
        assert_eq!(id.to_string(), "spiffe://ringfleet/prod-1/node/n1.rack_2");
        assert_eq!(id.to_string().parse(), Ok(id));
        for rest in ["tenant/shop", "tenant/shop/set/A/set/b/topic/t", "topic/t", "all-tenants"] {
            let uri = format!("spiffe://ringfleet/c/client/n/{rest}");
            assert_eq!(uri.parse::<PeerId>().unwrap().to_string(), uri);
        }
    }

    #[test]
    fn anything_else_is_refused() {
        for uri in [
            "",
            "spiffe://ringfleet/",
            "spiffe://ringfleet/c/node",
            "spiffe://ringfleet/c/node/n/more",
            "spiffe://ringfleet/c/node/n/tenant/shop",
            "spiffe://ringfleet/c/client/n/tenant",
            "spiffe://ringfleet/c/client/n/tenant/default",
            "spiffe://ringfleet/c/client/n/tenant/shop/tenant/risk",
            "spiffe://ringfleet/c/client/n/tenant/shop/all-tenants",
            "spiffe://ringfleet/c/client/n/set/",
            "spiffe://ringfleet/c/operator/n/set/a",
            "spiffe://ringfleet/c/node/",
            "spiffe://ringfleet//node/n",
            "spiffe://ringfleet/c/admin/n",
            "spiffe://ringfleet/c/Node/n",
            "spiffe://ringfleet/c/node/N",
            "spiffe://ringfleet/c/node/..",
            "spiffe://ringfleet/c/node/-n",
            "spiffe://ringfleet/c/node/n?x=1",
            "spiffe://ringfleet/c/node/n%2f",
            "spiffe://ringfleet/c/node/n\u{e9}",
            "spiffe://other/c/node/n",
            "https://ringfleet/c/node/n",
            "SPIFFE://ringfleet/c/node/n",
        ] {
            assert!(uri.parse::<PeerId>().is_err(), "{uri}");
        }
        let longest = "n".repeat(NAME_BYTES_MAX);
        assert!(check_name(&longest).is_ok());
        assert!(check_name(&format!("{longest}n")).is_err());
    }
}
