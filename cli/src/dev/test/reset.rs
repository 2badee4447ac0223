//! `trireme test reset`.

use serde_json::{Value, json};
use trireme_inspect::access::ConnectionFlags;
use trireme_machine::shell;
use trireme_machinery::tree;
use trireme_testing::RESETS;

use crate::{
    dev::objects,
    ui::{output::Output, terminal},
};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The name of the Checkpoint.
    checkpoint: String,
    /// List the differences, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Keep no way back: save no checkpoint of the current objects, and delete the newer volumes with their files.
    #[arg(long)]
    discard: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(flatten)]
    access: ConnectionFlags,
}

pub(super) async fn run(options: &Options) -> anyhow::Result<()> {
    let api = super::connect(&options.access).await?;
    let mut spec = json!({"checkpoint": options.checkpoint});
    if options.discard {
        spec["discard"] = json!(true);
    }
    let reset = objects::create(&api, RESETS, json!({"spec": spec}), options.dry_run).await?;
    let status = &reset["status"];
    if options.output == Output::Text {
        terminal::line(terminal::sanitize(&describe(status, options.dry_run)))?;
    } else {
        options.output.print(&reset)?;
    }
    let address = api.server.authority().and_then(|it| it.as_str().rsplit('@').next()).unwrap_or_default();
    let mut notes = vec![format!("The cluster is {}, at {address}.", api.cluster_name())];
    notes.extend(tree::items(&status["volumes"]).map(describe_volume));
    notes.extend(status["undoCheckpoint"].as_str().map(|name| undo_advice(name, &options.access)));
    eprintln!("{}", terminal::sanitize(&notes.join("\n")));
    Ok(())
}

fn describe(status: &Value, dry_run: bool) -> String {
    let line = |change: &Value| {
        let [action, resource, namespace, name] =
            ["action", "resource", "namespace", "name"].map(|key| tree::text(change, &[key]));
        let fields = Vec::from_iter(tree::items(&change["fields"]).filter_map(Value::as_str)).join(", ");
        let separator = if namespace.is_empty() { "" } else { "/" };
        format!("{action:<8} {resource} {namespace}{separator}{name}  {fields}").trim_end().to_owned() + "\n"
    };
    let [created, updated, deleted] = ["created", "updated", "deleted"].map(|key| &status[key]);
    if dry_run {
        let lines = String::from_iter(tree::items(&status["changes"]).map(line));
        return format!("{lines}A reset would create {created}, update {updated} and delete {deleted} objects.");
    }
    format!("The reset created {created}, updated {updated} and deleted {deleted} objects.")
}

fn describe_volume(volume: &Value) -> String {
    let [name, claim, files] = ["name", "claim", "files"].map(|key| tree::text(volume, &[key]));
    let effect = match files {
        "Retained" => "loses its claim, and keeps its files for as long as the reset can be undone",
        "Deleted" => "is deleted with its files",
        _ => "was deleted after the checkpoint, and comes back without its files",
    };
    format!("The volume {name} of {claim} {effect}.")
}

fn undo_advice(checkpoint: &str, access: &ConnectionFlags) -> String {
    let kubeconfig = access.kubeconfig.as_ref().map(|path| path.display().to_string());
    let flags = [
        ("kubeconfig", &kubeconfig),
        ("context", &access.context),
        ("cluster", &access.cluster),
        ("user", &access.user),
    ];
    let flags = flags
        .into_iter()
        .filter_map(|(flag, value)| Some(format!(" --{flag} {}", shell::quoted(value.as_ref()?.as_ref()))));
    format!("To go back, run: trireme test reset {checkpoint}{}", String::from_iter(flags))
}
