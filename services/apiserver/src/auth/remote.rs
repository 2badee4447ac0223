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
use crate::lookup_cache::LookupCache;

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
type Open = Mutex<HashMap<String, Arc<OnceCell<Answer>>>>;

/// A caller that is waiting for a result.
struct Waiting<'a> {
    open: &'a Open,
    key: String,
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
                let answer = waiting.answer.get_or_init(|| self.ask(&waiting.key, token, audiences)).await;
                ("miss", answer.clone())
            }
        };
        metrics::counter!("authentication_token_cache_request_total", "status" => status).increment(1);
        metrics::histogram!("authentication_token_cache_request_duration_seconds", "status" => status)
            .record(began.elapsed().as_secs_f64());
        answer
    }

    async fn ask(&self, key: &str, token: &str, audiences: &[String]) -> Answer {
        let answer = timeout(TIMEOUT, self.voucher.vouch(token, audiences)).await;
        let answer = answer.unwrap_or_else(|_| Err("context deadline exceeded".to_owned()));
        let status = if answer.is_ok() { "ok" } else { "error" };
        metrics::counter!("authentication_token_cache_fetch_total", "status" => status).increment(1);
        if let Ok(known) = &answer {
            let (good, bad) = self.lives;
            self.known.put(key.to_owned(), known.clone(), if known.is_some() { good } else { bad });
        }
        answer
    }
}

// === impl Waiting ===

impl<'a> Waiting<'a> {
    fn new(open: &'a Open, key: String) -> Self {
        let answer = open.lock().entry(key.clone()).or_default().clone();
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
fn digest(token: &str, audiences: &[String]) -> String {
    let mut digest = Sha256::new();
    for text in std::iter::once(token).chain(audiences.iter().map(String::as_str)) {
        digest.update(text.len().to_be_bytes());
        digest.update(text);
    }
    hex::encode(digest.finalize())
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

    #[tokio::test(start_paused = true)]
    async fn who_was_known_is_not_asked_for_until_it_is_old() {
        let voucher = Arc::new(Counting::default());
        let remembered = Remembered::new(voucher.clone(), Duration::from_secs(10), Duration::from_secs(5));
        let asked = async |token: &str, audience: &str| {
            let before = voucher.0.load(Ordering::SeqCst);
            let _ = remembered.authenticate(token, &[audience.to_owned()]).await;
            voucher.0.load(Ordering::SeqCst) - before
        };
        assert_eq!((asked("good", "a").await, asked("good", "a").await, asked("good", "b").await), (1, 0, 1));
        assert_eq!((asked("bad", "a").await, asked("bad", "a").await), (1, 0));
        assert_eq!((asked("x", "a").await, asked("x", "a").await), (1, 1), "errors are not remembered");
        tokio::time::advance(Duration::from_secs(6)).await;
        assert_eq!((asked("good", "a").await, asked("bad", "a").await), (0, 1));
        tokio::time::advance(Duration::from_secs(6)).await;
        assert_eq!(asked("good", "a").await, 1);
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
