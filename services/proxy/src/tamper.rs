//! Detects other processes' changes to the nftables table as they happen.

use std::pin::pin;
use std::task::{self, Poll};
use std::time::Duration;

use tokio::time::Instant;
use trireme_service::actor::Timer;

use crate::nft::{Monitor, MonitorEvent};

/// The monitor reports the proxy's own transaction within this time, or not at all.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const RESTART_DELAY: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Distinguishes the proxy's transactions from foreign ones by counting them.
pub(crate) struct TamperWatch {
    /// `None` in iptables mode, which has only the periodic comparison.
    table: Option<String>,
    monitor: Option<Monitor>,
    /// The proxy's transactions that the monitor has yet to report.
    expected: usize,
    last_transaction: Instant,
    next_start: Timer,
}

impl TamperWatch {
    pub(crate) fn new(table: Option<String>) -> Self {
        let mut next_start = Timer::default();
        next_start.start(Duration::ZERO);
        Self { table, monitor: None, expected: 0, last_transaction: Instant::now(), next_start }
    }

    /// Records transactions of the proxy itself.
    pub(crate) fn record_own_transactions(&mut self, transactions: usize) {
        if self.monitor.is_some() && transactions > 0 {
            self.expected += transactions;
            self.last_transaction = Instant::now();
        }
    }

    /// Ready after a foreign transaction, or if one may have been missed.
    pub(crate) fn poll_foreign_change(&mut self, cx: &mut task::Context<'_>) -> Poll<()> {
        let Some(table) = &self.table else { return Poll::Pending };
        loop {
            let Some(monitor) = &mut self.monitor else {
                if !self.next_start.poll_expired(cx) {
                    return Poll::Pending;
                }
                match Monitor::start(table) {
                    Ok(monitor) => {
                        self.monitor = Some(monitor);
                        self.expected = 0;
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot monitor nftables; external changes are noticed only at the next resync");
                        self.next_start.start(RETRY_INTERVAL);
                    }
                }
                continue;
            };
            // The pipe retains the waker when this future is dropped.
            let event = task::ready!(pin!(monitor.next()).poll(cx));
            match event {
                MonitorEvent::Transaction if self.expected > 0 && self.last_transaction.elapsed() < REPORT_TIMEOUT => {
                    self.expected -= 1;
                }
                MonitorEvent::Transaction => {
                    self.expected = 0;
                    return Poll::Ready(());
                }
                MonitorEvent::Lost => {
                    self.monitor = None;
                    self.next_start.start(RESTART_DELAY);
                    return Poll::Ready(());
                }
            }
        }
    }
}
