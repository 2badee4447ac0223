//! The supervisor with real processes.

use trireme_cluster::Plan;
use trireme_machine::process::{POLL_INTERVAL, pid};

use super::*;

struct Fixture {
    supervisor: Supervisor,
    _directory: tempfile::TempDir,
}

impl Fixture {
    fn new(planned: &[Process]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let supervisor = Supervisor::new(Processes::new(&directory.path().canonicalize().unwrap()));
        let fixture = Self { supervisor, _directory: directory };
        fixture.submit(planned);
        fixture
    }

    fn submit(&self, planned: &[Process]) {
        let mut plan = Plan::default();
        (plan.processes, plan.agent.log_files) = (planned.to_vec(), true);
        self.supervisor.processes.submit(plan).unwrap();
    }

    fn step(&mut self, unblocked: &[&str]) -> Outcome {
        let submission = Arc::new(self.supervisor.processes.submission().unwrap().unwrap());
        let unblocked = unblocked.iter().map(|name| (*name).to_owned()).collect();
        self.supervisor.reconcile(Reconcile { submission, unblocked }, Instant::now())
    }

    fn run_until(&mut self, is_done: impl Fn(&ProcessStatus, Option<i32>) -> bool) -> ProcessStatus {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let status = self.step(&[]).status.processes["a"].clone();
            if is_done(&status, self.pid()) {
                return status;
            }
            assert!(Instant::now() < deadline, "{status:?}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn pid(&self) -> Option<i32> {
        self.supervisor.processes.pid("a")
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.supervisor.processes.stop_orphans().unwrap();
    }
}

fn sleeper(seconds: &str) -> Process {
    Process::new("a", "/bin/sleep", &[seconds], ReadinessCheck::Tcp(1))
}

#[test]
fn a_killed_process_is_restarted_unless_it_is_held() {
    let mut fixture = Fixture::new(&[sleeper("600")]);
    fixture.step(&[]);
    pid::send(fixture.pid().unwrap(), Signal::SIGKILL).unwrap();
    let status = fixture.run_until(|status, pid| status.restarts == 1 && pid.is_some());
    assert_eq!(status.failure.as_deref(), Some("was killed by SIGKILL"));

    fixture.supervisor.processes.hold("a").unwrap();
    pid::send(fixture.pid().unwrap(), Signal::SIGKILL).unwrap();
    fixture.run_until(|status, _| !status.is_running);
    fixture.submit(&[sleeper("600")]);
    assert!(!fixture.step(&[]).status.processes["a"].is_running);
    fixture.supervisor.processes.release("a").unwrap();
    assert!(fixture.step(&[]).status.processes["a"].is_running);
}

#[test]
fn a_new_supervisor_adopts_a_process_and_replaces_it_only_when_it_changes() {
    let mut fixture = Fixture::new(&[sleeper("600")]);
    fixture.step(&[]);
    let original = fixture.pid();
    fixture.supervisor = Supervisor::new(fixture.supervisor.processes.clone());
    assert!(!fixture.step(&[]).status.is_replacing);
    assert_eq!(fixture.pid(), original);

    fixture.submit(&[sleeper("601")]);
    let status = fixture.run_until(|_, pid| pid.is_some() && pid != original);
    assert_eq!((status.restarts, status.failure), (0, None));
    assert!(!pid::is_running(original.unwrap()));
}

#[test]
fn a_process_waits_for_its_requirement() {
    let mut process = sleeper("600");
    process.requires = Some(ReadinessCheck::Tcp(2));
    let mut fixture = Fixture::new(&[process]);
    assert_eq!(fixture.step(&[]).blocked, [("a".to_owned(), ReadinessCheck::Tcp(2))]);
    assert_eq!(fixture.pid(), None);
    assert!(fixture.step(&["a"]).blocked.is_empty() && fixture.pid().is_some());
}

#[test]
fn a_missing_binary_is_reported_and_retried() {
    let mut fixture = Fixture::new(&[Process::new("a", "/nonexistent", &[], ReadinessCheck::Tcp(1))]);
    let status = fixture.run_until(|status, _| status.restarts == 1);
    assert!(status.failure.unwrap().starts_with("failed to start: cannot start /nonexistent"));
}
