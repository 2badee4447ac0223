//! Device plugins: their registration, the health of their devices, and the devices of each container.
//!
//! Devices are allocated when a container is first created. If that fails, the container waits and is retried.

mod manager;
mod plugin;
mod records;
mod registration;

use self::manager::{Manager, Reserve};
use self::plugin::Plugin;
pub(crate) use self::records::Record;
use crate::blocking;
use crate::dra;
use crate::error::{Error, Result};
use crate::files::create_private_dir;
use crate::model::view;
use crate::unix_grpc;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::{Container, Node, Pod};
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;
use trireme_machinery::quantity::Quantity;
use trireme_proto::deviceplugin::registration_server::RegistrationServer;
use trireme_proto::deviceplugin::{self as pb, ContainerAllocateResponse};
use trireme_proto::runtime::v1 as cri;
use trireme_service::actor::{self, Address, Limits};

/// The Node's annotation with the names of the [`Inventory`], separated by commas.
pub(crate) const RESOURCES_ANNOTATION: &str = "trireme.dev/device-resources";

/// Every resource that a plugin has ever registered on this node, by name.
pub(crate) type Inventory = BTreeMap<String, Resource>;

#[derive(Debug, Clone, Default)]
pub(crate) struct Resource {
    plugin: Option<Arc<Plugin>>,
    /// The plugin's last list, by ID.
    pub(crate) devices: BTreeMap<String, pb::Device>,
}

impl Resource {
    /// The IDs of the devices that can be allocated.
    pub(crate) fn healthy(&self) -> impl Iterator<Item = &String> {
        self.devices
            .values()
            .filter(|device| self.plugin.is_some() && device.health == "Healthy")
            .map(|device| &device.id)
    }

    /// A device's health, as a Pod's status reports it.
    pub(crate) fn health(&self, id: &str) -> &'static str {
        match self.devices.get(id).filter(|_| self.plugin.is_some()) {
            Some(device) if device.health == "Healthy" => "Healthy",
            Some(_) => "Unhealthy",
            None => "Unknown",
        }
    }

    fn plugin(&self, name: &str) -> Result<&Plugin> {
        self.plugin.as_deref().ok_or_else(|| Error::Pod(format!("the device plugin of {name} is not registered")))
    }
}

/// A handle to the node's device manager.
#[derive(Debug, Clone)]
pub(crate) struct Devices {
    address: Address<Manager>,
    pods_dir: PathBuf,
    pub(crate) inventory: watch::Sender<Inventory>,
}

