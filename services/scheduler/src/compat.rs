//! Former names of released items. Each module here extends the public module that it is named after.

pub(crate) mod framework {
    use crate::framework::{Rejection, SchedulingInput};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `SchedulingInput`")]
    pub type Ask<'a> = SchedulingInput<'a>;

    #[doc(hidden)]
    pub use crate::framework::Scorer as Rate;

    impl Rejection {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `unresolvable`")]
        pub fn lasting(reason: impl Into<String>) -> Self {
            Self::unresolvable(reason)
        }
    }
}

mod model_node {
    use crate::model::HostPort;
    use crate::model::node::NodeInfo;

    impl NodeInfo {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `has_port_conflict`")]
        pub fn takes_port(&self, requested: &[HostPort]) -> bool {
            self.has_port_conflict(requested)
        }
    }
}

mod plugins {
    use crate::hints::ClusterEvent;
    use crate::model::PodInfo;
    use crate::plugins::Profile;
    use std::collections::BTreeSet;

    impl Profile {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `queueing_hint`")]
        pub fn helps(&self, plugins: &BTreeSet<&'static str>, pod: &PodInfo, event: &ClusterEvent) -> bool {
            self.queueing_hint(plugins, pod, event)
        }
    }
}

pub(crate) mod queue {
    use crate::model::PodInfo;
    use crate::queue::{Queue, QueuedPod};
    use std::collections::BTreeSet;
    use std::sync::Arc;
    use tokio::time::Instant;
    use trireme_client::Triggers;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `QueuedPod`")]
    pub type Waiting = QueuedPod;

    impl Queue {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `requeue_on_event`")]
        pub fn happened(
            &mut self,
            triggers: &Triggers,
            now: Instant,
            should_requeue: impl Fn(&BTreeSet<&'static str>, &PodInfo) -> bool,
        ) {
            self.requeue_on_event(triggers, now, should_requeue)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `retry_after_backoff`")]
        pub fn look_again(&mut self, now: Instant, predicate: impl Fn(&PodInfo) -> bool) {
            self.retry_after_backoff(now, predicate)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `update_in_flight`")]
        pub fn changed_in_flight(&mut self, pod: &Arc<PodInfo>) -> bool {
            self.update_in_flight(pod)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `add_unschedulable`")]
        pub fn failed(&mut self, queued: QueuedPod, plugins: BTreeSet<&'static str>, now: Instant) {
            self.add_unschedulable(queued, plugins, now)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `requeue_after_error`")]
        pub fn errored(&mut self, queued: QueuedPod, now: Instant) -> Option<Arc<PodInfo>> {
            self.requeue_after_error(queued, now)
        }
    }
}
