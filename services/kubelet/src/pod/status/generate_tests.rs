use super::*;
use crate::cri::names::ContainerAnnotations;
use crate::cri::state::SandboxState;
use crate::probe::{Kind, Outcome};
use serde_json::{Value, json};

fn pod(spec: Value) -> Pod {
    serde_json::from_value(
        json!({"metadata": {"name": "p", "namespace": "n", "uid": "u", "generation": 1}, "spec": spec}),
    )
    .unwrap()
}

fn run(name: &str, id: &str, stage: Stage, exit_code: i32) -> Observed {
    Observed {
        id: id.into(),
        name: name.into(),
        sandbox_id: "s".into(),
        stage,
        created_at: 1_000_000_000,
        started_at: 1_000_000_000,
        finished_at: if stage == Stage::Exited { 2_000_000_000 } else { 0 },
        exit_code,
        reason: if stage == Stage::Exited { "Error".into() } else { String::new() },
        message: String::new(),
        image: "docker.io/x:1".into(),
        image_ref: "sha256:0".into(),
        log_path: String::new(),
        annotated: ContainerAnnotations::default(),
        mounts: Vec::new(),
        ..Default::default()
    }
}

fn state(containers: Vec<Observed>) -> PodState {
    let sandbox = SandboxState {
        id: "s".into(),
        attempt: 0,
        ready: true,
        created_at: 0,
        ips: vec!["10.0.0.2".into()],
        host_network: false,
    };
    PodState { sandboxes: vec![sandbox], containers }
}

#[derive(Default)]
struct Fixture {
    previous: PodStatus,
    failures: HashMap<String, StartFailure>,
    probes: Results,
    terminal: bool,
}

impl Fixture {
    fn status(&self, pod: &Pod, state: &PodState) -> PodStatus {
        generate(&Inputs {
            pod,
            state,
            previous: &self.previous,
            failures: &self.failures,
            probes: &self.probes,
            terminal: self.terminal,
            node_ips: &["192.0.2.1".to_owned()],
            runtime_name: "containerd",
            now: Timestamp::from_second(100).unwrap(),
        })
    }
}

fn to_json(status: &PodStatus) -> Value {
    serde_json::to_value(status).unwrap()
}

fn condition(status: &PodStatus, type_: &str) -> (String, String, String) {
    let found = status.conditions.iter().flatten().find(|condition| condition.type_ == type_).unwrap().clone();
    (found.status, found.reason.unwrap_or_default(), found.message.unwrap_or_default())
}

fn triple(status: &str, reason: &str, message: &str) -> (String, String, String) {
    (status.into(), reason.into(), message.into())
}

#[test]
fn pod_without_containers_is_pending() {
    let pod = pod(json!({"containers": [{"name": "a", "image": "x"}]}));
    let status = Fixture::default().status(&pod, &PodState::default());
    let json = to_json(&status);
    assert_eq!(json["phase"], "Pending");
    assert_eq!(json["containerStatuses"][0]["state"], json!({"waiting": {"reason": "ContainerCreating"}}));
    assert_eq!((json["hostIP"].as_str(), json["qosClass"].as_str()), (Some("192.0.2.1"), Some("BestEffort")));
    assert_eq!(
        condition(&status, "PodReadyToStartContainers"),
        triple("False", "PodSandboxNotReady", "no pod sandbox exists")
    );
    assert_eq!(condition(&status, "Initialized"), triple("True", "", ""));
    assert_eq!(
        condition(&status, "Ready"),
        triple("False", "ContainersNotReady", "containers with unready status: [a]")
    );
    assert_eq!(condition(&status, "PodScheduled"), triple("True", "", ""));
}

#[test]
fn running_and_ready() {
    let pod = pod(json!({"containers": [{"name": "a", "image": "x"}]}));
    let status = Fixture::default().status(&pod, &state(vec![run("a", "1", Stage::Running, 0)]));
    let json = to_json(&status);
    assert_eq!((json["phase"].as_str(), json["podIP"].as_str()), (Some("Running"), Some("10.0.0.2")));
    let container = &json["containerStatuses"][0];
    assert_eq!(container["containerID"], "containerd://1");
    assert_eq!((container["ready"].as_bool(), container["started"].as_bool()), (Some(true), Some(true)));
    assert_eq!(container["state"]["running"]["startedAt"], "1970-01-01T00:00:01Z");
    assert_eq!(condition(&status, "Ready").0, "True");
    assert_eq!(status.conditions.unwrap()[0].observed_generation, Some(1));
}

#[test]
fn readiness_waits_for_its_probe() {
    let pod = pod(json!({"containers": [{"name": "a", "image": "x", "readinessProbe": {"tcpSocket": {"port": 1}}}]}));
    let mut fixture = Fixture::default();
    let running = state(vec![run("a", "1", Stage::Running, 0)]);
    assert_eq!(condition(&fixture.status(&pod, &running), "Ready").0, "False");
    fixture.probes.set(Outcome { container_id: "1".into(), kind: Kind::Readiness, success: true });
    let ready = fixture.status(&pod, &running);
    assert_eq!(condition(&ready, "Ready").0, "True");
    // A restarted kubelet has no probe results yet, so ready containers stay ready.
    let restarted = Fixture { previous: ready, ..Fixture::default() };
    assert_eq!(condition(&restarted.status(&pod, &running), "Ready").0, "True");
}

