//! The bearer token of requests.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::config::Token;
use crate::error::Error;

/// A token file is read again after this time. Kubelets renew projected tokens long before they expire.
const REREAD_INTERVAL: Duration = Duration::from_secs(60);

/// Provides the bearer token.
pub(crate) struct Bearer {
    source: Source,
    /// The header and its refresh time. Concurrent callers share one refresh.
    cached: Mutex<Option<(Instant, String)>>,
}

enum Source {
    Fixed(String),
    File(PathBuf),
    Requested(Box<dyn Issuer>),
}

/// Issues tokens that expire.
#[async_trait::async_trait]
pub(crate) trait Issuer: Send + Sync {
    /// A new token, and the time after which it should be replaced.
    async fn issue(&self) -> Result<(Duration, String), Error>;
}

impl std::fmt::Debug for Bearer {
    /// Never prints the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match &self.source {
            Source::Fixed(_) => "Bearer(Fixed)",
            Source::File(_) => "Bearer(File)",
            Source::Requested(_) => "Bearer(Requested)",
        })
    }
}

impl Bearer {
    pub(crate) fn new(token: Token) -> Self {
        let source = match token {
            Token::Fixed(token) => Source::Fixed(format!("Bearer {token}")),
            Token::File(path) => Source::File(path),
        };
        Self { source, cached: Mutex::new(None) }
    }

    pub(crate) fn from_issuer(issuer: impl Issuer + 'static) -> Self {
        Self { source: Source::Requested(Box::new(issuer)), cached: Mutex::new(None) }
    }

    /// Whether a new token can be requested at any time.
    pub(crate) fn is_requested(&self) -> bool {
        matches!(self.source, Source::Requested(_))
    }

    /// `Bearer …`, the value of the authorization header.
    pub(crate) async fn header(&self) -> Result<String, Error> {
        if let Source::Fixed(header) = &self.source {
            return Ok(header.clone());
        }
        let mut cached = self.cached.lock().await;
        if let Some((refresh_at, header)) = &*cached
            && *refresh_at > Instant::now()
        {
            return Ok(header.clone());
        }
        let refreshed = match &self.source {
            Source::Fixed(header) => Ok((REREAD_INTERVAL, header.clone())),
            Source::File(path) => read_header(path).map(|header| (REREAD_INTERVAL, header)),
            Source::Requested(issuer) => {
                issuer.issue().await.map(|(lifetime, token)| (lifetime, format!("Bearer {token}")))
            }
        };
        match (refreshed, &*cached) {
            (Ok((lifetime, header)), _) => {
                *cached = Some((Instant::now() + lifetime, header.clone()));
                Ok(header)
            }
            // The previous token may still be valid, so let the server decide.
            (Err(_), Some((_, header))) => Ok(header.clone()),
            (Err(error), None) => Err(error),
        }
    }

    /// Discards a token that the server rejected, so that the next call gets a new one.
    pub(crate) async fn invalidate(&self) {
        *self.cached.lock().await = None;
    }
}

fn read_header(path: &Path) -> Result<String, Error> {
    let token = std::fs::read_to_string(path);
    let token = token.map_err(|e| Error::Config(format!("cannot read {}: {e}", path.display())))?;
    Ok(format!("Bearer {}", token.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_hides_the_token() {
        let token = Token::Fixed("hidden".to_owned());
        let debug = format!("{token:?} {:?}", Bearer::new(token.clone()));
        assert!(!debug.contains("hidden"), "{debug}");
    }
}
