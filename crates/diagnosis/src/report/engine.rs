//! Applies the rules to an object and to its neighborhood, and orders their findings from the cause to its symptoms.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use crate::model::graph::Graph;
use crate::model::topology::{Id, Topology};
use crate::model::{Component, Facts, Finding, Object};
use crate::report::examination::{Examination, Support};
use crate::report::suspects::{self, Suspect};
use crate::rules::{self, access, configuration, connection, events, generic, pod, release, service, webhook, writers};

/// The kinds whose Pods are not part of them.
const DATA_KINDS: [&str; 5] = ["ConfigMap", "NetworkPolicy", "RoleBinding", "Secret", "ServiceAccount"];

pub(crate) struct Engine<'a> {
    pub(crate) facts: &'a Facts,
    pub(crate) topology: Topology<'a>,
    /// One for each member, made when it is first needed.
    examinations: Vec<OnceCell<Examination<'a>>>,
}

/// What the rules find for one subject.
pub(crate) struct Findings<'a> {
    pub(crate) graph: Graph<'a>,
    /// The members that the subject is, and those connected to them.
    pub(crate) neighborhood: Vec<Id>,
    /// The most likely cause first. If that is in progress, it is the only one.
    pub(crate) faults: Vec<Finding>,
    pub(crate) warnings: Vec<Finding>,
    /// Errors that keep recurring, for which no rule has a cause. Some applications always log errors, so they are a fault
    /// only if a change explains them, or if they have replaced reports of success.
    pub(crate) unexplained: Option<Finding>,
    pub(crate) has_regressed: bool,
}

