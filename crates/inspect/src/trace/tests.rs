//! Critical paths through small traces, in which every request and every task takes 10 µs.

use std::ops::Range;

use trireme_telemetry::attributes::{
    CAUSE, INTENT, NAMESPACE, OBJECT, OPERATION, READY, RESOURCE, USER, WAIT_MESSAGE, WAIT_REASON, WAIT_STATE,
};

use super::tree::Subject;
use super::waterfall::short_name;
use super::{Breakdown, Span};

const NOW: u64 = 100_000;

/// Builds a trace. Each method returns the ID of the span that the next component reacts to.
#[derive(Default)]
pub(super) struct Recording {
    pub(super) prefix: &'static str,
    pub(super) spans: Vec<Span>,
}

impl Recording {
    fn add(&mut self, [parent, service, name]: [&str; 3], time: Range<u64>, attributes: &[(&str, &str)]) -> String {
        let id = format!("{}{}", self.prefix, self.spans.len());
        let mut span = Span::new([id.as_str(), parent, service, name], time.start, time.end - time.start);
        span.attributes = attributes.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        self.spans.push(span);
        id
    }

    /// `request` is as in `PATCH pods/status`.
    pub(super) fn request(&mut self, parent: &str, request: &str, name: &str, at: u64) -> String {
        let (verb, resource) = request.split_once(' ').unwrap();
        let route = format!("{verb} /api/v1/namespaces/{{namespace}}/{resource}");
        let attributes = [(USER, "ann"), (RESOURCE, resource), (NAMESPACE, "ns"), (OBJECT, name)];
        self.add([parent, "apiserver", &route], at..at + 10, &attributes)
    }

    /// Adds a span whose name says nothing of its object.
    fn task(&mut self, texts: [&str; 3], object: &str, at: u64, attributes: &[(&str, &str)]) -> String {
        let subject = [(OPERATION, texts[2]), (NAMESPACE, "ns"), (OBJECT, object)];
        self.add(texts, at..at + 10, &[&subject[..], attributes].concat())
    }

    fn reconcile(&mut self, parent: &str, kind: &str, at: u64) -> String {
        self.task([parent, "controllers", &format!("reconcile {kind}")], "web", at, &[])
    }

    fn complete(&mut self, parent: &str, kind: &str, at: u64) {
        let name = format!("reconcile {kind}");
        let task = self.task([parent, "controllers", &name], "web", at, &[(READY, "rollout")]);
        self.request(&task, &format!("PUT {kind}s/status"), "web", at);
    }

    fn create(&mut self, parent: &str, kind: &str, pod: &str, at: u64) -> String {
        let task = self.reconcile(parent, kind, at);
        self.request(&task, "POST pods", pod, at)
    }

    pub(super) fn schedule(&mut self, parent: &str, pod: &str, at: u64) -> String {
        let task = self.task([parent, "scheduler", "schedule"], pod, at, &[]);
        self.request(&task, "POST pods/binding", pod, at)
    }

    pub(super) fn ready(&mut self, parent: &str, pod: &str, at: u64) -> String {
        let task = self.task([parent, "kubelet", "sync pod"], pod, at, &[(READY, "probe")]);
        self.request(&task, "PATCH pods/status", pod, at)
    }

    /// Schedules a Pod that then waits for its probe.
    fn run(&mut self, creation: &str, pod: &str, time: Range<u64>) -> String {
        let binding = self.schedule(creation, pod, time.start);
        self.wait(&binding, &format!("pods/{pod}"), "readiness probe", time.start + 10..time.end);
        self.ready(&binding, pod, time.end)
    }

    fn mark(&mut self, parent: &str, object: &str, reason: &str, state: &str, time: Range<u64>) {
        let (resource, name) = object.split_once('/').unwrap();
        let subject = [(RESOURCE, resource), (NAMESPACE, "ns"), (OBJECT, name)];
        let wait = [(WAIT_REASON, reason), (WAIT_STATE, state), (WAIT_MESSAGE, "details")];
        self.add([parent, "component", &format!("waiting: {reason}")], time, &[subject, wait].concat());
    }

    fn start_wait(&mut self, parent: &str, object: &str, reason: &str, at: u64) {
        self.mark(parent, object, reason, "started", at..at);
    }

