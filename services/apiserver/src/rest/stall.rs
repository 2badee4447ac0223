//! Ends a response stream whose client has stopped reading.

use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Poll, Waker};

use futures::{Stream, StreamExt as _};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use trireme_service::tasks;

/// Drops `stream` at the deadline. actix does not poll a body while its connection is full, so a separate task on the
/// same thread drops it. A client that resumes reading gets the items that were already sent, and then the end of the
/// stream.
pub(super) fn drop_at<S: Stream + 'static>(deadline: Instant, stream: S) -> impl Stream<Item = S::Item> {
    let slot = Rc::new(RefCell::new(Some((Box::pin(stream), Waker::noop().clone()))));
    let shared = Rc::clone(&slot);
    let timer = AbortOnDropHandle::new(tasks::detach_local(async move {
        sleep_until(deadline).await;
        if let Some((_, waker)) = shared.take() {
            waker.wake();
        }
    }));
    futures::stream::poll_fn(move |cx| {
        // The timer lives as long as the stream.
        let _timer = &timer;
        let mut slot = slot.borrow_mut();
        let Some((stream, waker)) = slot.as_mut() else { return Poll::Ready(None) };
        waker.clone_from(cx.waker());
        stream.poll_next_unpin(cx)
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::task::LocalSet;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn drops_stream_at_deadline_even_if_unread() {
        let test = async {
            let item = Rc::new(());
            let mut unread = drop_at(Instant::now() + MINUTE, futures::stream::repeat(item.clone()));
            assert!(unread.next().await.is_some());
            let mut idle = drop_at(Instant::now() + 2 * MINUTE, futures::stream::pending::<()>());
            assert!(idle.next().await.is_none());
            assert_eq!(Rc::strong_count(&item), 1, "the unread stream was dropped");
            assert!(unread.next().await.is_none());
        };
        LocalSet::new().run_until(test).await;
    }
}
