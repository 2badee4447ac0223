//! Diagnoses the failures of the caller's own API requests.

use trireme_machinery::{
    status::{self, Status},
    time,
};

use crate::model::facts::{Call, Outcome, Purpose};
use crate::model::history::{Action, History, Write};
use crate::model::text::namespace_arg;
use crate::model::{Component, Facts, Finding, Need, Reason};
use crate::rules::denial::{self, AuthzDenial};
use crate::rules::remedies::REJECTIONS;
use crate::rules::store;

/// The first relevant request that failed. A missing subject is handled later, because an outage takes precedence.
pub(crate) fn diagnose(facts: &Facts) -> Option<Finding> {
    facts.calls.iter().filter(|call| call.purpose != Purpose::Related).find_map(|call| diagnose_call(facts, call))
}

fn diagnose_call(facts: &Facts, call: &Call) -> Option<Finding> {
    let check_address = "check the server address: kubectl config view --minify";
    let (component, reason, sentence, next) = match &call.outcome {
        Outcome::Refused(status) => return Some(diagnose_rejection(facts, call, status)?.call(call)),
        Outcome::Timeout(_) => {
            // The API server may time out because its store does.
            let timeout =
                Finding::new(Component::Apiserver, Reason::Timeout, "The API server did not respond in time.");
            return Some(store::diagnose(facts).unwrap_or(timeout).call(call));
        }
        Outcome::InvalidKubeconfig(message) => (
            Component::Client,
            Reason::KubeconfigInvalid,
            &*format!("The kubeconfig cannot be used: {message}"),
            "kubectl config view",
        ),
        Outcome::NoSuchHost(_) => (
            Component::Client,
            Reason::NoSuchHost,
            "The host name of the kubeconfig's server does not resolve.",
            check_address,
        ),
        Outcome::NotAnApiServer(_) => (
            Component::Client,
            Reason::NotAnApiServer,
            "The kubeconfig's server is not a Kubernetes API server.",
            check_address,
        ),
        Outcome::NoConnection(_) => (
            Component::Apiserver,
            Reason::Unreachable,
            "Cannot connect to the API server.",
            "check that the API server is running (`trireme status`) and that the kubeconfig has its https:// address",
        ),
        Outcome::UntrustedCertificate(_) => (
            Component::Authentication,
            Reason::UnknownAuthority,
            "The API server's certificate is not signed by the kubeconfig's CA.",
            "use this cluster's kubeconfig; the certificate-authority belongs to another cluster",
        ),
        Outcome::WrongServerName(_) => (
            Component::Client,
            Reason::CertificateNameMismatch,
            "The API server's certificate is not valid for the host in the kubeconfig.",
            "use a host that the certificate lists, or set the cluster's tls-server-name",
        ),
        Outcome::CertificateExpired(_) => (
            Component::Apiserver,
            Reason::CertificateExpired,
            "The API server's certificate has expired, by this machine's clock.",
            "renew the API server's certificate, and restart it",
        ),
        Outcome::CertificateNotYetValid(_) => (
            Component::Client,
            Reason::CertificateNotYetValid,
            "The API server's certificate is not valid yet, by this machine's clock.",
            "check the clocks of this machine and of the certificate's issuer",
        ),
    };
    Some(Finding::new(component, reason, sentence).next(next).call(call))
}

fn diagnose_rejection(facts: &Facts, call: &Call, status: &Status) -> Option<Finding> {
    let message = status.message.as_str();
    let subject = facts.about.to_string();
    let is_dry_run = call.purpose == Purpose::DryRun;
    match status.code {
        401 => Some(diagnose_unauthorized(facts)),
        404 if !is_dry_run => None,
        404 => {
            Some(Finding::new(Component::Client, Reason::NotFound, format!("{subject} cannot be created: {message}.")))
        }
        409 => Some(Finding::new(
            Component::Client,
            Reason::Conflict,
            format!("{subject} was modified concurrently: {message}"),
        )),
        // Webhooks and policies choose their own status code.
        400 | 422 => {
            let admission =
                denial::diagnose(&subject, message).filter(|finding| finding.component == Component::Admission);
            Some(admission.unwrap_or_else(|| diagnose_invalid(&subject, status)))
        }
        403 => {
            let near_miss = AuthzDenial::parse(message).filter(|it| !it.namespace.is_empty()).and_then(|denial| {
                denial.near_miss(facts.evidence(Need::Rules { namespace: denial.namespace.to_owned() })?.list(""))
            });
            Some(near_miss.iter().fold(denial::diagnose(&subject, message)?, |finding, it| finding.because(it)))
        }
        429 if store::diagnose(facts).is_none() => {
            let sentence = format!("The API server is overloaded and throttled the request: {message}");
            Some(Finding::new(Component::Apiserver, Reason::TooManyRequests, sentence))
        }
        _ => {
            let failed = || {
                let reason = Some(status.reason.as_str()).filter(|r| !r.is_empty()).unwrap_or("InternalError");
                Finding::new(Component::Apiserver, reason, format!("The API server failed: {message}"))
            };
            let specific = store::from_message(facts, message)
                .or_else(|| store::diagnose(facts))
                .or_else(|| denial::diagnose(&subject, message));
            Some(specific.unwrap_or_else(failed))
        }
    }
}

