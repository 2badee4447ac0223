//! The blocks for Docker are pasted into bash, zsh, PowerShell and cmd, so they use only what those have in common.

use crate::pages::{
    self,
    index::{COMPOSE, KIND, README, TESTS},
};

/// The first word of a command that one of the shells would treat differently from the others.
fn unportable_word(command: &str) -> Option<&str> {
    // Other names may be built in or aliases, such as `curl` in Windows PowerShell.
    let program = command.split(' ').next()?;
    if !["docker", "kind", "kubectl"].contains(&program) {
        return Some(program);
    }

    command.split(' ').find(|word| !is_literal(word))
}

fn is_literal(word: &str) -> bool {
    // PowerShell splits `-o=a.b` and `-p80:80`, and can drop `--`. zsh expands `=name`.
    let is_short_option = word.starts_with('-') && !word.starts_with("--");
    if (is_short_option && word.contains(['.', ':'])) || word == "--" || word.starts_with('=') {
        return false;
    }

    word.chars().all(|character| character.is_ascii_alphanumeric() || "-_./:=".contains(character))
}

#[test]
fn the_blocks_for_docker_work_in_every_shell() -> anyhow::Result<()> {
    let mut blocks = pages::read(COMPOSE)?;
    blocks.push(pages::find(KIND, "docker build")?);
    for test in TESTS.iter().filter(|test| test.page == README && test.file.starts_with("compose/")) {
        for start in test.blocks {
            blocks.push(pages::find(README, start)?);
        }
    }

    for step in blocks.iter().flat_map(|block| &block.steps) {
        assert_eq!(unportable_word(&step.command), None, "{}", step.command);
    }
    Ok(())
}

#[test]
fn differences_between_the_shells_are_recognized() {
    for (command, word) in [
        ("export A=b", "export"),
        ("A=b docker compose up", "A=b"),
        ("curl http://localhost", "curl"),
        ("docker compose config >file", ">file"),
        ("docker compose build && docker compose up", "&&"),
        ("docker compose up # start", "#"),
        ("docker run --volume $PWD:/src image", "$PWD:/src"),
        ("docker run -p80:80 image", "-p80:80"),
        ("kubectl get nodes,pods", "nodes,pods"),
        ("kubectl get pods -l 'app'", "'app'"),
    ] {
        assert_eq!(unportable_word(command), Some(word));
    }
}
