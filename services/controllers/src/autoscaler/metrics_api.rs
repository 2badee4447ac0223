//! Clients of the resource, custom and external metrics APIs. Error texts match upstream's, since they appear in
//! conditions.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{CrossVersionObjectReference, MetricIdentifier};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use trireme_client::{Client, Error};
use trireme_machinery::duration;
use trireme_machinery::quantity::Quantity;

use super::replicas::{Sample, Samples};
use crate::common::{scalable, selector};

const CUSTOM: &str = "custom.metrics.k8s.io";
/// Everything but RFC 3986's unreserved characters.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The metrics of one namespace.
pub(super) struct MetricsApi<'a> {
    pub(super) client: &'a Client,
    pub(super) namespace: &'a str,
    /// The label selector of the target's Pods.
    pub(super) pod_selector: &'a str,
}

#[derive(Deserialize)]
struct List<T> {
    items: Option<Vec<T>>,
}

#[derive(Default, Deserialize)]
struct ObjectName {
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
struct PodMetrics {
    metadata: ObjectName,
    timestamp: Option<Timestamp>,
    #[serde(default)]
    window: String,
    containers: Option<Vec<ContainerMetrics>>,
}

#[derive(Deserialize)]
struct ContainerMetrics {
    name: String,
    usage: Option<BTreeMap<String, Quantity>>,
}

/// An item of the custom or the external metrics API.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MetricValue {
    #[serde(default)]
    described_object: ObjectName,
    value: Quantity,
}

impl MetricsApi<'_> {
    /// Each Pod's use of a resource, in all its containers or in one.
    pub(super) async fn resource(&self, resource: &str, container: Option<&str>) -> Result<Samples, String> {
        let path = format!(
            "/apis/metrics.k8s.io/v1beta1/namespaces/{}/pods?labelSelector={}",
            self.namespace,
            escape(self.pod_selector)
        );
        let pods: Vec<PodMetrics> = self.list("resource", "pods.metrics.k8s.io", &path).await?;
        Ok(pods
            .into_iter()
            .filter_map(|pod| Some((pod.metadata.name.clone(), pod.sample(resource, container)?)))
            .collect())
    }

    /// Each Pod's value of a custom metric.
    pub(super) async fn pods_metric(&self, metric: &MetricIdentifier) -> Result<Samples, String> {
        let values = self.custom("pods", Some("*"), metric).await?;
        let sample =
            |value: &Quantity| Sample { value: value.milli_value(), at: Timestamp::MAX, window: Duration::ZERO };
        Ok(values.into_iter().map(|item| (item.described_object.name, sample(&item.value))).collect())
    }

    /// A custom metric of one object.
    pub(super) async fn object_metric(
        &self,
        object: &CrossVersionObjectReference,
        metric: &MetricIdentifier,
    ) -> Result<i64, String> {
        let api_version = object.api_version.as_deref().unwrap_or("v1");
        // An autoscaler can read only its own namespace's metrics, regardless of the name it specifies.
        let values = if (api_version, object.kind.as_str()) == ("v1", "Namespace") {
            self.custom("metrics", None, metric).await?
        } else {
            let found = scalable::discover(self.client, api_version, &object.kind).await;
            let (resource, _) =
                found.map_err(|error| format!("unable to fetch metrics from custom metrics API: {error}"))?;
            self.custom(&resource.group_resource(), Some(&escape(&object.name)), metric).await?
        };
        match values.as_slice() {
            [item] => Ok(item.value.milli_value()),
            items => Err(format!(
                "the custom metrics API server returned {} results when we asked for exactly one",
                items.len()
            )),
        }
    }

    /// The sum of the series of an external metric.
    pub(super) async fn external_metric(&self, metric: &MetricIdentifier) -> Result<i64, String> {
        let (name, series) = (escape(&metric.name), series_selector(metric));
        let path = format!(
            "/apis/external.metrics.k8s.io/v1beta1/namespaces/{}/{name}?labelSelector={series}",
            self.namespace
        );
        let values: Vec<MetricValue> =
            self.list("external", &format!("{}.external.metrics.k8s.io", metric.name), &path).await?;
        Ok(values.iter().map(|item| item.value.milli_value()).fold(0, i64::saturating_add))
    }

    async fn custom(
        &self,
        resource: &str,
        name: Option<&str>,
        metric: &MetricIdentifier,
    ) -> Result<Vec<MetricValue>, String> {
        // Adapters serve v1beta1, v1beta2 or both, and the fields read here are the same in each.
        let group: Option<Value> = self.client.get_json(&format!("/apis/{CUSTOM}")).await.ok();
        let version = group.as_ref().and_then(|group| group["preferredVersion"]["version"].as_str());
        let version = version.ok_or(
            "unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered",
        )?;
        let object = name.map_or_else(|| resource.to_owned(), |name| format!("{resource}/{name}"));
        let mut path = format!(
            "/apis/{CUSTOM}/{}/namespaces/{}/{object}/{}",
            escape(version),
            self.namespace,
            escape(&metric.name)
        );
        path += &format!("?metricLabelSelector={}", series_selector(metric));
        if name == Some("*") {
            path += &format!("&labelSelector={}", escape(self.pod_selector));
        }
        self.list("custom", &format!("{resource}.{CUSTOM}"), &path).await
    }

    async fn list<T: DeserializeOwned>(&self, api: &str, resource: &str, path: &str) -> Result<Vec<T>, String> {
        let list: List<T> = self.client.get_json(path).await.map_err(|error| {
            format!("unable to fetch metrics from {api} metrics API: {}", describe(&error, resource))
        })?;
        list.items
            .filter(|items| !items.is_empty())
            .ok_or_else(|| format!("no metrics returned from {api} metrics API"))
    }
}

