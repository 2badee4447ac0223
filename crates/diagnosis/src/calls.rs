//! Diagnoses the failures of the caller's own API requests.

use trireme_machinery::status::{Reason, Status};
use trireme_machinery::time;

use crate::answer::{Answer, Component};
use crate::facts::{Call, Facts, Outcome, Purpose};
use crate::{denial, store};

/// The first relevant request that failed. A missing subject is handled later, because an outage takes precedence.
pub(crate) fn answer(facts: &Facts) -> Option<Answer> {
    facts.calls.iter().filter(|call| call.purpose != Purpose::Surroundings).find_map(|call| diagnose_call(facts, call))
}

fn diagnose_call(facts: &Facts, call: &Call) -> Option<Answer> {
    let (answer, text) = match &call.outcome {
        Outcome::Refused(status) => (refused(facts, call, status)?, &status.message),
        Outcome::Unusable(why) => {
            let answer =
                Answer::new(Component::Client, "KubeconfigInvalid", format!("The kubeconfig cannot be used: {why}"));
            (answer.next("kubectl config view"), why)
        }
        Outcome::NoSuchHost(why) => {
            let sentence = "The host name of the kubeconfig's server does not resolve.";
            (
                Answer::new(Component::Client, "NoSuchHost", sentence)
                    .next("check the server address: kubectl config view --minify"),
                why,
            )
        }
        Outcome::Stranger(why) => {
            let sentence = "The kubeconfig's server is not a Kubernetes API server.";
            (
                Answer::new(Component::Client, "NotAnApiServer", sentence)
                    .next("check the server address: kubectl config view --minify"),
                why,
            )
        }
        Outcome::NoConnection(why) => {
            let sentence = "Cannot connect to the API server.";
            let answer = Answer::new(Component::Apiserver, "Unreachable", sentence);
            (answer.next("check that the API server is running (`trireme status`) and that the kubeconfig has its https:// address"), why)
        }
        Outcome::Silence(why) => {
            // The API server may time out because its store does.
            let timed_out = Answer::new(Component::Apiserver, "Timeout", "The API server did not respond in time.");
            (store::answer(facts).unwrap_or(timed_out), why)
        }
        Outcome::Distrust(why) => {
            let sentence = "The API server's certificate is not signed by the kubeconfig's CA.";
            let answer = Answer::new(Component::Authentication, "UnknownAuthority", sentence);
            (answer.next("use this cluster's kubeconfig; the certificate-authority belongs to another cluster"), why)
        }
        Outcome::Misnamed(why) => {
            let sentence = "The API server's certificate is not valid for the host in the kubeconfig.";
            let answer = Answer::new(Component::Client, "CertificateNameMismatch", sentence);
            (answer.next("use a host that the certificate lists, or set the cluster's tls-server-name"), why)
        }
        Outcome::Outdated(why) => {
            let sentence = "The API server's certificate has expired, by this machine's clock.";
            let answer = Answer::new(Component::Apiserver, "CertificateExpired", sentence);
            (answer.next("renew the API server's certificate, and start it again"), why)
        }
        Outcome::Premature(why) => {
            let sentence = "The API server's certificate is not valid yet, by this machine's clock.";
            let answer = Answer::new(Component::Client, "CertificateNotYetValid", sentence);
            (answer.next("check the clocks of this machine and of the certificate's issuer"), why)
        }
    };
    Some(answer.call(call, text.as_str()))
}

fn refused(facts: &Facts, call: &Call, status: &Status) -> Option<Answer> {
    let message = status.message.as_str();
    let what = facts.named();
    let is_dry_run = call.purpose == Purpose::Try;
    match status.code {
        401 => Some(unauthorized(facts)),
        404 if !is_dry_run => None,
        404 => Some(Answer::new(Component::Client, "NotFound", format!("{what} cannot be created: {message}."))),
        409 => Some(Answer::new(Component::Client, "Conflict", format!("{what} was modified concurrently: {message}"))),
        // Webhooks and policies choose their own status code.
        400 | 422 => {
            let admission = denial::answer(&what, message).filter(|answer| answer.component == Component::Admission);
            Some(admission.unwrap_or_else(|| invalid(&what, status)))
        }
        403 => denial::answer(&what, message),
        429 if store::answer(facts).is_none() => {
            let sentence = format!("The API server is overloaded and throttled the request: {message}");
            Some(Answer::new(Component::Apiserver, "TooManyRequests", sentence))
        }
        _ => {
            let failed = || {
                let reason = Some(status.reason.as_str()).filter(|r| !r.is_empty()).unwrap_or("InternalError");
                Answer::new(Component::Apiserver, reason, format!("The API server failed: {message}"))
            };
            let known = store::from_message(message)
                .or_else(|| store::answer(facts))
                .or_else(|| denial::answer(&what, message));
            Some(known.unwrap_or_else(failed))
        }
    }
}

