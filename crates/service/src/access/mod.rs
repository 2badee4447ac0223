//! Delegated authentication and authorization for a component's own port.
//!
//! [`Access`] sends reviews to the API server and caches the results. [`Guard`] applies them to the
//! [endpoints](crate::endpoints).

mod args;
mod guard;
mod headers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use crate::cache::{LookupCache, digest};
use crate::tls::Peer;

pub use args::DelegationArgs;
pub use guard::Guard;
pub use headers::{IdentityHeaders, decode_extra_key, strip_prefix_ignore_case};

/// The timeout of a review (upstream's default).
const REVIEW_TIMEOUT: Duration = Duration::from_secs(10);
/// The cache's capacity, so that random tokens cannot exhaust memory.
const CACHE_CAPACITY: usize = 1024;
/// As upstream, results for longer paths are not cached, since the caller chooses the path.
const MAX_CACHED_PATH_LEN: usize = 10_000;
/// The user name of a request without credentials.
const ANONYMOUS: &str = "system:anonymous";
/// The groups of authenticated and unauthenticated users.
const AUTHENTICATED: &str = "system:authenticated";
const UNAUTHENTICATED: &str = "system:unauthenticated";

/// The identity of a caller.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Caller {
    /// The name.
    pub name: String,
    /// Distinguishes a user from a deleted one of the same name; empty if unknown.
    pub uid: String,
    /// The groups.
    pub groups: Vec<String>,
    /// Extra attributes from the credential.
    pub extra: BTreeMap<String, Vec<String>>,
}

/// The attributes of a request to authorize.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RequestAttributes {
    /// A non-resource request.
    Path {
        /// The method, in lower case.
        verb: String,
        /// The path.
        path: String,
    },
    /// A request for a node's subresource.
    Node {
        /// The verb.
        verb: &'static str,
        /// The node's name.
        node: String,
        /// The subresource.
        subresource: &'static str,
    },
}

/// The API server's response, or an error message.
pub type ReviewFuture<'a, T> = BoxFuture<'a, Result<T, String>>;

/// Token and access reviews, as served by the API server.
pub trait Reviews: Send + Sync {
    /// Authenticates a token. Returns `None` if it is invalid.
    fn caller<'a>(&'a self, token: &'a str) -> ReviewFuture<'a, Option<Caller>>;
    /// Whether the request is authorized.
    fn allows<'a>(&'a self, caller: &'a Caller, attributes: &'a RequestAttributes) -> ReviewFuture<'a, bool>;
}

/// The cache TTLs.
#[derive(Debug, Clone, Copy)]
pub struct CacheTtls {
    /// For token reviews.
    pub token: Duration,
    /// For allowed requests.
    pub allowed: Duration,
    /// For denied requests.
    pub denied: Duration,
}

/// Sends reviews and caches the results. Clones share the cache.
#[derive(Clone)]
pub struct Access {
    tokens: Option<Arc<dyn Reviews>>,
    authorizer: Option<Arc<dyn Reviews>>,
    ttls: CacheTtls,
    cache: Arc<ReviewCache>,
}

struct ReviewCache {
    tokens: LookupCache<Option<Caller>>,
    decisions: LookupCache<bool, (Caller, RequestAttributes)>,
}

// === impl Caller ===

impl Caller {
    /// The identity in a verified certificate. Returns `None` if it has no name, regardless of its groups.
    #[must_use]
    pub fn from_peer(peer: &Peer) -> Option<Self> {
        let caller = Self {
            name: peer.common_name.clone(),
            uid: peer.uid.clone().unwrap_or_default(),
            groups: peer.organizations.clone(),
            extra: BTreeMap::new(),
        };
        (!caller.name.is_empty()).then(|| caller.with_authenticated_group())
    }

    /// The anonymous user.
    #[must_use]
    pub fn anonymous() -> Self {
        let groups = vec![UNAUTHENTICATED.to_owned()];
        Self { name: ANONYMOUS.to_owned(), groups, ..Self::default() }
    }

    /// Adds the group of authenticated users, unless the asserted identity is anonymous.
    #[must_use]
    fn with_authenticated_group(mut self) -> Self {
        if self.name != ANONYMOUS && !self.groups.iter().any(|group| group == AUTHENTICATED || group == UNAUTHENTICATED)
        {
            self.groups.push(AUTHENTICATED.to_owned());
        }
        self
    }
}

