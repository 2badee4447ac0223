//! Detects other processes' changes to the nftables table as they happen.

use std::time::Duration;

use tokio::time::Instant;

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
    next_start: Instant,
}

impl TamperWatch {
    pub(crate) fn new(table: Option<String>) -> Self {
        Self { table, monitor: None, expected: 0, last_transaction: Instant::now(), next_start: Instant::now() }
    }

    /// Records transactions of the proxy itself.
    pub(crate) fn record_own_transactions(&mut self, transactions: usize) {
        if self.monitor.is_some() && transactions > 0 {
            self.expected += transactions;
            self.last_transaction = Instant::now();
        }
    }

    /// Waits for a foreign transaction, or until one may have been missed. Cancel-safe.
    pub(crate) async fn foreign_change(&mut self) {
        let Some(table) = &self.table else { return std::future::pending().await };
        loop {
            let Some(monitor) = &mut self.monitor else {
                tokio::time::sleep_until(self.next_start).await;
                match Monitor::start(table) {
                    Ok(monitor) => {
                        self.monitor = Some(monitor);
                        self.expected = 0;
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot monitor nftables; external changes are noticed only at the next resync");
                        self.next_start = Instant::now() + RETRY_INTERVAL;
                    }
                }
                continue;
            };
            match monitor.next().await {
                MonitorEvent::Transaction if self.expected > 0 && self.last_transaction.elapsed() < REPORT_TIMEOUT => {
                    self.expected -= 1;
                }
                MonitorEvent::Transaction => {
                    self.expected = 0;
                    return;
                }
                MonitorEvent::Lost => {
                    self.monitor = None;
                    self.next_start = Instant::now() + RESTART_DELAY;
                    return;
                }
            }
        }
    }
}
