//! Span attribute names: OpenTelemetry's conventions where they exist, and similar ones otherwise.

/// The requesting user.
pub const USER: &str = "enduser.id";
/// The namespace that a span is about.
pub const NAMESPACE: &str = "k8s.namespace.name";
/// The name of the object.
pub const OBJECT: &str = "k8s.object.name";
/// On a span that is named after a workload: its name without that, as in `reconcile deployment`.
pub const OPERATION: &str = "trireme.operation";
/// The resource with its group, as `deployments.apps`.
pub const RESOURCE: &str = "k8s.resource";
/// The revision that was written or reported.
pub const REVISION: &str = "k8s.revision";
/// The node.
pub const NODE: &str = "k8s.node.name";
/// The uid of the Pod.
pub const POD_UID: &str = "k8s.pod.uid";
/// The container's name in its Pod.
pub const CONTAINER: &str = "k8s.container.name";
/// The image.
pub const IMAGE: &str = "container.image.name";

/// How the API server determined a request's parent if the client sent none: `inferred`.
pub const CAUSE: &str = "cause";
/// On a request whose parent is an operator's span: the ID of the span that would be its parent otherwise.
pub const INTENT: &str = "trireme.intent";

/// Marks the sync that first reports a Pod as ready: `probe` if the Pod has a startup or readiness probe, else `start`.
/// It is `rollout` on a reconciliation that reports a workload's rollout as complete.
pub const READY: &str = "trireme.ready";

/// On the root span of a user's command: `write` if it tried to change anything, and else `read`.
pub const COMMAND: &str = "command";
/// The objects that a command wrote, or else those that it read.
pub const COMMAND_OBJECTS: &str = "command.objects";
/// On a request of a user's command: the command, as in `kubectl apply`.
pub const PART_OF: &str = "trireme.part_of";
/// On a deletion: the finalizers that the object still has.
pub const FINALIZERS: &str = "trireme.finalizers";
/// On a write of a custom resource: its condition Ready or Available, as `True`, `False` or `Unknown`.
pub const CONDITION: &str = "trireme.condition";
/// On a reconciliation: how many milliseconds its key was queued, if that was long.
pub const QUEUED: &str = "trireme.queued_ms";
/// What a span does with a message: `send`, `receive` or `process`.
pub const MESSAGING_OPERATION: &str = "messaging.operation.type";
/// Why an object waits, as in `scheduling`.
pub const WAIT_REASON: &str = "trireme.wait.reason";
/// The details of a wait, such as the error that blocks the object.
pub const WAIT_MESSAGE: &str = "trireme.wait.message";
/// `started` on the empty span that marks the start of a wait, and `ended` on the span that covers it.
pub const WAIT_STATE: &str = "trireme.wait.state";
/// The `traceparent` of the change that ended a wait, or of the span in which work went on.
pub const WAIT_ENDED_BY: &str = "trireme.wait.ended_by";

/// The name of an admission webhook.
pub const WEBHOOK: &str = "webhook";
/// The outcome of a webhook's call, as in `failed open`.
pub const WEBHOOK_RESULT: &str = "result";

/// The method of an HTTP request.
pub const HTTP_METHOD: &str = "http.request.method";
/// The route template of an HTTP request.
pub const HTTP_ROUTE: &str = "http.route";
/// The status code of an HTTP response.
pub const HTTP_STATUS: &str = "http.response.status_code";
/// The path of an HTTP request.
pub const URL_PATH: &str = "url.path";
/// The client's user agent.
pub const USER_AGENT: &str = "user_agent.original";
/// The client's address.
pub const CLIENT: &str = "client.address";

/// The system of a remote call: `grpc`.
pub const RPC_SYSTEM: &str = "rpc.system";
/// The service of a remote call, with its package.
pub const RPC_SERVICE: &str = "rpc.service";
/// The method of a remote call.
pub const RPC_METHOD: &str = "rpc.method";
/// The numeric gRPC status code.
pub const RPC_STATUS: &str = "rpc.grpc.status_code";

/// The kind of failure that ended a span: a status code or its name.
pub const ERROR_TYPE: &str = "error.type";

/// The attributes that the recorder stores. Others, such as a client's address, are not for everyone who may read an
/// object.
pub const STORED: &[&str] = &[
    crate::actor::ATTRIBUTE,
    CAUSE,
    COMMAND,
    CONDITION,
    CONTAINER,
    FINALIZERS,
    HTTP_STATUS,
    IMAGE,
    INTENT,
    NAMESPACE,
    NODE,
    OBJECT,
    OPERATION,
    PART_OF,
    QUEUED,
    READY,
    RESOURCE,
    REVISION,
    USER,
    WAIT_ENDED_BY,
    WAIT_MESSAGE,
    WAIT_REASON,
    WAIT_STATE,
    WEBHOOK,
    WEBHOOK_RESULT,
];