impl<'a> Engine<'a> {
    /// Without subjects, it is for a scan.
    pub(crate) fn new(facts: &'a Facts, subjects: &[&'a Object]) -> Self {
        let topology = Topology::new(facts, subjects);
        let examinations = std::iter::repeat_with(OnceCell::new).take(topology.len()).collect();
        Self { facts, topology, examinations }
    }

    pub(crate) fn examination(&self, id: Id) -> &Examination<'a> {
        self.examinations[id].get_or_init(|| Examination::new(self.facts, self.topology.member(id)))
    }

    /// If `with_callers`, the errors of those that use the subject count as its symptoms.
    pub(crate) fn findings(&self, subject: &'a Object, with_callers: bool) -> Findings<'a> {
        let facts = self.facts;
        let graph = Graph::of(facts, subject);
        let own = self.topology.members_of(&graph);
        let neighborhood = self.topology.neighborhood(&own);
        let is_data = DATA_KINDS.contains(&subject.kind());
        let blocker = rules::find_fault(facts, subject, 0);
        let mut findings = Findings {
            graph,
            neighborhood,
            faults: Vec::new(),
            warnings: Vec::new(),
            unexplained: None,
            has_regressed: false,
        };

        // An application only reports what happens to it, so its own faults come after those of what it uses.
        let (symptoms, blockers): (Vec<_>, Vec<_>) =
            blocker.into_iter().partition(|it| it.component == Component::Workload);
        let is_blocked = symptoms.iter().chain(&blockers).any(|it| !it.is_in_progress);
        let mut faults = blockers;
        faults.extend(self.causes(&own));
        faults.extend(symptoms.into_iter().map(|symptom| self.add_mistake(&own, symptom)));
        if is_blocked && !is_data {
            faults.extend(pod::diagnose_each_cause(facts, &findings.graph.pods));
        }
        faults.extend(own.iter().find_map(|id| self.examination(*id).rejected_login()));
        faults.extend(access::diagnose(facts, &findings.graph));
        faults.extend(writers::diagnose(facts, subject));
        faults.extend(findings.graph.samples.iter().find_map(|pod| webhook::diagnose_skipped(facts, pod)));
        if is_data && subject.kind() != "ServiceAccount" && !is_blocked {
            findings.warnings.append(&mut faults);
        }
        if faults.is_empty() && !is_data {
            let callers = if with_callers { self.topology.callers(&own) } else { own.clone() };
            faults = self.explain_errors(&own, &callers, &mut findings);
        }
        let installed = findings.graph.members(facts).into_iter().find(|object| release::name(object).is_some());
        if let Some((first, object)) = faults.first_mut().zip(installed) {
            *first = release::explain(facts, object, first.clone());
        }
        findings.faults = faults_or_one_wait(faults);
        self.add_warnings(&own, is_data, with_callers, &mut findings);
        let mut seen = BTreeSet::new();
        findings.faults.retain(|fault| seen.insert(fault.root_cause()));
        findings.warnings.retain(|warning| !warning.is_in_progress && seen.insert(warning.root_cause()));
        findings
    }

    /// Puts first what blocks connections from this Pod to the subject.
    pub(crate) fn add_connection(&self, client: &'a Object, findings: &mut Findings<'a>) {
        let ids = self.topology.members_of(&Graph::of(self.facts, client));
        let mut faults = connection::faults(self.facts, client, findings.graph.subject, None);
        faults.append(&mut findings.faults);
        let mut seen = BTreeSet::new();
        faults.retain(|fault| seen.insert(fault.root_cause()));
        if faults.is_empty() {
            let errors = ids.iter().filter_map(|id| self.examination(*id).errors());
            findings.warnings.extend(
                self.causes(&ids)
                    .into_iter()
                    .chain(errors)
                    .filter(|it| !it.is_in_progress && seen.insert(it.root_cause())),
            );
        }
        findings.faults = faults_or_one_wait(faults);
        findings.neighborhood = self.topology.neighborhood(&[ids, findings.neighborhood.clone()].concat());
    }

    /// The change that probably caused a fault.
    pub(crate) fn suspect(&self, findings: &Findings<'a>, fault: &Finding) -> Option<Suspect<'a>> {
        // The cause may be in a Pod that only an error has named.
        let origin = fault.object().and_then(|it| self.facts.get(it)).filter(|it| it.kind() == "Pod");
        let mut others = origin.map(|pod| self.topology.members_of(&Graph::of(self.facts, pod))).unwrap_or_default();
        others.retain(|id| !findings.neighborhood.contains(id));
        let examinations = Vec::from_iter(findings.neighborhood.iter().chain(&others).map(|id| self.examination(*id)));
        suspects::most_likely(self.facts, findings.graph.subject, &examinations, fault)
    }

    /// A mistake in the spec of a Pod that fails may be the reason.
    fn add_mistake(&self, ids: &[Id], symptom: Finding) -> Finding {
        let failing = ids.iter().map(|id| self.examination(*id)).filter(|it| !it.sample.is_ready() && it.is_failing());
        failing
            .flat_map(|it| pod::mistakes::diagnose(self.facts, it.sample))
            .take(1)
            .fold(symptom, Finding::explained_by)
    }

    /// The broken edges that can explain why these members fail, among their own and those of their dependencies.
    fn causes(&self, ids: &[Id]) -> Vec<Finding> {
        let mut causes = Vec::new();
        for failing in ids.iter().filter(|id| self.examination(**id).is_failing()) {
            let symptom = self.examination(*failing);
            let members =
                if symptom.may_be_remote() { self.topology.dependencies(&[*failing]) } else { vec![*failing] };
            for id in members {
                let edges = self.examination(id).broken_edges().iter().filter(|edge| edge.support > Support::None);
                causes.extend(edges.map(|edge| (id, edge, symptom)));
            }
        }
        // A backend that is not ready because of what it uses is not the cause.
        let with_cause = BTreeSet::from_iter(causes.iter().map(|(id, ..)| *id));
        causes.sort_by_key(|(id, edge, _)| {
            let backends = edge.service.map(|service| self.topology.backends(service)).unwrap_or_default();
            let is_passed_on = edge.fault.component == Component::Workload
                && backends.iter().any(|backend| backend != id && with_cause.contains(backend));
            (is_passed_on, std::cmp::Reverse((edge.support, edge.is_certain)))
        });
        causes.into_iter().map(|(_, edge, symptom)| symptom.add_evidence(edge.fault.clone())).collect()
    }

    /// The faults behind the errors of Pods that seem healthy. `own` are the first of the `callers`.
    fn explain_errors(&self, own: &[Id], callers: &[Id], findings: &mut Findings<'a>) -> Vec<Finding> {
        let failing = Vec::from_iter(callers.iter().copied().filter(|id| self.examination(*id).is_failing()));
        let symptoms = failing.iter().map(|id| self.examination(*id));
        let Some(symptom) = symptoms.min_by_key(|symptom| symptom.recurring().is_none()) else { return Vec::new() };
        // A caller may fail because of something else that it uses.
        let below = self.topology.dependencies(own);
        let edges = below
            .iter()
            .chain(callers)
            .flat_map(|id| self.examination(*id).broken_edges().iter().map(move |edge| (id, edge)));
        let on_the_way = BTreeSet::from_iter(edges.filter_map(|(id, edge)| {
            let backends = self.topology.targets(self.examination(*id).sample, edge.service, &edge.host);
            let leads_here =
                backends.is_empty() || backends.iter().any(|it| callers.contains(it) || below.contains(it));
            (below.contains(id) || leads_here).then(|| edge.fault.root_cause())
        }));
        let (mut faults, elsewhere): (Vec<_>, Vec<_>) =
            self.causes(&failing).into_iter().partition(|cause| on_the_way.contains(&cause.root_cause()));
        let is_explained = !faults.is_empty() || !elsewhere.is_empty();
        findings.warnings.extend(elsewhere);
        if is_explained {
            return faults;
        }
        if symptom.recurring().is_none() {
            let down = findings.neighborhood.iter().filter(|id| !own.contains(id) && !self.topology.is_available(**id));
            return down
                .filter_map(|id| Some(symptom.add_evidence(self.examination(*id).workload_fault()?.clone())))
                .collect();
        }
        // Such as a worker that takes its jobs from a queue, or an operator.
        let others = Vec::from_iter(findings.neighborhood.iter().copied().filter(|id| !failing.contains(id)));
        faults.extend(self.causes(&others));
        faults.extend(others.iter().filter_map(|id| self.examination(*id).workload_fault().cloned()));
        let has_errors = |id: &&Id| self.examination(**id).recurring().is_some();
        let erroring = Vec::from_iter(findings.neighborhood.iter().filter(has_errors).copied());
        faults.extend(erroring.iter().flat_map(|id| self.examination(*id).mistakes()));
        let is_deepest = |id: &&Id| !self.topology.dependencies(&[**id])[1..].iter().any(|it| erroring.contains(it));
        let deepest = erroring.iter().rev().find(is_deepest).map_or(symptom, |id| self.examination(*id));
        findings.unexplained = deepest.errors().filter(|_| faults.is_empty()).map(|it| symptom.add_evidence(it));
        findings.has_regressed = failing.iter().any(|id| self.examination(*id).has_regressed());
        faults.into_iter().map(|fault| symptom.add_evidence(fault)).collect()
    }

    fn add_warnings(&self, own: &[Id], is_data: bool, with_neighbors: bool, findings: &mut Findings<'a>) {
        let Findings { graph, faults, warnings, unexplained, neighborhood, .. } = findings;
        let facts = self.facts;
        warnings.extend(graph.samples.iter().filter_map(|pod| connection::diagnose_dns_egress(facts, pod)));
        warnings.extend(graph.samples.iter().flat_map(|pod| pod::mistakes::diagnose(facts, pod)));
        for examination in own.iter().map(|id| self.examination(*id)) {
            let edges = examination.broken_edges().iter().filter(|edge| edge.is_certain);
            warnings.extend(edges.map(|edge| edge.fault.clone()));
            // With a fault, the logs of the other Pods would only distract.
            warnings.extend(examination.errors().filter(|_| faults.is_empty() && unexplained.is_none()));
        }
        warnings.extend(configuration::diagnose(facts, graph));
        warnings.extend(generic::diagnose_unreconciled(facts, graph.subject));
        for service in graph.services.iter().filter(|_| !is_data) {
            facts.has_all("EndpointSlice", service.namespace());
            warnings.extend(service::diagnose_own_fault(facts, service));
        }
        warnings.extend(graph.services.iter().chain([&graph.subject]).filter_map(|it| service::warning(facts, it)));
        let neighbors = neighborhood.iter().filter(|id| with_neighbors && !own.contains(id));
        warnings.extend(neighbors.filter_map(|id| self.examination(*id).workload_fault().cloned()));
        if faults.is_empty() {
            let events = events::diagnose(facts, graph, warnings);
            warnings.extend(events);
        }
    }
}

fn faults_or_one_wait(findings: Vec<Finding>) -> Vec<Finding> {
    let (waits, faults): (Vec<_>, Vec<_>) = findings.into_iter().partition(|it| it.is_in_progress);
    if faults.is_empty() { waits.into_iter().take(1).collect() } else { faults }
}
