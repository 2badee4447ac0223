//! Bootstrap tokens, in Kubernetes' format: `abcdef.0123456789abcdef`.

use std::{fmt, str::FromStr};

use rand::seq::IndexedRandom as _;

const ALPHABET: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";
const ID_LENGTH: usize = 6;
const SECRET_LENGTH: usize = 16;
/// 165 bits.
const KEY_LENGTH: usize = 32;

/// A token. It has no `Debug`, so that it cannot be logged by accident.
#[derive(Clone)]
pub(crate) struct Token {
    /// The public half, which names the token's Secret.
    pub(crate) id: String,
    pub(crate) secret: String,
    /// The third part of a token for the control plane, which decrypts the cluster's keys and is never sent.
    pub(crate) key: Option<String>,
}

impl Token {
    pub(crate) fn generate(for_control_plane: bool) -> Self {
        let random =
            |length| (0..length).filter_map(|_| ALPHABET.choose(&mut rand::rng())).map(|b| char::from(*b)).collect();
        Self {
            id: random(ID_LENGTH),
            secret: random(SECRET_LENGTH),
            key: for_control_plane.then(|| random(KEY_LENGTH)),
        }
    }

    /// What the API server gets.
    pub(crate) fn bearer(&self) -> String {
        format!("{}.{}", self.id, self.secret)
    }
}

/// Extracts the ID from a full token or a bare ID.
pub(crate) fn parse_id(text: &str) -> anyhow::Result<&str> {
    let id = text.split('.').next().filter(|id| is_valid_part(id, ID_LENGTH));
    id.ok_or_else(|| anyhow::anyhow!("a token's ID is 6 lowercase letters or digits; `trireme token list` shows them"))
}

fn is_valid_part(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| ALPHABET.contains(&byte))
}

impl FromStr for Token {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let parts: Vec<&str> = text.trim_start_matches('\u{feff}').trim().split('.').collect();
        let are_valid =
            parts.iter().zip([ID_LENGTH, SECRET_LENGTH, KEY_LENGTH]).all(|(part, n)| is_valid_part(part, n));
        match parts[..] {
            [id, secret] | [id, secret, _] if are_valid => Ok(Self {
                id: id.to_owned(),
                secret: secret.to_owned(),
                key: parts.get(2).map(|key| (*key).to_owned()),
            }),
            [_, _, _] => {
                anyhow::bail!("a token for the control plane must be 6, 16 and 32 lowercase letters or digits")
            }
            _ => anyhow::bail!("the token must be 6 and 16 lowercase letters or digits, with a dot between them"),
        }
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.bearer())?;
        self.key.iter().try_for_each(|key| write!(f, ".{key}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_token_parses_and_errors_do_not_leak_input() {
        let for_control_plane: Token = Token::generate(true).to_string().parse().unwrap();
        assert_eq!((for_control_plane.bearer().len(), for_control_plane.key.unwrap().len()), (23, 32));
        let token = Token::generate(false).to_string();
        assert_eq!(token.parse::<Token>().unwrap().to_string(), token);
        assert_eq!(format!("\u{feff}{token}\r").parse::<Token>().unwrap().to_string(), token);
        assert_eq!(parse_id(&token).unwrap(), &token[..6]);
        for text in ["abcdef.s3cret", "ABCDEF.s3cret0123456789", "abcdef.0123456789abcdef.s3cret", "s3cret"] {
            assert!(!text.parse::<Token>().err().unwrap().to_string().contains("s3cret"), "{text}");
        }
        assert!(parse_id("../x").is_err());
    }
}
