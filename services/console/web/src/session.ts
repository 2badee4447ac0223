// The signed-in user, the cluster's resources, and the paths to them.

import { createContext } from "preact";
import { useContext } from "preact/hooks";

import { ACCESS_REVIEWS, request } from "./api";
import { href, useParameter } from "./router";
import type { Resource } from "./types";

export const COMMON_KINDS: Record<string, string[]> = {
  Workloads: ["Pod", "Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob"],
  Network: ["Service", "Ingress", "NetworkPolicy"],
  Data: ["ConfigMap", "Secret", "PersistentVolumeClaim"],
  Cluster: ["Node", "Namespace", "Event"],
};

export interface Session {
  user: string;
  /** That of the user's kubeconfig. */
  namespace: string;
  cluster: string;
  isClusterWide: boolean;
  hasRecorder: boolean;
  resources: Resource[];
}

export const SessionContext = createContext<Session>({
  user: "",
  namespace: "",
  cluster: "",
  isClusterWide: false,
  hasRecorder: false,
  resources: [],
});
export const useSession = (): Session => useContext(SessionContext);

export async function loadSession(): Promise<Session> {
  const identity = await request<{ user: string; namespace: string; cluster: string }>("/console/session");
  const body = { spec: { resourceAttributes: { verb: "list", resource: "pods" } } };
  const [review, resources, { groups }] = await Promise.all([
    request<{ status: { allowed: boolean } }>(ACCESS_REVIEWS, { method: "POST", body }),
    request<Resource[]>("/console/resources"),
    request<{ groups: { name: string }[] }>("/k8s/apis"),
  ]);
  const hasRecorder = groups.some(({ name }) => name === "history.trireme.dev");
  return { ...identity, isClusterWide: review.status.allowed, hasRecorder, resources };
}

/** The selected namespace; empty for all. */
export function useNamespace(): string {
  const [selected] = useParameter("ns");
  const session = useSession();
  return selected || (session.isClusterWide ? "" : session.namespace);
}

/** As in `deployments.apps`. */
export const qualified = ({ plural, group }: Resource): string => (group ? `${plural}.${group}` : plural);

/** Finds a resource by its qualified name or its kind. */
export const findResource = (resources: Resource[], name: string): Resource | undefined =>
  resources.find((resource) =>
    [qualified(resource), resource.kind, `${resource.kind}.${resource.group}`].includes(name),
  );

export const scope = (namespace: string): string => (namespace ? `/namespaces/${encodeURIComponent(namespace)}` : "");

export function apiPath(resource: Resource, namespace: string, name = ""): string {
  const group = resource.group ? `apis/${resource.group}` : "api";
  const collection = `/k8s/${group}/${resource.version}${resource.namespaced ? scope(namespace) : ""}/${resource.plural}`;
  return name ? `${collection}/${encodeURIComponent(name)}` : collection;
}

export const historyPath = (namespace: string, rest: string): string =>
  `/k8s/apis/history.trireme.dev/v1${scope(namespace)}/${rest}`;

/** The page of an object. */
export const objectHref = (resource: Resource, namespace: string, name: string, more = {}): string =>
  href(`/resources/${qualified(resource)}/${encodeURIComponent(name)}`, {
    ns: resource.namespaced ? namespace : "",
    ...more,
  });
