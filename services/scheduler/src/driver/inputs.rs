//! The actor's messages, and the order in which their sources are read.

use std::task::{self, Poll};

use futures::stream::{BoxStream, Fuse, StreamExt as _};
use k8s_openapi::api::core::v1::{Namespace, Node};
use tokio::sync::mpsc;
use tokio_stream::wrappers::{ReceiverStream, WatchStream};
use trireme_client::{Event, ShardLease, Triggers};

use super::bind::Failure;
use super::binding_cycle::Placement;
use super::informers::Informers;
use crate::devices::DeviceEvent;
use crate::framework::Reservation;
use crate::hints::StorageEvent;
use crate::model::SlimPod;

#[derive(actix::Message)]
#[rtype(result = "()")]
pub(super) enum Input {
    LeaseChanged,
    Node(Event<Node>),
    Namespace(Event<Namespace>),
    Storage(StorageEvent, Triggers),
    Device(DeviceEvent, Triggers),
    Pod(Event<SlimPod>),
    TaskResult(TaskResult),
    /// The queue has a Pod that can be scheduled now.
    PodReady,
    /// A backoff or the wait for a permit has ended.
    Deadline,
}

/// The results of tasks.
pub(super) enum TaskResult {
    /// All informers have caught up with the lease of this epoch. The error is why devices cannot be allocated.
    Synced(i64, Result<(), String>),
    /// The PreBind writes have finished.
    PreBound(Box<Placement>, Result<(), Failure>),
    /// The binding has been written or has failed.
    Bound(Box<Placement>, Result<(), Failure>),
    /// The PostFilter writes have finished.
    PostFiltered(Box<dyn Reservation>, Result<(), Failure>),
    /// A failed attempt has been reported, and its victims evicted.
    Reported,
}

/// The sources of messages, most urgent first.
pub(super) struct Inputs([Fuse<BoxStream<'static, Input>>; 7]);

impl Inputs {
    /// Each subscription starts with the objects that exist.
    pub(super) fn subscribe(lease: &ShardLease, informers: &Informers, results: mpsc::Receiver<TaskResult>) -> Self {
        let sources = [
            WatchStream::new(lease.watch()).map(|_| Input::LeaseChanged).boxed(),
            informers.nodes.subscribe().into_stream().map(Input::Node).boxed(),
            informers.namespaces.subscribe().into_stream().map(Input::Namespace).boxed(),
            informers.storage.events().map(|(event, triggers)| Input::Storage(event, triggers)).boxed(),
            informers.devices.events().map(|(event, triggers)| Input::Device(event, triggers)).boxed(),
            informers.pods.subscribe().into_stream().map(Input::Pod).boxed(),
            ReceiverStream::new(results).map(Input::TaskResult).boxed(),
        ];
        Self(sources.map(|source| source.fuse()))
    }

    /// Returns the most urgent message. If there is none, the task is woken when the next one arrives.
    pub(super) fn poll_next(&mut self, cx: &mut task::Context<'_>) -> Option<Input> {
        self.0.iter_mut().find_map(|source| match source.poll_next_unpin(cx) {
            Poll::Ready(input) => input,
            Poll::Pending => None,
        })
    }
}
