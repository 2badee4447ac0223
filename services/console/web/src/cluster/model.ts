// Derives the control plane's instances from their Leases. Pure.

import type { Lease, Node, Pod } from "../types";

const GROUP = "trireme.dev/claims";
const ROLE = "trireme.dev/lease";
/** An API server renews its Lease every ten seconds, although it lasts an hour. */
const API_SERVER_TIMEOUT = 40;
const CLOCK_TOLERANCE = 5;

export interface Instance {
  id: string;
  name: string;
  isLive: boolean;
  isLeader: boolean;
}

export interface Member {
  name: string;
  role: string;
  reachable: boolean;
}

const label = (lease: Lease, name: string): string => lease.metadata.labels?.[name] ?? "";
const holder = (lease: Lease): string => lease.spec?.holderIdentity ?? "";

function isLive({ spec }: Lease, now: number, seconds = spec?.leaseDurationSeconds ?? 0): boolean {
  return now - Date.parse(spec?.renewTime ?? "") <= (seconds + CLOCK_TOLERANCE) * 1000;
}

export const isTriremeLease = (lease: Lease): boolean => label(lease, GROUP) !== "";

export function apiServers(leases: Lease[], now: number): Instance[] {
  const own = leases.filter((lease) => label(lease, "apiserver.kubernetes.io/identity"));
  return own.map((lease) => ({
    id: lease.metadata.name,
    name:
      lease.metadata.annotations?.["apiserver.trireme.io/advertise-address"] ?? label(lease, "kubernetes.io/hostname"),
    isLive: isLive(lease, now, API_SERVER_TIMEOUT),
    isLeader: false,
  }));
}

/** The workers of one of Trireme's groups, or else the holder of Kubernetes' own Lease. */
export function instances(leases: Lease[], group: string, upstream: string, now: number): Instance[] {
  const isOwn = (lease: Lease, role: string): boolean => label(lease, GROUP) === group && label(lease, ROLE) === role;
  const leaders = new Set(
    leases.filter((lease) => isOwn(lease, "claim") || lease.metadata.name === upstream).map(holder),
  );
  const members = leases.filter(
    (lease) => isOwn(lease, "worker") || (lease.metadata.name === upstream && holder(lease)),
  );
  const age = (lease: Lease): string => `${lease.metadata.creationTimestamp} ${lease.metadata.name}`;
  return members
    .sort((a, b) => age(a).localeCompare(age(b)))
    .map((lease, index) => ({
      id: holder(lease),
      // An identity is a host name and a UUID.
      name: `${members.length > 1 ? `#${index + 1} on ` : ""}${holder(lease).replace(/_.*/, "")}`,
      isLive: isLive(lease, now),
      isLeader: leaders.has(holder(lease)),
    }));
}

/** The identity of each shard's holder, in the order of the shards. */
export function shards(leases: Lease[], group: string): string[] {
  const number = (lease: Lease): number => parseInt(lease.metadata.name.slice(group.length + 1));
  const own = leases.filter((lease) => label(lease, GROUP) === group && label(lease, ROLE) === "claim");
  return own.sort((a, b) => number(a) - number(b)).map(holder);
}

export const isReady = (node: Node): boolean =>
  node.status?.conditions?.some(({ type, status }) => type === "Ready" && status === "True") ?? false;

/** When the node's taints next evict one of these Pods, in milliseconds. */
export function nextEviction(node: Node, pods: Pod[]): number | undefined {
  const taints = (node.spec?.taints ?? []).filter((taint) => taint.effect === "NoExecute" && taint.timeAdded);
  const remaining = pods.filter((pod) => !pod.metadata.deletionTimestamp);
  const times = taints.flatMap((taint) =>
    remaining.map((pod) => {
      const matching = pod.spec?.tolerations?.find(
        ({ key, effect }) => (!key || key === taint.key) && (!effect || effect === taint.effect),
      );
      return Date.parse(taint.timeAdded ?? "") + (matching ? (matching.tolerationSeconds ?? Infinity) : 0) * 1000;
    }),
  );
  const next = Math.min(...times);
  return Number.isFinite(next) ? next : undefined;
}
