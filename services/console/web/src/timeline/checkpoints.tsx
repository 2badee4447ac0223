// Saves the cluster's objects as a checkpoint, and resets the cluster to one.

import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { request, send } from "../api";
import { Age, Card } from "../components/bits";
import { FormDialog } from "../components/form-dialog";
import { Review } from "../components/review";
import { count } from "../format";
import type { Step } from "../plans";
import { useIsAllowed } from "../rights";
import { apiPath, findResource, objectHref, useSession } from "../session";
import type { KubeObject } from "../types";
import { useList } from "../watch";

const API_VERSION = "testing.trireme.dev/v1";
const RESETS = `/k8s/apis/${API_VERSION}/resets`;
const SIGNS: Record<string, string> = { Create: "+", Delete: "-" };

interface ResetStatus {
  created?: number;
  updated?: number;
  deleted?: number;
  volumes?: { name: string; claim: string; files: string }[];
  changes?: { action: string; resource: string; namespace?: string; name: string; fields?: string[] }[];
}

async function planReset(checkpoint: string): Promise<Step[]> {
  const options = { method: "POST", body: { apiVersion: API_VERSION, kind: "Reset", spec: { checkpoint } } };
  const { status } = await request<{ status: ResetStatus }>(`${RESETS}?dryRun=All`, options);
  const { created = 0, updated = 0, deleted = 0, changes = [], volumes = [] } = status;
  const lines = changes.map(({ action, resource, namespace, name, fields }) => {
    const object = `${resource} ${namespace ? `${namespace}/` : ""}${name}`;
    return `${SIGNS[action] ?? " "}${action} ${object}${fields?.length ? `: ${fields.join(", ")}` : ""}`;
  });
  lines.unshift(...volumes.map(({ name, claim, files }) => ` ${files}: the files of ${claim}, in the volume ${name}`));
  const title = `In the whole cluster, ${created} created, ${updated} updated and ${deleted} deleted`;
  const commit = (): Promise<undefined> => send(RESETS, options).then(() => undefined);
  return [{ title, diff: lines.join("\n"), isUnchecked: false, isNew: false, commit }];
}

/** Shown to an administrator of a cluster that serves checkpoints. */
export function Checkpoints(): JSX.Element | null {
  const resource = findResource(useSession().resources, "checkpoints.testing.trireme.dev");
  const isAllowed = useIsAllowed({ resource }, "create");
  const { items = [] } = useList<KubeObject<never, { objects?: number }>>(
    isAllowed && resource ? apiPath(resource, "") : undefined,
  );
  const [isNaming, setNaming] = useState(false);
  const [target, setTarget] = useState("");
  if (!resource || !isAllowed) return null;
  const create = (form: FormData): Promise<unknown> => {
    const body = { apiVersion: API_VERSION, kind: "Checkpoint", metadata: { name: form.get("name") } };
    return send(apiPath(resource, ""), { method: "POST", body });
  };
  const created = ({ metadata }: { metadata: { creationTimestamp?: string } }): string =>
    metadata.creationTimestamp ?? "";
  return (
    <Card
      title="Checkpoints"
      aside={
        <button class="link" onClick={() => setNaming(true)}>
          Take a checkpoint
        </button>
      }
    >
      {items.length === 0 && <span class="muted">A checkpoint saves all objects, so that you can return to them.</span>}
      <ul class="checkpoints">
        {items
          .toSorted((a, b) => created(b).localeCompare(created(a)))
          .map((it) => (
            <li key={it.metadata.uid}>
              <a href={objectHref(resource, "", it.metadata.name)}>{it.metadata.name}</a>
              <span class="muted">
                {count(it.status?.objects ?? 0, "object")}, <Age time={created(it)} /> ago
              </span>
              <button class="link" disabled={!it.status} onClick={() => setTarget(it.metadata.name)}>
                Reset to it
              </button>
            </li>
          ))}
      </ul>
      {isNaming && (
        <FormDialog title="Take a checkpoint" verb="Save" onSubmit={create} onClose={() => setNaming(false)}>
          <label>
            Name <input name="name" required />
          </label>
        </FormDialog>
      )}
      {target && (
        <Review
          verb="Reset"
          plan={() => planReset(target)}
          onDone={() => setTarget("")}
          onClose={() => setTarget("")}
        />
      )}
    </Card>
  );
}
