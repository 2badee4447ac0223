//! The actor that owns the checkpoint. A change takes effect only once it is on disk.

use super::checkpoint::Checkpoint;
use crate::blocking;
use crate::error::{Error, Result};
use crate::files::write_durably;
use actix::{Actor, AtomicResponse, Context, Handler, Message, WrapFuture as _};
use std::path::PathBuf;
use tokio::sync::watch;
use trireme_service::actor::{self, Address, Limits};

#[derive(Clone)]
pub(super) struct Store {
    writer: Address<Writer>,
    current: watch::Receiver<Checkpoint>,
}

struct Writer {
    file: PathBuf,
    current: watch::Sender<Checkpoint>,
}

struct Update<T>(Box<dyn FnOnce(&mut Checkpoint) -> T + Send>);

impl<T: 'static> Message for Update<T> {
    type Result = Result<T>;
}

impl Store {
    /// Fails if the file is damaged, since its claims would never be unprepared.
    pub(super) fn open(file: PathBuf) -> Result<Self> {
        let checkpoint = match std::fs::read(&file).and_then(|json| Ok(serde_json::from_slice(&json)?)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Checkpoint::default(),
            result => result.map_err(|error| Error::io("read", &file, error))?,
        };
        let (sender, current) = watch::channel(checkpoint);
        let create = move || Writer { file: file.clone(), current: sender.clone() };
        Ok(Self { writer: actor::spawn("resource claims", create, Limits::default()), current })
    }

    pub(super) fn read(&self) -> watch::Ref<'_, Checkpoint> {
        self.current.borrow()
    }

    pub(super) async fn update<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Checkpoint) -> T + Send + 'static,
    ) -> Result<T> {
        let response = self.writer.send(Update(Box::new(change))).await;
        response.map_err(|error| Error::Pod(format!("resource claim checkpoint: {error}")))?
    }
}

impl Actor for Writer {
    type Context = Context<Self>;
}

impl<T: Send + 'static> Handler<Update<T>> for Writer {
    type Result = AtomicResponse<Self, Result<T>>;

    fn handle(&mut self, Update(change): Update<T>, _: &mut Context<Self>) -> Self::Result {
        let (file, current) = (self.file.clone(), self.current.clone());
        let update = blocking::run(move || {
            let mut checkpoint = current.borrow().clone();
            let result = change(&mut checkpoint);
            if checkpoint != *current.borrow() {
                write_durably(&file, &checkpoint)?;
                current.send_replace(checkpoint);
            }
            Ok(result)
        });
        AtomicResponse::new(Box::pin(update.into_actor(self)))
    }
}
