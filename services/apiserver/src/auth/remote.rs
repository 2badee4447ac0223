//! Caches the results of external token authenticators.
//!
//! Concurrent requests with the same token share one call.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

use crate::contract::Authenticated;
use crate::lookup_cache::{Digest, LookupCache};

/// The timeout for a remote authenticator.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of cached tokens.
const REMEMBERED: usize = 32 * 1024;

/// A token's user, `None` if the token is unknown, or the error to report in a token review.
pub(crate) type Answer = Result<Option<Authenticated>, String>;

/// An authenticator for tokens that this server cannot verify by itself.
#[async_trait]
pub(crate) trait RemoteAuthenticator: Send + Sync {
    /// Authenticates the token for one of these audiences.
    async fn vouch(&self, token: &str, audiences: &[String]) -> Answer;
}

/// A remote authenticator with a result cache.
pub(crate) struct Remembered {
    voucher: Arc<dyn RemoteAuthenticator>,
    /// The cache TTLs for accepted and for unknown tokens. Errors are not cached.
    lives: (Duration, Duration),
    known: LookupCache<Option<Authenticated>>,
    /// The requests in flight.
    open: Open,
}

/// The pending results that callers are waiting for.
type Open = Mutex<HashMap<Digest, Arc<OnceCell<Answer>>>>;

/// A caller that is waiting for a result.
struct Waiting<'a> {
    open: &'a Open,
    key: Digest,
    answer: Arc<OnceCell<Answer>>,
}

// === impl Remembered ===

impl Remembered {
    /// Caches accepted tokens for `good` and unknown tokens for `bad`.
    #[must_use]
    pub(crate) fn new(voucher: Arc<dyn RemoteAuthenticator>, good: Duration, bad: Duration) -> Self {
        Self { voucher, lives: (good, bad), known: LookupCache::new(REMEMBERED), open: Mutex::default() }
    }

    /// Authenticates the token for one of these audiences.
    pub(crate) async fn authenticate(&self, token: &str, audiences: &[String]) -> Answer {
        let (key, began) = (digest(token, audiences), Instant::now());
        let (status, answer) = match self.known.get(&key) {
            Some(known) => ("hit", Ok(known)),
            None => {
                let waiting = Waiting::new(&self.open, key);
                let answer = waiting.answer.get_or_init(|| self.ask(key, token, audiences)).await;
                ("miss", answer.clone())
            }
        };
        metrics::counter!("authentication_token_cache_request_total", "status" => status).increment(1);
        metrics::histogram!("authentication_token_cache_request_duration_seconds", "status" => status)
            .record(began.elapsed().as_secs_f64());
        answer
    }

    async fn ask(&self, key: Digest, token: &str, audiences: &[String]) -> Answer {
        let answer = timeout(TIMEOUT, self.voucher.vouch(token, audiences)).await;
        let answer = answer.unwrap_or_else(|_| Err("context deadline exceeded".to_owned()));
        let status = if answer.is_ok() { "ok" } else { "error" };
        metrics::counter!("authentication_token_cache_fetch_total", "status" => status).increment(1);
        if let Ok(known) = &answer {
            let (good, bad) = self.lives;
            self.known.put(key, known.clone(), if known.is_some() { good } else { bad });
        }
        answer
    }
}

// === impl Waiting ===

impl<'a> Waiting<'a> {
    fn new(open: &'a Open, key: Digest) -> Self {
        let answer = open.lock().entry(key).or_default().clone();
        Self { open, key, answer }
    }
}

impl Drop for Waiting<'_> {
    /// Later callers find the result in the cache. A cancelled caller leaves the request to the remaining waiters.
    fn drop(&mut self) {
        let mut open = self.open.lock();
        // Drop this before releasing the lock, or two callers leaving at once would each count the other.
        let answer = std::mem::take(&mut self.answer);
        let is_over = answer.initialized() || Arc::strong_count(&answer) == 2;
        if is_over && open.get(&self.key).is_some_and(|there| Arc::ptr_eq(there, &answer)) {
            open.remove(&self.key);
        }
    }
}

/// The cache key: a digest of the token and its audiences, so that no token is stored.
fn digest(token: &str, audiences: &[String]) -> Digest {
    let mut digest = Sha256::new();
    for text in std::iter::once(token).chain(audiences.iter().map(String::as_str)) {
        digest.update(text.len().to_be_bytes());
        digest.update(text);
    }
    digest.finalize().into()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt as _;

    use super::*;
    use crate::contract::UserInfo;

    /// Accepts `good`, does not know `bad`, and fails for anything else.
    #[derive(Default)]
    struct Counting(AtomicUsize);

    #[async_trait]
    impl RemoteAuthenticator for Counting {
        async fn vouch(&self, token: &str, audiences: &[String]) -> Answer {
            self.0.fetch_add(1, Ordering::SeqCst);
            tokio::task::yield_now().await;
            match token {
                "good" => Ok(Some(Authenticated { user: UserInfo::new("alice", &[]), audiences: audiences.to_vec() })),
                "bad" => Ok(None),
                _ => Err("broken".to_owned()),
            }
        }
    }

    /// Authenticates a token, and returns how many remote calls that took.
    async fn calls(cache: &Remembered, remote: &Counting, token: &str, audience: &str) -> usize {
        let before = remote.0.load(Ordering::SeqCst);
        let _ = cache.authenticate(token, &[audience.to_owned()]).await;
        remote.0.load(Ordering::SeqCst) - before
    }

    #[tokio::test]
    async fn accepted_and_unknown_tokens_have_their_own_ttls() {
        let (short, long) = (Duration::from_millis(10), Duration::from_secs(3600));
        for (good, bad, cached, expired) in [(long, short, "good", "bad"), (short, long, "bad", "good")] {
            let remote = Arc::new(Counting::default());
            let cache = Remembered::new(remote.clone(), good, bad);
            for token in [cached, expired, "error"] {
                assert_eq!(calls(&cache, &remote, token, "a").await, 1, "{token}");
            }
            assert_eq!(calls(&cache, &remote, "error", "a").await, 1, "errors are not cached");
            tokio::time::sleep(5 * short).await;
            assert_eq!(calls(&cache, &remote, cached, "a").await, 0, "{cached}");
            assert_eq!(calls(&cache, &remote, cached, "b").await, 1, "another audience");
            assert_eq!(calls(&cache, &remote, expired, "a").await, 1, "{expired}");
        }
    }

    #[tokio::test]
    async fn those_who_come_together_ask_once() {
        let voucher = Arc::new(Counting::default());
        let remembered = Remembered::new(voucher.clone(), Duration::ZERO, Duration::ZERO);
        let ask = || remembered.authenticate("good", &[]);
        let (first, second) = tokio::join!(ask(), ask());
        assert_eq!(
            (first.unwrap().unwrap().user.name, second.unwrap().unwrap().user.name),
            ("alice".to_owned(), "alice".to_owned())
        );
        assert_eq!(voucher.0.load(Ordering::SeqCst), 1);
        assert!(ask().now_or_never().is_none(), "somebody gives up");
        assert!(remembered.open.lock().is_empty());
    }
}
