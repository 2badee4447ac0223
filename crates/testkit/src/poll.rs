//! Waits for a condition, with a deadline.

use std::time::{Duration, Instant};

use anyhow::bail;

pub use crate::compat::poll::*;

/// The timeout for waits whose duration a test does not measure. It is generous, to allow for a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The polling interval.
const INTERVAL: Duration = Duration::from_millis(50);
/// The polling interval for cheap checks.
const SHORT_INTERVAL: Duration = Duration::from_millis(10);

/// Polls `check` until it succeeds, for at most `timeout`. An `Err` from `check` explains why it has not succeeded yet.
///
/// # Errors
/// The last error, once the deadline has passed.
pub fn until<T>(
    description: &str,
    timeout: Duration,
    mut check: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match check() {
            Ok(found) => return Ok(found),
            Err(reason) if Instant::now() >= deadline => {
                bail!("{description}: not within {} s: {reason:#}", timeout.as_secs_f64())
            }
            Err(_) => std::thread::sleep(INTERVAL),
        }
    }
}

/// Polls `check` asynchronously until it returns a value, for at most `timeout`.
///
/// # Errors
/// The deadline has passed.
pub async fn until_some<T, F>(description: &str, timeout: Duration, mut check: impl FnMut() -> F) -> anyhow::Result<T>
where
    F: Future<Output = Option<T>>,
{
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(found) = check().await {
            return Ok(found);
        }
        if Instant::now() >= deadline {
            bail!("{description}: not within {} s", timeout.as_secs_f64());
        }
        tokio::time::sleep(SHORT_INTERVAL).await;
    }
}

/// Polls a condition asynchronously until it holds, for at most [`TIMEOUT`].
///
/// # Errors
/// The deadline has passed.
pub async fn until_true(description: &str, mut condition: impl FnMut() -> bool) -> anyhow::Result<()> {
    until_some(description, TIMEOUT, || std::future::ready(condition().then_some(()))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_the_value_or_the_last_error() {
        let mut attempts = 0;
        let found = until("three", TIMEOUT, || {
            attempts += 1;
            if attempts == 3 { Ok(attempts) } else { bail!("only {attempts}") }
        });
        assert_eq!(found.ok(), Some(3));
        let never = until::<()>("never", Duration::ZERO, || bail!("it is not")).map_err(|error| error.to_string());
        assert_eq!(never, Err("never: not within 0 s: it is not".to_owned()));
    }

    #[tokio::test]
    async fn polls_asynchronously() {
        let mut attempts = 0;
        let wait = until_true("three", || {
            attempts += 1;
            attempts == 3
        });
        assert!(wait.await.is_ok());
        let never = until_some::<(), _>("never", Duration::ZERO, || async { None }).await;
        assert_eq!(never.map_err(|error| error.to_string()), Err("never: not within 0 s".to_owned()));
    }
}
