//! `pods/log`, streamed from the kubelet.

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, Method};
use http_body_util::{BodyExt as _, BodyStream};
use serde_json::Value;
use trireme_machinery::field;
use trireme_machinery::gvk::{GroupResource, GroupVersionKind};
use trireme_machinery::path::Path;
use trireme_machinery::status::Status;

use super::Subresources;
use crate::input::options::bool_param;
use crate::outbound::dial::empty_body;
use crate::pipeline::ApiResponse;
use crate::types::{Body, RawResponse, Request};

/// Parameters that are forwarded to the kubelet unchanged.
const FORWARDED_PARAMS: [&str; 8] =
    ["follow", "previous", "timestamps", "sinceSeconds", "sinceTime", "tailLines", "limitBytes", "stream"];
/// The maximum bytes read of an error response, as in upstream. A node cannot be trusted to end its response.
const MAX_ERROR_BYTES: usize = 50_000;

impl Subresources {
    pub(super) async fn logs(&self, request: &Request) -> Result<ApiResponse, Status> {
        validate_options(request)?;
        let info = &request.info;
        let pod = self.inner.objects.get(&self.inner.pods, &info.namespace, &info.name).await?.value();
        let container = resolve_container(&pod, request.param("container").unwrap_or_default(), &info.name)?;
        let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
        if node.is_empty() {
            // An unscheduled Pod has no logs, which is not an error.
            return Ok(ApiResponse::Raw(RawResponse {
                code: 204,
                content_type: String::new(),
                headers: Vec::new(),
                body: Body::Full(Bytes::new()),
            }));
        }
        let scripted = self.is_simulated(&pod).then(|| self.simulate_logs(&pod, request));
        let text = match (scripted, &self.inner.saved_logs) {
            (None | Some(Err(_)), Some(dir)) => Some(super::saved_logs::read(dir, request, &container).await),
            (scripted, _) => scripted,
        };
        if let Some(text) = text {
            return Ok(text_response(Body::Full(text?.into())));
        }
        let location = self.inner.kubelets.locate(node).await?;
        let path = format!("/containerLogs/{}/{}/{container}?{}", info.namespace, info.name, forwarded_query(request));
        let verify = !bool_param(request, "insecureSkipTLSVerifyBackend").unwrap_or(false);
        let response =
            self.inner.kubelets.send(&location, Method::GET, &path, HeaderMap::new(), empty_body(), verify).await?;
        let code = response.status().as_u16();
        if !(200..=206).contains(&code) {
            let text = read_error_body(response.into_body()).await;
            return Err(kubelet_error(code, &String::from_utf8_lossy(&text), &info.name));
        }
        let stream = BodyStream::new(response.into_body())
            .try_filter_map(|frame| async { Ok(frame.into_data().ok()) })
            .map(|chunk| chunk.map_err(std::io::Error::other));
        Ok(text_response(Body::Stream(Box::pin(stream))))
    }
}

fn forwarded_query(request: &Request) -> String {
    let pairs = request.query.iter().filter(|(key, _)| FORWARDED_PARAMS.contains(&key.as_str()));
    url::form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}

fn text_response(body: Body) -> ApiResponse {
    ApiResponse::Raw(RawResponse { code: 200, content_type: "text/plain".to_owned(), headers: Vec::new(), body })
}

/// Reads a body up to the limit for error responses.
async fn read_error_body(mut body: impl hyper::body::Body<Data = Bytes> + Unpin) -> Vec<u8> {
    let mut text = Vec::new();
    while text.len() < MAX_ERROR_BYTES
        && let Some(Ok(frame)) = body.frame().await
    {
        if let Ok(data) = frame.into_data() {
            text.extend_from_slice(&data);
        }
    }
    text.truncate(MAX_ERROR_BYTES);
    text
}

/// Converts a kubelet's error response to a Status.
fn kubelet_error(code: u16, body: &str, pod: &str) -> Status {
    let body = body.trim_end();
    match code {
        500 => Status::internal(body),
        400 => Status::bad_request(body),
        code => Status::generic(code, "", &GroupResource::new("", "pods/log"), pod, body),
    }
}

