//! The test of each shell block in the manual. A block is identified by the start of its first command.
//!
//! `manual::every_shell_block_has_a_test` fails for a block that is in neither list.

/// The pages that are checked, besides those in `docs/start`.
pub(crate) const PAGES: [&str; 4] = [README, BACKUP, HISTORY, TEST_CLUSTERS];

pub(crate) const README: &str = "README.md";
const BACKUP: &str = "docs/guides/backup.md";
const HISTORY: &str = "docs/guides/history.md";
const TEST_CLUSTERS: &str = "docs/guides/test-clusters.md";
pub(crate) const COMPOSE: &str = "docs/start/compose.md";
const INSTALL: &str = "docs/start/install.md";
pub(crate) const KIND: &str = "docs/start/kind.md";

/// A test that runs blocks from a page.
pub(crate) struct Test {
    /// Its source, relative to `tests`.
    pub(crate) file: &'static str,
    pub(crate) name: &'static str,
    pub(crate) page: &'static str,
    pub(crate) blocks: &'static [&'static str],
}

/// Blocks that no test runs whole and unchanged.
pub(crate) struct Exception {
    pub(crate) page: &'static str,
    pub(crate) blocks: &'static [&'static str],
    pub(crate) reason: &'static str,
}

pub(crate) const TESTS: &[Test] = &[
    Test {
        file: "compose/main_use.rs",
        name: "one_apply_is_one_trace_in_jaeger_and_added_workers_share_the_work",
        page: README,
        blocks: &["docker compose build", "docker compose run --rm cli kubectl", "docker compose run --rm cli sh"],
    },
    Test {
        file: "e2e/manual/start.rs",
        name: "the_readme_breaks_the_example",
        page: README,
        blocks: &["cargo xtask up", "kubectl set image"],
    },
    Test {
        file: "e2e/manual/start.rs",
        name: "up_starts_changes_and_checks_a_cluster",
        page: "docs/start/up.md",
        blocks: &["sudo trireme up", "sudo trireme config", "sudo trireme status"],
    },
    Test {
        file: "e2e/manual/start.rs",
        name: "simulated_nodes_need_no_privilege",
        page: "docs/start/up.md",
        blocks: &["trireme up --simulated-nodes"],
    },
    Test {
        file: "e2e/manual/start.rs",
        name: "the_quick_start_without_root_serves_a_request",
        page: "docs/start/rootless.md",
        blocks: &["trireme up"],
    },
    Test { file: "e2e/manual/start.rs", name: "a_link_runs_one_service", page: INSTALL, blocks: &["ln -s"] },
    Test {
        file: "compose/manual.rs",
        name: "the_start_page_opens_an_application_and_scales",
        page: COMPOSE,
        blocks: &["docker compose build", "docker compose cp", "docker compose run", "docker compose up"],
    },
    Test {
        file: "e2e/manual/backup.rs",
        name: "a_cluster_is_saved_and_replaced",
        page: BACKUP,
        blocks: &["openssl rand", "sudo trireme config", "trireme down"],
    },
    Test {
        file: "e2e/manual/backup.rs",
        name: "a_store_without_a_state_directory_is_saved",
        page: BACKUP,
        blocks: &["trireme backup FILE"],
    },
    Test {
        file: "compose/manual.rs",
        name: "the_backup_guide_replaces_the_cluster",
        page: BACKUP,
        blocks: &["docker compose run --rm -T backup", "docker compose run --rm -T restore"],
    },
    Test {
        file: "e2e/manual/history.rs",
        name: "changes_and_requests_are_found",
        page: HISTORY,
        blocks: &[
            "trireme history deployment/web",
            "kubectl history",
            "trireme history cm/settings",
            "kubectl audit",
            "kubectl create role",
        ],
    },
    Test {
        file: "e2e/manual/test_clusters.rs",
        name: "a_test_server_is_reset_forked_and_advanced",
        page: TEST_CLUSTERS,
        blocks: &["trireme test server --nodes", "trireme test checkpoint", "trireme fork", "trireme test advance"],
    },
    Test {
        file: "e2e/manual/test_clusters.rs",
        name: "an_operator_is_explored",
        page: TEST_CLUSTERS,
        blocks: &["trireme test server --faults"],
    },
    Test {
        file: "e2e/bare.rs",
        name: "two_commands_on_a_bare_machine",
        page: README,
        blocks: &["cargo xtask up", "cargo xtask test"],
    },
    Test { file: "e2e/bare.rs", name: "two_commands_on_a_bare_machine", page: INSTALL, blocks: &["cargo xtask up"] },
];

pub(crate) const EXCEPTIONS: &[Exception] = &[
    Exception {
        page: INSTALL,
        blocks: &["cargo xtask dist", "sudo apt-get install", "sudo sh", "tar -xzf", "cargo install"],
        reason: "They need a release build, which takes over an hour, and they install into the host's directories. \
                 `cargo xtask install-test` tests each method, with options that choose other directories.",
    },
    Exception {
        page: KIND,
        blocks: &["docker build", "docker cp"],
        reason: "The image's build needs a registry. `cargo xtask kind test` has similar commands.",
    },
    Exception {
        page: COMPOSE,
        blocks: &["docker run"],
        reason: "It pulls `registry:3` from Docker Hub, and compiles every image.",
    },
    Exception {
        page: BACKUP,
        blocks: &["mkdir -m 700 pki"],
        reason: "It needs a Helm release. The slow test of `helm_chart` runs it from the page, but adds a namespace.",
    },
];
