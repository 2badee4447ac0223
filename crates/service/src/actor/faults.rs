//! Fault injection for tests of recovery. Only code in the same process can request it.

use std::convert::Infallible;
use std::sync::LazyLock;

use tokio::sync::{broadcast, mpsc};

use super::mailbox::{Envelope, Sender};

static REQUESTS: LazyLock<broadcast::Sender<Request>> = LazyLock::new(|| broadcast::Sender::new(16));

#[derive(Clone)]
struct Request {
    kind: &'static str,
    panicked: mpsc::UnboundedSender<()>,
}

/// Makes every running actor of this kind panic, and returns how many did. It reaches the actors of a whole service,
/// whose addresses a test does not have.
pub async fn inject_panics(kind: &'static str) -> usize {
    let (panicked, mut panics) = mpsc::unbounded_channel();
    // This fails if no actor is running.
    drop(REQUESTS.send(Request { kind, panicked }));
    let mut count = 0;
    while panics.recv().await.is_some() {
        count += 1;
    }
    count
}

/// Sends a panicking message for each request for this kind.
pub(super) async fn listen(kind: &str, mailbox: Sender) -> Infallible {
    let mut requests = REQUESTS.subscribe();
    loop {
        if let Ok(request) = requests.recv().await
            && request.kind == kind
        {
            mailbox.push(injected_panic(Some(request.panicked)));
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
