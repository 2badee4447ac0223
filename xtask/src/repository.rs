//! Tests of the repository's own files: what a checkout needs on every system, and what must agree with the code.

use std::{collections::BTreeSet, fs, path::Path};

use clap::Args as _;

use crate::{paths, test};

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(paths::root().join(&path)).unwrap_or_else(|error| panic!("{:?}: {error}", path.as_ref()))
}

/// The commands that a reader copies from a page: shell and YAML blocks, and inline commands that fetch something.
fn commands(page: &str) -> Vec<&str> {
    const INLINE: [&str; 6] = ["cargo install ", "curl ", "docker pull ", "docker run ", "git clone ", "helm install "];
    let mut commands = Vec::new();
    let mut language = None;
    for line in page.lines().map(str::trim) {
        match (line.strip_prefix("```"), language) {
            (Some(opened), None) => language = Some(opened),
            (Some(_), Some(_)) => language = None,
            (None, Some("sh" | "bash" | "yaml")) => commands.push(line),
            (None, Some(_)) => {}
            (None, None) => {
                let spans = line.split('`').skip(1).step_by(2);
                commands.extend(spans.filter(|span| INLINE.iter().any(|start| span.starts_with(start))));
            }
        }
    }
    commands
}

/// Whether a command leaves it to the reader to fill in where Trireme is published, or which file to take.
fn has_placeholder(command: &str) -> bool {
    const PLACEHOLDERS: [&str; 7] = ["ARCH", "OWNER", "REGISTRY", "REPOSITORY", "TAG", "URL", "VERSION"];
    let code = command.split('#').next().unwrap_or_default().replace("${", "$");
    let mut words = code.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '$');
    words.any(|word| PLACEHOLDERS.contains(&word.trim_start_matches('v')) && !code.contains(&format!("{word}=")))
}

#[test]
fn placeholders_are_recognized() {
    let page = "`cargo install --git URL x` and `--otlp URL`\n```yaml\n- uses: OWNER/x@v1\n```\n```\nusage URL\n```\n\
        ```sh\nURL=x\ncurl $URL ${TAG} # a URL\ngit tag vVERSION\n```\n";
    let found = Vec::from_iter(commands(page).into_iter().filter(|command| has_placeholder(command)));
    assert_eq!(found, ["cargo install --git URL x", "- uses: OWNER/x@v1", "git tag vVERSION"]);
}

#[test]
fn no_command_to_copy_has_a_placeholder() {
    let mut found = Vec::new();
    for file in paths::source_files().unwrap().iter().filter(|file| file.extension().is_some_and(|it| it == "md")) {
        let page = read(file);
        let faulty = commands(&page).into_iter().filter(|command| has_placeholder(command));
        found.extend(faulty.map(|command| format!("{}: {command}", file.display())));
    }
    assert_eq!(found, [""; 0]);
}

#[test]
fn the_pages_for_macos_need_no_gnu_commands() {
    for page in ["docs/guides/operators.md", "docs/start/compose.md"] {
        for command in commands(&read(page)) {
            assert!(!command.split(' ').any(|word| ["timeout", "nproc", "sha256sum"].contains(&word)), "{command}");
        }
    }
}

#[test]
fn every_file_has_this_release_number() {
    let compose = read("docker-compose.yml");
    let images = Vec::from_iter(compose.lines().filter(|line| line.contains("image: ") && line.contains("trireme")));
    assert!(!images.is_empty());
    for image in images {
        assert!(
            image.contains("${TRIREME_IMAGES:-trireme.local}/") && image.ends_with(&format!(":{VERSION}")),
            "{image}"
        );
    }
    let chart = read("helm/trireme/Chart.yaml");
    assert!(chart.contains(&format!("\nversion: {VERSION}\nappVersion: \"{VERSION}\"\n")), "{chart}");
    assert_eq!(read("CHANGELOG.md").lines().find_map(|line| line.strip_prefix("## ")), Some(VERSION));
    let install = read("docs/start/install.md");
    for command in commands(&install).iter().filter(|command| command.contains("0.1.") || command.contains("0.2.")) {
        assert!(command.contains(VERSION), "{command}");
    }
}

