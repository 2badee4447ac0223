//! Removes secrets from objects and text, for `why`, `dump` and MCP. Only `source` performs I/O.
//!
//! [`Secrets::strip`] removes the fields of an object that can hold any value, and remembers the values. A [`Redactor`]
//! then replaces the remembered values, and anything that looks like a credential, in any text. `dictionary` and
//! `log_lines` find a secret that was cut, or split across the lines of a log.

mod dictionary;
mod log_lines;
mod names;
mod redactor;
mod source;

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    sync::{Arc, LazyLock},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use parking_lot::RwLock;
use regex::{Captures, Regex};
use serde_json::Value;
use trireme_inspect::access::escape;
use trireme_machinery::{infallible, tree};

pub(crate) use self::redactor::Redactor;
use self::{dictionary::Dictionary, names::Names};

pub(crate) const REDACTED: &str = "(redacted)";
/// Shorter values, such as `true` and `5432`, occur in every log.
const MIN_VALUE_BYTES: usize = 6;
const MAX_WORD_BYTES: usize = 12;
/// A line of a longer value is searched for by itself from this length.
const MIN_LINE_BYTES: usize = 16;
/// Larger values, such as Helm's releases, are searched for by their lines only.
const MAX_VALUE_BYTES: usize = 8 << 10;
/// The end of a name whose value is a credential.
const SENSITIVE: &str = "(?:passw(?:or)?d|passphrase|[-_.]pass|[-_.]pwd|secret|token|credentials?|cookie|dsn\
    |(?:api|access|secret|private|signing|encryption|license|master)[-_.]?key|key-data)";

static SENSITIVE_NAME: LazyLock<Regex> =
    LazyLock::new(|| infallible::regex(&format!("(?i-u)(?:{SENSITIVE}|^pass|^auth|authorization|_key)$")));
/// The last group that matches is the credential.
static CREDENTIAL: LazyLock<Regex> = LazyLock::new(|| {
    let value = r#"(?:\\"([^"]+?)\\"|"((?:[^"\\\n]|\\.)+)"|'([^'\n]+)'|([^\s"'\\{\[][^\s"']*))"#;
    let patterns = [
        r"(-----BEGIN [A-Z ]*PRIVATE KEY-----(?s:.*?)(?:-----END [A-Z ]*PRIVATE KEY-----|\z))",
        // PEM in base64, a JWT, and the tokens of some well-known services.
        r"(LS0tLS1CRUdJTi[A-Za-z0-9+/=]+)",
        r"(eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]*)",
        r"(?-u:\b)((?:gh[pousr]_|github_pat_|glpat-|xox[abp]-)[A-Za-z0-9_-]{16,}|(?:AKIA|ASIA)[A-Z0-9]{16})",
        // A bootstrap token.
        r"(?-u:\b)[a-z0-9]{6}\.([a-z0-9]{16})(?-u:\b)",
        r#"://[^\s:/@"']*:([^\s/"']+)@"#,
        r#"(?i-u:authorization)[\\"']*[:=][ \\"'\[]*(?:[A-Za-z]+ )?([A-Za-z0-9._~+/=-]{8,})"#,
        r"(?i-u:bearer) ([A-Za-z0-9._~+/=-]{16,})",
        &format!(r#"(?:(?i-u:{SENSITIVE})|"auth)\\?["']?[ \t]*[:=][ \t]*{value}"#),
        &format!(r"--[a-z-]*?(?i-u:{SENSITIVE}) {value}"),
    ];
    infallible::regex(&patterns.join("|"))
});

/// Whether a field or variable of this name holds a credential. One named `secret` usually names a Secret.
pub(crate) fn is_sensitive(name: &str) -> bool {
    name != "secret" && SENSITIVE_NAME.is_match(name)
}

/// Redacts what looks like a credential, and keeps the other values that [`Secrets::strip`] removes.
pub(crate) fn credentials(object: &mut Value) {
    let mut secrets = Secrets::default();
    secrets.strip(&mut object.clone());
    secrets.withheld.clear();
    secrets.redactor().value(object);
}

fn credential<'a>(captures: &Captures<'a>) -> Option<regex::Match<'a>> {
    captures.iter().flatten().last()
}

