//! The gRPC service with which a device plugin announces itself.

use super::Devices;
use super::manager::Register;
use super::plugin::Plugin;
use crate::unix_grpc::short_path;
use std::fs::File;
use tonic::{Request, Response, Status};
use trireme_machinery::names;
use trireme_proto::deviceplugin::{self as pb, registration_server::Registration};

const VERSION: &str = "v1beta1";

pub(super) struct Registrar {
    pub(super) devices: Devices,
    /// The directory of the sockets.
    pub(super) directory: File,
}

#[tonic::async_trait]
impl Registration for Registrar {
    async fn register(&self, request: Request<pb::RegisterRequest>) -> Result<Response<pb::Empty>, Status> {
        let request = request.into_inner();
        validate(&request).map_err(Status::invalid_argument)?;
        let (resource, socket) = (request.resource_name, short_path(&self.directory, &request.endpoint));
        let registered = async {
            let plugin = Plugin::connect(&resource, &socket).await?;
            self.devices.send(Register { resource: resource.clone(), plugin }).await
        };
        registered.await.map(|()| Response::new(pb::Empty {})).map_err(|error| {
            tracing::warn!(%error, resource, "failed to register device plugin");
            Status::unavailable(error.to_string())
        })
    }
}

fn validate(
    pb::RegisterRequest { version, endpoint, resource_name: name }: &pb::RegisterRequest,
) -> Result<(), String> {
    if version != VERSION {
        return Err(format!(
            "requested API version {version:?} is not supported by kubelet. Supported version is {VERSION:?}"
        ));
    }
    let is_extended = name.contains('/') && !name.contains("kubernetes.io/") && !name.starts_with("requests.");
    if !is_extended || !names::is_qualified_name(name).is_empty() {
        return Err(format!("the ResourceName {name:?} is invalid"));
    }
    if matches!(endpoint.as_str(), "" | "." | "..") || endpoint.contains('/') {
        return Err(format!("the endpoint {endpoint:?} is not the name of a socket in the kubelet's directory"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_extended_resources_with_a_socket_in_the_directory_register() {
        let check = |[version, endpoint, resource_name]: [&str; 3]| {
            validate(&pb::RegisterRequest {
                version: version.into(),
                endpoint: endpoint.into(),
                resource_name: resource_name.into(),
            })
        };
        assert_eq!(check([VERSION, "a.sock", "example.com/gpu"]), Ok(()));
        for name in ["cpu", "kubernetes.io/x", "example.com/a b", "a/b/c"] {
            assert!(check([VERSION, "a.sock", name]).is_err(), "{name}");
        }
        assert!(check(["v1", "a.sock", "a.b/c"]).is_err() && check([VERSION, "../a.sock", "a.b/c"]).is_err());
    }
}
