//! The reconciler, key and shard lease that a write carries implicitly. They are task-local, so they apply to everything
//! that a reconciler awaits in its own task: use `join_all`, not `spawn`.

use std::future::Future;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::claims::Hold;
use crate::error::Error;
use crate::key::ObjectKey;
use crate::object::ApiResource;

/// Under which claim a write happens: the API server refuses it when the claim record has another revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fence {
    /// The controller that writes.
    pub controller: String,
    /// `namespace/name` of what it reconciles.
    pub key: String,
    /// The shard of that key.
    pub shard: u32,
    /// Revision of the claim record.
    pub epoch: i64,
    /// Name of the claim record, a Lease in kube-system.
    pub claim: String,
}

/// A write that was answered: what the key must see in its informers before it runs again.
#[derive(Debug, Clone)]
pub(crate) struct Write {
    pub(crate) resource: ApiResource,
    pub(crate) key: ObjectKey,
    pub(crate) effect: Effect,
}

/// What an informer sees when it has the write.
#[derive(Debug, Clone)]
pub(crate) enum Effect {
    /// A revision.
    Revision(i64),
    /// The object of this uid is gone or is being deleted.
    Deleted { uid: Option<String>, revision: i64 },
}

#[derive(Debug, Default)]
struct Scope {
    fence: Option<Fence>,
    hold: Option<Arc<Hold>>,
    untraced: bool,
    quiet: bool,
    writes: Mutex<Vec<Write>>,
}

tokio::task_local! {
    static SCOPE: Arc<Scope>;
}

/// Runs `future` so that its calls carry the fence, and gives back the writes it made. Once the hold is lost no write is
/// sent any more. In a `quiet` one, which has no span, each write is a trace of its own.
pub(crate) async fn scoped<F: Future>(
    fence: Option<Fence>,
    hold: Option<Arc<Hold>>,
    quiet: bool,
    future: F,
) -> (F::Output, Vec<Write>) {
    let scope = Arc::new(Scope { fence, hold, quiet, ..Scope::default() });
    let output = SCOPE.scope(scope.clone(), future).await;
    let writes = std::mem::take(&mut *scope.writes.lock());
    (output, writes)
}

/// Runs `future` so that its calls carry this fence: for single writes outside a controller.
pub async fn fenced<F: Future>(fence: Fence, future: F) -> F::Output {
    scoped(Some(fence), None, false, future).await.0
}

/// Runs `future` without traces of its calls: for heartbeats.
pub async fn untraced<F: Future>(future: F) -> F::Output {
    let (fence, hold) = SCOPE.try_with(|scope| (scope.fence.clone(), scope.hold.clone())).unwrap_or_default();
    SCOPE.scope(Arc::new(Scope { fence, hold, untraced: true, ..Scope::default() }), future).await
}

/// Runs `future` as nobody's work, untraced and without a fence: for what the client itself needs on the way.
pub(crate) async fn apart<F: Future>(future: F) -> F::Output {
    SCOPE.scope(Arc::new(Scope { untraced: true, ..Scope::default() }), future).await
}

/// The fence of the running reconcile.
#[must_use]
pub fn current_fence() -> Option<Fence> {
    SCOPE.try_with(|scope| scope.fence.clone()).ok().flatten()
}

/// A write of work whose claim is lost must not be sent, even where nobody else has the claim yet: the informers let go of
/// the shard's objects, so what was decided may rest on objects that only seem to be gone.
pub(crate) fn check_hold() -> Result<(), Error> {
    let lost = SCOPE.try_with(|scope| {
        let lost = scope.hold.as_ref().is_some_and(|hold| hold.is_lost());
        scope.fence.as_ref().filter(|_| lost).map(|fence| fence.claim.clone())
    });
    lost.ok().flatten().map_or(Ok(()), |claim| Err(Error::ClaimLost(claim)))
}

pub(crate) fn is_untraced() -> bool {
    SCOPE.try_with(|scope| scope.untraced).unwrap_or(false)
}

pub(crate) fn is_quiet() -> bool {
    SCOPE.try_with(|scope| scope.quiet).unwrap_or(false)
}

pub(crate) fn note(write: Write) {
    let _ = SCOPE.try_with(|scope| scope.writes.lock().push(write));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_done_apart_is_under_no_claim() {
        let (controller, key, claim) = (String::new(), "a/b".to_owned(), "c".to_owned());
        let fence = Fence { controller, key, shard: 1, epoch: 5, claim };
        let seen = fenced(fence.clone(), async {
            let heartbeat = untraced(async { current_fence() }).await;
            (heartbeat, apart(async { current_fence() }).await)
        });
        assert_eq!(seen.await, (Some(fence), None));
    }
}
