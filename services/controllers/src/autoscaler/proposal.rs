//! Evaluates one entry of `spec.metrics`.

use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, ExternalMetricSource, ExternalMetricStatus, MetricSpec, MetricStatus, MetricTarget,
    MetricValueStatus, ObjectMetricSource, ObjectMetricStatus, PodsMetricSource, PodsMetricStatus,
    ResourceMetricStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use trireme_machinery::quantity::{self, Format};

use super::metrics_api::MetricsApi;
use super::replicas::{Goal, Workload, milli_value};

/// The replica count that one metric proposes.
pub(super) struct Proposal {
    pub(super) replicas: i32,
    /// The metric, as events and conditions name it.
    pub(super) name: String,
    pub(super) status: MetricStatus,
}

/// A metric that could not be evaluated.
pub(super) struct Failure {
    pub(super) reason: &'static str,
    /// The kind of metric, as in "failed to get cpu resource metric value".
    pub(super) subject: String,
    pub(super) message: String,
}

pub(super) async fn propose(spec: &MetricSpec, api: &MetricsApi<'_>, workload: &Workload) -> Result<Proposal, Failure> {
    let mut status = MetricStatus { type_: spec.type_.clone(), ..MetricStatus::default() };
    let failed = |reason, subject: String| move |message| Failure { reason, subject, message };
    let (replicas, name) = if let Some(source) = &spec.resource {
        let measurement = resource(&source.name, None, &source.target, api, workload).await;
        let Measurement { replicas, name, current } =
            measurement.map_err(failed("FailedGetResourceMetric", format!("{} resource", source.name)))?;
        status.resource = Some(ResourceMetricStatus { name: source.name.clone(), current });
        (replicas, name)
    } else if let Some(source) = &spec.container_resource {
        let measurement = resource(&source.name, Some(&source.container), &source.target, api, workload).await;
        let Measurement { replicas, name, current } = measurement
            .map_err(failed("FailedGetContainerResourceMetric", format!("{} container", source.container)))?;
        status.container_resource = Some(ContainerResourceMetricStatus {
            name: source.name.clone(),
            container: source.container.clone(),
            current,
        });
        (replicas, name)
    } else if let Some(source) = &spec.pods {
        let Measurement { replicas, name, current } =
            pods(source, api, workload).await.map_err(failed("FailedGetPodsMetric", "pods".to_owned()))?;
        status.pods = Some(PodsMetricStatus { metric: source.metric.clone(), current });
        (replicas, name)
    } else if let Some(source) = &spec.object {
        let Measurement { replicas, name, current } =
            object(source, api, workload).await.map_err(failed("FailedGetObjectMetric", "object".to_owned()))?;
        status.object = Some(ObjectMetricStatus {
            described_object: source.described_object.clone(),
            metric: source.metric.clone(),
            current,
        });
        (replicas, name)
    } else if let Some(source) = &spec.external {
        let Measurement { replicas, name, current } = external(source, api, workload)
            .await
            .map_err(failed("FailedGetExternalMetric", format!("{} external", source.metric.name)))?;
        status.external = Some(ExternalMetricStatus { metric: source.metric.clone(), current });
        (replicas, name)
    } else {
        return Err(failed("InvalidMetricSourceType", spec.type_.clone())(format!(
            "unknown metric source type {:?}",
            spec.type_
        )));
    };
    Ok(Proposal { replicas, name, status })
}

struct Measurement {
    replicas: i32,
    name: String,
    current: MetricValueStatus,
}

