//! Finds the object that a command line names, and diagnoses it.

use anyhow::{Context as _, anyhow, bail, ensure};
use trireme_diagnosis::{Object, Report};
use trireme_inspect::access::{Api, Resource, Resources, check_path_segment};
use trireme_inspect::gather;

/// Diagnoses what blocks this object, or connections to it `from` another.
pub(crate) async fn explain_object(
    api: &Api,
    resources: &Resources,
    kind: &str,
    name: &str,
    from: Option<&str>,
) -> anyhow::Result<Report> {
    let (resource, namespace, name) = locate(api, resources, kind, name)?;
    let mut client = None;
    if let Some(from) = from {
        ensure!(
            matches!(resource.name().as_str(), "services" | "pods"),
            "--from needs a Service or a Pod to connect to"
        );
        let (kind, name) =
            from.split_once('/').context("--from: specify a Pod or a workload, such as deployment/web")?;
        let (resource, namespace, name) = locate(api, resources, kind, name)?;
        let response =
            api.get(&resource.path(namespace, name)).await.map_err(|outcome| anyhow!("--from: {outcome}"))?;
        client = Some(Object(response.body));
    }
    let facts = gather::facts(api, resources, resource, namespace, name).await;
    Ok(gather::explain(api, resources, facts, client.as_ref()).await)
}

/// The resource, namespace and name of an object. The name may have a namespace, as in `why`'s own output.
fn locate<'a>(
    api: &'a Api,
    resources: &'a Resources,
    kind: &str,
    name: &'a str,
) -> anyhow::Result<(&'a Resource, &'a str, &'a str)> {
    let resource = resources.by_name(kind).with_context(|| format!("the API server has no resource named {kind:?}"))?;
    let (namespace, name) = match resource.namespaced {
        true => name.split_once('/').unwrap_or((&api.namespace, name)),
        false => ("", name),
    };
    check_path_segment("name", name)?;
    check_path_segment("namespace", namespace)?;
    ensure!(
        !name.is_empty() && namespace.is_empty() != resource.namespaced,
        "specify one object, such as deployment/web"
    );
    Ok((resource, namespace, name))
}

/// Parses `KIND/NAME` or `KIND NAME`.
pub(crate) fn parse_object_ref(args: &[String]) -> anyhow::Result<(&str, &str)> {
    let parsed = match args {
        [arg] => arg.split_once('/'),
        [kind, name] if !kind.contains('/') => Some((kind.as_str(), name.as_str())),
        _ => None,
    };
    match parsed {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => Ok((kind, name)),
        _ => bail!("specify one object, such as deployment/web"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_kind_and_name_from_one_or_two_arguments() {
        let args = |items: &[&str]| items.iter().map(|item| (*item).to_owned()).collect::<Vec<_>>();
        assert_eq!(parse_object_ref(&args(&["deploy/web"])).unwrap(), ("deploy", "web"));
        assert_eq!(parse_object_ref(&args(&["pod", "a"])).unwrap(), ("pod", "a"));
        for invalid in [&["web"][..], &["pod/"], &["/a"]] {
            assert!(parse_object_ref(&args(invalid)).is_err(), "{invalid:?}");
        }
    }
}
