//! Switches a machine of the control plane to a set of keys.
//!
//! They travel encrypted with the key of the store's CA, which only those machines have. TLS alone would trust any holder
//! of a node's serving certificate.

use anyhow::{Context as _, ensure};
use trireme_machine::state::{StateDir, keys, lock};
use trireme_pki::rotation::{Files, Stage, advance, pem_blocks};

use crate::{Progress, cipher, converge};

const SALT_LENGTH: usize = 16;

/// Stores the keys, and restarts the services that do not have them yet.
pub(super) fn apply(state: &StateDir, files: &Files) -> anyhow::Result<()> {
    keys::replace(&state.pki_dir(), files)?;
    let lock = lock::acquire(state.root())?;
    let startup = converge::replan_stored(state, &lock, &Progress::silent())?;
    // It answers from its cache, which it could not fill while the API server is starting.
    startup.restart_all_but("dns")?;
    startup.apply()
}

/// Switches to the keys that the leader of a rotation has sent.
pub fn accept(state: &StateDir, message: Vec<u8>) -> anyhow::Result<()> {
    let _lock = lock::acquire(&state.pki_dir())?;
    apply(state, &decrypt(&message, &keys::read(&state.pki_dir())?)?)
}

/// Uses the sender's current key, which a machine at the previous stage has too.
pub(super) fn encrypt(files: &Files) -> anyhow::Result<Vec<u8>> {
    let (salt, keys) = (rand::random::<[u8; SALT_LENGTH]>(), pem_blocks(&files["store-ca.key"]));
    let key = [&salt, keys.first().context("store-ca.key is empty")?.as_bytes()].concat();
    Ok([&salt[..], &cipher::encrypt(&key, serde_json::to_vec(files)?)?].concat())
}

fn decrypt(message: &[u8], own: &Files) -> anyhow::Result<Files> {
    let (salt, data) = message.split_at_checked(SALT_LENGTH).context("the request is truncated")?;
    let own_keys = pem_blocks(&own["store-ca.key"]);
    let text = own_keys.iter().find_map(|key| cipher::decrypt(&[salt, key.as_bytes()].concat(), data.to_vec()));
    // The parser's error could quote a key.
    let files: Files = text
        .and_then(|text| serde_json::from_slice(&text).ok())
        .context("it has other keys than the rest of the control plane; remove it, and let it join again")?;
    keys::validate(&files)?;
    // Its Secrets and certificates depend on them.
    let keeps_current = own_keys.first().is_some_and(|key| files["store-ca.key"].contains(key));
    ensure!(keeps_current, "the request lacks the keys that it uses");
    let is_finishing = (Stage::of(own), Stage::of(&files)) == (Stage::Switched, Stage::Settled);
    let needed = if is_finishing { &advance(own)? } else { own };
    for name in ["tokens.csv", "encryption.yaml"] {
        let is_kept = needed[name].lines().all(|line| files[name].lines().any(|other| other == line));
        ensure!(is_kept, "its pki/{name} has lines that the other machines' lack; make those files equal");
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use trireme_pki::Pki;

    use super::*;

    #[test]
    fn a_machine_accepts_only_the_keys_of_a_neighboring_stage() {
        let directory = tempfile::tempdir().unwrap();
        Pki::open(directory.path()).unwrap();
        let stages = std::iter::successors(keys::read(directory.path()).ok(), |files| advance(files).ok());
        let stages = Vec::from_iter(stages.take(4));
        let is_accepted = |from: usize, by: usize| {
            let message = encrypt(&stages[from]).unwrap();
            assert!(!String::from_utf8_lossy(&message).contains("PRIVATE KEY"));
            decrypt(&message, &stages[by]).is_ok_and(|files| files == stages[from])
        };
        assert!((1..4).all(|stage| is_accepted(stage, stage - 1) && is_accepted(stage, stage)));
        assert!(!is_accepted(2, 0) && !is_accepted(3, 1) && !is_accepted(0, 2) && !is_accepted(1, 3));

        let mut edited = stages[0].clone();
        edited.get_mut("tokens.csv").unwrap().push_str("secret,ann,1\n");
        assert!(decrypt(&encrypt(&stages[1]).unwrap(), &edited).unwrap_err().to_string().contains("pki/tokens.csv"));
    }
}