/// By default, Git for Windows converts line endings, and writes a link as a text file with its target's path.
#[test]
fn a_checkout_on_windows_has_the_same_files() {
    assert!(read(".gitattributes").lines().any(|line| line == "* text=auto eol=lf"));
    let mut links = paths::source_files().unwrap();
    links.retain(|file| paths::root().join(file).is_symlink());
    assert!(links.is_empty(), "{links:?}");
}

#[test]
fn the_traefik_example_is_a_copy_of_the_add_on() {
    assert!(
        read("examples/traefik/controller.yaml") == read("cli/src/up/addons/ingress/traefik.yaml"),
        "copy cli/src/up/addons/ingress/traefik.yaml to examples/traefik/controller.yaml"
    );
}

#[test]
fn the_github_workflows_run_every_suite() {
    let workflow = read(".github/workflows/ci.yml");
    let lists = workflow.lines().filter_map(|line| line.split_once(", suites: ")?.1.split(' ').next());
    let names = lists.flat_map(|list| list.split([',', '"'])).filter(|name| !name.is_empty());
    // The files that `upstream` compares with are not in the repository.
    let on_every_change = BTreeSet::from_iter(names.chain(["upstream"]).map(str::to_owned));
    assert_eq!(on_every_change, BTreeSet::from_iter(test::ci_suites()));

    let weekly = read(".github/workflows/weekly.yml");
    let lists = weekly.lines().filter_map(|line| line.split_once("--no-skips --only ")?.1.split([' ', '"']).next());
    let mut covered = on_every_change;
    covered.extend(lists.flat_map(|list| list.split(',')).chain(["slow"]).map(str::to_owned));
    let options = test::Options::augment_args(clap::Command::new("test"));
    let suites = options.get_arguments().find(|argument| argument.get_id() == "only").unwrap().get_possible_values();
    assert_eq!(covered, BTreeSet::from_iter(suites.iter().map(|suite| suite.get_name().to_owned())));

    let count = weekly.matches("slow --partition ").count();
    assert!(count > 0 && (1..=count).all(|n| weekly.contains(&format!("slow --partition {n}/{count} "))));
    assert!(weekly.contains("fetch-depth: 0"), "the slow suite builds the previous release");
}

#[test]
fn a_rehearsal_of_a_release_publishes_nothing() {
    const PUBLISHING: [&str; 5] = ["login-action", "--push", "imagetools create", "helm push", "gh release"];
    let workflow = read(".github/workflows/release.yml");
    let steps =
        Vec::from_iter(workflow.split("\n      - ").filter(|step| PUBLISHING.iter().any(|it| step.contains(it))));
    assert!(!steps.is_empty());
    for step in steps {
        assert!(step.contains("if: env.PUBLISH == 'true'") || step.contains(r#"--push="$PUBLISH""#), "{step}");
    }
}

#[test]
fn a_release_publishes_every_image_that_compose_needs() {
    let workflow = read(".github/workflows/release.yml");
    let published = workflow.lines().find_map(|line| line.strip_prefix("  TARGETS: ")).unwrap();
    for target in read("docker-compose.yml").lines().filter_map(|line| line.trim().strip_prefix("target: ")) {
        assert!(published.split(' ').any(|name| name == target), "{target}");
    }
}

#[test]
fn the_notice_credits_every_foreign_protocol() {
    let notice = read("NOTICE");
    let files = paths::source_files().unwrap();
    let protos =
        files.iter().filter(|file| file.starts_with("proto") && file.extension().is_some_and(|it| it == "proto"));
    for file in protos.filter(|file| !read(file).contains("\npackage trireme.")) {
        let directory: std::path::PathBuf = file.iter().take(2).collect();
        assert!(notice.contains(directory.to_str().unwrap()), "{}", file.display());
    }
}
