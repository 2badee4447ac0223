//! Serves the resource metrics API, `metrics.k8s.io`, from the kubelets' `/metrics/resource` endpoints.
//!
//! | module | concern |
//! |---|---|
//! | `objects` | the cached parts of Nodes and Pods |
//! | `kubelet`, `samples` | fetch and parse one kubelet's metrics |
//! | `history` | turns consecutive samples into usage; pure |
//! | `scraper` | the actor that schedules scrapes and owns each node's history |
//! | `api` | the aggregated API |
//!
//! Invariants:
//! - Nodes are scraped independently, and no request waits for a scrape.
//! - A Pod's usage comes only from the node that it is bound to, so a kubelet cannot report for another's Pods.
//! - An APIService that points to another server is never written.

mod api;
mod config;
mod history;
mod kubelet;
mod objects;
mod run;
mod samples;
mod scraper;

pub use config::Args;
pub use run::main;

const GROUP: &str = "metrics.k8s.io";
