// What the user may do, so that no button is offered that can only fail.

import { useEffect, useState } from "preact/hooks";

import { ACCESS_REVIEWS, request } from "./api";
import type { Resource } from "./types";

export interface Subject {
  resource?: Pick<Resource, "group" | "plural">;
  namespace?: string;
  name?: string;
}

export const PODS = { group: "", plural: "pods" };

/** False without a resource, and until the API server has answered. If it cannot answer, the user may try. */
export function useIsAllowed({ resource, namespace, name }: Subject, verb: string, subresource = ""): boolean {
  const [isAllowed, setAllowed] = useState(false);
  const { group, plural } = resource ?? {};
  useEffect(() => {
    if (!plural) return setAllowed(false);
    let isCurrent = true;
    const body = { spec: { resourceAttributes: { verb, group, resource: plural, subresource, namespace, name } } };
    request<{ status: { allowed: boolean } }>(ACCESS_REVIEWS, { method: "POST", body }).then(
      ({ status }) => isCurrent && setAllowed(status.allowed),
      () => isCurrent && setAllowed(true),
    );
    return () => void (isCurrent = false);
  }, [verb, group, plural, subresource, namespace, name]);
  return isAllowed;
}

/** The verb with which the user may change an object: `kubectl edit` needs only `patch`. */
export function useEditVerb(subject: Subject): string | undefined {
  const mayUpdate = useIsAllowed(subject, "update");
  const mayPatch = useIsAllowed(subject, "patch");
  return mayUpdate ? "update" : mayPatch ? "patch" : undefined;
}
