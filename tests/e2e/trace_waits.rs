//! `trireme trace` names each kind of delay that is injected into a rollout, and gives its length.
//!
//! The true length of a delay is the time between two changes of the objects, as the API server has stamped them, or
//! of the Pod's files. It does not depend on any span.

use std::fs;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::tree::items;
use trireme_testkit::{Cluster, Options, kubectl, poll, trireme_binary};
use trireme_tests::api::Api;

use crate::support::{LONG_TIMEOUT, wait_for};

/// How long a fault is left in place, at least.
const HOLD: Duration = Duration::from_secs(10);
/// The pause between the starts of two cases, so that their containers do not all start at once.
const STAGGER: Duration = Duration::from_millis(500);

/// The start or the end of a delay.
#[derive(Clone, Copy)]
enum Mark {
    /// The next change of the Pod whose diff adds a line with this text.
    Pod(&'static str),
    /// The same for the workload.
    Workload(&'static str),
    /// The next file that the kubelet writes in this directory of the Pod. A status would also include the time that
    /// the runtime takes to start the container. The kubelet writes a file in `containers/NAME` just before that.
    File(&'static str),
    /// The length that the manifest specifies.
    Seconds(u64),
}

/// A workload named `web` in a namespace of its own. The texts are fields of YAML objects, or arguments of kubectl.
#[derive(Clone, Copy)]
struct Case {
    namespace: &'static str,
    reason: &'static str,
    /// A part of the wait's message.
    message: &'static str,
    kind: &'static str,
    workload: &'static str,
    pod: &'static str,
    container: &'static str,
    image: &'static str,
    /// An object that exists beforehand.
    given: &'static str,
    /// Starts a second rollout, which is the one that is traced.
    update: &'static str,
    /// Removes the fault: a manifest, or a command in which `POD` is the Pod's name.
    repair: &'static str,
    hold: Duration,
    /// A part of the description of the change that ended the wait.
    ended_by: &'static str,
    /// The delay of each Pod. Those of several Pods follow each other.
    truth: [Mark; 2],
}

const CREATED: &str = "creationTimestamp:";
const UNTIL_BOUND: [Mark; 2] = [Mark::Pod(CREATED), Mark::Pod("nodeName:")];
const UNTIL_CREATED: [Mark; 2] = [Mark::Workload(CREATED), Mark::Pod(CREATED)];
const UNTIL_CONFIGURED: [Mark; 2] = [Mark::Pod("podIP:"), Mark::File("containers/c")];
const UNTIL_READY: [Mark; 2] = [Mark::Pod("running:"), Mark::Pod("ready: true")];
const UNTIL_EXITED: [Mark; 2] = [Mark::Pod("running:"), Mark::Pod("terminated:")];
const PROBE: &str = "readinessProbe: {httpGet: {path: /readyz, port: 8080}, initialDelaySeconds: 5, periodSeconds: 1},";

const DEPLOYMENT: Case = Case {
    namespace: "",
    reason: "",
    message: "",
    kind: "Deployment",
    workload: "",
    pod: "",
    container: "",
    image: "trireme.local/echo:1",
    given: "",
    update: "",
    repair: "",
    hold: HOLD,
    ended_by: "",
    truth: UNTIL_READY,
};

const CASES: [Case; 18] = [
    Case {
        namespace: "rolling-update",
        reason: "readiness probe",
        message: "initialDelaySeconds: 5",
        workload: "replicas: 2, strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}},",
        container: PROBE,
        update: "set env deployment/web VERSION=2",
        ..DEPLOYMENT
    },
    Case {
        namespace: "old-pod",
        reason: "termination",
        message: "the preStop hook of c took 12",
        kind: "StatefulSet",
        container: "lifecycle: {preStop: {sleep: {seconds: 12}}},",
        update: "set env statefulset/web VERSION=2",
        truth: [Mark::Pod("deletionTimestamp:"), Mark::Pod("terminated:")],
        ..DEPLOYMENT
    },
    Case {
        namespace: "missing-configmap",
        reason: "volume",
        message: r#"configmap "late" not found"#,
        pod: "volumes: [{name: v, configMap: {name: late}}],",
        container: "volumeMounts: [{name: v, mountPath: /v}],",
        repair: "create configmap late",
        ended_by: "creation of configmaps late",
        truth: [Mark::Pod("nodeName:"), Mark::File("volumes/kubernetes.io~configmap/v")],
        ..DEPLOYMENT
    },
    Case {
        namespace: "missing-secret",
        reason: "container config",
        message: r#"secret "late" not found"#,
        container: "envFrom: [{secretRef: {name: late}}],",
        repair: "create secret generic late",
        ended_by: "creation of secrets late",
        truth: UNTIL_CONFIGURED,
        ..DEPLOYMENT
    },
    Case {
        namespace: "missing-account",
        reason: "refused request",
        message: r#"serviceaccount "late" not found"#,
        pod: "serviceAccountName: late,",
        repair: "create serviceaccount late",
        ended_by: "creation of serviceaccounts late",
        truth: UNTIL_CREATED,
        ..DEPLOYMENT
    },
    Case {
        namespace: "quota",
        reason: "refused request",
        message: "exceeded quota: none",
        given: "kind: ResourceQuota, spec: {hard: {pods: '0'}}",
        repair: r#"patch resourcequota none -p {"spec":{"hard":{"pods":"1"}}}"#,
        ended_by: "update of resourcequotas none",
        truth: UNTIL_CREATED,
        ..DEPLOYMENT
    },
    Case {
        namespace: "no-node",
        reason: "scheduling",
        message: "node affinity/selector",
        pod: "nodeSelector: {disk: ssd},",
        repair: "label nodes --all disk=ssd",
        ended_by: "PATCH nodes",
        truth: UNTIL_BOUND,
        ..DEPLOYMENT
    },
    Case {
        namespace: "gated",
        reason: "scheduling gate",
        message: "example.com/hold",
        kind: "Pod",
        pod: "schedulingGates: [{name: example.com/hold}],",
        repair: r#"patch pod POD --type=merge -p {"spec":{"schedulingGates":[]}}"#,
        ended_by: "PATCH pods web",
        truth: UNTIL_BOUND,
        ..DEPLOYMENT
    },
    Case {
        namespace: "unbound-claim",
        reason: "volume claim",
        message: "unbound",
        pod: "volumes: [{name: v, persistentVolumeClaim: {claimName: none}}],",
        given: "kind: PersistentVolumeClaim,
            spec: {storageClassName: '', accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}",
        repair: "{apiVersion: v1, kind: PersistentVolume, metadata: {name: late},
            spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Mi}, hostPath: {path: /unused}}}",
        truth: UNTIL_BOUND,
        ..DEPLOYMENT
    },
    Case {
        namespace: "wrong-image",
        reason: "image pull",
        message: "registry.invalid/echo:2",
        image: "registry.invalid/echo:2",
        repair: "set image pod/POD c=trireme.local/echo:1",
        ended_by: "PATCH pods web-",
        truth: UNTIL_CONFIGURED,
        ..DEPLOYMENT
    },
    Case {
        namespace: "crash",
        reason: "crash backoff",
        message: "container=check",
        pod: "volumes: [{name: v, configMap: {name: late, optional: true}}], initContainers: [
            {name: check, image: 'trireme.local/echo:1', args: [cat, /v/key],
             volumeMounts: [{name: v, mountPath: /v}]}],",
        repair: "create configmap late --from-literal=key=value",
        hold: Duration::from_secs(4),
        truth: [Mark::Pod("CrashLoopBackOff"), Mark::File("containers/check")],
        ..DEPLOYMENT
    },
    Case {
        namespace: "readiness-gate",
        reason: "readiness gate",
        message: "example.com/ready",
        pod: "readinessGates: [{conditionType: example.com/ready}],",
        repair: r#"patch pod POD --subresource=status
            -p {"status":{"conditions":[{"type":"example.com/ready","status":"True"}]}}"#,
        ended_by: "PATCH pods/status",
        truth: [Mark::Pod("ReadinessGatesNotReady"), Mark::Pod("type: example.com/ready")],
        ..DEPLOYMENT
    },
    Case {
        namespace: "ordered-pods",
        reason: "readiness probe",
        kind: "StatefulSet",
        workload: "replicas: 3,",
        container: PROBE,
        ..DEPLOYMENT
    },
    Case {
        namespace: "init-container",
        reason: "init container",
        message: "migrate",
        kind: "DaemonSet",
        pod: "initContainers: [{name: migrate, image: 'trireme.local/echo:1', args: [sleep, '12']}],",
        truth: UNTIL_EXITED,
        ..DEPLOYMENT
    },
    Case {
        namespace: "hook",
        reason: "postStart hook",
        container: "lifecycle: {postStart: {sleep: {seconds: 12}}},",
        truth: [Mark::Pod(CREATED), Mark::Seconds(12)],
        ..DEPLOYMENT
    },
    Case {
        namespace: "startup-probe",
        reason: "startup probe",
        container: "startupProbe: {tcpSocket: {port: 8080}, initialDelaySeconds: 12, periodSeconds: 1},",
        truth: [Mark::Pod("running:"), Mark::Pod("started: true")],
        ..DEPLOYMENT
    },
    Case {
        namespace: "min-ready",
        reason: "minReadySeconds",
        message: "12 s",
        workload: "minReadySeconds: 12,",
        truth: [Mark::Pod("ready: true"), Mark::Workload(" availableReplicas: 1")],
        ..DEPLOYMENT
    },
    Case {
        namespace: "job",
        reason: "completion",
        kind: "Job",
        pod: "restartPolicy: Never,",
        container: "args: [sleep, '12'],",
        truth: UNTIL_EXITED,
        ..DEPLOYMENT
    },
];

