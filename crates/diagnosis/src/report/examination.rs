//! The state of one member of the topology: whether it is failing, and which of its edges are broken.

use std::cell::OnceCell;

use jiff::Timestamp;
use serde_json::Value;

use crate::model::addresses::{self, Address};
use crate::model::graph::{self, Graph};
use crate::model::log::{Log, State, is_error};
use crate::model::text::mentions;
use crate::model::topology::Member;
use crate::model::uses::{self, Use};
use crate::model::{Component, Facts, Finding, Need, Object, Reason, references};
use crate::rules::{self, access, configuration, dependency, pod};

/// Parts of words that suggest that an error is about another program, in lower case.
const REMOTE_WORDS: [&str; 12] = [
    "50",
    "address",
    "connect",
    "dial",
    "host",
    "refused",
    "resol",
    "server",
    "service",
    "time",
    "unreachable",
    "upstream",
];
const RESOLVER_WORDS: [&str; 9] = [
    "bad address",
    "host name",
    "host not found",
    "no such host",
    "notfound",
    "resol",
    "service not known",
    "unknown host",
    "unknownhost",
];
const DENIAL_WORDS: [&str; 3] = ["403", "does not allow access", "forbidden"];

pub(crate) struct Examination<'a> {
    facts: &'a Facts,
    pub(crate) workload: &'a Object,
    /// One of its Pods, or the workload.
    pub(crate) sample: &'a Object,
    /// Those of the topology, and those that only its errors or its Secrets name.
    pub(crate) uses: Vec<Use<'a>>,
    /// Why its Pod is not ready, if that is up to the application.
    symptom: Option<Finding>,
    /// Why its Pod is not ready, whatever the cause.
    pod_fault: Option<Finding>,
    logs: Vec<Log<'a>>,
    broken_edges: OnceCell<Vec<BrokenEdge<'a>>>,
    workload_fault: OnceCell<Option<Finding>>,
}

/// A fault between a Pod and something that it uses.
pub(crate) struct BrokenEdge<'a> {
    pub(crate) fault: Finding,
    pub(crate) host: String,
    pub(crate) service: Option<&'a Object>,
    pub(crate) support: Support,
    /// Whether the Pod is clearly meant to reach a Service here.
    pub(crate) is_certain: bool,
}

/// How much suggests that a broken edge matters to the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Support {
    /// Its errors are about something else, or the name may be no address.
    None,
    Plausible,
    /// An error names the host, or the Pod is trying to connect to it.
    Observed,
}

impl<'a> Examination<'a> {
    pub(crate) fn new(facts: &'a Facts, member: &Member<'a>) -> Self {
        let Member { workload, sample, .. } = *member;
        let fault = member.has_pod().then(|| pod::diagnose(facts, sample)).flatten();
        let logs = match &fault {
            Some(fault) if fault.component == Component::Workload => {
                Vec::from_iter(Log::of_failing_container(facts, sample))
            }
            Some(_) => Vec::new(),
            None => Log::of_running_containers(facts, sample),
        };
        // A Pod that is still starting fails only if it says so.
        let pod_fault =
            fault.filter(|fault| !fault.is_in_progress || logs.iter().any(|log| log.open_error().is_some()));
        let symptom = pod_fault.clone().filter(|fault| fault.component == Component::Workload);
        let (broken_edges, workload_fault) = Default::default();
        let uses = member.uses.clone();
        let mut this = Self { facts, workload, sample, uses, symptom, pod_fault, logs, broken_edges, workload_fault };
        if this.is_failing() {
            let named =
                this.open_logs().flat_map(Log::lines).flat_map(|line| dependency::named_in(facts, sample, line));
            this.uses = uses::merge(this.uses.iter().cloned().chain(named).chain(this.uses_in_secrets()).collect());
        }
        this
    }

    /// Whether its Pod is not ready, reports an error, or waits in vain for a connection.
    pub(crate) fn is_failing(&self) -> bool {
        self.symptom.is_some() || self.open_logs().next().is_some() || self.uses.iter().any(|used| used.is_unanswered)
    }

    /// Whether the failure may be that of a program that it uses.
    pub(crate) fn may_be_remote(&self) -> bool {
        if self.symptom.as_ref().is_some_and(|symptom| !pod::is_up_to_application(symptom)) {
            return false;
        }
        self.symptom.is_none() && self.recurring().is_some() || self.is_silent() || self.reports(&REMOTE_WORDS)
    }

