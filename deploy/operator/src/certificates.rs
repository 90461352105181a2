//! The contents of certificate Secrets: what to issue and what to renew.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::ByteString;
use ringfleet_env::OsDisk;
use ringfleet_link::{ClusterCa, Identity, IdentityError, Role, Tenancy, Validity, file};

/// The data of a Secret.
pub type Files = BTreeMap<String, ByteString>;

const CA_LIFETIME: Duration = Duration::from_hours(3650 * 24);

/// The files of a new CA, as `ringfleet ca create` writes them.
pub fn create_ca(cluster: &str, now_ms: u64) -> Result<Files> {
    let ca = ClusterCa::create(cluster, Validity::from_now(now_ms, CA_LIFETIME))?;
    let names = [file::CA_CERTIFICATE, file::CA_KEY];
    Ok(names.map(str::to_owned).into_iter().zip(saved(names, |folder| ca.save(&OsDisk, folder))?).collect())
}

/// Keys leave `ringfleet-link` only as files. The chart keeps the temporary folder in memory.
fn saved(names: [&str; 2], save: impl FnOnce(&Path) -> Result<(), IdentityError>) -> Result<[ByteString; 2]> {
    let folder = tempfile::tempdir()?;
    save(folder.path())?;
    let [certificate, key] = names.map(|name| fs::read(folder.path().join(name)).map(ByteString));
    Ok([certificate?, key?])
}

/// A CA, and how it issues.
pub struct Authority {
    ca: ClusterCa,
    /// The content of `ca.crt`: the signing CA first, then the others that are trusted.
    bundle: String,
    lifetime: Duration,
}

impl Authority {
    pub fn load(files: &Files, cluster: &str, also_trusted: &str, lifetime: Duration) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        for name in [file::CA_CERTIFICATE, file::CA_KEY] {
            fs::write(folder.path().join(name), &files.get(name).with_context(|| format!("{name} is missing"))?.0)?;
        }
        let ca = ClusterCa::load(&OsDisk, folder.path())?;
        ensure!(ca.cluster() == cluster, "the CA belongs to cluster {}, not {cluster}", ca.cluster());
        let bundle = format!("{}\n{also_trusted}", ca.certificate_pem());
        Ok(Self { ca, bundle, lifetime })
    }

    /// `files` with a fresh `STEM.crt` and `STEM.key` for each `(stem, name)`.
    ///
    /// A certificate is replaced if it is unreadable, in the last third of its life, or signed by an earlier CA.
    pub fn renew(
        &self,
        mut files: Files,
        (role, tenancy): (Role, &Tenancy),
        holders: &[(String, String)],
        now_ms: u64,
    ) -> Result<Files> {
        let before = files.insert(file::CA_CERTIFICATE.to_owned(), ByteString(self.bundle.clone().into()));
        let same_ca = before.is_some_and(|bundle| bundle.0.starts_with(self.ca.certificate_pem().as_bytes()));
        let needed_until_ms = Validity::from_now(now_ms, self.lifetime / 3).not_after_ms;
        for (stem, name) in holders {
            if same_ca && identity(&files, stem).is_ok_and(|old| old.not_after_ms() > needed_until_ms) {
                continue;
            }
            let issued = self.ca.issue_in(tenancy.clone(), role, name, Validity::from_now(now_ms, self.lifetime))?;
            let contents = saved([file::CERTIFICATE, file::KEY], |folder| issued.save(&OsDisk, folder))?;
            files.extend(file_names(stem).into_iter().zip(contents));
            // A broken bundle must not reach pods that work.
            identity(&files, stem).context("checking the trusted CAs")?;
        }
        Ok(files)
    }
}

fn file_names(stem: &str) -> [String; 2] {
    [format!("{stem}.crt"), format!("{stem}.key")]
}

fn identity(files: &Files, stem: &str) -> Result<Identity, IdentityError> {
    let text = |name: &str| files.get(name).map(|file| String::from_utf8_lossy(&file.0)).unwrap_or_default();
    let [certificate, key] = file_names(stem);
    Identity::from_pem(&text(&certificate), &text(&key), &text(file::CA_CERTIFICATE))
}

/// The first `count` pods of a StatefulSet, and those that already have a certificate: a removed pod needs it to drain.
pub fn pods(stateful_set: &str, count: usize, files: &Files) -> Vec<(String, String)> {
    let names = (0..).map(|ordinal| (ordinal, format!("{stateful_set}-{ordinal}")));
    let needed = names.take_while(|(ordinal, name)| *ordinal < count || files.contains_key(&file_names(name)[0]));
    needed.map(|(_, name)| (name.clone(), name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;
    const LIFETIME: Duration = Duration::from_secs(90);

    fn authority(also_trusted: &str) -> Authority {
        Authority::load(&create_ca("prod", NOW_MS).unwrap(), "prod", also_trusted, LIFETIME).unwrap()
    }

    fn renew(authority: &Authority, files: &Files, count: usize, second: u64) -> Result<Files> {
        authority.renew(
            files.clone(),
            (Role::Node, &Tenancy::default()),
            &pods("n", count, files),
            NOW_MS + second * 1000,
        )
    }

    #[test]
    fn scaling_adds_certificates_and_all_are_renewed_after_two_thirds() {
        let ca = authority("");
        let one = renew(&ca, &Files::new(), 1, 0).unwrap();
        let two = renew(&ca, &one, 2, 0).unwrap();
        assert_eq!(two.keys().collect::<Vec<_>>(), ["ca.crt", "n-0.crt", "n-0.key", "n-1.crt", "n-1.key"]);
        assert_eq!(two["n-0.key"], one["n-0.key"]);
        assert_eq!(renew(&ca, &two, 1, 59).unwrap(), two);
        let renewed = identity(&renew(&ca, &two, 1, 60).unwrap(), "n-1").unwrap();
        assert_eq!(renewed.peer().to_string(), "spiffe://ringfleet/prod/node/n-1");
        assert_eq!(renewed.not_after_ms(), NOW_MS + 150_000);
    }

    #[test]
    fn the_certificate_of_a_namespace_has_its_tenant() {
        let holders = [("tls".to_owned(), "app".to_owned())];
        let files = authority("").renew(Files::new(), (Role::Client, &Tenancy::of("shop")), &holders, NOW_MS).unwrap();
        assert_eq!(
            identity(&files, "tls").unwrap().peer().to_string(),
            "spiffe://ringfleet/prod/client/app/tenant/shop"
        );
    }

    #[test]
    fn a_new_ca_reissues_and_an_unusable_one_is_refused() {
        let old = renew(&authority(""), &Files::new(), 1, 0).unwrap();
        assert_ne!(renew(&authority(""), &old, 1, 0).unwrap()["n-0.crt"], old["n-0.crt"]);
        assert!(renew(&authority("-----BEGIN CERTIFICATE-----\ncut off"), &old, 1, 0).is_err());
        let error = |files| Authority::load(&files, "prod", "", LIFETIME).err().unwrap().to_string();
        assert_eq!(error(create_ca("test", NOW_MS).unwrap()), "the CA belongs to cluster test, not prod");
        assert_eq!(error(old), "ca.key is missing");
    }
}
