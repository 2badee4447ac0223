//! A mutating webhook that labels each object, and rejects those with the label `illegal`.

use std::sync::Arc;

use actix_web::{App, HttpServer, web};
use kube::{
    ResourceExt as _,
    core::{
        DynamicObject,
        admission::{AdmissionRequest, AdmissionResponse, AdmissionReview},
    },
};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use serde_json::json;

type Review = AdmissionReview<DynamicObject>;

/// Serves `/mutate` with the certificate of the Secret that is mounted at `/tls`.
pub(crate) async fn serve() -> anyhow::Result<()> {
    let certificate = CertificateDer::from_pem_file("/tls/tls.crt")?;
    let key = PrivateKeyDer::from_pem_file("/tls/tls.key")?;
    let tls = ServerConfig::builder_with_provider(Arc::new(trireme_service::tls::ring_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)?;

    let server = HttpServer::new(|| App::new().route("/mutate", web::post().to(mutate)));
    Ok(server.workers(1).bind_rustls_0_23("0.0.0.0:8443", tls)?.run().await?)
}

async fn mutate(review: web::Json<Review>) -> web::Json<Review> {
    let response = admit(review.into_inner()).unwrap_or_else(AdmissionResponse::invalid);
    web::Json(response.into_review())
}

fn admit(review: Review) -> anyhow::Result<AdmissionResponse> {
    let request: AdmissionRequest<DynamicObject> = review.try_into()?;
    let response = AdmissionResponse::from(&request);
    let Some(object) = request.object else {
        return Ok(response);
    };
    if object.labels().contains_key("illegal") {
        return Ok(response.deny("the label `illegal` is not allowed"));
    }

    let mut operations = Vec::new();
    if object.metadata.labels.is_none() {
        operations.push(json!({"op": "add", "path": "/metadata/labels", "value": {}}));
    }
    operations.push(json!({"op": "add", "path": "/metadata/labels/admission", "value": "modified"}));
    Ok(response.with_patch(serde_json::from_value(operations.into())?)?)
}