    /// The log in which errors keep recurring although the Pod is ready, and since when.
    pub(crate) fn recurring(&self) -> Option<(&Log<'a>, Timestamp)> {
        let logs = self.logs.iter().filter(|_| self.symptom.is_none());
        let since = |log: &Log<'_>| if let State::Failing { since, .. } = log.state { Some(since) } else { None };
        logs.filter_map(|log| Some((log, since(log)?))).min_by_key(|(_, since)| *since)
    }

    /// Whether errors have replaced its regular reports of success.
    pub(crate) fn has_regressed(&self) -> bool {
        self.recurring().is_some_and(|(log, _)| matches!(log.state, State::Failing { was_healthy: true, .. }))
    }

    /// The settings of its Pod that do not do what they seem to.
    pub(crate) fn mistakes(&self) -> Vec<Finding> {
        let mut mistakes = pod::mistakes::diagnose(self.facts, self.sample);
        mistakes.extend(configuration::diagnose(self.facts, &Graph::of(self.facts, self.sample)));
        // The Pod has its image.
        mistakes.retain(|mistake| !mistake.fields.iter().any(|field| field == "spec.imagePullSecrets"));
        mistakes
    }

    /// What keeps its Pod, or else its workload, from being ready.
    pub(crate) fn fault(&self) -> Option<&Finding> {
        self.pod_fault.as_ref().or_else(|| self.workload_fault())
    }

    /// Whether all of its Pod's containers have been running since then.
    pub(crate) fn has_run_since(&self, time: Timestamp) -> bool {
        let started = |status: &Value| status["state"]["running"]["startedAt"].as_str()?.parse::<Timestamp>().ok();
        let statuses = self.sample.list("/status/containerStatuses");
        !statuses.is_empty() && statuses.iter().all(|status| started(status).is_some_and(|at| at <= time))
    }

    /// When it began to fail, if that is known.
    pub(crate) fn failing_since(&self) -> Option<Timestamp> {
        self.recurring().map(|(_, since)| since).or_else(|| self.symptom.as_ref()?.since)
    }

    /// The errors of the current failure.
    pub(crate) fn error_lines(&self) -> impl Iterator<Item = &str> {
        self.open_logs().flat_map(Log::errors)
    }

    /// The finding that a Pod which is ready logs errors.
    pub(crate) fn errors(&self) -> Option<Finding> {
        let (log, state) = match self.recurring() {
            Some((log, _)) => (log, "keeps logging errors"),
            None => (self.open_logs().find(|_| self.symptom.is_none())?, "runs, but its log ends with an error"),
        };
        let sentence = format!("Container {} of {} {state}.", log.name(), self.sample);
        let finding = Finding::new(Component::Workload, Reason::ErrorInLog, sentence).since(self.failing_since());
        Some(log.explain(self.facts, finding))
    }

    pub(crate) fn rejected_login(&self) -> Option<Finding> {
        self.logs.iter().find_map(|log| log.diagnose_rejected_login(self.facts))
    }

    /// Adds this failure to the finding of its cause.
    pub(crate) fn add_evidence(&self, cause: Finding) -> Finding {
        let cause = cause.since(self.failing_since());
        let log = self.recurring().map(|(log, _)| log).or(self.open_logs().next());
        let quoted = log.and_then(|log| Some((log, log.errors().next()?)));
        let cause = match quoted {
            Some((log, line)) if !cause.quotes.iter().any(|quote| quote == line) => log.add_evidence(
                cause.because(&format!("Container {} of {} reports: {line}", log.name(), self.sample)).quoting(line),
            ),
            Some(_) => cause,
            None => self.symptom.iter().fold(cause, Finding::because_of),
        };
        self.symptom.iter().cloned().fold(cause, Finding::with_evidence_of)
    }

    pub(crate) fn workload_fault(&self) -> Option<&Finding> {
        let find = || rules::find_fault(self.facts, self.workload, 0).filter(|fault| !fault.is_in_progress);
        self.workload_fault.get_or_init(find).as_ref()
    }

    pub(crate) fn broken_edges(&self) -> &[BrokenEdge<'a>] {
        self.broken_edges.get_or_init(|| {
            // A Pod that has not run yet uses nothing.
            let has_run = self.symptom.is_some() || self.sample.is_running();
            let uses = self.uses.iter().filter(|_| has_run).filter_map(|used| self.check(used));
            uses.chain(self.denial()).collect()
        })
    }

