//! Fault injection, for tests of recovery and for an administrator's request to crash an actor.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use tokio::sync::{broadcast, mpsc, oneshot};

use super::mailbox::{Envelope, Sender};

static REQUESTS: LazyLock<broadcast::Sender<Request>> = LazyLock::new(|| broadcast::Sender::new(16));

#[derive(Clone)]
enum Request {
    /// Every actor of the kind panics.
    All { kind: &'static str, panicked: mpsc::UnboundedSender<()> },
    /// The first actor with this kind or name takes the channel, sends its name, and panics.
    One { actor: Arc<str>, chosen: Arc<Mutex<Option<oneshot::Sender<String>>>> },
}

/// Makes every running actor of this kind panic, and returns how many did. It reaches the actors of a whole service,
/// whose addresses a test does not have.
pub async fn inject_panics(kind: &'static str) -> usize {
    let (panicked, mut panics) = mpsc::unbounded_channel();
    // This fails if no actor is running.
    drop(REQUESTS.send(Request::All { kind, panicked }));
    let mut count = 0;
    while panics.recv().await.is_some() {
        count += 1;
    }
    count
}

/// Sends a panicking message to one running actor with this kind or name. Returns its name, if there is one.
pub(super) async fn crash_one(actor: &str) -> Option<String> {
    let (chosen, name) = oneshot::channel();
    drop(REQUESTS.send(Request::One { actor: actor.into(), chosen: Arc::new(Mutex::new(Some(chosen))) }));
    name.await.ok()
}

/// Sends a panicking message for each request that selects this actor.
pub(super) async fn listen(kind: &str, name: &str, mailbox: Sender) -> Infallible {
    let mut requests = REQUESTS.subscribe();
    loop {
        match requests.recv().await {
            Ok(Request::All { kind: wanted, panicked }) if wanted == kind => {
                mailbox.push(injected_panic(Some(panicked)));
            }
            Ok(Request::One { actor, chosen }) if &*actor == kind || &*actor == name => {
                if let Some(chosen) = chosen.lock().take() {
                    tracing::warn!(actor = name, "crashing an actor at an administrator's request");
                    mailbox.push(injected_panic(None));
                    let _ = chosen.send(name.to_owned());
                }
            }
            _ => {}
        }
    }
}

/// A message that panics when it is handled, after notifying the sender if there is one.
pub(super) fn injected_panic(panicked: Option<mpsc::UnboundedSender<()>>) -> Envelope {
    Box::new(move |_, _| {
        if let Some(panicked) = &panicked {
            let _ = panicked.send(());
        }
        panic!("injected panic");
    })
}
