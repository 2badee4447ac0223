//! What a request brings, read as Kubernetes reads it and refused in its words.
//!
//! | module | what it reads |
//! |---|---|
//! | [`options`] | the options of reads and writes, out of the query |
//! | [`decode`] | a body as an object |
//! | [`extent`] | whether an object is too deep and wide to be judged |
//! | [`delete_options`], [`delete_body`] | the options of a delete, which may come as a body |
//! | [`bodies`] | which kinds come as bodies alone |
//! | [`text`], [`wording`] | what is said of a body that its object does not tell: the order of its keys, and its blanks |

pub(crate) mod bodies;
pub(crate) mod decode;
mod delete_body;
pub(crate) mod delete_options;
pub(crate) mod extent;
pub(crate) mod options;
pub(crate) mod text;
pub(crate) mod wording;
