// Chooses a container among an object's Pods.

import type { JSX } from "preact";

import { scope } from "../../session";
import type { Pod } from "../../types";

const DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container";

export const podPath = ({ metadata }: Pod): string =>
  `/k8s/api/v1${scope(metadata.namespace ?? "")}/pods/${metadata.name}`;

export const containersOf = ({ spec }: Pod): string[] =>
  [spec?.containers, spec?.initContainers, spec?.ephemeralContainers]
    .flatMap((list) => list ?? [])
    .map((it) => it.name);

/** The named container if the Pod has it, or else the one that kubectl would choose. */
export function chooseContainer(pod: Pod, name: string): string {
  const containers = containersOf(pod);
  const choices = [name, pod.metadata.annotations?.[DEFAULT_CONTAINER] ?? "", ...containers];
  return choices.find((it) => containers.includes(it)) ?? "";
}

/** First the running Pods, and among equals the newest. */
export function byRelevance(pods: Pod[]): Pod[] {
  const rank = ({ metadata, status }: Pod): number =>
    metadata.deletionTimestamp ? 2 : Number(status?.phase !== "Running");
  const created = (pod: Pod): string => pod.metadata.creationTimestamp ?? "";
  return pods.toSorted((a, b) => rank(a) - rank(b) || created(b).localeCompare(created(a)));
}

interface Props {
  label: string;
  value: string;
  options: string[];
  /** The text of the option whose value is empty. */
  all?: string;
  onChange: (value: string) => void;
}

export const Picker = ({ label, value, options, all, onChange }: Props): JSX.Element => (
  <select aria-label={label} value={value} onChange={(event) => onChange(event.currentTarget.value)}>
    {all && <option value="">{all}</option>}
    {options.map((name) => (
      <option key={name} value={name}>
        {name}
      </option>
    ))}
  </select>
);
