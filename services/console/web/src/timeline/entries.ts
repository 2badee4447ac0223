// Builds and describes the entries of a timeline. Pure.

import { differences } from "../merge";
import type { Change, Entry, KubeEvent, KubeObject } from "../types";

const MAX_FIELDS = 2;
const MAX_VALUE_CHARS = 2000;
/** They change with the status, or repeat the object. */
const NOISE =
  /^status\b|^metadata\.(managedFields|resourceVersion|generation|annotations\.(kubectl\.kubernetes\.io\/last-applied|deployment\.kubernetes\.io\/revision|control-plane\.alpha))|^(apiVersion|kind)$/;

export const eventTime = (event: KubeEvent): string =>
  event.series?.lastObservedTime ?? event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp ?? "";

export function eventOf(event: KubeEvent): Omit<Entry, "seq"> {
  const { metadata, involvedObject, type = "", reason = "", message = "" } = event;
  const count = event.series?.count ?? event.count ?? 1;
  return {
    resource: involvedObject.kind ?? "",
    namespace: metadata.namespace ?? "",
    name: involvedObject.name ?? "",
    event: { name: metadata.name, time: eventTime(event), user: "", type, reason, message, count },
  };
}

/** Undefined if only the status has changed. A watch does not say who made a change. */
export function changeOf(
  resource: string,
  before: KubeObject | undefined,
  after: KubeObject | undefined,
  time: Date,
): Omit<Entry, "seq"> | undefined {
  const metadata = (after ?? before)?.metadata;
  const action = !after ? "Deleted" : before?.metadata.uid === after.metadata.uid ? "Updated" : "Created";
  const shorten = (value: string | null): string | null => value && value.slice(0, MAX_VALUE_CHARS);
  const fields = (action === "Updated" ? differences(before, after) : [])
    .filter(({ path }) => !NOISE.test(path))
    .map(({ path, before, after }) => ({ path, before: shorten(before), after: shorten(after) }));
  if (!metadata || (action === "Updated" && fields.length === 0)) return undefined;
  const lines = (sign: string, value: string | null): string[] => value?.split("\n").map((line) => sign + line) ?? [];
  const diff = fields.flatMap((it) => [`@@ ${it.path}`, ...lines("-", it.before), ...lines("+", it.after)]).join("\n");
  const change = { action, time: time.toISOString(), user: "", revision: 0, fields, diff };
  return { resource, namespace: metadata.namespace ?? "", name: metadata.name, change };
}

/** An object with finalizers, such as a Namespace, is deleted by an update first. */
export const actionOf = ({ action, fields }: Change): string =>
  action === "Updated" && fields.some((it) => it.path === "metadata.deletionTimestamp" && !it.before)
    ? "Deleting"
    : action;

export function summarize(change: Change): string {
  const { fields } = change;
  if (actionOf(change) !== "Updated" || fields.length === 0) return "";
  const rank = ({ path }: { path: string }): number => ["status", "metadata"].findIndex((it) => path.startsWith(it));
  const ordered = fields.toSorted((a, b) => rank(a) - rank(b));
  const shown = ordered
    .slice(0, MAX_FIELDS)
    .map((it) => `${it.path}: ${it.before ?? "(none)"} → ${it.after ?? "(none)"}`);
  return shown.join(", ") + (fields.length > MAX_FIELDS ? `, and ${fields.length - MAX_FIELDS} more` : "");
}