/// Extracts the bearer token from an `Authorization` header: the text between the first space and the next.
#[must_use]
pub fn bearer(header: &str) -> Option<&str> {
    let mut parts = header.trim().split(' ');
    let (scheme, token) = (parts.next()?, parts.next()?);
    (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then_some(token)
}

// === impl RequestAttributes ===

impl RequestAttributes {
    fn is_cacheable(&self) -> bool {
        match self {
            Self::Path { verb, path } => verb.len() + path.len() < MAX_CACHED_PATH_LEN,
            Self::Node { .. } => true,
        }
    }
}

// === impl Access ===

impl Access {
    /// `tokens` authenticates tokens, and `authorizer` authorizes requests. Without them, every token is invalid and
    /// every request is denied.
    #[must_use]
    pub fn new(tokens: Option<Arc<dyn Reviews>>, authorizer: Option<Arc<dyn Reviews>>, ttls: CacheTtls) -> Self {
        let cache =
            ReviewCache { tokens: LookupCache::new(CACHE_CAPACITY), decisions: LookupCache::new(CACHE_CAPACITY) };
        Self { tokens, authorizer, ttls, cache: Arc::new(cache) }
    }

    /// Authenticates a token. Returns `None` if it is invalid.
    ///
    /// # Errors
    /// The review failed.
    pub async fn authenticate_token(&self, token: &str) -> Result<Option<Caller>, String> {
        let Some(tokens) = &self.tokens else { return Ok(None) };
        let key = digest(token);
        if let Some(cached) = self.cache.tokens.get(&key) {
            return Ok(cached);
        }
        let caller = with_timeout(tokens.caller(token)).await?.map(Caller::with_authenticated_group);
        self.cache.tokens.put(key, caller.clone(), self.ttls.token);
        Ok(caller)
    }

    /// Whether the request is authorized.
    ///
    /// # Errors
    /// The review failed.
    pub async fn allows(&self, caller: &Caller, attributes: &RequestAttributes) -> Result<bool, String> {
        let Some(authorizer) = &self.authorizer else { return Ok(false) };
        let key = (caller.clone(), attributes.clone());
        if let Some(allowed) = self.cache.decisions.get(&key) {
            return Ok(allowed);
        }
        let allowed = with_timeout(authorizer.allows(caller, attributes)).await?;
        if attributes.is_cacheable() {
            self.cache.decisions.put(key, allowed, if allowed { self.ttls.allowed } else { self.ttls.denied });
        }
        Ok(allowed)
    }

    /// Whether token authentication is enabled.
    fn authenticates_tokens(&self) -> bool {
        self.tokens.is_some()
    }
}

async fn with_timeout<T>(review: ReviewFuture<'_, T>) -> Result<T, String> {
    let timed_out = |_| Err(format!("the API server did not respond within {REVIEW_TIMEOUT:?}"));
    tokio::time::timeout(REVIEW_TIMEOUT, review).await.unwrap_or_else(timed_out)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// As upstream's `bearertoken`.
    #[test]
    fn parses_bearer_tokens() {
        for header in ["Bearer abc", " bearer abc ", "Bearer abc def"] {
            assert_eq!(bearer(header), Some("abc"), "{header:?}");
        }
        for header in ["Bearer", "Bearer ", "Bearer  abc", "Basic abc", ""] {
            assert_eq!(bearer(header), None, "{header:?}");
        }
    }

    /// As upstream's `AuthenticatedGroupAdder`.
    #[test]
    fn anonymous_is_not_added_to_the_authenticated_group() {
        let groups =
            |name: &str| Caller { name: name.to_owned(), ..Caller::default() }.with_authenticated_group().groups;
        assert_eq!(groups("alice"), [AUTHENTICATED]);
        assert!(groups("system:anonymous").is_empty());
    }

    /// Allows everything, and counts the reviews.
    #[derive(Default)]
    struct CountingReviews(AtomicUsize);

    impl Reviews for CountingReviews {
        fn caller<'a>(&'a self, _token: &'a str) -> ReviewFuture<'a, Option<Caller>> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Box::pin(async { Ok(None) })
        }

        fn allows<'a>(&'a self, _caller: &'a Caller, _attributes: &'a RequestAttributes) -> ReviewFuture<'a, bool> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Box::pin(async { Ok(true) })
        }
    }

    #[tokio::test]
    async fn a_token_in_use_stays_cached_among_many_others() {
        let (api, ttl) = (Arc::new(CountingReviews::default()), Duration::from_secs(600));
        let access = Access::new(Some(api.clone()), None, CacheTtls { token: ttl, allowed: ttl, denied: ttl });
        for other in 0..2 * CACHE_CAPACITY {
            access.authenticate_token("in-use").await.unwrap();
            access.authenticate_token(&other.to_string()).await.unwrap();
        }
        assert_eq!(api.0.load(Ordering::Relaxed), 1 + 2 * CACHE_CAPACITY);
    }

    #[tokio::test]
    async fn decisions_are_cached_except_for_long_paths() {
        let minute = Duration::from_secs(60);
        for (length, reviews) in [(100, 1), (MAX_CACHED_PATH_LEN, 2)] {
            let api = Arc::new(CountingReviews::default());
            let authorizer: Arc<dyn Reviews> = api.clone();
            let access =
                Access::new(None, Some(authorizer), CacheTtls { token: minute, allowed: minute, denied: minute });
            let attributes = RequestAttributes::Path { verb: "get".to_owned(), path: "/".repeat(length) };
            for _ in 0..2 {
                assert_eq!(access.allows(&Caller::anonymous(), &attributes).await, Ok(true));
            }
            assert_eq!(api.0.load(Ordering::Relaxed), reviews, "{length}");
        }
    }
}
