//! Volumes of CSI drivers, persistent and inline.
//!
//! This module gathers what a volume needs from the API server. [`spec`] turns that into the arguments of the driver's
//! calls, [`mount`] makes the calls, and [`expansion`] grows the volume.

mod attachment;
mod mount;
mod record;
mod spec;

use super::expansion;
use crate::csi::Csi;
use crate::error::{Error, Result};
use crate::host_paths::HostPaths;
use crate::model::view;
use crate::volumes::plugin::{Mounter, Plugin, Request, Sharing, Source};
use crate::volumes::volume::Mounted;
use async_trait::async_trait;
use k8s_openapi::api::core::v1::{SecretReference, ServiceAccountTokenProjection};
use k8s_openapi::api::storage::v1::{CSIDriver, TokenRequest};
use mount::Mount;
use record::Record;
use serde_json::json;
use spec::{Parameters, Spec};
use std::path::Path;
use std::time::Duration;
use trireme_client::csi::requires_attachment;

/// The key of service account tokens among a volume's parameters.
const TOKENS: &str = "csi.storage.k8s.io/serviceAccount.tokens";

pub(super) struct CsiPlugin {
    pub(super) csi: Csi,
    pub(super) host_paths: HostPaths,
}

#[async_trait]
impl Plugin for CsiPlugin {
    fn name(&self) -> &'static str {
        "kubernetes.io/csi"
    }

    async fn prepare(&self, source: Source<'_>, request: &mut Request<'_>) -> Result<Option<Box<dyn Mounter>>> {
        let Some(mut spec) = Spec::new(request.pod, source) else { return Ok(None) };
        let csi = &self.csi;
        let driver = csi.driver(&spec.source.driver)?;
        let csi_driver = csi.client.api::<CSIDriver>().get_opt(&spec.source.driver).await?;
        spec.configure(request.pod, csi_driver.as_ref())?;

        let publish_context = if spec.persistent.is_some() && requires_attachment(csi_driver.as_ref()) {
            let period = csi_driver.as_ref().and_then(|driver| driver.spec.node_allocatable_update_period_seconds);
            Some(attachment::wait(csi, &spec.source, period.is_some()).await?)
        } else {
            None
        };
        let mut secrets = mount::Secrets {
            stage: read_secret(spec.source.node_stage_secret_ref.as_ref(), request).await?,
            publish: read_secret(spec.source.node_publish_secret_ref.as_ref(), request).await?,
            expand: Parameters::new(),
        };
        // The expansion Secret need not exist until the volume is first expanded.
        if spec.persistent.as_ref().is_some_and(expansion::may_be_needed) {
            secrets.expand = read_secret(spec.source.node_expand_secret_ref.as_ref(), request).await?;
        }
        let mut publish_attributes = spec.publish_attributes(request.pod);
        if let Some(tokens) = tokens(spec.driver_spec.token_requests.as_deref().unwrap_or_default(), request).await? {
            let is_secret = spec.driver_spec.service_account_token_in_secrets == Some(true);
            if is_secret { &mut secrets.publish } else { &mut publish_attributes }.insert(TOKENS.to_owned(), tokens);
        }
        Ok(Some(Box::new(Mount {
            csi: csi.clone(),
            host_paths: self.host_paths.clone(),
            driver,
            pod: request.pod.clone(),
            spec,
            publish_context,
            publish_attributes,
            secrets,
            span: tracing::Span::current(),
        })))
    }

    fn recover(&self, dir: &Path) -> Option<Mounted> {
        Record::read(dir).ok()?.filter(|record| record.is_mounted(dir)).map(|record| record.mounted(dir))
    }

    /// Often enough to notice an expansion, and for drivers with `requiresRepublish`.
    fn refresh_period(&self, _: &Mounted) -> Option<Duration> {
        Some(Duration::from_secs(30))
    }

    fn tear_down(&self, dir: &Path, _: Sharing) -> Result<()> {
        mount::tear_down(&self.csi, dir)
    }
}

async fn read_secret(reference: Option<&SecretReference>, request: &Request<'_>) -> Result<Parameters> {
    let Some(reference) = reference else { return Ok(Parameters::new()) };
    let namespace = reference.namespace.as_deref().unwrap_or_else(|| view::namespace(request.pod));
    let name = reference.name.as_deref().unwrap_or_default();
    let secret = request.objects.secret(namespace, name).await;
    let secret =
        secret.map_err(|error| Error::Pod(format!("failed to read the Secret {namespace}/{name}: {error}")))?;
    let decode = |key: &String, bytes: &[u8]| match std::str::from_utf8(bytes) {
        Ok(text) => Ok((key.clone(), text.to_owned())),
        Err(_) => Err(Error::Pod(format!("the key {key:?} of the Secret {namespace}/{name} is not valid UTF-8"))),
    };
    secret.data.iter().flatten().map(|(key, value)| decode(key, &value.0)).collect()
}

/// The Pod's tokens as a JSON object by audience, if the driver requests any.
async fn tokens(token_requests: &[TokenRequest], request: &mut Request<'_>) -> Result<Option<String>> {
    if token_requests.is_empty() {
        return Ok(None);
    }
    let mut tokens = json!({});
    for TokenRequest { audience, expiration_seconds } in token_requests {
        let projection = ServiceAccountTokenProjection {
            audience: Some(audience.clone()),
            expiration_seconds: *expiration_seconds,
            ..ServiceAccountTokenProjection::default()
        };
        let token = request.credentials.tokens.get(request.pod, &projection, request.objects).await?;
        tokens[audience] =
            json!({"token": token, "expirationTimestamp": request.credentials.tokens.expiry(&projection)});
    }
    Ok(Some(tokens.to_string()))
}
