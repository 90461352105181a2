//! A CA and a certificate for 127.0.0.1, for the servers that connectors call.

use std::path::Path;

use anyhow::Result;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// Writes `kafka-ca.crt`, `kafka.crt` and `kafka.key`. Returns the first in PEM, and the key followed by its certificate.
pub fn write(folder: &Path) -> Result<(String, String)> {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "test CA");
    authority.key_usages.push(rcgen::KeyUsagePurpose::KeyCertSign);
    let (authority, key) = (CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?, KeyPair::generate()?);
    let mut leaf = CertificateParams::new(["127.0.0.1".to_owned()])?;
    leaf.use_authority_key_identifier_extension = true;
    let leaf = leaf.signed_by(&key, &authority)?;
    for (name, pem) in
        [("kafka-ca.crt", authority.pem()), ("kafka.crt", leaf.pem()), ("kafka.key", key.serialize_pem())]
    {
        std::fs::write(folder.join(name), pem)?;
    }
    Ok((authority.pem(), key.serialize_pem() + &leaf.pem()))
}
