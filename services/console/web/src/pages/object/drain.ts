// Cordons a node and evicts its Pods, as `kubectl drain` does.

import { request, send, sleep, toError } from "../../api";
import type { Pod } from "../../types";
import { isEvicted, losses } from "./drain-rules";
import { podPath } from "./pod-picker";
import { nodePodsPath, patch, type Target } from "./target";

const RETRY_DELAY = 5000;

export interface Eviction {
  state: "Waiting" | "Terminating" | "Blocked" | "Failed";
  message?: string;
}

/** By the Pod's UID. */
export type Evictions = Map<string | undefined, Eviction>;

async function evict(pod: Pod): Promise<Eviction> {
  const { name, namespace, uid } = pod.metadata;
  // A StatefulSet's next Pod has the same name.
  const deleteOptions = { preconditions: { uid } };
  const body = { apiVersion: "policy/v1", kind: "Eviction", metadata: { name, namespace }, deleteOptions };
  try {
    await send(`${podPath(pod)}/eviction`, { method: "POST", body });
    return { state: "Terminating" };
  } catch (thrown) {
    const { code, message, causes } = toError(thrown);
    const details = causes.map((cause) => cause.message);
    return { state: code === 429 ? "Blocked" : "Failed", message: [message, ...details].join(" ") };
  }
}

/** Retries blocked evictions until the signal aborts. Nothing is lost that is not among the `reviewed` Pods. */
export async function drain(
  node: Target,
  reviewed: Pod[],
  signal: AbortSignal,
  onProgress: (evictions: Evictions) => void,
): Promise<void> {
  await patch(node, { spec: { unschedulable: true } });
  let pods = (await request<{ items: Pod[] }>(nodePodsPath(node.name))).items.filter(isEvicted);
  const known = new Set(reviewed.map((pod) => pod.metadata.uid));
  if (pods.some((pod) => !known.has(pod.metadata.uid) && losses(pod).length > 0)) {
    throw new Error(
      "The Node is cordoned, but nothing was evicted, because a new Pod has arrived. Review the list again.",
    );
  }
  const evictions: Evictions = new Map(pods.map((pod) => [pod.metadata.uid, { state: "Waiting" }]));
  onProgress(new Map(evictions));
  while (pods.length > 0) {
    for (const pod of pods) {
      if (signal.aborted) return;
      evictions.set(pod.metadata.uid, await evict(pod));
      onProgress(new Map(evictions));
    }
    pods = pods.filter((pod) => evictions.get(pod.metadata.uid)?.state === "Blocked");
    await sleep(RETRY_DELAY, signal);
  }
}
