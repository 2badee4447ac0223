//! A dedicated PostgreSQL server for a test, using the image that the Compose file names.

use anyhow::Context as _;
use testcontainers::{
    ContainerAsync, GenericImage, ImageExt as _,
    core::{CmdWaitFor, ExecCommand, IntoContainerPort as _},
    runners::AsyncRunner as _,
};
use trireme_testkit::ports;

const PASSWORD: &str = "test-password";
/// Over TCP, because the image initializes the database with a temporary server that has only a Unix socket.
const WAIT_SCRIPT: &str =
    "for _ in $(seq 600); do pg_isready --quiet --host=127.0.0.1 && exit; sleep 0.2; done; exit 1";

/// A running server. It is removed when dropped, which must happen in a Tokio runtime.
pub(crate) struct Postgres {
    container: ContainerAsync<GenericImage>,
    port: u16,
}

impl Postgres {
    /// Starts a server with an empty database, and waits until it accepts connections.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let file = include_str!("../../docker-compose.yml");
        let tag = file.lines().find_map(|line| line.trim().strip_prefix("image: postgres:"));
        let port = ports::reserve()?;
        let container = GenericImage::new("postgres", tag.context("docker-compose.yml has no postgres image")?)
            .with_env_var("POSTGRES_USER", "trireme")
            .with_env_var("POSTGRES_PASSWORD", PASSWORD)
            // No test cuts the power, and recovery would sync each of a thousand files on a busy disk.
            .with_cmd(["postgres", "-c", "fsync=off"])
            .with_mapped_port(port, 5432.tcp())
            .start()
            .await?;
        let postgres = Self { container, port };
        postgres.wait_ready().await?;
        Ok(postgres)
    }

    /// The value for `--database-url`. It stays the same across restarts.
    pub(crate) fn url(&self) -> String {
        format!("postgres://trireme:{PASSWORD}@127.0.0.1:{}/trireme", self.port)
    }

    /// Kills the server without a checkpoint.
    pub(crate) fn kill(&self) -> anyhow::Result<()> {
        crate::stack::docker(&["kill", self.container.id()])?;
        crate::stack::docker(&["wait", self.container.id()]).map(drop)
    }

    /// Starts a killed server again, and waits until it has recovered.
    pub(crate) async fn restart(&self) -> anyhow::Result<()> {
        self.container.start().await?;
        self.wait_ready().await
    }

    async fn wait_ready(&self) -> anyhow::Result<()> {
        let wait = ExecCommand::new(["sh", "-c", WAIT_SCRIPT]).with_cmd_ready_condition(CmdWaitFor::exit_code(0));
        self.container.exec(wait).await.map(drop).context("PostgreSQL did not become ready")
    }
}
