//! Picks up replaced certificate, key and CA files.
//!
//! The files are compared by content, so it makes no difference whether they are rewritten, renamed or swapped through a
//! symbolic link. Files that peers would reject never replace the identity in use.

use std::{
    path::PathBuf,
    sync::{PoisonError, Weak},
    time::Duration,
};

use ringfleet_env::Env;

use crate::{Endpoint, Identity, endpoint::Inner, tls};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until the endpoint is dropped.
pub(crate) async fn watch_files(env: Env, endpoint: Weak<Inner>) {
    let mut expiry_logged = false;
    loop {
        env.sleep(POLL_INTERVAL).await;
        let Some(current) = endpoint.upgrade().map(|inner| inner.identity()) else { return };
        let Some(files) = current.files.clone() else { continue };
        let loaded = load(&env, files).await;
        let Some(endpoint) = endpoint.upgrade().map(|inner| Endpoint { inner }) else { return };
        let error = loaded.and_then(|new| adopt(&endpoint, &current, new)).err();
        {
            let mut last = endpoint.inner.reload_error.lock().unwrap_or_else(PoisonError::into_inner);
            if error.is_some() && error != *last {
                tracing::warn!(error, "cannot reload the certificate files; keeping the current certificate");
            }
            *last = error;
        }
        let problem = endpoint.monitor().health().and_then(|health| health.problem(env.wall_ms()));
        if let (Some(problem), false) = (&problem, expiry_logged) {
            tracing::error!("{problem}");
        }
        expiry_logged = problem.is_some();
    }
}

async fn load(env: &Env, [chain, key, ca]: [PathBuf; 3]) -> Result<Identity, String> {
    let disk = env.disk();
    env.run_blocking(move || Identity::load_files(&*disk, &chain, &key, &ca).map_err(|error| error.to_string())).await
}

fn adopt(endpoint: &Endpoint, current: &Identity, new: Identity) -> Result<(), String> {
    if new.chain() == current.chain() && new.roots() == current.roots() {
        return Ok(());
    }
    tls::verify_own(&endpoint.inner.env, &new).map_err(|fault| format!("the new certificate {fault}"))?;
    let roots = new.roots().len();
    endpoint.renew_identity(new).map_err(|error| error.to_string())?;
    tracing::info!(port = endpoint.local_addr().ok().map(|addr| addr.port()), roots, "reloaded the certificate files");
    Ok(())
}
