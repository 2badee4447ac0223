//! `pods/eviction`: deletes a Pod if its disruption budget allows it.

use std::sync::Arc;

use serde_json::{Value, json};
use trireme_kinds::Kind;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::labels::Selector;
use trireme_machinery::path::Path;
use trireme_machinery::status::{Reason, Status, cause};
use trireme_machinery::{conditions, field, meta, time, tree};

use super::binding::set_condition;
use super::{Subresources, created_status};
use crate::input::decode;
use crate::input::delete_options::{DeleteOptions, UNSAFE_DELETE_OPTION};
use crate::pipeline::{ApiResponse, check_preconditions, ensure_namespace_matches};
use crate::types::{Context, Request};

/// How many times a conflicting write is attempted.
const MAX_ATTEMPTS: usize = 20;
/// The maximum number of pending evictions in a budget.
const MAX_DISRUPTED_PODS: usize = 2000;
/// The condition of a budget that allows disruptions.
const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";
const BUDGET_VIOLATION: &str = "Cannot evict pod as it would violate the pod's disruption budget.";

impl Subresources {
    /// Kubernetes no longer serves `policy/v1beta1`, but it still accepts that body, which client-go's `Evict` sends.
    fn decode_eviction(&self, context: &Context, request: &Request) -> Result<Value, Status> {
        let bodies = &self.inner.bodies;
        let declared = decode::parse(&bodies.eviction, request);
        if !declared.is_ok_and(|parsed| parsed.value["apiVersion"] == bodies.beta_eviction.api_version()) {
            return decode::body(context, &bodies.eviction, request);
        }

        // Admission sees only the current version.
        let mut eviction = decode::body(context, &bodies.beta_eviction, request)?;
        eviction["apiVersion"] = json!(bodies.eviction.api_version());
        Ok(eviction)
    }

    pub(super) async fn evict(
        &self,
        context: &Context,
        request: &Request,
        kind: &Arc<Kind>,
    ) -> Result<ApiResponse, Status> {
        let info = &request.info;
        let mut eviction = self.decode_eviction(context, request)?;
        ensure_namespace_matches(&mut eviction, &info.namespace)?;
        let admission = self.admission(context, request, kind)?;
        admission.mutate(&mut eviction).await?;
        if meta::name(&eviction) != info.name {
            return Err(Status::bad_request("name in URL does not match name in Eviction object"));
        }
        if eviction["deleteOptions"][UNSAFE_DELETE_OPTION] == true {
            let path = Path::new("deleteOptions").child(UNSAFE_DELETE_OPTION);
            let error = field::invalid(&path, &true, "can not be set for pod eviction, try after removing the option");
            return Err(Status::invalid(&kind.gvk_at("eviction"), &info.name, vec![error]));
        }
        let options = delete_options(&eviction, request)?;
        admission.validate(&mut eviction).await?;
        // Reject invalid delete options before consuming any budget.
        let dry_run = DeleteOptions::from_value(&options)?.dry_run;
        let (has_version, expected) = (requires_version(&options), preconditions(&options));
        let mut last_conflict = None;
        for _ in 0..MAX_ATTEMPTS {
            let pod = self.inner.objects.get(&self.inner.pods, &info.namespace, &info.name).await?;
            let value = pod.value();
            // A Pod that fails the preconditions must not consume its budget.
            check_preconditions(&self.inner.pods, &value, &expected)?;
            let mut options = options.clone();
            let ignores_budget = can_ignore_budget(&value);
            let budget = if ignores_budget { None } else { self.consume_budget(context, &value, dry_run).await? };
            // The Pod could become ready, and so count for its budget, before the deletion. A terminated Pod cannot.
            if !has_version && (budget.is_some() || (ignores_budget && !is_terminated(&value))) {
                options["preconditions"]["resourceVersion"] = json!(pod.revision.to_string());
            }
            match (self.delete_evicted(context, &info.namespace, &info.name, options, dry_run).await, budget) {
                (Ok(()), _) => return Ok(created_status()),
                (Err(status), Some(budget)) if status.is_conflict() && !has_version => {
                    return Err(budget_not_ready(&budget));
                }
                // Retry only if no budget was consumed.
                (Err(status), None) if status.is_conflict() && !has_version && ignores_budget => {
                    last_conflict = Some(status)
                }
                (Err(status), _) => return Err(status),
            }
        }
        Err(last_conflict.unwrap_or_else(|| Status::timeout("couldn't evict the pod due to conflicts", 10)))
    }