#[test]
fn each_kind_of_delay_is_named_and_the_parts_add_up() -> anyhow::Result<()> {
    run_cases(&start_cluster()?).map(drop)
}

/// A change of an object lags behind the end of a wait, and on a busy machine by more than this tolerance.
#[test]
fn each_delay_is_measured_within_a_tenth_or_a_second() -> anyhow::Result<()> {
    let cluster = start_cluster()?;
    let mut wrong = Vec::new();
    for (case, reported) in CASES.iter().zip(run_cases(&cluster)?) {
        let truth = wait_for(&cluster, case.namespace, |api| case.true_length(&cluster, api))?;
        println!("{}: {}: true {truth:.2} s, reported {reported:.2} s", case.namespace, case.reason);
        if (reported - truth).abs() > (truth / 10.0).max(1.0) {
            wrong.push(case.namespace);
        }
    }
    ensure!(wrong.is_empty(), "the length is wrong for {wrong:?}");
    Ok(())
}

fn start_cluster() -> anyhow::Result<Cluster> {
    Cluster::up(Options::new("--no-metrics-server --no-console"))
}

/// Runs all cases at once, and returns the length of each delay as `trace` reports it, in seconds.
fn run_cases(cluster: &Cluster) -> anyhow::Result<Vec<f64>> {
    cluster.apply(&CASES.map(|case| case.prerequisites()).join("\n---\n"))?;
    wait_for(cluster, "the namespaces are ready for Pods", |api| {
        for Case { namespace, .. } in CASES {
            api.get(&format!("/api/v1/namespaces/{namespace}/serviceaccounts/default"))?;
            api.get(&format!("/api/v1/namespaces/{namespace}/configmaps/kube-root-ca.crt"))?;
        }
        Ok(())
    })?;
    let results = thread::scope(|scope| {
        let threads = CASES.map(|case| {
            thread::sleep(STAGGER);
            scope.spawn(move || case.run(cluster).context(case.namespace))
        });
        threads.map(|thread| thread.join().unwrap())
    });
    let errors = Vec::from_iter(results.iter().filter_map(|it| it.as_ref().err()).map(|error| format!("{error:#}")));
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    results.into_iter().collect()
}

