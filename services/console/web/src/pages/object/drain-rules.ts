// Which Pods a drain evicts, and what is lost with them, by the rules of `kubectl drain`. Pure.

import type { Pod } from "../../types";

const isFinished = ({ status }: Pod): boolean => ["Succeeded", "Failed"].includes(status?.phase ?? "");

const controllerKind = ({ metadata }: Pod): string | undefined =>
  metadata.ownerReferences?.find((owner) => owner.controller)?.kind;

/** A mirror Pod or a DaemonSet's Pod would return to the same node at once. */
export function isEvicted(pod: Pod): boolean {
  if (pod.metadata.annotations?.["kubernetes.io/config.mirror"] !== undefined) return false;
  return controllerKind(pod) !== "DaemonSet" || isFinished(pod);
}

/** What kubectl would accept only with `--force` or `--delete-emptydir-data`. */
export function losses(pod: Pod): string[] {
  if (isFinished(pod)) return [];
  const volumes = pod.spec?.volumes?.filter((volume) => volume.emptyDir).map(({ name }) => name) ?? [];
  return [
    ...(controllerKind(pod) ? [] : ["It has no controller, and will not come back."]),
    ...(volumes.length > 0 ? [`It loses its emptyDir data in ${volumes.join(", ")}.`] : []),
  ];
}