impl Devices {
    /// Starts the actor. Returns it with the server at which plugins register.
    pub(crate) fn start(root_dir: &Path) -> Result<(Self, impl Future<Output = ()> + use<>)> {
        let (directory, checkpoint) = (root_dir.join("device-plugins"), root_dir.join("device-resources.json"));
        let names: BTreeSet<String> = match fs::read(&checkpoint).and_then(|json| Ok(serde_json::from_slice(&json)?)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => BTreeSet::new(),
            names => names.map_err(|error| Error::io("read", &checkpoint, error))?,
        };
        let inventory =
            watch::Sender::new(Inventory::from_iter(names.into_iter().map(|name| (name, Resource::default()))));
        let sender = inventory.clone();
        let (pods_dir, pods) = (root_dir.join("pods"), root_dir.join("pods"));
        let create =
            move || Manager { pods_dir: pods.clone(), checkpoint: checkpoint.clone(), inventory: sender.clone() };
        let devices = Self { address: actor::spawn("devices", create, Limits::default()), pods_dir, inventory };

        create_private_dir(&directory)?;
        // A plugin registers again when its socket disappears, or the kubelet's is created.
        let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
        for socket in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_socket())) {
            let _absent = fs::remove_file(socket.path());
        }
        let connections = unix_grpc::listen(&directory)?;
        let directory = fs::File::open(&directory).map_err(|error| Error::io("open", &directory, error))?;
        let service = RegistrationServer::new(registration::Registrar { devices: devices.clone(), directory });
        Ok((devices, async move {
            if let Err(error) = tonic::transport::Server::builder().serve_with_incoming(service, connections).await {
                tracing::error!(%error, "the registration of device plugins failed");
            }
        }))
    }

    /// Allocates the container's devices unless it has them, and prepares them for its start.
    pub(crate) async fn prepare(&self, pod: &Pod, container: &Container) -> Result<Vec<ContainerAllocateResponse>> {
        let mut responses = Vec::new();
        for (name, amount) in container.resources.iter().flat_map(|resources| resources.limits.iter().flatten()) {
            let count = Quantity::parse(&amount.0).ok().and_then(|amount| usize::try_from(amount.value()).ok());
            let resource = self.inventory.borrow().get(name).cloned().filter(|_| !dra::is_backed_by_claim(pod, name));
            let Some((resource, count)) = resource.zip(count.filter(|count| *count > 0)) else { continue };
            let is_init = view::spec(pod).init_containers.iter().flatten().any(|init| init.name == container.name);
            let request = Record {
                pod_uid: view::uid(pod).to_owned(),
                container: container.name.clone(),
                resource: name.clone(),
                devices: BTreeSet::new(),
                is_reusable: is_init && container.restart_policy.as_deref() != Some("Always"),
                response: None,
            };
            // After a reboot the devices may not work until their plugin has started.
            let plugin = resource.plugin(name)?;
            let record = self.send(Reserve { request, count }).await?;
            let response = self.allocate(plugin, record.clone()).await?;
            plugin.pre_start(&record.devices).await?;
            responses.push(response);
        }
        Ok(responses)
    }

    /// The plugin's settings for the record's devices. It is called once for each record.
    async fn allocate(&self, plugin: &Plugin, mut record: Record) -> Result<ContainerAllocateResponse> {
        let stored = record.response.as_ref().and_then(|text| STANDARD.decode(text).ok());
        if let Some(response) = stored.and_then(|bytes| ContainerAllocateResponse::decode(bytes.as_slice()).ok()) {
            return Ok(response);
        }
        let (response, pods_dir) = (plugin.allocate(&record.devices).await?, self.pods_dir.clone());
        record.response = Some(STANDARD.encode(response.encode_to_vec()));
        blocking::run(move || record.write(&pods_dir)).await.map(|()| response)
    }

    /// Frees the devices of a Pod whose containers have stopped for good.
    pub(crate) async fn release(&self, uid: &str) -> Result<()> {
        let (pods_dir, uid) = (self.pods_dir.clone(), uid.to_owned());
        blocking::run(move || records::remove(&pods_dir, &uid)).await
    }

    /// Learns the resources of the Node's annotation, which outlives the kubelet's directory.
    pub(crate) fn recall(&self, node: &Node) {
        let names = node.metadata.annotations.as_ref().and_then(|annotations| annotations.get(RESOURCES_ANNOTATION));
        for name in names.iter().flat_map(|names| names.split(',')).filter(|name| name.contains('/')) {
            self.inventory.send_if_modified(|all| {
                !all.contains_key(name) && all.insert(name.into(), Resource::default()).is_none()
            });
        }
    }

    /// The devices of every container.
    pub(crate) async fn records(&self) -> Result<Vec<Record>> {
        let pods_dir = self.pods_dir.clone();
        blocking::run(move || records::read_all(&pods_dir)).await
    }

    async fn send<M, T>(&self, message: M) -> Result<T>
    where
        M: actix::Message<Result = Result<T>> + Send + 'static,
        T: Send + 'static,
        Manager: actix::Handler<M>,
    {
        self.address.send(message).await.map_err(|error| Error::Pod(format!("device manager: {error}")))?
    }
}

/// Adds a plugin's device files, mounts, CDI devices and annotations to a container. What it has already takes precedence.
pub(crate) fn apply(response: ContainerAllocateResponse, config: &mut cri::ContainerConfig) {
    for pb::DeviceSpec { container_path, host_path, permissions } in response.devices {
        if config.devices.iter().all(|device| device.container_path != container_path) {
            config.devices.push(cri::Device { container_path, host_path, permissions });
        }
    }
    for pb::Mount { container_path, host_path, read_only: readonly } in response.mounts {
        if config.mounts.iter().all(|mount| mount.container_path != container_path) {
            config.mounts.push(cri::Mount { container_path, host_path, readonly, ..Default::default() });
        }
    }
    for (key, value) in response.envs {
        if config.envs.iter().all(|variable| variable.key != key) {
            config.envs.push(cri::KeyValue { key, value: value.into() });
        }
    }
    for (key, value) in response.annotations {
        config.annotations.entry(key).or_insert(value);
    }
    config.cdi_devices.extend(response.cdi_devices.into_iter().map(|device| cri::CdiDevice { name: device.name }));
}
