import { useEffect, useState } from "preact/hooks";

import { request } from "../../api";
import { href } from "../../router";
import { ACCESS_REVIEWS, apiPath, scope } from "../../session";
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

/** False once the API server has said that the user may not do this. */
export function useIsAllowed({ resource, namespace, name }: Target, verb: string, subresource = ""): boolean {
  const [isAllowed, setAllowed] = useState(true);
  const { group, plural } = resource;
  useEffect(() => {
    const body = { spec: { resourceAttributes: { verb, group, resource: plural, subresource, namespace, name } } };
    request<{ status: { allowed: boolean } }>(ACCESS_REVIEWS, { method: "POST", body }).then(
      ({ status }) => setAllowed(status.allowed),
      () => setAllowed(true),
    );
  }, [verb, group, plural, subresource, namespace, name]);
  return isAllowed;
}