fn diagnose_unauthorized(facts: &Facts) -> Finding {
    let renew_hint = "get new credentials and update the user in the kubeconfig";
    match &facts.expired {
        Some((credential, at)) => {
            let sentence = format!("The caller's {credential} expired at {}.", time::format(*at));
            Finding::new(Component::Authentication, Reason::Expired, sentence).since(Some(*at)).next(renew_hint)
        }
        None => {
            let sentence = "The API server rejected the token or certificate: it belongs to another cluster or was \
                            revoked.";
            Finding::new(Component::Authentication, Reason::Unauthorized, sentence).next(renew_hint)
        }
    }
}

fn diagnose_invalid(subject: &str, status: &Status) -> Finding {
    let causes = status.details.as_ref().map(|details| details.causes.as_slice()).unwrap_or_default();
    let fields: Vec<&str> = causes.iter().map(|cause| cause.field.as_str()).filter(|field| !field.is_empty()).collect();
    let sentence = match fields.as_slice() {
        [] => format!("{subject} is not valid: {}", status.message),
        fields => {
            let problems: Vec<String> =
                causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
            let noun = if fields.len() == 1 { "field" } else { "fields" };
            format!("{subject} has {} invalid {noun}: {}", fields.len(), problems.join("; "))
        }
    };
    let reason = if status.reason == status::Reason::Invalid { "Invalid" } else { "BadRequest" };
    Finding::new(Component::Validation, reason, sentence).advise(REJECTIONS, &status.message)
}

/// The caller may not list a resource that the finding needs. `resource` is its plural name.
pub(crate) fn diagnose_forbidden_list(facts: &Facts, resource: &str, symptom: &str) -> Option<Finding> {
    let pattern = format!("resource \"{resource}\"");
    facts.calls.iter().find_map(|call| {
        let Outcome::Refused(status) = &call.outcome else { return None };
        let finding = denial::diagnose(&facts.about.to_string(), &status.message)
            .filter(|_| status.message.contains(&pattern))?;
        Some(finding.prefaced(&format!("{symptom} You lack permission to see the cause.")).call(call))
    })
}

/// The subject does not exist.
pub(crate) fn diagnose_not_found(facts: &Facts) -> Option<Finding> {
    if facts.subject().is_some() {
        return None;
    }
    let is_not_found = |call: &&Call| matches!(&call.outcome, Outcome::Refused(s) if s.code == 404 && call.purpose == Purpose::Subject);
    let call = facts.calls.iter().find(is_not_found)?;
    let subject = &facts.about;
    let other_namespaces: Vec<&str> =
        facts.all(&subject.kind).filter(|o| o.name() == subject.name).map(crate::Object::namespace).collect();
    let finding = Finding::new(Component::Client, Reason::NotFound, format!("{} does not exist.", facts.about));
    let history = History::of(facts, subject.clone());
    let deletion = history.and_then(|mut history| history.changes.pop()).filter(|last| last.action == Action::Deleted);
    let finding = match (deletion, other_namespaces.first()) {
        (Some(Write { user, time: at, .. }), _) => {
            let finding =
                finding.since(Some(at)).because(&format!("It was deleted by {user} at {}.", time::format(at)));
            finding.next(format!("trireme history {}", subject.arguments()))
        }
        (None, Some(namespace)) => {
            finding.next(format!("there is one in namespace {namespace}: use{}", namespace_arg(namespace)))
        }
        (None, None) => finding
            .next("check the cluster and namespace, or test the manifest with `trireme why -f FILE`")
            .next("if it was deleted, `trireme history KIND/NAME` shows by whom"),
    };
    Some(finding.call(call))
}

/// The object does not exist, and a dry run of creating it succeeded.
pub(crate) fn diagnose_accepted_dry_run(facts: &Facts) -> Finding {
    let sentence = format!("The API server would accept {}; it has not been applied yet.", facts.about);
    Finding::new(Component::None, Reason::Accepted, sentence).next("kubectl apply -f FILE")
}
