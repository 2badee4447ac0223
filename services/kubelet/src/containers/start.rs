//! Starting one container: image, config, create, start, postStart hook.

use super::sandbox::Sandbox;
use super::{container_files, hooks, kill};
use crate::blocking;
use crate::cri::state::{ContainerState, PodState, Stage};
use crate::dra::Claim;
use crate::error::Error;
use crate::host::Host;
use crate::model::failure::{StartError, StartFailure};
use crate::model::view::{self, Role};
use crate::pod::images::Pulls;
use crate::pod::plan::KillReason;
use crate::pod::spec::container::{self, Parts};
use crate::pod::spec::env;
use crate::pod::spec::security::{self, ImageUser};
use crate::volumes::Volumes;
use crate::volumes::image_volumes;
use crate::waits::{self, Blocker, Reason};
use k8s_openapi::api::core::v1::{Container, Pod};
use std::time::Duration;
use tokio::sync::Mutex;
use trireme_proto::runtime::v1 as pb;

const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Older releases ignore the CDI devices of a container, and would start it without them.
const CDI_MIN_VERSIONS: [(&str, (u32, u32)); 2] = [("containerd", (1, 7)), ("cri-o", (1, 28))];

/// The images that a container needs.
struct Images {
    main: pb::Image,
    /// The reference and the ID of each image volume.
    image_mounts: Vec<(String, String)>,
}

/// Starts a container. An error becomes its waiting state. `starting` is locked while the runtime starts it.
#[allow(clippy::too_many_arguments, reason = "the container, its Pod's resources and the worker's state")]
pub(crate) async fn start(
    host: &Host,
    pod: &Pod,
    (role, container): (Role, &Container),
    sandbox: &Sandbox,
    state: &PodState,
    volumes: &Volumes,
    pulls: &mut Pulls,
    starting: &Mutex<()>,
) -> Result<(), StartError> {
    let images = pull_images(host, pod, container, sandbox, pulls).await?;
    let log_root = container::log_directory(&host.config.pod_log_dir, pod);
    let logs = log_root.join(&container.name);
    let restart_count = match state.latest(&container.name) {
        Some(latest) => latest.annotated.restart_count + 1,
        None => container::restart_count_from_logs(&logs),
    };
    let config = build_config(host, pod, (role, container), sandbox, state, volumes, &images, restart_count).await;
    let config = config.map_err(|error| start_error(host, pod, container, "CreateContainerConfigError", &error))?;
    std::fs::create_dir_all(&logs)
        .map_err(|error| Error::io("create", &logs, error))
        .map_err(|error| start_error(host, pod, container, "CreateContainerConfigError", &error))?;
    waits::unblock();
    let id = host
        .cri
        .create_container(&sandbox.id, config, sandbox.config.clone())
        .await
        .map_err(|error| start_error(host, pod, container, "CreateContainerError", &error))?;
    let event = |reason, message: &str| host.api.events.pod(pod, Some(&container.name), false, reason, message.into());
    event("Created", "Container created");
    let start_guard = starting.lock().await;
    host.cri
        .start_container(&id)
        .await
        .map_err(|error| start_error(host, pod, container, "RunContainerError", &error))?;
    drop(start_guard);
    event("Started", "Container started");
    if let Some(links) = &host.config.container_log_links {
        let log = host.config.host_paths.standard(&log_root).join(container::log_path(&container.name, restart_count));
        if let Err(error) = container_files::link_log(links, pod, &container.name, &id, &log) {
            tracing::debug!(%error, "failed to link container log");
        }
    }
    post_start(host, pod, container, sandbox, id).await
}

async fn pull_images(
    host: &Host,
    pod: &Pod,
    container: &Container,
    sandbox: &Sandbox,
    pulls: &mut Pulls,
) -> Result<Images, StartError> {
    let report = |error: &StartError| record_failure(host, pod, container, &error.failure.reason);
    let mut image_mounts = Vec::new();
    for volume in image_volumes::images_to_pull(pod, container) {
        image_volumes::check_runtime(host.cri.identity())
            .map_err(|error| start_error(host, pod, container, "CreateContainerConfigError", &error))?;
        let image = host.puller.ensure(pod, &volume, &sandbox.config, pulls).await.inspect_err(report)?;
        image_mounts.push((volume.image.unwrap_or_default(), image.id));
    }
    let main = host.puller.ensure(pod, container, &sandbox.config, pulls).await.inspect_err(report)?;
    Ok(Images { main, image_mounts })
}

fn record_failure(host: &Host, pod: &Pod, container: &Container, reason: &str) {
    host.api.events.pod(pod, Some(&container.name), true, "Failed", format!("Error: {reason}"));
}

fn start_error(host: &Host, pod: &Pod, container: &Container, reason: &str, error: &Error) -> StartError {
    record_failure(host, pod, container, &error.to_string());
    StartError { failure: StartFailure { reason: reason.into(), message: error.to_string() }, retry: RETRY_DELAY }
}

