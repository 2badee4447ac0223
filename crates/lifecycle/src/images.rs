//! Loads an archive onto every machine of a `trireme up` cluster.

use std::{collections::BTreeSet, fs::File, io::Read};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use tokio_util::io::ReaderStream;
use trireme_inspect::text::sanitize;
use trireme_machine::{images::local, process::probe::CHECK_TIMEOUT, state::StateDir};

use crate::remote::Remote;

/// How many machines receive the archive at once.
const CONCURRENCY: usize = 8;
const CHUNK_SIZE: usize = 256 << 10;

/// Returns the names of the images, and of the nodes that have them. Another machine's failure is only a warning.
pub fn load(state: &StateDir, archive: &mut dyn Read) -> anyhow::Result<(BTreeSet<String>, Vec<String>)> {
    let runtime = trireme_machine::runtime()?;
    let listed = runtime.block_on(async { tokio::time::timeout(CHECK_TIMEOUT * 2, Remote::list(state)).await? });
    let remotes = listed.unwrap_or_else(|error| {
        if state.join_address_file().exists() || state.cluster().is_ok_and(|c| c.is_some_and(|c| c.member.is_some())) {
            trireme_machine::notices::warn(format_args!(
                "not loaded on joined nodes: {}",
                sanitize(&format!("{error:#}"))
            ));
        }
        Vec::new()
    });
    let mut files = Vec::new();
    // Sending under this machine's lock would deadlock with a load on another.
    let (images, mut nodes) = local::load(state, archive, |path| {
        remotes.iter().try_for_each(|_| File::open(path).map(|file| files.push(file))).map_err(Into::into)
    })?;
    let send = async |(remote, file): (&Remote, File)| {
        let chunks = ReaderStream::with_capacity(tokio::fs::File::from_std(file), CHUNK_SIZE).map_ok(Frame::data);
        let response = remote.send(state, "images", StreamBody::new(chunks).boxed_unsync()).await;
        let warn = |failure| {
            trireme_machine::notices::warn(format_args!(
                "{}",
                sanitize(&format!("not loaded on {}: {failure}", remote.name))
            ))
        };
        response.map(|names| sanitize(names.trim())).map_err(warn).ok()
    };
    let responses = stream::iter(remotes.iter().zip(files)).map(send).buffered(CONCURRENCY);
    nodes.extend(runtime.block_on(responses.collect::<Vec<_>>()).into_iter().flatten());
    Ok((images, nodes))
}