impl Case {
    fn prerequisites(&self) -> String {
        let Self { namespace, given, .. } = self;
        let mut manifest = format!("apiVersion: v1\nkind: Namespace\nmetadata: {{name: {namespace}}}");
        if !given.is_empty() {
            manifest +=
                &format!("\n---\n{{apiVersion: v1, metadata: {{name: none, namespace: {namespace}}}, {given}}}");
        }
        manifest
    }

    fn manifest(&self) -> String {
        let Self { namespace, kind, workload, pod, container, image, .. } = self;
        let pod = format!("{{{pod} containers: [{{{container} name: c, image: '{image}'}}]}}");
        let template = format!("template: {{metadata: {{labels: {{app: web}}}}, spec: {pod}}}");
        let (version, spec) = match *kind {
            "Pod" => ("v1", pod),
            "Job" => ("batch/v1", format!("{{{template}}}")),
            _ => ("apps/v1", format!("{{{workload} selector: {{matchLabels: {{app: web}}}}, {template}}}")),
        };
        format!("apiVersion: {version}\nkind: {kind}\nmetadata: {{name: web, namespace: {namespace}}}\nspec: {spec}")
    }

    fn run(&self, cluster: &Cluster) -> anyhow::Result<f64> {
        let kubectl = |arguments: &str| cluster.kubectl(&format!("-n {} {arguments}", self.namespace))?.ok();
        let wait_for_rollout = || match self.kind {
            "Pod" => kubectl("wait pod/web --for=condition=Ready --timeout=120s"),
            "Job" => kubectl("wait job/web --for=condition=Complete --timeout=120s"),
            kind => kubectl(&format!("rollout status {kind}/web --timeout=120s")),
        };
        cluster.apply(&self.manifest())?;
        if !self.update.is_empty() {
            wait_for_rollout()?;
            kubectl(self.update)?;
        }
        if !self.repair.is_empty() {
            thread::sleep(self.hold);
            poll::until("the wait is shown while it lasts", LONG_TIMEOUT, || {
                let trace = self.trace(cluster)?;
                ensure!(self.waits(&trace).any(|wait| wait["ongoing"] == true), "{}", trace["waits"]);
                Ok(())
            })?;
            if self.repair.starts_with('{') {
                cluster.apply(&format!("---\n{}", self.repair))?;
            } else {
                let pods = self.pods(&Api::new(&cluster.kubeconfig())?)?;
                let name = pods.first().and_then(|pod| pod["name"].as_str()).unwrap_or_default();
                kubectl(&self.repair.replace("POD", name))?;
            }
        }
        wait_for_rollout()?;
        poll::until("the trace is complete", LONG_TIMEOUT, || self.check(&self.trace(cluster)?))
    }

