import { send } from "../../api";
import { href } from "../../router";
import { apiPath, scope } from "../../session";
import type { KubeObject, Resource } from "../../types";

/** The object that a page is about. */
export interface Target {
  resource: Resource;
  namespace: string;
  name: string;
}

interface LabelSelector {
  matchLabels?: Record<string, string>;
  matchExpressions?: { key: string; operator: string; values?: string[] }[];
}

export const pathOf = ({ resource, namespace, name }: Target): string => apiPath(resource, namespace, name);

/** Sends a merge patch to the object, or to a subresource such as `/scale`. */
export const patch = (target: Target, body: unknown, subresource = ""): Promise<Response> =>
  send(`${pathOf(target)}${subresource}?fieldManager=trireme-console`, {
    method: "PATCH",
    body,
    headers: { "content-type": "application/merge-patch+json" },
  });

export const nodePodsPath = (node: string): string =>
  href("/k8s/api/v1/pods", { fieldSelector: `spec.nodeName=${node}` });

/** Escapes a value of a field selector. */
export const escapeField = (value: string): string => value.replace(/[\\,=]/g, "\\$&");

/** The query that selects the Pods that an object is or has. */
export function podQuery({ resource, name }: Target, object?: KubeObject): Record<string, string> | undefined {
  if (resource.kind === "Pod" && !resource.group) return { fieldSelector: `metadata.name=${escapeField(name)}` };
  const selector = object?.spec?.selector;
  if (typeof selector !== "object" || !selector || resource.kind === "PersistentVolumeClaim") return undefined;
  const { matchLabels, matchExpressions = [] } = (
    resource.group ? selector : { matchLabels: selector }
  ) as LabelSelector;
  const terms = [
    ...Object.entries(matchLabels ?? {}).map(([key, value]) => `${key}=${value}`),
    ...matchExpressions.map(({ key, operator, values = [] }) =>
      operator.endsWith("In")
        ? `${key} ${operator.toLowerCase()} (${values.join(",")})`
        : operator === "Exists"
          ? key
          : `!${key}`,
    ),
  ];
  return terms.length > 0 ? { labelSelector: terms.join(",") } : undefined;
}

export const podsPath = (api: string, { namespace }: Target, query?: Record<string, string>): string | undefined =>
  query && href(`/k8s/${api}${scope(namespace)}/pods`, query);
