import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { type Options, send, toError } from "../../api";
import { Dialog } from "../../components/bits";
import { Failure } from "../../components/states";
import type { KubeObject } from "../../types";
import { pathOf, type Target, useIsAllowed } from "./target";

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
  const [failure, setFailure] = useState("");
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
  const close = (): void => {
    setAction(undefined);
    setFailure("");
  };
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
        <Dialog title={`${action} ${resource.kind} ${name}`} onClose={close}>
          <form
            onSubmit={(event) => {
              event.preventDefault();
              run(new FormData(event.currentTarget)).then(close, (error: unknown) =>
                setFailure(toError(error).message),
              );
            }}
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
            <Failure message={failure} />
            <footer>
              <button type="button" onClick={close}>
                Cancel
              </button>
              <button class={action === "Delete" ? "danger" : "primary"}>{action}</button>
            </footer>
          </form>
        </Dialog>
      )}
    </span>
  );
}
