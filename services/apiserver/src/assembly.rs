//! Wires the subresources and allocators into the engine.

use std::collections::HashMap;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use trireme_kinds::Registry;
use trireme_service::tasks::Tasks;

use crate::actors::Actors;
use crate::aggregation::Aggregation;
use crate::allocator::Allocator;
use crate::config::Config;
use crate::conversion::Converter;
use crate::flowcontrol::DebugEndpoints;
use crate::pipeline::Engine;
use crate::pipeline::engine::Components;
use crate::pipeline::limit::Limits;
use crate::rest::Proxy;
use crate::subresources::{self, Subresources};
use crate::types::{Documents, LinkedWrites, Objects, Reader};
use crate::webhooks::Clients;
use crate::{admission, advertise, auth, controllers, discovery, openapi, tokens};

/// Installs the engine's components and starts the bootstrap controllers, which stop when `shutdown_requested` is
/// cancelled. Returns the handler for streams to Pods and for queries about actors.
pub(crate) fn install_components(
    engine: &Engine,
    config: &Arc<Config>,
    tasks: &Tasks,
    shutdown_requested: CancellationToken,
) -> anyhow::Result<Option<Arc<dyn Proxy>>> {
    // Use all kinds, because the server needs some that it may not serve.
    let registry = &Arc::new(Registry::builtin().clone());
    let objects: Arc<dyn Objects> = Arc::new(engine.clone());
    let reader: Arc<dyn Reader> = Arc::new(engine.reader.clone());
    let advertise = advertise::address(config)?;
    let replica_name = controllers::identity::replica_name(advertise, config.secure_port)?;
    let clients = Clients::new(reader.clone());
    let auth_parts = auth::build(config, &reader, registry, &clients, tasks, &replica_name)?;
    let converter = Converter::new(clients.clone());
    let cache = engine.cache.clone();
    let kinds = Arc::new(move || cache.kinds());
    let chain = admission::Chain::new(&objects, &auth_parts.authorizer, registry, kinds, config, &clients, &converter)?;
    let address = advertise::external_address(config, advertise);
    let aggregation = Aggregation::new(reader.clone(), registry, config)?;
    if config.enable_change_feed {
        let (aggregation, store) = (aggregation.clone(), engine.client.clone());
        tasks.supervise("record spans", move || crate::aggregation::spans::forward(aggregation.clone(), store.clone()));
    }
    let mut documents: Vec<Arc<dyn Documents>> = vec![
        Arc::new(discovery::DiscoveryCache::new(engine.cache.clone(), aggregation.remote_documents(), &address)),
        Arc::new(discovery::Introspection::new(config)),
        Arc::new(tokens::OpenId::new(config, &address)),
        Arc::new(openapi::OpenApi::new(engine.reader.clone(), aggregation.remote_documents())?),
    ];
    if let Limits::PriorityAndFairness(control) = &engine.limits {
        documents.push(Arc::new(DebugEndpoints(control.clone())));
    }
    let handler = Subresources::new(
        subresources::Dependencies {
            objects: objects.clone(),
            registry: registry.clone(),
            cache: engine.cache.clone(),
            auth: auth_parts.clone(),
            chain: chain.clone(),
            aggregation: aggregation.clone(),
        },
        config,
    )?;
    let allocator = Arc::new(Allocator::new(objects.clone(), registry, config)?);
    let service_writes: Arc<dyn LinkedWrites> = allocator.clone();
    engine.install_components(Components {
        authenticator: auth_parts.authenticator,
        authorizer: auth_parts.authorizer,
        admission: chain,
        converter,
        linked_writes: HashMap::from([((String::new(), "services".to_owned()), service_writes)]),
        handler: Arc::new(handler.clone()),
        documents,
    });
    let deps = controllers::ControllerContext {
        objects,
        registry: registry.clone(),
        config: config.clone(),
        advertise_address: advertise,
        port: config.secure_port,
        cache: engine.cache.clone(),
        aggregation,
        is_live_fork: engine.testing.fork.as_ref().is_some_and(|fork| fork.is_live),
        shutdown_requested,
    };
    engine.commands.get_or_init(|| crate::pipeline::commands::Commands::start(engine.clone()));
    let maintained = engine.clone();
    tasks.supervise("checkpoints", move || maintained.clone().maintain_checkpoints());
    if engine.testing.fork.is_some() && !deps.is_live_fork {
        engine.mark_roles_ready();
    }
    let ready = engine.clone();
    controllers::start(&deps, &allocator, tasks, &engine.health, move |controller| {
        if controller == controllers::roles::CHECK_NAME {
            ready.mark_roles_ready();
        }
    })?;
    let actors = Actors::new(engine.clone(), config.clone(), replica_name, tasks.shutdown().clone(), Arc::new(handler));
    Ok(Some(Arc::new(actors)))
}
