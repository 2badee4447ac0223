//! `/statusz` and `/flagz`: the server's version and uptime, and its flags.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_machinery::status::Status;
use trireme_machinery::{time, tree};

use crate::config::Config;
use crate::rest;
use crate::rest::accept::{self, PageForm};
use crate::types::{Body, DocumentResponse, Documents, RawResponse, Request};

const COMPONENT: &str = "kube-apiserver";
const WARNING: &str = "Warning: This endpoint is not meant to be machine parseable, has no formatting compatibility \
                       guarantees and is for debugging purposes only.";

/// The two endpoints, each of which has a feature gate.
pub(crate) struct Introspection {
    started: Timestamp,
    has_statusz: bool,
    /// `None` if `/flagz` is switched off.
    flags: Option<BTreeMap<String, String>>,
}

/// One endpoint's content, in both of its forms.
struct Page {
    kind: &'static str,
    text: String,
    fields: Value,
}

impl Introspection {
    pub(crate) fn new(config: &Config) -> Self {
        let gates = config.enabled.gates();
        let flags = if gates.component_flagz { Some(config.flag_values.clone()) } else { None };
        Self { started: Timestamp::now(), has_statusz: gates.component_statusz, flags }
    }

    fn statusz(&self) -> Page {
        let version = super::version();
        let field = |name: &str| tree::text(&version, &[name]).to_owned();
        let go = field("goVersion");
        let binary = field("gitVersion").trim_start_matches('v').to_owned();
        let emulation = format!("{}.{}", field("emulationMajor"), field("emulationMinor"));

        let mut paths = vec!["/flagz", "/healthz", "/livez", "/metrics", "/readyz", "/statusz", "/version"];
        paths.retain(|path| *path != "/flagz" || self.flags.is_some());

        let uptime = (Timestamp::now().as_second() - self.started.as_second()).max(0);
        let text = format!(
            "\nStarted: {}\nUp: {} hr {:02} min {:02} sec\nGo version: {go}\nBinary version: {binary}\n\
             Emulation version: {emulation}\nPaths: {}\n",
            self.started.strftime("%a %b %e %H:%M:%S UTC %Y"),
            uptime / 3600,
            uptime / 60 % 60,
            uptime % 60,
            paths.join(" "),
        );
        let fields = json!({
            "startTime": time::format(self.started),
            "uptimeSeconds": uptime,
            "goVersion": go,
            "binaryVersion": binary,
            "emulationVersion": emulation,
            "paths": paths,
        });
        Page { kind: "Statusz", text, fields }
    }
}

fn flagz(flags: &BTreeMap<String, String>) -> Page {
    let text = flags.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    Page { kind: "Flagz", text, fields: json!({"flags": flags}) }
}

impl Documents for Introspection {
    fn handle(&self, request: &Request) -> Option<DocumentResponse> {
        let page = match request.info.path.as_str() {
            "/statusz" if self.has_statusz => self.statusz(),
            "/flagz" => flagz(self.flags.as_ref()?),
            _ => return None,
        };

        let (content_type, body) = match accept::negotiate_page(&request.accept, page.kind) {
            Some(PageForm::Text) => {
                let text = format!("\n{COMPONENT} {}\n{WARNING}\n{}", page.kind.to_lowercase(), page.text);
                ("text/plain; charset=utf-8".to_owned(), text.into_bytes())
            }
            Some(PageForm::Object { encoding, version }) => {
                let mut object = page.fields;
                object["apiVersion"] = json!(format!("{}/{version}", accept::PAGE_GROUP));
                object["kind"] = json!(page.kind);
                object["metadata"] = json!({"name": COMPONENT});
                let parameters = format!("g={};v={version};as={}", accept::PAGE_GROUP, page.kind);
                (format!("{};{parameters}", encoding.format.media_type()), rest::encode_value(&object, &encoding))
            }
            None => {
                let rejection = Status::not_acceptable(["application/json", "application/yaml", "text/plain"]);
                return Some(DocumentResponse::Status(Box::new(rejection)));
            }
        };

        let body = Body::Full(body.into());
        Some(DocumentResponse::Raw(RawResponse { code: 200, content_type, headers: Vec::new(), body }))
    }
}
