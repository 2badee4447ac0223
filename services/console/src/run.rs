//! The entry point of the service, which several users share.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Parser;
use tokio::net::TcpListener;
use trireme_service::health::Scope;
use trireme_service::tls::{self, CaBundle, ClientAuth, Identity};
use trireme_service::{CommonArgs, Context, Launcher, report_startup_error};

use crate::login::Receiver;
use crate::{Console, assets};

const SERVICE: &str = "console";
const HEALTH_ADDRESS: &str = "127.0.0.1:10267";

/// Serves the web console. Sign in with `trireme console`.
#[derive(Debug, Parser)]
#[command(name = "trireme-console", version)]
pub struct Args {
    #[command(flatten)]
    common: CommonArgs,
    /// Address for browsers, over HTTP, and for `trireme console`, over TLS
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8001")]
    listen_address: SocketAddr,
    /// Host names under which browsers may open the console, besides those of the loopback address
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    allowed_hosts: Vec<String>,
    /// URL of the API server
    #[arg(long, value_name = "URL")]
    server: http::Uri,
    /// CA of the API server
    #[arg(long, value_name = "FILE")]
    certificate_authority: PathBuf,
    /// Certificate for trireme-console.kube-system.svc, from the API server's CA
    #[arg(long, value_name = "FILE")]
    tls_cert_file: PathBuf,
    /// Its key
    #[arg(long, value_name = "FILE")]
    tls_private_key_file: PathBuf,
}

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    match trireme_service::parse::<Args>() {
        Ok(args) => Launcher::new(SERVICE, args.common.clone()).run(|context| run(args, context)),
        Err(error) => report_startup_error(SERVICE, &error.into()),
    }
}

async fn run(args: Args, context: Context) -> anyhow::Result<()> {
    anyhow::ensure!(args.server.scheme_str() == Some("https"), "--server must start with https://");
    let identity = Identity::from_files(&args.tls_cert_file, &args.tls_private_key_file)?;
    let tls = tls::server_config(&identity, &ClientAuth::Request, &["http/1.1"])?.into();
    let receiver = Receiver { tls, server: args.server, ca: CaBundle::from_file(&args.certificate_authority)? };
    let address = args.listen_address;
    let listener = TcpListener::bind(address).await.with_context(|| format!("failed to listen on {address}"))?;
    if let Err(status) = assets::check() {
        tracing::warn!("{}", status.message);
    }
    context.health.add_manual_check("listener", Scope::Ready).pass();
    context.serve_endpoints(HEALTH_ADDRESS, None).await?;
    tracing::info!(%address, "serving the console");
    let console = Console::shared(receiver, args.allowed_hosts);
    context.shutdown.run_until_cancelled(console.serve(listener)).await;
    Ok(())
}
