//! Answers the needs of the rules from a case that `tests/diagnosis` has recorded.

use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_diagnosis::{Facts, Need, Object, Subject};

use super::statuses;
use crate::list;

/// The kinds that `why` lists before it applies the rules.
const KINDS: [&str; 21] = [
    "CronJob",
    "DaemonSet",
    "Deployment",
    "EndpointSlice",
    "Event",
    "HorizontalPodAutoscaler",
    "Ingress",
    "IngressClass",
    "Job",
    "Lease",
    "Namespace",
    "NetworkPolicy",
    "Node",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "Pod",
    "ReplicaSet",
    "ReplicationController",
    "Service",
    "StatefulSet",
    "StorageClass",
];

/// The limits with which `why` reads logs.
const TAIL_LINES: usize = 60;
const EXCERPT_BYTES: usize = 16384;

pub(crate) struct Recording<'a> {
    pub(crate) case: &'a Value,
    /// If not, the rules get what another Kubernetes cluster offers: no recorder, sockets or connections.
    pub(crate) is_trireme: bool,
}

impl Recording<'_> {
    /// Runs the rules for the case's subject, or for its namespace, until they need nothing more.
    pub(crate) fn settle<T>(&self, is_scan: bool, rules: impl Fn(&Facts) -> T) -> T {
        let mut facts = Facts::new(time(&self.case["now"]), self.subject(is_scan));
        let custom =
            list(&self.case["objects"]).filter(|it| it["apiVersion"].as_str().unwrap().starts_with("example."));
        for kind in KINDS.into_iter().chain(custom.map(|object| object["kind"].as_str().unwrap())) {
            facts.add(kind, self.objects(kind).cloned().map(Object));
        }
        // The mutation may have removed the subject.
        if !is_scan && facts.subject().is_none() {
            facts.calls.push(crate::call(&json!({"status": {"code": 404}})));
        }
        loop {
            let result = rules(&facts);
            let needs = facts.take_needs();
            if needs.is_empty() {
                return result;
            }
            for need in needs {
                let evidence = self.evidence(&need).ok_or_else(|| "it is not recorded".to_owned());
                facts.observe(need, evidence);
            }
        }
    }

    pub(crate) fn find(&self, kind: &str, name: &str) -> Option<&Value> {
        self.objects(kind).find(|object| object["metadata"]["name"] == name)
    }

    /// The changes of an object, each with the `object` that it wrote.
    pub(crate) fn changes(&self, kind: &str, name: &str) -> impl DoubleEndedIterator<Item = &Value> {
        self.case["histories"][format!("{kind}/{name}")]["changes"].as_array().into_iter().flatten()
    }

    fn subject(&self, is_scan: bool) -> Subject {
        let namespace = self.case["namespace"].as_str().unwrap().to_owned();
        let (kind, name) = self.case["subject"].as_str().unwrap().split_once('/').unwrap();
        let kinds = self.case["histories"].as_object().unwrap().keys().filter_map(|key| key.split('/').next());
        let kind = kinds.chain(KINDS).find(|known| known.eq_ignore_ascii_case(kind)).unwrap().to_owned();
        if is_scan {
            Subject { namespace, ..Subject::default() }
        } else {
            Subject { kind, namespace, name: name.to_owned() }
        }
    }

    pub(super) fn objects<'a>(&'a self, kind: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
        let kind = kind.split('.').next().unwrap().to_owned();
        list(&self.case["objects"]).filter(move |object| object["kind"] == *kind)
    }

    fn evidence(&self, need: &Need) -> Option<Value> {
        let is_recorded = |namespace: &str| namespace.is_empty() || self.case["namespace"] == namespace;
        let of_pod = |pod: &str, key: &str| Some(self.case["pods"][pod][key].clone()).filter(Value::is_array);
        match need {
            Need::Object { kind, namespace, name } if is_recorded(namespace) => {
                Some(self.find(kind, name).cloned().unwrap_or_default())
            }
            Need::List { kind, namespace } if is_recorded(namespace) => Some(self.objects(kind).cloned().collect()),
            Need::Log { pod, container, previous, .. } => {
                let lines = self.log(pod, container, *previous)?;
                Some(lines[lines.len().saturating_sub(TAIL_LINES)..].concat().into())
            }
            Need::LogSince { pod, container, since, .. } => {
                let lines = self.log(pod, container, false)?;
                let is_earlier =
                    |line: &&str| line.split(' ').next().unwrap().parse().is_ok_and(|at: Timestamp| at < *since);
                // A recorded fault has only the end of each log.
                let is_whole = self.case["statuses"].is_object() || lines.len() < TAIL_LINES || is_earlier(&lines[0]);
                let text = String::from_iter(lines.into_iter().skip_while(is_earlier));
                is_whole.then(|| text[..text.floor_char_boundary(EXCERPT_BYTES)].into())
            }
            _ if !self.is_trireme => None,
            Need::Sockets { pod, .. } => of_pod(pod, "sockets"),
            Need::Connections { pod, .. } => of_pod(pod, "connections"),
            Need::Requests { user, since, .. } => {
                let records = list(&self.case["requests"][user.rsplit(':').next()?]);
                Some(records.filter(|record| time(&record["time"]) >= *since).cloned().collect())
            }
            Need::Changed { .. } => Some(self.changed()),
            Need::History { kind, name, .. } => {
                Some(json!({"changes": Vec::from_iter(self.changes(kind, name).map(without_object))}))
            }
            Need::StatusHistory { kind, name, .. } => match self.case["statuses"].get(format!("{kind}/{name}")) {
                Some(changes) => Some(json!({"changes": changes})),
                None => Some(json!({"changes": statuses::reconstruct(self, self.find(kind, name)?)})),
            },
            Need::Version { kind, name, at, .. } => {
                Some(self.changes(kind, name).rfind(|change| time(&change["time"]) <= *at)?["object"].clone())
            }
            _ => None,
        }
    }

    fn log(&self, pod: &str, container: &str, previous: bool) -> Option<Vec<&str>> {
        Some(
            self.case["pods"][pod]["logs"][format!("{container} {previous}")].as_str()?.split_inclusive('\n').collect(),
        )
    }

    fn changed(&self) -> Value {
        let histories = self.case["histories"].as_object().unwrap().keys().filter_map(|key| key.split_once('/'));
        let mut changed = Vec::from_iter(histories.filter_map(|(kind, name)| {
            let by_users = |change: &&Value| !change["user"].as_str().unwrap().contains("kube-");
            let times = Vec::from_iter(self.changes(kind, name).filter(by_users).map(|change| &change["time"]));
            let namespace = &self.case["namespace"];
            Some(json!({"kind": kind, "namespace": namespace, "name": name, "time": times.last()?, "count": times.len()}))
        }));
        changed.sort_by_key(|entry| std::cmp::Reverse(time(&entry["time"])));
        changed.into()
    }
}

pub(super) fn without_object(change: &Value) -> Value {
    change
        .as_object()
        .unwrap()
        .iter()
        .filter(|(key, _)| *key != "object")
        .map(|(k, v)| (k.clone(), v.clone()))
        .collect()
}

pub(super) fn time(value: &Value) -> Timestamp {
    value.as_str().unwrap().parse().unwrap()
}
