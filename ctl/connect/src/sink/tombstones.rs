//! Finds the names in `tombstones` that no actor type publishes. They are not refused, since their type may be deployed later.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use ringfleet_client::skipped_part;
use ringfleet_proto::control::{AdminAnswer, AdminVerb, TypeReport};

use crate::manifest::Sink;
use crate::run::Context;

const CHECK_EVERY: Duration = Duration::from_secs(10);

/// Keeps the warning in the status up to date, and logs each new one.
pub(super) async fn watch(context: &Context<'_>, spec: &Sink) -> Infallible {
    if spec.tombstones.is_empty() {
        match std::future::pending::<Infallible>().await {}
    }
    let mut shown = None;
    loop {
        let answer = context.options.client.call(AdminVerb::Types, context.options.timeout).await;
        if let Ok(AdminAnswer::Types(types)) = answer {
            let warning = warning(spec, types.iter().map(|ty| &ty.report));
            if let Some(warning) = warning.as_ref().filter(|_| warning != shown) {
                tracing::warn!(connector = context.name, "{warning}");
            }
            shown.clone_from(&warning);
            context.monitor.set_warning(warning);
        }
        context.env.sleep(CHECK_EVERY).await;
    }
}

fn warning<'a>(spec: &Sink, types: impl Iterator<Item = &'a TypeReport>) -> Option<String> {
    let mut published = BTreeSet::<String>::new();
    for ty in types {
        let skipped = skipped_part(ty, &spec.topic);
        let ty = skipped.as_ref().unwrap_or(ty);
        let messages = ty.topics.iter().filter_map(|topic| ty.published(&spec.topic, topic.kind));
        published.extend(messages.map(|message| message.name.clone()));
    }
    let unknown = spec.tombstones.iter().find(|name| !published.contains(*name))?;
    let known = if published.is_empty() { "none".to_owned() } else { Vec::from_iter(published).join(", ") };
    Some(format!("tombstones: no actor type publishes `{unknown}` to {}; its messages are: {known}", spec.topic))
}
