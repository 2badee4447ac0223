//! The entry point: starts the informers, installs the StorageClass and runs both controllers.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use trireme_client::{Client, Clock, Config, EventRecorder, Informer, Tasks};
use trireme_service::health::{Flag, Scope};
use trireme_service::{Context, Launcher, report_startup_error};

use crate::config::Args;
use crate::directories::Directories;
use crate::provision::Provisioner;
use crate::reclaim::Reclaimer;
use crate::{PROVISIONER, install};

const SERVICE: &str = "local-path";
const HEALTH_ADDRESS: &str = "127.0.0.1:10262";
const INSTALL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    let args: Args = match trireme_service::parse() {
        Ok(args) => args,
        Err(error) => return report_startup_error(SERVICE, &error.into()),
    };
    let node = match trireme_service::node_name(args.hostname_override.as_deref()) {
        Ok(node) => node,
        Err(error) => return report_startup_error(SERVICE, &error.into()),
    };
    Launcher::new(SERVICE, args.common.clone()).instance(&node).run(|context| run(args, node, context))
}

async fn run(args: Args, node: String, context: Context) -> anyhow::Result<()> {
    let root = &args.local_path_dir;
    let directories = Directories::start(root).with_context(|| format!("--local-path-dir={}", root.display()))?;
    let client = Client::new(Config::from_args(&args.client, "trireme-local-path")?)?;
    let tasks = Tasks::from(context.tasks.clone());
    client.record_spans(&tasks);
    client.report_actors(&tasks);
    let claims = Informer::<PersistentVolumeClaim>::builder(&client).start(&tasks);
    let volumes = Informer::<PersistentVolume>::builder(&client).start(&tasks);
    let classes = Informer::<StorageClass>::builder(&client).start(&tasks);
    let events = EventRecorder::new(&client, PROVISIONER, &node, &Clock::system(), &tasks);
    let synced = context.health.add_manual_check("informer-sync", Scope::Ready);
    let installed = context.health.add_manual_check("storage-class", Scope::Ready);
    context.serve_endpoints(HEALTH_ADDRESS, None).await?;

    let reclaimer = Reclaimer {
        node: node.clone(),
        api: client.api(),
        volumes: volumes.clone(),
        directories: directories.clone(),
        events: events.clone(),
    };
    let names = args.provisioner_names;
    let provisioner =
        Provisioner { node, names, client: client.clone(), claims, volumes, classes, directories, events };
    tasks.spawn("controllers", async move {
        provisioner.synced().await;
        synced.pass();
        let install = async {
            if args.manage_storage_class {
                install_with_retry(&client, args.default_storage_class, &installed).await;
            }
            installed.pass();
        };
        tokio::join!(install, Arc::new(provisioner).run(), Arc::new(reclaimer).run());
    });
    context.shutdown.cancelled().await;
    Ok(())
}

async fn install_with_retry(client: &Client, enabled: bool, installed: &Flag) {
    let mut last_error = String::new();
    while let Err(error) = install::sync(client, enabled).await {
        let message = error.to_string();
        if message != last_error {
            tracing::warn!(%error, "failed to sync the default StorageClass; retrying");
        }
        installed.fail(&message);
        last_error = message;
        tokio::time::sleep(INSTALL_RETRY_DELAY).await;
    }
}
