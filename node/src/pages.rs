//! One tenant's part of the pages of the health port, for callers with a certificate (C11).

use std::sync::Arc;

use ringfleet_env::Env;
use ringfleet_link::Connection;
use ringfleet_proto::control::tenants::{PageCall, Scope, local_name};
use ringfleet_proto::control::{Verb, allowed};
use serde_json::json;
use tokio::sync::Semaphore;

use crate::config::MetricsDetail;
use crate::gate;
use crate::overload::NO_SET;
use crate::shared::{Shared, Snapshot};

/// Pages that a node renders at once. Further calls wait, as many as their connections have streams.
const PAGES_MAX: usize = 2;

/// Serves [`PageCall`]s.
#[derive(Clone)]
pub(crate) struct Pages {
    env: Env,
    shared: Arc<Shared>,
    turns: Arc<Semaphore>,
}

impl Pages {
    pub(crate) fn new(env: Env, shared: Arc<Shared>) -> Self {
        Self { env, shared, turns: Arc::new(Semaphore::new(PAGES_MAX)) }
    }

    pub(crate) async fn reply(&self, connection: &Connection, request: &[u8]) -> Vec<u8> {
        self.answer(connection, request).await.map_or_else(|why| format!("-{why}"), |page| format!("+{page}")).into()
    }

    async fn answer(&self, connection: &Connection, request: &[u8]) -> Result<String, String> {
        let PageCall { tenant, path } = PageCall::decode(request).ok_or("it does not understand the request")?;
        let credential = gate::credential(connection);
        let Some(scope) = gate::scope_in(connection, &tenant).filter(|_| allowed(credential.holder.role, Verb::Actors))
        else {
            self.shared.gate.note_trespass(&self.env, &credential, Verb::Actors.name(), &tenant);
            return Err(format!("{} may not look at this tenant", credential.holder));
        };
        let (_turn, shared) = (self.turns.acquire().await, self.shared.clone());
        self.env.run_blocking(move || render(&scope, &path, shared.snapshot())).await
    }
}

fn render(scope: &Scope, path: &str, mut snapshot: Snapshot) -> Result<String, String> {
    let localize = |set: &mut String| {
        let is_own = set != NO_SET && scope.may_read(set);
        *set = local_name(set).to_owned();
        is_own
    };
    match path {
        "/metrics" | "/metrics?detail=device" => {
            if path.ends_with("device") {
                snapshot.metrics_detail = MetricsDetail::Device;
            }
            crate::metrics::render_in(Some(scope), &snapshot).map_err(|error| error.to_string())
        }
        "/deadletters" => {
            let mut rows = crate::overload::dead_letters(&snapshot);
            rows.retain_mut(|row| localize(&mut row.set));
            Ok(json!(rows).to_string())
        }
        "/hotkeys" => {
            let mut rows = crate::hot_keys::rows(&snapshot.telemetry);
            rows.retain_mut(|row| localize(&mut row.set));
            Ok(json!(rows).to_string())
        }
        _ => Err("there is no such page".to_owned()),
    }
}