impl PodMetrics {
    /// The Pod's sample, or `None` unless every selected container has a value.
    fn sample(&self, resource: &str, container_name: Option<&str>) -> Option<Sample> {
        let containers = self
            .containers
            .iter()
            .flatten()
            .filter(|container| container_name.is_none_or(|name| name == container.name));
        let values = containers.map(|container| Some(container.usage.as_ref()?.get(resource)?.milli_value()));
        let value = values.collect::<Option<Vec<_>>>()?.into_iter().reduce(i64::saturating_add)?;
        let window = duration::parse(&self.window).ok().and_then(|nanoseconds| u64::try_from(nanoseconds).ok());
        Some(Sample {
            value,
            at: self.timestamp.unwrap_or_default(),
            window: Duration::from_nanos(window.unwrap_or(0)),
        })
    }
}

/// Formats a missing or unavailable API as client-go does, naming the resource. An adapter's own message is preserved.
fn describe(error: &Error, resource: &str) -> String {
    const NOT_FOUND: &str = "the server could not find the requested resource";
    const UNAVAILABLE: &str = "the server is currently unable to handle the request";
    let message = error.to_string();
    let is_generic = message.starts_with("get /") || [NOT_FOUND, UNAVAILABLE].contains(&message.as_str());
    match error.code() {
        Some(404) if is_generic => format!("{NOT_FOUND} (get {resource})"),
        Some(503) if is_generic => format!("{UNAVAILABLE} (get {resource})"),
        _ => message,
    }
}

fn series_selector(metric: &MetricIdentifier) -> String {
    metric.selector.as_ref().map(|labels| escape(&selector::from_typed(labels).to_string())).unwrap_or_default()
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_has_a_sample_only_if_each_counted_container_has_one() {
        let pod: PodMetrics = serde_json::from_str(
            r#"{"metadata": {"name": "p"}, "timestamp": "2026-01-01T00:00:00Z", "window": "15.2s", "containers": [
                {"name": "app", "usage": {"cpu": "250000001n", "memory": "1Ki"}}, {"name": "proxy", "usage": {"cpu": "5m"}}]}"#,
        )
        .unwrap();
        let value = |resource, container| pod.sample(resource, container).map(|sample| sample.value);
        assert_eq!((value("cpu", None), value("cpu", Some("proxy"))), (Some(256), Some(5)));
        assert_eq!((value("memory", None), value("memory", Some("app"))), (None, Some(1_024_000)));
        assert_eq!(value("cpu", Some("other")), None);
        assert_eq!(pod.sample("cpu", None).unwrap().window, Duration::from_millis(15_200));
    }

    #[test]
    fn user_text_cannot_change_the_path_or_the_query() {
        assert_eq!(escape("a/b?c=d&e in (f)"), "a%2Fb%3Fc%3Dd%26e%20in%20%28f%29");
    }
}
