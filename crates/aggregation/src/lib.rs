//! Shared serving, authentication and registration code for aggregated API servers.
//!
//! | module | concern |
//! |---|---|
//! | `args` | the serving flags |
//! | `group` | an API group: its paths and discovery documents |
//! | `server` | the HTTPS server |
//! | `front_proxy` | authenticates requests that an API server proxied |
//! | `authorization` | authorizes them with a SubjectAccessReview |
//! | `register` | the Service, EndpointSlice and APIServices |
//!
//! An APIService that points to another server is never written.

mod args;
mod authorization;
mod front_proxy;
mod group;
mod register;
mod server;

pub use args::AggregationArgs;
pub use authorization::{Access, ResourceAccess, authorize};
pub use front_proxy::FrontProxy;
pub use group::{ApiGroup, Path};
pub use register::Registrar;
pub use server::{Handler, Listener, Request, Response, method_not_allowed, query_param};