#[test]
fn a_container_in_backoff_is_waiting_with_its_last_state() {
    let pod = pod(json!({"restartPolicy": "Always", "containers": [{"name": "a", "image": "x"}]}));
    let mut fixture = Fixture::default();
    fixture
        .failures
        .insert("a".into(), StartFailure { reason: "CrashLoopBackOff".into(), message: "back-off 10s".into() });
    let mut crashed = run("a", "2", Stage::Exited, 3);
    crashed.annotated.restart_count = 1;
    let status = fixture.status(&pod, &state(vec![crashed, run("a", "1", Stage::Exited, 3)]));
    let container = &to_json(&status)["containerStatuses"][0];
    assert_eq!(container["state"], json!({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 10s"}}));
    assert_eq!(container["lastState"]["terminated"]["containerID"], "containerd://2");
    assert_eq!(container["restartCount"], 1);
    assert_eq!(status.phase.as_deref(), Some("Running"), "it will run again");
}

#[test]
fn phase_after_container_exit() {
    for (policy, code, phase) in [
        ("Never", 0, "Succeeded"),
        ("Never", 1, "Failed"),
        ("OnFailure", 0, "Succeeded"),
        ("OnFailure", 1, "Running"),
        ("Always", 0, "Running"),
    ] {
        let pod = pod(json!({"restartPolicy": policy, "containers": [{"name": "a", "image": "x"}]}));
        let status = Fixture::default().status(&pod, &state(vec![run("a", "1", Stage::Exited, code)]));
        assert_eq!(status.phase.as_deref(), Some(phase), "{policy} after {code}");
    }
    let pod = pod(json!({"restartPolicy": "Always", "containers": [{"name": "a", "image": "x"}]}));
    let deleted = Fixture { terminal: true, ..Fixture::default() };
    let status = deleted.status(&pod, &state(vec![run("a", "1", Stage::Exited, 143)]));
    assert_eq!(status.phase.as_deref(), Some("Failed"), "it will not be restarted");
    assert_eq!(condition(&status, "Ready"), triple("False", "PodFailed", ""));
}

#[test]
fn a_finished_pod_stays_finished() {
    let mut pod = pod(json!({"restartPolicy": "Never", "containers": [{"name": "a", "image": "x"}]}));
    pod.status = Some(PodStatus { phase: Some("Succeeded".into()), ..PodStatus::default() });
    assert_eq!(Fixture::default().status(&pod, &PodState::default()).phase.as_deref(), Some("Succeeded"));
}

#[test]
fn init_containers_keep_the_pod_pending() {
    let pod = pod(
        json!({"restartPolicy": "Never", "initContainers": [{"name": "i", "image": "x"}], "containers": [{"name": "a", "image": "x"}]}),
    );
    let fixture = Fixture::default();
    let running = fixture.status(&pod, &state(vec![run("i", "1", Stage::Running, 0)]));
    assert_eq!(running.phase.as_deref(), Some("Pending"));
    assert_eq!(to_json(&running)["containerStatuses"][0]["state"]["waiting"]["reason"], "PodInitializing");
    assert_eq!(
        condition(&running, "Initialized"),
        triple("False", "ContainersNotInitialized", "containers with incomplete status: [i]")
    );
    let failed = fixture.status(&pod, &state(vec![run("i", "1", Stage::Exited, 1)]));
    assert_eq!(failed.phase.as_deref(), Some("Failed"));
    let done = fixture.status(&pod, &state(vec![run("i", "1", Stage::Exited, 0), run("a", "2", Stage::Running, 0)]));
    assert_eq!((done.phase.as_deref(), condition(&done, "Initialized").0.as_str()), (Some("Running"), "True"));
    let init_removed = fixture.status(&pod, &state(vec![run("a", "2", Stage::Running, 0)]));
    assert_eq!(to_json(&init_removed)["initContainerStatuses"][0]["state"]["terminated"]["reason"], "Completed");
}

#[test]
fn a_container_that_vanished_is_not_pending() {
    let pod = pod(json!({"containers": [{"name": "a", "image": "x"}]}));
    let before = Fixture::default().status(&pod, &state(vec![run("a", "1", Stage::Running, 0)]));
    let fixture = Fixture { previous: before, ..Fixture::default() };
    let container = &to_json(&fixture.status(&pod, &state(Vec::new())))["containerStatuses"][0];
    assert_eq!(container["lastState"]["terminated"]["reason"], "ContainerStatusUnknown");
    assert_eq!(container["restartCount"], 1);
}

#[test]
fn transition_time_changes_only_with_the_status() {
    let pod = pod(json!({"containers": [{"name": "a", "image": "x"}]}));
    let first = Fixture::default().status(&pod, &PodState::default());
    let old = Timestamp::from_second(7).unwrap();
    let mut previous = first;
    previous
        .conditions
        .iter_mut()
        .flatten()
        .for_each(|condition| condition.last_transition_time = Some(truncate_to_seconds(old)));
    let fixture = Fixture { previous, ..Fixture::default() };
    let status = fixture.status(&pod, &state(vec![run("a", "1", Stage::Running, 0)]));
    let transition_time = |type_: &str| {
        let conditions = status.conditions.as_deref().unwrap();
        conditions.iter().find(|condition| condition.type_ == type_).unwrap().last_transition_time.clone().unwrap().0
    };
    assert_eq!((transition_time("PodScheduled"), transition_time("Ready").as_second()), (old, 100));
}

#[test]
fn foreign_conditions_are_kept_and_readiness_gates_apply() {
    let mut pod =
        pod(json!({"readinessGates": [{"conditionType": "x/y"}], "containers": [{"name": "a", "image": "x"}]}));
    let running = state(vec![run("a", "1", Stage::Running, 0)]);
    let gated = Fixture::default().status(&pod, &running);
    let text = "corresponding condition of pod readiness gate \"x/y\" does not exist.";
    assert_eq!(condition(&gated, "Ready"), triple("False", "ReadinessGatesNotReady", text));
    pod.status = serde_json::from_value(json!({"conditions": [{"type": "x/y", "status": "True"}]})).unwrap();
    let ungated = Fixture::default().status(&pod, &running);
    assert_eq!((condition(&ungated, "Ready").0, condition(&ungated, "x/y").0), ("True".into(), "True".into()));
}

#[test]
fn a_rejected_pod_keeps_its_reason_after_a_kubelet_restart() {
    let mut pod = pod(json!({"initContainers": [{"name": "i"}], "containers": [{"name": "c"}]}));
    let previous: PodStatus = serde_json::from_value(json!({"phase": "Failed", "reason": "AppArmor"})).unwrap();
    pod.status = Some(previous.clone());
    let fixture = Fixture { previous, terminal: true, ..Fixture::default() };
    let status = fixture.status(&pod, &PodState { sandboxes: vec![], containers: vec![] });
    assert_eq!((status.phase.as_deref(), status.reason.as_deref()), (Some("Failed"), Some("AppArmor")));
    assert_eq!((status.container_statuses, status.init_container_statuses), (None, None));
}

fn status_after(pod: &Pod, state: &PodState, previous: &PodStatus) -> PodStatus {
    generate(&Inputs {
        pod,
        state,
        previous,
        failures: &HashMap::new(),
        probes: &Results::default(),
        terminal: false,
        node_ips: &[],
        runtime_name: "containerd",
        now: Timestamp::UNIX_EPOCH,
    })
}

#[test]
fn a_pod_keeps_running_while_all_its_containers_restart() {
    let rules = json!([{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}]);
    let pod = pod(json!({
        "restartPolicy": "Never",
        "initContainers": [{"name": "i"}],
        "containers": [{"name": "a", "restartPolicy": "Never", "restartPolicyRules": rules}, {"name": "b"}],
    }));
    let exited = |name, code| run(name, name, Stage::Exited, code);
    let steps = [
        (vec![exited("a", 42), exited("b", 137), exited("i", 0)], "True", 0),
        (vec![exited("a", 42)], "True", 0),
        (vec![], "False", 1),
        (vec![], "False", 1),
    ];
    let mut status = PodStatus::default();
    for (containers, restarting, restart_count) in steps {
        status = status_after(&pod, &state(containers), &status);
        let condition = |type_| &status.conditions.iter().flatten().find(|c| c.type_ == type_).unwrap().status;
        assert_eq!([condition("AllContainersRestarting"), condition("Initialized")], [restarting, "True"]);
        assert_eq!(status.phase.as_deref(), Some("Running"));
        assert_eq!(status.container_statuses.as_ref().unwrap()[0].restart_count, restart_count);
    }
    for container in status.container_statuses.iter().chain(&status.init_container_statuses).flatten() {
        assert_eq!(container.restart_count, 1, "{}", container.name);
        assert_eq!(json!(container.last_state)["terminated"]["reason"], "RestartingAllContainers");
    }
}

#[test]
fn a_mount_is_reported_as_recursively_read_only_if_the_runtime_made_it_so() {
    let mount = |path| json!({"name": "v", "mountPath": path, "readOnly": true, "recursiveReadOnly": "IfPossible"});
    let pod = pod(json!({"containers": [{"name": "a", "volumeMounts": [mount("/yes"), mount("/no")]}]}));
    let running = Observed { recursive_read_only_mounts: vec!["/yes".into()], ..run("a", "1", Stage::Running, 0) };
    let status = json!(status_after(&pod, &state(vec![running]), &PodStatus::default()));
    let mounts = &status["containerStatuses"][0]["volumeMounts"];
    assert_eq!([&mounts[0]["recursiveReadOnly"], &mounts[1]["recursiveReadOnly"]], ["Enabled", "Disabled"]);
}
