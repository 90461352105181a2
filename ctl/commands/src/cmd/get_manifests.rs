//! `ringfleet get manifests [SET...]`

use ringfleet_proto::control::document::TENANT_DEFAULT;
use ringfleet_proto::control::{SetDefinition, SetState};
use serde_json::json;

use crate::app::Cluster;
use crate::error::{CtlError, CtlResult};
use crate::out::Format;
use crate::query;

/// Manifests of the named sets, or of all, that `ringfleet apply` and `kubectl apply` accept.
pub(crate) async fn text(cluster: &Cluster, format: Format, names: &[String]) -> CtlResult<String> {
    let sets = query::sets(cluster).await?;
    let is_listed = |name: &String| sets.iter().any(|set| set.document.metadata.name == *name);
    let foreign = |name: &&String| name.contains('/') && !is_listed(name) && cluster.client.tenant() != TENANT_DEFAULT;
    if let Some(name) = names.iter().find(foreign) {
        let cause = "no such set here, and no grant shows the manifests of another tenant";
        return Err(CtlError::refused(format!("reading the manifest of {name:?}"), cause));
    }
    let active = sets.into_iter().filter(|set| set.state != SetState::Deleting).map(|set| SetDefinition::of_info(&set));
    render(format, &select(active.collect(), names)?)
}

/// The named sets, or all, each after the sets that it refers to.
fn select(mut sets: Vec<SetDefinition>, names: &[String]) -> CtlResult<Vec<SetDefinition>> {
    let has = |sets: &[SetDefinition], name: &str| sets.iter().any(|set| set.name == name);
    if let Some(name) = names.iter().find(|name| !has(&sets, name)) {
        return Err(CtlError::refused(
            format!("reading the manifest of {name:?}"),
            "no such set; see `ringfleet get sets`",
        ));
    }
    sets.retain(|set| names.is_empty() || names.contains(&set.name));
    let mut ordered = Vec::new();
    while !sets.is_empty() {
        let next = sets.iter().position(|set| !set.references().any(|name| has(&sets, name)));
        ordered.push(sets.remove(next.unwrap_or(0)));
    }
    Ok(ordered)
}

fn render(format: Format, sets: &[SetDefinition]) -> CtlResult<String> {
    let sets: Vec<_> = sets.iter().cloned().map(SetDefinition::into_manifest).collect();
    if format == Format::Json {
        return Ok(format!("{:#}\n", json!({"apiVersion": "v1", "kind": "List", "items": sets})));
    }
    // Through JSON, so that enums become maps and not YAML tags.
    let documents: Result<Vec<_>, _> = sets.iter().map(|set| serde_yaml_ng::to_string(&json!(set))).collect();
    Ok(documents.map_err(|error| CtlError::failed("writing the manifests", error))?.join("---\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Vec<SetDefinition> {
        crate::document::parse("f", text)
            .expect("valid")
            .into_iter()
            .map(|found| SetDefinition::from_parts(found.set, found.policy))
            .collect()
    }

    #[test]
    fn an_export_reads_back_unchanged_with_parents_first() {
        let head = "---\napiVersion: ringfleet.io/v1alpha1\nkind: ActorSet\n";
        let sets = parse(&format!(
            "{head}metadata: {{name: child}}\nspec: {{type: t, on_failure: {{policy: escalate, parent: '1.10'}}}}\n\
             {head}metadata: {{name: '1.10'}}\nspec: {{type: t, workers: 3, placement: {{device: gpu}}, keys: {{dense: {{count: 8}}}}}}\n"
        ));
        for format in [Format::Table, Format::Json] {
            let text = render(format, &select(sets.clone(), &[]).unwrap()).unwrap();
            assert_eq!(parse(&text), [sets[1].clone(), sets[0].clone()]);
        }
        assert_eq!(select(sets.clone(), &["child".into()]).unwrap(), sets[..1]);
        assert!(select(sets, &["other".into()]).unwrap_err().text.contains("no such set"));
    }
}
