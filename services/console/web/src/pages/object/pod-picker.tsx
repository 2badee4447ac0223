import type { JSX } from "preact";

import { Empty, Pending } from "../../components/states";
import { useParameter } from "../../router";
import { scope } from "../../session";
import type { Pod } from "../../types";
import type { List } from "../../watch";

const DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container";

export interface Stream {
  path: string;
  container: string;
  /** The controls that choose them. */
  pickers: JSX.Element;
}

interface Props {
  pods: List<Pod>;
  children: (stream: Stream) => JSX.Element;
}

/** Lets the user choose one container of these Pods. */
export function PodPicker({ pods: { items, error }, children }: Props): JSX.Element {
  const [podName, setPod] = useParameter("pod");
  const [containerName, setContainer] = useParameter("container");
  if (!items) return <Pending error={error} />;
  const pod =
    items.find((it) => it.metadata.name === podName) ?? items.find((it) => !it.metadata.deletionTimestamp) ?? items[0];
  if (!pod) return <Empty title="It has no Pods" />;
  const lists = [pod.spec?.containers, pod.spec?.initContainers, pod.spec?.ephemeralContainers];
  const containers = lists.flatMap((list) => list ?? []).map((it) => it.name);
  const choices = [containerName, pod.metadata.annotations?.[DEFAULT_CONTAINER] ?? "", ...containers];
  const container = choices.find((name) => containers.includes(name)) ?? "";
  const picker = (label: string, value: string, options: string[], set: (value: string) => void): JSX.Element => (
    <select aria-label={label} value={value} onChange={(event) => set(event.currentTarget.value)}>
      {options.map((name) => (
        <option key={name} value={name}>
          {name}
        </option>
      ))}
    </select>
  );
  const pickers = (
    <>
      {picker(
        "Pod",
        pod.metadata.name,
        items.map((it) => it.metadata.name),
        setPod,
      )}
      {picker("Container", container, containers, setContainer)}
    </>
  );
  const path = `/k8s/api/v1${scope(pod.metadata.namespace ?? "")}/pods/${pod.metadata.name}`;
  return (
    <div class="streams" key={`${pod.metadata.uid} ${container}`}>
      {children({ path, container, pickers })}
    </div>
  );
}
