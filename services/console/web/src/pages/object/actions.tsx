import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { send } from "../../api";
import { FormDialog } from "../../components/form-dialog";
import { PODS, useIsAllowed } from "../../rights";
import { qualified } from "../../session";
import type { KubeObject } from "../../types";
import { DrainDialog } from "./drain-dialog";
import { RunNow } from "./run-now";
import { patch, pathOf, type Target } from "./target";

const RESTARTABLE = ["Deployment", "StatefulSet", "DaemonSet"];

type Action = "Scale" | "Restart" | "Cordon" | "Uncordon" | "Drain" | "Delete";

export function Actions({ target, object }: { target: Target; object: KubeObject }): JSX.Element {
  const { resource, name } = target;
  const [action, setAction] = useState<Action>();
  const isNode = qualified(resource) === "nodes";
  const pods = { resource: isNode ? PODS : undefined };
  const mayScale = useIsAllowed(target, "patch", "scale");
  const mayPatch = useIsAllowed(target, "patch");
  const mayListPods = useIsAllowed(pods, "list");
  const mayEvict = useIsAllowed(pods, "create", "eviction");
  const isOffered: Record<Action, boolean> = {
    Scale: mayScale && resource.subresources.includes("scale"),
    Restart: mayPatch && resource.group === "apps" && RESTARTABLE.includes(resource.kind),
    Cordon: mayPatch && isNode && !object.spec?.unschedulable,
    Uncordon: mayPatch && isNode && Boolean(object.spec?.unschedulable),
    Drain: mayPatch && mayListPods && mayEvict,
    Delete: useIsAllowed(target, "delete"),
  };
  const run = (form: FormData): Promise<unknown> => {
    if (action === "Scale") return patch(target, { spec: { replicas: Number(form.get("replicas")) } }, "/scale");
    if (action === "Cordon") return patch(target, { spec: { unschedulable: true } });
    if (action === "Uncordon") return patch(target, { spec: { unschedulable: null } });
    const annotations = { "kubectl.kubernetes.io/restartedAt": new Date().toISOString() };
    if (action === "Restart") return patch(target, { spec: { template: { metadata: { annotations } } } });
    const body = { propagationPolicy: "Background", preconditions: { uid: object.metadata.uid } };
    return send(pathOf(target), { method: "DELETE", body });
  };
  return (
    <span class="actions">
      {qualified(resource) === "cronjobs.batch" && <RunNow cronJob={object} />}
      {(Object.keys(isOffered) as Action[])
        .filter((name) => isOffered[name])
        .map((name) => (
          <button class={name === "Delete" ? "danger" : ""} onClick={() => setAction(name)}>
            {name}
          </button>
        ))}
      {action === "Drain" && <DrainDialog node={target} onClose={() => setAction(undefined)} />}
      {action && action !== "Drain" && (
        <FormDialog
          title={`${action} ${resource.kind} ${name}`}
          verb={action}
          onSubmit={run}
          onClose={() => setAction(undefined)}
        >
          {action === "Scale" && (
            <label>
              Replicas{" "}
              <input
                name="replicas"
                type="number"
                min={0}
                required
                defaultValue={String(object.spec?.replicas ?? "")}
              />
            </label>
          )}
          {action === "Restart" && <p>Its Pods are replaced, as its update strategy specifies.</p>}
          {action === "Cordon" && <p>No new Pods are scheduled to it. Its current Pods keep running.</p>}
          {action === "Uncordon" && <p>New Pods can be scheduled to it again.</p>}
          {action === "Delete" && <p>The objects that it owns or contains are deleted too.</p>}
        </FormDialog>
      )}
    </span>
  );
}
