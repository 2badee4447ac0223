//! The commands that explain any cluster.

pub(crate) mod actors;
pub(crate) mod audit;
pub(crate) mod console;
pub(crate) mod diagnosis_text;
pub(crate) mod dump;
pub(crate) mod history;
pub(crate) mod history_text;
pub(crate) mod object;
pub(crate) mod plugins;
pub(crate) mod redact;
mod time;
pub(crate) mod trace;
pub(crate) mod why;
