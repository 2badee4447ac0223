//! Former names of released items. Each module here extends the public module that it is named after.

pub(crate) mod admission {
    use crate::admission::{NodeCapabilities, Rejection, check_pod};
    use k8s_openapi::api::core::v1::Pod;
    use std::sync::Arc;

    #[doc(hidden)]
    pub use crate::admission::NodeCapabilities as Place;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `check_pod`")]
    pub fn verdict(pod: &Pod, others: &[Arc<Pod>], node: NodeCapabilities<'_>) -> Option<Rejection> {
        check_pod(pod, others, node)
    }
}

pub(crate) mod admission_apparmor {
    use crate::admission::apparmor::rejection_message;
    use k8s_openapi::api::core::v1::Pod;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `rejection_message`")]
    pub fn complaint(pod: &Pod, is_enabled: bool) -> Option<String> {
        rejection_message(pod, is_enabled)
    }
}

mod admission_sysctls {
    use crate::admission::sysctls::Allowlist;
    use k8s_openapi::api::core::v1::Pod;

    impl Allowlist {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `rejection_message`")]
        pub fn complaint(&self, pod: &Pod) -> Option<String> {
            self.rejection_message(pod)
        }
    }
}

pub(crate) mod api {
    use crate::api::{Objects, prefetch};
    use std::collections::BTreeSet;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `prefetch`")]
    pub async fn warm(objects: &dyn Objects, namespace: &str, config_maps: BTreeSet<&str>, secrets: BTreeSet<&str>) {
        prefetch(objects, namespace, config_maps, secrets).await
    }
}

mod cgroup {
    use crate::cgroup::Cgroups;
    use crate::error::Result;
    use k8s_openapi::api::core::v1::Pod;

    impl Cgroups {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `set_burstable_weight`")]
        pub fn weigh_burstable(&self, milli_cpu: i64) -> Result<()> {
            self.set_burstable_weight(milli_cpu)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `ensure_pod_cgroup`")]
        pub fn make(&self, pod: &Pod) -> Result<()> {
            self.ensure_pod_cgroup(pod)
        }
    }
}

mod cri {
    use crate::cri::Identity;

    impl Identity {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `may_support_events`")]
        pub fn may_tell_events(&self) -> bool {
            self.may_support_events()
        }
    }
}

pub(crate) mod cri_names {
    use crate::cri::names::{ContainerAnnotations, pod_selector};
    use std::collections::HashMap;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `pod_selector`")]
    pub fn of_pod(uid: &str) -> HashMap<String, String> {
        pod_selector(uid)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `ContainerAnnotations`")]
    pub type Annotated = ContainerAnnotations;

    impl ContainerAnnotations {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `parsed`")]
        pub fn read(annotations: &HashMap<String, String>) -> Self {
            Self::parsed(annotations)
        }
    }
}

mod error {
    use crate::error::Error;

    impl Error {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `message_with_code`")]
        pub fn with_code(&self) -> String {
            self.message_with_code()
        }
    }
}

mod host {
    use crate::admission;
    use crate::host::{Host, Machine};
    use crate::model::downward::DownwardValues;

    impl Machine {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `downward_values`")]
        pub fn surroundings(&self, pod_ips: &[String]) -> DownwardValues {
            self.downward_values(pod_ips)
        }
    }

    impl Host {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `capabilities`")]
        pub fn place(&self) -> admission::NodeCapabilities<'_> {
            self.capabilities()
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `downward_values`")]
        pub fn surroundings(&self, pod_ips: &[String]) -> DownwardValues {
            self.downward_values(pod_ips)
        }
    }
}

pub(crate) mod manager {
    use crate::manager::StartCount;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `StartCount`")]
    pub type Births = StartCount;
}

pub(crate) mod mirror {
    use crate::mirror::{MirrorManager, Mirrors, Work};
    use k8s_openapi::api::core::v1::Pod;
    use std::sync::Arc;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `MirrorManager`")]
    pub type Keeper = MirrorManager;