    fn check(&self, used: &Use<'a>) -> Option<BrokenEdge<'a>> {
        let Address { host, is_explicit, .. } = &used.address;
        // A program often names itself, as the address that it advertises.
        let is_other = used.service.is_none_or(|service| !graph::selects(service, self.sample));
        let is_certain = is_other && *is_explicit && (used.service.is_some() || host.contains(".svc"));
        let support = match used.is_unanswered || self.names(used) {
            true => Support::Observed,
            false if is_other && self.may_depend_on(used) => Support::Plausible,
            false => Support::None,
        };
        if support == Support::None && !is_certain {
            return None;
        }
        let fault = dependency::diagnose(self.facts, self.sample, used)?;
        // A Service without ready Pods is the symptom of its own Pod.
        let is_own_symptom = !is_other && fault.component == Component::Workload;
        // A policy that forbids the connection suggests that the word is no address.
        let is_chance = !is_explicit
            && support != Support::Observed
            && matches!(fault.reason, Reason::BlockedByNetworkPolicy | Reason::DnsBlockedByNetworkPolicy);
        let edge = BrokenEdge { fault, host: host.clone(), service: used.service, support, is_certain };
        (!is_own_symptom && !is_chance).then_some(edge)
    }

    /// Whether the log of the current failure has the host as an address, or in an error about reaching a host.
    fn names(&self, used: &Use<'a>) -> bool {
        let names = [used.address.host.as_str(), used.service.map_or("", |service| service.text("/spec/clusterIP"))];
        let about: &[&str] = if used.service.is_some() { &REMOTE_WORDS } else { &RESOLVER_WORDS };
        self.open_logs().flat_map(|log| log.lines()).any(|line| {
            let line = line.to_lowercase();
            let found = addresses::find("", &line).into_iter().find(|address| names.contains(&address.host.as_str()));
            found.is_some_and(|address| {
                address.is_explicit && used.service.is_some() || is_error(&line) && mentions(&line, about)
            })
        })
    }

    /// Many programs leave the host out of their errors, or report none.
    fn may_depend_on(&self, used: &Use<'a>) -> bool {
        let Address { host, port, is_explicit } = &used.address;
        if used.service.is_some() {
            return (*is_explicit || self.is_failing()) && self.may_be_remote();
        }
        let is_in_spec = used.source.as_ref().is_some_and(|(object, _)| object.kind() != "ConfigMap");
        let is_awaited = self.symptom.as_ref().is_some_and(|symptom| symptom.reason == Reason::PodInitializing);
        let is_unknown = self.reports(&RESOLVER_WORDS) && !self.uses.iter().any(|other| self.names(other));
        let namespace = self.sample.namespace();
        let has_workload =
            ["Deployment", "StatefulSet"].iter().any(|kind| self.facts.find(kind, namespace, host).is_some());
        (is_in_spec || port.is_some()) && (is_unknown || is_awaited && self.is_silent())
            || has_workload && self.may_be_remote()
    }

    fn denial(&self) -> Option<BrokenEdge<'a>> {
        let facts = self.facts;
        let pod = self.sample;
        let line = self.error_lines().find(|line| mentions(&line.to_lowercase(), &DENIAL_WORDS));
        if !self.is_failing() {
            return None;
        }
        let audited = access::diagnose_account(facts, pod.namespace(), pod.text("/spec/serviceAccountName"), Some(pod));
        let fault = audited.or_else(|| access::diagnose_logged(facts, pod, &line?.replace("\\\"", "\"")))?;
        let support = if line.is_some() { Support::Observed } else { Support::Plausible };
        Some(BrokenEdge { fault, host: String::new(), service: None, support, is_certain: false })
    }

    /// A database's URL is often in a Secret, which is read only for a Pod that fails.
    fn uses_in_secrets(&self) -> Vec<Use<'a>> {
        let secrets =
            references::of_pod(self.sample).into_iter().filter(|it| it.kind == "Secret" && it.field.contains("env"));
        let urls = secrets.filter(|_| self.may_be_remote()).filter_map(|reference| {
            self.facts.evidence(Need::SecretUrls { namespace: reference.namespace, name: reference.name })
        });
        let addresses =
            urls.flat_map(|urls| urls.list("")).filter_map(Value::as_str).flat_map(|url| addresses::find("", url));
        let uses = addresses.filter_map(|address| uses::resolve(self.facts, self.sample, address, None));
        // Part of a password could be taken for a host, so a name that is no Service is not shown.
        uses.filter(|used| used.service.is_some()).collect()
    }

    fn open_logs(&self) -> impl Iterator<Item = &Log<'a>> {
        self.logs.iter().filter(|log| log.state != State::Quiet)
    }

    fn is_silent(&self) -> bool {
        self.error_lines().next().is_none()
    }

    fn reports(&self, words: &[&str]) -> bool {
        self.error_lines().any(|line| mentions(&line.to_lowercase(), words))
    }
}
