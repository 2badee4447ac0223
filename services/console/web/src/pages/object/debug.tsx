// Adds an ephemeral container with tools to a Pod, as `kubectl debug` does.

import type { JSX } from "preact";

import { send } from "../../api";
import { FormDialog } from "../../components/form-dialog";
import type { Pod } from "../../types";
import { podPath } from "./pod-picker";

const IMAGE_KEY = "trireme.debug-image";
const DEFAULT_IMAGE = "busybox";

interface Props {
  pod: Pod;
  /** The container whose processes it sees. */
  target: string;
  onAdded: (name: string) => void;
  onClose: () => void;
}

export function DebugDialog({ pod, target, onAdded, onClose }: Props): JSX.Element {
  const add = async (form: FormData): Promise<void> => {
    const image = String(form.get("image")).trim();
    const name = `debugger-${Math.random().toString(36).slice(2, 7)}`;
    const { spec } = pod;
    const own = [...(spec?.containers ?? []), ...(spec?.initContainers ?? [])].find((it) => it.name === target);
    // With the target's settings it passes the Pod security level that the target passes, and may read its files.
    const securityContext = own?.securityContext;
    const container = { name, image, stdin: true, tty: true, targetContainerName: own?.name, securityContext };
    await send(`${podPath(pod)}/ephemeralcontainers?fieldManager=trireme-console`, {
      method: "PATCH",
      headers: { "content-type": "application/strategic-merge-patch+json" },
      body: { spec: { ephemeralContainers: [container] } },
    });
    localStorage.setItem(IMAGE_KEY, image);
    onAdded(name);
  };
  return (
    <FormDialog title={`Debug ${pod.metadata.name}`} verb="Add" onSubmit={add} onClose={onClose}>
      <p>
        The new container shares the network and the processes of {target}, whose files are in <code>/proc/1/root</code>
        . It stays until the Pod is deleted.
      </p>
      <label>
        Image <input name="image" required defaultValue={localStorage.getItem(IMAGE_KEY) ?? DEFAULT_IMAGE} />
      </label>
    </FormDialog>
  );
}
