// The timeline of a cluster without a recorder: what this browser tab has seen through watches.

import { useEffect } from "preact/hooks";

import { apiPath, findResource, qualified, useNamespace, useSession } from "../session";
import { Store } from "../store";
import type { Entry, KubeEvent, KubeObject } from "../types";
import { follow } from "../watch";
import { changeOf, eventOf } from "./entries";

const KINDS = [
  "Event",
  "Deployment",
  "StatefulSet",
  "DaemonSet",
  "Job",
  "CronJob",
  "Service",
  "Ingress",
  "NetworkPolicy",
  "ConfigMap",
  "PersistentVolumeClaim",
];
const MAX_ENTRIES = 2000;

/** Newest first. */
export const observed = new Store<Entry[]>([]);

let lastSeq = 0;

function record(entries: Omit<Entry, "seq">[]): void {
  if (entries.length === 0) return;
  const time = ({ change, event }: Entry): number => Date.parse((change ?? event)?.time ?? "") || 0;
  const all = [...entries.map((entry) => ({ ...entry, seq: ++lastSeq })), ...observed.value];
  observed.set(all.sort((a, b) => time(b) - time(a)).slice(0, MAX_ENTRIES));
}

/** Watches the selected namespace for as long as the component is shown, if the cluster records nothing itself. */
export function useObserver(): void {
  const { resources, hasRecorder } = useSession();
  const namespace = useNamespace();
  useEffect(() => {
    const controller = new AbortController();
    for (const resource of hasRecorder ? [] : KINDS.flatMap((kind) => findResource(resources, kind) ?? [])) {
      const onChanges = (changes: [KubeObject | undefined, KubeObject | undefined][], isFirst: boolean): void => {
        if (resource.kind === "Event")
          return record(changes.flatMap(([, event]) => (event ? eventOf(event as KubeEvent) : [])));
        if (!isFirst)
          record(changes.flatMap(([before, after]) => changeOf(qualified(resource), before, after, new Date()) ?? []));
      };
      follow(apiPath(resource, namespace), controller.signal, onChanges);
    }
    return () => controller.abort();
  }, [resources, hasRecorder, namespace]);
}
