//! Fetches, verifies and compiles one version, off the agent's loop.

use std::sync::Arc;
use std::time::Duration;

use ringfleet_actor::loaded::{ActorType, Loaded};
use ringfleet_env::Env;
use ringfleet_gpu::tables::SharedTable;
use ringfleet_ir::package::Plan;
use ringfleet_proto::control::packages::{Description, HeldPackage, PackageBytes};
use tokio::sync::mpsc;

use super::{Catalog, convert, exchange};
use crate::membership::Request;
use crate::{report, tables};

const FETCH_RETRY: Duration = Duration::from_millis(200);
/// For a new version. The bounds of a package keep it far below, and end a compilation that is given up.
const COMPILE_TIME_MAX: Duration = Duration::from_secs(60);

/// A version that devices can be given.
pub(super) struct Ready {
    pub code: Arc<Loaded>,
    pub data: SharedTable,
    pub description: Description,
    /// From the version that runs, if the type has sets.
    pub plan: Option<Arc<Plan>>,
}

pub(super) struct Load {
    pub env: Env,
    pub requests: mpsc::Sender<Request>,
    pub catalog: Catalog,
    pub wanted: HeldPackage,
}

impl Load {
    /// A package that is gone belongs to a version that the next view no longer names, which ends this task.
    async fn fetch(&self, digest: &str) -> PackageBytes {
        loop {
            match exchange(&self.requests, Vec::new(), Some(digest.to_owned())).await {
                Some(Ok(Some(package))) => return package,
                Some(Err(failure)) => tracing::debug!(%failure, "package not fetched"),
                _ => {}
            }
            self.env.sleep(FETCH_RETRY).await;
        }
    }

    pub(super) async fn run(self) -> Result<Ready, String> {
        let package = self.fetch(&self.wanted.digest).await;
        let old = match self.wanted.succession.as_ref().filter(|_| !self.wanted.is_current) {
            Some(succession) => Some(self.fetch(&succession.from).await),
            None => None,
        };
        let (env, is_current) = (self.env.clone(), self.wanted.is_current);
        let compiling = env.run_blocking(move || self.compile(&package, old.as_ref()));
        if is_current {
            return compiling.await;
        }
        let too_slow = |_| format!("compiling it takes more than {} s", COMPILE_TIME_MAX.as_secs());
        env.timeout(COMPILE_TIME_MAX, compiling).await.map_err(too_slow)?
    }

    fn compile(&self, package: &PackageBytes, old: Option<&PackageBytes>) -> Result<Ready, String> {
        let HeldPackage { name, digest, succession, .. } = &self.wanted;
        if package.digest() != *digest {
            return Err("the package does not have its digest".to_owned());
        }
        let code = ringfleet_gpu::load_package(&package.0)?;
        let ty = ActorType::Loaded(code.clone());
        // Running actors keep their tables loaded.
        let mut types = self.catalog.all();
        types.retain(|other| old.is_some() || other.descriptor().name != name);
        tables::check_declarations(types.into_iter().chain([ty.clone()]))?;
        let plan = old.zip(succession.as_ref()).map(|(old, it)| convert::plan(old, &code, it)).transpose()?;
        let description = Description {
            report: report::report_of(&ty),
            tables: ty.tables().iter().map(tables::schema).collect(),
            draws: code.package().draws(),
            pauses: plan.as_ref().is_some_and(|plan| plan.pauses),
        };
        let data =
            SharedTable::of_package(&package.0, code.clone()).map_err(|error| format!("no memory for it: {error}"))?;
        Ok(Ready { code, data, description, plan: plan.map(Arc::new) })
    }
}
