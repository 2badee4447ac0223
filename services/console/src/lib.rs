//! Serves the web console in `web/`, and sends its requests to the API server as the signed-in user.
//!
//! | module | concern |
//! |---|---|
//! | `server` | the listener and the routes |
//! | `guard` | the checks of `Host` and `Origin`, and the security headers; pure |
//! | `sessions` | the actor that holds login links and sessions |
//! | [`login`] | how `trireme console` hands a user's credentials to a console that is running |
//! | `assets` | the embedded files |
//! | `proxy` | Kubernetes' API, with its streams |
//! | `streams` | a page's watches and logs, on one WebSocket |
//! | `actors` | the services' actors, with the console's own |
//! | `inspect` | diagnoses and traces, from `trireme-inspect` |
//!
//! Invariants:
//! - The console has no credentials of its own. A session has its user's, in memory only, and the browser never does.
//! - A session's token is in a header, never in a cookie: browsers send cookies to every port of a host, and with the
//!   requests of other sites.

mod actors;
mod assets;
mod guard;
mod inspect;
pub mod login;
mod proxy;
mod response;
mod run;
mod server;
mod sessions;
mod streams;

pub use run::{Args, main};
pub use server::Console;
