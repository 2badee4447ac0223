//! The health that one instance of a DRA driver reports for its devices.

use crate::unix_grpc::CallError;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Code, Status};

/// The supported services, the preferred one first. They have the same messages.
pub(super) const SERVICES: [&str; 2] = ["v1.DRAResourceHealth", "v1alpha1.DRAResourceHealth"];
/// How long a report holds, unless it has a timeout of its own. As upstream.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The API server's limit.
const MAX_MESSAGE_BYTES: usize = 1024;

/// `NodeWatchResourcesResponse` of `k8s.io/kubelet/pkg/apis/dra-health`.
#[derive(prost::Message)]
struct Response {
    #[prost(message, repeated, tag = "1")]
    devices: Vec<Report>,
}

#[derive(prost::Message)]
struct Report {
    #[prost(message, tag = "1")]
    device: Option<DeviceName>,
    #[prost(int32, tag = "2")]
    health: i32,
    #[prost(int64, tag = "4")]
    timeout_seconds: i64,
    #[prost(string, tag = "5")]
    message: String,
}

#[derive(PartialEq, Eq, Hash, prost::Message)]
struct DeviceName {
    #[prost(string, tag = "1")]
    pool: String,
    #[prost(string, tag = "2")]
    name: String,
}

/// The last report of each device, and when it arrived.
#[derive(Default)]
pub(super) struct Reports(HashMap<DeviceName, (Report, Instant)>);

impl Report {
    fn is_current(&self, age: Duration) -> bool {
        let own = u64::try_from(self.timeout_seconds).ok().filter(|seconds| *seconds > 0);
        age <= own.map_or(DEFAULT_TIMEOUT, Duration::from_secs)
    }
}

impl Reports {
    /// A device's health and the driver's message, unless its last report is too old.
    pub(super) fn get(&self, pool: &str, name: &str, now: Instant) -> Option<(&'static str, String)> {
        let (report, received) = self.0.get(&DeviceName { pool: pool.to_owned(), name: name.to_owned() })?;
        let health = match report.health {
            1 => "Healthy",
            2 => "Unhealthy",
            _ => "Unknown",
        };
        report.is_current(now.saturating_duration_since(*received)).then(|| (health, report.message.clone()))
    }

    fn add(&mut self, response: Response, now: Instant) {
        self.0.retain(|_, (report, received)| report.is_current(now.saturating_duration_since(*received)));
        for mut report in response.devices {
            if report.message.len() > MAX_MESSAGE_BYTES {
                report.message.truncate(report.message.floor_char_boundary(MAX_MESSAGE_BYTES - 3));
                report.message.push_str("...");
            }
            self.0.insert(report.device.take().unwrap_or_default(), (report, now));
        }
    }
}

/// Publishes a driver's reports until their last receiver is dropped. They are forgotten whenever the stream ends.
pub(super) async fn follow(driver: String, channel: Channel, service: &'static str, reports: watch::Sender<Reports>) {
    let retry = async {
        loop {
            let outcome = receive(channel.clone(), service, &reports).await;
            reports.send_replace(Reports::default());
            match outcome {
                Err(status) if status.code() == Code::Unimplemented => return,
                Err(status) => tracing::info!(driver, error = %CallError(status), "failed to watch device health"),
                Ok(()) => {}
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    };
    tokio::select! {
        () = retry => {}
        () = reports.closed() => {}
    }
}

async fn receive(channel: Channel, service: &str, reports: &watch::Sender<Reports>) -> Result<(), Status> {
    let path = format!("/{service}/NodeWatchResources").try_into().map_err(|_| Status::internal("invalid service"))?;
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let codec = tonic_prost::ProstCodec::<(), Response>::default();
    let mut stream = client.server_streaming(tonic::Request::new(()), path, codec).await?.into_inner();
    while let Some(response) = stream.message().await? {
        reports.send_modify(|reports| reports.add(response, Instant::now()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_expires_and_its_message_is_limited() {
        let report = |name: &str, timeout_seconds| Report {
            device: Some(DeviceName { pool: "p".into(), name: name.into() }),
            health: 2,
            timeout_seconds,
            message: "é".repeat(600),
        };
        let start = Instant::now();
        let mut reports = Reports::default();
        reports.add(Response { devices: vec![report("default", 0), report("patient", 60)] }, start);
        let after = |name, seconds| reports.get("p", name, start + Duration::from_secs(seconds));

        assert_eq!(after("default", 30), Some(("Unhealthy", "é".repeat(510) + "...")));
        assert_eq!(after("default", 31), None);
        assert!(after("patient", 31).is_some());
        assert_eq!(after("absent", 0), None);
    }
}