#[allow(clippy::too_many_arguments, reason = "the inputs of a container config, with a single caller")]
async fn build_config(
    host: &Host,
    pod: &Pod,
    (role, container): (Role, &Container),
    sandbox: &Sandbox,
    state: &PodState,
    volumes: &Volumes,
    images: &Images,
    restart_count: u32,
) -> Result<pb::ContainerConfig, Error> {
    let downward_values = host.downward_values(&sandbox.ips);
    let services = host.services_for(pod).await;
    let env = env::make(pod, container, &downward_values, &*host.api.objects, &services, volumes).await?;
    let mut mounts = {
        let root = host.volumes.clone();
        let (pod, container, volumes, env) = (pod.clone(), container.clone(), volumes.clone(), env.clone());
        blocking::run(move || root.mounts(&pod, &container, &volumes, &env)).await?
    };
    for (reference, id) in &images.image_mounts {
        image_volumes::set_image_id(&mut mounts, reference, id);
    }
    let handler = crate::pod::spec::sandbox::runtime_handler(&*host.api.objects, pod).await?;
    security::apply_recursive_read_only(
        container,
        &mut mounts,
        host.features.borrow().read_only_below.contains(&handler),
    )?;
    let host_paths = host.config.host_paths.clone();
    let mounts = blocking::run(move || Ok(host_paths.complete(mounts))).await?;
    let target = (role == Role::Ephemeral).then(|| target_container_id(pod, container, state)).flatten();
    let image_user = ImageUser::from_image(Some(&images.main));
    let mut config = container::config(
        pod,
        container,
        Parts {
            restart_count,
            image_ref: &images.main.id,
            image_user: &image_user,
            env: &env,
            mounts,
            root_dir: host.volumes.root_dir(),
            pod_dir: &host.volumes.pod_dir(view::uid(pod)),
            node_memory: host.machine.memory,
            target: target.as_deref(),
            user_namespace: sandbox.user_namespace(),
        },
    )?;
    config.devices = crate::volumes::devices(container, volumes)?;
    for response in host.devices.prepare(pod, container).await? {
        crate::devices::apply(response, &mut config);
    }
    if let Some(claims) = &host.claims {
        let claims = claims.of_container(pod, container)?;
        for name in claims.iter().flat_map(Claim::cdi_ids) {
            host.cri.identity().require("CDI devices", &CDI_MIN_VERSIONS)?;
            if config.cdi_devices.iter().all(|device| device.name != *name) {
                config.cdi_devices.push(pb::CdiDevice { name: name.clone() });
            }
        }
    }
    if let Some(resources) = config.linux.as_mut().and_then(|linux| linux.resources.as_mut()) {
        host.cgroups.apply_node_settings(pod, container, resources);
    }
    if let Some(context) = config.linux.as_mut().and_then(|linux| linux.security_context.as_mut()) {
        context.supplemental_groups.extend(volumes.values().filter_map(|volume| volume.claim_ref.as_ref()?.gid));
        if host.config.seccomp_default {
            security::apply_default_seccomp(pod, container, context);
        }
    }
    Ok(config)
}

/// The running container whose PID namespace an ephemeral container joins.
fn target_container_id(pod: &Pod, container: &Container, state: &PodState) -> Option<String> {
    let ephemeral = view::spec(pod).ephemeral_containers.as_deref().unwrap_or_default();
    let target = ephemeral.iter().find(|c| c.name == container.name)?.target_container_name.as_deref()?;
    state.latest(target).filter(|run| run.stage == Stage::Running).map(|run| run.id.clone())
}

async fn post_start(
    host: &Host,
    pod: &Pod,
    container: &Container,
    sandbox: &Sandbox,
    id: String,
) -> Result<(), StartError> {
    let Some(handler) = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref()) else {
        return Ok(());
    };
    let ip = sandbox.ips.first().map(String::as_str).unwrap_or("127.0.0.1");
    let unfinished = format!("the hook of container {} has not returned", container.name);
    let blocker = Blocker::of_container(Reason::PostStartHook, container, unfinished);
    let result = waits::during(blocker, hooks::run(&host.cri, container, &id, ip, handler)).await;
    waits::unblock();
    let Err(message) = result else { return Ok(()) };
    tracing::info!(pod = view::formatted(pod), container = container.name, error = message, "postStart hook failed");
    host.api.events.pod(pod, Some(&container.name), true, "FailedPostStartHook", "PostStartHook failed".into());
    let run = ContainerState {
        id,
        name: container.name.clone(),
        sandbox_id: sandbox.id.clone(),
        stage: Stage::Running,
        ..ContainerState::default()
    };
    let kill_message = Some("FailedPostStartHook".to_owned());
    if let Err(error) = kill::container(host, pod, &run, ip, kill_message, KillReason::Other, None).await {
        tracing::warn!(%error, container = container.name, "failed to stop container after its postStart hook failed");
    }
    let failure = StartFailure { reason: "PostStartHookError".into(), message };
    Err(StartError { failure, retry: RETRY_DELAY })
}
