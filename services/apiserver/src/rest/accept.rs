//! Content negotiation.

use trireme_kinds::Kind;
use trireme_machinery::status::{Details, Reason, Status};

use super::clauses::{self, Target};

/// The format of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Format {
    /// `application/json`.
    #[default]
    Json,
    /// `application/yaml`.
    Yaml,
    /// `application/vnd.kubernetes.protobuf`.
    Protobuf,
}

/// Which representation of the objects a response contains.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Shape {
    /// The objects.
    #[default]
    Object,
    /// A Table, of this version of meta.k8s.io.
    Table(&'static str),
    /// The metadata of one object, of this version of meta.k8s.io.
    Metadata(&'static str),
    /// The metadata of the objects of a list, of this version of meta.k8s.io.
    MetadataList(&'static str),
}

/// How a response is encoded.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Form {
    /// The wire format.
    pub(crate) format: Format,
    /// The representation.
    pub(crate) shape: Shape,
    /// Whether to pretty-print.
    pub(crate) pretty: bool,
}

/// The type of objects in a response, which determines the available forms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Objects {
    /// A built-in kind.
    Builtin {
        /// Whether the verb may stream.
        streams: bool,
        /// Whether it has Table columns.
        tables: bool,
    },
    /// A custom resource. Only its metadata is available as protobuf.
    Custom,
}

/// All formats, starting with the default.
const FORMATS: [Format; 3] = [Format::Json, Format::Yaml, Format::Protobuf];

// === impl Format ===

impl Format {
    /// The media type.
    pub(crate) fn media_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Yaml => "application/yaml",
            Self::Protobuf => "application/vnd.kubernetes.protobuf",
        }
    }

    /// The media type that a client requests for a watch. YAML has none.
    fn stream_type(self) -> Option<&'static str> {
        match self {
            Self::Json => Some("application/json;stream=watch"),
            Self::Yaml => None,
            Self::Protobuf => Some("application/vnd.kubernetes.protobuf;stream=watch"),
        }
    }
}

/// Negotiates the client's preferred form for objects; 406 if none is acceptable.
pub(crate) fn objects(accept: &str, objects: Objects) -> Result<Form, Status> {
    if let Objects::Builtin { streams, .. } = objects
        && !clauses::names_any(accept, &FORMATS.map(Format::media_type))
    {
        return Err(not_routed(streams));
    }
    let has_tables = !matches!(objects, Objects::Builtin { tables: false, .. });
    choose(accept, |format, target| match target {
        None => (objects != Objects::Custom || format != Format::Protobuf).then_some(Shape::Object),
        Some(target) => shape(format, target).filter(|shape| has_tables || !matches!(shape, Shape::Table(_))),
    })
    .ok_or_else(not_acceptable)
}

/// Negotiates the form of errors and documents, which have no other representation. Returns `None` if the client
/// accepts none.
pub(crate) fn plain(accept: &str) -> Option<Form> {
    choose(accept, |_, target| target.is_none().then_some(Shape::Object))
}

/// The format of the aggregated discovery document, if the client requests it.
pub(crate) fn aggregated(accept: &str) -> Option<Format> {
    const AGGREGATED: Target<'_> =
        Target { group: "apidiscovery.k8s.io", version: "v2", kind: "APIGroupDiscoveryList" };
    choose(accept, |_, target| (target == Some(AGGREGATED)).then_some(Shape::Object)).map(|form| form.format)
}

/// Checks that a watch can be encoded in this form; 406 if not.
pub(crate) fn streams(form: &Form) -> Result<(), Status> {
    match form.format.stream_type() {
        Some(_) => Ok(()),
        None => Err(Status::not_acceptable(FORMATS.into_iter().filter_map(Format::stream_type))),
    }
}