    pub(super) fn wait(&mut self, parent: &str, object: &str, reason: &str, time: Range<u64>) {
        self.start_wait(parent, object, reason, time.start);
        self.mark(parent, object, reason, "ended", time);
    }

    /// Also checks that the parts add up.
    fn breakdown(&self, target: Option<Subject<'_>>) -> Breakdown {
        let breakdown = Breakdown::new(&self.spans, target, NOW);
        assert_eq!(breakdown.components.iter().map(|part| part.micros).sum::<u64>(), breakdown.total);
        assert_eq!(breakdown.waits.iter().map(|wait| wait.micros).sum::<u64>(), time_of(&breakdown, "waiting"));
        breakdown
    }
}

fn time_of(breakdown: &Breakdown, component: &str) -> u64 {
    breakdown.components.iter().find(|part| part.service == component).map_or(0, |part| part.micros)
}

fn waits(breakdown: &Breakdown) -> Vec<String> {
    breakdown.waits.iter().map(|wait| format!("{} {} {}", wait.name, wait.reason, wait.micros)).collect()
}

fn lines(breakdown: &Breakdown) -> Vec<String> {
    breakdown.path.iter().map(|span| format!("{} {}", span.start, short_name(&span.name))).collect()
}

#[test]
fn the_path_leads_through_the_slowest_pod_to_the_complete_rollout() {
    let mut trace = Recording::default();
    let apply = trace.request("", "POST replicasets", "web", 0);
    let fast = trace.create(&apply, "replicaset", "fast", 10);
    let slow = trace.create(&apply, "replicaset", "slow", 10);
    trace.run(&fast, "fast", 20..300);
    trace.wait(&slow, "pods/slow", "scheduling", 20..500);
    trace.run(&slow, "slow", 500..900);
    trace.add([&slow, "kubelet", "sync pod ns/slow"], 905..990, &[]);
    // The reconciliation had several causes, and its parent is not the one that mattered.
    trace.complete(&fast, "replicaset", 910);
    trace.start_wait(&fast, "pods/old", "termination", 950);

    let breakdown = trace.breakdown(None);
    assert_eq!((breakdown.total, breakdown.ongoing, time_of(&breakdown, "unexplained")), (920, false, 0));
    let expected = [
        "0 POST replicasets",
        "10 reconcile replicaset ns/web",
        "10 POST pods (slowest of 2)",
        "20 waiting: scheduling",
        "500 schedule ns/slow",
        "500 POST pods/binding",
        "510 waiting: readiness probe",
        "900 sync pod ns/slow",
        "900 PATCH pods/status",
        "910 reconcile replicaset ns/web",
        "910 PUT replicasets/status",
    ];
    assert_eq!(lines(&breakdown), expected);
    assert_eq!(waits(&trace.breakdown(Some(Subject::new("pods", "ns", "fast")))), ["fast readiness probe 270"]);
}

#[test]
fn the_path_of_a_deployment_leads_through_its_pod_whichever_write_queued_it() {
    for is_queued_by_itself in [true, false] {
        let mut trace = Recording::default();
        let apply = trace.request("", "POST deployments", "web", 0);
        let first = trace.reconcile(&apply, "deployment", 10);
        let replica_set = trace.request(&first, "POST replicasets", "web", 10);
        let creation = trace.create(&replica_set, "replicaset", "a", 20);
        let counting = trace.reconcile(&creation, "replicaset", 30);
        let counted = trace.request(&counting, "PUT replicasets/status", "web", 30);
        let binding = trace.schedule(&creation, "a", 30);
        let ready = trace.ready(&binding, "a", 40);
        let progress = trace.reconcile(&counted, "deployment", 45);
        let own_status = trace.request(&progress, "PUT deployments/status", "web", 45);
        // The ReplicaSet of a Deployment is never marked as complete.
        let recounting = trace.reconcile(&ready, "replicaset", 50);
        trace.request(&recounting, "PUT replicasets/status", "web", 50);
        trace.complete(if is_queued_by_itself { &own_status } else { &counted }, "deployment", 60);

        let lines = lines(&trace.breakdown(Some(Subject::new("deployments", "ns", "web"))));
        for expected in ["30 schedule ns/a", "40 PATCH pods/status", "50 PUT replicasets/status"] {
            assert!(lines.contains(&expected.to_owned()), "{lines:?}");
        }
    }
}

