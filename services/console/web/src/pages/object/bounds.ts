// What the usage of a node or of some Pods is compared with. Pure.

import { quantity } from "../../format";
import type { KubeObject, Pod } from "../../types";

export interface Bound {
  label: string;
  value: number;
}

/** The Pod's own amount, or else that of each container that keeps running. */
function amounts({ spec }: Pod, kind: "limits" | "requests", name: string): (string | undefined)[] {
  const own = spec?.resources?.[kind]?.[name];
  const sidecars = spec?.initContainers?.filter((it) => it.restartPolicy === "Always") ?? [];
  return own ? [own] : [...(spec?.containers ?? []), ...sidecars].map((it) => it.resources?.[kind]?.[name]);
}

/** A sum counts only if every container has its part. */
export function boundOf(name: string, node: KubeObject | undefined, pods: Pod[]): Bound | undefined {
  const running = pods.filter((pod) => pod.status?.phase === "Running");
  const candidates = {
    Allocatable: node ? [(node.status?.allocatable as Record<string, string> | undefined)?.[name]] : [],
    Limit: running.flatMap((pod) => amounts(pod, "limits", name)),
    Request: running.flatMap((pod) => amounts(pod, "requests", name)),
  };
  const [label, parts = []] = Object.entries(candidates).find(([, it]) => it.length > 0 && it.every(Boolean)) ?? [];
  return label ? { label, value: parts.reduce((sum, it) => sum + quantity(it ?? ""), 0) } : undefined;
}