fn unauthorized(facts: &Facts) -> Answer {
    let renew = "get new credentials, and put them into the kubeconfig's user";
    match &facts.expired {
        Some((what, at)) => {
            let sentence = format!("The caller's {what} expired at {}.", time::format(*at));
            Answer::new(Component::Authentication, "Expired", sentence).since(Some(*at)).next(renew)
        }
        None => {
            let sentence = "The API server rejected the token or certificate: it belongs to another cluster or was \
                            revoked.";
            Answer::new(Component::Authentication, "Unauthorized", sentence).next(renew)
        }
    }
}

fn invalid(what: &str, status: &Status) -> Answer {
    let causes = status.details.as_ref().map(|details| details.causes.as_slice()).unwrap_or_default();
    let fields: Vec<&str> = causes.iter().map(|cause| cause.field.as_str()).filter(|field| !field.is_empty()).collect();
    let sentence = match fields.as_slice() {
        [] => format!("{what} is not valid: {}", status.message),
        fields => {
            let problems: Vec<String> =
                causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
            let word = if fields.len() == 1 { "field" } else { "fields" };
            format!("{what} has {} invalid {word}: {}", fields.len(), problems.join("; "))
        }
    };
    let reason = if status.reason == Reason::Invalid { "Invalid" } else { "BadRequest" };
    Answer::new(Component::Validation, reason, sentence)
}

/// The caller may not list a resource that the diagnosis needs. `resource` is its plural name.
pub(crate) fn hidden(facts: &Facts, resource: &str, known: &str) -> Option<Answer> {
    let about = format!("resource \"{resource}\"");
    facts.calls.iter().find_map(|call| {
        let Outcome::Refused(status) = &call.outcome else { return None };
        let answer = denial::answer(&facts.named(), &status.message).filter(|_| status.message.contains(&about))?;
        let sentence = format!("{known} You lack permission to see the cause. {}", answer.sentence);
        Some(Answer { sentence, ..answer }.call(call, status.message.as_str()))
    })
}

/// The subject does not exist.
pub(crate) fn absent(facts: &Facts) -> Option<Answer> {
    if facts.subject().is_some() {
        return None;
    }
    let missing = |call: &&Call| matches!(&call.outcome, Outcome::Refused(s) if s.code == 404 && call.purpose == Purpose::Subject);
    let call = facts.calls.iter().find(missing)?;
    let Outcome::Refused(status) = &call.outcome else { return None };
    let about = &facts.about;
    let elsewhere: Vec<&str> =
        facts.all(&about.kind).filter(|o| o.name() == about.name).map(crate::Object::namespace).collect();
    let answer = Answer::new(Component::Client, "NotFound", format!("{} does not exist.", facts.named()));
    let answer = match elsewhere.first() {
        Some(namespace) => {
            answer.next(format!("there is one in namespace {namespace}: use{}", crate::text::flag(namespace)))
        }
        None => answer
            .next("check the cluster and namespace, or test the manifest with `trireme why -f FILE`")
            .next("if it was deleted, `trireme history KIND/NAME` shows by whom"),
    };
    Some(answer.call(call, status.message.as_str()))
}

/// The object does not exist, and a dry run of creating it succeeded.
pub(crate) fn accepted(facts: &Facts) -> Answer {
    let sentence = format!("The API server would accept {}; it has not been applied yet.", facts.named());
    Answer::new(Component::None, "Accepted", sentence).next("kubectl apply -f FILE")
}
