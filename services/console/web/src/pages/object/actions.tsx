import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { type Options, send } from "../../api";
import { FormDialog } from "../../components/form-dialog";
import { useIsAllowed } from "../../rights";
import type { KubeObject } from "../../types";
import { pathOf, type Target } from "./target";

const RESTARTABLE = ["Deployment", "StatefulSet", "DaemonSet"];

type Action = "Scale" | "Restart" | "Delete";

const patch = (body: unknown): Options => ({
  method: "PATCH",
  body,
  headers: { "content-type": "application/merge-patch+json" },
});

export function Actions({ target, object }: { target: Target; object: KubeObject }): JSX.Element {
  const { resource, name } = target;
  const [action, setAction] = useState<Action>();
  const isAllowed = {
    Scale: useIsAllowed(target, "patch", "scale"),
    Restart: useIsAllowed(target, "patch"),
    Delete: useIsAllowed(target, "delete"),
  };
  const available: Action[] = [
    ...(resource.subresources.includes("scale") ? (["Scale"] as const) : []),
    ...(resource.group === "apps" && RESTARTABLE.includes(resource.kind) ? (["Restart"] as const) : []),
    "Delete",
  ];
  const run = (form: FormData): Promise<unknown> => {
    const path = `${pathOf(target)}${action === "Scale" ? "/scale" : ""}?fieldManager=trireme-console`;
    if (action === "Scale") return send(path, patch({ spec: { replicas: Number(form.get("replicas")) } }));
    const annotations = { "kubectl.kubernetes.io/restartedAt": new Date().toISOString() };
    if (action === "Restart") return send(path, patch({ spec: { template: { metadata: { annotations } } } }));
    const body = { propagationPolicy: "Background", preconditions: { uid: object.metadata.uid } };
    return send(pathOf(target), { method: "DELETE", body });
  };
  return (
    <span class="actions">
      {available
        .filter((name) => isAllowed[name])
        .map((name) => (
          <button class={name === "Delete" ? "danger" : ""} onClick={() => setAction(name)}>
            {name}
          </button>
        ))}
      {action && (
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
          {action === "Delete" && <p>The objects that it owns or contains are deleted too.</p>}
        </FormDialog>
      )}
    </span>
  );
}
