use super::*;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// A probe that returns scripted results.
struct Script(Arc<Mutex<std::vec::IntoIter<Result<(), Failure>>>>);

#[async_trait]
impl Prober for Script {
    async fn attempt(&self, _: Duration) -> Result<Option<String>, Failure> {
        self.0.lock().unwrap().next().expect("the script has no more results").map(|()| None)
    }
}

#[derive(Default)]
struct RecordedEvents(Mutex<Vec<String>>);

impl Events for RecordedEvents {
    fn pod(&self, _: &Pod, container: Option<&str>, warning: bool, reason: &'static str, message: String) {
        assert_eq!((container, warning, reason), (Some("c"), true, "Unhealthy"));
        self.0.lock().unwrap().push(message);
    }

    fn node(&self, _: bool, _: &'static str, _: String) {}
}

/// The reported results and events for a script of attempts: `+` is a success, `-` a failure and `?` an error.
async fn run_script(kind: Kind, failure_threshold: i32, script: &str) -> (Vec<bool>, Vec<String>) {
    let results: Vec<_> = script
        .chars()
        .map(|result| match result {
            '+' => Ok(()),
            '-' => Err(Failure::Failed("no".into())),
            _ => Err(Failure::Errored("the runtime is unavailable".into())),
        })
        .collect();
    let script = Arc::new(Mutex::new(results.into_iter()));
    let events = Arc::new(RecordedEvents::default());
    let reported = Arc::new(Mutex::new(Vec::new()));
    let sink = reported.clone();
    let watcher = Watcher {
        pod: Arc::default(),
        container: "c".into(),
        container_id: "id".into(),
        kind,
        probe: Probe { failure_threshold: Some(failure_threshold), success_threshold: Some(1), ..Probe::default() },
        started_at: 0,
        prober: Box::new(Script(script.clone())),
        events: events.clone(),
        report: Arc::new(move |outcome: Outcome| sink.lock().unwrap().push(outcome.success)),
        observer: None,
    };
    let mut streak = Streak::default();
    while !script.lock().unwrap().as_slice().is_empty() {
        if watcher.probe_once(&mut streak, Duration::from_secs(1)).await {
            break;
        }
    }
    let reported = reported.lock().unwrap().clone();
    let events = events.0.lock().unwrap().clone();
    (reported, events)
}

#[tokio::test]
async fn a_probe_that_could_not_run_has_no_result() {
    for kind in [Kind::Liveness, Kind::Readiness, Kind::Startup] {
        // Each period makes three attempts, and none of the five periods has a result.
        let (reported, events) = run_script(kind, 1, &"???".repeat(5)).await;
        assert!(reported.is_empty(), "{kind:?}");
        let message =
            format!("{} probe errored and resulted in unknown state: the runtime is unavailable", kind.title());
        assert_eq!(events, vec![message; 5]);
    }
}

#[tokio::test]
async fn an_error_keeps_the_previous_result() {
    let (reported, _) = run_script(Kind::Readiness, 1, "+??????").await;
    assert_eq!(reported, [true]);
    // An error neither resets the count of consecutive failures nor adds to it.
    let (reported, _) = run_script(Kind::Liveness, 3, "-???-???").await;
    assert!(reported.is_empty());
    let (reported, _) = run_script(Kind::Liveness, 3, "-???-???-").await;
    assert_eq!(reported, [false]);
}

#[tokio::test]
async fn an_attempt_that_could_not_run_is_retried_immediately() {
    let (reported, events) = run_script(Kind::Liveness, 1, "??-").await;
    assert_eq!((reported, events), (vec![false], vec!["Liveness probe failed: no".to_owned()]));
}

#[tokio::test]
async fn a_runtime_outage_is_not_a_probe_failure() {
    let prober = ContainerProbe {
        container: Container { name: "c".into(), ..Container::default() },
        container_id: "id".into(),
        probe: serde_json::from_value(serde_json::json!({"exec": {"command": ["true"]}})).unwrap(),
        ip: "127.0.0.1".into(),
        cri: Cri::unavailable(),
    };
    let result = prober.attempt(Duration::from_secs(1)).await;
    assert!(matches!(result, Err(Failure::Errored(_))), "{result:?}");
}

/// Panics at its first attempt, and then succeeds.
struct PanicsOnce(AtomicBool);

#[async_trait]
impl Prober for PanicsOnce {
    async fn attempt(&self, _: Duration) -> Result<Option<String>, Failure> {
        assert!(self.0.swap(true, Ordering::Relaxed), "injected panic");
        Ok(None)
    }
}

#[tokio::test]
async fn probing_resumes_after_a_panic() {
    let (sender, outcomes) = std::sync::mpsc::channel();
    let watcher = Watcher {
        pod: Arc::default(),
        container: "c".into(),
        container_id: "id".into(),
        kind: Kind::Startup,
        probe: Probe::default(),
        started_at: 0,
        prober: Box::new(PanicsOnce(AtomicBool::new(false))),
        events: Arc::new(RecordedEvents::default()),
        report: Arc::new(move |outcome: Outcome| sender.send(outcome.success).unwrap()),
        observer: None,
    };
    watcher.supervise().await;
    assert_eq!(outcomes.try_iter().collect::<Vec<_>>(), [true]);
}

#[tokio::test]
async fn a_container_that_needs_a_moment_does_not_wait_a_whole_period() {
    let (sender, mut outcomes) = tokio::sync::mpsc::unbounded_channel();
    let script = vec![Err(Failure::Failed("no".into())), Err(Failure::Failed("no".into())), Ok(()), Ok(())];
    let events = Arc::new(RecordedEvents::default());
    let watcher = Watcher {
        pod: Arc::default(),
        container: "c".into(),
        container_id: "id".into(),
        kind: Kind::Readiness,
        probe: Probe { period_seconds: Some(3600), ..Probe::default() },
        started_at: 0,
        prober: Box::new(Script(Arc::new(Mutex::new(script.into_iter())))),
        events: events.clone(),
        report: Arc::new(move |outcome: Outcome| sender.send(outcome.success).unwrap()),
        observer: None,
    };
    tokio::select! {
        _ = tokio::time::timeout(Duration::from_secs(60), watcher.run()) => panic!("it did not become ready"),
        outcome = outcomes.recv() => assert_eq!(outcome, Some(true)),
    }
    assert_eq!(events.0.lock().unwrap().len(), 1);
}

/// With one allowed failure and a period of ten seconds, Kubernetes' kubelet kills a container after ten seconds.
#[tokio::test]
async fn no_probe_kills_a_container_in_its_first_period() {
    for kind in [Kind::Liveness, Kind::Startup] {
        let (sender, outcomes) = std::sync::mpsc::channel();
        let script = vec![Err(Failure::Failed("no".into())), Err(Failure::Failed("no".into()))];
        let events = Arc::new(RecordedEvents::default());
        let started = Instant::now();
        let watcher = Watcher {
            pod: Arc::default(),
            container: "c".into(),
            container_id: "id".into(),
            kind,
            probe: Probe { period_seconds: Some(1), failure_threshold: Some(1), ..Probe::default() },
            started_at: Timestamp::now().as_nanosecond().try_into().unwrap(),
            prober: Box::new(Script(Arc::new(Mutex::new(script.into_iter())))),
            events: events.clone(),
            report: Arc::new(move |outcome: Outcome| sender.send(outcome.success).unwrap()),
            observer: None,
        };

        watcher.run().await;

        assert!(started.elapsed() > Duration::from_millis(900), "{kind:?}");
        assert_eq!(outcomes.try_iter().collect::<Vec<_>>(), [false], "{kind:?}");
        assert_eq!(events.0.lock().unwrap().len(), 1, "{kind:?}");
    }
}
