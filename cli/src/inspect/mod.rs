//! The commands that explain any cluster.

pub(crate) mod audit;
pub(crate) mod console;
mod diagnosis_text;
pub(crate) mod dump;
pub(crate) mod history;
mod history_text;
mod object;
pub(crate) mod plugins;
mod time;
pub(crate) mod trace;
pub(crate) mod why;
