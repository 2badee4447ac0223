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
pub(crate) enum Representation {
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
pub(crate) struct Encoding {
    /// The wire format.
    pub(crate) format: Format,
    /// The representation.
    pub(crate) representation: Representation,
    /// Whether to pretty-print.
    pub(crate) pretty: bool,
}

/// The type of objects in a response, which determines the available forms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ObjectType {
    /// A built-in kind.
    Builtin {
        /// Whether the verb may stream.
        can_stream: bool,
        /// Whether it has Table columns.
        has_table: bool,
    },
    /// A custom resource. Only its metadata is available as protobuf.
    Custom,
}

/// The form of `/statusz` or `/flagz`.
pub(crate) enum PageForm {
    /// Plain text, for people.
    Text,
    /// An object of this version of [`PAGE_GROUP`].
    Object { encoding: Encoding, version: &'static str },
}

/// The API group of `/statusz` and `/flagz`.
pub(crate) const PAGE_GROUP: &str = "config.k8s.io";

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
pub(crate) fn negotiate_objects(accept: &str, object_type: ObjectType) -> Result<Encoding, Status> {
    if let ObjectType::Builtin { can_stream, .. } = object_type
        && !clauses::lists_any(accept, &FORMATS.map(Format::media_type))
    {
        return Err(router_not_acceptable(can_stream));
    }
    let has_tables = !matches!(object_type, ObjectType::Builtin { has_table: false, .. });
    negotiate(accept, |format, target| match target {
        None => (object_type != ObjectType::Custom || format != Format::Protobuf).then_some(Representation::Object),
        Some(target) => representation_for(format, target)
            .filter(|representation| has_tables || !matches!(representation, Representation::Table(_))),
    })
    .ok_or_else(not_acceptable)
}

/// Negotiates the form of errors and documents, which have no other representation. Returns `None` if the client
/// accepts none.
pub(crate) fn negotiate_format(accept: &str) -> Option<Encoding> {
    negotiate(accept, |_, target| target.is_none().then_some(Representation::Object))
}

/// The format of the aggregated discovery document, if the client requests it.
pub(crate) fn negotiate_aggregated(accept: &str) -> Option<Format> {
    const AGGREGATED: Target<'_> =
        Target { group: "apidiscovery.k8s.io", version: "v2", kind: "APIGroupDiscoveryList" };
    negotiate(accept, |_, target| (target == Some(AGGREGATED)).then_some(Representation::Object))
        .map(|encoding| encoding.format)
}

/// Negotiates the form of `/statusz` or `/flagz`. A client gets the object only if it names its kind.
pub(crate) fn negotiate_page(accept: &str, kind: &str) -> Option<PageForm> {
    if accept.is_empty() {
        return Some(PageForm::Text);
    }

    clauses::parse(accept).iter().find_map(|clause| {
        let Some(target) = clause.target() else {
            return clause.accepts_media_type("text/plain").then_some(PageForm::Text);
        };
        if target.group != PAGE_GROUP || target.kind != kind {
            return None;
        }

        let version = ["v1beta1", "v1alpha1"].into_iter().find(|version| *version == target.version)?;
        let format = [Format::Json, Format::Yaml].into_iter().find(|format| clause.accepts(*format))?;
        Some(PageForm::Object { encoding: Encoding { format, ..Encoding::default() }, version })
    })
}

/// Checks that a watch can be encoded in this form; 406 if not.
pub(crate) fn check_streamable(encoding: &Encoding) -> Result<(), Status> {
    match encoding.format.stream_type() {
        Some(_) => Ok(()),
        None => Err(Status::not_acceptable(FORMATS.into_iter().filter_map(Format::stream_type))),
    }
}

/// Returns the client's most preferred clause that `offer` supports.
fn negotiate(accept: &str, offer: impl Fn(Format, Option<Target<'_>>) -> Option<Representation>) -> Option<Encoding> {
    if accept.is_empty() {
        return offer(Format::Json, None).map(|representation| Encoding { representation, ..Encoding::default() });
    }
    clauses::parse(accept).iter().find_map(|clause| {
        let stream_parameter = clause.parameter("stream");
        FORMATS
            .into_iter()
            .filter(|format| clause.accepts(*format))
            .filter(|format| stream_parameter.is_none_or(|stream| stream == "watch" && format.stream_type().is_some()))
            .find_map(|format| {
                let representation = offer(format, clause.target())?;
                Some(Encoding { format, representation, pretty: clause.parameter("pretty") == Some("1") })
            })
    })
}

fn representation_for(format: Format, target: Target<'_>) -> Option<Representation> {
    let version = match (target.group, target.version) {
        ("meta.k8s.io", "v1") => "v1",
        ("meta.k8s.io", "v1beta1") => "v1beta1",
        _ => return None,
    };
    match target.kind {
        "Table" if format != Format::Protobuf => Some(Representation::Table(version)),
        "PartialObjectMetadata" => Some(Representation::Metadata(version)),
        "PartialObjectMetadataList" => Some(Representation::MetadataList(version)),
        _ => None,
    }
}

/// The 406 of upstream's router, which considers only media types.
fn router_not_acceptable(can_stream: bool) -> Status {
    let streams = FORMATS.into_iter().filter_map(|format| format.stream_type().filter(|_| can_stream));
    let all: Vec<&str> = FORMATS.into_iter().map(Format::media_type).chain(streams).collect();
    let message = format!("406: Not Acceptable\n\nAvailable representations: {}", all.join(", "));
    Status::failure(406, Reason::NotAcceptable, message).with_details(Details::default())
}

/// The 406 of a request handler.
pub(crate) fn not_acceptable() -> Status {
    Status::not_acceptable(FORMATS.map(Format::media_type))
}

/// Returns 406 if list metadata is requested for a single object, or the reverse.
pub(super) fn check_representation(
    representation: &Representation,
    kind: Option<&Kind>,
    is_list: bool,
) -> Result<(), Status> {
    let Some(kind) = kind else { return Ok(()) };
    let list = if is_list { "List" } else { "" };
    let go_type = match (&kind.custom, kind.group.split('.').next().unwrap_or_default()) {
        (Some(_), _) => format!("*unstructured.Unstructured{list}"),
        (None, "") => format!("*core.{}{list}", kind.kind),
        (None, package) => format!("*{package}.{}{list}", kind.kind),
    };
    let reason = match (representation, is_list) {
        (Representation::Metadata(_), true) => {
            format!("you requested PartialObjectMetadata, but the requested object is a list ({go_type})")
        }
        (Representation::MetadataList(_), false) => {
            format!("you requested PartialObjectMetadataList, but the requested object is not a list ({go_type})")
        }
        _ => return Ok(()),
    };
    Err(Status::failure(406, Reason::NotAcceptable, reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PODS: ObjectType = ObjectType::Builtin { can_stream: true, has_table: true };

    fn negotiated(accept: &str, object_type: ObjectType) -> (Format, Representation) {
        let encoding = negotiate_objects(accept, object_type).unwrap();
        (encoding.format, encoding.representation)
    }

    /// Headers that Kubernetes clients send.
    #[test]
    fn first_supported_encoding_wins() {
        let kubectl = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
        assert_eq!(negotiated(kubectl, PODS), (Format::Json, Representation::Table("v1")));
        let typed = "application/vnd.kubernetes.protobuf,application/json";
        assert_eq!(negotiated(typed, PODS), (Format::Protobuf, Representation::Object));
        assert_eq!(negotiated(typed, ObjectType::Custom), (Format::Json, Representation::Object));
        let metadata = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,\
                        application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
        for object_type in [PODS, ObjectType::Custom] {
            assert_eq!(negotiated(metadata, object_type), (Format::Protobuf, Representation::MetadataList("v1")));
        }
        let table = "application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io";
        assert_eq!(negotiated(&format!("{table},application/yaml"), PODS), (Format::Yaml, Representation::Object));
        assert_eq!(negotiated("application/json;q=0.1, application/yaml;q=0.9", PODS).0, Format::Yaml);
        assert_eq!(negotiated("text/html, */*;q=0.1", PODS).0, Format::Json);
        assert_eq!(negotiated("application/vnd.kubernetes.protobuf;stream=watch", PODS).0, Format::Protobuf);
        assert_eq!(negotiated("application/yaml;stream=watch,application/json", PODS).0, Format::Json);
    }

    #[test]
    fn not_acceptable_errors_match_upstream() {
        let error_message =
            |accept: &str, object_type: ObjectType| negotiate_objects(accept, object_type).unwrap_err().message;
        let media_types = "application/json, application/yaml, application/vnd.kubernetes.protobuf";
        let streams = "application/json;stream=watch, application/vnd.kubernetes.protobuf;stream=watch";
        let router_prefix = "406: Not Acceptable\n\nAvailable representations";
        assert_eq!(error_message("text/plain", PODS), format!("{router_prefix}: {media_types}, {streams}"));
        assert_eq!(
            error_message("application/*", ObjectType::Builtin { can_stream: false, has_table: true }),
            format!("{router_prefix}: {media_types}")
        );
        let handler_prefix = "only the following media types are accepted";
        assert_eq!(error_message("text/plain", ObjectType::Custom), format!("{handler_prefix}: {media_types}"));
        assert_eq!(
            error_message("application/vnd.kubernetes.protobuf", ObjectType::Custom),
            format!("{handler_prefix}: {media_types}")
        );
        assert_eq!(
            error_message("application/json;as=Table;v=v9;g=meta.k8s.io", PODS),
            format!("{handler_prefix}: {media_types}")
        );
        // As in the conformance test "should return a 406 for a backend which does not implement metadata".
        let review = ObjectType::Builtin { can_stream: false, has_table: false };
        assert_eq!(
            error_message("application/json;as=Table;v=v1;g=meta.k8s.io", review),
            format!("{handler_prefix}: {media_types}")
        );
        let yaml = negotiate_objects("application/yaml", PODS).unwrap();
        assert_eq!(super::check_streamable(&yaml).unwrap_err().message, format!("{handler_prefix}: {streams}"));
    }

    #[test]
    fn errors_and_documents_are_not_converted() {
        let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
        assert_eq!(negotiate_format(table), None);
        assert_eq!(negotiate_format(&format!("{table},application/yaml")).unwrap().format, Format::Yaml);
        assert_eq!(negotiate_format("").unwrap(), Encoding::default());
    }

    #[test]
    fn aggregated_discovery_must_be_requested() {
        let list = "g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
        assert_eq!(negotiate_aggregated(&format!("application/json;{list},application/json")), Some(Format::Json));
        assert_eq!(
            negotiate_aggregated(&format!("application/vnd.kubernetes.protobuf;{list}")),
            Some(Format::Protobuf)
        );
        for other in
            ["", "application/json", "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList"]
        {
            assert_eq!(negotiate_aggregated(other), None, "{other}");
        }
    }
}