#[test]
fn the_path_of_a_rolling_update_leads_through_the_new_pod_and_the_old_replica_set() {
    let mut trace = Recording::default();
    let reconcile = |trace: &mut Recording, parent: &str, name, at| {
        trace.task([parent, "controllers", "reconcile replicaset"], name, at, &[])
    };
    let apply = trace.request("", "PATCH deployments", "web", 0);
    let first = trace.reconcile(&apply, "deployment", 10);
    let new = trace.request(&first, "POST replicasets", "new", 10);
    let creating = reconcile(&mut trace, &new, "new", 20);
    let creation = trace.request(&creating, "POST pods", "a", 20);
    let counted = trace.request(&creating, "PUT replicasets/status", "new", 25);
    let ready = trace.run(&creation, "a", 30..300);
    let recounting = reconcile(&mut trace, &ready, "new", 310);
    trace.request(&recounting, "PUT replicasets/status", "new", 310);
    // Both later reconciliations of the Deployment have an earlier event as their parent.
    let scaling = trace.reconcile(&counted, "deployment", 320);
    let old = trace.request(&scaling, "PUT replicasets", "old", 320);
    let deleting = reconcile(&mut trace, &old, "old", 330);
    trace.request(&deleting, "PUT replicasets/status", "old", 330);
    trace.complete(&old, "deployment", 340);

    let breakdown = trace.breakdown(Some(Subject::new("deployments", "ns", "web")));
    assert_eq!(waits(&breakdown), ["a readiness probe 260"]);
    let lines = lines(&breakdown);
    for expected in ["30 schedule ns/a", "310 reconcile replicaset ns/new", "330 reconcile replicaset ns/old"] {
        assert!(lines.contains(&expected.to_owned()), "{lines:?}");
    }
}

#[test]
fn the_path_leads_through_a_pod_whose_creation_lacks_its_name() {
    let mut trace = Recording::default();
    let apply = trace.request("", "POST replicasets", "web", 0);
    let creation = trace.create(&apply, "replicaset", "generated", 10);
    trace.spans.last_mut().unwrap().attributes.remove(OBJECT);
    let binding = trace.schedule(&creation, "generated", 20);
    trace.ready(&binding, "generated", 30);
    trace.complete(&binding, "replicaset", 40);

    let lines = lines(&trace.breakdown(None));
    assert!(lines.contains(&"30 PATCH pods/status".to_owned()), "{lines:?}");
}

#[test]
fn a_controllers_waits_are_links_of_the_path() {
    let mut trace = Recording::default();
    let apply = trace.request("", "POST replicasets", "web", 0);
    let refused = trace.reconcile(&apply, "replicaset", 10);
    trace.wait(&refused, "replicasets.apps/web", "refused request", 20..400);
    let creation = trace.create(&apply, "replicaset", "a", 400);
    let ready = trace.run(&creation, "a", 410..500);
    let counted = trace.reconcile(&ready, "replicaset", 510);
    trace.wait(&counted, "replicasets.apps/web", "minReadySeconds", 515..900);
    trace.complete(&ready, "replicaset", 900);
    let expected = ["web refused request 380", "a readiness probe 80", "web minReadySeconds 385"];
    assert_eq!(waits(&trace.breakdown(None)), expected);
}

#[test]
fn an_ordered_update_has_the_waits_of_every_old_and_new_pod() {
    let mut trace = Recording::default();
    let mut last = trace.request("", "PATCH statefulsets", "web", 0);
    for (pod, at) in [("web-1", 10), ("web-0", 1010)] {
        let task = trace.reconcile(&last, "statefulset", at);
        let deletion = trace.request(&task, "DELETE pods", pod, at);
        trace.wait(&deletion, &format!("pods/{pod}"), "termination", at + 10..at + 300);
        let creation = trace.create(&deletion, "statefulset", pod, at + 300);
        last = trace.run(&creation, pod, at + 310..at + 990);
    }
    trace.complete(&last, "statefulset", 2010);
    let breakdown = trace.breakdown(None);
    let expected =
        ["web-1 termination 290", "web-1 readiness probe 670", "web-0 termination 290", "web-0 readiness probe 670"];
    assert_eq!(waits(&breakdown), expected);
    assert_eq!((breakdown.total, time_of(&breakdown, "unexplained")), (2020, 0));
}

