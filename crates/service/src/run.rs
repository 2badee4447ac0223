//! Runs a service: runtime, telemetry, signals and graceful shutdown.

use std::cell::Cell;
use std::future::Future;
use std::process::ExitCode;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{CommonArgs, Context, Error, stack};

type Service<'a> = Box<dyn FnOnce(Context) -> LocalBoxFuture<'a, anyhow::Result<()>> + Send + 'a>;

/// Starts a service's process: its runtime, telemetry and signal handling.
#[derive(Debug)]
pub struct Launcher {
    name: &'static str,
    instance: Option<String>,
    args: CommonArgs,
}

impl Launcher {
    /// Creates a launcher for the named service.
    #[must_use]
    pub fn new(name: &'static str, args: CommonArgs) -> Self {
        Self { name, instance: None, args }
    }

    /// Sets the instance name for traces, such as a node name. Defaults to the hostname and process ID.
    #[must_use]
    pub fn instance(mut self, instance: impl Into<String>) -> Self {
        self.instance = Some(instance.into());
        self
    }

    /// Runs `service` to completion, alongside a runtime with `--worker-threads` threads. Must be called before any
    /// thread is started.
    ///
    /// SIGTERM and SIGINT cancel [`Context::shutdown`]. The service then has `--shutdown-timeout` to return, and its
    /// tasks get the remainder. A second signal exits immediately. The exit code is 1 if the service or an essential
    /// task failed.
    pub fn run<F, Fut>(self, service: F) -> ExitCode
    where
        F: FnOnce(Context) -> Fut + Send,
        Fut: Future<Output = anyhow::Result<()>>,
    {
        self.run_boxed(Box::new(|context| Box::pin(service(context))))
    }

    fn run_boxed(self, service: Service<'_>) -> ExitCode {
        let name = self.name;
        stack::with_large_stack(name, || self.block_on(service))
            .unwrap_or_else(|error| report_startup_error(name, &Error::Runtime(error).into()))
    }

    fn block_on(self, service: Service<'_>) -> ExitCode {
        // This fails only if the same provider is already installed.
        let _ = crate::tls::ring_provider().install_default();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(self.args.worker_threads.max(1))
            .max_blocking_threads(64)
            .thread_name(self.name)
            .enable_all()
            .build();
        let runtime: &'static tokio::runtime::Runtime = match runtime {
            // Leak the runtime, since dropping it would wait for blocking calls that are no longer needed.
            Ok(runtime) => Box::leak(Box::new(runtime)),
            Err(error) => return report_startup_error(self.name, &Error::Runtime(error).into()),
        };
        let system = actix_rt::System::with_tokio_rt(|| runtime);
        system.block_on(self.main(service))
    }

    async fn main(self, service: Service<'_>) -> ExitCode {
        let instance = match self.instance.map_or_else(default_instance, Ok) {
            Ok(instance) => instance,
            Err(error) => return report_startup_error(self.name, &error.into()),
        };
        let telemetry = match trireme_telemetry::init(self.args.telemetry(self.name, &instance)) {
            Ok(telemetry) => telemetry,
            Err(error) => return report_startup_error(self.name, &error.into()),
        };
        log_panics();
        crate::actor::report::set_process(self.name, instance);
        if let Err(error) = crate::limits::raise_open_file_limit() {
            tracing::warn!(%error, "failed to raise the open file limit");
        }
        let context = Context::new(self.name, self.args);
        let force_exit = match watch_signals(&context) {
            Ok(force_exit) => force_exit,
            Err(error) => return report_startup_error(self.name, &error.into()),
        };
        tracing::info!(version = env!("CARGO_PKG_VERSION"), pid = std::process::id(), "starting {}", self.name);
        crate::scrape::serve_if_requested(&context).await;

        let outcome = supervise(&context, &force_exit, service(context.clone())).await;
        telemetry.shutdown().await;
        outcome
    }
}

/// Runs the service to completion, and then waits for its tasks.
async fn supervise(
    context: &Context,
    force_exit: &CancellationToken,
    service: impl Future<Output = anyhow::Result<()>>,
) -> ExitCode {
    let shutdown_timeout = context.args.shutdown_timeout;
    let shutdown_started = Cell::new(None);
    let deadline = async {
        context.shutdown.cancelled().await;
        shutdown_started.set(Some(Instant::now()));
        tokio::select! {
            () = tokio::time::sleep(shutdown_timeout) => {}
            () = force_exit.cancelled() => {}
        }
    };
    let mut code = ExitCode::SUCCESS;
    tokio::select! {
        result = service => if let Err(error) = result {
            tracing::error!("{} failed: {error:#}", context.name);
            code = ExitCode::FAILURE;
        },
        () = deadline => tracing::warn!("{} did not exit within {shutdown_timeout:?}", context.name),
    }
    context.shutdown.cancel();
    if !force_exit.is_cancelled() {
        let elapsed = shutdown_started.get().map_or(Duration::ZERO, |started| started.elapsed());
        let remaining = shutdown_timeout.saturating_sub(elapsed).max(Duration::from_secs(1));
        for name in context.tasks.finish(remaining).await {
            tracing::warn!(task = name, "task did not finish in time");
        }
    }
    if let Some(failure) = context.tasks.failure() {
        tracing::error!("{} failed: {failure}", context.name);
        code = ExitCode::FAILURE;
    }
    tracing::info!("{} stopped", context.name);
    code
}

/// The first signal starts a graceful shutdown. The second cancels the returned token.
fn watch_signals(context: &Context) -> std::io::Result<CancellationToken> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let shutdown = context.shutdown.clone();
    let force_exit = CancellationToken::new();
    let force = force_exit.clone();
    crate::tasks::detach(async move {
        for token in [shutdown, force] {
            tokio::select! {
                _ = terminate.recv() => tracing::info!("SIGTERM"),
                _ = interrupt.recv() => tracing::info!("SIGINT"),
            }
            token.cancel();
        }
    });
    Ok(force_exit)
}

/// Logs panic messages. The panics themselves are caught by the supervisors of actors and tasks.
fn log_panics() {
    std::panic::set_hook(Box::new(|info| {
        let thread = std::thread::current().name().unwrap_or("?").to_owned();
        let location = info.location().map(ToString::to_string).unwrap_or_default();
        let message = panic_message(info.payload());
        tracing::error!(thread, location, "panic: {message}");
    }));
}

/// Extracts a panic's message.
pub(crate) fn panic_message(payload: &(dyn std::any::Any + Send)) -> String {
    if let Some(text) = payload.downcast_ref::<&str>() {
        (*text).to_owned()
    } else if let Some(text) = payload.downcast_ref::<String>() {
        text.clone()
    } else {
        "(no message)".to_owned()
    }
}

/// Prints a one-line startup error to stderr. For `main`, before logging is set up.
#[allow(clippy::print_stderr, reason = "logging is not set up yet")]
pub fn report_startup_error(name: &str, error: &anyhow::Error) -> ExitCode {
    eprintln!("{name}: {error:#}");
    ExitCode::FAILURE
}

fn default_instance() -> Result<String, Error> {
    Ok(format!("{}-{}", crate::hostname()?, std::process::id()))
}