fn is_pem(text: &str) -> bool {
    let is_boundary = |line: &str| line.starts_with("-----") && line.ends_with("-----") && line.len() < 64;
    text.starts_with("-----BEGIN ") && text.lines().all(|line| is_boundary(line) || !line.contains(' '))
}

/// The forms of a text in JSON as Rust, Go and Python write it, in JSON within JSON, in single-quoted YAML, and in a URL.
fn escaped_forms(text: &str) -> [String; 6] {
    let in_json = |text: &str| {
        let quoted = Value::from(text).to_string();
        quoted[1..quoted.len() - 1].to_owned()
    };
    let json = in_json(text);
    let with_unicode_escapes = |is_escaped: fn(char) -> bool| {
        let mut escaped = String::new();
        for character in json.chars() {
            if !is_escaped(character) {
                escaped.push(character);
                continue;
            }
            for unit in character.encode_utf16(&mut [0; 2]) {
                let _infallible = write!(escaped, "\\u{unit:04x}");
            }
        }
        escaped
    };
    let go = with_unicode_escapes(|character| "<>&".contains(character));
    let python = with_unicode_escapes(|character| !character.is_ascii());
    [go, python, in_json(&json), json, text.replace('\'', "''"), escape(text)]
}

/// The values that must not be shown.
#[derive(Default)]
pub(crate) struct Secrets {
    confidential: BTreeSet<String>,
    /// The other values that were removed from objects. Most are harmless, but Events and logs quote them.
    withheld: BTreeSet<String>,
    names: Arc<RwLock<Names>>,
}

impl Secrets {
    /// Remembers a secret in the forms in which it is usually logged.
    pub(crate) fn add(&mut self, value: &[u8]) {
        let text = String::from_utf8_lossy(value);
        let trimmed = text.trim();
        if is_pem(trimmed) {
            // Most of a cluster's secret bytes are these. JSON and YAML leave their lines unchanged.
            self.confidential.extend(trimmed.lines().filter(|line| !line.starts_with("-----")).map(str::to_owned));
            self.confidential.insert(STANDARD.encode(value));
            self.confidential.extend(trimmed.contains("PRIVATE KEY").then(|| escape(trimmed)));
            return;
        }
        if (MIN_VALUE_BYTES..=MAX_VALUE_BYTES).contains(&trimmed.len()) {
            self.confidential.extend([trimmed.to_owned(), STANDARD.encode(value), STANDARD.encode(trimmed)]);
            self.confidential.extend(escaped_forms(trimmed));
        }
        let lines = text.lines().map(str::trim).filter(|line| !line.starts_with("-----"));
        let lines = lines.filter(|line| line.len() >= MIN_LINE_BYTES);
        self.confidential.extend(lines.map(str::to_owned));
        self.add_found_in(&text);
    }

    /// Remembers the credentials in a text, such as a configuration file.
    pub(crate) fn add_found_in(&mut self, text: &str) {
        for found in CREDENTIAL.captures_iter(text).filter_map(|captures| credential(&captures)) {
            let found = found.as_str().trim_end_matches([',', ';']);
            let decoded = percent_encoding::percent_decode_str(found).decode_utf8_lossy();
            let forms = [found, &decoded].into_iter().chain(found.lines().filter(|line| !line.starts_with("-----")));
            let forms = forms.filter(|form| (MIN_VALUE_BYTES..=MAX_VALUE_BYTES).contains(&form.len()));
            self.confidential.extend(forms.flat_map(|form| escaped_forms(form).into_iter().chain([form.to_owned()])));
        }
    }

