//! Reads what a component did in a span, and to which object. The span's name has only the object's workload.

use trireme_telemetry::attributes::{NAMESPACE, OBJECT, OPERATION};

use super::Span;

/// A component's work on one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Operation<'a> {
    pub(super) action: Action<'a>,
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action<'a> {
    Reconcile { controller: &'a str },
    Schedule,
    SyncPod,
}

impl<'a> Operation<'a> {
    pub(super) fn of(span: &'a Span) -> Option<Self> {
        let Some(operation) = span.attribute(OPERATION) else { return Self::from_released_name(&span.name) };
        let namespace = span.attribute(NAMESPACE).unwrap_or_default();
        Some(Self { action: Action::parse(operation)?, namespace, name: span.attribute(OBJECT)? })
    }

    /// Earlier releases have the operation and the object's key only in the span's name.
    fn from_released_name(span_name: &'a str) -> Option<Self> {
        let (operation, key) = span_name.rsplit_once(' ')?;
        let (namespace, name) = key.split_once('/').unwrap_or(("", key));
        Some(Self { action: Action::parse(operation)?, namespace, name })
    }
}

impl<'a> Action<'a> {
    pub(super) fn of(span: &'a Span) -> Option<Self> {
        Operation::of(span).map(|operation| operation.action)
    }

    fn parse(operation: &'a str) -> Option<Self> {
        match operation {
            "schedule" => Some(Self::Schedule),
            "sync pod" => Some(Self::SyncPod),
            _ => operation.strip_prefix("reconcile ").map(|controller| Self::Reconcile { controller }),
        }
    }
}

/// The span's name for a reader, with the object in place of its workload.
pub(super) fn title(span: &Span) -> String {
    let (Some(operation), Some(name)) = (span.attribute(OPERATION), span.attribute(OBJECT)) else {
        return span.name.clone();
    };
    match span.attribute(NAMESPACE) {
        None | Some("") => format!("{operation} {name}"),
        Some(namespace) => format!("{operation} {namespace}/{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_reads_the_same_as_that_of_an_earlier_release() {
        for (operation, namespace, name, released_name) in [
            ("sync pod", "shop", "web-zdtqf", "sync pod shop/web-zdtqf"),
            ("schedule", "shop", "web-zdtqf", "schedule shop/web-zdtqf"),
            ("reconcile persistentvolume", "", "disk", "reconcile persistentvolume disk"),
        ] {
            let released = Span::new(["a", "", "component", released_name], 0, 1);
            let mut current = Span::new(["a", "", "component", operation], 0, 1);
            let attributes = [(OPERATION, operation), (NAMESPACE, namespace), (OBJECT, name)];
            current.attributes = attributes.map(|(key, value)| (key.to_owned(), value.to_owned())).into();

            assert_eq!(Operation::of(&current), Operation::of(&released));
            assert_eq!(Operation::of(&current).unwrap().name, name);
            assert_eq!([title(&current), title(&released)], [released_name; 2]);
        }
    }
}
