//! The names that the host resolves without DNS, and the name of the host itself.

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RData, Record, RecordType};

use crate::forward::Response;

/// The name under which Pods reach the host, in the form of a key.
const HOST_NAME: &str = "host.trireme.internal.";
const TTL: u32 = 5;
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The addresses of each name, which is in lower case and ends with a dot.
type Names = HashMap<String, Vec<IpAddr>>;

/// The names that are not forwarded.
#[derive(Debug, Default)]
pub(crate) struct Hosts {
    file: Option<PathBuf>,
    host_address: Option<IpAddr>,
    names: ArcSwap<Names>,
}

impl Hosts {
    /// Serves the names in `file` once [`Self::watch`] has read it.
    pub(crate) fn new(file: Option<PathBuf>, host_address: Option<IpAddr>) -> Self {
        let hosts = Self { file, host_address, names: ArcSwap::default() };
        hosts.load("");
        hosts
    }

    /// Reloads the file when it changes, if one is configured.
    pub(crate) async fn watch(&self) {
        let Some(path) = &self.file else { return };
        let mut last_contents = Vec::new();
        loop {
            match tokio::fs::read(path).await {
                Ok(contents) if contents != last_contents => {
                    self.load(&String::from_utf8_lossy(&contents));
                    last_contents = contents;
                }
                Ok(_) => {}
                // Keep the previous names.
                Err(error) => tracing::debug!(path = %path.display(), %error, "failed to read the hosts file"),
            }
            tokio::time::sleep(RELOAD_INTERVAL).await;
        }
    }

    fn load(&self, text: &str) {
        let mut names = parse(text);
        names.extend(self.host_address.map(|address| (HOST_NAME.to_owned(), vec![address])));
        self.names.store(Arc::new(names));
    }

    /// `None` if the query is for the upstream resolvers. `name` is fully qualified.
    pub(crate) fn answer(&self, name: &Name, kind: RecordType) -> Option<Response> {
        let (names, key) = (self.names.load(), name.to_ascii().to_ascii_lowercase());
        // A Pod first appends each search domain, and gives up if the host is offline and such a query fails.
        if key != HOST_NAME && key.starts_with(HOST_NAME) && names.contains_key(HOST_NAME) {
            return Some(Response { code: ResponseCode::NXDomain, ..Response::default() });
        }
        if key != HOST_NAME && !matches!(kind, RecordType::A | RecordType::AAAA) {
            return None;
        }

        let records = names.get(&key)?.iter().map(|ip| Record::from_rdata(name.clone(), TTL, RData::from(*ip)));
        Some(Response {
            records: records.filter(|record| record.record_type() == kind).collect(),
            ..Response::default()
        })
    }
}

/// Leaves out the addresses that would lead a Pod to itself.
fn parse(text: &str) -> Names {
    let mut names = Names::new();
    for line in text.lines() {
        let mut fields = line.split('#').next().unwrap_or_default().split_whitespace();
        let Some(Ok(address)) = fields.next().map(str::parse::<IpAddr>) else { continue };
        if address.is_loopback() || address.is_unspecified() {
            continue;
        }

        for name in fields {
            names.entry(format!("{}.", name.trim_end_matches('.').to_ascii_lowercase())).or_default().push(address);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_a_pod_can_use_are_served() {
        let hosts = Hosts::new(None, Some([10, 200, 7, 1].into()));
        hosts.load("127.0.0.1 localhost app.test\n0.0.0.0 ads.test\n192.0.2.7 DB.corp.test db # old.test\nnonsense");
        for (name, kind, expected) in [
            ("db.CORP.test.", RecordType::A, "NoError 192.0.2.7"),
            ("db.", RecordType::AAAA, "NoError"),
            ("db.", RecordType::MX, "forwarded"),
            ("app.test.", RecordType::A, "forwarded"),
            ("ads.test.", RecordType::A, "forwarded"),
            ("old.test.", RecordType::A, "forwarded"),
            ("host.trireme.internal.", RecordType::A, "NoError 10.200.7.1"),
            ("host.trireme.internal.", RecordType::TXT, "NoError"),
            ("host.trireme.internal.corp.test.", RecordType::A, "NXDomain"),
        ] {
            let found = match hosts.answer(&Name::from_ascii(name).unwrap(), kind) {
                Some(Response { code, records, .. }) => {
                    records.iter().fold(format!("{code:?}"), |text, record| format!("{text} {}", record.data))
                }
                None => "forwarded".to_owned(),
            };
            assert_eq!(found, expected, "{name} {kind}");
        }
    }
}
