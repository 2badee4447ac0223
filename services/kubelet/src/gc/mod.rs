//! Garbage collection of unused images, and of the containers and logs of finished and unknown Pods.
//!
//! [`images`] and [`pods`] are pure planners, and [`actor`] runs them. A Pod's worker removes the old attempts of its
//! own containers, and everything else once the Pod is deleted or evicted.

mod actor;
mod images;
mod pods;

pub(crate) use actor::GarbageCollector;
