//! Compares Pod templates by the amounts of their quantities, so that a change from `1Gi` to `1073741824` starts no rollout.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{DownwardAPIVolumeFile, PodTemplateSpec, ResourceFieldSelector, Volume};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use trireme_machinery::quantity::Quantity as Amount;

/// Gives each quantity of `template` the notation of the one at its position in `model`, if their amounts are equal.
pub(super) fn align(template: &mut PodTemplateSpec, model: &mut PodTemplateSpec) {
    for (quantity, counterpart) in quantities(template).into_iter().zip(quantities(model)) {
        if let (Ok(amount), Ok(other)) = (Amount::parse(&quantity.0), Amount::parse(&counterpart.0))
            && amount == other
        {
            quantity.clone_from(counterpart);
        }
    }
}

/// Every quantity of a template. It has none in ephemeral containers, which only a running Pod can get.
fn quantities(template: &mut PodTemplateSpec) -> Vec<&mut Quantity> {
    let Some(spec) = &mut template.spec else { return Vec::new() };
    let mut found = Vec::from_iter(values(&mut spec.overhead));

    if let Some(resources) = &mut spec.resources {
        found.extend(values(&mut resources.limits).chain(values(&mut resources.requests)));
    }

    for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
        if let Some(resources) = &mut container.resources {
            found.extend(values(&mut resources.limits).chain(values(&mut resources.requests)));
        }
        for variable in container.env.iter_mut().flatten() {
            found.extend(variable.value_from.as_mut().and_then(|source| divisor(&mut source.resource_field_ref)));
        }
    }

    found.extend(spec.volumes.iter_mut().flatten().flat_map(volume_quantities));
    found
}

fn volume_quantities(volume: &mut Volume) -> Vec<&mut Quantity> {
    let mut found = Vec::from_iter(volume.empty_dir.as_mut().and_then(|directory| directory.size_limit.as_mut()));

    if let Some(ephemeral) = &mut volume.ephemeral
        && let Some(claim) = &mut ephemeral.volume_claim_template
        && let Some(resources) = &mut claim.spec.resources
    {
        found.extend(values(&mut resources.limits).chain(values(&mut resources.requests)));
    }

    if let Some(downward_api) = &mut volume.downward_api {
        found.extend(divisors(&mut downward_api.items));
    }
    for source in volume.projected.iter_mut().flat_map(|projected| &mut projected.sources).flatten() {
        if let Some(downward_api) = &mut source.downward_api {
            found.extend(divisors(&mut downward_api.items));
        }
    }
    found
}

fn values(resources: &mut Option<BTreeMap<String, Quantity>>) -> impl Iterator<Item = &mut Quantity> {
    resources.iter_mut().flat_map(BTreeMap::values_mut)
}

fn divisors(files: &mut Option<Vec<DownwardAPIVolumeFile>>) -> impl Iterator<Item = &mut Quantity> {
    files.iter_mut().flatten().filter_map(|file| divisor(&mut file.resource_field_ref))
}

fn divisor(selector: &mut Option<ResourceFieldSelector>) -> Option<&mut Quantity> {
    selector.as_mut()?.divisor.as_mut()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn template(amount: &str) -> PodTemplateSpec {
        let resources = json!({"limits": {"memory": amount}, "requests": {"memory": amount}});
        let selector = json!({"resource": "limits.memory", "divisor": amount});
        let variable = json!({"name": "LIMIT", "valueFrom": {"resourceFieldRef": selector}});
        let container = json!({"name": "c", "resources": resources, "env": [variable]});
        let files = json!({"items": [{"path": "limit", "resourceFieldRef": selector}]});
        let volumes = json!([
            {"name": "a", "emptyDir": {"sizeLimit": amount}},
            {"name": "b", "ephemeral": {"volumeClaimTemplate": {"spec": {"resources": resources}}}},
            {"name": "c", "downwardAPI": files},
            {"name": "d", "projected": {"sources": [{"downwardAPI": files}]}},
        ]);
        let spec = json!({
            "overhead": {"memory": amount}, "resources": resources, "volumes": volumes,
            "initContainers": [container], "containers": [container],
        });
        serde_json::from_value(json!({"spec": spec})).unwrap()
    }

    #[test]
    fn only_equal_amounts_take_the_notation() {
        let mut equal = template("1073741824");
        align(&mut equal, &mut template("1Gi"));
        assert_eq!(equal, template("1Gi"));

        let mut different = template("1G");
        align(&mut different, &mut template("1Gi"));
        assert_eq!(different, template("1G"));
    }
}