    /// Also checks that the parts add up to the total.
    fn trace(&self, cluster: &Cluster) -> anyhow::Result<Value> {
        let mut command = Command::new(trireme_binary()?);
        command.args(["trace", self.kind, "web", "-n", self.namespace, "--jaeger=", "-o", "json"]);
        command.env("KUBECONFIG", cluster.kubeconfig());
        let trace = kubectl::run(command, "")?.json()?;
        assert_eq!(trace["total"], micros(items(&trace["components"])), "{}", trace["components"]);
        let waiting = items(&trace["components"]).filter(|part| part["service"] == "waiting");
        assert_eq!(micros(waiting), micros(items(&trace["waits"])), "{}", trace["waits"]);
        Ok(trace)
    }

    fn waits<'a>(&self, trace: &'a Value) -> impl Iterator<Item = &'a Value> {
        items(&trace["waits"]).filter(|wait| wait["reason"] == self.reason)
    }

    /// Checks the trace of a finished rollout, and returns the length of the delay.
    fn check(&self, trace: &Value) -> anyhow::Result<f64> {
        let path = Vec::from_iter(items(&trace["path"]).filter_map(|span| span["name"].as_str()));
        let status = format!("/{}s/{{name}}/status", self.kind.to_lowercase());
        let ends_with_workload = path.last().is_some_and(|name| name.ends_with(&status));
        let is_marked = items(&trace["path"]).any(|span| span["attributes"]["trireme.ready"] == "rollout");
        ensure!(trace["ongoing"] == false && ends_with_workload && (is_marked || self.kind == "Pod"), "{path:?}");
        ensure!(path.contains(&"cri.StartContainer"), "{path:?}");

        let contains = |text: &Value, part: &str| text.as_str().unwrap_or_default().contains(part);
        let is_named = |wait: &Value| {
            contains(&wait["message"], self.message) && contains(&wait["endedBy"]["change"], self.ended_by)
        };
        let wait = self.waits(trace).find(|wait| is_named(wait)).with_context(|| trace["waits"].to_string())?;
        let other_trace = wait["endedBy"]["trace"].as_str().filter(|id| id.len() == 32 && trace["trace"] != *id);
        ensure!(self.ended_by.is_empty() || other_trace.is_some(), "{wait}");
        Ok(Duration::from_micros(micros(self.waits(trace))).as_secs_f64())
    }

    /// The metadata of the Pods that are not being deleted.
    fn pods(&self, api: &Api) -> anyhow::Result<Vec<Value>> {
        let pods = api.list(&format!("/api/v1/namespaces/{}/pods", self.namespace))?;
        Ok(pods.iter().map(|pod| pod["metadata"].clone()).filter(|meta| meta["deletionTimestamp"].is_null()).collect())
    }

    /// In seconds. A Pod can have the delay more than once.
    fn true_length(&self, cluster: &Cluster, api: &Api) -> anyhow::Result<f64> {
        let mut lengths = Vec::new();
        for pod in self.pods(api)? {
            let next = |mark, after| self.time_of(cluster, api, mark, &pod, after);
            let mut cursor = Timestamp::UNIX_EPOCH;
            while let Some(start) = next(self.truth[0], cursor)?
                && let Some(end) = next(self.truth[1], start)?
            {
                lengths.push(end.duration_since(start).as_secs_f64());
                cursor = end;
            }
            ensure!(cursor != Timestamp::UNIX_EPOCH, "{} has no such changes", pod["name"]);
        }
        Ok(lengths.iter().sum())
    }

    fn time_of(
        &self,
        cluster: &Cluster,
        api: &Api,
        mark: Mark,
        pod: &Value,
        after: Timestamp,
    ) -> anyhow::Result<Option<Timestamp>> {
        let [name, uid] = ["name", "uid"].map(|key| pod[key].as_str().unwrap_or_default());
        let times = match mark {
            Mark::Pod(text) => self.changes(api, &format!("pods:{name}"), text)?,
            Mark::Workload(text) => self.changes(api, &format!("{}s.apps:web", self.kind.to_lowercase()), text)?,
            Mark::File(directory) => {
                fs::read_dir(cluster.state().join("nodes/1/kubelet/pods").join(uid).join(directory))?
                    .map(|entry| anyhow::Ok(Timestamp::try_from(entry?.metadata()?.modified()?)?))
                    .collect::<anyhow::Result<_>>()?
            }
            Mark::Seconds(seconds) => vec![after + Duration::from_secs(seconds)],
        };
        Ok(times.into_iter().filter(|time| *time > after).min())
    }

    /// The times of an object's changes that add a line with the text.
    fn changes(&self, api: &Api, object: &str, text: &str) -> anyhow::Result<Vec<Timestamp>> {
        let histories = format!("/apis/history.trireme.dev/v1/namespaces/{}/histories", self.namespace);
        let history = api.get(&format!("{histories}/{object}?limit=100"))?;
        let adds_text = |change: &&Value| {
            change["diff"].as_str().unwrap_or_default().lines().any(|line| line.starts_with('+') && line.contains(text))
        };
        Ok(items(&history["changes"]).filter(adds_text).filter_map(|it| it["time"].as_str()?.parse().ok()).collect())
    }
}

fn micros<'a>(parts: impl Iterator<Item = &'a Value>) -> u64 {
    parts.filter_map(|part| part["micros"].as_u64()).sum()
}