    /// Remembers a variable's value if its name or content suggests a credential.
    pub(crate) fn add_variable(&mut self, name: &str, value: &str) {
        if is_sensitive(name) {
            self.add(value.as_bytes());
        } else {
            self.add_found_in(value);
        }
    }

    /// Replaces a string, or all strings in a list or map.
    fn withhold(&mut self, name: &str, value: &mut Value) {
        match value {
            Value::String(text) if !text.is_empty() && text != REDACTED => {
                self.add_variable(name, text);
                if (MIN_VALUE_BYTES..=MAX_VALUE_BYTES).contains(&text.len()) {
                    self.withheld.insert(text.clone());
                }
                REDACTED.clone_into(text);
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.withhold(name, item)),
            Value::Object(fields) => fields.iter_mut().for_each(|(name, value)| self.withhold(name, value)),
            _ => {}
        }
    }

    /// Removes the confidential and free-form values of an object, and of any objects that it embeds.
    pub(crate) fn strip(&mut self, object: &mut Value) {
        tree::remove(object, &["metadata", "managedFields"]);
        match object["kind"].as_str() {
            Some("Secret") => self.strip_secret(object),
            Some("ConfigMap") => {
                for key in ["data", "binaryData"] {
                    object.get_mut(key).into_iter().for_each(|data| self.withhold("", data));
                }
            }
            _ => {}
        }
        let item_name = object["name"].as_str().unwrap_or_default().to_owned();
        for (key, value) in object.as_object_mut().into_iter().flatten() {
            match (key.as_str(), value) {
                ("command" | "args" | "extraArgs", Value::Array(words)) => self.strip_command(key == "command", words),
                ("command" | "args" | "extraArgs" | "script", value) => self.withhold("", value),
                ("env" | "extraEnv" | "envVars" | "httpHeaders", Value::Array(variables)) => {
                    for variable in variables {
                        let name = variable["name"].as_str().unwrap_or_default().to_owned();
                        let value = if variable.is_object() { variable.get_mut("value") } else { Some(variable) };
                        value.into_iter().for_each(|value| self.withhold(&name, value));
                    }
                }
                ("env" | "extraEnv" | "envVars" | "headers", value @ Value::Object(_)) => self.withhold("", value),
                ("value", value) if SENSITIVE_NAME.is_match(&item_name) => self.withhold(&item_name, value),
                (_, value @ Value::String(_)) if SENSITIVE_NAME.is_match(key) => self.withhold(key, value),
                // kubectl and other tools keep a copy of the object in an annotation.
                ("annotations", Value::Object(annotations)) => {
                    for (name, value) in annotations {
                        let is_document = |text: &str| text.starts_with(['{', '[']) || text.contains('\n');
                        if SENSITIVE_NAME.is_match(name) || value.as_str().is_some_and(is_document) {
                            self.withhold(name, value);
                        }
                    }
                }
                (_, Value::Array(items)) => items.iter_mut().for_each(|item| self.strip(item)),
                (_, value) => self.strip(value),
            }
        }
    }

    fn strip_secret(&mut self, secret: &mut Value) {
        // These keys of the built-in types are public, and the first would hide a namespace's name everywhere.
        let is_built_in = secret["type"].as_str().is_some_and(|kind| kind.contains("kubernetes.io/"));
        let is_public = |key: &str| is_built_in && matches!(key, "namespace" | "token-id" | "auth-extra-groups");
        for field in ["data", "stringData"] {
            for (key, value) in secret.get_mut(field).and_then(Value::as_object_mut).into_iter().flatten() {
                let text = value.as_str().filter(|_| !is_public(key)).unwrap_or_default();
                self.add(&STANDARD.decode(text).ok().filter(|_| field == "data").unwrap_or_else(|| text.into()));
                *value = REDACTED.into();
            }
        }
        let annotations = tree::get_mut(secret, &["metadata", "annotations"]).and_then(Value::as_object_mut);
        annotations.into_iter().flatten().for_each(|(_, value)| *value = REDACTED.into());
    }