#[test]
fn an_unfinished_wait_lasts_until_now_or_until_its_pod_moves_on() {
    let mut trace = Recording::default();
    let creation = trace.request("", "POST pods", "a", 0);
    let binding = trace.schedule(&creation, "a", 10);
    trace.start_wait(&binding, "pods/a", "volume", 20);
    let stuck = trace.breakdown(None);
    assert!(stuck.ongoing && stuck.waits[0].ongoing && stuck.total == NOW, "{stuck:?}");

    // The kubelet was killed, and later restarted once more.
    trace.ready(&binding, "a", 700);
    trace.start_wait(&binding, "pods/a", "readiness probe", 5000);
    let done = trace.breakdown(None);
    assert_eq!((waits(&done), done.total, done.ongoing), (vec!["a volume 680".to_owned()], 710, false));
}

#[test]
fn a_wait_within_the_last_sync_is_on_the_path() {
    let mut trace = Recording::default();
    let creation = trace.request("", "POST pods", "a", 0);
    let binding = trace.schedule(&creation, "a", 10);
    let sync = trace.add([&binding, "kubelet", "sync pod ns/a"], 20..510, &[(READY, "start")]);
    trace.wait(&binding, "pods/a", "postStart hook", 100..500);
    trace.request(&sync, "PATCH pods/status", "a", 500);
    assert_eq!(waits(&trace.breakdown(None)), ["a postStart hook 400"]);
}

#[test]
fn time_without_a_recorded_wait_is_unexplained() {
    let mut trace = Recording::default();
    let apply = trace.request("", "POST replicasets", "web", 0);
    let creation = trace.create(&apply, "replicaset", "a", 300);
    let binding = trace.schedule(&creation, "a", 310);
    let sync = trace.add([&binding, "kubelet", "sync pod ns/a"], 320..400, &[]);
    trace.add([&sync, "kubelet", "cri.StartContainer"], 330..400, &[]);
    let ready = trace.ready(&binding, "a", 900);
    let counted = trace.reconcile(&ready, "replicaset", 910);
    trace.request(&counted, "PUT replicasets/status", "web", 910);

    let breakdown = trace.breakdown(None);
    assert_eq!([breakdown.total, time_of(&breakdown, "unexplained"), time_of(&breakdown, "runtime")], [920, 790, 70]);
    let gaps = Vec::from_iter(lines(&breakdown).into_iter().filter(|line| line.ends_with("unexplained")));
    assert_eq!(gaps, ["10 unexplained", "400 unexplained"]);
}

#[test]
fn a_failed_webhook_of_a_request_on_the_path_is_shown() {
    let mut trace = Recording::default();
    let creation = trace.request("", "POST pods", "a", 0);
    trace.add([&creation, "apiserver", "admit.webhook"], 1..2, &[("webhook", "policy"), ("result", "failed open")]);
    trace.spans[1].error = Some("connection refused".to_owned());
    trace.run(&creation, "a", 10..900);
    let chart = super::draw(&trace.spans, 0, false);
    assert!(chart.contains("admit.webhook policy") && chart.contains("! connection refused (failed open)"), "{chart}");
}

#[test]
fn a_cycle_of_parents_ends_the_path() {
    let mut trace = Recording::default();
    let creation = trace.create("3", "replicaset", "a", 10);
    trace.run(&creation, "a", 20..100);
    assert_eq!(trace.breakdown(None).total, 100);
}

const SECOND: u64 = 1_000_000;

impl Recording {
    fn tag(&mut self, attributes: &[(&str, &str)]) {
        let attributes = attributes.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        self.spans.last_mut().unwrap().attributes.extend(attributes);
    }

    /// Runs one Pod of a workload until the workload is complete.
    fn roll_out(&mut self, request: &str, kind: &str, time: Range<u64>) {
        let creation = self.create(request, kind, kind, time.start);
        let ready = self.run(&creation, kind, time.start + 10..time.end);
        self.complete(&ready, kind, time.end + 10);
    }
}

