//! What the modules of this server say to each other: requests and who asks, objects as they are kept, and who reads and
//! writes them.
//!
//! Data and traits alone. None of it imports a module that does something, so that all of them can import it.
//!
//! | module | what it is |
//! |---|---|
//! | [`request`], [`info`] | a request as a door hands it in, and what its path says |
//! | [`credentials`], [`user`] | what a request shows of who asks, and who that is |
//! | [`context`], [`trace`], [`record`], [`warnings`] | what belongs to a request from the door to the audit |
//! | [`stored`] | an object as the watch cache keeps it |
//! | [`objects`] | who reads objects, who writes them, and what goes along |
//! | [`derived`] | what is made of many objects |

pub(crate) mod context;
pub(crate) mod credentials;
pub(crate) mod derived;
pub(crate) mod info;
pub(crate) mod objects;
pub(crate) mod record;
pub(crate) mod request;
pub(crate) mod stored;
pub(crate) mod trace;
pub(crate) mod user;
mod warnings;

pub use context::Context;
pub(crate) use credentials::{Authenticated, Credentials};
pub(crate) use derived::Derived;
pub use info::RequestInfo;
pub(crate) use objects::{Companion, Companions, Documents, Objects, Reader};
pub use request::Request;
pub(crate) use request::{Body, Page, RawAnswer};
pub(crate) use stored::{Pairs, Stored, TypeMeta};
pub use user::UserInfo;
