//! `POST /agent/NAME`: passes a request from a machine of the control plane to this machine's agent.
//!
//! The kubelet is the only listener that every node has, with a certificate and an open port. It runs `--agent-command`
//! with the body as standard input and the trace context in `TRACEPARENT`, and responds with the standard output.

use std::io::{self, Read as _, Seek as _};
use std::process::Stdio;

use actix_web::dev::Payload;
use actix_web::{HttpRequest, HttpResponse, web};
use futures::StreamExt as _;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use trireme_pki::Identity;
use trireme_service::access::Caller;

use super::{Data, text_response};

pub(super) async fn request(
    state: Data,
    request: HttpRequest,
    name: web::Path<String>,
    body: web::Payload,
) -> HttpResponse {
    if !is_operator(request.conn_data::<Caller>()) {
        return text_response(403, "Forbidden: only a machine of the control plane may send this request\n");
    }
    let [binary, arguments @ ..] = &state.host.config.agent_command[..] else {
        return text_response(404, "404 page not found\n");
    };
    let parent = trireme_telemetry::http::extract_actix(request.headers()).map(|parent| parent.to_string());
    let mut command = Command::new(binary);
    command.args(arguments).arg(format!("--request={name}")).env("TRACEPARENT", parent.unwrap_or_default());
    match run_detached(command, body.into_inner()).await {
        Ok((has_succeeded, output)) => text_response(if has_succeeded { 200 } else { 500 }, output),
        Err(error) => text_response(500, format!("failed to run {binary}: {error}\n")),
    }
}

/// RBAC cannot decide this, because every request through `nodes/proxy` arrives as `system:masters`.
fn is_operator(caller: Option<&Caller>) -> bool {
    let Identity { common_name, organization, .. } = Identity::machine_operator();
    caller.is_some_and(|caller| caller.name == common_name && organization.is_some_and(|o| caller.groups.contains(&o)))
}

/// Actix drops a handler whose client has left. That would close the command's input as if the body were complete, so the
/// command runs in a task of its own, which sees the body's error.
async fn run_detached(command: Command, body: Payload) -> io::Result<(bool, String)> {
    actix_web::rt::spawn(run(command, body)).await?
}

async fn run(mut command: Command, mut body: Payload) -> io::Result<(bool, String)> {
    // The command may restart the kubelet, which would break a pipe.
    let mut output = tempfile::tempfile()?;
    let mut child = command.stdin(Stdio::piped()).stdout(output.try_clone()?).process_group(0).spawn()?;
    let mut input = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
    while let Some(chunk) = body.next().await {
        match chunk {
            // If it has stopped reading, its output says why.
            Ok(chunk) => drop(input.write_all(&chunk).await),
            // It must not take a part for the whole.
            Err(error) => return child.kill().await.and(Err(io::Error::other(error.to_string()))),
        }
    }
    drop(input);
    let (status, mut text) = (child.wait().await?, String::new());
    output.rewind()?;
    output.read_to_string(&mut text)?;
    Ok((status.success(), text))
}

#[cfg(test)]
mod tests {
    use trireme_testkit::poll;

    use super::*;

    #[test]
    fn neither_the_api_server_nor_a_signed_request_passes_as_the_operator() {
        let passes = |name: &str, group: &str| {
            let (name, groups) = (name.to_owned(), vec![group.to_owned()]);
            is_operator(Some(&Caller { name, groups, uid: String::new(), extra: Default::default() }))
        };
        assert!(passes("trireme:operator", "system:masters"));
        assert!(!passes("kube-apiserver-kubelet-client", "system:masters"));
        assert!(!passes("trireme:operator", "system:authenticated") && !is_operator(None));
    }

    #[actix_web::test]
    async fn a_command_does_not_finish_with_the_body_of_a_client_that_has_left() {
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "echo $$ >pid; cat >body; touch finished"]).current_dir(&directory);
        let read = |name| std::fs::read_to_string(directory.path().join(name)).unwrap_or_default();
        let (chunks, body) = futures::channel::mpsc::unbounded();
        chunks.unbounded_send(Ok(web::Bytes::from("part"))).unwrap();

        // The handler is dropped in the middle of the body.
        tokio::select! {
            result = run_detached(command, Payload::from(body.boxed_local())) => panic!("{result:?}"),
            received = poll::until_true("the first part", || read("body") == "part") => received.unwrap(),
        }
        let _ = chunks.unbounded_send(Err(actix_web::error::PayloadError::Incomplete(None)));

        let process = std::path::Path::new("/proc").join(read("pid").trim());
        poll::until_true("the command exits", || !process.exists()).await.unwrap();
        assert!(!directory.path().join("finished").exists());
    }
}