    impl MirrorManager {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `plan`")]
        pub fn look(&mut self, static_pods: &[Arc<Pod>], mirrors: &Mirrors) -> Vec<Work> {
            self.plan(static_pods, mirrors)
        }
    }
}

pub(crate) mod node_lease {
    use crate::api::Nodes;
    use crate::node::lease::run;
    use std::sync::Arc;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `run`")]
    pub async fn keep(nodes: Arc<dyn Nodes>, node: String, seconds: i32) {
        run(nodes, node, seconds).await
    }
}

pub(crate) mod node_runtime {
    use crate::cri::Cri;
    use crate::host::{Features, Network};
    use crate::runtime_health::{Condition, poll_status};
    use tokio::sync::watch;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `poll_status`")]
    pub async fn ask(
        cri: Cri,
        health: watch::Sender<Condition>,
        network: watch::Sender<Network>,
        features_tx: watch::Sender<Features>,
    ) {
        poll_status(cri, health, network, features_tx).await
    }
}

pub(crate) mod pleg {
    use crate::pleg::{ChangedPods, LastRelist};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `LastRelist`")]
    pub type LastLook = LastRelist;

    #[doc(hidden)]
    pub use crate::pleg::EventSource as Teller;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `ChangedPods`")]
    pub type Changed = ChangedPods;
}

pub(crate) mod pod {
    pub use crate::model::{MINIMUM_GRACE_SECONDS, backoff, expand, failure, qos, resources, view};

    /// The desired state of a Pod.
    pub mod desired {
        pub use crate::desired::*;
    }

    /// The worker of a Pod.
    pub mod worker {
        pub use crate::worker::*;
    }

    #[doc(hidden)]
    pub use crate::pod::images::keyring;

    #[doc(hidden)]
    pub use crate::pod::images::records as pulled;

    #[doc(hidden)]
    pub use crate::pod::plan::restart;

    #[doc(hidden)]
    pub use crate::pod::spec::container;

    #[doc(hidden)]
    pub use crate::pod::spec::dns;

    #[doc(hidden)]
    pub use crate::model::downward as fields;

    #[doc(hidden)]
    pub use crate::pod::spec::env;

    #[doc(hidden)]
    pub use crate::pod::spec::sandbox;

    #[doc(hidden)]
    pub use crate::pod::spec::security;

    #[doc(hidden)]
    pub use crate::pod::status::conditions;

    #[doc(hidden)]
    pub use crate::pod::status::reporter as report;

    #[doc(hidden)]
    pub use crate::worker::sync;
}

pub(crate) mod pod_backoff {
    use crate::model::backoff::{ActiveBackoff, MAX_DELAY};
    use std::time::Duration;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `MAX_DELAY`")]
    pub const LONGEST: Duration = MAX_DELAY;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `ActiveBackoff`")]
    pub type NotYet = ActiveBackoff;
}

pub(crate) mod pod_images {
    use crate::model::failure::StartError;
    use crate::pod::images::{Puller, Pulls};
    use k8s_openapi::api::core::v1::{Container, Pod};

    #[doc(hidden)]
    pub use crate::model::failure::StartError as Refused;

    impl Puller {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `check_backoff`")]
        pub fn pause(&self, pod: &Pod, container: &Container, pulls: &Pulls, is_reported: bool) -> Option<StartError> {
            self.check_backoff(pod, container, pulls, is_reported)
        }
    }
}

mod pod_images_records {
    use crate::error::Result;
    use crate::pod::images::records::{Records, Verification};
    use trireme_proto::runtime::v1 as pb;

    impl Verification {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `parse`")]
        pub fn of(name: &str, list: &[String]) -> Result<Self> {
            Self::parse(name, list)
        }
    }

    impl Records {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `record_pull_intent`")]
        pub fn intend(&self, image: &str) -> Result<()> {
            self.record_pull_intent(image)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `recover`")]
        pub fn adopt(&self, images: &[pb::Image]) {
            self.recover(images)
        }
    }
}

pub(crate) mod pod_plan {
    use crate::cri::state::PodState;
    use crate::pod::plan::{SandboxVerdict, check_sandbox};
    use k8s_openapi::api::core::v1::Pod;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `check_sandbox`")]
    pub fn judge_sandbox(pod: &Pod, state: &PodState) -> SandboxVerdict {
        check_sandbox(pod, state)
    }
}

pub(crate) mod pod_plan_restart {
    use crate::cri::state::PodState;
    use crate::pod::plan::restart::{restarts_on_failure, should_start};
    use k8s_openapi::api::core::v1::{Container, Pod};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `restarts_on_failure`")]
    pub fn on_failure(pod: &Pod) -> bool {
        restarts_on_failure(pod)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `should_start`")]
    pub fn is_due(pod: &Pod, container: &Container, state: &PodState) -> bool {
        should_start(pod, container, state)
    }
}

pub(crate) mod pod_resources {
    use crate::model::resources::whole_units;
    use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
    use std::collections::BTreeMap;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `whole_units`")]
    pub fn whole(map: Option<&BTreeMap<String, Quantity>>, name: &str) -> Option<i64> {
        whole_units(map, name)
    }
}

mod pod_spec_dns {
    use crate::error::Result;
    use crate::pod::spec::dns::Resolver;
    use k8s_openapi::api::core::v1::Pod;
    use trireme_proto::runtime::v1::DnsConfig;