    /// Keeps the binary and the names of long flags.
    fn strip_command(&mut self, has_binary: bool, words: &mut [Value]) {
        let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte));
        let mut flag = String::new();
        for (index, word) in words.iter_mut().enumerate() {
            let Some(text) = word.as_str().map(str::to_owned) else {
                self.withhold("", word);
                continue;
            };
            let is_flag =
                |name: &str| is_plain(name) && (name.starts_with("--") || name.starts_with('-') && name.len() == 2);
            let previous = std::mem::take(&mut flag);
            match text.split_once('=') {
                _ if SENSITIVE_NAME.is_match(&previous) => self.withhold(&previous, word),
                None if is_flag(&text) => flag = text,
                None if index == 0 && has_binary && is_plain(&text) => {}
                Some((name, value)) if is_flag(name) => {
                    self.withhold(name, &mut value.into());
                    *word = format!("{name}={REDACTED}").into();
                }
                _ => self.withhold("", word),
            }
        }
    }

    /// Returns a function that notes the names in an object or a response, which the redactor then leaves alone.
    pub(crate) fn name_reader(&self) -> impl Fn(&mut Value) + Send + Sync + use<> {
        let names = self.names.clone();
        move |value| names.write().learn("", value)
    }

    pub(crate) fn redactor(mut self) -> Redactor {
        // Logs would be unreadable without words such as `server`.
        let is_word =
            |value: &str| value.len() <= MAX_WORD_BYTES && value.bytes().all(|byte| byte.is_ascii_lowercase());
        self.withheld.retain(|value| !is_word(value));
        let [confidential, withheld] = [self.confidential, self.withheld].map(|mut values| {
            values.retain(|value| !REDACTED.contains(value.as_str()));
            Dictionary::new(values)
        });
        Redactor { confidential, withheld, names: self.names }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const KEY: &str = "0f1e2d3c4b5a69788796a5b4c3d2e1f0ä1b2c3d4e5f60718293a4b5c6d7e8f9";

    fn redactor_of(values: &[&str]) -> Redactor {
        let mut secrets = Secrets::default();
        values.iter().for_each(|value| secrets.add(value.as_bytes()));
        secrets.redactor()
    }

    #[test]
    fn an_object_keeps_the_times_sizes_and_kinds_that_a_config_map_repeats() {
        let mut secrets = Secrets::default();
        secrets.strip(&mut json!({"kind": "ConfigMap", "data": {"a": "2026-01-01", "b": "1000Mi", "c": "Deployment"}}));
        secrets.add(b"123456");
        let object = |note, pin| json!({"kind": "Deployment", "at": "2026-01-01T00:00:00Z", "size": "1000Mi", "note": note, "pin": pin});
        let mut redacted = object("since 2026-01-01", "123456");
        secrets.redactor().value(&mut redacted);
        assert_eq!(redacted, object("since (redacted)", REDACTED));
    }

    #[test]
    fn a_value_that_was_cut_is_removed() {
        let large = format!("large{}", KEY.repeat(200));
        let redactor = redactor_of(&[KEY, &large]);
        let filler = "-".repeat(100);
        for (at, _) in KEY.char_indices().filter(|(at, _)| (MIN_VALUE_BYTES..KEY.len() - MIN_VALUE_BYTES).contains(at))
        {
            let (start, end) = KEY.split_at(at);
            assert_eq!(redactor.text(&format!("{filler}{start}…")), format!("{filler}{REDACTED}…"));
            assert_eq!(redactor.text(&format!("{end}{filler}")), format!("{REDACTED}{filler}"));
        }
        assert_eq!(redactor.text(&format!("<{}> <{}>", &KEY[..12], &KEY[20..])), "<(redacted)> <(redacted)>");
        assert_eq!(redactor.text(&format!("<{large}>")), "<(redacted)>");
        for kept in [KEY[..8].to_owned(), format!("{filler}{}{filler}", &KEY[..8])] {
            assert_eq!(redactor.text(&kept), kept);
        }
    }

    #[test]
    fn a_value_is_found_across_the_lines_of_a_log() {
        let redactor = redactor_of(&["first\n\nsecond\n", "hunter2"]);
        let log =
            |lines: &[&str]| String::from_iter(lines.iter().map(|line| format!("2026-01-01T00:00:00.5Z {line}\n")));
        assert_eq!(redactor.log(&log(&["a first", "", "second b"])), log(&["a (redacted)", "", "(redacted) b"]));
        let partial = log(&["stdout P a hun", "stdout F ter2", "stderr F b"]);
        assert_eq!(redactor.log(&partial), log(&["stdout P a (redacted)", "stdout F (redacted)", "stderr F b"]));
    }

    #[test]
    fn a_value_is_found_as_other_languages_escape_it() {
        let redactor = redactor_of(&[r#"a&ö'"b"#]);
        for text in [r#"a\u0026ö'\"b"#, r#"a&\u00f6'\"b"#, r#"a&ö'\\\"b"#, r#"a&ö''"b"#] {
            assert_eq!(redactor.text(text), REDACTED, "{text}");
        }
    }

    #[test]
    fn a_response_keeps_only_what_the_rules_compare() {
        let mut secrets = Secrets::default();
        secrets.strip(&mut json!({"args": ["db:5432"], "env": [{"name": "PASSWORD", "value": "postgres"}]}));
        let redactor = secrets.redactor();
        let mut pod = json!({"name": "postgres", "args": ["db:5432", "postgres"], "status": {"message": "db:5432"}});
        redactor.response(&mut pod);
        assert_eq!(pod, json!({"name": "postgres", "args": ["db:5432", REDACTED], "status": {"message": REDACTED}}));
        let mut log = json!("as postgres");
        redactor.response(&mut log);
        assert_eq!(log, "as (redacted)");
    }

    #[test]
    fn a_name_stays_although_a_secret_repeats_it() {
        let redactor = redactor_of(&["postgres", "postgres-hunter2"]);
        let pod = |secret: &str| {
            json!({
                "metadata": {"name": "shop-postgres-0", "namespace": "postgres", "labels": {"app": "postgres"}},
                "spec": {"containers": [{"name": "postgres", "image": "postgres:17", "env": [{"value": secret}]}]},
                "data": {"kind": "user", "name": secret},
                "status": {"message": format!("pod postgres-1 in \"postgres\": password={secret}")},
            })
        };
        for secret in ["postgres", "postgres-hunter2"] {
            let mut redacted = pod(secret);
            redactor.value(&mut redacted);
            assert_eq!(redacted, pod(REDACTED));
        }
        assert_eq!(redactor.known("Pod postgres/shop-postgres-0."), "Pod postgres/shop-postgres-0.");
        assert_eq!(redactor.log("shop-postgres-0 uses postgres."), "shop-postgres-0 uses (redacted).");
    }

    #[test]
    fn a_key_is_found_in_each_encoding() {
        let key = "-----BEGIN PRIVATE KEY-----\nhunter2+aaaa/bbbb\nhunter2=\n-----END PRIVATE KEY-----\n";
        for key in [key.to_owned(), key.replace('\n', "\r\n"), key.replace('\n', " ")] {
            let redactor = redactor_of(&[&key]);
            assert_eq!(redactor.known(&STANDARD.encode(&key)), REDACTED);
            for text in escaped_forms(&key) {
                assert!(!redactor.known(&text).contains("hunter2"), "{text}");
            }
        }
    }

    #[test]
    fn a_known_value_does_not_hide_a_credentials_label() {
        let redactor = redactor_of(&["password", "hunter"]);
        assert_eq!(redactor.text("a password=hunter22 b"), format!("a {REDACTED}={REDACTED} b"));
    }

    #[test]
    fn credentials_are_recognized_in_text() {
        let redactor = Secrets::default().redactor();
        for text in [
            "connecting to postgres://me:hunter2@db/x",
            "redis://:hun@ter2hunter2@db",
            "DB_PASSWORD=hunter2 run",
            r#"{"client_secret": "a \" hunter2", "b": 1}"#,
            r#"msg="{\"apiKey\":\"a hunter2\"}""#,
            "tool --token hunter2",
            "Authorization: Basic hunter2hunter2",
            "abcdef.hunter2hunter2ab",
            "eyJhbGciOiJ9.eyJhunter2xx.c2ln",
            "-----BEGIN EC PRIVATE KEY-----\nhunter2\n-----END EC PRIVATE KEY-----",
            "-----BEGIN PRIVATE KEY-----\nhunter2",
        ] {
            let redacted = redactor.text(text);
            assert!(!redacted.contains("hunter2") && redacted.contains(REDACTED), "{redacted}");
        }
        for text in [r#"secret "db" not found"#, "--token-auth-file=/pki/tokens.csv", "https://127.0.0.1:6443/a@b"] {
            assert_eq!(redactor.text(text), text);
        }
    }

    #[test]
    fn a_secrets_values_are_found_in_each_encoding() {
        let password = "p@ss \"wörd\"";
        let file = "user = me\npassword = in-a-file\nthe-second-long-line\n";
        let data = json!({"a": STANDARD.encode(password), "b": STANDARD.encode(file), "c": STANDARD.encode("true")});
        let mut secrets = Secrets::default();
        secrets.strip(&mut json!({"kind": "Secret", "data": data}));
        let redactor = secrets.redactor();
        let base64 = STANDARD.encode(password);
        for text in [password, &base64, r#"p@ss \"wörd\""#, &escape(password), "in-a-file", "the-second-long-line"] {
            assert_eq!(redactor.text(&format!("true <{text}>")), "true <(redacted)>");
        }
    }

    #[test]
    fn free_form_values_are_removed_and_structure_is_kept() {
        let container = json!({
            "image": "web:1",
            "command": ["/bin/web", "-phunter2", "--db=hunter2-a", "--verbose", "--password", "--hunter2-b"],
            "env": [{"name": "A", "value": "hunter2-c"}, {"name": "B", "valueFrom": {"secretKeyRef": {"key": "k"}}}],
            "livenessProbe": {"httpGet": {"httpHeaders": [{"name": "X", "value": "hunter2-d"}]}},
        });
        let mut object = json!({
            "metadata": {"annotations": {"last-applied": "{\"a\":\"hunter2-e\"}", "team": "shop"}},
            "spec": {
                "containers": [container], "adminPassword": "hunter2-f", "volumes": [{"secret": {"secretName": "db"}}],
                "extra": [{"kind": "Secret", "stringData": {"a": "hunter2-g"}}, {"kind": "ConfigMap", "data": {"a": "hunter2"}}],
            },
        });
        let mut secrets = Secrets::default();
        secrets.strip(&mut object);
        let text = object.to_string();
        assert!(!text.contains("hunter2"), "{text}");
        for kept in
            ["web:1", "/bin/web", "--db=(redacted)", "--verbose", r#""key":"k""#, "shop", r#""secretName":"db""#]
        {
            assert!(text.contains(kept), "{kept}: {text}");
        }
        let log = secrets.redactor().text("-phunter2 --hunter2-b hunter2-c hunter2-f hunter2-g");
        assert!(!log.contains("hunter2"), "{log}");
    }

    #[test]
    fn words_and_names_stay_in_logs_unless_they_are_passwords() {
        let env = json!([{"name": "A", "value": "kube-system"}, {"name": "PASSWORD", "value": "swordfish"}]);
        let mut secrets = Secrets::default();
        secrets.strip(&mut json!({"args": ["server"], "env": env}));
        secrets.name_reader()(&mut json!({"metadata": {"name": "kube-system"}}));
        assert_eq!(secrets.redactor().text("server kube-system swordfish"), "server kube-system (redacted)");
    }
}