async fn resource(
    resource: &str,
    container: Option<&str>,
    target: &MetricTarget,
    api: &MetricsApi<'_>,
    workload: &Workload,
) -> Result<Measurement, String> {
    let (goal, measure, name) = match (&target.average_value, target.average_utilization) {
        (Some(value), _) => (Goal::AverageValue(milli_value(value)), "usage", format!("{resource} resource")),
        (None, Some(percent)) => {
            let scope = if container.is_some() { "container resource" } else { "resource" };
            let name = format!("{resource} {scope} utilization (percentage of request)");
            (Goal::Utilization { percent, resource, container }, "utilization", name)
        }
        (None, None) => {
            let message = "invalid resource metric source: neither an average utilization target nor an average value (usage) target was set";
            return Err(message.to_owned());
        }
    };
    let samples = api.resource(resource, container).await;
    let estimate = samples
        .map_err(|error| format!("unable to get metrics for resource {resource}: {error}"))
        .and_then(|samples| workload.estimate_from_pod_samples(&samples, goal, resource == "cpu"))
        .map_err(|error| format!("failed to get {resource} {measure}: {error}"))?;
    let format = if resource == "memory" { Format::BinarySi } else { Format::DecimalSi };
    let current = MetricValueStatus { average_utilization: estimate.utilization, ..average(estimate.average, format) };
    Ok(Measurement { replicas: estimate.replicas, name, current })
}

async fn pods(source: &PodsMetricSource, api: &MetricsApi<'_>, workload: &Workload) -> Result<Measurement, String> {
    let metric = &source.metric.name;
    let target =
        source.target.average_value.as_ref().ok_or("invalid pods metric source: no average value target was set")?;
    let samples =
        api.pods_metric(&source.metric).await.map_err(|error| format!("unable to get metric {metric}: {error}"))?;
    let estimate = workload.estimate_from_pod_samples(&samples, Goal::AverageValue(milli_value(target)), false)?;
    let current = average(estimate.average, Format::DecimalSi);
    Ok(Measurement { replicas: estimate.replicas, name: format!("pods metric {metric}"), current })
}

async fn object(source: &ObjectMetricSource, api: &MetricsApi<'_>, workload: &Workload) -> Result<Measurement, String> {
    let (metric, object) = (&source.metric.name, &source.described_object);
    let value = api.object_metric(object, &source.metric).await.map_err(|error| {
        format!("unable to get metric {metric} on {} {}/{}: {error}", object.kind, api.namespace, object.name)
    })?;
    let is_average = source.target.type_ == "AverageValue";
    from_total(value, &source.target, is_average, format!("{} metric {metric}", object.kind), workload)
}

async fn external(
    source: &ExternalMetricSource,
    api: &MetricsApi<'_>,
    workload: &Workload,
) -> Result<Measurement, String> {
    let metric = &source.metric.name;
    let value = api.external_metric(&source.metric).await;
    let value = value.map_err(|error| format!("unable to get external metric {}/{metric}: {error}", api.namespace))?;
    from_total(
        value,
        &source.target,
        source.target.average_value.is_some(),
        format!("external metric {metric}"),
        workload,
    )
}

/// Evaluates a metric that has a single value for the whole workload.
fn from_total(
    value: i64,
    target: &MetricTarget,
    is_average: bool,
    name: String,
    workload: &Workload,
) -> Result<Measurement, String> {
    let goal = if is_average { &target.average_value } else { &target.value };
    let goal = goal
        .as_ref()
        .map(milli_value)
        .ok_or("invalid metric source: neither a value target nor an average value target was set")?;
    if is_average {
        let estimate = workload.estimate_for_average_value(value, goal);
        return Ok(Measurement {
            replicas: estimate.replicas,
            name,
            current: average(estimate.average, Format::DecimalSi),
        });
    }
    let current =
        MetricValueStatus { value: Some(to_quantity(value, Format::DecimalSi)), ..MetricValueStatus::default() };
    Ok(Measurement { replicas: workload.replicas_for_value(value, goal)?, name, current })
}

fn average(milli: i64, format: Format) -> MetricValueStatus {
    MetricValueStatus { average_value: Some(to_quantity(milli, format)), ..MetricValueStatus::default() }
}

fn to_quantity(milli: i64, format: Format) -> Quantity {
    Quantity(quantity::Quantity::from_milli(milli, format).to_string())
}
