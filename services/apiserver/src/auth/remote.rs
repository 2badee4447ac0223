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

use crate::types::Authenticated;
use trireme_service::cache::{Digest, LookupCache};

/// The timeout for a remote authenticator.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of cached tokens.
const MAX_CACHED: usize = 32 * 1024;

/// A token's user, `None` if the token is unknown, or the error to report in a token review.
pub(crate) type AuthResult = Result<Option<Authenticated>, String>;

/// An authenticator for tokens that this server cannot verify by itself.
#[async_trait]
pub(crate) trait RemoteAuthenticator: Send + Sync {
    /// Authenticates the token for one of these audiences.
    async fn authenticate_token(&self, token: &str, audiences: &[String]) -> AuthResult;
}

/// A remote authenticator with a result cache.
pub(crate) struct CachedAuthenticator {
    remote: Arc<dyn RemoteAuthenticator>,
    /// The cache TTLs for accepted and for unknown tokens. Errors are not cached.
    ttls: (Duration, Duration),
    cache: LookupCache<Option<Authenticated>>,
    /// The requests in flight.
    in_flight: InFlight,
}

/// The pending results that callers are waiting for.
type InFlight = Mutex<HashMap<Digest, Arc<OnceCell<AuthResult>>>>;

/// A caller that is waiting for a result.
struct Waiter<'a> {
    in_flight: &'a InFlight,
    key: Digest,
    result: Arc<OnceCell<AuthResult>>,
}

// === impl CachedAuthenticator ===

impl CachedAuthenticator {
    /// Caches accepted tokens for `success_ttl` and unknown tokens for `failure_ttl`.
    #[must_use]
    pub(crate) fn new(remote: Arc<dyn RemoteAuthenticator>, success_ttl: Duration, failure_ttl: Duration) -> Self {
        Self {
            remote,
            ttls: (success_ttl, failure_ttl),
            cache: LookupCache::new(MAX_CACHED),
            in_flight: Mutex::default(),
        }
    }

    /// Authenticates the token for one of these audiences.
    pub(crate) async fn authenticate(&self, token: &str, audiences: &[String]) -> AuthResult {
        let (key, started) = (digest(token, audiences), Instant::now());
        let (status, result) = match self.cache.get(&key) {
            Some(cached) => ("hit", Ok(cached)),
            None => {
                let waiter = Waiter::new(&self.in_flight, key);
                let result = waiter.result.get_or_init(|| self.call(key, token, audiences)).await;
                ("miss", result.clone())
            }
        };
        metrics::counter!("authentication_token_cache_request_total", "status" => status).increment(1);
        metrics::histogram!("authentication_token_cache_request_duration_seconds", "status" => status)
            .record(started.elapsed().as_secs_f64());
        result
    }

    async fn call(&self, key: Digest, token: &str, audiences: &[String]) -> AuthResult {
        let result = timeout(TIMEOUT, self.remote.authenticate_token(token, audiences)).await;
        let result = result.unwrap_or_else(|_| Err("context deadline exceeded".to_owned()));
        let status = if result.is_ok() { "ok" } else { "error" };
        metrics::counter!("authentication_token_cache_fetch_total", "status" => status).increment(1);
        if let Ok(authn) = &result {
            let (success_ttl, failure_ttl) = self.ttls;
            self.cache.put(key, authn.clone(), if authn.is_some() { success_ttl } else { failure_ttl });
        }
        result
    }
}

// === impl Waiter ===

impl<'a> Waiter<'a> {
    fn new(in_flight: &'a InFlight, key: Digest) -> Self {
        let result = in_flight.lock().entry(key).or_default().clone();
        Self { in_flight, key, result }
    }
}

impl Drop for Waiter<'_> {
    /// Later callers find the result in the cache. A cancelled caller leaves the request to the remaining waiters.
    fn drop(&mut self) {
        let mut in_flight = self.in_flight.lock();
        // Drop this before releasing the lock, or two callers leaving at once would each count the other.
        let result = std::mem::take(&mut self.result);
        let is_done = result.initialized() || Arc::strong_count(&result) == 2;
        if is_done && in_flight.get(&self.key).is_some_and(|current| Arc::ptr_eq(current, &result)) {
            in_flight.remove(&self.key);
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
    use crate::types::UserInfo;

    /// Accepts the token "good", does not know "bad", and fails for anything else.
    #[derive(Default)]
    struct CountingAuthenticator(AtomicUsize);

    #[async_trait]
    impl RemoteAuthenticator for CountingAuthenticator {
        async fn authenticate_token(&self, token: &str, audiences: &[String]) -> AuthResult {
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
    async fn count_calls(
        cache: &CachedAuthenticator,
        remote: &CountingAuthenticator,
        token: &str,
        audience: &str,
    ) -> usize {
        let before = remote.0.load(Ordering::SeqCst);
        let _ = cache.authenticate(token, &[audience.to_owned()]).await;
        remote.0.load(Ordering::SeqCst) - before
    }

    #[tokio::test]
    async fn accepted_and_unknown_tokens_have_their_own_ttls() {
        let (short, long) = (Duration::from_millis(10), Duration::from_secs(3600));
        for (success_ttl, failure_ttl, cached, expired) in [(long, short, "good", "bad"), (short, long, "bad", "good")]
        {
            let remote = Arc::new(CountingAuthenticator::default());
            let cache = CachedAuthenticator::new(remote.clone(), success_ttl, failure_ttl);
            for token in [cached, expired, "error"] {
                assert_eq!(count_calls(&cache, &remote, token, "a").await, 1, "{token}");
            }
            assert_eq!(count_calls(&cache, &remote, "error", "a").await, 1, "errors are not cached");
            tokio::time::sleep(5 * short).await;
            assert_eq!(count_calls(&cache, &remote, cached, "a").await, 0, "{cached}");
            assert_eq!(count_calls(&cache, &remote, cached, "b").await, 1, "another audience");
            assert_eq!(count_calls(&cache, &remote, expired, "a").await, 1, "{expired}");
        }
    }

    #[tokio::test]
    async fn concurrent_callers_share_one_request() {
        let remote = Arc::new(CountingAuthenticator::default());
        let cached = CachedAuthenticator::new(remote.clone(), Duration::ZERO, Duration::ZERO);
        let request = || cached.authenticate("good", &[]);
        let (first, second) = tokio::join!(request(), request());
        assert_eq!(
            (first.unwrap().unwrap().user.name, second.unwrap().unwrap().user.name),
            ("alice".to_owned(), "alice".to_owned())
        );
        assert_eq!(remote.0.load(Ordering::SeqCst), 1);
        assert!(request().now_or_never().is_none(), "one caller cancels");
        assert!(cached.in_flight.lock().is_empty());
    }
}