/// Returns the client's most preferred clause that `offer` supports.
fn choose(accept: &str, offer: impl Fn(Format, Option<Target<'_>>) -> Option<Shape>) -> Option<Form> {
    if accept.is_empty() {
        return offer(Format::Json, None).map(|shape| Form { shape, ..Form::default() });
    }
    clauses::read(accept).iter().find_map(|clause| {
        let streams = clause.parameter("stream");
        FORMATS
            .into_iter()
            .filter(|format| clause.takes(*format))
            .filter(|format| streams.is_none_or(|stream| stream == "watch" && format.stream_type().is_some()))
            .find_map(|format| {
                let shape = offer(format, clause.target())?;
                Some(Form { format, shape, pretty: clause.parameter("pretty") == Some("1") })
            })
    })
}

fn shape(format: Format, target: Target<'_>) -> Option<Shape> {
    let version = match (target.group, target.version) {
        ("meta.k8s.io", "v1") => "v1",
        ("meta.k8s.io", "v1beta1") => "v1beta1",
        _ => return None,
    };
    match target.kind {
        "Table" if format != Format::Protobuf => Some(Shape::Table(version)),
        "PartialObjectMetadata" => Some(Shape::Metadata(version)),
        "PartialObjectMetadataList" => Some(Shape::MetadataList(version)),
        _ => None,
    }
}

/// The 406 of upstream's router, which considers only media types.
fn not_routed(streams: bool) -> Status {
    let streams = FORMATS.into_iter().filter_map(|format| format.stream_type().filter(|_| streams));
    let all: Vec<&str> = FORMATS.into_iter().map(Format::media_type).chain(streams).collect();
    let message = format!("406: Not Acceptable\n\nAvailable representations: {}", all.join(", "));
    Status::failure(406, Reason::NotAcceptable, message).with_details(Details::default())
}

/// The 406 of a request handler.
pub(crate) fn not_acceptable() -> Status {
    Status::not_acceptable(FORMATS.map(Format::media_type))
}

/// Returns 406 if list metadata is requested for a single object, or the reverse.
pub(super) fn check_shape(shape: &Shape, kind: Option<&Kind>, is_list: bool) -> Result<(), Status> {
    let Some(kind) = kind else { return Ok(()) };
    let list = if is_list { "List" } else { "" };
    let found = match (&kind.custom, kind.group.split('.').next().unwrap_or_default()) {
        (Some(_), _) => format!("*unstructured.Unstructured{list}"),
        (None, "") => format!("*core.{}{list}", kind.kind),
        (None, package) => format!("*{package}.{}{list}", kind.kind),
    };
    let reason = match (shape, is_list) {
        (Shape::Metadata(_), true) => {
            format!("you requested PartialObjectMetadata, but the requested object is a list ({found})")
        }
        (Shape::MetadataList(_), false) => {
            format!("you requested PartialObjectMetadataList, but the requested object is not a list ({found})")
        }
        _ => return Ok(()),
    };
    Err(Status::failure(406, Reason::NotAcceptable, reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PODS: Objects = Objects::Builtin { streams: true, tables: true };

    fn chosen(accept: &str, of: Objects) -> (Format, Shape) {
        let form = objects(accept, of).unwrap();
        (form.format, form.shape)
    }

    /// Headers that Kubernetes clients send.
    #[test]
    fn first_supported_form_wins() {
        let kubectl = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
        assert_eq!(chosen(kubectl, PODS), (Format::Json, Shape::Table("v1")));
        let typed = "application/vnd.kubernetes.protobuf,application/json";
        assert_eq!(chosen(typed, PODS), (Format::Protobuf, Shape::Object));
        assert_eq!(chosen(typed, Objects::Custom), (Format::Json, Shape::Object));
        let metadata = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,\
                        application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
        for of in [PODS, Objects::Custom] {
            assert_eq!(chosen(metadata, of), (Format::Protobuf, Shape::MetadataList("v1")));
        }
        let table = "application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io";
        assert_eq!(chosen(&format!("{table},application/yaml"), PODS), (Format::Yaml, Shape::Object));
        assert_eq!(chosen("application/json;q=0.1, application/yaml;q=0.9", PODS).0, Format::Yaml);
        assert_eq!(chosen("text/html, */*;q=0.1", PODS).0, Format::Json);
        assert_eq!(chosen("application/vnd.kubernetes.protobuf;stream=watch", PODS).0, Format::Protobuf);
        assert_eq!(chosen("application/yaml;stream=watch,application/json", PODS).0, Format::Json);
    }

    #[test]
    fn not_acceptable_errors_match_upstream() {
        let rejected = |accept: &str, of: Objects| objects(accept, of).unwrap_err().message;
        let three = "application/json, application/yaml, application/vnd.kubernetes.protobuf";
        let streams = "application/json;stream=watch, application/vnd.kubernetes.protobuf;stream=watch";
        let routed = "406: Not Acceptable\n\nAvailable representations";
        assert_eq!(rejected("text/plain", PODS), format!("{routed}: {three}, {streams}"));
        assert_eq!(
            rejected("application/*", Objects::Builtin { streams: false, tables: true }),
            format!("{routed}: {three}")
        );
        let only = "only the following media types are accepted";
        assert_eq!(rejected("text/plain", Objects::Custom), format!("{only}: {three}"));
        assert_eq!(rejected("application/vnd.kubernetes.protobuf", Objects::Custom), format!("{only}: {three}"));
        assert_eq!(rejected("application/json;as=Table;v=v9;g=meta.k8s.io", PODS), format!("{only}: {three}"));
        // As in the conformance test "should return a 406 for a backend which does not implement metadata".
        let review = Objects::Builtin { streams: false, tables: false };
        assert_eq!(rejected("application/json;as=Table;v=v1;g=meta.k8s.io", review), format!("{only}: {three}"));
        let yaml = objects("application/yaml", PODS).unwrap();
        assert_eq!(super::streams(&yaml).unwrap_err().message, format!("{only}: {streams}"));
    }

    #[test]
    fn errors_and_documents_are_not_converted() {
        let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
        assert_eq!(plain(table), None);
        assert_eq!(plain(&format!("{table},application/yaml")).unwrap().format, Format::Yaml);
        assert_eq!(plain("").unwrap(), Form::default());
    }

    #[test]
    fn aggregated_discovery_must_be_requested() {
        let list = "g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
        assert_eq!(aggregated(&format!("application/json;{list},application/json")), Some(Format::Json));
        assert_eq!(aggregated(&format!("application/vnd.kubernetes.protobuf;{list}")), Some(Format::Protobuf));
        for other in
            ["", "application/json", "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList"]
        {
            assert_eq!(aggregated(other), None, "{other}");
        }
    }
}