#[test]
fn a_command_is_measured_from_its_first_write_and_through_its_hook() {
    let mut trace = Recording::default();
    let root = trace.add(["", "apiserver", "helm upgrade"], 0..40 * SECOND, &[(USER, "ann"), ("command", "write")]);
    let mut write = |request, at| {
        let id = trace.request(&root, request, "web", at);
        trace.tag(&[("trireme.part_of", "helm")]);
        id
    };
    write("POST secrets", SECOND);
    let hook = write("POST jobs", 2 * SECOND);
    let update = write("PATCH statefulsets", 23 * SECOND);
    trace.roll_out(&hook, "job", 2 * SECOND + 10..22 * SECOND);
    trace.roll_out(&update, "statefulset", 23 * SECOND + 10..26 * SECOND);
    let whole = trace.breakdown(None);
    assert_eq!(whole.total, 25 * SECOND + 20);
    assert_eq!(waits(&whole), ["job readiness probe 19999970", "statefulset readiness probe 2999970"]);
    assert_eq!(time_of(&whole, "client"), 2 * SECOND - 30);
    assert_eq!(whole.notes, [""; 0]);
    assert!(trace.breakdown(Some(Subject::new("jobs", "ns", "web"))).notes[0].contains("another 4.00 s"));
}

#[test]
fn a_custom_resource_is_followed_until_its_operator_first_reports_it_ready() {
    let mut trace = Recording::default();
    let apply = trace.request("", "POST sites", "blog", 0);
    trace.tag(&[("trireme.condition", "Unknown")]);
    let child = trace.request(&apply, "POST statefulsets", "web", 10 * SECOND);
    trace.tag(&[("cause", "inferred"), (USER, "robot")]);
    trace.roll_out(&child, "statefulset", 10 * SECOND + 10..12 * SECOND);
    assert!(trace.breakdown(None).notes[0].contains("sites/blog as Ready"));
    for second in [30, 90] {
        trace.request(&apply, "PUT sites/status", "blog", second * SECOND);
        trace.tag(&[("cause", "inferred"), (USER, "robot"), ("trireme.condition", "True")]);
    }
    let breakdown = trace.breakdown(Some(Subject::new("sites", "ns", "blog")));
    assert_eq!(
        waits(&breakdown),
        ["web operator 9999990", "statefulset readiness probe 1999970", "blog operator 17999980"]
    );
    assert!(breakdown.waits[0].message.ends_with("robot") && breakdown.notes.is_empty());
}

#[test]
fn a_controllers_queue_is_a_wait_and_an_unfinished_rollout_has_a_note() {
    let mut trace = Recording::default();
    let apply = trace.request("", "POST statefulsets", "web", 0);
    let task = trace.reconcile(&apply, "statefulset", 3 * SECOND);
    trace.tag(&[("trireme.queued_ms", "2000")]);
    let creation = trace.request(&task, "POST pods", "web-0", 3 * SECOND);
    trace.schedule(&creation, "web-0", 3 * SECOND + 10);
    let breakdown = trace.breakdown(None);
    assert_eq!(waits(&breakdown), ["web queue 2000000"]);
    assert!(breakdown.notes[0].starts_with("the trace ends before the statefulset web was complete"));
}

#[test]
fn the_path_leads_through_an_operator_with_or_without_its_own_spans() {
    let mut trace = Recording::default();
    let apply = trace.request("", "POST greetings", "hello", 0);
    let reconcile = trace.add([&apply, "greeter", "reconcile greeting"], 10..30, &[]);
    let creation = trace.request(&reconcile, "POST pods", "a", 20);
    let attributes = [(CAUSE, "inferred"), (INTENT, apply.as_str())];
    trace.spans[2].attributes.extend(attributes.map(|(key, value)| (key.to_owned(), value.to_owned())));
    trace.run(&creation, "a", 30..100);

    let with_operator = trace.breakdown(None);
    assert!(with_operator.path.iter().any(|span| span.id == reconcile), "{:?}", with_operator.path);

    trace.spans.remove(1);
    let recorded = trace.breakdown(None);
    assert_eq!((recorded.path[0].id.as_str(), recorded.total), (apply.as_str(), 110));
    assert_eq!(with_operator.total, 110);
}