fn validate_options(request: &Request) -> Result<(), Status> {
    let mut errors = Vec::new();
    let number = |name: &str| -> Result<Option<i64>, Status> {
        let Some(text) = request.param(name) else { return Ok(None) };
        let parse_error = || {
            let quoted = trireme_machinery::go::quote(text);
            Status::bad_request(format!("strconv.ParseInt: parsing {quoted}: invalid syntax"))
        };
        text.parse().map(Some).map_err(|_| parse_error())
    };
    let mut at_least = |name: &str, min: i64, detail: &str| -> Result<(), Status> {
        if let Some(value) = number(name)?.filter(|value| *value < min) {
            errors.push(field::invalid(&Path::new(name), &value, detail));
        }
        Ok(())
    };
    at_least("tailLines", 0, "must be greater than or equal to 0")?;
    at_least("limitBytes", 1, "must be greater than 0")?;
    if request.param("sinceSeconds").is_some() && request.param("sinceTime").is_some() {
        // Upstream's field path for an empty name.
        errors
            .push(field::forbidden(&Path::new("[]"), "at most one of `sinceTime` or `sinceSeconds` may be specified"));
    } else if let Some(value) = number("sinceSeconds")?.filter(|value| *value < 1) {
        errors.push(field::invalid(&Path::new("sinceSeconds"), &value, "must be greater than 0"));
    }
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(&GroupVersionKind::new("", "v1", "PodLogOptions"), &request.info.name, errors))
}

/// Returns the requested container, or else the Pod's only one.
pub(super) fn resolve_container(pod: &Value, requested: &str, pod_name: &str) -> Result<String, Status> {
    let names = |list: &str| -> Vec<&str> {
        let containers = pod["spec"][list].as_array().into_iter().flatten();
        containers.filter_map(|container| container["name"].as_str()).collect()
    };
    let (containers, init, ephemeral) = (names("containers"), names("initContainers"), names("ephemeralContainers"));
    if !requested.is_empty() {
        if containers.contains(&requested) || init.contains(&requested) || ephemeral.contains(&requested) {
            return Ok(requested.to_owned());
        }
        return Err(Status::bad_request(format!("container {requested} is not valid for pod {pod_name}")));
    }
    match containers.as_slice() {
        [only] => Ok((*only).to_owned()),
        [] => Err(Status::bad_request(format!("a container name must be specified for pod {pod_name}"))),
        _ => {
            let all = [init, containers, ephemeral].concat().join(" ");
            Err(Status::bad_request(format!(
                "a container name must be specified for pod {pod_name}, choose one of: [{all}]"
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use serde_json::json;

    use super::*;
    use crate::outbound::dial::full_body;

    #[test]
    fn container_must_be_unambiguous() {
        let single = json!({"spec": {"containers": [{"name": "a"}]}});
        assert_eq!(resolve_container(&single, "", "p").unwrap(), "a");
        let multiple =
            json!({"spec": {"containers": [{"name": "a"}, {"name": "b"}], "initContainers": [{"name": "i"}]}});
        let error = resolve_container(&multiple, "", "p").unwrap_err();
        assert_eq!(error.message, "a container name must be specified for pod p, choose one of: [i a b]");
        assert_eq!(resolve_container(&multiple, "i", "p").unwrap(), "i");
        assert_eq!(resolve_container(&multiple, "x", "p").unwrap_err().message, "container x is not valid for pod p");
    }

    #[tokio::test]
    async fn endless_error_body_is_truncated() {
        let frame = || Ok::<_, std::io::Error>(Frame::data(Bytes::from_static(&[b'x'; 999])));
        let endless = futures::stream::repeat_with(frame);
        assert_eq!(read_error_body(StreamBody::new(endless)).await.len(), MAX_ERROR_BYTES);
        assert_eq!(read_error_body(full_body(Bytes::from_static(b"no"))).await, b"no");
    }
}
