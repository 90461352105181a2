//! Uploaded actor types: puts, rollbacks and deletions. They need an administrator's certificate.

mod switch;

use std::time::Duration;

use ringfleet_proto::control::SetDefinition;
use ringfleet_proto::control::history::TypeHistory;
pub use ringfleet_proto::control::history::UpgradeIs;
pub use ringfleet_proto::control::packages::{ChangeOptions, TypePhase, TypeSwitch, TypeVersion, UploadedType};
use ringfleet_proto::control::packages::{PACKAGE_BYTES_MAX, PackageAnswer, PackageBytes, PackageVerb};

#[doc(hidden)]
pub use self::switch::Patience;
use crate::{CallError, Client};

/// A request about an uploaded type has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TypeError {
    /// The coordinator refused, or could not be reached.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The package or the change was refused. The running version stays.
    #[error("{0}")]
    Refused(String),
    /// Another change has taken the place of this one.
    #[error("another change of actor type `{name}` has replaced this one")]
    Superseded {
        /// The type's name.
        name: String,
    },
    /// The switch has made no progress within the timeout. It goes on.
    #[error("the switch of `{name}` to version {version} goes on, and is waiting for {waiting_for}")]
    Unfinished {
        /// The type's name.
        name: String,
        /// The version that it leads to.
        version: u32,
        /// What holds it up.
        waiting_for: String,
    },
    /// The coordinators have accepted the change, and a later request has failed.
    #[error("the change of actor type `{name}` was accepted, but {cause}")]
    Interrupted {
        /// The type's name.
        name: String,
        /// What has failed.
        cause: String,
    },
}

/// A package to put.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NewType<'a> {
    /// The name of the type in it.
    pub name: &'a str,
    /// Its bytes.
    pub package: &'a [u8],
    /// The only tenant that may use a new type. `None`: all.
    pub tenant: Option<&'a str>,
    /// What to record with the version.
    pub note: &'a str,
    /// How running actors change over.
    pub options: ChangeOptions,
}

impl<'a> NewType<'a> {
    /// For all tenants, without a note, and with a change that loses nothing.
    #[must_use]
    pub fn new(name: &'a str, package: &'a [u8]) -> Self {
        Self { name, package, tenant: None, note: "", options: ChangeOptions::default() }
    }
}

fn unexpected() -> TypeError {
    TypeError::Refused("the coordinator has given an unexpected answer".to_owned())
}

impl Client {
    /// The uploaded types that this client may use.
    ///
    /// # Errors
    /// [`TypeError::Call`].
    pub async fn uploaded_types(&self, timeout: Duration) -> Result<Vec<UploadedType>, TypeError> {
        self.list_uploaded(None, timeout).await
    }

    /// The package of a retained version.
    ///
    /// # Errors
    /// [`TypeError::Call`].
    pub async fn type_package(&self, name: &str, version: u32, timeout: Duration) -> Result<Vec<u8>, TypeError> {
        match self.coordinators().packages(PackageVerb::Fetch { name: name.to_owned(), version }, timeout).await? {
            PackageAnswer::Package(package) => Ok(package.0.to_vec()),
            _ => Err(unexpected()),
        }
    }

    /// What the states of a type have been through, if it [has a history](UploadedType::has_history).
    ///
    /// # Errors
    /// [`TypeError::Call`].
    #[doc(hidden)]
    pub async fn type_history(&self, ty: &UploadedType, timeout: Duration) -> Result<Option<TypeHistory>, TypeError> {
        if !ty.has_history {
            return Ok(None);
        }
        match self.coordinators().packages(PackageVerb::History { name: ty.name.clone() }, timeout).await? {
            PackageAnswer::History(history) => Ok(history.map(|it| *it)),
            _ => Err(unexpected()),
        }
    }

    /// Deploys a type or a new version of one, and returns its number when all actors run it. It happens whole or not at all.
    ///
    /// `timeout` bounds each step. If the checkpoints before the switch take longer, the put is cancelled and refused.
    ///
    /// # Errors
    /// [`TypeError`].
    pub async fn put_type(&self, new: NewType<'_>, timeout: Duration) -> Result<u32, TypeError> {
        self.deploy_type(new, None, timeout.into()).await
    }

    /// [`Client::put_type`], which also applies `set`. With `options.recreate` it recreates only that one.
    #[doc(hidden)]
    pub async fn deploy_type(
        &self,
        new: NewType<'_>,
        set: Option<SetDefinition>,
        patience: Patience,
    ) -> Result<u32, TypeError> {
        if new.package.len() > PACKAGE_BYTES_MAX {
            return Err(TypeError::Refused(format!(
                "the package has {} bytes; the limit is {PACKAGE_BYTES_MAX}",
                new.package.len()
            )));
        }
        let mut version = TypeVersion::default();
        (version.note, version.time_ms) = (new.note.to_owned(), self.env().wall_ms());
        let (name, tenant, package) =
            (new.name.to_owned(), new.tenant.map(str::to_owned), PackageBytes(new.package.into()));
        let mut options = new.options;
        options.has_row_defaults = ringfleet_describe::has_row_defaults(new.package);
        let put = PackageVerb::Put { name, tenant, version, package, options };
        self.switch_type(new.name, put, set, patience).await
    }

    /// Switches to a retained version, by default the one that ran before the current, as [`Client::put_type`] does.
    ///
    /// # Errors
    /// [`TypeError`].
    pub async fn rollback_type(
        &self,
        name: &str,
        version: Option<u32>,
        options: ChangeOptions,
        timeout: Duration,
    ) -> Result<u32, TypeError> {
        let rollback = PackageVerb::Rollback { name: name.to_owned(), version, options };
        self.switch_type(name, rollback, None, timeout.into()).await
    }

    /// Deletes a type that has no sets, with all its versions.
    ///
    /// # Errors
    /// [`TypeError::Call`].
    pub async fn delete_type(&self, name: &str, timeout: Duration) -> Result<(), TypeError> {
        self.change_type(PackageVerb::Delete { name: name.to_owned() }, timeout).await.map(drop)
    }

    async fn list_uploaded(&self, name: Option<String>, timeout: Duration) -> Result<Vec<UploadedType>, TypeError> {
        match self.coordinators().packages(PackageVerb::List { name }, timeout).await? {
            PackageAnswer::Types(types) => Ok(types),
            _ => Err(unexpected()),
        }
    }

    /// One request, without waiting for its switch. Returns the ticket.
    #[doc(hidden)]
    pub async fn change_type(&self, verb: PackageVerb, timeout: Duration) -> Result<u64, TypeError> {
        match self.coordinators().packages(verb, timeout).await? {
            PackageAnswer::Accepted(index) => Ok(index),
            _ => Err(unexpected()),
        }
    }
}