    /// Consumes one disruption from the Pod's budget. Returns the budget's name if the Pod may be evicted without
    /// consuming one, provided it stays unready.
    async fn consume_budget(&self, context: &Context, pod: &Value, dry_run: bool) -> Result<Option<String>, Status> {
        let namespace = meta::namespace(pod);
        // Bypass the cache: a budget must protect Pods from the moment it is created.
        let budgets = self.inner.objects.list(&self.inner.budgets, namespace).await?;
        let mut matching = budgets.iter().map(|budget| budget.value()).filter(|budget| selects(budget, pod));
        let Some(budget) = matching.next() else { return Ok(None) };
        if matching.next().is_some() {
            let message =
                "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
            return Err(Status::failure(500, Reason::Unknown, message));
        }
        let name = meta::name(&budget).to_owned();
        if !conditions::is_true(pod, "Ready") {
            let count = |field: &str| budget["status"][field].as_i64().unwrap_or(0);
            let always_allow = budget["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow";
            if always_allow || (count("currentHealthy") >= count("desiredHealthy") && count("desiredHealthy") > 0) {
                return Ok(Some(name));
            }
        }
        let now = time::format(context.now);
        let mut change = |budget: &mut Value| decrement(budget, meta::name(pod), &now);
        if dry_run {
            change(&mut budget.clone())?;
            return Ok(None);
        }
        let budgets = &self.inner.budgets;
        self.inner.objects.update(context, budgets, namespace, &name, "status", &mut change).await?;
        Ok(None)
    }

    async fn delete_evicted(
        &self,
        context: &Context,
        namespace: &str,
        name: &str,
        mut options: Value,
        dry_run: bool,
    ) -> Result<(), Status> {
        if !dry_run {
            let (pods, expected) = (&self.inner.pods, preconditions(&options));
            let mut mark = |pod: &mut Value| {
                check_preconditions(pods, pod, &expected)?;
                let condition = json!({
                    "type": "DisruptionTarget",
                    "status": "True",
                    "reason": "EvictionByEvictionAPI",
                    "message": "Eviction API: evicting",
                });
                set_condition(pod, condition, context.now);
                Ok(())
            };
            let marked = self.inner.objects.update(context, pods, namespace, name, "status", &mut mark).await?;
            if requires_version(&options) {
                options["preconditions"]["resourceVersion"] = json!(marked.revision.to_string());
            }
        }
        self.inner.objects.delete(context, &self.inner.pods, namespace, name, &options).await.map(|_| ())
    }
}

/// The options of the deletion: the Eviction's, with the request's dry run.
fn delete_options(eviction: &Value, request: &Request) -> Result<Value, Status> {
    let mut options = Value::Object(eviction["deleteOptions"].as_object().cloned().unwrap_or_default());
    let requested: Vec<_> = request.params("dryRun").collect();
    let in_body: Vec<_> = tree::items(&eviction["deleteOptions"]["dryRun"]).filter_map(Value::as_str).collect();
    if in_body.is_empty() {
        options["dryRun"] = json!(requested);
    } else if !requested.is_empty() && requested != in_body {
        let (requested, in_body) = (requested.join(" "), in_body.join(" "));
        let reason = format!("Non-matching dry-run options in request and content: [{requested}] and [{in_body}]");
        return Err(Status::failure(500, Reason::Unknown, reason));
    }
    Ok(options)
}

/// Records a Pod's disruption in a budget that allows it. Follows upstream's `checkAndDecrement`.
fn decrement(budget: &mut Value, pod: &str, now: &str) -> Result<(), Status> {
    check_budget(budget)?;
    let remaining = budget["status"]["disruptionsAllowed"].as_i64().unwrap_or(0) - 1;
    budget["status"]["disruptionsAllowed"] = json!(remaining);
    budget["status"]["disruptedPods"][pod] = json!(now);
    if remaining == 0 {
        conditions::set(budget, DISRUPTION_ALLOWED, false, "InsufficientPods", "", now);
        let observed = budget["status"]["observedGeneration"].clone();
        let mut entries = budget["status"]["conditions"].as_array_mut().into_iter().flatten();
        if let Some(condition) = entries.find(|condition| condition["type"] == DISRUPTION_ALLOWED) {
            condition["observedGeneration"] = observed;
        }
    }
    Ok(())
}

/// Whether the options require a specific version of the Pod.
fn requires_version(options: &Value) -> bool {
    options["preconditions"]["resourceVersion"].is_string()
}

/// The preconditions for the Pod. Empty values impose none.
fn preconditions(options: &Value) -> DeleteOptions {
    let precondition = |field: &str| {
        let text = options["preconditions"][field].as_str().filter(|text| !text.is_empty());
        text.map(str::to_owned)
    };
    DeleteOptions {
        uid: precondition("uid"),
        resource_version: precondition("resourceVersion"),
        ..DeleteOptions::default()
    }
}

fn is_terminated(pod: &Value) -> bool {
    matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")) || meta::is_deleting(pod)
}

/// Whether the Pod does not count for a budget: it has terminated, is being deleted, or never ran.
fn can_ignore_budget(pod: &Value) -> bool {
    is_terminated(pod) || pod["status"]["phase"] == "Pending"
}

fn selects(budget: &Value, pod: &Value) -> bool {
    let selector = &budget["spec"]["selector"];
    if selector.is_null() {
        return false;
    }
    let labels = meta::labels(pod).cloned().unwrap_or_default();
    Selector::from_label_selector(selector).is_ok_and(|selector| selector.matches(&labels))
}

fn budget_not_ready(budget: &str) -> Status {
    let message = format!("The disruption budget {budget} is still being processed by the server.");
    Status::too_many_requests(BUDGET_VIOLATION, 10).with_cause(cause::DISRUPTION_BUDGET, message, "")
}

fn check_budget(budget: &Value) -> Result<(), Status> {
    let name = meta::name(budget);
    let status = &budget["status"];
    let count = |field: &str| status[field].as_i64().unwrap_or(0);
    if count("observedGeneration") < meta::generation(budget) {
        return Err(budget_not_ready(name));
    }
    let resource = GroupResource::new("policy", "poddisruptionbudget");
    let forbid = |error: &str, text: String| {
        Err(Status::forbidden(&resource, name, error).with_cause(cause::DISRUPTION_BUDGET, text, ""))
    };
    if count("disruptionsAllowed") < 0 {
        let error = "pdb disruptions allowed is negative";
        return forbid(error, format!("The disruption budget {name} does not allow evicting pods currently: {error}"));
    }
    if status["disruptedPods"].as_object().is_some_and(|pods| pods.len() > MAX_DISRUPTED_PODS) {
        return forbid(
            "DisruptedPods map too big - too many evictions not confirmed by PDB controller",
            format!(
                "The disruption budget {name} does not allow evicting pods currently: \
                 too many pending evictions not confirmed by PDB controller"
            ),
        );
    }
    if count("disruptionsAllowed") > 0 {
        return Ok(());
    }
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let condition = conditions.into_iter().find(|c| c["type"] == DISRUPTION_ALLOWED && c["status"] == "False");
    let text = |field: &str| condition.and_then(|c| c[field].as_str()).unwrap_or_default();
    let (current, desired) = (count("currentHealthy"), count("desiredHealthy"));
    let message = if !text("message").is_empty() && text("reason") == "SyncFailed" {
        let error = text("message");
        format!("The disruption budget {name} does not allow evicting pods currently because it failed sync: {error}")
    } else if current <= desired {
        format!("The disruption budget {name} needs {desired} healthy pods and has {current} currently")
    } else if !text("message").is_empty() {
        let (reason, error) = (text("reason"), text("message"));
        format!("The disruption budget {name} does not allow evicting pods currently ({reason}): {error}")
    } else {
        format!("The disruption budget {name} does not allow evicting pods currently")
    };
    Err(Status::too_many_requests(BUDGET_VIOLATION, 0).with_cause(cause::DISRUPTION_BUDGET, message, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exhausted_budget_returns_429() {
        let budget = json!({
            "metadata": {"name": "b", "generation": 1},
            "status": {"observedGeneration": 1, "disruptionsAllowed": 0, "currentHealthy": 1, "desiredHealthy": 1},
        });
        let rejected = check_budget(&budget).unwrap_err();
        assert_eq!((rejected.code, rejected.message.as_str()), (429, BUDGET_VIOLATION));
        let details = rejected.details.unwrap();
        assert_eq!(details.causes[0].message, "The disruption budget b needs 1 healthy pods and has 1 currently");
    }

    #[test]
    fn only_running_pods_count() {
        assert!(can_ignore_budget(&json!({"status": {"phase": "Pending"}})));
        assert!(!can_ignore_budget(&json!({"status": {"phase": "Running"}})));
    }
}