    impl Resolver {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `pod_config`")]
        pub fn of_pod(&self, pod: &Pod) -> Result<DnsConfig> {
            self.pod_config(pod)
        }
    }
}

pub(crate) mod pod_spec_downward {
    use crate::model::downward::DownwardValues;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `DownwardValues`")]
    pub type Surroundings = DownwardValues;
}

pub(crate) mod pod_spec_env {
    use crate::api::Objects;
    use crate::pod::spec::env::prefetch;
    use k8s_openapi::api::core::v1::Pod;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `prefetch`")]
    pub async fn warm(pod: &Pod, objects: &dyn Objects) {
        prefetch(pod, objects).await
    }
}

pub(crate) mod pod_spec_sandbox {

    #[doc(hidden)]
    pub use crate::pod::spec::sandbox::NodeSettings as Place;
}

pub(crate) mod pod_spec_security {
    use crate::error::Result;
    use crate::pod::spec::security::{ImageUser, apply_recursive_read_only};
    use k8s_openapi::api::core::v1::Container;
    use trireme_proto::runtime::v1 as pb;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `apply_recursive_read_only`")]
    pub fn read_only_below(container: &Container, mounts: &mut [pb::Mount], is_supported: bool) -> Result<()> {
        apply_recursive_read_only(container, mounts, is_supported)
    }

    impl ImageUser {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `from_image`")]
        pub fn of(image: Option<&pb::Image>) -> Self {
            Self::from_image(image)
        }
    }
}

pub(crate) mod pod_status {
    use crate::pod::status::truncate_to_seconds;
    use crate::pod::status::write_tracker::WriteTracker;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `truncate_to_seconds`")]
    pub fn time(at: Timestamp) -> Time {
        truncate_to_seconds(at)
    }

    impl WriteTracker {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `is_included_in`")]
        pub fn is_in(&self, revision: i64) -> bool {
            self.is_included_in(revision)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `mark_finished`")]
        pub fn settle(&self, number: u64, revision: Option<i64>) {
            self.mark_finished(number, revision);
        }
    }
}

mod pod_status_reporter {
    use crate::desired::Desired;
    use crate::pod::status::reporter::Target;

    impl Target {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `for_pod`")]
        pub fn of(desired: &Desired) -> Option<Self> {
            Self::for_pod(desired)
        }
    }
}

pub(crate) mod pod_worker {

    #[doc(hidden)]
    pub use crate::worker::SyncRequest as Wake;

    #[doc(hidden)]
    pub use crate::worker::OnTerminated as Farewell;
}

pub(crate) mod pod_worker_sync {

    #[doc(hidden)]
    pub use crate::worker::sync::PodSyncer as Life;
}

pub(crate) mod probe {
    use crate::probe::{Check, Failure, OutcomeCallback};
    use k8s_openapi::api::core::v1::{Container, Probe};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `OutcomeCallback`")]
    pub type Report = OutcomeCallback;

    impl Check {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `from_probe`")]
        pub fn of(probe: &Probe, container: &Container, ip: &str) -> Result<Self, Failure> {
            Self::from_probe(probe, container, ip)
        }
    }
}

mod probe_http {
    use crate::error::Result;
    use crate::probe::http::Target;
    use k8s_openapi::api::core::v1::{Container, HTTPGetAction};

    impl Target {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `from_action`")]
        pub fn of(get: &HTTPGetAction, container: &Container, ip: &str) -> Result<Self> {
            Self::from_action(get, container, ip)
        }
    }
}

pub(crate) mod server_logs {
    use crate::logs::{LogFile, Options, Parameters};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `LogFile`")]
    pub type Window = LogFile;

    impl Options {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `from_parameters`")]
        pub fn of(parameters: &Parameters) -> Result<Self, String> {
            Self::from_parameters(parameters)
        }
    }
}

mod thresholds {
    use crate::error::Result;
    use crate::thresholds::Thresholds;
    use std::collections::BTreeMap;

    impl Thresholds {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `from_map`")]
        pub fn of(amounts: BTreeMap<String, String>) -> Result<Self> {
            Self::from_map(amounts)
        }
    }
}

pub(crate) mod volumes {
    use crate::volumes::Mounted;

    #[doc(hidden)]
    pub type Standing = Mounted;
}
